/* Drafts that exceed one transaction, and are published as a batch.
 *
 * While the batch runs, the draft's state is "rolling" and names the batch. Every transaction that
 * changes the batch's state changes the draft's too.
 *
 * Clients with raw access can write the keys of a batch, so they grant nothing. Before the leader
 * writes a step, it compares the pending steps with the draft, and counts the approvals itself. */
#include "base/format.h"
#include "core/config/change/draft_conflicts.h"
#include "core/config/guard/impact.h"

#define NOT_THE_DRAFT "its changes are not those of a draft that is being published"

/* ---- proposing and publishing ---- */

bool draft_is_too_large(const struct change_set *c, struct change_outcome *out)
{
    size_t bytes = 0, schemas = 0;
    for (const struct change *x = c->items; x < c->items + c->n; x++) {
        bytes += x->key.len + x->value.len;
        schemas += !impact_analysis_applies_to_key(x->key);
    }
    change_outcome_set_error(
        out, ERR_CHANGES,
        schemas ? "a draft that needs a batch cannot change a schema: propose that first"
                : DRAFT_LIMIT_MESSAGE);
    return schemas || c->n > DRAFT_CHANGES_MAX || bytes > DRAFT_BYTES_MAX;
}

void draft_continue_in_steps(struct change_set *c, struct arena *arena, struct change_outcome *out)
{
    /* The changes can point into the stored draft, which may be gone by the next step. */
    for (struct change *x = c->items; x < c->items + c->n; x++)
        x->value = arena_copy(arena, x->value);
    c->log = arena_copy(arena, c->log);
    c->environment = arena_copy(arena, c->environment);
    *out = (struct change_outcome){ .kind = OUTCOME_LARGE, .version = -1, .set = c };
}

bool draft_plan_is_outdated(const struct change_set *c, const struct kv *kv, int64_t revision)
{
    for (const struct change *x = c->items; x < c->items + c->n; x++) {
        const struct kv_version *now = kv_get(kv, x->key, 0);
        if (now ? now->mod_revision > revision : x->there)
            return true;
    }
    return !kv_compares_hold(kv,
                             &(struct kv_txn){ .compares = c->guards, .n_compares = c->n_guards });
}

/* ---- the draft's state ---- */

static void append(struct kv_txn *txn, const struct kv_compare *compares, size_t n,
                   const struct kv_op *op, struct arena *arena)
{
    struct kv_compare *all = ARENA_ARRAY(arena, struct kv_compare, txn->n_compares + n);
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, txn->n_success + 1);
    txn->compares = memcpy(all, txn->compares, txn->n_compares * sizeof(*all));
    memcpy(all + txn->n_compares, compares, n * sizeof(*all));
    txn->n_compares += n;
    txn->success = memcpy(ops, txn->success, txn->n_success * sizeof(*ops));
    if (op)
        ops[txn->n_success++] = *op;
}

bool draft_follow_batch(const struct batch *b, const struct change_set *start, const struct kv *kv,
                        struct arena *arena, struct kv_txn *txn)
{
    struct span key = draft_key(arena, b->draft, "/state");
    const struct kv_version *old = kv_get(kv, key, 0);
    struct kv_compare same = mod_revision_equals(key, old ? old->mod_revision : 0);
    struct jdoc_fault fault;
    struct jdoc *state;
    if (!b->draft)
        return true;
    if (!start && !(old && jdoc_read(kv_value(old), arena, &state, &fault) == ERR_OK &&
                    state->type == JDOC_OBJECT && jdoc_get_uint(state, "batch", 0) == b->id))
        return false;
    struct span name = draft_state_name(b->state == BATCH_DONE      ? DRAFT_PUBLISHED
                                        : b->state == BATCH_STOPPED ? DRAFT_FAILED
                                                                    : DRAFT_ROLLING);
    struct kv_op put = { .type = KV_OP_PUT, .put = { .key = key, .type = KV_JSON } };
    put.put.value = arena_format_span(arena, "{\"state\":\"%.*s\",\"batch\":%lld}", SPAN_ARG(name),
                                      (long long)b->id);
    append(txn, start ? start->guards : &same, start ? start->n_guards : 1, &put, arena);
    return true;
}

void draft_refresh_state_from_its_batch(const struct kv *kv, struct draft *d, struct arena *arena)
{
    struct batch b;
    if (d->batch && d->state == DRAFT_ROLLING &&
        !(batch_load_metadata_by_id(kv, d->batch, arena, &b) && b.state == BATCH_RUNNING))
        d->state = DRAFT_FAILED;
    /* The batch's own reason can name values that only a publisher may read. */
    if (d->batch && d->state == DRAFT_FAILED)
        d->why = arena_format_span(arena,
                                   "batch %lld has stopped: see confman batch show %lld, and "
                                   "resume or undo it",
                                   (long long)d->batch, (long long)d->batch);
}

/* ---- the leader's checks ---- */

struct comparison {
    const struct kv *kv;
    struct draft draft;
    struct change_set changes; /* sorted; each item's `version` is its index in the draft */
    size_t at;
    int64_t created; /* the revision at which the batch was created */
    bool started;    /* a key of the draft was written after that */
};

bool change_is_applied(const struct change *x, const struct kv *kv)
{
    const struct kv_version *now = kv_get(kv, x->key, 0);
    return now ? !x->deletes && now->type == x->type && span_equal(kv_value(now), x->value)
               : x->deletes;
}

/* True if a change needs no pending step, because its key has the value, or was written while the
 * batch existed. */
static bool is_settled(struct comparison *m, const struct change *x)
{
    struct kv_cursor cursor = { .revision = m->created + 1 };
    struct kv_change change;
    bool written = draft_base_key_was_modified(&m->draft, (size_t)x->version, m->kv, x);
    if (m->created >= kv_compact_revision(m->kv))
        written = kv_history_key(m->kv, x->key, &cursor, &change, 1) > 0;
    m->started = m->started || written;
    return written || change_is_applied(x, m->kv);
}

/* Advances to the draft's change of the same key as `pending`, or to the end if that is NULL.
 * Returns why the batch must stop, or NULL. */
static const char *match(struct comparison *m, const struct change *pending, struct arena *arena)
{
    const struct change *x = m->changes.items + m->at, *end = m->changes.items + m->changes.n;
    for (; x < end && (!pending || span_compare(x->key, pending->key) < 0); x++)
        if (!is_settled(m, x))
            return NOT_THE_DRAFT;
    if (!pending)
        return NULL;
    if (x == end || !span_equal(x->key, pending->key) || x->deletes != pending->deletes ||
        (!x->deletes && (x->type != pending->type || !span_equal(x->value, pending->value))))
        return NOT_THE_DRAFT;
    m->at = (size_t)(x - m->changes.items) + 1;
    if (!draft_base_key_was_modified(&m->draft, (size_t)x->version, m->kv, x))
        return NULL;
    return draft_explain_changed_key(x->key, arena);
}

static const char *match_steps(struct comparison *m, const struct batch *b, struct arena *arena)
{
    const struct kv_version **steps =
        ARENA_ARRAY(arena, const struct kv_version *, m->changes.n + 1);
    size_t n = batch_list_pending_steps(m->kv, b->id, SPAN_NONE, m->changes.n + 1, arena, steps);
    struct change items[CHANGES_MAX];
    const char *why = NULL;
    for (size_t i = 0; i < n && !why; i++) {
        size_t count = batch_read_step(steps[i], items);
        why = count ? NULL : NOT_THE_DRAFT;
        for (size_t k = 0; k < count && !why; k++)
            why = match(m, &items[k], arena);
    }
    return why ? why : match(m, NULL, arena);
}

const char *draft_check_batch(struct draft_permit *permit, const struct config_callbacks *author,
                              const struct batch *b, const struct kv *kv, struct arena *arena)
{
    const struct draft_event *given[DRAFT_EVENTS_MAX];
    struct comparison m = { .kv = kv,
                            .changes = { .world = author },
                            .created = kv_create_revision(b->head) };
    struct change_set *c = &m.changes;
    struct draft *d = &m.draft;
    if (!draft_find(kv, b->draft, arena, d) || d->batch != b->id || d->state != DRAFT_ROLLING ||
        !span_equal(d->log, b->log))
        return NOT_THE_DRAFT;
    draft_parse_changes(c, d, arena);
    for (size_t i = 0; i < c->n; i++)
        c->items[i].version = (int64_t)i;
    change_set_sort_by_key(c, arena);
    const char *why = c->n_faults ? NOT_THE_DRAFT : match_steps(&m, b, arena);
    if (why || !permit)
        return why;
    /* The batch's own writes would outdate the approvals. From then on, batch_validate_step looks
     * for changed dependencies. */
    if (m.started)
        d->state = DRAFT_PUBLISHED;
    draft_load_events(kv, d, arena);
    struct draft_required_approvals needed = draft_required_approvals(c, kv, arena);
    int64_t count = (int64_t)draft_collect_approvals(c, kv, d, needed.author_too, given, arena);
    if (count < needed.approvals || !draft_author_may_propose(c, d, &needed, kv, arena))
        return "its draft lacks valid approvals";
    *permit = (struct draft_permit){ kv_revision(kv), count };
    return NULL;
}

/* True if nothing that draft_check_batch has read for this step was written after `revision`. */
static bool permit_holds(int64_t revision, const struct batch *b, const struct kv_version *step,
                         const struct change_set *c, const struct kv *kv, struct arena *arena)
{
    const struct kv_version *read[] = { step, b->head,
                                        kv_get(kv, draft_key(arena, b->draft, ""), 0),
                                        kv_get(kv, draft_key(arena, b->draft, "/state"), 0) };
    struct kv_compare guards = config_prefix_unchanged(kv, KEYS_GUARD);
    guards.number = revision + 1;
    for (size_t i = 0; i < sizeof(read) / sizeof(read[0]); i++)
        if (!read[i] || read[i]->mod_revision > revision)
            return false;
    for (const struct change *x = c->items; x < c->items + c->n; x++)
        if (x->before ? x->before->mod_revision > revision
                      : !batch_key_value_is_same_as_at_revision(kv, x->key, revision))
            return false;
    return kv_compares_hold(kv, &(struct kv_txn){ .compares = &guards, .n_compares = 1 });
}

const char *batch_permit_step(struct draft_permit *permit, const struct config_callbacks *author,
                              const struct batch *b, const struct kv_version *step,
                              const struct kv *kv, struct arena *arena, struct kv_txn *txn)
{
    struct change items[CHANGES_MAX];
    struct kv_compare compares[CHANGES_MAX];
    struct change_set c = { .world = author, .items = items, .n = batch_read_step(step, items) };
    const char *why = NULL;
    size_t n = 0;
    for (struct change *x = items; x < items + c.n; x++) {
        x->before = kv_get(kv, x->key, 0);
        if (b->draft || span_starts(x->key, keys_prefix(KEYS_FLAG)))
            compares[n++] = mod_revision_equals(x->key, x->before ? x->before->mod_revision : 0);
    }
    append(txn, compares, n, NULL, arena);
    if (b->draft && draft_authorize_publish(&c) != ERR_OK)
        return "its publisher may no longer publish these changes";
    if (b->draft && !permit_holds(permit->revision, b, step, &c, kv, arena))
        why = draft_check_batch(permit, author, b, kv, arena);
    return why ? why : batch_find_kill_switch(&c, b, kv, arena);
}
