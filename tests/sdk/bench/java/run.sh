#!/bin/sh
# Runs Bench.java, after sdk/java/build.sh. See ../run.py.
set -eu
cd "$(dirname "$0")"
build=${SDK_BUILD:-$(cd ../../../.. && pwd)/build/sdk}
out=$build/java-bench
if [ ! -d "$out/lib" ]; then
    mvn -B -q dependency:copy-dependencies -DoutputDirectory="$out/lib" >&2
fi
exec java -cp "$(echo "$build"/java/confman-client/*.jar):$out/lib/*" Bench.java
