/* Lets a region switch flags off locally while their home region is unreachable or may not write.
 *
 * The request is authorized and validated like any flag write. Its puts are then redirected to
 * region-local keys under "confman/pending/". These overrides are served in place of the flags
 * (core/rollout/override.c).
 *
 * Once the home region is back, our leader sends it a request, on behalf of the original user, that
 * switches the flag off there. The override is deleted only when this region's replicated copy of
 * the flag is off or deleted, so the flag is never on in between.
 *
 * Overriding an inherited flag needs no read permission in the ancestor. The status (202 or 503)
 * therefore shows a writer whether its definition matches the inherited one.
 *
 * An override is not in the flag's history or in an export. It is dropped, with the alarm "lost",
 * if the home has deleted the flag, or has switched it off and on again since. */
#include "base/format.h"
#include "core/config/change/kill_switch.h"
#include "core/flagset/flagset.h"
#include "core/flagset/switch.h"
#include "core/region/table/era.h"
#include "core/rollout/rollout.h"
#include "core/txn/txn.h"
#include "node/audit/audit.h"
#include "node/config/config.h"
#include "node/params/slog.h"
#include "node/routing/routing_int.h"

enum {
    /* Maximum number of region-local flag overrides that are being sent to the home region, or are
     * waiting for the result to be replicated back. */
    SENDING_MAX = 32,
    /* Delay before sending an override again, after an unknown outcome or a temporary failure. */
    RETRY_MS = 1000,
    REFUSED_RETRY_MS = 30000,
    HISTORY_MAX = 100,
    CLOCK_MARGIN_MS = 2000, /* the home region's clock may be this far behind ours */
};

/* Returns the stored definition of the flag `key`, from its own environment or an inherited one.
 * Returns NULL if there is none. */
static const struct kv_version *stored_flag(struct node *n, struct span key)
{
    struct span environment, name;
    if (!flagset_key_split(key, &environment, &name))
        return NULL;
    return flagset_find(flagsets_get(config_get_flag_cache(n), n->machine.kv, environment), name,
                        NULL);
}

/* Returns the override that applies to the flag `key`, either in its own environment or through an
 * inherited one. Returns NULL if there is none. */
static const struct kv_version *served_override(struct node *n, struct span key)
{
    const struct kv *kv = n->machine.kv;
    struct span environment, name;
    struct keys_buffer buffer;
    if (!flagset_key_split(key, &environment, &name))
        return NULL;
    const struct flagset *set = flagsets_get(config_get_flag_cache(n), kv, environment);
    for (size_t i = 0; i < flagset_levels(set); i++) {
        struct span flag = flagset_key(&n->turn, flagset_level(set, i), name);
        const struct kv_version *override =
            kv_get(kv, rollout_flag_key_to_override_key(flag, &buffer), 0);
        if (override || kv_get(kv, flag, 0))
            return override;
    }
    return NULL;
}

/* True if the flag stays off when `definition` replaces the flag override.
 *
 * A flag can be switched off by disabling it, or by a kill switch, which serves the flag's default
 * variant. That variant can be true. So if the override is disabled or serves false, `definition`
 * must also be disabled or serve false. For any other override, either way of switching off
 * counts. Only the switch replaces the switch, because a later definition can undo the others. */
static bool stays_off(struct span definition, const struct kv_version *override,
                      struct arena *arena)
{
    if (flagset_switch_of(definition, arena) < flagset_switch_of(kv_value(override), arena))
        return false;
    return flagset_flag_is_off_and_serves_false(kv_value(override), arena)
               ? flagset_flag_is_off_and_serves_false(definition, arena)
               : flagset_is_flag_switched_off(definition, arena);
}

/* ---- storing an override ---- */

bool flag_override_try_kill_switch(struct routing_call_state *routing)
{
    struct call *call = routing->call;
    struct node *n = call->node;
    struct rest_call *rest = call->rest;
    if (!rest || !routing->go_on || routing->reads || call->from->relayed ||
        call_requires_global_quorum(call) || rest->consistency == CONSISTENCY_HOME ||
        call->consistency == CONSISTENCY_HOME || !rest_request_only_disables_flags(rest, &n->turn))
        return false;
    /* Refuse on a standby cluster. It might never pass the change on to the home region, and the
     * flag would stay on there. */
    if (region_is_on_standby(n))
        return false;
    rest->override_region = arena_copy(&call->arena, regions_local_name(n->machine.regions));
    rest->home_was_silent = routing->err == ERR_HOME_SILENT;
    /* Write the override even if the flag is already off here, because the home region may have
     * switched it on meanwhile. */
    rest->consent.keeps_unchanged = true;
    routing->answerer = SPAN_NONE;
    routing->go_on(call);
    return true;
}

static bool is_put_below(const struct kv_op *op, enum keys_prefix_id row)
{
    return op->type == KV_OP_PUT && span_starts(op->put.key, keys_prefix(row));
}

/* Returns the error to report when a flag could not be switched off in this region. Normally that
 * is `e`. But the request may first have been sent to the home region, and got no response. The
 * home region may then have applied the write, so the result is ERR_HOME_SILENT. Returning `e`
 * could produce a 503, which would wrongly tell the client that nothing was written. */
static enum err refusal(const struct call *call, enum err e)
{
    return call->regional->err == ERR_HOME_SILENT ? ERR_HOME_SILENT : e;
}

enum err flag_override_validate_write(struct call *call, const struct request *r)
{
    struct node *n = call->node;
    struct keys_buffer buffer;
    int64_t count =
        kv_count(n->machine.kv, ROLLOUT_OVERRIDES, kv_prefix_end(ROLLOUT_OVERRIDES, &n->turn));
    CHECK(r->type == REQUEST_TXN);
    for (const struct kv_op *op = r->txn.success; op < r->txn.success + r->txn.n_success; op++) {
        if (op->type == KV_OP_RANGE || is_put_below(op, KEYS_LOG) || is_put_below(op, KEYS_FENCE))
            continue;
        const struct kv_version *v =
            is_put_below(op, KEYS_FLAG) ? stored_flag(n, op->put.key) : NULL;
        if (!v || !flagset_change_is_kill_switch(kv_value(v), op->put.value, &n->turn))
            return refusal(call, ERR_FLAG_OVERRIDE);
        const struct kv_version *earlier = served_override(n, op->put.key);
        if (earlier && !stays_off(op->put.value, earlier, &n->turn))
            return refusal(call, ERR_FLAG_OVERRIDE);
        count += !kv_get(n->machine.kv, rollout_flag_key_to_override_key(op->put.key, &buffer), 0);
    }
    return count > FLAG_OVERRIDES_MAX ? refusal(call, ERR_FLAG_OVERRIDES_FULL) : ERR_OK;
}

static void append_compare(struct kv_txn *txn, struct kv_compare compare, struct arena *arena)
{
    struct kv_compare *all = ARENA_ARRAY(arena, struct kv_compare, txn->n_compares + 1);
    for (size_t i = 0; i < txn->n_compares; i++)
        all[i] = txn->compares[i];
    all[txn->n_compares++] = compare;
    txn->compares = all;
}

/* Makes `txn` fail if any flag override changes before it commits, so that the request is validated
 * again. That is unnecessary if every flag that `txn` writes is off and serves false, because other
 * overrides cannot affect whether such a write is valid. */
static enum err require_unchanged_overrides(struct call *call, struct kv_txn *txn)
{
    bool serves = false;
    for (const struct kv_op *op = txn->success; op < txn->success + txn->n_success; op++)
        serves = serves || (is_put_below(op, KEYS_FLAG) && !flagset_flag_is_off_and_serves_false(
                                                               op->put.value, &call->node->turn));
    if (!serves)
        return ERR_OK;
    if (txn->n_compares >= KV_OPS_MAX)
        return refusal(call, ERR_FLAG_OVERRIDE);
    struct kv_compare unchanged = { .key = ROLLOUT_OVERRIDES,
                                    .range_end = kv_prefix_end(ROLLOUT_OVERRIDES, &call->arena),
                                    .target = KV_IF_MOD,
                                    .result = KV_IF_LESS,
                                    .number = kv_revision(call->node->machine.kv) + 1 };
    append_compare(txn, unchanged, &call->arena);
    append_compare(&call->rest->guards, unchanged, &call->arena);
    return ERR_OK;
}

enum err flag_override_from_kill_switch(struct call *call, struct request *r)
{
    struct keys_buffer buffer;
    enum err e = call_reauthorize_kv_request(call, r);
    if (e == ERR_OK)
        e = flag_override_validate_write(call, r);
    if (e == ERR_OK)
        e = require_unchanged_overrides(call, &r->txn);
    if (e != ERR_OK)
        return e;
    struct kv_op *ops = ARENA_ARRAY(&call->arena, struct kv_op, r->txn.n_success);
    size_t count = 0;
    for (const struct kv_op *op = r->txn.success; op < r->txn.success + r->txn.n_success; op++) {
        if (!is_put_below(op, KEYS_FLAG) && !is_put_below(op, KEYS_LOG))
            continue;
        ops[count] = *op;
        ops[count++].put.key =
            arena_copy(&call->arena, rollout_flag_key_to_override_key(op->put.key, &buffer));
    }
    r->txn.success = ops;
    r->txn.n_success = count;
    /* Store the author's name only if it was authenticated, because the home region later executes
     * the write as that user. */
    if (!r->auth_revision && !call->node->params.client_cert_auth)
        r->author = SPAN_NONE;
    r->auth_revision = REQUEST_BY_NODE;
    return ERR_OK;
}

/* ---- delivering overrides to the home ---- */

struct override_delivery {
    struct node *node;
    struct keys_buffer flag;
    struct region_forwarded_request *forwarding; /* NULL once the home region has answered */
    int64_t retry_ms;
    bool refused;
};

static struct span reason_key(struct span flag, struct arena *arena)
{
    struct keys_buffer buffer;
    struct span log = ARENA_JOIN(arena, keys_prefix(KEYS_LOG), span_from(flag, KEYS_RESERVED.len));
    return arena_copy(arena, rollout_flag_key_to_override_key(log, &buffer));
}

/* True if the flag is off for all users. The stored value alone does not show that: while a rollout
 * is switching the flag on, it is still stored as off, but is already on for some users. */
static bool is_off_for_everybody(struct node *n, const struct kv_version *flag,
                                 const struct kv_version *override)
{
    const struct rollout_set *active = rollout_get_active_rollouts(config_get_rollout_index(n));
    return stays_off(kv_value(flag), override, &n->turn) &&
           !rollout_find_active_by_changed_key(active, kv_key(flag));
}

/* Returns `flag` switched to its off variant, if the override serves that variant too. Otherwise,
 * or if the flag no longer has one, returns an empty span. */
static struct span with_off_variant(struct node *n, const struct kv_version *flag,
                                    const struct kv_version *override)
{
    bool serves = flagset_serves_off_variant(kv_value(override), &n->turn);
    return serves ? flagset_switch_off(kv_value(flag), &n->turn) : SPAN_NONE;
}

/* True if a flag override can be deleted. That is so in three cases:
 * - The replicated flag is deleted.
 * - The replicated flag is already off for everybody, and a request to switch it off in the home
 *   region would write nothing (core/config/change/kill_switch.h).
 * - After the override was written, the replicated flag was switched off, and someone then
 *   deliberately switched it on again. */
static bool is_obsolete(struct node *n, struct kill_switch_check *check,
                        const struct kv_version *override, struct span key)
{
    const struct kv_version *now = stored_flag(n, key), *history[HISTORY_MAX];
    /* A disabled flag does not replace an off variant, because an application's fallback may be
     * on. */
    bool weaker = now && with_off_variant(n, now, override).len &&
                  !flagset_serves_off_variant(kv_value(now), &n->turn);
    if (!now || (span_equal(kv_key(now), key) && !weaker &&
                 is_off_for_everybody(n, now, override) && !kill_switch_must_write(check, now)))
        return true;
    size_t count = kv_versions(n->machine.kv, key, 0, history, HISTORY_MAX);
    for (size_t i = 0; i < count && history[i]->mod_revision > override->mod_revision; i++) {
        /* The override can also go if the replicated flag was switched off after the override was
         * created, even if it was changed again later. So look for a version that switched the flag
         * off (`off`), and the version that replaced it (`next`).
         *
         * The home region's clock may be behind ours, so `off` may appear up to CLOCK_MARGIN_MS
         * older than the override. But `next` must not be older than the override at all.
         * Otherwise, edits made before the override could cause it to be deleted. */
        const struct kv_version *off = history[i], *next = history[i ? i - 1 : 0];
        if (!off->tombstone && stays_off(kv_value(off), override, &n->turn) &&
            kv_updated_ms(off) + CLOCK_MARGIN_MS >= kv_updated_ms(override) &&
            kv_updated_ms(next) >= kv_updated_ms(override))
            return true;
    }
    return false;
}

/* Deletes a flag override, which kept the flag off in this region. The replicated flag then applies
 * again. If that flag has been deleted, or is on for some users, the same transaction raises an
 * alarm to tell the operator. */
static void end_override(struct node *n, const struct kv_version *override, struct span key)
{
    struct txn t = { .arena = &n->turn };
    struct span pending = arena_copy(&n->turn, kv_key(override));
    struct buf empty;
    buf_open(&empty, &n->alloc);
    txn_require_mod_revision(&t, pending, override->mod_revision);
    txn_delete(&t, pending, SPAN_NONE);
    txn_delete(&t, reason_key(key, &n->turn), SPAN_NONE);
    /* Put an empty value at the key "confman/pending/". After a restart, this key's revision tells
     * the rollout index when the last flag override ended. */
    txn_put(&t, keys_prefix(KEYS_PENDING), &empty);
    const struct kv_version *now = stored_flag(n, key);
    if (!now || !is_off_for_everybody(n, now, override))
        region_alarm_ended_override(n, &t, key, !now);
    struct request r = txn_to_request(&t, true);
    r.author = SPAN("regions");
    if (replica_propose(n, &r, NULL, 0) == ERR_OK)
        audit_log_internal_write(n, &r, "regions");
}

/* Returns the body of a POST /v1/txn request that rewrites the flag's current definition so that
 * the flag is off. */
static struct span build_change(struct node *n, const struct kv_version *override, struct span key)
{
    const struct kv_version *now = stored_flag(n, key);
    const struct kv_version *reason = kv_get(n->machine.kv, reason_key(key, &n->turn), 0);
    struct span environment, name;
    struct buf body;
    struct jsonw w;
    CHECK(now && flagset_key_split(key, &environment, &name));
    struct span off = with_off_variant(n, now, override);
    if (!off.len)
        off = flagset_apply_kill_switch(kv_value(now), kv_value(override), &n->turn);
    if (flagset_switch_of(kv_value(override), &n->turn) == FLAG_SWITCHED_OFF)
        off = flagset_set_switch(off, flagset_serves_off_variant(off, &n->turn), &n->turn);
    if (!stays_off(off, override, &n->turn))
        off = flagset_apply_kill_switch(off, SPAN("{\"state\":\"DISABLED\"}"), &n->turn);
    buf_open(&body, &n->alloc);
    jsonw_open(&w, &body);
    jsonw_object(&w);
    jsonw_put_text(&w, "change_log",
                   reason && reason->mod_revision == override->mod_revision
                       ? kv_value(reason)
                       : arena_format_span(&n->turn,
                                           "switched off in region %.*s while the home was away",
                                           SPAN_ARG(regions_local_name(n->machine.regions))));
    jsonw_put_array(&w, "changes");
    jsonw_object(&w);
    jsonw_put_string(&w, "kind", "flag");
    jsonw_put_text(&w, "environment", environment);
    jsonw_put_text(&w, "key", name);
    jsonw_put_number(&w, "if_version",
                     span_equal(kv_key(now), key) ? kv_get_cumulative_version_number(now) : 0);
    jsonw_name(&w, "value");
    jsonw_raw(&w, off);
    jsonw_object_end(&w);
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    return arena_take(&n->turn, &body);
}

static void on_delivered(void *context, enum err e, const struct region_frame_answer *a)
{
    struct override_delivery *d = context;
    struct node *n = d->node;
    d->forwarding = NULL;
    d->refused =
        e == ERR_OK && a->status >= 400 && a->status < 500 && a->status != 412 && a->status != 429;
    d->retry_ms = loop_now_ms(n->loop) + (d->refused ? REFUSED_RETRY_MS : RETRY_MS);
    n->metrics.flag_overrides_delivered += e == ERR_OK && a->status == 200;
    n->metrics.flag_overrides_refused += d->refused;
    if (d->refused)
        slog(SLOG_WARN, "the home region refuses to switch off a flag that is off in this region",
             "key=%s answer=%s", slog_quote(arena_text(&n->turn, d->flag.key)),
             slog_quote(arena_text(&n->turn, a->body)));
}

static void deliver(struct node *n, const struct kv_version *override, struct span key,
                    struct span home)
{
    struct federation *f = n->state.federation;
    size_t sending = 0;
    for (size_t i = 0; i < f->deliveries.n; i++) {
        if (span_equal(f->deliveries.items[i]->flag.key, key))
            return;
        sending += !f->deliveries.items[i]->refused;
    }
    if (sending >= SENDING_MAX)
        return;
    struct override_delivery *d = mem_zero(&n->alloc, sizeof(*d));
    struct region_frame_request q = { .user = kv_author(n->machine.kv, override),
                                      .method = SPAN("POST"),
                                      .path = SPAN("/v1/txn"),
                                      .headers = forward_build_internal_headers(n, &n->turn),
                                      .body = build_change(n, override, key) };
    d->node = n;
    rollout_override_key_to_flag_key(kv_key(override), &d->flag);
    VEC_PUSH(&f->deliveries, &n->alloc, d);
    d->forwarding = region_forward_request(n, home, 0, &q, FORWARD_MS, on_delivered, d);
}

static void forget_delivery(struct node *n, size_t at)
{
    struct federation *f = n->state.federation;
    struct override_delivery *d = f->deliveries.items[at];
    f->deliveries.items[at] = f->deliveries.items[--f->deliveries.n];
    if (d->forwarding)
        region_cancel_forwarded_request(n, d->forwarding);
    mem_free(&n->alloc, d, sizeof(*d));
}

/* True if this region's copy of the flags is up to date, and the home region probably accepts
 * writes. */
static bool home_is_back(struct node *n, struct region_key_placement place)
{
    if (place.may == REGION_WRITABLE)
        return region_home_lease_state(n) == REGION_LEASE_HELD;
    return place.may == REGION_ELSEWHERE &&
           region_staleness_ms(n, place.home, place.group) < REGION_AWAY_MS;
}

/* True if this region has received all writes that the home region made before the flag override
 * was created. Until then, our copy of the flag cannot be trusted: it may still show "off" although
 * the home region had already switched the flag on. */
static bool copy_is_newer(struct node *n, struct region_key_placement place,
                          const struct kv_version *override)
{
    int64_t age_ms = loop_wall_ms(n->loop) - kv_updated_ms(override);
    return age_ms < 0 || region_staleness_ms(n, place.home, place.group) <= age_ms;
}

void flag_overrides_reconcile(struct node *n)
{
    struct federation *f = n->state.federation;
    struct keys_buffer buffer;
    for (size_t i = f->deliveries.n; i-- > 0;)
        if (!f->deliveries.items[i]->forwarding &&
            loop_now_ms(n->loop) >= f->deliveries.items[i]->retry_ms)
            forget_delivery(n, i);
    if (!replica_is_caught_up_leader(n) || !cluster_can_serve_reads(n) || n->state.stopping ||
        !n->machine.regions)
        return;
    struct region_key_placement place = region_get_key_placement(n->machine.regions, HOME_KEY);
    struct kv_range_result all = rollout_list_local_flag_overrides(n->machine.kv, 0, &n->turn);
    struct kill_switch_check check = { .kv = n->machine.kv,
                                       .arena = &n->turn,
                                       .era = regions_get_key_version_range_index(
                                           n->machine.regions, HOME_KEY) };
    for (size_t i = 0; i < all.n && home_is_back(n, place); i++) {
        const struct kv_version *v = all.items[i];
        struct span key =
            arena_copy(&n->turn, rollout_override_key_to_flag_key(kv_key(v), &buffer));
        if (!key.len || !copy_is_newer(n, place, v))
            continue;
        if (is_obsolete(n, &check, v, key))
            end_override(n, v, key);
        else
            deliver(n, v, key, place.may == REGION_WRITABLE ? SPAN_NONE : place.home);
    }
}

void flag_overrides_close(struct node *n)
{
    struct federation *f = n->state.federation;
    while (f->deliveries.n)
        forget_delivery(n, 0);
    VEC_CLOSE(&f->deliveries, &n->alloc);
}
