#!/bin/sh
# Leaves the drivers and the examples in build/sdk/go (or $SDK_BUILD/go). The example is built
# there in a module of its own, as the README describes.
set -eu
sdk=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=sdk/go/env.sh
. "$sdk/env.sh"
out=${SDK_BUILD:-$sdk/../../build/sdk}/go
rm -rf "$out/application"
mkdir -p "$out/application"

# build FOLDER NAME
build() {
    (cd "$1" && go build -buildvcs=false -ldflags '-s -w' -o "$out/$2" .)
}
cd "$out/application"
cp "$sdk/example/main.go" .
printf 'module application\n\ngo 1.19\n' >go.mod
go mod edit -replace "confman.invalid/confman=$sdk"
go mod tidy
build . example
build "$sdk/../../tests/sdk/drivers/go" driver
if can_build_flags; then
    build "$sdk/flags/example" flags_example
    build "$sdk/flags/internal/driver" provider_driver
fi
