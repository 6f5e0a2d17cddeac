#!/bin/sh
# Everything of a normal check; `make test` calls it. Each step's last line of the form
# "N passed, N failed" is added up; a step that ends badly without one counts as a failure.
#
# Two lanes run side by side. Tests of real servers mostly wait. Sanitizer builds, simulators and
# linters only compute, so they run at the lowest priority and take what the servers leave.
set -u
cd "$(dirname "$0")/.." || exit 1
logs=build/test
rm -rf "$logs"
mkdir -p "$logs"
started=$(date +%s)
unset MAKEFLAGS MFLAGS MAKELEVEL
make="make -j$(nproc) --no-print-directory"
python=/usr/bin/python3
priority=0

# step NAME COMMAND...: runs it, shows only what failed, notes its sum.
step() {
    name=$1
    shift
    log=$logs/$name.log
    before=$(date +%s)
    nice -n "$priority" "$@" >"$log" 2>&1
    status=$?
    sum=$(grep -E '^[0-9]+ passed, [0-9]+ failed$' "$log" | tail -n 1)
    good=$(echo "${sum:-0}" | awk '{ print $1 + 0 }')
    bad=$(echo "${sum:-0}" | awk '{ print $3 + 0 }')
    [ "$status" = 0 ] || [ "$bad" != 0 ] || bad=1
    [ "$status" != 0 ] || [ -n "$sum" ] || good=1
    echo "$good $bad" >>"$logs/sums"
    printf '%-18s %4d s   %d passed, %d failed.\n' \
        "$name" $(($(date +%s) - before)) "$good" "$bad"
    if [ "$bad" != 0 ]; then
        grep -vE '^[0-9]+ passed, [0-9]+ failed$| 0 failed in ' "$log" | tail -n 60 |
            sed 's/^/    /'
        echo "    ($log has all of it)"
    fi
    return "$status"
}

# sanitized NAME ARGUMENT...: builds that program with sanitizers, and runs it beside what follows.
sanitized() {
    program=$1
    shift
    step "build_$program" $make MODE=asan "build/asan/$program" || return
    step "$program" "build/asan/$program" "$@" &
}

# One build at a time, since they share objects; the runs are side by side.
simulators() {
    if step build_replay $make MODE=asan build/asan/replay/run; then
        step replay tests/replay.sh &
    fi
    sanitized unit
    sanitized crash
    sanitized sim_region --seeds 80
    sanitized sim_raft --seeds 60
    sanitized sim_world --seeds 10
    sanitized sim_service --seeds 10
    sanitized sim_rollout --seeds 13
    sanitized sim_partition --seeds 1
    sanitized story
}

checks() {
    step lint tools/lint.sh --quick
    step tidy tools/tidy.sh build/asan
    step tidy_test tests/tidy_test.sh
    step deps $python tools/deps_check.py
}

# Servers run both with and without network threads, whatever this machine would get by default.
servers() {
    step build $make confman build/release/linear build/release/subscribers libconfman || return
    step docs tests/docs_fresh.sh
    step server env CONFMAN_NETWORK_THREADS=0 $python tests/server/run.py
    step cluster env CONFMAN_NETWORK_THREADS=1 $python tests/cluster/run.py
    step differ $python tests/server/differ.py --ops 3000 --seed 1
    step auth_differ $python tests/server/auth_differ.py --ops 1000 --seed 1
    step kill $python tests/server/kill.py --rounds 3
    read -r built <&3
    [ "$built" = 0 ] || return
    step library_asan env CONFMAN_DRIVER=build/asan/driver $python tests/server/run.py client &
    step server_asan env CONFMAN_BIN=build/asan/confman CONFMAN_NETWORK_THREADS=2 \
        $python tests/server/run.py hostile python rest stream http door gateway threads
    wait
}

# The pipe tells the servers' lane when the sanitized server is built.
exec 4>&1
{
    priority=19
    step build_asan $make MODE=asan build/asan/confman build/asan/driver >&4
    echo "$?" # ends this lane if the other has left after a failed build
    checks >&4 &
    simulators >&4
    wait
} | servers 3<&0 </dev/null

echo "it took $(($(date +%s) - started)) s"
awk '{ good += $1; bad += $2 } END { print good " passed, " bad " failed"; exit bad > 0 }' \
    "$logs/sums"
