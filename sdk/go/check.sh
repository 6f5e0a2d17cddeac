#!/bin/sh
# Runs gofmt, go vet and the unit tests.
set -eu
cd "$(dirname "$0")"
# shellcheck source=sdk/go/env.sh
. ./env.sh
driver=../../tests/sdk/drivers/go

unformatted=$(gofmt -l . "$driver")
if [ -n "$unformatted" ]; then
    echo "run gofmt -w on: $unformatted" >&2
    exit 1
fi
go vet ./...
(cd "$driver" && go vet .)
if can_build_flags; then (cd flags && go vet ./...); fi
go test -vet=off .
