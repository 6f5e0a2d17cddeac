#!/bin/sh
# Packs the binary archive: archive.sh PROGRAM ARCHIVE.tar.gz. `make dist` calls it.
set -eu
cd "$(dirname "$0")/.."
name=$(basename "$2" .tar.gz)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
tree=$scratch/$name
install -D -s -m 755 "$1" "$tree/bin/confman"
wslay=$(ldd "$1" | awk '$1 == "libwslay.so.1" { print $3 }')
install -D -m 644 "$wslay" "$tree/lib/libwslay.so.1"
install -D -m 644 docs/confman.1 "$tree/share/man/man1/confman.1"
install -m 644 README.md LICENSE contrib/confman.service "$tree"
# The licences of what is included.
for package in libnghttp2-dev libjansson-dev libyaml-dev libexpat1-dev libmaxminddb-dev \
    libwslay-dev libjs-codemirror libjs-chart.js; do
    install -D -m 644 "/usr/share/doc/$package/copyright" "$tree/licenses/${package%-dev}"
done
tar -c -z -f "$2" -C "$scratch" --owner=0 --group=0 --sort=name "$name"
echo "$2"
