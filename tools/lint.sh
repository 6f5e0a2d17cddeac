#!/bin/sh
# The usual linters and type checkers, on all files but those that tools/unlinted lists. Prints what
# they say, and how many of the checks passed. --quick leaves out clang's path-sensitive analyzer,
# which takes over 20 minutes of CPU.
set -u
[ "${1:-}" != --quick ] || export LINT_QUICK=1
cd "$(dirname "$0")/.." || exit 1
work=$(mktemp -d) || exit 1
trap 'rm -rf "$work"' EXIT
passed=0
failed=0

if [ -e .git ]; then
    git ls-files --cached --others --exclude-standard
else
    find . \( -path ./build -o -path ./data -o -name node_modules -o -name target \) -prune \
        -o -type f -print | cut -c 3-
fi | sort -u >"$work/all"
grep -vxFf tools/unlinted "$work/all" >"$work/new"
if ! grep -q '\.c$' "$work/new"; then
    echo "lint: found no files to check"
    exit 1
fi
grep -v '^#' tools/unlinted | grep -vxFf "$work/all" |
    sed 's/.*/lint: & is gone; change or delete its line in tools\/unlinted/'

# files NAME PATTERN: new files whose path fits, and scripts whose first line does.
files() {
    grep -E "$2" "$work/new" >"$work/$1"
}
scripts() {
    while read -r f; do
        if [ -f "$f" ] && [ "${f##*.}" = "$f" ] && head -n 1 "$f" | grep -qE "^#!.*$2"; then
            echo "$f"
        fi
    done <"$work/new" >>"$work/$1"
}
# check NAME COMMAND...: runs it with the files of that name behind, unless there are none.
check() {
    name=$1
    shift
    if [ ! -s "$work/$name" ] || xargs "$@" <"$work/$name" >"$work/out" 2>&1; then
        passed=$((passed + 1))
    else
        cat "$work/out"
        echo "FAIL lint $name: $1"
        failed=$((failed + 1))
    fi
}

files c '\.c$'
files python '\.py$'
scripts python python3
grep -vE '^(tests|sdk)/' "$work/python" >"$work/types" # sdk/python/check.sh is stricter
files test_types '^tests/.*\.py$'
files shell '\.sh$'
scripts shell '(sh|bash)$'
files script '^(web|tests|tools)/.*\.js$'
files page '^web/.*\.js$'

check c -n 16 -P "$(nproc)" tools/lint_c.sh
check python flake8 --max-line-length 100 --extend-ignore E203,E402,W503
check types mypy --no-error-summary --ignore-missing-imports --disallow-untyped-defs
# Tests need no annotations, and the clients that they import have no stubs installed.
check test_types env MYPYPATH=tests mypy --no-error-summary --explicit-package-bases \
    --disable-error-code import
check shell shellcheck -x
NODE_PATH=/usr/share/nodejs check script eslint -f unix --no-eslintrc --env browser,es2020,node \
    --parser-options ecmaVersion:2020,sourceType:module --rule 'no-undef: 2' --rule 'eqeqeq: 2' \
    --rule 'no-unused-vars: 2' --rule 'no-unreachable: 2' --rule 'no-dupe-keys: 2'
check page tools/lint_page.sh
echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
