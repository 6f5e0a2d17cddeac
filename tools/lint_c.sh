#!/bin/sh
# Checks of clang-tidy that find bugs, on files: lint_c.sh FILE... What they include has been made.
checks='-*'
[ -n "${LINT_QUICK:-}" ] ||
    checks="$checks,clang-analyzer-core.*,clang-analyzer-unix.*,clang-analyzer-deadcode.*"
checks="$checks,bugprone-infinite-loop,bugprone-suspicious-*"
checks="$checks,-bugprone-suspicious-include,bugprone-string-integer-assignment"
checks="$checks,bugprone-terminating-continue,bugprone-too-small-loop-variable"
exec clang-tidy-14 --quiet --warnings-as-errors='*' --checks="$checks" "$@" -- \
    -std=c11 -D_GNU_SOURCE -Isrc -Isrc/libconfman \
    -Ibuild/lto/gen -Ibuild/release/gen -Ibuild/asan/gen -Ibuild/quick/gen
