/* Taking turns: a lock while a command runs, and elections. The server does the waiting; the lease
 * that all hangs on is kept alive by a process of its own, so that nothing here has to wait for two
 * things at once. */
#include <signal.h>
#include <time.h>
#include "base/check.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/etcd/lease_renewal.h"
#include "cli/connection.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/loop/loop.h"
#include "io/process/process.h"

enum { TTL_S = 60 };

struct turn {
    const struct options *o;
    struct arena *arena;
    int64_t lease, ttl_s, asked_ms; /* asked_ms: when it was asked for */
    int keeper;
};

static int grant(struct client *c, struct turn *t)
{
    struct pb_lease_grant_request m = { .ttl = option_nonzero_or(t->o, "ttl", TTL_S) };
    struct pb_lease_grant_response r;
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    t->asked_ms = loop_lasting_ms();
    pb_lease_grant_request_encode(&m, &request);
    int status = client_call(c, "/etcdserverpb.Lease/LeaseGrant", &request, &answer);
    buf_close(&request);
    if (status != EXIT_DONE)
        return status;
    if (pb_lease_grant_response_decode(answer, t->arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    t->lease = r.id;
    t->ttl_s = r.ttl;
    return EXIT_DONE;
}

/* What hangs on the lease goes with it. */
static int revoke_lease(const struct turn *t)
{
    struct pb_lease_revoke_request m = { .id = t->lease };
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    pb_lease_revoke_request_encode(&m, &request);
    int status = grpc_once(t->o, "/etcdserverpb.Lease/LeaseRevoke", &request, t->arena, &answer);
    buf_close(&request);
    return status;
}

/* ---- the keeper ---- */

/* Makes the renewing process exit when the lease can expire, even if it is blocked then. */
static bool exit_at_expiry(const struct lease_renewal *renewal, int64_t ttl_s)
{
    (void)ttl_s;
    process_end_at(renewal->expires_ms);
    return true;
}

static int keep(void *context)
{
    const struct turn *t = context;
    struct lease_renewal renewal = { t->o, t->lease, t->asked_ms + t->ttl_s * 1000,
                                     exit_at_expiry };
    process_end_at(renewal.expires_ms);
    return lease_renewal_run(&renewal);
}

/* ---- one's turn ---- */

static int give_up(struct turn *t, int status)
{
    int revoked = EXIT_DONE;
    if (t->keeper > 0)
        process_end(t->keeper);
    if (t->lease)
        revoked = revoke_lease(t);
    t->keeper = 0;
    t->lease = 0;
    return status == EXIT_DONE ? revoked : status;
}

/* Grants a lease, starts renewing it, and waits for the response, which is put in the arena. */
static int wait_at_one_member(struct turn *t, const char *path, struct buf *request,
                              struct span *answer,
                              void (*fill)(const struct turn *t, struct buf *request))
{
    struct client *c = client_open(t->o);
    if (!c)
        return EXIT_UNREACHABLE;
    int status = grant(c, t);
    if (status == EXIT_DONE && process_fork(keep, t, &t->keeper) != ERR_OK)
        status = cli_error(EXIT_REFUSED, "no process can be started");
    if (status == EXIT_DONE) {
        fill(t, request);
        status = client_ask(c, path, request);
    }
    if (status == EXIT_DONE)
        status = client_next(c, true, answer);
    if (status == EXIT_DONE && !answer->data)
        status = cli_report_malformed_response();
    if (status == EXIT_DONE)
        *answer = arena_copy(t->arena, *answer);
    client_close(c);
    return status;
}

static int report_lost_lease(struct turn *t)
{
    unsigned long long lease = (unsigned long long)t->lease;
    t->lease = 0;
    return cli_error(EXIT_REFUSED, "the lease %llx is lost, so the lock or leadership has ended",
                     lease);
}

static bool stop_renewing(const struct lease_renewal *renewal, int64_t ttl_s)
{
    (void)renewal;
    (void)ttl_s;
    return false;
}

/* Renews the lease once. If this process was paused, the lease may have expired since the server
 * granted the lock. The local clock cannot show that, because it can stop with a paused VM. */
static int confirm_lease(struct turn *t)
{
    struct lease_renewal renewal = { .options = t->o,
                                     .id = t->lease,
                                     .expires_ms = loop_lasting_ms() + t->ttl_s * 1000,
                                     .on_renewed = stop_renewing };
    int status = lease_renewal_run(&renewal);
    return status == EXIT_REFUSED ? report_lost_lease(t) : status;
}

/* Queues again if the member fails during the wait. Each attempt has its own lease, because the
 * failed member may still delete the key of the old one. */
static int take_turn(struct turn *t, const char *path, struct buf *request, struct span *answer,
                     void (*fill)(const struct turn *t, struct buf *request))
{
    int status;
    while ((status = wait_at_one_member(t, path, request, answer, fill)) == EXIT_UNREACHABLE &&
           t->lease) {
        nanosleep(&(struct timespec){ 1, 0 }, NULL);
        if (give_up(t, EXIT_DONE) == EXIT_UNREACHABLE)
            break;
        buf_reset(request);
    }
    return status == EXIT_DONE ? confirm_lease(t) : status;
}

/* Until the command has ended, we are interrupted, or the lease is lost. */
static int hold(struct turn *t)
{
    int command = 0, how = 0, id, status = EXIT_DONE;
    process_catch_stop();
    if (t->o->command && process_run(t->o->command, &command) != ERR_OK)
        return cli_error(EXIT_REFUSED, "%s: no process can be started", t->o->command[0]);
    while ((id = process_wait(&how)) >= 0) {
        if (id == t->keeper) {
            t->keeper = 0;
            status = report_lost_lease(t);
        } else if (id == command && id) {
            return status == EXIT_DONE ? how : status;
        } else if (id) {
            continue; /* the renewing process of an earlier attempt */
        }
        if (!command)
            return status;
        /* A shell does not pass the signal on, so its children would continue without the lock. */
        process_send_signal_to_tree(command, SIGTERM);
    }
    return status;
}

/* value NULL: there is none. */
static void print_turn(const struct options *o, struct span key, const struct span *value)
{
    struct buf b;
    struct jsonw w;
    if (!o->json) {
        print_bytes(key);
        if (value)
            print_bytes(*value);
        fflush(stdout);
        return;
    }
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    write_bytes_json(&w, "key", key);
    if (value)
        write_bytes_json(&w, "value", *value);
    jsonw_object_end(&w);
    print_json(&b);
}

static void fill_lock(const struct turn *t, struct buf *request)
{
    struct pb_lock_request m = { .name = span_text(t->o->args[0]), .lease = t->lease };
    pb_lock_request_encode(&m, request);
}

static int run_lock(const struct options *o, struct arena *arena)
{
    struct turn t = { .o = o, .arena = arena };
    struct pb_lock_response r;
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    int status = take_turn(&t, "/v3lockpb.Lock/Lock", &request, &answer, fill_lock);
    buf_close(&request);
    if (status == EXIT_DONE && pb_lock_response_decode(answer, arena, &r) != ERR_OK)
        status = cli_report_malformed_response();
    if (status == EXIT_DONE) {
        if (!o->command)
            print_turn(o, r.key, NULL);
        status = hold(&t);
    }
    return give_up(&t, status);
}

/* ---- elections ---- */

static void fill_campaign(const struct turn *t, struct buf *request)
{
    struct pb_campaign_request m = { .name = span_text(t->o->args[0]),
                                     .lease = t->lease,
                                     .value = span_text(t->o->args[1]) };
    pb_campaign_request_encode(&m, request);
}

static int stand(const struct options *o, struct arena *arena)
{
    struct turn t = { .o = o, .arena = arena };
    struct pb_campaign_response r;
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    int status = take_turn(&t, "/v3electionpb.Election/Campaign", &request, &answer, fill_campaign);
    buf_close(&request);
    if (status == EXIT_DONE &&
        (pb_campaign_response_decode(answer, arena, &r) != ERR_OK || !r.leader))
        status = cli_report_malformed_response();
    if (status == EXIT_DONE) {
        struct span value = span_text(o->args[1]);
        print_turn(o, r.leader->key, &value);
        status = hold(&t);
    }
    return give_up(&t, status);
}

struct last_leader {
    struct buf key;
    int64_t revision;
};

/* Prints each leader except the last one printed, which a new stream repeats. */
static int print_leaders(const struct options *o, struct client *c, struct last_leader *last)
{
    struct pb_leader_request m = { .name = span_text(o->args[0]) };
    struct arena arena;
    struct buf request;
    arena_open(&arena, &cli_heap);
    buf_open(&request, &cli_heap);
    pb_leader_request_encode(&m, &request);
    int status = client_ask(c, "/v3electionpb.Election/Observe", &request);
    while (status == EXIT_DONE) {
        struct pb_leader_response r;
        struct span message;
        status = client_next(c, true, &message);
        if (status != EXIT_DONE || !message.data)
            break;
        if (pb_leader_response_decode(message, &arena, &r) != ERR_OK || !r.kv) {
            status = cli_report_malformed_response();
        } else if (r.kv->mod_revision != last->revision ||
                   !span_equal(r.kv->key, buf_all(&last->key))) {
            print_turn(o, r.kv->key, &r.kv->value);
            last->revision = r.kv->mod_revision;
            buf_reset(&last->key);
            buf_span(&last->key, r.kv->key);
        }
        arena_reset(&arena);
    }
    buf_close(&request);
    arena_close(&arena);
    return status;
}

/* With several endpoints, reconnects after a member fails, as long as any accepts a connection. */
static int observe(const struct options *o, struct last_leader *last)
{
    bool started = false;
    for (struct client *c; (c = client_open(o)); nanosleep(&(struct timespec){ 1, 0 }, NULL)) {
        bool resuming = started;
        int status = client_log_in(c);
        if (status == EXIT_DONE) {
            status = print_leaders(o, c, last);
            started |= client_reached_server(c);
        }
        if (resuming && client_server_was_busy(c))
            status = EXIT_UNREACHABLE;
        client_close(c);
        if (status != EXIT_UNREACHABLE || !started || !strchr(connection_endpoints(o), ','))
            return status;
    }
    return EXIT_UNREACHABLE;
}

static int run_elect(const struct options *o, struct arena *arena)
{
    if (o->n_args == 2)
        return stand(o, arena);
    struct last_leader last = { 0 };
    buf_open(&last.key, &cli_heap);
    int status = observe(o, &last);
    buf_close(&last.key);
    return status;
}

/* ---- confman lock ---- */

static const struct cli_option opt_ttl = {
    "ttl", OPTION_SECONDS, "DURATION",
    .text = "how long the lock or leadership is kept after this client disappears (default: 60s)"
};

static const struct cli_verb lock_verbs[] = {
    { "NAME [-- COMMAND...]", VERB_WRITES, run_lock, .options = { &opt_ttl } },
    { 0 },
};

const struct cli_command lock_command = {
    .name = "lock",
    .group = GROUP_KEYS,
    .summary = "hold a lock while a command runs",
    .text = "acquire the lock and hold it while COMMAND runs, or until interrupted. Prints the "
            "lock's key, and exits with COMMAND's status. If the holder disappears, the lock is "
            "released after --ttl",
    .example = "confman lock nightly -- ./backup.sh",
    .verbs = lock_verbs,
};

/* ---- confman elect ---- */

static const struct cli_verb elect_verbs[] = {
    { "NAME [VALUE]", VERB_WRITES, run_elect, .options = { &opt_ttl } },
    { 0 },
};

const struct cli_command elect_command = {
    .name = "elect",
    .group = GROUP_KEYS,
    .summary = "stand for election",
    .text = "campaign in an election and stay leader until interrupted; prints the key and value "
            "when elected. Without VALUE, print the current leader and each change of leader",
    .example = "confman elect scheduler host-7",
    .verbs = elect_verbs,
};
