#!/bin/sh
# Compiles with all warnings as errors and runs the unit tests (both in build.sh), then Checkstyle.
set -eu
cd "$(dirname "$0")"
./build.sh
exec java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC \
    -jar "${SDK_BUILD:-../../build/sdk}"/java/confman-lint/*.jar \
    -c lint/checkstyle.xml . ../../tests/sdk/drivers/java ../../tests/sdk/bench/java
