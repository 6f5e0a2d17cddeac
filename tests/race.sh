#!/bin/sh
# The black-box suite with network threads under ThreadSanitizer; `make race` builds for it.
# Reports go to files, because a server that a test kills has no exit status to fail with.
set -u
cd "$(dirname "$0")/.." || exit 1
reports=$PWD/build/tsan/reports
rm -rf "$reports"
mkdir -p "$reports"
TSAN_OPTIONS="log_path=$reports/race" CONFMAN_NETWORK_THREADS=2 CONFMAN_BIN=build/tsan/confman \
    CONFMAN_DRIVER=build/tsan/driver /usr/bin/python3 tests/server/run.py "$@"
status=$?
count=$(find "$reports" -type f | wc -l)
find "$reports" -type f -exec cat {} +
echo "ThreadSanitizer reported on $count processes"
[ "$status" = 0 ] && [ "$count" = 0 ]
