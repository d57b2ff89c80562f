#!/bin/sh
# Generates the package alder from json.proto, with the plugin versions in go.mod.
set -e
package='Mjson.proto=example.com/alder-example/alder'
plugins=$(mktemp -d)
trap 'rm -r "$plugins"' EXIT
go build -o "$plugins" tool
mkdir -p alder
PATH="$plugins:$PATH" ${PROTOC:-protoc} --proto_path=../../../protos/alder/v1 json.proto \
  --go_out=alder --go_opt="paths=source_relative,$package" \
  --go-grpc_out=alder --go-grpc_opt="paths=source_relative,$package"
