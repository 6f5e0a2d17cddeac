#!/bin/sh
# Breaks a copy of the tree on purpose, one rule at a time; tidy must name what was broken.
set -u
cd "$(dirname "$0")/.." || exit 1
copy=$(mktemp -d) || exit 1
trap 'rm -rf "$copy"' EXIT
passed=0
failed=0
# As little as the rules need: each case looks at all there is.
for folder in tests tools contrib web .ci src/base src/core src/node/params src/node/server; do
    mkdir -p "$copy/$folder"
done
cp tools/tidy.sh tools/layers tools/pure tools/pipeline_* "$copy/tools/"
cp src/base/span.[ch] "$copy/src/base/"
empty=$copy/empty.o
gcc -c -x c -o "$empty" /dev/null

# refuses WHAT EXPECTED: tidy must fail and say so.
refuses() {
    mkdir -p "$copy/build/release"
    out=$(cd "$copy" && tools/tidy.sh 2>&1)
    if [ $? != 0 ] && echo "$out" | grep -qE "$2"; then
        passed=$((passed + 1))
    else
        echo "$out" | tail -n 5
        echo "FAIL tidy_test: $1: expected a line like: $2"
        failed=$((failed + 1))
    fi
    rm -rf "$copy/src/core/broken" "$copy/build" "$copy/src/base/broken.h"
    cp tools/layers "$copy/tools/layers"
}
# broken LINE...: a folder core/broken with one file; tools/layers lets it use base.
broken() {
    mkdir -p "$copy/src/core/broken"
    printf '%s\n' "$@" >"$copy/src/core/broken/broken.c"
    echo 'core/broken: base' >>"$copy/tools/layers"
}
compile() {
    o=$copy/build/release/src/core/broken/broken.o
    for c in $(cd "$copy" && find src -name '*.c'); do
        mkdir -p "$copy/build/release/$(dirname "$c")"
        cp "$empty" "$copy/build/release/${c%.c}.o"
    done
    gcc -c -o "$o" "$copy/src/core/broken/broken.c"
}

broken '#include "io/loop/loop.h"'
refuses 'core includes io' 'broken.c:1: core/broken may not include io/loop'

broken '#include "base/inner/hidden.h"'
refuses 'an insider header' 'broken.c:1: core/broken may not include base/inner'

broken '#include "core/kv/kv_tree.h"'
echo 'core/broken: base core/kv' >>"$copy/tools/layers"
refuses 'a private header' 'broken.c:1: core/kv/kv_tree.h is private to core/kv'

broken 'int broken;'
mkdir "$copy/src/core/broken/part"
printf '#include "%s"\n' core/broken/own.h io/loop/loop.h >"$copy/src/core/broken/part/part.c"
refuses 'a subfolder has the rules of its module' 'part.c:2: core/broken may not include io/loop'

broken '#include "core/kv/tree/tree.h"'
echo 'core/broken: base core/kv' >>"$copy/tools/layers"
refuses 'a header in a subfolder' 'broken.c:1: core/kv/tree/tree.h is private to core/kv'

mkdir -p "$copy/src/core/broken" && echo 'int x;' >"$copy/src/core/broken/broken.c"
refuses 'a folder nobody knows' 'folder core/broken has no line in tools/layers'

protocol=$copy/src/node/server/notes.c
printf '    %s\n' 'machine_permits(m, r);' 'limit_take(limits, user);' \
    'replica_propose(n, r, &call->waiter, 0);' >"$protocol"
refuses 'a permission check of its own' 'notes.c:1: machine_permits bypasses the request pipeline'
refuses 'a rate limit of its own' 'notes.c:2: limit_take bypasses'
refuses 'a proposal of its own' 'notes.c:3: replica_propose bypasses'
echo 'server/notes.c auth_may' >>"$copy/tools/pipeline_exceptions"
refuses 'an exception that is not needed' 'remove src/node/server/notes.c auth_may'
# function_calling HEAD STATEMENT
function_calling() { printf '%s\n{\n    %s\n}\n' "$1" "$2"; }
mkdir -p "$copy/src/node/call/rest"
{
    function_calling 'static bool ask(void)' 'return machine_permits(m, r);'
    function_calling 'bool call_new_check(void)' 'return ask();'
    function_calling 'void call_submit(void)' 'call_new_check();'
    function_calling 'void call_new_wait(void)' 'call_submit();'
} >"$copy/src/node/call/new.c"
function_calling 'bool rest_new_check(void)' 'call_new_check();' >"$copy/src/node/call/rest/new.c"
printf '    %s\n' 'call_new_check();' '.resume = call_new_wait,' 'rest_new_check();' >"$protocol"
refuses 'a wrapper of a step' 'notes.c:1: call_new_check bypasses'
refuses 'a wrapper of an entry point, as a callback' 'notes.c:2: call_new_wait bypasses'
refuses 'a wrapper in an API below node/call' 'notes.c:3: rest_new_check bypasses'
rm -r "$protocol" "$copy/src/node/call"

broken '#include <time.h>' 'long broken_now(void);' 'long broken_now(void)' '{' \
    '    return time(NULL);' '}'
compile
refuses 'a clock in core' 'broken.o uses time, which is not pure'

broken '#include <stdlib.h>' 'void *broken_get(void);' 'void *broken_get(void)' '{' \
    '    return malloc(8);' '}'
compile
refuses 'the heap in core' 'broken.o uses malloc, which is not pure'

broken '#include <pthread.h>' 'int broken_lock(pthread_mutex_t *m);' \
    'int broken_lock(pthread_mutex_t *m)' '{' '    return pthread_mutex_lock(m);' '}'
compile
refuses 'a lock outside io' 'broken.o uses pthread_mutex_lock, which belongs into io'

# A room of node/ that calls a higher one.
compile_to() {
    mkdir -p "$copy/build/release/src/node/$1"
    printf '%s\n' "$3" | gcc -x c -c -o "$copy/build/release/src/node/$1/$2.o" -
    : >"$copy/src/node/$1/$2.c"
}
broken 'int broken;'
compile
compile_to server broken_above 'void broken_above(void) { }'
compile_to params broken_below 'void broken_above(void); void f(void) { broken_above(); }'
refuses 'a call upward' 'broken_below.o calls broken_above of node/server'
rm "$copy/src/node/server/broken_above.c" "$copy/src/node/params/broken_below.c"

broken 'int broken_long(int a);' 'int broken_long(int a)' '{' "$(yes '    a++;' | head -n 69)" \
    '    return a;' '}'
refuses 'a long function' 'broken.c:3: function over 70 lines'

broken 'int broken_name_that_has_forty_characters_in;'
compile
refuses 'a long name' 'broken.o exports broken_name_that_has_forty_characters_in, which has 40'

broken 'int broken;'
for i in $(seq 30); do : >"$copy/src/core/broken/part$i.c"; done
refuses 'a crowded folder' 'src/core/broken: folder has 31 source files'

broken "$(yes 'extern int broken;' | head -n 1001)"
refuses 'a long file' 'broken.c: file over 1000 lines'

broken "/* $(yes wide | head -n 25 | tr '\n' ' ')*/"
refuses 'a wide line' 'broken.c:1: line over 100 columns'

broken 'int broken; '
refuses 'a trailing space' 'broken.c:1: space at the end of the line'

printf '%s\n' '#pragma once' 'size_t broken(void);' >"$copy/src/base/broken.h"
refuses 'a header that needs another' 'broken.h: does not compile alone'

printf '%s\n' '#pragma once' >"$copy/src/base/broken.h"
refuses 'a header that does not say what it is' 'broken.h: first line must say what it is'

broken 'int broken_many(int a);' 'int broken_many(int a)' '{' \
    "$(yes '    if (a & 3) a++;' | head -n 25)" '    return a;' '}'
refuses 'a function of many ways' 'broken_many has a complexity of 26'

for test in 'n->machine.level < 32' '9 >= m->machine->level' 'v > MACHINE_LEVEL_0_4'; do
    broken "#define OLD ($test)"
    refuses 'a version test' 'broken.c:1: a test of the cluster version'
done

echo "$passed passed, $failed failed"
[ "$failed" = 0 ]
