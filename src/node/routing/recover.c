/* POST /v1/regions:recover: brings this region back, and settles the conflicts of all regions.
 *
 * It rejoins, waits until the regions have each other's writes, lists their conflicts, and resolves
 * those that need no decision (recover_plan.c). Every step is an ordinary request of the caller, so
 * permissions, guards and the audit log apply. No state is kept: a conflict is deleted only after
 * its write is safe elsewhere, and the next run starts from the conflicts that remain. */
#include "base/format.h"
#include "core/keys/keys.h"
#include "core/region/outage.h"
#include "node/routing/recover.h"

/* How long a region that is away gets to reconnect before it is left out. */
enum { RECONNECT_MS = 10000 };
enum { SMALL_DRAFT_CHANGES = 100 };

static struct recovery *recovery_of(const struct routing_call_state *x)
{
    return (struct recovery *)x->call->work;
}

/* Returns the body of the last step's response, or NULL. */
static const struct jdoc *answer_of(struct routing_call_state *x)
{
    struct jdoc *body;
    struct jdoc_fault fault;
    return x->answer && jdoc_read_large(x->answer->body, &x->call->arena, &body, &fault) == ERR_OK
               ? body
               : NULL;
}

static const struct jdoc *array_of(const struct jdoc *object, const char *name)
{
    static const struct jdoc empty = { .type = JDOC_ARRAY };
    const struct jdoc *array = jdoc_get_typed(object, name, JDOC_ARRAY);
    return array ? array : &empty;
}

/* ---- the report ---- */

static void write_removed(struct jsonw *w, const struct region_table *t)
{
    jsonw_put_array(w, "removed");
    for (size_t i = 0; t && i < t->n_ended; i++) {
        bool is_last = region_find_index_by_name(t, t->ended[i].name) < 0;
        for (size_t k = i + 1; k < t->n_ended; k++)
            is_last &= !span_equal(t->ended[k].name, t->ended[i].name);
        if (is_last && t->ended[i].why != REGION_END_LEFT)
            jsonw_text(w, t->ended[i].name);
    }
    jsonw_array_end(w);
}

static void write_applied_and_dropped(struct jsonw *w, const struct recovery *r)
{
    if (r->applied) {
        jsonw_name(w, "applied");
        config_write_jdoc_as_json(w, r->applied);
    }
    jsonw_put_array(w, "dropped_keys");
    for (const struct lost_write *x = r->writes; x < r->writes + r->n_writes; x++) {
        if (x->fate != RECOVER_DROP || !x->dropped_as)
            continue;
        jsonw_object(w);
        jsonw_put_text(w, "key", x->key);
        jsonw_put_string(w, "why", x->dropped_as);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void respond(struct call *call, const struct recovery *r)
{
    struct json_response a;
    size_t counts[RECOVER_FATES] = { 0 };
    struct jsonw *w = json_response_begin(call, &a);
    for (size_t i = 0; i < r->n_writes; i++)
        counts[r->writes[i].fate]++;
    jsonw_put_text(w, "region", regions_local_name(call->node->machine.regions));
    jsonw_put_bool(w, "dry_run", call->rest->regions->dry_run);
    jsonw_put_string(w, "rejoin", r->rejoin);
    jsonw_put_number(w, "dropped", (int64_t)counts[RECOVER_DROP]);
    jsonw_put_number(w, "added", (int64_t)counts[RECOVER_ADD]);
    jsonw_put_number(w, "drafted", (int64_t)(counts[RECOVER_DRAFT] + counts[RECOVER_DRAFTED]));
    jsonw_put_number(w, "left", (int64_t)counts[RECOVER_LEAVE]);
    write_applied_and_dropped(w, r);
    jsonw_put_array(w, "drafts");
    for (size_t i = 0; i < r->n_drafts; i++) {
        jsonw_object(w);
        jsonw_put_number(w, "id", jdoc_get_uint(r->drafts[i], "id", 0));
        jsonw_put_text(w, "environment", jdoc_get_text(r->drafts[i], "environment"));
        jsonw_put_text(w, "title", jdoc_get_text(r->drafts[i], "title"));
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_put_array(w, "refused");
    for (const struct lost_write *x = r->writes; x < r->writes + r->n_writes; x++) {
        if (!x->refusal.len)
            continue;
        jsonw_object(w);
        jsonw_put_text(w, "key", x->key);
        jsonw_put_text(w, "why", x->refusal);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_put_array(w, "unreachable");
    for (size_t i = 0; i < r->n_regions; i++)
        if (r->away >> i & 1)
            jsonw_text(w, r->regions[i]);
    jsonw_array_end(w);
    write_removed(w, regions_current_table(call->node->machine.regions));
    json_response_send(call, &a);
}

/* ---- resolving the conflicts ---- */

static void resolve_next(struct call *call, struct recovery *r);

/* True if the step was refused for its content, so that repeating it would not help. */
static bool was_refused(const struct routing_call_state *x)
{
    return x->answer && x->answer->status >= 400 && x->answer->status < 500 &&
           x->answer->status != 421 && x->answer->status != 429;
}

static void on_resolved(struct routing_call_state *x)
{
    struct recovery *r = recovery_of(x);
    struct lost_write *w = &r->writes[r->at];
    if (forward_step_succeeded(x) || (x->answer && x->answer->status == 404)) {
        w->holders &= w->holders - 1;
    } else if (was_refused(x)) {
        recovery_leave_key(r, w, jdoc_get_text(answer_of(x), "detail"));
    } else {
        forward_send_response_to_client(x);
        return;
    }
    resolve_next(x->call, r);
}

/* Deletes the conflicts from each region that has them, oldest first.
 *
 * An increment is restored in the last of its regions, once no other has it. That region deletes
 * its record in the transaction that adds the amount, so the amount is added exactly once. */
static void resolve_next(struct call *call, struct recovery *r)
{
    while (r->at < r->n_writes &&
           (r->writes[r->at].fate == RECOVER_LEAVE || !r->writes[r->at].holders))
        r->at++;
    if (r->at == r->n_writes) {
        respond(call, r);
        return;
    }
    const struct lost_write *w = &r->writes[r->at];
    bool adds = w->fate == RECOVER_ADD && __builtin_popcount(w->holders) == 1;
    forward_step(call, r->regions[__builtin_ctz(w->holders)], adds ? "POST" : "DELETE",
                 arena_format(&call->arena, "/v1/conflicts/%.*s%s", SPAN_ARG(w->id),
                              adds ? ":restore?force=true" : ""),
                 SPAN_NONE, on_resolved);
}

/* ---- proposing drafts ---- */

static void propose_next(struct call *call, struct recovery *r);

static void on_proposed(struct routing_call_state *x)
{
    struct recovery *r = recovery_of(x);
    bool repeated = x->answer && x->answer->problem == ERR_REGION_REPEATED;
    if (!forward_step_succeeded(x) && !was_refused(x)) {
        forward_send_response_to_client(x);
        return;
    }
    if (forward_step_succeeded(x))
        r->drafts[r->n_drafts++] = answer_of(x);
    for (size_t i = 0; i < r->n_batch; i++)
        if (forward_step_succeeded(x) || repeated)
            r->batch[i]->fate = RECOVER_DRAFTED;
        else if (r->n_batch > 1) /* One invalid value must not hold the others back. */
            r->batch[i]->draft_changes_max =
                r->n_batch > SMALL_DRAFT_CHANGES ? SMALL_DRAFT_CHANGES : 1;
        else
            recovery_leave_key(r, r->batch[i], jdoc_get_text(answer_of(x), "detail"));
    propose_next(x->call, r);
}

static void propose_next(struct call *call, struct recovery *r)
{
    const char *target;
    struct span body = recovery_next_draft(r, &call->arena, &target);
    if (!body.len) {
        resolve_next(call, r);
        return;
    }
    /* A concurrent run proposes the same draft, and the home region accepts only one of them. */
    call->regional->step_key = ARENA_JOIN(&call->arena, r->batch[0]->id, body);
    forward_step(call, SPAN_NONE, "POST", target, body, on_proposed);
}

/* ---- listing the conflicts ---- */

static void on_page(struct routing_call_state *x);

static void on_late_writes(struct routing_call_state *x)
{
    struct recovery *r = recovery_of(x);
    r->applied = forward_step_succeeded(x) ? array_of(answer_of(x), "items") : NULL;
    recovery_plan(r, &x->call->node->machine, &x->call->arena);
    if (x->call->rest->regions->dry_run)
        respond(x->call, r);
    else
        propose_next(x->call, r);
}

static void list_next(struct call *call, struct recovery *r, struct span page_token)
{
    while (r->at < r->n_regions && r->away >> r->at & 1)
        r->at++;
    if (r->at < r->n_regions) {
        forward_step(call, r->regions[r->at], "GET",
                     arena_format(&call->arena, "/v1/conflicts?limit=1000&page_token=%.*s",
                                  SPAN_ARG(page_token)),
                     SPAN_NONE, on_page);
        return;
    }
    r->at = 0;
    const struct regions *regions = call->node->machine.regions;
    forward_step(call,
                 arena_copy(&call->arena, region_get_key_placement(regions, KEYS_RESERVED).home),
                 "GET",
                 arena_format(&call->arena, "/v1/timeline?late=true&limit=500&since=%lld",
                              (long long)region_home_moved_ms(regions, KEYS_RESERVED)),
                 SPAN_NONE, on_late_writes);
}

static void on_page(struct routing_call_state *x)
{
    struct recovery *r = recovery_of(x);
    const struct jdoc *page = forward_step_succeeded(x) ? answer_of(x) : NULL;
    struct conflict_page *p = ARENA_NEW(&x->call->arena, struct conflict_page);
    struct span token = jdoc_get_text(page, "next_page_token");
    *p = (struct conflict_page){ array_of(page, "items"), r->at, r->pages };
    r->pages = p;
    r->away |= (uint32_t)!page << r->at;
    r->at += !token.len;
    list_next(x->call, r, token);
}

/* ---- waiting for replication ---- */

/* All runs must try the regions in the same order, and the region table provides it. */
static void read_regions(struct call *call, struct recovery *r)
{
    const struct region_table *t = regions_current_table(call->node->machine.regions);
    for (r->n_regions = 0; t && r->n_regions < t->n_regions; r->n_regions++)
        r->regions[r->n_regions] = arena_copy(&call->arena, t->regions[r->n_regions].name);
}

/* Returns a region that holds the recovery up, according to one region's status: it is catching up,
 * or some of its writes from before the rejoin have not arrived. */
static struct span find_laggard(const struct jdoc *status, int64_t waited_ms)
{
    const struct jdoc *all = array_of(status, "regions");
    for (const struct jdoc *x = all->items; x < all->items + all->n; x++) {
        struct span state = jdoc_get_text(x, "state");
        int64_t age_ms = jdoc_get_uint(x, "silent_ms", 0) + jdoc_get_uint(x, "lag_ms", 0);
        if (span_is(state, "away") ? waited_ms < RECONNECT_MS
                                   : age_ms > waited_ms / 2 || span_is(state, "joining") ||
                                         span_is(state, "recovering") || span_is(state, "expelled"))
            return jdoc_get_text(x, "name");
    }
    return SPAN_NONE;
}

static void on_progress(struct routing_call_state *x);

static void ask_progress(struct routing_call_state *x)
{
    struct recovery *r = recovery_of(x);
    if (r->at < r->n_regions) {
        forward_step(x->call, r->regions[r->at], "GET", "/v1/regions", SPAN_NONE, on_progress);
        return;
    }
    r->at = 0;
    list_next(x->call, r, SPAN_NONE);
}

static void on_progress(struct routing_call_state *x)
{
    struct recovery *r = recovery_of(x);
    int64_t waited_ms = loop_now_ms(x->call->node->loop) - r->rejoined_ms;
    if (routing_reject_if_outdated(x, r->regions[r->at]))
        return;
    struct span laggard = forward_step_succeeded(x)  ? find_laggard(answer_of(x), waited_ms)
                          : waited_ms < RECONNECT_MS ? r->regions[r->at]
                                                     : SPAN_NONE;
    if (!laggard.len) {
        r->away |= (uint32_t)!forward_step_succeeded(x) << r->at++;
        ask_progress(x);
    } else if (waited_ms < x->call->rest->regions->wait_ms) {
        forward_pause(x, ask_progress);
    } else {
        routing_reject_call(x->call, ERR_REGION_WAITING,
                            "%.*s is still catching up; run the command again", TEXT(laggard));
    }
}

/* ---- rejoining ---- */

static void on_rejoined(struct routing_call_state *x)
{
    struct recovery *r = recovery_of(x);
    if (!forward_step_succeeded(x)) {
        forward_send_response_to_client(x);
        return;
    }
    r->rejoined_ms = loop_now_ms(x->call->node->loop);
    read_regions(x->call, r);
    ask_progress(x);
}

/* Returns the region that the status's first alarm of this kind is about, or an empty span. */
static struct span find_alarm(const struct jdoc *status, const char *kind)
{
    const struct jdoc *all = array_of(status, "alarms");
    for (const struct jdoc *x = all->items; x < all->items + all->n; x++)
        if (span_is(jdoc_get_text(x, "kind"), kind))
            return jdoc_get_text(x, "region");
    return SPAN_NONE;
}

static void on_status(struct routing_call_state *x)
{
    struct call *call = x->call;
    struct recovery *r = recovery_of(x);
    const struct regions *regions = call->node->machine.regions;
    const struct region_rest_request *a = call->rest->regions;
    if (!forward_step_succeeded(x)) {
        forward_send_response_to_client(x);
        return;
    }
    struct span other_side = find_alarm(answer_of(x), "split");
    read_regions(call, r);
    r->rejoin = other_side.len                                 ? "split"
                : regions_local_region_removal_reason(regions) ? "removed"
                : regions_local_region_is_drained(regions)     ? "drained"
                                                               : "none";
    if (other_side.len && r->n_regions > 1 && !a->from.len) {
        routing_reject_with_text(
            call, ERR_REGION_SPLIT,
            arena_format(&call->arena,
                         "the regions are split, and this side has several. To keep it, run the "
                         "command in %.*s. To give it up, add --from %.*s in each of its regions",
                         TEXT(other_side), TEXT(other_side)));
    } else if (a->dry_run) {
        list_next(call, r, SPAN_NONE);
    } else {
        forward_step(
            call, SPAN_NONE, "POST",
            arena_format(&call->arena, "/v1/regions:rejoin?wait_ms=%lld", (long long)a->wait_ms),
            a->from.len
                ? arena_format_span(&call->arena, "{\"region\":\"%.*s\"}", SPAN_ARG(a->from))
                : SPAN_NONE,
            on_rejoined);
    }
}

void region_recover_handle_rest(struct call *call)
{
    static const struct work_ops ops = { 0 };
    struct recovery *r = ARENA_NEW(&call->arena, struct recovery);
    call_expect_wait(call);
    call_push_work_item(call, &r->work, &ops);
    forward_step(call, SPAN_NONE, "GET", "/v1/regions", SPAN_NONE, on_status);
}
