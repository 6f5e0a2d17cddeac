/* The operator: founds the federation, moves homes, expels regions and restores conflicts. */
#include "federation.h"

enum { REPLICATION_WAIT_S = 60 };

static struct response status_of(int region)
{
    return ask_once((struct query){ region, .line = "GET /v1/regions" });
}

/* Repeats a change of the table until it is in effect. */
static bool change_table(struct query q)
{
    for (int64_t end_us = world_us + 60 * SECOND; world_us < end_us; run_for(SECOND, SECOND)) {
        struct response r = ask(q);
        if (succeeded(&r) || span_is(jdoc_get_text(r.json, "code"), "region_there"))
            return true;
    }
    return false;
}

/* ---- waiting for replication ---- */

static const struct jdoc *vector_of(const struct jdoc *status)
{
    const struct jdoc *groups = jdoc_get(status, "groups");
    return groups && groups->n ? jdoc_get(&groups->items[0], "vector") : NULL;
}

static bool has_applied(const struct jdoc *status, const struct jdoc *vector)
{
    for (uint32_t i = 0; vector && i < vector->n; i++) {
        const char *writer = arena_text(&memory, vector->items[i].name);
        if (jdoc_get_uint(vector_of(status), writer, 0) < jdoc_get_uint(vector, writer, 0))
            return false;
    }
    return true;
}

static bool sees_all_up(const struct jdoc *status, unsigned regions)
{
    const struct jdoc *list = jdoc_get(status, "regions");
    int up = 0;
    for (uint32_t i = 0; list && i < list->n; i++)
        up += span_is(jdoc_get_text(&list->items[i], "state"), "up");
    return up == __builtin_popcount(regions) && !jdoc_get_bool(status, "pending");
}

bool await_replication(unsigned regions)
{
    for (int64_t end_us = world_us + REPLICATION_WAIT_S * SECOND; world_us < end_us;) {
        const struct jdoc *before[REGIONS] = { 0 };
        bool done = true;
        for (int r = 0; r < REGIONS; r++)
            if (regions >> r & 1)
                before[r] = status_of(r).json;
        run_for(SECOND, SECOND);
        for (int r = 0; r < REGIONS && done; r++) {
            if (!(regions >> r & 1))
                continue;
            const struct jdoc *now = status_of(r).json;
            done = sees_all_up(now, regions);
            for (int k = 0; k < REGIONS; k++)
                done = done && (!(regions >> k & 1) || (has_applied(now, vector_of(before[k])) &&
                                                        jdoc_get_uint(now, "epoch", 0) ==
                                                            jdoc_get_uint(before[k], "epoch", -1)));
        }
        if (done)
            return true;
    }
    return false;
}

/* ---- the table ---- */

static const char *peers_of(int region)
{
    const char *list = "";
    for (int i = 0; i < members; i++)
        list =
            FORMAT("%s%s\"%s:%d\"", list, i ? "," : "", member_of(region, i)->address, PEER_PORT);
    return FORMAT("{\"peers\":[%s]}", list);
}

void federation_found(void)
{
    bool done = true;
    for (int r = 0; r < REGIONS; r++)
        done = done &&
               change_table((struct query){ .line = FORMAT("PUT /v1/regions/%s", region_names[r]),
                                            .body = peers_of(r) });
    done = done && change_table((struct query){
                       .line = "POST /v1/regions:share",
                       .body = "{\"prefix\":\"shared/\",\"policy\":\"replicated\"}" });
    /* The default, manual, is rare here, because two homes that both write find more faults. */
    const char *mode = world_chance(60) ? "unfenced" : world_chance(50) ? "manual" : "automatic";
    trace("the failover mode is %s", mode);
    done = done && change_table((struct query){
                       .line = FORMAT("POST /v1/regions:failover-mode%s",
                                      strcmp(mode, "automatic") == 0 ? "?seconds=4" : ""),
                       .body = FORMAT("{\"mode\":\"%s\"}", mode) });
    if (!done || !await_replication(ALL_REGIONS))
        violated("the federation cannot be founded: %s", status_of(0).body);
}

void move_home(int asked, int to, bool force)
{
    (void)ask_once(
        (struct query){ asked, .line = "POST /v1/regions:home?wait_ms=5000",
                        .body = FORMAT("{\"prefix\":\"confman/\",\"region\":\"%s\",\"force\":%s}",
                                       region_names[to], force ? "true" : "false") });
}

bool expel(int asked, int region)
{
    const char *line = FORMAT("DELETE /v1/regions/%s?force=true", region_names[region]);
    struct response r = ask((struct query){ asked, .line = line });
    /* An earlier attempt may have succeeded without an answer. */
    return succeeded(&r) || span_is(jdoc_get_text(r.json, "code"), "region_unknown");
}

void rejoin(int region)
{
    int64_t end_us = world_us + 30 * SECOND;
    while (world_us < end_us && !strstr(status_of(region).body, "\"removed\""))
        run_for(500 * MS, 500 * MS);
    if (!change_table((struct query){ region, .line = "POST /v1/regions:rejoin" }))
        report("rejoin", "%s cannot rejoin: %s", region_names[region], status_of(region).body);
}

/* ---- conflicts ---- */

const struct jdoc *read_conflicts(int region)
{
    struct jdoc *all = ARENA_NEW(&memory, struct jdoc);
    const char *token = "";
    all->type = JDOC_ARRAY;
    do {
        const char *line = FORMAT("GET /v1/conflicts?limit=1000&page_token=%s", token);
        struct response r = ask((struct query){ region, .line = line });
        const struct jdoc *page = jdoc_get(r.json, "items"), *earlier = all->items;
        if (!page)
            violated("%s does not list its conflicts: %.200s", region_names[region], r.body);
        all->items = ARENA_ARRAY(&memory, struct jdoc, all->n + page->n);
        for (uint32_t i = 0; i < all->n + page->n; i++)
            all->items[i] = i < all->n ? earlier[i] : page->items[i - all->n];
        all->n += page->n;
        token = text_at(r.json, "next_page_token");
    } while (token[0]);
    for (uint32_t i = 0; i < all->n; i++)
        workloads_on_conflict(&all->items[i]);
    return all;
}

bool restore_conflict(int region, const struct jdoc *conflict, bool force)
{
    const char *line = FORMAT("POST /v1/conflicts/%s:restore%s", text_at(conflict, "id"),
                              force ? "?force=true" : "");
    struct response r = ask_once((struct query){ region, .line = line });
    if (outcome_of(&r) != LINEAR_FAIL)
        workloads_on_restore(conflict);
    return succeeded(&r);
}

static bool awaits_review(const struct jdoc *conflict, int writer)
{
    struct span why = jdoc_get_text(conflict, "why");
    return span_is(jdoc_get_text(jdoc_get(conflict, "lost"), "region"), region_names[writer]) &&
           (span_is(why, "expelled") || span_is(why, "moved"));
}

/* A restore writes one old value on purpose, so it leaves out the keys whose order is checked, and
 * those that must change together. */
void restore_all(int writer)
{
    for (int r = 0; r < REGIONS; r++) {
        const struct jdoc *list = read_conflicts(r);
        for (const struct jdoc *c = list->items; c < list->items + list->n; c++)
            if (awaits_review(c, writer) &&
                !span_starts(jdoc_get_text(c, "key"), SPAN("shared/ordered/")) &&
                !strstr(text_at(c, "key"), "/bulk/"))
                (void)restore_conflict(r, c, false);
    }
}
