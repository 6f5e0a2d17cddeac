/* Finds the secrets that a subscriber uses and that have changed. Nothing is decrypted. */
#include "api/rest/push/push.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/map.h"
#include "core/config/reference_filter.h"
#include "core/config/secret_refs.h"
#include "core/secret/secret.h"

struct search {
    const struct subscriber_secret_usage *user;
    struct arena *arena;
    struct map seen;       /* the store keys of the secrets examined so far, indexed by hash */
    struct secret *record; /* scratch space */
    struct jsonw w;
    int64_t revision;
    /* Index of the first secret in user->filter->secrets that has not been examined yet. */
    size_t next_secret;
};

bool push_split_secret_name(struct span name, struct span *name_space, struct span *path)
{
    const uint8_t *slash = name.len ? memchr(name.data, '/', name.len) : NULL;
    if (!slash)
        return false;
    *name_space = span_of(name.data, (size_t)(slash - name.data));
    *path = span_from(name, name_space->len + 1);
    return secret_namespace_good(*name_space) && secret_path_good(*path);
}

/* Returns the ciphertext of a secret's newest version, or an empty span if it cannot be read. The
 * ciphertext identifies the version: each write uses a new nonce, while metadata changes and key
 * rotations leave it unchanged. */
static struct span newest_ciphertext(struct search *x, const struct kv_version *v, int64_t *number)
{
    if (!v || secret_read(kv_value(v), x->record) != ERR_OK)
        return SPAN_NONE;
    const struct secret_version *newest = secret_find(x->record, 0);
    if (!newest || newest->destroyed || secret_deleted(newest, x->user->now_ms))
        return SPAN_NONE;
    *number = newest->number;
    return newest->sealed;
}

static bool was_examined(const struct search *x, struct span key)
{
    const struct span *seen = map_get(&x->seen, hash_bytes(key, 0));
    return seen && span_equal(*seen, key);
}

/* True if the search can stop, because it has examined every changed secret that some config refers
 * to. Other secrets do not matter to the search. */
static bool is_complete(struct search *x)
{
    const struct reference_filter *f = x->user->filter;
    while (x->next_secret < f->secrets.n && was_examined(x, f->secrets.items[x->next_secret]))
        x->next_secret++;
    return f->built && x->next_secret == f->secrets.n;
}

static void examine_secret(void *context, struct span name_space, struct span path)
{
    struct search *x = context;
    const struct subscriber_secret_usage *u = x->user;
    struct span *key = ARENA_NEW(x->arena, struct span);
    *key = secret_store_key(name_space, path, x->arena);
    if (was_examined(x, *key))
        return;
    map_set(&x->seen, hash_bytes(*key, 0), key);
    const struct kv_version *now = kv_get(u->kv, *key, 0);
    if ((now && now->mod_revision <= u->since) || !config_caller_may_read(u->callbacks, *key))
        return;
    if (u->only.len) {
        x->revision += span_equal(*key, u->only);
        return;
    }
    /* Compare the secret's current ciphertext with the one at revision u->since. If that revision
     * is compacted, the old ciphertext is unknown, and any later write counts as a change. */
    int64_t version = 0, earlier;
    struct span before = newest_ciphertext(x, kv_get(u->kv, *key, u->since), &earlier);
    if (span_equal(before, newest_ciphertext(x, now, &version)))
        return;
    int64_t revision = now ? now->mod_revision : kv_revision(u->kv);
    x->revision = revision > x->revision ? revision : x->revision;
    jsonw_object(&x->w);
    jsonw_put_text(&x->w, "namespace", name_space);
    jsonw_put_text(&x->w, "path", path);
    if (version)
        jsonw_put_number(&x->w, "version", version);
    else
        jsonw_put_bool(&x->w, "deleted", true);
    jsonw_object_end(&x->w);
}

static bool is_overridden(const struct subscriber_secret_usage *u, size_t level, struct span name,
                          struct arena *arena)
{
    for (size_t i = 0; i < level; i++) {
        struct span key = config_build_store_key(arena, u->levels[i], name);
        if (rollout_select_key_version_for_client(u->view, key, kv_get(u->kv, key, 0)))
            return true;
    }
    return false;
}

/* Finds the secrets that one config uses by resolving its references, as a read would. Resolving
 * stops at a reference that fails. The secrets not reached by then are ignored, because a read
 * would not use them either. */
static void examine_config(struct search *x, size_t level, const struct kv_version *v)
{
    const struct subscriber_secret_usage *u = x->user;
    struct span key = rollout_get_served_version_info(u->view, v).key, environment, name, value;
    struct arena scratch;
    if (!reference_filter_may_match_config(u->filter, key))
        return;
    arena_open(&scratch, x->arena->alloc);
    struct resolve_context r = { .world = u->callbacks,
                                 .kv = u->kv,
                                 .arena = &scratch,
                                 .view = u->view,
                                 .on_secret = examine_secret,
                                 .on_secret_context = x };
    config_split_key(key, &environment, &name);
    if (!is_overridden(u, level, name, &scratch))
        r.err = resolve(&r, key, u->levels[0], kv_value(v), v->type, &value);
    arena_close(&scratch);
    u->filter->references += r.n;
    if (reference_filter_should_build(u->filter)) {
        reference_filter_add_rollouts(u->filter, u->view);
        reference_filter_build(u->filter);
    }
}

static void examine_environment(struct search *x, size_t level)
{
    const struct subscriber_secret_usage *u = x->user;
    struct kv_range range = { .key = config_build_store_key(x->arena, u->levels[level], u->text) };
    struct kv_range_result found;
    if (!u->exact)
        range.range_end = kv_prefix_end(range.key, x->arena);
    if (kv_range(u->kv, &range, x->arena, &found) != ERR_OK)
        return;
    rollout_select_client_versions(u->view, &range, x->arena, &found);
    /* If the filter shows that no config in these environments depends on a change, stop early. The
     * filter lets everything pass until it is built, which may happen partway through this loop. So
     * repeat the check until it has run once with the built filter. */
    bool checked = false;
    for (size_t i = 0; i < found.n && !is_complete(x); i++) {
        if (!checked && !reference_filter_may_match(u->filter, u->levels, u->n_levels, found.n))
            return;
        checked = u->filter->built;
        if (resolve_has_references(kv_value(found.items[i])))
            examine_config(x, level, found.items[i]);
    }
}

struct secret_changes push_find_rotated_secrets(const struct subscriber_secret_usage *usage,
                                                struct arena *arena)
{
    struct arena scratch;
    struct buf json;
    struct span rest = usage->named, name, name_space, path;
    arena_open(&scratch, arena->alloc);
    buf_open(&json, arena->alloc);
    struct search x = { .user = usage, .arena = &scratch };
    x.record = arena_alloc(&scratch, sizeof(*x.record));
    map_open(&x.seen, arena->alloc);
    jsonw_open(&x.w, &json);
    jsonw_array(&x.w);
    while (rest.len && span_sized(&rest, rest.len, &name))
        if (push_split_secret_name(name, &name_space, &path))
            examine_secret(&x, name_space, path);
    for (size_t level = 0; level < usage->n_levels && !is_complete(&x); level++)
        examine_environment(&x, level);
    jsonw_array_end(&x.w);
    map_close(&x.seen);
    arena_close(&scratch);
    return (struct secret_changes){ x.revision, arena_take(arena, &json) };
}

bool store_key_has_secret_prefix(struct span key)
{
    return span_starts(key, keys_prefix(KEYS_SECRET));
}

bool secret_is_referenced_by_any_config(const struct links *references, struct span key,
                                        struct arena *arena)
{
    struct span name_space, path;
    return push_split_secret_name(span_from(key, keys_prefix(KEYS_SECRET).len), &name_space,
                                  &path) &&
           secret_may_have_referrers(references, name_space, path, arena);
}

void push_encode_rotated_secrets(const struct secret_changes *c, int64_t revision, int stagger,
                                 struct buf *out)
{
    buf_format(out, "\"revision\":%lld,\"stagger\":%d,\"secrets\":", (long long)revision, stagger);
    buf_span(out, c->json);
    buf_u8(out, '}');
}
