#!/bin/sh
# Runs the binary of `make arm64` under qemu. CONFMAN_BIN can name this script.
build=$(dirname "$0")/../build
exec qemu-aarch64 -L "$build/sysroot-arm64" "$build/arm64/confman" "$@"
