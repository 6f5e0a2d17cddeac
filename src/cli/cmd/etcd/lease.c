#include <stdlib.h>
#include <string.h>
#include "base/check.h"
#include "base/format.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/etcd/lease_renewal.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/table.h"

struct lease_call {
    const struct options *o;
    struct arena *arena;
    struct buf request;
    struct span answer;
};

static struct lease_call *begin(const struct options *o, struct arena *arena)
{
    struct lease_call *c = ARENA_NEW(arena, struct lease_call);
    *c = (struct lease_call){ .o = o, .arena = arena };
    buf_open(&c->request, &cli_heap);
    return c;
}

static bool read_id(const struct options *o, int64_t *id)
{
    int64_t number;
    bool good = option_parse(OPTION_HEX, o->args[1], &number);
    if (!good)
        cli_error(EXIT_USAGE, "lease %s: wants an ID in hexadecimal; see confman lease list",
                  o->args[0]);
    *id = number;
    return good;
}

static int call(struct lease_call *c, const char *path)
{
    int status = grpc_once(c->o, path, &c->request, c->arena, &c->answer);
    buf_close(&c->request);
    return status;
}

/* {"id": "...", "name": number} or a line for people: "lease ID said number unit". */
static void tell(const struct options *o, int64_t id, const char *name, int64_t number,
                 const char *said)
{
    unsigned long long hex = (unsigned long long)id;
    if (o->json)
        printf("{\"id\":\"%llx\",\"%s\":%lld}\n", hex, name, (long long)number);
    else if (number >= 0)
        printf("lease %llx %s %lld s\n", hex, said, (long long)number);
    else
        printf("lease %llx %s\n", hex, said);
    fflush(stdout);
}

static int grant(const struct options *o, struct arena *arena)
{
    int64_t ttl;
    if (!option_parse(OPTION_SECONDS, o->args[1], &ttl) || ttl == 0)
        return cli_error(EXIT_USAGE,
                         "lease grant: \"%s\" is not a TTL; give whole seconds above 0, or a "
                         "duration such as 1h",
                         o->args[1]);
    struct lease_call *c = begin(o, arena);
    struct pb_lease_grant_request m = { .ttl = ttl };
    struct pb_lease_grant_response r;
    pb_lease_grant_request_encode(&m, &c->request);
    int status = call(c, "/etcdserverpb.Lease/LeaseGrant");
    if (status == EXIT_DONE && pb_lease_grant_response_decode(c->answer, c->arena, &r) == ERR_OK)
        tell(c->o, r.id, "ttl", r.ttl, "granted with TTL");
    return status;
}

/* Adds the number of the lease's keys to the report of a dry run, if the user may list them. */
static void report_keys(const struct options *o, struct arena *arena, int64_t id)
{
    struct lease_call *c = begin(o, arena);
    struct pb_lease_time_to_live_request m = { .id = id, .keys = true };
    struct pb_lease_time_to_live_response r;
    pb_lease_time_to_live_request_encode(&m, &c->request);
    cli_mute_errors(true);
    int status = call(c, "/etcdserverpb.Lease/LeaseTimeToLive");
    cli_mute_errors(false);
    if (status != EXIT_DONE ||
        pb_lease_time_to_live_response_decode(c->answer, arena, &r) != ERR_OK)
        return;
    if (r.ttl < 0)
        dry_run_add_detail("the lease does not exist now");
    else
        dry_run_add_detail("keys of the lease: %zu", r.n_keys);
}

static int revoke(const struct options *o, struct arena *arena)
{
    int64_t id;
    if (!read_id(o, &id))
        return EXIT_USAGE;
    if (dry_run_is_active())
        report_keys(o, arena, id);
    struct lease_call *c = begin(o, arena);
    struct pb_lease_revoke_request m = { .id = id };
    pb_lease_revoke_request_encode(&m, &c->request);
    int status = call(c, "/etcdserverpb.Lease/LeaseRevoke");
    if (status == EXIT_DONE)
        tell(c->o, id, "ttl", -1, "revoked");
    return status;
}

static void print_keys_json(const struct pb_lease_time_to_live_response *r, struct arena *arena)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "id", span_text(arena_format(arena, "%llx", (unsigned long long)r->id)));
    jsonw_put_number(&w, "ttl", r->ttl);
    jsonw_put_array(&w, "keys");
    for (size_t i = 0; i < r->n_keys; i++)
        write_bytes_json(&w, NULL, r->keys[i]);
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    print_json(&b);
}

static int time_to_live(const struct options *o, struct arena *arena)
{
    int64_t id;
    if (!read_id(o, &id))
        return EXIT_USAGE;
    struct lease_call *c = begin(o, arena);
    struct pb_lease_time_to_live_request m = { .id = id, .keys = option_flag(c->o, "keys") };
    struct pb_lease_time_to_live_response r;
    pb_lease_time_to_live_request_encode(&m, &c->request);
    int status = call(c, "/etcdserverpb.Lease/LeaseTimeToLive");
    if (status != EXIT_DONE)
        return status;
    if (pb_lease_time_to_live_response_decode(c->answer, c->arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    if (r.ttl < 0)
        return cli_error(EXIT_REFUSED,
                         "lease %llx has expired or does not exist; see confman lease list",
                         (unsigned long long)id);
    if (o->json && m.keys)
        print_keys_json(&r, arena);
    else
        tell(c->o, r.id, "ttl", r.ttl, "still lives for");
    for (size_t i = 0; i < r.n_keys && !c->o->json; i++)
        print_name(r.keys[i]);
    return EXIT_DONE;
}

static int list(const struct options *o, struct arena *arena)
{
    struct lease_call *c = begin(o, arena);
    struct pb_lease_leases_response r;
    int status = call(c, "/etcdserverpb.Lease/LeaseLeases");
    if (status != EXIT_DONE)
        return status;
    if (pb_lease_leases_response_decode(c->answer, c->arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    if (c->o->json) {
        fputs("{\"leases\":[", stdout);
        for (size_t i = 0; i < r.n_leases; i++)
            printf("%s\"%llx\"", i ? "," : "", (unsigned long long)r.leases[i].id);
        puts("]}");
        return EXIT_DONE;
    }
    static const struct column columns[] = { { "ID", .pipe = "%s" }, { 0 } };
    struct table *t = table_open(columns, NULL);
    for (size_t i = 0; i < r.n_leases; i++) {
        table_add_cell(t, "%llx", (unsigned long long)r.leases[i].id);
        table_end_row(t, NULL);
    }
    table_close(t);
    return EXIT_DONE;
}

static bool print_renewal(const struct lease_renewal *renewal, int64_t ttl_s)
{
    tell(renewal->options, renewal->id, "ttl", ttl_s, "renewed for");
    return !option_flag(renewal->options, "once");
}

static int keep_alive(const struct options *o, struct arena *arena)
{
    int64_t id;
    (void)arena;
    if (!read_id(o, &id))
        return EXIT_USAGE;
    struct lease_renewal renewal = { .options = o, .id = id, .on_renewed = print_renewal };
    int status = lease_renewal_run(&renewal);
    if (status == EXIT_UNREACHABLE && renewal.expires_ms)
        return cli_error(status, "lease %llx was not renewed within its TTL, and may have expired",
                         (unsigned long long)id);
    return status;
}

/* ---- confman lease ---- */

static const struct cli_option opt_once = { "once", OPTION_FLAG, .text = "renew once, and exit" };
static const struct cli_option opt_keys = { "keys", OPTION_FLAG,
                                            .text = "also list the keys that are attached to "
                                                    "the lease" };

static const struct cli_verb lease_verbs[] = {
    { "grant TTL", VERB_WRITES, grant,
      .text = "create a lease with a TTL in seconds, or a duration such as 1h; prints its ID",
      .would = "grant a lease with the TTL $1" },
    { "revoke ID", VERB_DESTROYS, revoke, .text = "revoke a lease, and delete its keys",
      .would = "revoke lease $1 and delete its keys" },
    { "keep-alive ID", VERB_WRITES, keep_alive,
      .text = "renew a lease until interrupted; reconnects until the TTL has passed",
      .options = { &opt_once } },
    { "timetolive ID", VERB_READS, time_to_live, .text = "show a lease's remaining time",
      .options = { &opt_keys } },
    { "list", VERB_READS, list, .text = "list all leases" },
    { 0 },
};

const struct cli_command lease_command = {
    .name = "lease",
    .group = GROUP_KEYS,
    .summary = "let keys expire",
    .text = "keys that are attached to a lease are deleted when the lease expires. A TTL is in "
            "seconds, and a lease ID is hexadecimal",
    .example = "confman lease grant 60",
    .verbs = lease_verbs,
};
