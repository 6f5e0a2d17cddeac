/* The room for drafts. Only unfinished ones count towards the limit. Published and rejected drafts
 * are deleted when there are too many, or they are too old. */
#include "base/check.h"
#include "core/config/change/draft_int.h"
#include "core/config/change/share.h"
#include "core/config/restore/emergency.h"

static bool is_done(const struct kv_version *v, struct arena *arena)
{
    struct jdoc *doc;
    struct jdoc_fault fault;
    if (jdoc_read(kv_value(v), arena, &doc, &fault) != ERR_OK || doc->type != JDOC_OBJECT)
        return false;
    const struct jdoc *state = jdoc_member(doc, SPAN("state"));
    return jdoc_is(state, JDOC_STRING) &&
           (span_equal(state->text, draft_state_name(DRAFT_PUBLISHED)) ||
            span_equal(state->text, draft_state_name(DRAFT_REJECTED)));
}

/* Deletes the draft with its comments, if its state has not changed meanwhile. */
static void remove_txn(const struct kv_version *state, struct arena *arena, struct request *out)
{
    int64_t id = draft_id_of_state_key(kv_key(state));
    struct kv_compare *same = ARENA_NEW(arena, struct kv_compare);
    struct kv_op *all = ARENA_NEW(arena, struct kv_op);
    *same = mod_revision_equals(arena_copy(arena, kv_key(state)), state->mod_revision);
    all->type = KV_OP_DELETE;
    all->del.key = draft_key(arena, id, "");
    all->del.range_end = draft_key(arena, id, "0"); /* '0' sorts right after '/' */
    *out = (struct request){ .type = REQUEST_TXN };
    out->txn = (struct kv_txn){ .compares = same, .success = all, .n_compares = 1, .n_success = 1 };
}

static struct kv_range_result list_keys(const struct kv *kv, enum keys_prefix_id keys,
                                        struct arena *arena)
{
    struct kv_range range = { .key = keys_prefix(keys),
                              .range_end = keys_prefix_end(keys),
                              .limit = 2 * DRAFT_STORED_KEYS_MAX };
    struct kv_range_result found;
    enum err e = kv_range(kv, &range, arena, &found);
    CHECK(e == ERR_OK);
    return found;
}

/* The keys of one finished draft. Its state is the last of them. */
struct finished {
    size_t first, last;
};

/* Lists the finished drafts among the keys, oldest proposal first, and returns their number. */
static size_t find_finished(const struct kv_range_result *all, struct arena *arena,
                            struct finished **out)
{
    size_t n = 0;
    *out = ARENA_ARRAY(arena, struct finished, all->n + 1);
    for (size_t i = 0; i < all->n; i++) {
        struct span key = kv_key(all->items[i]);
        if (!draft_id_of_state_key(key) || !is_done(all->items[i], arena))
            continue;
        size_t first = i;
        key.len -= sizeof("/state") - 1;
        while (first && span_starts(kv_key(all->items[first - 1]), key))
            first--;
        (*out)[n++] = (struct finished){ first, i };
    }
    return n;
}

const char *draft_explain_lack_of_room(const struct kv *kv, struct span user, struct arena *arena)
{
    if (kv_count(kv, keys_prefix(KEYS_DRAFT), keys_prefix_end(KEYS_DRAFT)) < DRAFT_KEYS_MAX / 2)
        return NULL;
    struct kv_range_result all = list_keys(kv, KEYS_DRAFT, arena);
    struct finished *done;
    size_t n_done = find_finished(&all, arena, &done), own = 0, own_open = 0, open = 0;
    for (size_t i = 0, k = 0; i < all.n; i++) {
        k += k < n_done && i > done[k].last;
        bool is_open = k == n_done || i < done[k].first;
        bool is_own = user.len && span_equal(kv_author(kv, all.items[i]), user);
        open += is_open;
        own += is_own;
        own_open += is_own && is_open;
    }
    if (open >= DRAFT_KEYS_MAX)
        return err_native_text(ERR_DRAFTS);
    if (user_has_reached_fair_share(own_open, open, DRAFT_KEYS_MAX))
        return "the remaining room for drafts and comments is kept for other users: publish, "
               "reject or delete some of your drafts";
    return user_has_reached_fair_share(own, all.n, DRAFT_STORED_KEYS_MAX)
               ? "old drafts are still being removed: try again in a minute"
               : NULL;
}

/* Returns the time since which a draft that is still scheduled follows other drafts. */
static int64_t find_followed_since_ms(const struct kv *kv, struct arena *arena)
{
    struct kv_range_result due = list_keys(kv, KEYS_DRAFT_DUE, arena);
    int64_t oldest_ms = INT64_MAX, at_ms, id;
    for (size_t i = 0; i < due.n; i++) {
        const struct kv_version *v = draft_parse_schedule_key(kv_key(due.items[i]), &at_ms, &id)
                                         ? kv_get(kv, draft_key(arena, id, "/state"), 0)
                                         : NULL;
        struct jdoc *state;
        struct jdoc_fault fault;
        if (!v || jdoc_read(kv_value(v), arena, &state, &fault) != ERR_OK)
            continue;
        int64_t since_ms = jdoc_get_uint(state, "since_ms", kv_updated_ms(v));
        oldest_ms = since_ms < oldest_ms ? since_ms : oldest_ms;
    }
    return oldest_ms;
}

size_t draft_build_retention_txns(const struct kv *kv, int64_t before_ms, size_t keep,
                                  struct arena *arena, struct request *out, size_t max)
{
    struct kv_range_result all = list_keys(kv, KEYS_DRAFT, arena);
    struct finished *done;
    size_t n_done = find_finished(&all, arena, &done), n = 0, keys = 0;
    int64_t followed_since_ms = find_followed_since_ms(kv, arena);
    for (size_t i = 0; i < n_done; i++)
        keys += done[i].last - done[i].first + 1;
    for (size_t i = 0; i < n_done && n < max; i++) {
        const struct kv_version *state = all.items[done[i].last];
        /* A later schedule needs this draft to tell its writes from conflicts. It gives way only if
         * such drafts fill the room by themselves. */
        bool is_followed = draft_was_published_on_schedule(state) &&
                           kv_updated_ms(state) >= followed_since_ms &&
                           keys <= DRAFT_KEYS_MAX + DRAFT_KEYS_MAX / 2;
        bool is_unreviewed = emergency_is_unreviewed(kv, emergency_project_of(state, arena),
                                                     draft_id_of_state_key(kv_key(state)), arena);
        if (is_followed || is_unreviewed ||
            (n_done - i <= keep && keys <= DRAFT_KEYS_MAX && kv_updated_ms(state) >= before_ms))
            continue;
        remove_txn(state, arena, &out[n++]);
        keys -= done[i].last - done[i].first + 1;
    }
    return n;
}
