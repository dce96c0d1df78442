#!/usr/bin/env bash
# Runs the differential judge at one broker of a given program, and compiles nothing:
#
#     run.sh PROGRAM [OPTION]...
#
# RabbitMQ and pika are installed once, in TIDELOG_SCRATCH. The servers take nine ports on
# loopback, from FIRST_PORT. The node's settings are those of proving/src/others/rabbitmq.rs.
set -euo pipefail
program=${1:?the first argument must be the path of a tidelog program}
shift
here=$(dirname "$(realpath "$0")")
root=$here/../../..
version=$(sed -n 's/^const RABBITMQ_VERSION.*"\(.*\)";/\1/p' "$root/proving/src/others/programs.rs")
python=python$(<"$root/.python-version")
scratch=${TIDELOG_SCRATCH:-${CARGO_TARGET_DIR:-$root/target}/tmp}
tools=$(realpath -m "$scratch/differential-$version-$python")
# Tests and the demo choose their ports from 21000 on.
port=${FIRST_PORT:-20800}

if ! cmp -s "$here/requirements.txt" "$tools/installed"; then
    rm -rf "$tools"
    micromamba create --yes --quiet --override-channels --channel conda-forge \
        --prefix "$tools/conda" "rabbitmq-server==$version"
    "$python" -m venv "$tools/python"
    "$tools/python/bin/pip" install --quiet -r "$here/requirements.txt"
    cp "$here/requirements.txt" "$tools/installed"
fi

data=$(mktemp -d)
trap '{ jobs -p | xargs -r kill -KILL || true; wait; } 2>/dev/null; rm -r "$data"' EXIT

address() { echo "127.0.0.1:$((port + $1))"; }

# Waits until the newest server passes a check. Shows the logs if that server ends, or is late.
await() {
    for _ in $(seq 900); do
        kill -0 $! 2>/dev/null || break
        if "$@"; then return; fi
        sleep 0.2
    done
    tail -n 30 "$data"/*.log >&2
    return 1
}

"$tools/conda/bin/epmd" -address 127.0.0.1 -port "$port" >"$data/epmd.log" 2>&1 &
printf '%s\n' "listeners.tcp.1 = $(address 2)" "distribution.listener.interface = 127.0.0.1" \
    "management.tcp.ip = 127.0.0.1" "management.tcp.port = $((port + 7))" \
    "management_agent.disable_metrics_collector = true" >"$data/rabbit.conf"
echo '[rabbitmq_management].' >"$data/plugins"
PATH=$tools/conda/bin:$PATH HOME=$data ERL_EPMD_ADDRESS=127.0.0.1 ERL_EPMD_PORT=$port \
    ERL_AFLAGS='-start_epmd false -kernel inet_dist_use_interface {127,0,0,1}' \
    RABBITMQ_ALLOW_INPUT=true RABBITMQ_NODENAME=rabbit@localhost RABBITMQ_DIST_PORT=$((port + 1)) \
    RABBITMQ_CONFIG_FILE=$data/rabbit.conf RABBITMQ_ENABLED_PLUGINS_FILE=$data/plugins \
    RABBITMQ_MNESIA_BASE=$data/rabbit RABBITMQ_LOG_BASE=$data RABBITMQ_LOGS=- \
    RABBITMQ_SCHEDULER_BIND_TYPE=u "$tools/conda/lib/rabbitmq/sbin/rabbitmq-server" \
    -noinput +Bd +sbwt none +sbwtdcpu none +sbwtdio none \
    -rabbit dead_letter_worker_publisher_confirm_timeout 1000 >"$data/rabbit.log" 2>&1 &
await grep -qs 'Server startup complete' "$data/rabbit.log"

"$program" server --node-id 1 --data-dir "$data/tidelog" --cluster "1=$(address 3)" \
    --peer-listen "$(address 3)" --listen "$(address 4)" --http-listen "$(address 5)" \
    --amqp-listen "$(address 6)" --rabbitmq-api-listen "$(address 8)" >"$data/tidelog.log" 2>&1 &
await curl --silent --fail --noproxy '*' --max-time 2 -o /dev/null "http://$(address 5)/readyz"

PYTHONPATH=$here/.. "$tools/python/bin/python" -B -m differential \
    --rabbitmq "$(address 2)" "$(address 7)" --tidelog "$(address 6)" "$(address 8)" "$@"
