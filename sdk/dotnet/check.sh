#!/bin/sh
# Checks the formatting, builds with the analyzers, and runs the unit tests; arguments select tests.
set -eu
sdk=$(cd "$(dirname "$0")" && pwd)
# shellcheck source=sdk/dotnet/env.sh
. "$sdk/env.sh"
out=${SDK_BUILD:-$sdk/../../build/sdk}/dotnet

(cd "$sdk/../.." && dotnet format whitespace --folder --verify-no-changes --include sdk/dotnet/ \
    tests/sdk/drivers/dotnet/ tests/sdk/bench/dotnet/ tests/sdk/crashing/)
run_dotnet build "$sdk/tests" --artifacts-path "$out/artifacts"
dotnet "$out/artifacts/bin/Confman.Tests/release/Confman.Tests.dll" "$@"
