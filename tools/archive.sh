#!/bin/sh
# Packs the binary archive: archive.sh PROGRAM ARCHIVE.tar.gz. `make dist` calls it.
set -eu
cd "$(dirname "$0")/.."
name=$(basename "$2" .tar.gz)
scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
tree=$scratch/$name
install -D -s -m 755 "$1" "$tree/bin/confman"
# Debian's base system has the other libraries, except OpenSSL, which must get its security updates.
for library in libjansson.so.4 libwslay.so.1 libyaml-0.so.2 libexpat.so.1 libmaxminddb.so.0; do
    path=$(ldd "$1" | awk -v name="$library" '$1 == name { print $3 }')
    install -D -m 644 "$path" "$tree/lib/$library"
done
install -D -m 644 docs/confman.1 "$tree/share/man/man1/confman.1"
install -m 644 README.md LICENSE contrib/confman.service contrib/confman-agent.service \
    contrib/confman.sysusers "$tree"
# The licences of what is included.
for package in libnghttp2-dev libjansson-dev libyaml-dev libexpat1-dev libmaxminddb-dev \
    libwslay-dev libjs-codemirror libjs-chart.js libjs-marked libjs-lunr; do
    install -D -m 644 "/usr/share/doc/$package/copyright" "$tree/licenses/${package%-dev}"
done
tar -c -z -f "$2" -C "$scratch" --owner=0 --group=0 --sort=name "$name"
echo "$2"
