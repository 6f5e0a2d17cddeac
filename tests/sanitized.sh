#!/bin/sh
# Runs a command against the sanitized server, with two network threads:
#     sanitized.sh asan|tsan COMMAND...
# Reports go to files, because a server that a test kills has no exit status to fail with.
set -u
cd "$(dirname "$0")/.." || exit 1
mode=$1
shift
reports=$(mktemp -d) || exit 1
trap 'rm -rf "$reports"' EXIT
chmod 1777 "$reports" # some tests run the server as another user
log="log_path=$reports/report"
case $mode in
asan) export ASAN_OPTIONS="$log" UBSAN_OPTIONS="$log:print_stacktrace=1" ;;
tsan) export TSAN_OPTIONS="$log" ;;
esac
CONFMAN_NETWORK_THREADS=${CONFMAN_NETWORK_THREADS:-2} \
    CONFMAN_BIN=build/$mode/confman CONFMAN_DRIVER=build/$mode/driver "$@"
status=$?
count=$(grep -rlE 'Sanitizer: |runtime error' "$reports" | wc -l)
if [ "$count" != 0 ]; then
    find "$reports" -type f -exec cat {} +
    echo "the sanitizer reported on $count processes"
fi
[ "$status" = 0 ] && [ "$count" = 0 ]
