/* Computes the rollout status of this member's clients, without keeping per-client state. Each
 * acknowledgement or error from a client carries a revision. The rollout's state at that revision
 * shows whether the client had the new values. */
#include "node/registry/registry.h"
#include "base/hash.h"
#include "core/config/reference_filter.h"
#include "core/delivery/delivery.h"
#include "core/rollout/client_error.h"
#include "node/rollout/rollout_int.h"
#include "node/streams/streams.h"

struct client_scan {
    struct node *node;
    const struct kv *kv;
    struct arena arena;
    struct rollout_plan plan;
    const struct rollout *rollout; /* NULL if this member has not seen the rollout start */
    struct span state_key, region;
    /* Caches. `states` and `sets` map a revision to the rollout's state and the active rollouts.
     * `scopes` records whether the rollout affects a subscription, and is looked up by the
     * subscription's keys and user. */
    struct map states, sets, scopes;
    struct reference_filter filter;
    struct buf *out;
    int64_t now_ms;
    bool undone; /* the rollout was rolled back, and ROLLOUT_DELIVERED marks who still runs it */
    bool polls;  /* the table of polling clients is being visited */
    /* State of the client whose subscriptions are being visited. */
    struct rollout_client client;
    bool concerned, speaks, behind, of_flags;
    int64_t since_ms; /* when the client connected or disconnected */
};

/* Returns the rollout's state at a revision. For a compacted revision, uses the oldest remaining
 * state. */
static const struct rollout_state *state_at(struct client_scan *x, int64_t revision)
{
    int64_t oldest = kv_compact_revision(x->kv);
    if (revision < x->rollout->plan_revision)
        return NULL;
    if (revision >= x->rollout->state_revision)
        return &x->rollout->state;
    const struct kv_version *v = kv_get(x->kv, x->state_key, revision > oldest ? revision : oldest);
    struct rollout_state *s = v ? map_get(&x->states, (uint64_t)v->mod_revision) : NULL;
    if (s || !v)
        return s;
    s = ARENA_NEW(&x->arena, struct rollout_state);
    if (!rollout_state_decode(kv_value(v), &x->arena, s) || s->n_waves > x->plan.n_waves)
        s->n_waves = 0;
    map_set(&x->states, (uint64_t)v->mod_revision, s);
    return s;
}

static bool had_new_values(struct client_scan *x, bool flags, int64_t revision)
{
    const struct rollout_state *s = x->rollout && revision ? state_at(x, revision) : NULL;
    return s && (flags ? rollout_current_wave_selects_end_users(&x->plan, s)
                       : rollout_first_wave_for_client(s, x->client.place) > 0);
}

static bool may_read(const struct client_scan *x, struct span user, struct span key)
{
    return authorize_user_for_resource(x->node, user, call_acl_resource_for_key(CALL_READ, key)) ==
           ERR_OK;
}

/* Returns a copy of the plan with only the changes that the subscription's user is allowed to read.
 * This is needed because a subscription can name or refer to any key, even one that its user may
 * not read.
 *
 * A change is kept if the user may read its key in at least one of two environments: the one that
 * the change writes to, or the one that the client subscribed to. */
static const struct rollout_plan *readable_plan(struct client_scan *x,
                                                const struct delivery_row *row, struct arena *arena)
{
    if (!auth_enabled(x->node->machine.auth))
        return &x->plan;
    struct rollout_plan *p = ARENA_NEW(arena, struct rollout_plan);
    *p = x->plan;
    p->changes = ARENA_ARRAY(arena, struct rollout_change, p->n_changes + 1);
    p->n_changes = 0;
    for (size_t i = 0; i < x->plan.n_changes; i++) {
        const struct rollout_change *c = &x->plan.changes[i];
        struct span environment, name;
        rollout_parse_key_environment_and_name(c->key, &environment, &name);
        struct span inherited = ARENA_JOIN(arena, keys_prefix(c->flag ? KEYS_FLAG : KEYS_CONFIG),
                                           row->scope->environment, SPAN("/"), name);
        if (may_read(x, row->user, c->key) || may_read(x, row->user, inherited))
            p->changes[p->n_changes++] = *c;
    }
    return p;
}

static bool is_affected(struct client_scan *x, const struct delivery_row *row)
{
    static bool answers[] = { false, true };
    const struct delivery_scope *s = row->reads ? row->reads : row->scope;
    uint64_t key = hash_bytes(row->user, (uintptr_t)s + row->resolves);
    bool *known = map_get(&x->scopes, key);
    if (!known) {
        struct rollout_reader reader = { .levels = row->scope->levels,
                                         .n_levels = row->scope->n_levels,
                                         .text = s->text,
                                         .exact = s->kind == DELIVERY_KEY,
                                         .flags = s->kind == DELIVERY_FLAGS,
                                         .resolves = row->resolves,
                                         .filter = &x->filter };
        struct arena scratch;
        arena_open(&scratch, &x->node->alloc);
        const struct rollout_plan *p = readable_plan(x, row, &scratch);
        known = &answers[p->n_changes && rollout_affects_client(p, &reader, x->kv, &scratch)];
        arena_close(&scratch);
        map_set(&x->scopes, key, known);
    }
    return *known;
}

/* A rollout can judge a client by the health of a service instance that another user registered.
 * True if it trusts the instances of `user` for that. It trusts:
 * - administrators;
 * - the users in the plan's `reporters` list;
 * - if the plan has no such list, anyone who may read one of the plan's keys. Such a user could
 *   report errors to the rollout anyway. */
static bool may_report_health(void *context, struct span user)
{
    const struct client_scan *x = context;
    struct call_resource admin = { .verb = CALL_ADMIN };
    if (authorize_user_for_resource(x->node, user, admin) == ERR_OK)
        return true;
    if (x->plan.reporters)
        return rollout_accepts_reports_from(&x->plan, user);
    for (size_t i = 0; i < x->plan.n_changes; i++)
        if (may_read(x, user, x->plan.changes[i].key))
            return true;
    return false;
}

/* Returns the wall clock time since which the instance has been critical. */
static int64_t critical_since_ms(const struct catalog_instance *i, struct arena *arena)
{
    struct catalog_record record;
    int64_t first = INT64_MAX;
    catalog_read_instance_record(i, arena, &record);
    for (size_t k = 0; k < record.n_checks; k++) {
        const struct catalog_check *c = &record.checks[k];
        int64_t since = c->since_ms ? c->since_ms : kv_updated_ms(i->record);
        if (c->status == CATALOG_CRITICAL && since < first)
            first = since;
    }
    return first;
}

/* Sets the client's health flags. If its service instance was already critical before the client
 * received the new values, that does not count as a failure of the rollout. */
static void evaluate_health(struct client_scan *x)
{
    struct node *n = x->node;
    struct rollout_client *c = &x->client;
    const struct catalog *catalog = registry_get_catalog_if_ready(n);
    struct rollout_registrants trusted = { c->user, may_report_health, x };
    const struct kv_version *v = rollout_find_client_in_registry(config_get_rollout_index(n), x->kv,
                                                                 c->client, c->instance, &trusted);
    struct catalog_key_parts place;
    if (!v || !catalog_parse_key(kv_key(v), CATALOG_SERVICES, &place))
        return;
    const struct catalog_instance *i =
        catalog ? catalog_find_instance_by_key(catalog, &place) : NULL;
    if (i && i->n_checks && i->own != CATALOG_CRITICAL)
        c->flags |= ROLLOUT_HEALTHY;
    if (!(c->flags & ROLLOUT_DELIVERED))
        return;
    if (!catalog || (i && i->held == CATALOG_UNCONFIRMED))
        c->flags |= ROLLOUT_HEALTH_UNKNOWN;
    if (!i || !i->n_checks)
        return;
    c->flags |= ROLLOUT_REGISTERED;
    if (i->own != CATALOG_CRITICAL ||
        !had_new_values(x, x->of_flags, (i->health ? i->health : i->record)->mod_revision))
        return;
    int64_t since_ms = critical_since_ms(i, &x->arena), now_ms = loop_wall_ms(n->loop);
    if (since_ms >= x->rollout->started_ms) {
        c->flags |= ROLLOUT_CRITICAL;
        c->critical_ms = now_ms > since_ms ? now_ms - since_ms : 0;
    }
}

static bool has_automatic_gate(const struct rollout_plan *p)
{
    for (size_t i = 0; i < p->n_gates; i++)
        if (p->gates[i].kind != ROLLOUT_PERSON)
            return true;
    return false;
}

/* True if the client disconnected during the rollout, and either shut down cleanly or had the new
 * values. The census must include such a client, so that the rollout can update its tracked
 * processes. */
static bool is_recent_departure(const struct client_scan *x)
{
    const struct rollout_client *c = &x->client;
    if (!x->rollout || x->since_ms < x->rollout->started_ms)
        return false;
    return (c->flags & ROLLOUT_IS_UNIT) && c->flags & (ROLLOUT_LEFT | ROLLOUT_DELIVERED);
}

/* True if the client's exit can show that its application has a habit of ending. */
static bool shows_habit(const struct client_scan *x)
{
    const struct rollout_client *c = &x->client;
    const uint32_t needed = ROLLOUT_IS_UNIT | ROLLOUT_HAS_LIFETIME | ROLLOUT_HAS_BOOT_ID;
    return x->rollout && (c->flags & (needed | ROLLOUT_IS_SILENT)) == needed &&
           c->lifetime_ms < ROLLOUT_HABIT_MS && c->gone_ms < ROLLOUT_HABIT_MS;
}

static bool matters_when_gone(const struct client_scan *x)
{
    return x->client.flags & (ROLLOUT_FAILED | ROLLOUT_CRITICAL) || is_recent_departure(x) ||
           shows_habit(x);
}

/* Encodes the current client for the rollout's list of clients. */
static void finish_client(struct client_scan *x)
{
    struct rollout_client *c = &x->client;
    if (!x->concerned)
        return;
    x->concerned = false;
    bool gone = c->flags & ROLLOUT_IS_GONE;
    if (x->undone) {
        if (!gone || c->flags & ROLLOUT_DELIVERED)
            rollout_encode_client_status(c, x->out);
        return;
    }
    bool acked = x->speaks && c->flags & ROLLOUT_DELIVERED && !x->behind;
    if (!gone || acked)
        evaluate_health(x);
    if (gone && !(c->flags & ROLLOUT_CRITICAL))
        c->flags &= ~(uint32_t)(ROLLOUT_REGISTERED | ROLLOUT_HEALTH_UNKNOWN);
    /* A poll shows only that the client has fetched the new values, not that they work. So a
     * polling client counts toward the wave only if its health status or an external gate can show
     * that they work. */
    bool verifiable = !x->polls || c->flags & (ROLLOUT_HEALTHY | ROLLOUT_REGISTERED) ||
                      has_automatic_gate(&x->plan);
    if (!x->speaks || !verifiable)
        c->flags |= ROLLOUT_IS_SILENT;
    else if (acked)
        c->flags |= ROLLOUT_ACKED;
    if (!gone || matters_when_gone(x))
        rollout_encode_client_status(c, x->out);
}

static void identify_process(struct client_scan *x, const struct delivery_row *row)
{
    struct rollout_client *c = &x->client;
    struct span boot = rollout_get_label(row->waves, SPAN("boot_id"));
    c->process =
        rollout_compute_client_process_id(row->user, row->client, row->instance, row->waves);
    c->flags |= ROLLOUT_HAS_PROCESS | (boot.len ? ROLLOUT_HAS_BOOT_ID : 0U);
    c->flags |= x->polls ? ROLLOUT_POLLS : 0U;
    c->flags |= row->left ? ROLLOUT_LEFT : 0U;
    if (row->left && x->rollout && row->since_ms >= x->rollout->state.roster.grown_ms)
        c->flags |= ROLLOUT_LEFT_LATELY;
    if (c->flags & ROLLOUT_IS_GONE && x->now_ms > row->since_ms)
        c->gone_ms = x->now_ms - row->since_ms;
    c->flags |= row->done ? ROLLOUT_SUCCEEDED : 0U;
    if (c->flags & ROLLOUT_IS_GONE && row->since_ms >= row->began_ms) {
        c->flags |= ROLLOUT_HAS_LIFETIME;
        c->lifetime_ms = row->since_ms - row->began_ms;
    }
}

/* True if the rollout's current wave waits for this subscription to acknowledge the new values. It
 * waits for a polling client only while that client polls at its usual interval. */
static bool acknowledges(struct client_scan *x, const struct delivery_row *row)
{
    if (span_is(rollout_get_label(row->waves, SPAN("passive")), "true"))
        return false;
    if (x->polls)
        return row->poll_due_ms > x->now_ms || had_new_values(x, false, row->revision);
    return row->acks || row->revision || row->failed || row->restart_revision;
}

static void begin_client(struct client_scan *x, const struct delivery_row *row)
{
    bool restarts = span_is(rollout_get_label(row->waves, SPAN("restarts")), "true");
    x->client = (struct rollout_client){
        .client = row->client,
        .instance = row->instance,
        .user = row->user,
        .host = rollout_get_label(row->waves, SPAN("host")),
        .zone = rollout_get_label(row->waves, rollout_plan_zone_label_name(&x->plan)),
        .place = rollout_compute_client_bucket(&x->plan, row->waves, x->region),
        .flags =
            (row->connected || x->polls ? 0U : ROLLOUT_IS_GONE) |
            (restarts ? ROLLOUT_RESTARTS : 0U) |
            (x->undone || rollout_accepts_reports_from(&x->plan, row->user) ? 0U
                                                                            : ROLLOUT_UNCOUNTED) |
            (x->plan.n_environments ? ROLLOUT_UNGUARDED : 0U),
    };
    identify_process(x, row);
    x->since_ms = row->since_ms;
    x->concerned = x->of_flags = true;
    x->speaks = x->behind = false;
}

/* Checks whether the client's subscription `s` is in one of the rollout's environments. The first
 * subscription that matches sets the client's environment. Returns true if any of the client's
 * subscriptions has matched so far, or if the rollout applies to all environments. */
static bool note_environment(struct client_scan *x, const struct delivery_scope *s)
{
    struct rollout_client *c = &x->client;
    for (size_t i = 0; i < s->n_levels && c->flags & ROLLOUT_UNGUARDED; i++)
        if (rollout_plan_has_environment(&x->plan, s->levels[i])) {
            c->flags = (c->flags & ~(uint32_t)ROLLOUT_UNGUARDED) | ROLLOUT_HAS_ENVIRONMENT;
            c->environment = (uint32_t)hash_bytes(s->environment, 0) | 1;
        }
    return !(c->flags & ROLLOUT_UNGUARDED);
}

static struct span tagged_error(struct client_scan *x, const struct delivery_row *row)
{
    const struct delivery_scope *s = row->reads ? row->reads : row->scope;
    if (!auth_enabled(x->node->machine.auth))
        return row->error;
    struct span root = keys_prefix(s->kind == DELIVERY_FLAGS ? KEYS_FLAG : KEYS_CONFIG);
    struct span key = ARENA_JOIN(&x->arena, root, s->environment, SPAN("/"), s->text);
    return client_error_prepend_tag(row->error, key, s->kind != DELIVERY_KEY, &x->arena);
}

/* True if the census includes the clients of `user`. Normally it includes only the users from whom
 * the rollout accepts reports. Before the rollout starts, it includes all clients so that their
 * labels can be validated. */
static bool is_listed(const struct client_scan *x, struct span user)
{
    return x->undone || rollout_accepts_reports_from(&x->plan, user) || !x->rollout;
}

/* True if the last revision that the client has applied gave it the values of the rollout, which
 * has been rolled back since. A direct write takes them away before the final state is written. */
static bool still_runs(struct client_scan *x, const struct delivery_row *row, bool flags)
{
    const struct rollout *r = x->rollout;
    if (row->left || row->revision >= r->state_revision || !had_new_values(x, flags, row->revision))
        return false;
    if (row->revision < kv_compact_revision(x->kv))
        return row->revision < row->due;
    const struct rollout_set *then = map_get(&x->sets, (uint64_t)row->revision);
    if (!then) {
        then = rollouts_active_at_revision(config_get_rollout_index(x->node), x->kv, row->revision,
                                           &x->arena);
        map_set(&x->sets, (uint64_t)row->revision, (void *)(uintptr_t)then);
    }
    r = rollout_find_active_by_id(then, r->id);
    return r && !r->overtaken.len && !r->stopped;
}

static void visit_after_rollback(struct client_scan *x, const struct delivery_row *row, bool flags)
{
    struct rollout_client *c = &x->client;
    if (!still_runs(x, row, flags))
        return;
    c->flags |= ROLLOUT_DELIVERED | (row->restart_revision ? ROLLOUT_NEEDS_RESTART : 0U);
    if (row->error.len) {
        c->flags |= ROLLOUT_FAILED;
        c->error = tagged_error(x, row);
    }
}

/* The revisions decide where they can, because the members' clocks may differ. */
static bool ended_before_start(const struct client_scan *x, const struct delivery_row *row)
{
    return x->client.flags & ROLLOUT_IS_GONE && row->since_ms < x->rollout->started_ms &&
           row->revision < x->rollout->plan_revision && row->failed < x->rollout->plan_revision;
}

static void visit_delivered(struct client_scan *x, const struct delivery_row *row, bool flags,
                            bool speaks)
{
    struct rollout_client *c = &x->client;
    c->flags |= ROLLOUT_DELIVERED;
    if (x->polls &&
        (had_new_values(x, false, row->revision) || had_new_values(x, false, row->failed)))
        c->flags |= ROLLOUT_HAS_READ;
    x->behind = x->behind || (speaks && !had_new_values(x, flags, row->revision));
    if (speaks && had_new_values(x, flags, row->restart_revision))
        c->flags |= ROLLOUT_NEEDS_RESTART;
    if (row->error.len && had_new_values(x, flags, row->failed)) {
        c->flags |= ROLLOUT_FAILED;
        c->error = tagged_error(x, row);
    }
}

static void visit(void *context, const struct delivery_row *row)
{
    struct client_scan *x = context;
    struct rollout_client *c = &x->client;
    bool flags = row->scope->kind == DELIVERY_FLAGS;
    if (row->first)
        finish_client(x);
    if (!is_listed(x, row->user) || !is_affected(x, row))
        return;
    if (!x->concerned)
        begin_client(x, row);
    bool speaks = acknowledges(x, row);
    x->of_flags = x->of_flags && flags;
    x->speaks = x->speaks || speaks;
    if (!flags && note_environment(x, row->scope) && row->waves.len)
        c->flags |= ROLLOUT_IS_UNIT;
    if (x->undone)
        visit_after_rollback(x, row, flags);
    else if (had_new_values(x, flags, INT64_MAX) && !ended_before_start(x, row))
        visit_delivered(x, row, flags, speaks);
}

static void open_filter(struct client_scan *x, size_t n_changes)
{
    struct config_callbacks callbacks = { .links = NULL };
    config_fill_validation_context(x->node, &callbacks);
    reference_filter_open(&x->filter, callbacks.links, x->kv, &x->node->alloc);
    for (size_t i = 0; i < n_changes; i++)
        if (!x->plan.changes[i].flag)
            reference_filter_add_config(&x->filter, x->plan.changes[i].key);
}

/* Returns the rollout if it is active, or if it was rolled back. */
static const struct rollout *find_rollout(struct node *n, int64_t id, struct arena *arena)
{
    const struct rollout *r =
        rollout_find_active_by_id(rollout_get_active_rollouts(config_get_rollout_index(n)), id);
    if (r || !id)
        return r;
    r = rollout_load(n->machine.kv, id, 0, arena);
    return r && r->state.phase == ROLLOUT_UNDONE ? r : NULL;
}

void rollout_encode_page_of_affected_clients(struct node *n, int64_t rollout_id, struct span plan,
                                             struct buf *cursor, struct buf *out)
{
    struct client_scan x = {
        .node = n, .kv = n->machine.kv, .region = regions_local_name(n->machine.regions), .out = out
    };
    x.now_ms = loop_wall_ms(n->loop);
    /* The scan covers two tables of clients: first the subscribers, then the polling clients. The
     * cursor's first byte says which table it is in. */
    x.polls = cursor->len && cursor->data[0];
    struct delivery_cursor at = { .instance = span_from(buf_all(cursor), cursor->len > 0) };
    if (!span_sized(&at.instance, DELIVERY_NAME_MAX, &at.client))
        at = (struct delivery_cursor){ SPAN_NONE, SPAN_NONE };
    arena_open(&x.arena, &n->alloc);
    map_open(&x.states, &n->alloc);
    map_open(&x.sets, &n->alloc);
    map_open(&x.scopes, &n->alloc);
    x.rollout = find_rollout(n, rollout_id, &x.arena);
    x.undone = x.rollout && x.rollout->state.phase == ROLLOUT_UNDONE;
    x.state_key = rollout_build_store_key(KEYS_ROLLOUT_STATE, rollout_id, "", &x.arena);
    bool valid = rollout_plan_decode(x.rollout ? x.rollout->text : plan, &x.arena, &x.plan);
    open_filter(&x, valid ? x.plan.n_changes : 0);
    bool more = valid && !x.polls &&
                delivery_rows(subscription_get_delivery_table(n), &at, CENSUS_PAGE, visit, &x);
    finish_client(&x);
    if (valid && !more) {
        at = x.polls ? at : (struct delivery_cursor){ SPAN_NONE, SPAN_NONE };
        x.polls = true;
        more = delivery_rows(subscription_get_poller_table(n), &at, CENSUS_PAGE, visit, &x);
        finish_client(&x);
    }
    buf_reset(cursor);
    if (more) {
        buf_u8(cursor, x.polls);
        buf_sized(cursor, at.client);
        buf_span(cursor, at.instance);
    }
    reference_filter_close(&x.filter);
    map_close(&x.scopes);
    map_close(&x.sets);
    map_close(&x.states);
    arena_close(&x.arena);
}
