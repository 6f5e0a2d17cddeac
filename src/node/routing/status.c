/* Builds the responses of GET /v1/regions and of a region's "what-if-lost" endpoint. */
#include <stdio.h>
#include "core/keys/keys.h"
#include "core/rollout/rollout.h"
#include "node/routing/routing_int.h"

static void write_region(struct jsonw *w, const struct regions *regions,
                         const struct region_overview *r)
{
    const struct region_table *t = regions_current_table(regions);
    if (region_find_index_by_name(t, r->name) < 0 && regions_proposed_table(regions))
        t = regions_proposed_table(regions);
    int at = region_find_index_by_name(t, r->name);
    jsonw_object(w);
    jsonw_put_text(w, "name", r->name);
    jsonw_put_bool(w, "self", r->self);
    jsonw_put_text(w, "state", span_text(r->state));
    jsonw_put_text(w, "health", span_text(region_health_name(r->standing.health)));
    jsonw_put_text(w, "reason", span_text(r->standing.reason));
    jsonw_put_bool(w, "connected", r->connected);
    jsonw_put_text(w, "error", span_text(r->error));
    jsonw_put_number(w, "silent_ms", r->silent_ms);
    jsonw_put_number(w, "round_trip_ms", (r->round_trip_us + 500) / 1000);
    jsonw_put_number(w, "clock_offset_ms", r->clock_offset_ms);
    jsonw_put_number(w, "epoch", (int64_t)r->epoch);
    jsonw_put_number(w, "behind", (int64_t)r->behind);
    jsonw_put_number(w, "unconfirmed", (int64_t)r->unconfirmed);
    jsonw_put_number(w, "lag_ms", r->lag_ms);
    if (r->compared_ms)
        jsonw_put_time(w, "compared_at", r->compared_ms);
    jsonw_put_array(w, "peers");
    for (size_t i = 0; at >= 0 && i < t->regions[at].n_urls; i++)
        jsonw_text(w, t->regions[at].urls[i]);
    jsonw_array_end(w);
    jsonw_object_end(w);
}

static void write_prefix(struct jsonw *w, const struct regions *regions,
                         const struct region_prefix_rule *rule)
{
    const struct region_table *t = regions_current_table(regions);
    struct region_home_status home = regions_get_home_region_status(regions, rule);
    uint8_t may = region_get_key_placement(regions, rule->prefix).may;
    jsonw_object(w);
    jsonw_put_text(w, "prefix", rule->prefix);
    jsonw_put_text(w, "policy",
                   rule->kind == REGION_HOME ? SPAN("home")
                                             : span_text(region_merge_policy_name(rule->type)));
    if (rule->type == REGION_TYPE_SIBLINGS)
        jsonw_put_bool(w, "webhook", rule->webhook.len > 0);
    jsonw_put_number(w, "group", rule->group);
    jsonw_put_bool(w, "writable", may == REGION_WRITABLE);
    if (rule->kind == REGION_HOME && may != REGION_ABSENT)
        jsonw_put_text(w, "home", home.region);
    if (span_equal(t->target.prefix, rule->prefix))
        jsonw_put_bool(w, "changing", true);
    if (home.handed.len)
        jsonw_put_text(w, "moving_to", home.handed);
    jsonw_put_array(w, "regions");
    for (size_t i = 0; i < t->n_regions; i++)
        if (region_is_in_replication_group(t, t->regions[i].name, rule->group))
            jsonw_text(w, t->regions[i].name);
    jsonw_array_end(w);
    jsonw_object_end(w);
}

static void write_group(struct jsonw *w, uint32_t id, const struct version_vector *v)
{
    char origin[20];
    jsonw_object(w);
    jsonw_put_number(w, "id", id);
    jsonw_put_object(w, "vector");
    for (size_t i = 0; i < v->n; i++) {
        snprintf(origin, sizeof(origin), "%016llx", (unsigned long long)v->items[i].origin);
        jsonw_put_number(w, origin, (int64_t)v->items[i].number);
    }
    jsonw_object_end(w);
    jsonw_object_end(w);
}

static void write_alarm(struct jsonw *w, const struct region_alarm *a)
{
    jsonw_object(w);
    jsonw_put_text(w, "kind", span_text(a->kind));
    jsonw_put_text(w, "region", a->region);
    jsonw_put_text(w, "text", span_text(a->text));
    jsonw_put_time(w, "since", a->since_ms);
    jsonw_object_end(w);
}

static void write_failover(struct jsonw *w, const struct region_table *t,
                           const struct region_status *s)
{
    jsonw_put_object(w, "failover");
    jsonw_put_string(w, "mode", region_failover_mode_name(s->failover.mode));
    jsonw_put_number_if_set(w, "seconds", s->failover.seconds);
    jsonw_put_bool(w, "fencing", s->fencing);
    jsonw_put_bool_if_set(w, "by_option", s->failover_by_option);
    jsonw_put_array(w, "shards");
    for (size_t i = 0; s->n_regions && i < t->n_regions; i++)
        if (!(s->failover.voters >> i & 1))
            jsonw_text(w, t->regions[i].name);
    jsonw_array_end(w);
    jsonw_object_end(w);
}

static void next_list(struct jsonw *w, const char *name)
{
    jsonw_array_end(w);
    jsonw_put_array(w, name);
}

void regions_respond_with_status_json(struct call *call)
{
    static const struct region_table none;
    const struct machine *m = &call->node->machine;
    const struct region_table *t =
        regions_current_table(m->regions) ? regions_current_table(m->regions) : &none;
    struct span conflicts = keys_prefix(KEYS_CONFLICT);
    struct region_status s = { 0 };
    struct json_response a;
    if (t->epoch)
        region_status(call->node, &call->arena, &s);
    struct jsonw *w = json_response_begin(call, &a);
    jsonw_put_text(w, "self", regions_local_name(m->regions));
    jsonw_put_number(w, "epoch", (int64_t)t->epoch);
    jsonw_put_bool(w, "pending", regions_proposed_table(m->regions) != NULL);
    jsonw_put_number(w, "level", m->level);
    jsonw_put_bool(w, "upgraded", regions_all_confirmed_version(m->regions));
    jsonw_put_number(w, "conflicts",
                     kv_count(m->kv, conflicts, kv_prefix_end(conflicts, &call->arena)));
    jsonw_put_number(w, "tombstones", (int64_t)s.tombstones);
    jsonw_put_number(w, "outbox_bytes", (int64_t)s.outbox_bytes);
    write_failover(w, t, &s);
    jsonw_put_array(w, "regions");
    for (size_t i = 0; i < s.n_regions; i++)
        write_region(w, m->regions, &s.regions[i]);
    next_list(w, "prefixes");
    for (size_t i = 0; i < t->n_rules; i++)
        write_prefix(w, m->regions, &t->rules[i]);
    next_list(w, "groups");
    for (size_t i = 0; i < t->n_groups; i++)
        write_group(w, t->groups[i].id, region_applied_version_vector(m->region, t->groups[i].id));
    next_list(w, "alarms");
    for (size_t i = 0; i < s.n_alarms; i++)
        write_alarm(w, &s.alarms[i]);
    jsonw_array_end(w);
    json_response_send(call, &a);
}

/* ---- what-if-lost: the writes that would be lost if a region were destroyed ---- */

struct inquiry {
    struct work work;
    struct call *call;
    struct unreplicated_writes_query *running;
};

static void write_exposed(struct jsonw *w, const struct region_exposed_write *x)
{
    jsonw_object(w);
    jsonw_put_text(w, "kind",
                   x->kind == REGION_OP_PUT      ? SPAN("put")
                   : x->kind == REGION_OP_DELETE ? SPAN("delete")
                   : x->kind == REGION_OP_PART   ? SPAN("update")
                   : x->kind == REGION_OP_USER   ? SPAN("user")
                                                 : SPAN("role"));
    jsonw_put_text(w, "key", x->key);
    jsonw_put_number(w, "version", x->version);
    jsonw_put_text(w, "author", x->author.len ? x->author : SPAN("anonymous"));
    jsonw_put_time(w, "time", x->time_ms);
    jsonw_object_end(w);
}

/* Lists the prefixes that only `region` stores. Their individual writes cannot be listed, because
 * no replication records are kept for them. */
static void write_sole_prefixes(struct jsonw *w, const struct region_table *t, struct span region)
{
    jsonw_put_array(w, "sole_prefixes");
    for (size_t i = 0; t && i < t->n_rules; i++)
        if (region_is_in_replication_group(t, region, t->rules[i].group) &&
            __builtin_popcount(region_group_find(t, t->rules[i].group)->regions) == 1)
            jsonw_text(w, t->rules[i].prefix);
    jsonw_array_end(w);
}

static void on_exposure_result(void *context, const struct region_exposure *x)
{
    struct inquiry *q = context;
    const struct machine *m = &q->call->node->machine;
    struct json_response a;
    call_pop_work_item(q->call, &q->work);
    if (x->err != ERR_OK) {
        if (!routing_reject_if_removed(q->call, x->err))
            call_end(q->call, x->err);
        return;
    }
    struct jsonw *w = json_response_begin(q->call, &a);
    jsonw_put_text(w, "region", q->call->rest->regions->name);
    jsonw_put_number(w, "records", (int64_t)x->records);
    /* Only the region itself can count its conflicts and flag overrides, because they are stored in
     * keys that are not replicated. */
    bool self = span_equal(q->call->rest->regions->name, regions_local_name(m->regions));
    if (self) {
        jsonw_put_number(
            w, "conflicts",
            kv_count(m->kv, keys_prefix(KEYS_CONFLICT), keys_prefix_end(KEYS_CONFLICT)));
        struct span end = kv_prefix_end(ROLLOUT_OVERRIDES, &q->call->arena);
        jsonw_put_number(w, "flag_overrides", kv_count(m->kv, ROLLOUT_OVERRIDES, end));
    }
    write_sole_prefixes(w, regions_current_table(m->regions), q->call->rest->regions->name);
    jsonw_put_number(w, "age_ms", x->age_ms);
    /* The report may miss the latest writes if it is about another region, or if this member got no
     * read index. */
    bool stale = !self || !q->call->current;
    jsonw_put_bool_if_set(w, "stale", stale);
    jsonw_put_bool(w, "complete", x->complete && !stale);
    jsonw_put_array(w, "writes");
    for (size_t i = 0; i < x->n_writes; i++)
        write_exposed(w, &x->writes[i]);
    jsonw_array_end(w);
    json_response_send(q->call, &a);
}

static void on_call_gone(struct call *call)
{
    unreplicated_writes_cancel_query(call->node, ((struct inquiry *)call->work)->running);
}

static const struct work_ops inquiring = { .gone = on_call_gone };

void regions_handle_loss_preview(struct call *call)
{
    const struct region_rest_request *a = call->rest->regions;
    struct inquiry *q = ARENA_NEW(&call->arena, struct inquiry);
    q->call = call;
    q->running = unreplicated_writes_query_start(call->node, a->name, (size_t)a->limit,
                                                 on_exposure_result, q);
    call_push_work_item(call, &q->work, &inquiring);
}
