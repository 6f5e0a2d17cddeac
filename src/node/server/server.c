/* The server's life cycle: parameters, startup, the event loop and graceful shutdown. */
#include "node/node.h"
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>
#include "base/check.h"
#include "base/redact.h"
#include "base/version.h"
#include "io/fetch/fetch.h"
#include "io/file/file.h"
#include "io/process/process.h"
#include "io/tls/tls.h"
#include "node/audit/audit.h"
#include "node/offline/offline.h"
#include "node/host/host.h"
#include "node/params/param_int.h"
#include "node/params/slog.h"
#include "node/replica/replica.h"
#include "node/call/call.h"
#include "node/server/server_int.h"
#include "wire/json/json.h"

/* ---- start ---- */

static void open_basics(struct node *n)
{
    n->state.server = mem_zero(&n->alloc, sizeof(*n->state.server));
    metric_open(&n->metrics);
    n->loop = loop_open(&n->alloc);
    arena_open(&n->turn, &n->alloc);
    arena_open(&n->apply, &n->alloc);
    jsonr_use(&n->mem.json);
}

/* ---- the loop ---- */

static void on_stop_timeout(void *context)
{
    struct node *n = context;
    slog(SLOG_INFO, "closing what is still open", "connections=%lld", (long long)conn_count(n));
    conn_close_all(n);
    loop_stop(n->loop);
}

/* Cuts the shutdown short if there is no leader, because the writes that wait for one cannot
 * complete. */
static void give_up_without_leader(struct node *n)
{
    n->state.server->stop_ticks_alone =
        replica_leader_id(n) ? 0 : n->state.server->stop_ticks_alone + 1;
    if (n->state.server->stop_ticks_alone != STOP_LEADERLESS_TICKS)
        return;
    slog(SLOG_WARN, "stopping without a leader: writes that wait for one are given up",
         "connections=%lld", (long long)conn_count(n));
    loop_timer_set(n->loop, &n->state.server->stop_timer, loop_now_ms(n->loop));
}

/* HTTP/2 clients can start new calls until they receive the GOAWAY, so long-lived calls are ended
 * again on each tick. */
void server_shutdown_tick(struct node *n)
{
    if (!n->state.stopping)
        return;
    subsystems_tick_during_shutdown(n);
    give_up_without_leader(n);
}

static void begin_stop(struct node *n)
{
    n->state.stopping = true;
    process_notify("STOPPING=1");
    listen_close(n);
    subsystems_tick_during_shutdown(n);
    n->state.server->stop_timer.callback = on_stop_timeout;
    n->state.server->stop_timer.context = n;
    loop_timer_set(n->loop, &n->state.server->stop_timer,
                   loop_now_ms(n->loop) + n->params.stop_timeout_ms);
}

static void on_hand_over_timeout(void *context)
{
    struct node *n = context;
    if (!n->state.stopping)
        begin_stop(n);
}

/* Starts a graceful shutdown. A leader first hands leadership over. A second call, such as a second
 * SIGTERM, ends the wait for the handover or for open connections. */
void server_stop(struct node *n)
{
    if (n->state.stopping) {
        loop_timer_set(n->loop, &n->state.server->stop_timer, loop_now_ms(n->loop));
        return;
    }
    if (!replica_members(n)->handing_over && cluster_resign_leadership(n)) {
        n->state.server->stop_timer.callback = on_hand_over_timeout;
        n->state.server->stop_timer.context = n;
        loop_timer_set(n->loop, &n->state.server->stop_timer,
                       loop_now_ms(n->loop) + n->params.election_timeout_ms);
        return;
    }
    begin_stop(n);
}

static void schedule_tick(struct node *n)
{
    loop_timer_set(n->loop, &n->state.server->tick_timer, loop_now_ms(n->loop) + NODE_TICK_MS);
}

static void on_tick(void *context)
{
    struct node *n = context;
    subsystems_tick(n);
    schedule_tick(n);
}

static bool start_node(struct node *n);

/* Continues the startup once a member has told this node its id. */
static void on_joined(struct node *n)
{
    if (start_node(n)) {
        n->state.server->joining = false;
    } else {
        n->state.server->failed = true;
        loop_stop(n->loop);
    }
}

static bool on_iteration(void *context)
{
    struct node *n = context;
    if (n->state.server->joining) {
        if (replica_poll_join_completion(n))
            on_joined(n);
        return !n->state.server->joining;
    }
    n->metrics.turns++;
    bool more = subsystems_on_loop_iteration_end(n);
    arena_reset(&n->turn);
    if (replica_members(n)->handing_over && !n->state.stopping && !replica_is_leader(n))
        begin_stop(n);
    if (n->state.stopping && !replica_has_unapplied_proposals(n) && conn_count(n) == 0)
        loop_stop(n->loop);
    return more || n->state.again;
}

static void close_subsystems(struct node *n)
{
    replica_finish_checkpoint_install(n);
    subsystems_shut_down(n);
    subsystems_close(n);
    arena_close(&n->turn);
    arena_close(&n->apply);
    slabs_stop_prefaulting(&n->state.server->slabs);
    loop_close(n->loop);
    slabs_close(&n->state.server->slabs);
    mem_free(&n->alloc, n->state.server, sizeof(*n->state.server));
    pool_close(&n->mem.pool);
    CHECK(n->alloc.used == 0); /* checks for leaks */
}

static void open_allocators(struct node *n)
{
    alloc_heap(&n->alloc);
    pool_open(&n->mem.pool, &n->alloc);
    alloc_heap(&n->mem.storage);
    alloc_heap(&n->mem.json);
}

static void open_store(struct node *n)
{
    slabs_open(&n->state.server->slabs);
    n->mem.store = &n->state.server->slabs.alloc;
#ifdef __SANITIZE_ADDRESS__ /* ASan cannot see inside a slab */
    alloc_heap(n->mem.store);
#endif
}

static void on_signal(void *context, int number)
{
    struct node *n = context;
    slog(SLOG_INFO, "stopping", "signal=%d", number);
    if (n->state.server->joining)
        loop_stop(n->loop);
    else
        server_stop(n);
}

static void log_setting_warnings(const struct params *p)
{
    for (int i = 0; i < p->n_warnings; i++)
        slog(SLOG_WARN, "check the settings", "problem=%s", slog_quote(p->warnings[i]));
}

/* A member with an empty data directory learns only by joining that its cluster is a test copy. */
static void isolate_if_joined_copy(struct params *p)
{
    char why[SLOG_WHY_MAX];
    p->n_warnings = 0; /* these have been logged */
    if (!test_copy_on_join(p))
        return;
    CHECK(slog_open(p->log_format, p->log_outputs, why)); /* opens no file */
    log_setting_warnings(p);
}

static bool start_node(struct node *n)
{
    bool asked = n->state.server->joining;
    slabs_start_prefaulting(&n->state.server->slabs,
                            n->loop); /* prefaults pages until the log is applied */
    enum replica_start_result begun = replica_load_data_dir_or_require_join(n);
    if (begun == REPLICA_REFUSED)
        return false;
    if (!asked)
        loop_on_signal(n->loop, on_signal, n);
    if (begun == REPLICA_JOINING) {
        n->state.server->joining = true;
        return true;
    }
    if (node_is_copy(n)) {
        if (asked)
            isolate_if_joined_copy(&n->params);
        fetch_disable("this cluster is a test copy, and calls no other server");
        slog(SLOG_WARN, "this cluster is a test copy", "off=%s", slog_quote(COPY_OMITS));
    }
    if (!subsystems_start(n) || !replica_connect_peers(n))
        return false;
    n->state.server->tick_timer = (struct loop_timer){ .callback = on_tick, .context = n };
    schedule_tick(n);
    n->state.server->started_wall_ms = loop_wall_ms(n->loop);
    slog(SLOG_INFO, "confman " CONFMAN_VERSION, "member=%llx cluster=%llx data_dir=%s url=%s",
         (unsigned long long)n->header.member_id, (unsigned long long)n->header.cluster_id,
         slog_quote(n->params.data_dir),
         redact_url_if_sensitive(span_text(replica_client_url(n)), &n->turn));
    return true;
}

/* Stops the node because its peers no longer accept it as a member. */
static void on_removed(struct node *n)
{
    n->state.server->failed = true;
    server_stop(n);
}

struct node *server_open_subsystems(const struct params *p)
{
    struct alloc heap;
    alloc_heap(&heap);
    struct node *n = mem_zero(&heap, sizeof(*n));
    n->mem.own = heap;
    n->params = *p;
    open_allocators(n);
    open_basics(n);
    open_store(n);
    server_register_subsystems(n);
    return subsystems_open(n) ? n : NULL;
}

struct node *node_open(const struct params *p, uint32_t segment_bytes)
{
    struct node *n = server_open_subsystems(p);
    if (!n)
        return NULL;
    replica_configure_segments(n, segment_bytes, on_removed);
    return start_node(n) ? n : NULL;
}

bool node_serve(struct node *n)
{
    loop_run(n->loop, on_iteration, n, n->params.spin_us);
    return !n->state.server->joining;
}

void node_close(struct node *n)
{
    struct alloc heap = n->mem.own;
    close_subsystems(n);
    mem_free(&heap, n, sizeof(*n));
    slog(SLOG_INFO, "stopped", "revision_kept=true");
}

static bool set_log_level(const struct params *p, char *why)
{
    if (!server_check_log_level(NULL, p, why))
        return false;
    slog_set_level((enum slog_level)slog_parse_level(p->log_level));
    return true;
}

static bool open_log(struct params *p, char *why)
{
    data_dir_default_to_state_directory(p);
    test_copy_disable_production_settings(p); /* before any file is opened for writing */
    return set_log_level(p, why) && slog_open(p->log_format, p->log_outputs, why);
}

static void on_held_signal(void *context, int fd, int events)
{
    struct node *n = context;
    (void)events;
    for (int number; (number = process_read_signalfd(fd)) != 0;) {
        if (number != SIGHUP) {
            slog(SLOG_INFO, "ignoring a signal", "signal=%d", number);
            continue;
        }
        slog_reopen();
        slog(SLOG_INFO, "received SIGHUP, which reopens the log files", "signal=%d", number);
        audit_reopen_file(n);
    }
}

struct location_watch {
    struct loop_timer timer;
    struct node *node;
};

static void watch_location(void *context)
{
    struct location_watch *w = context;
    data_dir_record_location(&w->node->params);
    loop_timer_set(w->node->loop, &w->timer, loop_now_ms(w->node->loop) + NODE_TICK_MS);
}

static int run(struct params *p)
{
    process_keep_memory();
    int signals = process_open_signalfd(); /* stays open until the process exits */
    if (!data_dir_force_or_convert(p))
        return 1;
    data_dir_check_location(p);
    /* a crash may have left the directory without an identity till now */
    test_copy_disable_production_settings(p);
    struct node *n = node_open(p, LOG_SEGMENT_BYTES);
    /* A partly opened node cannot be closed, so skip the check for leaks at exit. */
    if (!n)
        _exit(1);
    loop_watch(n->loop, signals, LOOP_READ, on_held_signal, n);
    struct location_watch w = { .timer = { .callback = watch_location, .context = &w }, .node = n };
    watch_location(&w);
    if (!node_serve(n))
        return 1;
    loop_timer_clear(n->loop, &w.timer);
    int status = n->state.server->failed;
    node_close(n);
    return status;
}

/* Prints help and returns true if an argument asks for it. */
static bool print_help(int argc, char **argv)
{
    for (int i = 0; i < argc; i++) {
        bool all = strcmp(argv[i], "--help-all") == 0;
        if (all || strcmp(argv[i], "--help") == 0 || strcmp(argv[i], "-h") == 0) {
            (all ? param_print_help_all : param_print_help)();
            return true;
        }
    }
    return false;
}

static bool check_metrics(const struct params *p, char *why)
{
    snprintf(why, PARAM_WHY_MAX, "metrics must be basic or extensive");
    return metric_is_valid_detail_level(p->metrics);
}

int node_run(int argc, char **argv)
{
    static struct params params;
    char why[PARAM_WHY_MAX];
    process_block_signals();
    if (print_help(argc, argv))
        return 0;
    bool good = param_read(&params, argc, argv, why) == ERR_OK && open_log(&params, why);
    if (good)
        log_setting_warnings(&params);
    if (good && check_metrics(&params, why))
        return run(&params);
    redact_urls(why);
    fprintf(stderr, "confman server: %s\n", why);
    return 2;
}

/* Checks the versions and ciphers with a client context, because no certificate exists yet. */
static bool check_tls_settings(const struct params *p, char *why)
{
    char reason[TLS_WHY_MAX];
    struct tls_context *context;
    struct tls_options o = { .ciphers = p->cipher_suites,
                             .version_min = p->tls_min_version,
                             .version_max = p->tls_max_version,
                             .client = true,
                             .skip_verify = true };
    if (tls_context_open(&o, &context, reason) != ERR_OK) {
        snprintf(why, PARAM_WHY_MAX, "tls-min-version, tls-max-version or cipher-suites: %.200s",
                 reason);
        return false;
    }
    tls_context_close(context);
    return true;
}

static bool read_for_check(struct params *p, int argc, char **argv, char *why)
{
    return param_read(p, argc, argv, why) == ERR_OK && set_log_level(p, why) &&
           slog_open(p->log_format, "stderr", why) && check_tls_settings(p, why) &&
           check_metrics(p, why);
}

/* The first argument names the file, and the others are the values that the cluster stores. */
static bool check_addresses(const struct params *p, char **argv, char *why)
{
    static struct params own;
    char value[PARAM_TEXT_MAX];
    bool good = param_read(&own, 1, argv, why) == ERR_OK;
    for (const struct param *row = param_table; good && row < param_table + PARAM_COUNT; row++) {
        param_format_value(&own, row, value);
        good = param_check_address(p, row, value, why) == ERR_OK;
    }
    return good;
}

int node_check_file(int argc, char **argv)
{
    static struct params params;
    char why[PARAM_WHY_MAX], unused[SLOG_WHY_MAX];
    bool good = read_for_check(&params, argc, argv, why) &&
                (argc < 2 || check_addresses(&params, argv, why));
    slog_set_level(SLOG_ERROR);
    CHECK(slog_open("json", "stdout", unused));
    good = good ? server_check_file(&params) : slog_failure("settings", why);
    fflush(stdout);
    _exit(good ? 0 : 2);
}

int node_check_settings(int argc, char **argv)
{
    static struct params params;
    char why[PARAM_WHY_MAX];
    if (read_for_check(&params, argc, argv, why))
        _exit(server_dry_run_startup(&params) ? 0 : 2); /* an unstarted node cannot be closed */
    redact_urls(why);
    fprintf(stderr, "%s\n", why);
    return 2;
}

static enum err read_etcd(struct etcd_given *g, int argc, char **argv, struct params *p,
                          int *status)
{
    char why[PARAM_WHY_MAX];
    enum err e = etcdflag_read(g, argc, argv, why);
    *status = 2;
    if (e != ERR_OK || g->help || g->version) {
        if (e != ERR_OK) {
            redact_urls(why);
            fprintf(stderr, "etcd: %s\n", why);
        }
        return e;
    }
    e = etcdstart_convert_to_params(g, p, why);
    *status = 1;
    if (e != ERR_OK || !open_log(p, why)) {
        slog(SLOG_ERROR, "failed to verify flags", "error=%s", slog_quote(why));
        return ERR_BAD_REQUEST;
    }
    log_setting_warnings(p);
    etcdstart_log_ignored_options(g);
    return ERR_OK;
}

int node_run_etcd(int argc, char **argv)
{
    static struct params params;
    struct etcd_given given;
    char why[SLOG_WHY_MAX];
    int status;
    process_block_signals();
    CHECK(slog_open("json", "stderr", why));
    if (argc > 0 && (strcmp(argv[0], "gateway") == 0 || strcmp(argv[0], "grpc-proxy") == 0)) {
        fprintf(stderr, "etcd %s: there is no proxy here; clients take several endpoints\n",
                argv[0]);
        return 2;
    }
    enum err e = read_etcd(&given, argc, argv, &params, &status);
    bool help = given.help, version = given.version;
    etcdflag_close(&given);
    if (e != ERR_OK)
        return status;
    if (help)
        etcdflag_print_help();
    if (version)
        printf("etcd Version: " ETCD_VERSION "\nconfman Version: " CONFMAN_VERSION "\n");
    return help || version ? 0 : run(&params);
}
