/* Ends the batches of release 0.4 (core/config/change/batch.h). The changes that one has not
 * written become drafts of its author, who decides whether they are still wanted. Only the batch's
 * description stays, which says what became of it. */
#include "api/rest/change/transaction.h"
#include "base/format.h"
#include "core/config/change/batch.h"
#include "core/config/change/flag_write.h"
#include "node/config/config.h"
#include "node/host/host.h"
#include "node/migration/migration_int.h"

enum { REST_BYTES_MAX = 4 << 20 }; /* of one draft, which is built in one loop iteration */

struct ending {
    struct change_author author;
    const struct kv *kv;
    struct txn *t;
    struct batch *b;
};

/* Release 0.4 ignored a step that somebody other than the batch's author had stored. */
static void read_steps(const struct ending *x, const struct kv_version **steps, size_t n,
                       struct change_set *c)
{
    for (size_t i = 0; i < n; i++)
        if (span_equal(kv_author(x->kv, steps[i]), x->author.author))
            batch_read_step(steps[i], c, x->t->arena);
}

/* Makes one draft of the steps. Returns false if they do not fit, or are damaged. */
static bool propose(struct ending *x, const struct kv_version **steps, size_t n)
{
    struct arena *arena = x->t->arena;
    struct batch *b = x->b;
    struct config_callbacks world = config_callbacks_as_author(&x->author);
    struct draft_request draft = { .verb = DRAFT_PROPOSE };
    struct change_set c = { .world = &world,
                            .consent = &(struct config_write_options){ .as_draft = true },
                            .draft = &draft,
                            .log = b->log,
                            .environment = environment_name_is_valid(b->environment)
                                               ? b->environment
                                               : SPAN("default") };
    struct jdoc *list;
    size_t kept = 0, bytes = 0;
    change_set_init(&c, arena);
    read_steps(x, steps, n, &c);
    change_set_check_versions(&c, x->kv, arena);
    size_t left = c.n;
    for (struct change *item = c.items; item < c.items + left; item++) {
        if (!flag_complete_implied(&c, x->kv, item, arena))
            continue;
        bytes += item->key.len + item->value.len;
        c.items[kept++] = *item;
    }
    c.n = kept;
    if (c.n > DRAFT_CHANGES_MAX || bytes > REST_BYTES_MAX ||
        change_list_items(&c, false, arena, &list) != ERR_OK)
        return false;
    c.list = list;
    draft.title =
        b->draft
            ? arena_format_span(arena, "The unpublished rest of draft %lld", (long long)b->draft)
            : arena_format_span(arena, "The unwritten rest of batch %lld", (long long)b->id);
    int64_t id = c.n ? draft_add_unchecked(&c, x->kv, arena) : 0;
    if (c.n_faults)
        return false;
    b->left += (int64_t)left;
    if (!id)
        return true;
    txn_require_mod_revision(x->t, c.ops->put.key, 0);
    x->t->ops[x->t->n_ops++] = *c.ops;
    b->rest = arena_format_span(arena, "%.*s%s%lld", SPAN_ARG(b->rest), b->rest.len ? ", " : "",
                                (long long)id);
    return true;
}

/* Returns the number of steps that it has dealt with. */
static size_t propose_first_steps(struct ending *x, const struct kv_version **steps, size_t n)
{
    size_t count = 0, bytes = 0;
    for (struct change_set c = { 0 }; count < n; count++) {
        read_steps(x, steps + count, 1, &c);
        bytes += kv_value(steps[count]).len;
        if (count && (c.n > DRAFT_CHANGES_MAX || bytes > REST_BYTES_MAX))
            break;
    }
    while (!propose(x, steps, count)) {
        if (count == 1) {
            x->b->why = SPAN("some of its stored changes were damaged");
            x->b->left++;
            break;
        }
        count /= 2;
    }
    return count;
}

/* Updates the batch's description. */
static void put_head(const struct ending *x)
{
    struct buf patch, head;
    struct jsonw w;
    buf_open(&patch, x->t->arena->alloc);
    buf_open(&head, x->t->arena->alloc);
    jsonw_open(&w, &patch);
    jsonw_object(&w);
    jsonw_put_text(&w, "state", batch_state_name(x->b->state));
    jsonw_put_number(&w, "left", x->b->left);
    jsonw_put_text_if_set(&w, "why", x->b->why);
    jsonw_put_text_if_set(&w, "rest", x->b->rest);
    jsonw_object_end(&w);
    bool is_merged = jsonr_merge(kv_value(x->b->head), buf_all(&patch), &head) == ERR_OK;
    txn_put(x->t, kv_key(x->b->head), is_merged ? &head : &patch);
    buf_close(is_merged ? &patch : &head);
}

/* The batch's own reason can name values that only a publisher may read, so the draft lacks it. */
static void end_draft(const struct ending *x)
{
    struct arena *arena = x->t->arena;
    struct batch told = { .why = SPAN("release 0.4 did not finish publishing it"),
                          .rest = x->b->rest };
    bool is_done = x->b->state == BATCH_DONE;
    struct span key = draft_key(arena, x->b->draft, "/state");
    struct buf state;
    struct jsonw w;
    buf_open(&state, arena->alloc);
    jsonw_open(&w, &state);
    jsonw_object(&w);
    jsonw_put_text(&w, "state", draft_state_name(is_done ? DRAFT_PUBLISHED : DRAFT_FAILED));
    jsonw_put_number(&w, "batch", x->b->id);
    jsonw_put_text_if_set(&w, "why", is_done ? SPAN_NONE : batch_explain(&told, arena));
    jsonw_object_end(&w);
    txn_require_unchanged(x->t, x->kv, key);
    txn_put(x->t, key, &state);
}

/* Returns false if the batch has more steps than one draft takes. */
static bool end_unfinished(struct ending *x)
{
    struct batch *b = x->b;
    struct kv_range_result steps = batch_pending_steps(x->kv, b->id, x->t->arena);
    struct draft d;
    /* If its draft was edited, rejected or deleted since, nobody wants the rest. */
    bool is_wanted =
        !b->draft || (draft_find(x->kv, b->draft, x->t->arena, &d) && d.batch == b->id);
    size_t count = is_wanted && steps.n ? propose_first_steps(x, steps.items, steps.n) : steps.n;
    if (!is_wanted)
        b->left = batch_changes_remaining(x->kv, b, x->t->arena);
    if (count < steps.n) {
        txn_delete(x->t, kv_key(steps.items[0]), kv_key(steps.items[count]));
    } else {
        b->state = b->state == BATCH_RUNNING && !b->left ? BATCH_DONE : BATCH_STOPPED;
        if (b->state == BATCH_STOPPED && !b->why.len)
            b->why = SPAN("the upgrade interrupted it");
        if (b->draft && is_wanted)
            end_draft(x);
    }
    put_head(x);
    return count == steps.n;
}

static bool has_steps(const struct kv *kv, enum batch_key_kind kind, int64_t id,
                      struct arena *arena)
{
    struct kv_range r = batch_key_range(kind, id, arena);
    return kv_has_keys(kv, r.key, r.range_end);
}

bool migrate_batches(struct node *n, struct txn *t, struct span *author)
{
    const struct kv *kv = n->machine.kv;
    struct batch *all = ARENA_ARRAY(t->arena, struct batch, BATCHES_STORED_MAX);
    for (size_t i = batch_list(kv, t->arena, all); i--;) {
        struct batch *b = &all[i];
        struct ending x = { { n, kv_author(kv, b->head) }, kv, t, b };
        bool is_unfinished = b->state == BATCH_RUNNING || b->state == BATCH_STOPPED;
        if (b->state >= BATCH_DONE && !has_steps(kv, BATCH_OPEN, b->id, t->arena) &&
            !has_steps(kv, BATCH_DONE_KEYS, b->id, t->arena))
            continue;
        txn_require_unchanged(t, kv, kv_key(b->head));
        if (is_unfinished)
            *author = x.author.author;
        if (is_unfinished && !end_unfinished(&x))
            return true;
        for (enum batch_key_kind k = b->state == BATCH_STORING ? BATCH_HEAD : BATCH_OPEN;
             k <= BATCH_DONE_KEYS; k++) {
            struct kv_range r = batch_key_range(k, b->id, t->arena);
            txn_delete(t, r.key, r.range_end);
        }
        return true;
    }
    return false;
}
