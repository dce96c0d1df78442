# shellcheck shell=bash
# The scenarios of run.sh. They run on the node, in a folder with `deploy` and my-values.yaml.
set -euo pipefail
here=$(dirname "$0")
domain=default.svc.cluster.local
export TIDELOG_BOOTSTRAP=tidelog.$domain:7171
trap '[ $? = 0 ] || { echo "FAILED"; kubectl get pods; } >&2' EXIT

fail() { echo "$*" >&2; exit 1; }
step() { echo "--- $SECONDS s: $*"; }
load() { python3.15 "$here/load.py" "$@"; }

# recipe HEADING: runs the commands that the manual has under this heading.
recipe() {
    step "$1"
    local commands
    # shellcheck disable=SC2016 # The backticks are Markdown.
    commands=$(sed -n "/^## $1\$/,/^## /p" "$here/../../../docs/operating/kubernetes.md" |
        sed -n '/^```sh kubernetes$/,/^```$/p' | sed '/^```/d')
    [ -n "$commands" ] || fail "the manual has no commands under \"$1\""
    eval "$commands" </dev/null
}

# await SECONDS COMMAND...
await() {
    local end=$((SECONDS + $1))
    shift
    until "$@"; do
        [ $SECONDS -lt $end ] || fail "gave up on \`$*\`"
        sleep 1
    done
}

# refused TEXT COMMAND...: the command must fail, and print the text.
refused() {
    local text=$1 output
    shift
    ! output=$("$@" 2>&1) || fail "\`$*\` was not refused"
    [[ $output == *"$text"* ]] || fail "\`$*\` did not print \"$text\", but: $output"
    echo "refused: $output"
}

equal() { [ "$1" = "$2" ] || fail "expected \"$2\", and got \"$1\""; }
scale() { helm upgrade tidelog deploy/helm/tidelog --reuse-values --set "replicas=$1" "${@:2}"; }
pod_id() { kubectl get pod "tidelog-$1" -o 'jsonpath={.metadata.uid}'; }
pod_ids() { for id in 1 2 3; do pod_id $id && echo; done; }
has_logged() { [[ $(kubectl logs "$1" -c broker) == *"$2"* ]]; }
replicas_on() { tidelog cluster status -o json | jq ".brokers[] | select(.id == $1) | .replicas"; }
brokers() { tidelog cluster status -o json | jq -c '[.brokers[].id]'; }

has_exited_with_7() {
    local path='{.status.containerStatuses[0].lastState.terminated.exitCode}'
    [ "$(kubectl get pod "$1" -o "jsonpath=$path")" = 7 ]
}

# start_load TOPIC MB_PER_S
start_load() {
    tidelog topic create "$1" --partitions 6
    load write "$2" "$1.stop" | tidelog produce "$1" &
    producer=$!
}

# end_load TOPIC: every record must have been acknowledged, and be there once.
end_load() {
    touch "$1.stop"
    wait "$producer"
    check_topic "$1"
}

check_topic() { tidelog consume "$1" --from beginning --until-end | load check "$(cat "$1.count")"; }

uninstall() {
    helm uninstall tidelog --wait --cascade foreground
    kubectl delete pvc --all
}

rolling_upgrade() {
    local before watcher
    before=$(pod_ids)
    start_load rolling "${MB_PER_S:-18}"
    load watch rolling.stop tidelog-{1,2,3}.$domain &
    watcher=$!
    recipe "Upgrade, or change a setting"
    kubectl rollout status statefulset/tidelog --timeout 1s
    end_load rolling
    wait $watcher
    equal "$(comm -12 <(sort <<<"$before") <(pod_ids | sort))" ""
    equal "$(tidelog topic create changed -o json >/dev/null && tidelog topic describe changed -o json |
        jq '.partitions | length')" 6
}

grow_and_shrink() {
    local before revision
    before=$(pod_ids)
    revision=$(helm status tidelog -o json | jq .version)
    start_load reshaping 1
    recipe "Add a broker"
    [ "$(replicas_on 4)" -gt 0 ] || fail "broker 4 got no replicas"
    tidelog cluster status

    step "broker 4 keeps its pod while it is in the cluster"
    refused "tidelog cluster decommission 4" scale 3
    refused "tidelog cluster decommission 4" helm rollback tidelog "$revision"
    # Helm leaves a refused rollback pending, until a rollback to the running revision.
    helm rollback tidelog $((revision + 1))
    equal "$(kubectl get statefulset tidelog -o 'jsonpath={.spec.replicas}')" 4

    step "the volume of a removed broker is refused"
    tidelog cluster decommission 4 --yes
    tidelog cluster moves --wait
    await 60 has_exited_with_7 tidelog-4
    scale 3 --wait
    refused "delete pvc data-tidelog-4" scale 4
    kubectl delete pvc data-tidelog-4
    scale 4 --wait
    equal "$(brokers)" "[1,2,3,4]"

    recipe "Remove a broker"
    equal "$(brokers)" "[1,2,3]"
    end_load reshaping
    equal "$(pod_ids)" "$before"
}

# Ten new connections to each port would meet a dead broker, if the service still led to it.
service_serves() {
    local url=http://tidelog.$domain:9324
    for _ in {1..10}; do
        # shellcheck disable=SC2016 # The inner shell expands $0.
        [[ $(curl -sS -m 30 "$url" -d 'Action=CreateQueue&QueueName=emails') == *"$url/000000000000/emails"* ]] &&
            [[ $(curl -sS -m 30 "$url/000000000000/emails" -d 'Action=SendMessage&MessageBody=hi') == *"<MessageId>"* ]] &&
            printf 'AMQP\0\0\x09\x01' | timeout 10 bash -c 'exec 3<>"/dev/tcp/$0/5672" && cat >&3 && head -c 1 <&3' "tidelog.$domain" |
            cmp -s - <(printf '\x01') || return 1
    done
}

is_ready() { [ "$(kubectl get pod "$1" -o 'jsonpath={.status.containerStatuses[0].ready}')" = true ]; }

one_address() {
    step "SQS's and RabbitMQ's address survives a broker"
    await 60 service_serves
    # The pod's replacement waits, so the broker stays dead until the node takes pods again.
    kubectl cordon "$(kubectl get node -o name)"
    kubectl delete pod tidelog-2 --grace-period 1
    await 60 service_serves
    ! is_ready tidelog-2 || fail "broker 2 is back too early"
    kubectl uncordon "$(kubectl get node -o name)"
    await 300 is_ready tidelog-2
    tidelog cluster health --wait 2m
}

open() {
    recipe "Install"
    equal "$(admin consume orders --from beginning --until-end </dev/null)" paid
    kubectl exec deploy/tidelog-admin -- wget -q -O /dev/null http://tidelog:7173/metrics
    rolling_upgrade
    grow_and_shrink
    step "a broker loses its volume"
    kubectl delete pvc/data-tidelog-2 pod/tidelog-2
    kubectl rollout status statefulset/tidelog --timeout 5m
    tidelog cluster health --wait 2m
    check_topic rolling
    one_address
    uninstall
}

secure() {
    recipe "Install with TLS"
    billing() { TIDELOG_USER=billing TIDELOG_PASSWORD=$(cat billing.password) tidelog "$@" --certs certs; }
    echo paid | billing produce orders
    equal "$(billing consume orders --from beginning --until-end)" paid
    refused TLS tidelog topic list --timeout 3
    equal "$(kubectl exec tidelog-2 -c broker -- sh -c 'find /certs /secrets -name "*.key" 2>/dev/null; :')" /certs/tls.key
    kubectl exec tidelog-2 -c broker -- cat /certs/tls.key | cmp - certs/broker-2/tls.key

    local before
    before=$(pod_ids)
    recipe "Renew a certificate"
    tidelog cert certs --broker "4=tidelog-4.$domain,tidelog.$domain"
    kubectl create secret generic tidelog-broker-4 --from-file certs/broker-4
    recipe "Add a broker"
    refused "tidelog cluster decommission 4" scale 3
    recipe "Remove a broker"
    await 180 has_logged tidelog-1 "loaded new certificates"
    step "the certificate is renewed"
    equal "$(pod_ids)" "$before"
    equal "$(billing consume orders --from beginning --until-end)" paid
    uninstall
    kubectl delete secret --all
}

# start_store ADDRESS: starts Garage with the bucket `logs`, and writes s3.keys.
start_store() {
    local key secret
    key=GK$(openssl rand -hex 12) secret=$(openssl rand -hex 32)
    export GARAGE_CONFIG_FILE=garage.toml
    cat >garage.toml <<END
metadata_dir = "meta"
data_dir = "objects"
db_engine = "sqlite"
replication_factor = 1
rpc_bind_addr = "127.0.0.1:3901"
rpc_public_addr = "127.0.0.1:3901"
rpc_secret = "$(openssl rand -hex 32)"
s3_api = {s3_region = "us-east-1", api_bind_addr = "$1"}
END
    garage server &
    await 60 garage status
    garage layout assign -z a -c 10G "$(garage node id -q | cut -c1-16)"
    garage layout apply --version 1
    garage key import --yes -n test "$key" "$secret"
    garage bucket create logs
    garage bucket allow --read --write logs --key "$key"
    printf 'AWS_ACCESS_KEY_ID=%s\nAWS_SECRET_ACCESS_KEY=%s\n' "$key" "$secret" >s3.keys
}

# A secure cluster whose client is a service account loses all its volumes.
restore() {
    local store lost user=k8s:system:serviceaccount:default:shipping
    store=$(kubectl get node -o 'jsonpath={.items[0].status.addresses[0].address}'):3900
    start_store "$store" >garage.log 2>&1
    openssl rand -hex 32 >bucket.key
    recipe "With tiered storage"
    sed -i "s|region: us-east-1|&, endpoint: 'http://$store', allow_http: true|" my-values.yaml
    echo 'config: {bucket.interval_ms: 5000}' >>my-values.yaml
    recipe "With service accounts"
    recipe "Install with TLS"
    admin bucket check </dev/null

    step "a service account logs in"
    shipping() { TIDELOG_TOKEN_FILE=token tidelog "$@" --certs certs; }
    kubectl create serviceaccount shipping
    kubectl create token shipping >./token
    refused audience shipping topic list
    kubectl create token shipping --audience tidelog >./token
    refused "$user" shipping consume orders --from beginning --until-end
    admin acl add "$user" read,write topic:orders group:shipping </dev/null
    seq 1000 | sed 's/^/a:/' | shipping produce orders --key-delimiter :
    equal "$(shipping consume orders --group shipping --from beginning -n 3)" "$(seq 3)"
    admin bucket status --wait 3m </dev/null

    step "the bucket restores the cluster"
    lost=$(admin bucket status -o json </dev/null | jq -r .cluster_id)
    uninstall
    helm install tidelog deploy/helm/tidelog -f my-values.yaml --set "tls.enabled=true,bucket.recover=$lost" --wait
    admin cluster health --wait 2m </dev/null
    await 60 shipping user whoami
    equal "$(shipping consume orders --group shipping --until-end)" "$(seq 4 1000)"
    admin bucket status --wait 3m </dev/null
    uninstall
    kubectl delete secret --all
}

case $1 in
open | secure | restore) "$1" ;;
*) fail "there is no scenario $1" ;;
esac
