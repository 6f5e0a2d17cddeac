#!/bin/sh
# Runs one stage of tests: run.sh test|check|compat|sanitized|cover|conformance|qemu.
# Each step leaves its log in build/STAGE, and the last line is "N passed, N failed, N skipped".
# run.sh totals FOLDER... prints that line for stages that have run.
# shellcheck disable=SC2086 # $make, $pytest and $serial are commands with their options
set -u
cd "$(dirname "$0")/.." || exit 1
unset MAKEFLAGS MFLAGS MAKELEVEL
unset PYTHONDONTWRITEBYTECODE # or every pytest worker would compile all tests again
make="make -j$(nproc) --no-print-directory"
# Tests of real servers mostly wait, so there are more workers than processors.
pytest="tests/py -m pytest -q -n $(($(nproc) + 2)) --durations 10"
priority=0
# `make check` also runs these under AddressSanitizer: random operations of every feature, requests
# at the limits of buffers, and streams that end at any time. `make soak` runs all suites that way.
sanitized="tests/model/model_test.py::test_seed tests/pipeline/sequence_test.py
    tests/pipeline/boundary_test.py tests/pipeline/pipeline_test.py tests/etcd tests/delivery"
# The browser tests of `make check`, by the starts of their names. `make conformance` runs all.
pages="role_ job_ first_steps views_light"

totals() {
    for folder; do
        [ ! -f "$folder/counts" ] || cat "$folder/counts"
    done | awk '{ passed += $1; failed += $2; skipped += $3 } END {
        printf "%d passed, %d failed, %d skipped\n", passed, failed, skipped
        exit (failed > 0) }'
}

# step NAME COMMAND...: runs it, notes the counts of its last line "N passed, N failed", and shows
# its output only if it failed. A command without such a line counts as one test.
step() {
    name=$1
    shift
    log=$logs/$name.log
    before=$(date +%s)
    (
        trap 'times >"$log.times"' EXIT
        nice -n "$priority" "$@" >"$log" 2>&1 </dev/null
    )
    status=$?
    cpu=$(awk -F '[ms]' 'END { print int(($1 + $3) * 60 + $2 + $4) }' "$log.times")
    grep -E '^[0-9]+ passed, [0-9]+ failed(, [0-9]+ skipped)?$' "$log" | tail -n 1 |
        awk -v status="$status" '{ passed = $1; failed = $3; skipped = $5 } END {
            if (status && !failed) failed = 1
            print NR ? passed : !status, failed + 0, skipped + 0 }' >"$log.counts"
    read -r passed failed skipped <"$log.counts"
    cat "$log.counts" >>"$logs/counts"
    printf '%-18s %4d s, CPU %4d s   %d passed, %d failed, %d skipped.\n' \
        "$name" $(($(date +%s) - before)) "$cpu" "$passed" "$failed" "$skipped"
    [ "$failed" != 0 ] || return 0
    grep -vE '^[0-9]+ passed, [0-9]+ failed|^  (CC|LD) ' "$log" | tail -n 150 | sed 's/^/    /'
    echo "    (the whole output is in $log)"
    return 1
}

# simulate MODE PROGRAM ARGUMENT...: builds a test program in that mode and runs it.
simulate() {
    mode=$1 program=$2
    shift 2
    step "build_$program" $make MODE="$mode" "build/$mode/$program" &&
        step "$program" "build/$mode/$program" "$@"
}

# True if the folder is a tmpfs with 8 GiB free, from which programs may run.
is_large_tmpfs() {
    grep -E "^\S+ $1 tmpfs " /proc/mounts | tail -n 1 | grep -qv noexec &&
        [ "$(df -Pk "$1" | awk 'NR == 2 { print $4 }')" -ge $((8 << 20)) ]
}

# in_memory COMMAND...: each of about a thousand servers syncs a new log of 64 MiB, which is quicker
# on a tmpfs.
in_memory() (
    if [ -z "${TMPDIR:-}" ] && is_large_tmpfs /dev/shm; then
        export TMPDIR=/dev/shm
    fi
    "$@"
)

# One build that compiles quickly serves all tests of this stage. It has no sanitizers.
stage_test() {
    export CONFMAN_BIN=build/quick/confman CONFMAN_DRIVER=build/quick/driver
    export LINEAR_BIN=build/quick/linear
    tests/py -m pytest --collect-only >/dev/null 2>&1 & # compiles the tests once for all workers
    step build $make MODE=quick "$CONFMAN_BIN" "$CONFMAN_DRIVER" "$LINEAR_BIN" || return
    {
        priority=5 # behind the servers; at 19, other busy processes would starve these steps
        step docs tests/docs_fresh.sh
        in_memory simulate quick unit
        simulate quick story
        simulate quick sim_raft --seeds 20
        simulate quick sim_world --seeds 3
        simulate quick sim_region --seeds 20
        simulate quick sim_outcome --seeds 6
    } &
    in_memory step black_box env CONFMAN_NETWORK_THREADS=0 $pytest -n $(($(nproc) + 7)) \
        -m 'not check and not soak'
    wait
}

analyses() {
    priority=5 # some unit tests wait for sockets, and time out if they get no processor
    simulate asan unit
    priority=19
    simulate asan story
    simulate asan crash
    simulate asan sim_raft --seeds 60
    simulate asan sim_world --seeds 10
    simulate asan sim_region --seeds 40
    simulate asan sim_federation --first 3 --seeds 2 --faults comparison,force,expel
    simulate asan sim_service --seeds 10
    simulate asan sim_rollout --seeds 22
    simulate asan sim_partition --seeds 1
    step build_replay $make MODE=asan build/asan/replay/run && step replay tests/replay.sh
    step tidy tools/tidy.sh build/asan
    step tidy_test tests/tidy_test.sh
    step deps tests/py tools/deps_check.py
    step site tools/make_site.py build/site
    step mutants tests/py tests/sim/mutant_table.py
    step lint tools/lint.sh --quick
}

# compat PART [OPTION...]: a part of tests/compat/run.py, with options for pytest.
compat() {
    in_memory step "$1" env CONFMAN_BIN=build/quick/confman tests/py tests/compat/run.py "$@"
}

# The last release is built from the history, which a shallow clone or a tarball lacks.
check_last_release() {
    if [ "$(git rev-parse --is-shallow-repository 2>/dev/null)" = false ]; then
        compat upgrade -k one_at_a_time
        compat manual_old_cli -k test_page
    else
        echo "compat is SKIPPED: it needs a clone with the full history"
        echo 0 0 1 >>"$logs/counts"
    fi
}

# Steps that mostly wait run beside builds and analyses, which take the processor time that is left.
stage_check() {
    export WERROR=-Werror
    quick="CONFMAN_BIN=build/quick/confman CONFMAN_DRIVER=build/quick/driver"
    step build_tools $make build/release/linear build/release/subscribers || return
    step build_quick $make MODE=quick build/quick/confman build/quick/driver || return
    {
        priority=10
        step build $make confman libconfman &&
            step build_asan $make MODE=asan build/asan/confman build/asan/driver
    } &
    builds=$!
    step browser env $quick PAGE_TESTS="$pages" tests/py -m pytest -q tests/web &
    in_memory step black_box env $quick CONFMAN_NETWORK_THREADS=2 $pytest -n $(($(nproc) + 3)) \
        -m 'check and not soak'
    check_last_release
    if wait "$builds"; then
        analyses &
        step scenarios env CONFMAN_NETWORK_THREADS=1 $pytest -n 2 tests/cluster/scenarios_test.py \
            tests/delivery/client_test.py
        in_memory step sanitized tests/sanitized.sh asan $pytest -n 3 $sanitized
        in_memory step sdk env SDK_LANGUAGES=c,python,go,node tests/sdk/run.sh
    fi
    wait
}

# COMPAT_PARTS selects parts, and COMPAT_TESTS tests as pytest -k does.
stage_compat() {
    step build $make MODE=quick build/quick/confman || return
    for part in ${COMPAT_PARTS:-data old_logs upgrade manual manual_old_cli sdks}; do
        compat "$part" -k "${COMPAT_TESTS:-}" && grep '^| ' "$logs/$part.log"
    done
}

stage_sanitized() {
    step build_asan $make MODE=asan build/asan/confman build/asan/driver &&
        in_memory step sanitized tests/sanitized.sh asan $pytest
    step build_tsan $make MODE=tsan build/tsan/confman &&
        in_memory step races tests/sanitized.sh tsan $pytest -n 2 -m races
}

# A failed test does not prevent the table. tests/cover/counters.c says where the counts go.
stage_cover() {
    step build_cov $make MODE=cov build/cov/confman build/cov/unit build/cov/driver || return
    step build_tools $make build/release/linear build/release/subscribers || return
    find build/cov \( -name '*.gcda' -o -name counters \) -delete
    export GCOV_ERROR_FILE=/dev/null
    in_memory step unit build/cov/unit
    in_memory step black_box env CONFMAN_BIN=build/cov/confman CONFMAN_DRIVER=build/cov/driver \
        $pytest -n $(($(nproc) + 5))
    CONFMAN_COVER_DUMP=1 build/cov/confman version >/dev/null
    tests/py tests/cover/table.py build/cov | tee "$logs/table.md"
}

# Third-party clients and servers, one after another. A failure does not stop the rest.
stage_conformance() {
    serial="tests/py -m pytest -q"
    step on_etcd env CONFMAN_TARGET=etcd $pytest -m 'not cluster and not soak'
    step clients tools/clients.sh
    step sink_peers tests/sink/peers.sh
    step build_outcome $make MODE=release build/release/sim_outcome
    for script in etcd/packaged flags/openfeature vault/node_vault pipeline/mcp_clients \
        access/node_issuer consul/patroni_consul services/failover_postgres vault/vault_hvac \
        consul/nomad flags/flag_suite flags/flagd_export \
        etcd/kubernetes cluster/containers rollouts/rollouts \
        regions/geo_learn services/dns_resolvers consul/consul_differ consul/consul_acl_differ \
        flags/vendor_sdks services/sync_kubernetes consul/consul_move services/dns_delegation; do
        step "${script#*/}" tests/py "tests/$script.py"
    done
    for suite in sink/real_peers regions/geodns consul/consul_clients vault/vault_clients \
        vault/vault_terraform consul/consul_terraform vault/ansible_modules \
        vault/vault_database_clients services/agent_consul \
        services/eureka_clients services/spring config/spring_differ sdk/spring_starter \
        access/kubernetes_tokens notify/judged_messages sim/outcome/gbstats_differ \
        vault/import_differential secrets/database_history \
        pki/roles_differential pki/acme_clients pki/vault_pki_clients \
        secrets/database_mariadb \
        secrets/database_revocation secrets/database_job_test storage/backup_s3_servers; do
        step "${suite#*/}" $serial "tests/$suite.py"
    done
    step browser $serial tests/web
    step sdk tests/sdk/run.sh
    step systemd_units $serial tests/cluster/systemd_units.py
    step mesh $serial tests/mesh
    step schema tests/schema/run
    step alerts sh -c 'cd contrib/prometheus && promtool check rules alerts.yml &&
        promtool test rules alerts_test.yml'
}

stage_qemu() {
    step build $make MODE=arm64 build/arm64/confman build/arm64/unit || return
    step build_native $make MODE=quick build/quick/confman || return
    in_memory step unit qemu-aarch64 -L build/sysroot-arm64 build/arm64/unit
    in_memory step black_box env CONFMAN_BIN=tests/qemu_confman.sh $pytest \
        -m 'not check and not soak and not cluster' tests/config/rest_test.py \
        tests/flags/flag_test.py tests/secrets/secret_test.py tests/services/dns_test.py
    in_memory step with_native env CONFMAN_BIN=build/quick/confman $pytest tests/cluster/arm64.py
}

stage=${1:-}
case $stage in
totals)
    shift
    totals "$@"
    ;;
test | check | compat | sanitized | cover | conformance | qemu)
    logs=build/$stage
    rm -rf "$logs"
    mkdir -p "$logs"
    started=$(date +%s)
    "stage_$stage"
    echo "stage $stage took $(($(date +%s) - started)) s"
    totals "$logs"
    ;;
*)
    echo "usage: tests/run.sh test|check|compat|sanitized|cover|conformance|qemu|totals" >&2
    exit 2
    ;;
esac
