#!/bin/sh
# Compares evaluations a second with Unleash's Go SDK. ../run.py starts it.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
sdk=$here/../../../../sdk/go
# shellcheck source=sdk/go/env.sh
. "$sdk/env.sh"
mkdir -p "$SDK_BUILD/go/bench"
cd "$SDK_BUILD/go/bench"
cp "$here/main.go" .
printf 'module bench\n\ngo 1.23\n\nrequire github.com/Unleash/unleash-go-sdk/v6 v6.5.1\n' >go.mod
go mod edit -replace "confman.invalid/confman=$(cd "$sdk" && pwd)"
go mod tidy >&2
go run -buildvcs=false .
