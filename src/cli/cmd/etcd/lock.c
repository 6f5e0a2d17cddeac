/* `confman lock` and `confman elect`: queue at the server, and wait for the turn. */
#include "cli/cmd/etcd/lock.h"
#include <time.h>
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/etcd/lease_renewal.h"
#include "cli/connection.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "core/lock/lock.h"
#include "io/loop/loop.h"
#include "io/process/process.h"

/* ---- requests ---- */

int lock_grant_lease(struct client *c, int64_t *ttl_s, int64_t *lease, struct arena *arena)
{
    struct pb_lease_grant_response r;
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    pb_lease_grant_request_encode(&(struct pb_lease_grant_request){ .ttl = *ttl_s }, &request);
    int status = client_call(c, "/etcdserverpb.Lease/LeaseGrant", &request, &answer);
    buf_close(&request);
    if (status != EXIT_DONE)
        return status;
    if (pb_lease_grant_response_decode(answer, arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    *lease = r.id;
    *ttl_s = r.ttl;
    return EXIT_DONE;
}

int lock_revoke_lease(const struct options *o, int64_t lease, struct arena *arena)
{
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    pb_lease_revoke_request_encode(&(struct pb_lease_revoke_request){ .id = lease }, &request);
    int status = grpc_once(o, "/etcdserverpb.Lease/LeaseRevoke", &request, arena, &answer);
    buf_close(&request);
    return status;
}

int lock_read_key(struct client *c, struct span key, struct arena *arena,
                  struct pb_range_response *out)
{
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    pb_range_request_encode(&(struct pb_range_request){ .key = key }, &request);
    int status = client_call(c, "/etcdserverpb.KV/Range", &request, &answer);
    buf_close(&request);
    if (status == EXIT_DONE &&
        (pb_range_response_decode(arena_copy(arena, answer), arena, out) != ERR_OK || !out->header))
        return cli_report_malformed_response();
    return status;
}

/* ---- one's turn ---- */

static int give_up(struct turn *t, int status)
{
    int revoked = EXIT_DONE;
    if (t->keeper > 0)
        process_end_helper(t->keeper);
    if (t->lease)
        revoked = lock_revoke_lease(t->o, t->lease, t->arena);
    t->keeper = 0;
    t->lease = 0;
    return status == EXIT_DONE ? revoked : status;
}

int turn_report_timeout(const struct turn *t)
{
    return cli_error(EXIT_REFUSED,
                     "%s was not free within --timeout; leave that option out to wait longer",
                     t->o->args[0]);
}

/* Only a --timeout on the command line limits the wait. That of a context or of CONFMAN_TIMEOUT is
 * meant for all commands. */
static int await_turn(const struct turn *t, struct client *c, struct span *answer)
{
    if (!t->o->timeout_typed)
        return client_next(c, true, answer);
    client_expect(c, ERR_TIMEOUT);
    int status = client_next(c, false, answer);
    return client_expect(c, ERR_OK) ? turn_report_timeout(t) : status;
}

/* Grants a lease, starts renewing it, and waits for the response, which is put in the arena. */
static int wait_at_one_member(struct turn *t, const char *path, struct buf *request,
                              struct span *answer,
                              void (*fill)(const struct turn *t, struct buf *request))
{
    struct client *c = client_open(t->o);
    if (!c)
        return EXIT_UNREACHABLE;
    t->ttl_s = option_number_or(t->o, "ttl", TURN_TTL_S);
    t->asked_ms = loop_lasting_ms();
    int status = lock_grant_lease(c, &t->ttl_s, &t->lease, t->arena);
    if (status == EXIT_DONE)
        status = turn_start_keeper(t);
    if (status == EXIT_DONE) {
        fill(t, request);
        status = client_ask(c, path, request);
    }
    if (status == EXIT_DONE)
        status = await_turn(t, c, answer);
    if (status == EXIT_DONE && !answer->data)
        status = cli_report_malformed_response();
    if (status == EXIT_DONE)
        *answer = arena_copy(t->arena, *answer);
    client_close(c);
    return status;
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
    return status == EXIT_REFUSED ? turn_report_loss(t) : status;
}

/* Queues again if the member fails during the wait. Each attempt has its own lease, because the
 * failed member may still delete the key of the old one. Gives up after an outage of one TTL. */
static int take_turn(struct turn *t, const char *path, struct buf *request, struct span *answer,
                     void (*fill)(const struct turn *t, struct buf *request))
{
    int64_t until_ms = 0;
    int status;
    while ((status = wait_at_one_member(t, path, request, answer, fill)) == EXIT_UNREACHABLE) {
        if (t->lease && (!until_ms || !t->o->timeout_typed))
            until_ms =
                loop_lasting_ms() + (t->o->timeout_typed ? t->o->timeout_ms : t->ttl_s * 1000);
        if (loop_lasting_ms() >= until_ms)
            break;
        int64_t lease = t->lease;
        bool muted = cli_mute_errors(true);
        do {
            nanosleep(&(struct timespec){ 1, 0 }, NULL);
            t->lease = lease;
        } while (give_up(t, EXIT_DONE) == EXIT_UNREACHABLE && loop_lasting_ms() < until_ms);
        cli_mute_errors(muted);
        buf_reset(request);
    }
    return status == EXIT_DONE ? confirm_lease(t) : status;
}

void turn_print(const struct options *o, struct span key, const struct span *value)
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

enum { PERIOD_LEVEL = 33 }; /* the first cluster version that supports --once-per */

static int check_period_level(const struct options *o)
{
    /* Other servers take the key of the period for a holder of the lock, and would wait for it. */
    struct buf path;
    json_t *cluster;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/cluster");
    int status = door_read(o, "GET", &path, SPAN_NONE, &cluster);
    if (status == EXIT_DONE && jsonr_get_integer(cluster, "level") < PERIOD_LEVEL)
        status = cli_error(EXIT_REFUSED, "lock: --once-per needs release 0.5 on all members");
    json_decref(cluster);
    buf_close(&path);
    return status;
}

/* Reads the create revision of the holder's key, for the command. */
static int read_token(struct turn *t)
{
    struct pb_range_response found;
    int status = EXIT_UNREACHABLE;
    for (int64_t until_ms = loop_lasting_ms() + t->ttl_s * 500;
         status == EXIT_UNREACHABLE && loop_lasting_ms() < until_ms;) {
        struct client *c = client_open(t->o);
        if (c) {
            status = lock_read_key(c, t->key, t->arena, &found);
            client_close(c);
        }
        if (status == EXIT_UNREACHABLE)
            nanosleep(&(struct timespec){ 0, 200000000 }, NULL);
    }
    if (status != EXIT_DONE)
        return status;
    t->token = found.n_kvs ? found.kvs[0].create_revision : 0;
    return t->token ? EXIT_DONE : turn_report_loss(t);
}

static int hold_plain_lock(const struct options *o, struct arena *arena)
{
    struct turn t = { .o = o, .arena = arena };
    struct pb_lock_response r;
    struct buf request;
    struct span answer;
    int64_t claim = 0;
    int status;
    if (option_given(o, "once-per") &&
        ((status = check_period_level(o)) != EXIT_DONE ||
         (status = lock_claim_period(o, arena, &claim)) != EXIT_DONE || !claim))
        return status;
    buf_open(&request, &cli_heap);
    status = take_turn(&t, "/v3lockpb.Lock/Lock", &request, &answer, fill_lock);
    buf_close(&request);
    if (status == EXIT_DONE && pb_lock_response_decode(answer, arena, &r) != ERR_OK)
        status = cli_report_malformed_response();
    if (status == EXIT_DONE) {
        t.key = r.key;
        if (o->command)
            status = read_token(&t);
        else
            turn_print(o, r.key, NULL);
    }
    if (status == EXIT_DONE)
        status = turn_hold(&t);
    else if (claim)
        (void)lock_revoke_lease(o, claim, arena);
    return give_up(&t, status);
}

static int choose_lock(const struct options *o, struct arena *arena, bool *of_project)
{
    if (!option_number_or(o, "ttl", TURN_TTL_S))
        return cli_error(EXIT_USAGE, "--ttl must be at least 1 second");
    return lock_is_of_project(o, arena, of_project);
}

static int run_lock(const struct options *o, struct arena *arena)
{
    bool lists = option_flag(o, "list"), of_project = false;
    bool forces = option_flag(o, "release") || option_flag(o, "forget-run");
    int64_t period_s = option_number_or(o, "once-per", 1);
    if ((lists || forces) && o->command)
        return cli_error(EXIT_USAGE, "lock: --list, --release and --forget-run take no command");
    if (lists == (o->n_args > 0))
        return lists ? cli_error(EXIT_USAGE, "lock: --list takes no name")
                     : cli_report_usage_error(o);
    if (lists || forces)
        return lists ? project_lock_list(o) : project_lock_force(o);
    if (option_given(o, "once-per") && !o->command)
        return cli_error(EXIT_USAGE, "lock: --once-per needs a command after --");
    if (period_s < 1 || period_s > LOCK_PERIOD_MAX_S)
        return cli_error(EXIT_USAGE, "lock: --once-per must be between 1 second and 366 days");
    int status = choose_lock(o, arena, &of_project);
    if (status != EXIT_DONE)
        return status;
    return of_project ? project_lock_hold(o, NULL, arena) : hold_plain_lock(o, arena);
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
        turn_print(o, r.leader->key, &value);
        t.key = r.leader->key;
        status = turn_hold(&t);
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
            turn_print(o, r.kv->key, &r.kv->value);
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
    bool of_project = false;
    int status = choose_lock(o, arena, &of_project);
    if (status != EXIT_DONE)
        return status;
    if (of_project)
        return o->n_args == 2 ? project_lock_hold(o, o->args[1], arena) : project_lock_observe(o);
    if (o->n_args == 2)
        return stand(o, arena);
    struct last_leader last = { 0 };
    buf_open(&last.key, &cli_heap);
    status = observe(o, &last);
    buf_close(&last.key);
    return status;
}

/* ---- confman lock ---- */

static const struct cli_option opt_ttl = {
    "ttl", OPTION_SECONDS, "DURATION",
    .text = "how long the lock or leadership is kept after this client disappears (default: 60s)"
};

static const struct cli_option opt_once_per = {
    "once-per", OPTION_SECONDS, "DURATION",
    .text =
        "skip COMMAND, and exit with 0, if any host has already started it in this period. Give "
        "the interval of the job's schedule"
};

static const struct cli_option
    opt_lock_environment = { "environment", OPTION_TEXT, "NAME",
                             .text = "the project's environment (default: CONFMAN_ENVIRONMENT, or "
                                     "else that of the application's key)" },
    opt_lock_list = { "list", OPTION_FLAG, .text = "list the project's locks and their holders",
                      .excludes = "release forget-run ttl once-per" },
    opt_lock_release = { "release", OPTION_FLAG,
                         .text = "take a project's lock from its holder, who is told to stop",
                         .excludes = "forget-run ttl once-per" },
    opt_forget_run = { "forget-run", OPTION_FLAG,
                       .text = "allow another run of --once-per in this period",
                       .excludes = "ttl once-per" };

static const struct cli_verb lock_verbs[] = {
    { "[NAME] [-- COMMAND...]", VERB_WRITES, run_lock, .names = { .kind = NAMES_FULL },
      .options = { &opt_lock_environment, &opt_ttl, &opt_once_per, &opt_lock_list,
                   &opt_lock_release, &opt_forget_run } },
    { 0 },
};

const struct cli_command lock_command = {
    .name = "lock",
    .group = GROUP_KEYS,
    .summary = "hold a lock while a command runs",
    .text =
        "wait for the lock, and hold it while COMMAND runs. Exits with COMMAND's status. Without "
        "COMMAND, print the lock's key and hold it until interrupted. --timeout limits the "
        "wait. COMMAND gets the fencing token in CONFMAN_LOCK_TOKEN, and the value for --fence in "
        "CONFMAN_LOCK_FENCE. If the lock is lost, COMMAND gets SIGTERM, and SIGKILL after at "
        "most 5 seconds",
    .example = "confman lock nightly --once-per 1d -- ./backup.sh",
    .verbs = lock_verbs,
};

/* ---- confman elect ---- */

static const struct cli_verb elect_verbs[] = {
    { "NAME [VALUE]", VERB_WRITES, run_elect, .names = { .kind = NAMES_FULL },
      .options = { &opt_lock_environment, &opt_ttl } },
    { 0 },
};

const struct cli_command elect_command = {
    .name = "elect",
    .group = GROUP_KEYS,
    .summary = "stand for election",
    .text = "campaign in an election and stay leader until interrupted; prints the key and value "
            "when elected. --timeout limits the wait. Without VALUE, print the current leader and "
            "each change of leader",
    .example = "confman elect scheduler host-7",
    .verbs = elect_verbs,
};
