#!/bin/sh
# Runs gofmt, go vet and the unit tests.
set -eu
cd "$(dirname "$0")"
# shellcheck source=sdk/go/env.sh
. ./env.sh
driver=../../tests/sdk/drivers/go

unformatted=$(gofmt -l . "$driver" ../../tests/sdk/bench/go)
if [ -n "$unformatted" ]; then
    echo "run gofmt -w on: $unformatted" >&2
    exit 1
fi
go vet ./...
(cd "$driver" && go vet .)
if can_build_flags; then (cd flags && go vet ./... && go test -vet=off .); fi
# The race detector needs a C compiler.
if command -v "$(go env CC)" >/dev/null; then
    CGO_ENABLED=1 go test -vet=off -race ./...
else
    go test -vet=off ./...
fi
