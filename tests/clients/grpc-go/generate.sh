#!/bin/sh
# Generates the package tidelog/v1 in the current folder. It needs protoc.
# Usage: sh generate.sh PROTO_DIR
set -eu
proto=${1:?name the folder proto of the repository}
GOBIN="$PWD/bin" go install -mod=mod tool
PATH="$PWD/bin:$PATH" protoc -I "$proto" --go_out=module=tidelog:. --go-grpc_out=module=tidelog:. \
    "$proto"/tidelog/v1/*.proto
