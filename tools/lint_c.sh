#!/bin/sh
# Checks of clang-tidy that find bugs, on one file: lint_c.sh FILE. What it includes has been made.
checks='-*'
[ -n "${LINT_QUICK:-}" ] ||
    checks="$checks,clang-analyzer-core.*,clang-analyzer-unix.*,clang-analyzer-deadcode.*"
checks="$checks,bugprone-infinite-loop,bugprone-suspicious-*"
checks="$checks,-bugprone-suspicious-include,bugprone-string-integer-assignment"
checks="$checks,bugprone-terminating-continue,bugprone-too-small-loop-variable"
exec clang-tidy-14 --quiet --warnings-as-errors='*' --checks="$checks" "$1" -- \
    -std=c11 -D_GNU_SOURCE -Isrc -Ibuild/lto/gen -Ibuild/release/gen
