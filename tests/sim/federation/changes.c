/* A workload of large changes. Each gives all the configs "bulk/" of an environment one value.
 *
 * After every turn, a node that had them all from one revision must still have them so, unless it
 * is catching up by key. At the end they must have one value, and not that of a refused change. */
#include <stdlib.h>
#include "core/region/region.h"
#include "core/region/table/table.h"
#include "federation.h"
#include "node/host/host.h"
#include "node/replica/replica_int.h"

enum { CHANGES_PER_RUN = 12, ENVIRONMENTS = 2 };
enum kind { IMPORT, TRANSACTION, PUBLICATION, PROMOTION, ROLLBACK, KINDS };

static const char *const environments[ENVIRONMENTS] = { "default", "prod" };

struct bulk_change {
    enum kind kind;
    enum linear_outcome outcome;
};

static struct {
    int size, n;
    struct bulk_change all[CHANGES_PER_RUN];
    int64_t written_at[REGIONS]; /* the revision in each region's last answer */
    bool has_environment;
    /* A promotion or rollback rightly copies values that a comparison has left mixed. */
    bool saw_mixed, may_copy_mixed;
    size_t verified;
    struct observed {
        uint64_t generation, by_key;
        int64_t revision, written_at[ENVIRONMENTS];
        bool was_whole[ENVIRONMENTS];
    } nodes[NODES_MAX];
} bulk;

/* ---- what the nodes have ---- */

struct contents {
    bool has_one_value, has_one_revision;
    const struct kv_version *first; /* NULL if there are no configs */
};

static struct contents contents_of(const struct host *h, int environment)
{
    struct span prefix = span_text(FORMAT("confman/config/%s/bulk/", environments[environment]));
    struct kv_range range = { .key = prefix, .range_end = kv_prefix_end(prefix, &memory) };
    struct kv_range_result found;
    CHECK(kv_range(h->node->machine.kv, &range, &memory, &found) == ERR_OK);
    bool is_complete = !found.n || found.n == (size_t)bulk.size;
    struct contents c = { is_complete, is_complete, found.n ? found.items[0] : NULL };
    for (size_t i = 0; i < found.n; i++) {
        c.has_one_value &= span_equal(kv_value(found.items[i]), kv_value(c.first));
        c.has_one_revision &= found.items[i]->mod_revision == c.first->mod_revision;
    }
    return c;
}

static void note_mixed_values(void)
{
    bulk.saw_mixed = true;
    for (const struct bulk_change *x = bulk.all; x < bulk.all + bulk.n; x++)
        bulk.may_copy_mixed |= x->kind >= PROMOTION && x->outcome == LINEAR_UNKNOWN;
}

static void observe(const struct host *h)
{
    const struct machine *m = &h->node->machine;
    struct observed *o = &bulk.nodes[h->number];
    if (transfer_is_loading_snapshot(h->node) || !m->region || o->generation != h->generation) {
        *o = (struct observed){ .generation = h->generation };
        return;
    }
    uint64_t by_key =
        region_get_stats(m->region).repaired + region_count_replication_position_jumps(m->region);
    bool is_excused = by_key != o->by_key || region_is_catching_up(m->region, 1) ||
                      regions_local_region_removal_reason(m->regions) || bulk.may_copy_mixed;
    for (int e = 0; e < ENVIRONMENTS && o->revision != kv_revision(m->kv); e++) {
        struct contents c = contents_of(h, e);
        int64_t written_at = c.first ? c.first->mod_revision : 0;
        bool is_whole = c.has_one_value && c.has_one_revision;
        if (o->was_whole[e] && !is_whole && !is_excused)
            report("atomicity", "%s has a part of a change in %s at revision %lld", h->name,
                   environments[e], (long long)kv_revision(m->kv));
        if (!c.has_one_value)
            note_mixed_values();
        bulk.verified += o->was_whole[e] && is_whole && written_at != o->written_at[e];
        o->was_whole[e] = is_whole;
        o->written_at[e] = written_at;
    }
    o->by_key = by_key;
    o->revision = kv_revision(m->kv);
}

/* ---- the clients ---- */

static void open_changes(void)
{
    memset(&bulk, 0, sizeof(bulk));
    bulk.size = (int)world_between(100, 200);
    setup.after_turn = observe;
}

static const char *body_of(enum kind kind, int value)
{
    struct buf out;
    buf_open(&out, &world_heap);
    buf_text(&out, kind == IMPORT ? "{" : "{\"changes\":[");
    for (int i = 0; i < bulk.size; i++)
        buf_format(&out,
                   kind == IMPORT ? "%s\"bulk/%d\":\"%d\""
                                  : "%s{\"key\":\"bulk/%d\",\"value\":\"%d\"}",
                   i ? "," : "", i, value);
    buf_text(&out, kind == IMPORT ? "}" : "]}");
    return arena_take_text(&memory, &out);
}

static void on_outcome(struct client *c, const struct response *r)
{
    struct bulk_change *x = c->operation;
    x->outcome = outcome_of(r);
    if (succeeded(r))
        bulk.written_at[c->region] = jdoc_get_uint(r->json, "revision", 0);
}

static void on_proposed(struct client *c, const struct response *r)
{
    struct bulk_change *x = c->operation;
    const char *line = FORMAT("POST /v1/drafts/%d:publish", (int)jdoc_get_uint(r->json, "id", 0));
    if (succeeded(r))
        client_send(c, (struct query){ .line = line, .body = "{}" }, on_outcome);
    else
        x->outcome = LINEAR_FAIL;
}

static void on_environment(struct client *c, const struct response *r)
{
    CHECK(c->workload == &change_workload);
    bulk.has_environment |= succeeded(r);
}

static void step_change(struct client *c)
{
    static const char *const lines[KINDS] = { "POST /v1/import?format=json", "POST /v1/txn",
                                              "POST /v1/drafts", "POST /v1/promote",
                                              "POST /v1/rollback" };
    if (!bulk.has_environment) {
        client_send(c, (struct query){ .line = "PUT /v1/environments/prod", .body = "{}" },
                    on_environment);
        return;
    }
    if (bulk.n == CHANGES_PER_RUN || !world_chance(12))
        return;
    int64_t point = bulk.written_at[world_below(REGIONS)];
    enum kind kind = (enum kind)world_below(bulk.saw_mixed || !point ? PROMOTION : KINDS);
    struct query q = { .line = lines[kind] };
    if (kind == PROMOTION)
        q.body = "{\"from\":\"default\",\"to\":\"prod\",\"configs\":[\"bulk/\"]}";
    else if (kind == ROLLBACK)
        q.body = FORMAT("{\"prefix\":\"bulk/\",\"revision\":%lld}", (long long)point);
    else
        q.body = body_of(kind, bulk.n);
    c->operation = &bulk.all[bulk.n];
    bulk.all[bulk.n++] = (struct bulk_change){ kind, LINEAR_UNKNOWN };
    client_send(c, q, kind == PUBLICATION ? on_proposed : on_outcome);
}

/* The regions have converged, so one node stands for all. */
static size_t check_changes(void)
{
    for (int e = 0; e < ENVIRONMENTS && !bulk.may_copy_mixed; e++) {
        struct contents c = contents_of(&hosts[0], e);
        const char *value = c.first ? arena_text(&memory, kv_value(c.first)) : NULL;
        if (!c.has_one_value)
            report("atomicity", "%s ends with a part of a change", environments[e]);
        else if (value && bulk.all[strtol(value, NULL, 10)].outcome == LINEAR_FAIL)
            report("atomicity", "%s ends with the refused change %s", environments[e], value);
    }
    return bulk.verified;
}

const struct workload change_workload = { "arrivals of large changes", .roams = true,
                                          .open = open_changes, .step = step_change,
                                          .check = check_changes };
