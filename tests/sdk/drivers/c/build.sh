#!/bin/sh
# Builds the C programs of the scenario suite into ${SDK_BUILD:-build/sdk}/c.
#   LIBCONFMAN   the linker's arguments for the library (that of `make libconfman`)
set -eu
cd "$(dirname "$0")/../../../.."
out=${SDK_BUILD:-$PWD/build/sdk}/c
if [ -z "${LIBCONFMAN:-}" ]; then
    # Other tests run make in this checkout at the same time.
    env -u MAKEFLAGS -u MAKELEVEL flock Makefile make -s libconfman
    LIBCONFMAN=build/lib/libconfman.a
fi
mkdir -p "$out"
for program in driver example flags_example; do
    # shellcheck disable=SC2086 # LIBCONFMAN may have several words
    "${CC:-gcc}" -std=c11 -D_GNU_SOURCE -O1 -Wall -Wextra -Werror -Isrc/libconfman \
        "tests/sdk/drivers/c/$program.c" -o "$out/$program" \
        $LIBCONFMAN -lnghttp2 -lssl -lcrypto -lz -lpcre2-8 -pthread -lm
done
