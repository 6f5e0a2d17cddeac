/* `confman lock --once-per`: decides whether the command has run in this period.
 *
 * The key "NAME/" holds the time at which the last run was due. The lock's own permission covers
 * that key, and the server's queue leaves it out.
 *
 * The time is this host's, because its scheduler goes by the same clock: all hosts start the job at
 * "03:00", however much their clocks differ. core/lock has the rule. */
#include "base/format.h"
#include "base/time.h"
#include "cli/client.h"
#include "cli/cmd/etcd/lock.h"
#include "cli/message.h"
#include "cli/output.h"
#include "core/lock/lock.h"
#include "io/loop/loop.h"

enum { ATTEMPTS_MAX = 3 };

struct claim {
    struct arena *arena;
    struct span key;
    int64_t now_ms, period_ms;
    int64_t lease; /* 0 until one is needed */
    bool decided, won;
    int64_t last_ms; /* when the last run was due; 0 if there was none */
};

/* Writes the key, unless somebody else has written it since `revision`. */
static int write_claim(struct client *client, struct claim *c, int64_t revision)
{
    int64_t ttl_s = lock_period_ttl_s(c->period_ms);
    int status = c->lease ? EXIT_DONE : lock_grant_lease(client, &ttl_s, &c->lease, c->arena);
    if (status != EXIT_DONE)
        return status;
    char due[RFC3339_BYTES];
    rfc3339_format(lock_period_due_ms(c->last_ms, c->period_ms, c->now_ms), due);
    struct pb_put_request put = { .key = c->key,
                                  .value = span_of(due, sizeof(due)),
                                  .lease = c->lease };
    struct pb_txn_request txn = {
        .compare = &(struct pb_compare){ .key = c->key,
                                         .target = PB_COMPARE_MOD,
                                         .which_target_union = 6,
                                         .mod_revision = revision },
        .n_compare = 1,
        .success = &(struct pb_request_op){ .which_request = 2, .request_put = &put },
        .n_success = 1,
    };
    struct pb_txn_response r;
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    pb_txn_request_encode(&txn, &request);
    status = client_call(client, "/etcdserverpb.KV/Txn", &request, &answer);
    buf_close(&request);
    if (status != EXIT_DONE)
        return status;
    if (pb_txn_response_decode(answer, c->arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    c->decided = c->won = r.succeeded;
    return EXIT_DONE;
}

static int try_claim(struct client *client, struct claim *c)
{
    struct pb_range_response found;
    int status = lock_read_key(client, c->key, c->arena, &found);
    if (status != EXIT_DONE)
        return status;
    c->last_ms = 0;
    if (!found.n_kvs)
        return write_claim(client, c, 0);
    if (!rfc3339_parse(found.kvs[0].value, &c->last_ms))
        return cli_error(EXIT_REFUSED,
                         "lock: --once-per keeps a time in the key %.*s, which holds something "
                         "else; give the lock another name",
                         SPAN_ARG(c->key));
    /* The response to an earlier attempt may have been lost. */
    c->won = c->lease && found.kvs[0].lease == c->lease;
    c->decided = c->won || !lock_period_due_ms(c->last_ms, c->period_ms, c->now_ms);
    return c->decided ? EXIT_DONE : write_claim(client, c, found.kvs[0].mod_revision);
}

int lock_claim_period(const struct options *o, struct arena *arena, int64_t *lease)
{
    struct claim c = { .arena = arena,
                       .key = span_text(arena_format(arena, "%s/", o->args[0])),
                       .now_ms = loop_wall_now_ms(),
                       .period_ms = option_number(o, "once-per") * 1000 };
    for (int failures = 0; !c.decided;) {
        struct client *client = client_open(o);
        if (!client)
            return EXIT_UNREACHABLE;
        int status = try_claim(client, &c);
        client_close(client);
        if (status != EXIT_DONE &&
            (status != EXIT_UNREACHABLE || !c.lease || ++failures == ATTEMPTS_MAX))
            return status;
    }
    *lease = c.won ? c.lease : 0;
    if (!c.won && c.lease)
        (void)lock_revoke_lease(o, c.lease, arena);
    if (!c.won)
        cli_error(EXIT_DONE,
                  "lock: the command has already started in this period, so it is skipped; to run "
                  "it again, first run confman del %.*s",
                  SPAN_ARG(c.key));
    return EXIT_DONE;
}
