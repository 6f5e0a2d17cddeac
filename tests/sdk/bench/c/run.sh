#!/bin/sh
# Measures the library of `make libconfman`. `../run.py c` starts it.
set -eu
cd "$(dirname "$0")/../../../.."
mkdir -p "${SDK_BUILD:?}/c"
"${CC:-gcc}" -std=c11 -O2 -Wall -Wextra -Werror -Isrc/libconfman tests/sdk/bench/c/bench.c \
    -o "$SDK_BUILD/c/bench" build/lib/libconfman.a -lnghttp2 -lssl -lcrypto -lz -lpcre2-8 \
    -pthread -lm
exec "$SDK_BUILD/c/bench"
