#!/bin/sh
# What is made from tables stands in docs/ as the tables say it now.
set -u
cd "$(dirname "$0")/.." || exit 1
bad=0
good=0
# check FILE COMMAND...
check() {
    file=$1
    shift
    if "$@" | cmp -s - "$file"; then
        good=$((good + 1))
    else
        echo "$file is not what \`$*\` says: run make docs"
        bad=$((bad + 1))
    fi
}
for d in parameters metrics rest errors peer region push cli etcd-flags; do
    check docs/reference/$d.md "${CONFMAN_BIN:-./confman}" docs $d
done
for d in limits keys; do
    check docs/reference/$d.md python3 tools/reference.py $d
done
check docs/confman.1 "${CONFMAN_BIN:-./confman}" docs man
echo "$good passed, $bad failed"
[ "$bad" = 0 ]
