#!/bin/sh
# Builds Debian packages of this tree into build/deb: the server, the client library, and what
# programs are compiled with. `make deb` calls it. The tree need not be a git checkout.
set -eu
cd "$(dirname "$0")/.."
version=$(sed -n 's/^#define CONFMAN_VERSION "\(.*\)"/\1/p' src/base/version.h)
CONFMAN_COMMIT=$(tools/commit.sh)
export CONFMAN_COMMIT
tree=build/deb/confman-$version
rm -rf build/deb
mkdir -p "$tree"
tar -c --exclude=./build --exclude=./data --exclude=./.git --exclude=node_modules \
    --exclude=./confman . | tar -x -C "$tree"
mv "$tree/packaging/debian" "$tree/debian"
needs=$(tools/deps.sh --list build | tr ' ' '\n' | grep -vx -e '' -e gcc -e make -e libc6-dev |
    sort | paste -sd, | sed 's/,/, /g')
sed -i "s/@BUILD@/$needs/" "$tree/debian/control"
stamp=$(date -R -d "@${SOURCE_DATE_EPOCH:-$(date +%s)}")
cat >"$tree/debian/changelog" <<END
confman ($version) unstable; urgency=medium

  * Release $version.

 -- The confman maintainers <maintainers@confman.invalid>  $stamp
END
(cd "$tree" && dpkg-buildpackage -b -us -uc >../log 2>&1) || {
    tail -n 30 build/deb/log
    echo "deb: the build failed; build/deb/log has all of it"
    exit 1
}
rm -rf "$tree"
ls build/deb/*.deb
