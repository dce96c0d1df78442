#!/bin/sh
# Kafka's command of this name, as far as its clients' tests use it, over `tidelog topic`.
# TIDELOG_BIN is the program; TIDELOG_BOOTSTRAP names the brokers.
set -eu
configs=
while [ $# -gt 0 ]; do
    case $1 in
    --bootstrap-server) shift ;;
    --create | --alter | --delete) what=${1#--} ;;
    --topic) shift && topic=$1 ;;
    --partitions) shift && partitions=$1 ;;
    --replication-factor) shift && replicas=$1 ;;
    --config) shift && configs="$configs --config $1" ;;
    *) echo "kafka-topics.sh: $1 is not known here" >&2 && exit 2 ;;
    esac
    shift
done
# shellcheck disable=SC2086 # Configs have no blanks: they are to be several words.
case $what in
create) "$TIDELOG_BIN" topic create "$topic" --partitions "$partitions" --replication-factor "$replicas" $configs ;;
alter) "$TIDELOG_BIN" topic add-partitions "$topic" --to "$partitions" --force ;;
delete) "$TIDELOG_BIN" topic delete "$topic" --yes ;;
esac
