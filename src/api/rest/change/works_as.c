/* Tells a caller whose direct write is refused in which way the change would work. */
#include "api/rest/change/change.h"
#include "api/rest/change/rollout.h"
#include "api/rest/change/transaction.h"
#include "core/flagset/segment.h"

/* Copies the changes of the refused request, with their current versions. Returns false if there
 * are none that a draft could hold, or if the caller may not read and propose them all. */
static bool copy_changes(const struct rest_call *call, const struct kv *kv, struct arena *arena,
                         struct change_set *c)
{
    const struct change_set *set = call->rollout ? call->rollout->start.set : call->change;
    const struct kv_op *op = call->request.type == REQUEST_TXN && call->request.txn.n_success
                                 ? call->request.txn.success
                                 : NULL;
    struct change one = { .deletes = op && op->type == KV_OP_DELETE };
    *c = set ? *set : (struct change_set){ .items = &one };
    if (!set && op && (call->route == ROUTE_CONFIG || call->route == ROUTE_FLAG)) {
        c->n = one.deletes || op->type == KV_OP_PUT;
        one = one.deletes
                  ? (struct change){ .key = op->del.key, .deletes = true }
                  : (struct change){ op->put.key, .value = op->put.value, .type = op->put.type };
    }
    if (!c->n || c->n > DRAFT_CHANGES_MAX || c->services || c->n_faults ||
        (call->flag_switch && !c->txn.n_success))
        return false;
    c->world = call->world;
    c->items = memcpy(ARENA_ARRAY(arena, struct change, c->n), c->items, c->n * sizeof(one));
    for (struct change *x = c->items; x < c->items + c->n; x++) {
        x->before = kv_get(kv, x->key, 0);
        x->there = x->before != NULL;
        if (!config_caller_may_read(c->world, x->key))
            return false;
    }
    return draft_check_permission_to_propose(c, SPAN_NONE) == ERR_OK;
}

/* Returns the error that the changes would get even as a draft. It does not validate more changes
 * than fit in one transaction, because that takes several steps. */
static enum err find_obstacle(const struct rest_call *call, const struct change_set *c,
                              const struct kv *kv, struct arena *arena,
                              struct config_errors *faults)
{
    struct config_write_options consent = call->consent;
    const char *why = change_check_rollback(call, c, arena);
    if (why) {
        config_error_add(faults, &(struct config_error){ .message = span_text(why) }, arena);
        return ERR_ROLLOUT_UNDER_WAY;
    }
    if (c->draft || change_set_exceeds_one_txn(c))
        return ERR_OK;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, 2 * c->n);
    struct kv_txn txn = { .success = ops };
    for (size_t i = 0; i < c->n; i++)
        txn.n_success += change_append_kv_ops(c, &c->items[i], arena, ops + txn.n_success);
    consent.as_draft = true;
    consent.accepted = consent.restores_all = false;
    return config_validate_txn(c->world, &consent, kv, &txn, arena, NULL, faults);
}

static const char *find_way(const struct rest_call *call, const struct change_set *c, enum err e,
                            const struct kv *kv, struct arena *arena)
{
    bool writable = true, rolls = !call->rollout && !change_set_exceeds_one_txn(c);
    for (const struct change *x = c->items; x < c->items + c->n; x++) {
        struct request r = { .type = REQUEST_PUT, .put.key = x->key };
        if (x->deletes)
            r = (struct request){ .type = REQUEST_DELETE, .del.key = x->key };
        writable = writable && config_authorize(c->world, &r) == ERR_OK;
        rolls = rolls && (span_starts(x->key, keys_prefix(KEYS_CONFIG)) ||
                          (span_starts(x->key, keys_prefix(KEYS_FLAG)) && x->there && !x->deletes &&
                           !segment_is_key(x->key)));
    }
    if (e == ERR_GIT_ONLY)
        return NULL;
    if (e == ERR_GUARD_ROLLOUT && !rolls)
        return NULL;
    if (c->draft)
        return e == ERR_GUARD_ROLLOUT && c->draft->verb == DRAFT_PUBLISH ? "rollout" : NULL;
    if (e == ERR_GUARD_ROLLOUT && !draft_required_approvals(c, kv, arena).approvals)
        return "rollout";
    /* If a caller who may write is denied, a draft would be denied for the same reason. */
    return e == ERR_PERMISSION_DENIED && writable ? NULL : "draft";
}

/* The draft of a rollback takes no secrets, but its preview still shows what differs. */
static bool is_rollback_with_secrets(const struct change_set *c)
{
    return c->secrets && c->project;
}

static bool is_about_review(enum err e)
{
    return e == ERR_GUARD_APPROVALS || e == ERR_GUARD_ROLLOUT || e == ERR_PERMISSION_DENIED ||
           e == ERR_GIT_ONLY;
}

static const struct http_answer *offer_emergency(const struct http_answer *a, struct arena *arena)
{
    struct http_answer *out = memcpy(ARENA_NEW(arena, struct http_answer), a, sizeof(*a));
    out->body = ARENA_JOIN(arena, span_of(a->body.data, a->body.len - 1),
                           SPAN(",\"works_in_emergency\":true}"));
    return out;
}

const struct http_answer *rest_add_works_as(const struct rest_call *call, const struct kv *kv,
                                            const struct http_answer *a, bool dry_run,
                                            struct arena *arena)
{
    enum err e = a->problem;
    struct change_set c;
    if (!is_about_review(e) || !call->world || !a->body.len || !copy_changes(call, kv, arena, &c))
        return a;
    if (emergency_would_work(call, &c, kv, arena))
        a = offer_emergency(a, arena);
    const char *way = c.as || c.secrets ? NULL : find_way(call, &c, e, kv, arena);
    if (!way && !(dry_run && is_rollback_with_secrets(&c) && e != ERR_PERMISSION_DENIED))
        return a;
    struct http_answer *out = memcpy(ARENA_NEW(arena, struct http_answer), a, sizeof(*a));
    struct config_errors *faults = ARENA_NEW(arena, struct config_errors);
    enum err obstacle = way ? find_obstacle(call, &c, kv, arena, faults) : ERR_OK;
    if (obstacle && e == ERR_PERMISSION_DENIED) /* A guard's refusal lists the faults already. */
        faults_answer(e, "permission denied, and a draft would fail too", faults, arena, out);
    struct buf b;
    struct jsonw w = { .out = &b, .comma = true };
    buf_open(&b, arena->alloc);
    buf_put(&b, out->body.data, out->body.len - 1); /* without the closing brace */
    jsonw_put_string_if_set(&w, obstacle ? "obstacle" : "works_as",
                            obstacle ? err_code(obstacle) : way);
    if (dry_run) {
        if (!span_contains(out->body, SPAN("\"reaches")))
            change_set_write_impact_json(&w, &c, kv, arena);
        jsonw_put_number(&w, "changed", (int64_t)c.n);
        change_write(&w, &c, kv, arena);
    }
    buf_u8(&b, '}');
    out->body = arena_take(arena, &b);
    return out;
}
