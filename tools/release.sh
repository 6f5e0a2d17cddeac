#!/bin/sh
# Runs a command that makes the archives, and then records HEAD as the commit of the last release
# in src/base/release.def and in the manual: release.sh COMMAND... `make release` calls it.
set -eu
cd "$(dirname "$0")/.."
refuse() {
    echo "release: $1" >&2
    exit 1
}
table=src/base/release.def
name=$(sed -n 's/^RELEASE("\(.*\)", "", .*/\1/p' $table)
[ -n "$name" ] || refuse "every release in $table has a commit: add a row for the next one"
commit=$(git rev-parse HEAD)
[ -z "$(git status --porcelain)" ] || refuse "commit your changes first"
"$@"
sed -i "s/^\(RELEASE(\"$name\", \)\"\"/\1\"$commit\"/" $table
sed -i "s/^| $name | in development |/| $name | \`$(printf %.8s "$commit")\` |/" \
    docs/operate/upgrading.md
echo "release $name is commit $commit. Commit this change together with the next release's row"
echo "in $table and its version; \"Releases\" in HACKING.md has the steps."
