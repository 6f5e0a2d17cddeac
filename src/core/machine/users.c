/* Writes the keys that make the deletion of a user final. A user who has left nothing behind causes
 * no write, so that the store's revision stays as it does in etcd. */
#include "core/machine/users.h"
#include "base/check.h"
#include "base/format.h"
#include "core/account/account.h"
#include "core/bearer/bearer.h"
#include "core/keys/keys.h"

static struct kv_range_result keys_below(const struct kv *kv, enum keys_prefix_id prefix,
                                         struct arena *arena)
{
    struct kv_range all = { .key = keys_prefix(prefix), .range_end = keys_prefix_end(prefix) };
    struct kv_range_result found;
    enum err e = kv_range(kv, &all, arena, &found);
    CHECK(e == ERR_OK);
    return found;
}

/* True if the user may have approved or scheduled a draft, or approved a rollout's wave. */
static bool may_have_consented(const struct kv *kv, struct span user, struct arena *arena)
{
    struct kv_range_result drafts = keys_below(kv, KEYS_DRAFT, arena);
    struct kv_range_result rollouts = keys_below(kv, KEYS_ROLLOUT_STATE, arena);
    bool found = false;
    for (size_t i = 0; i < drafts.n && !found; i++)
        found = span_equal(kv_author(kv, drafts.items[i]), user);
    for (size_t i = 0; i < rollouts.n && !found; i++)
        found = span_contains(kv_value(rollouts.items[i]), user);
    return found;
}

static void delete_key(struct kv *kv, struct span key, struct arena *arena)
{
    struct kv_delete_result gone;
    enum err e = kv_delete(kv, &(struct kv_delete){ .key = key }, arena, &gone);
    CHECK(e == ERR_OK);
}

static void put_disabled_record(struct kv *kv, struct span user, bool disables, int64_t now_ms,
                                struct arena *arena)
{
    struct disabled_user d = disabled_user_load(kv, user);
    struct kv_put_result unused;
    struct buf value;
    d.disabled = d.disabled || disables;
    d.disabled_ms = now_ms > d.disabled_ms ? now_ms : d.disabled_ms + 1;
    buf_open(&value, arena->alloc);
    disabled_user_write(d, &value);
    struct kv_put put = { .key = ARENA_JOIN(arena, keys_prefix(KEYS_DISABLED), user),
                          .value = arena_take(arena, &value) };
    enum err e = kv_put(kv, &put, &unused);
    CHECK(e == ERR_OK);
}

void machine_end_user(struct machine *m, struct span user, int64_t now_ms, struct arena *arena)
{
    struct span service = SPAN(ACCOUNT_USER_PREFIX);
    if (span_starts(user, service)) {
        delete_key(m->kv, account_place(span_from(user, service.len), arena), arena);
        delete_key(m->kv, ARENA_JOIN(arena, SPAN(BEARER_ACCOUNT_MARKERS), user), arena);
    }
    /* The next token of the issuer would create a user of single sign-on again. */
    bool disables = auth_is_sso_user(user);
    if (disables || (!span_equal(user, AUTH_ROOT) && may_have_consented(m->kv, user, arena)))
        put_disabled_record(m->kv, user, disables, now_ms, arena);
}
