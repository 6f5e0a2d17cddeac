#!/bin/sh
# Checks and installs each client library, then runs the scenarios; arguments go to pytest. The last
# line is "N passed, N failed, N skipped".
#   CONFMAN_BIN     the server (./confman)
#   SDK_LANGUAGES   c,python,go,java,node,dotnet, or some of them
#   SDK_BUILD       where to install the libraries (a temporary folder outside the checkout)
set -u
cd "$(dirname "$0")/../.." || exit 1
work=$(mktemp -d) || exit 1
trap 'chmod -R u+w "$work"; rm -rf "$work"' EXIT # Go's module cache is read-only
export SDK_BUILD="${SDK_BUILD:-$work/sdk}"
if [ -z "${SDK_LANGUAGES:-}" ]; then
    SDK_LANGUAGES=c,python,go,java,node
    if sh -c '. sdk/dotnet/env.sh'; then
        SDK_LANGUAGES=$SDK_LANGUAGES,dotnet
    else
        echo "SKIP sdk/dotnet: the .NET SDK can be neither found nor installed"
        echo 0 0 1 >>"$work/counts"
    fi
fi
export SDK_LANGUAGES

# script PATH: runs it as one test, and shows its output only if it fails.
script() {
    log=$(mktemp -p "$work")
    if "$1" >"$log" 2>&1 </dev/null; then
        echo 1 0 0 >>"$work/counts"
    else
        echo 0 1 0 >>"$work/counts"
        printf 'FAIL %s\n%s\n' "$1" "$(tail -n 40 "$log")"
    fi
}

# The languages run at the same time, because they spend much of it waiting for downloads.
for language in $(echo "$SDK_LANGUAGES" | tr , ' '); do
    if [ "$language" = c ]; then
        script tests/sdk/drivers/c/build.sh
    else
        script "sdk/$language/check.sh"
        script "sdk/$language/build.sh"
    fi &
done
wait

tests/py -m pytest -q --basetemp "$work/pytest" tests/sdk "$@" >"$work/suite" 2>&1
status=$?
totals='^[0-9]+ passed, [0-9]+ failed, [0-9]+ skipped$'
grep -vE "$totals" "$work/suite"
grep -E "$totals" "$work/suite" | awk -v status="$status" '{ p = $1; f = $3; s = $5 }
    END { print p + 0, f ? f : status != 0, s + 0 }' >>"$work/counts"
awk '{ p += $1; f += $2; s += $3 }
    END { printf "%d passed, %d failed, %d skipped\n", p, f, s; exit f > 0 }' "$work/counts"
