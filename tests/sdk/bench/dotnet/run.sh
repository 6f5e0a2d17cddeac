#!/bin/sh
# Prints the flag evaluations a second of the .NET SDK. Unleash's SDK is not measured, because the
# build uses no NuGet feed.
set -eu
here=$(cd "$(dirname "$0")" && pwd)
"$here/../../../../sdk/dotnet/build.sh" "bench=$here/Bench.cs" >&2
exec "${SDK_BUILD:-$here/../../../../build/sdk}/dotnet/bench"
