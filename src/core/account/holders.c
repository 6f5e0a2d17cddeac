/* Finds the users who have seen the keys of a service account. */
#include "base/text.h"
#include "core/account/account.h"
#include "core/journal/journal.h"
#include "core/kv/kv.h"

enum {
    VERSIONS_MAX = 64,   /* of an account's record, that are searched for a key's creation */
    SAME_WRITE_MS = 500, /* A key's time is taken just before that of the write that stores it. */
};

void account_add_holder(struct auth_names *list, struct span name, struct arena *arena)
{
    if (!name.len || span_list_contains(list->items, list->n, name))
        return;
    struct span *items = ARENA_ARRAY(arena, struct span, list->n + 1);
    for (size_t i = 0; i < list->n; i++)
        items[i] = list->items[i];
    items[list->n++] = arena_copy(arena, name);
    list->items = items;
}

/* Returns the oldest kept version of the record that has the key. */
static const struct kv_version *first_with_key(const struct kv *kv, const struct kv_version *record,
                                               const struct account_key *key)
{
    const struct kv_version *versions[VERSIONS_MAX];
    size_t n = kv_versions(kv, kv_key(record), record->mod_revision, versions, VERSIONS_MAX);
    for (size_t i = 0; i < n && span_contains(kv_value(versions[i]), span_of(key->id, ACCOUNT_ID));
         i++)
        record = versions[i];
    return record;
}

static struct span creator_of(const struct journal *journal, struct span user)
{
    for (size_t i = journal ? journal_count(journal) : 0; i-- > 0;) {
        struct journal_entry line = journal_get_entry(journal, i);
        if (line.what == JOURNAL_USER_ADD && span_equal(line.name, user))
            return line.who;
    }
    return SPAN_NONE;
}

/* The author of the write that added a key has seen it. If that write has been compacted, the
 * author of the next one stands in, together with the user who created the account. */
void account_recover_holders(const struct kv *kv, const struct journal *journal,
                             const struct kv_version *record, struct arena *arena,
                             struct account *a)
{
    struct span name = span_from(kv_key(record), SPAN(ACCOUNT_ROOT).len);
    for (struct account_key *k = a->keys; k < a->keys + a->n; k++) {
        if (k->holders.items)
            continue;
        const struct kv_version *first = first_with_key(kv, record, k);
        k->holders.items = ARENA_NEW(arena, struct span);
        account_add_holder(&k->holders, kv_author(kv, first), arena);
        if (kv_updated_ms(first) - k->created_ms > SAME_WRITE_MS)
            account_add_holder(&k->holders, creator_of(journal, account_user(name, arena)), arena);
    }
}

void account_add_holders(const struct kv *kv, const struct journal *journal, struct span user,
                         int64_t revision, int64_t at_ms, struct arena *arena,
                         struct auth_names *out)
{
    struct span prefix = SPAN(ACCOUNT_USER_PREFIX);
    struct account a;
    if (!span_starts(user, prefix))
        return;
    const struct kv_version *record = kv_get(kv, account_place(span_from(user, prefix.len), arena),
                                             revision < kv_compact_revision(kv) ? 0 : revision);
    if (!record || account_read(kv_value(record), arena, &a) != ERR_OK)
        return;
    account_recover_holders(kv, journal, record, arena, &a);
    for (const struct account_key *k = a.keys; k < a.keys + a.n; k++)
        for (size_t i = 0; i < k->holders.n && (!k->expires_ms || k->expires_ms > at_ms); i++)
            account_add_holder(out, k->holders.items[i], arena);
}
