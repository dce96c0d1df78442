#!/bin/sh
# Kafka's command of this name, as far as its clients' tests use it, over `tidelog acl`.
# TIDELOG_BIN is the program; TIDELOG_BOOTSTRAP names the brokers, and TIDELOG_CERTS a super user.
set -eu
deny=
while [ $# -gt 0 ]; do
    case $1 in
    --bootstrap-server) shift ;;
    --add | --remove) what=${1#--} ;;
    --force) ;;
    --allow-principal) shift && user=${1#User:} ;;
    --deny-principal) shift && user=${1#User:} && deny=--deny ;;
    --allow-host | --deny-host) shift && [ "$1" = '*' ] || exit 2 ;;
    --operation) shift && operation=$(echo "$1" | tr '[:upper:]' '[:lower:]') ;;
    --topic) shift && topic=$1 ;;
    *) echo "kafka-acls.sh: $1 is not known here" >&2 && exit 2 ;;
    esac
    shift
done
"$TIDELOG_BIN" acl "$what" "$user" "$operation" "topic:$topic" $deny
