# shellcheck shell=sh disable=SC2154 # The template sets name, namespace and replicas.
# Fails if a broker above $replicas has a service and is still in the cluster. Kubernetes lists the
# services in the environment. So this needs no right to its API, and an upgrade that takes no pod
# away passes even while the cluster is down.
prefix=$(echo "$name" | tr a-z- A-Z_)
id=$((replicas + 1)) members=
while env | grep -q "^${prefix}_${id}_SERVICE_HOST="; do
    output=$(tidelog cluster decommission "$id" --dry-run 2>&1)
    case $? in
    4) ;; # The cluster has no such broker.
    0) members=${members:+$members,}$id ;;
    *) echo "replicas cannot go down to $replicas, because broker $id may be needed: $output" && exit 1 ;;
    esac
    id=$((id + 1))
done
[ -n "$members" ] || exit 0
admin="kubectl -n $namespace exec deploy/$name-admin --"
echo "replicas cannot go down to $replicas while the cluster has broker $members. First run:"
echo "  $admin tidelog cluster decommission $members"
echo "  $admin tidelog cluster moves --wait"
exit 1
