# shellcheck shell=bash
# The proofs of `cargo xtask outside`. Each runs in an empty folder and a network of its own, and
# its processes end with it.
set -euo pipefail

fail() { echo "$*" >&2; exit 1; }
equal() { [ "$1" = "$2" ] || fail "expected \"$2\", and got \"$1\""; }

# await PID COMMAND...: repeats the command until it passes, while that process lives.
await() {
    local pid=$1
    shift
    until "$@" >/dev/null 2>&1; do
        kill -0 "$pid" || fail "the process ended before \`$*\` passed"
        sleep 0.2
    done
}

console_page() {
    exec 3<>/dev/tcp/127.0.0.1/7173
    printf 'GET /ui/ HTTP/1.0\r\n\r\n' >&3
    cat <&3
}

# main_job COMMAND...: the brokers of this command keep records, offsets and jobs over a SIGKILL.
main_job() {
    tidelog --version
    "$@" &
    await $! tidelog cluster health
    tidelog topic create orders --partitions 1
    printf 'placed\npaid\n' | tidelog produce orders
    equal "$(tidelog consume orders --group inventory -n 1)" placed
    tidelog queue create jobs
    tidelog queue send jobs 1.png
    [[ $(console_page) == *"<title>Tidelog"* ]] || fail "the console's page is not served"
    kill -KILL $!
    wait $! || true

    "$@" &
    await $! tidelog cluster health
    equal "$(tidelog consume orders --group inventory --until-end)" paid
    equal "$(tidelog queue work jobs -n 1 --exec xargs -- echo resized)" "resized 1.png"
    kill $!
    wait $!
}

# The system has no systemd, so this runs the unit's command as the unit's user.
package() {
    unit() { sed -n "s/^$1=//p" /lib/systemd/system/tidelog.service; }
    dpkg --install /tidelog.deb
    # shellcheck disable=SC2046 # The command has several words.
    main_job setpriv --reuid "$(unit User)" --regid "$(unit User)" --init-groups $(unit ExecStart)
}

installed() {
    main_job tidelog dev --brokers 3 --data-dir data
}

# client PROGRAM: the example stores a record, reads it, and commits on Ctrl-C.
client() {
    tidelog dev &
    await $! tidelog cluster health
    "$1" >printed &
    await $! grep 'invoice for' printed
    # The example listens for the signal only from its first wait on.
    while kill -INT $! 2>/dev/null; do sleep 0.2; done
    wait $!
    cat printed
    equal "$(tidelog consume payments --from beginning --until-end)" 12.50
    equal "$(tidelog consume payments --group invoices --from beginning --until-end)" ""
}

"$@"
