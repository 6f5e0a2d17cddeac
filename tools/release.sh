#!/bin/sh
# Tags HEAD as the release that src/base/version.h names: release.sh VERSION. `make release` calls
# it. It pushes nothing.
set -eu
cd "$(dirname "$0")/.."
refuse() {
    echo "release: $1" >&2
    exit 1
}
[ -z "$(git status --porcelain)" ] || refuse "commit your changes first"
[ -z "$(git tag --list "v$1")" ] || refuse "v$1 exists: raise the version in src/base/version.h"
git tag --annotate --message "confman $1" "v$1"
echo "tagged v$1; publish it with: git push origin v$1"
