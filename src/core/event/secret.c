/* The events of secrets. They say which versions were added or removed, and nothing of a value. */
#include "core/event/event_int.h"
#include "base/format.h"
#include "core/secret/secret.h"

/* Returns what a write at at_ms did to one version of a secret, or NULL if it did nothing. */
static const char *version_action(const struct secret_version *before,
                                  const struct secret_version *after, int64_t at_ms)
{
    if (!after || after->destroyed)
        return before->destroyed ? NULL : "destroyed";
    if (secret_deleted(before, at_ms) == secret_deleted(after, at_ms))
        return NULL;
    return secret_deleted(after, at_ms) ? "deleted" : "undeleted";
}

/* Describes a write that added no version, such as "version 2 destroyed". */
static struct span describe_secret_edit(const struct secret *before, struct secret *after,
                                        int64_t at_ms, struct arena *arena)
{
    enum { VERSIONS_LISTED = 10 };
    struct span text = secret_has_same_settings(before, after) ? SPAN("") : SPAN("settings");
    size_t changed = 0;
    for (size_t i = 0; i < before->n; i++) {
        const struct secret_version *v = &before->versions[i];
        const char *action = version_action(v, secret_find(after, v->number), at_ms);
        if (action && changed++ < VERSIONS_LISTED)
            text = arena_format_span(arena, "%s%sversion %lld %s", text.data, text.len ? ", " : "",
                                     (long long)v->number, action);
    }
    if (changed > VERSIONS_LISTED)
        return arena_format_span(arena, "%s and %zu more", text.data, changed - VERSIONS_LISTED);
    return text;
}

static bool read_secret(const struct kv_version *v, struct secret *out)
{
    return v && !v->tombstone && secret_read(kv_value(v), out) == ERR_OK;
}

/* True if the server made this write to re-encrypt a secret. Such a write has the author "server"
 * or "server for USER" (see rewrap_author). */
static bool is_reencryption(const struct kv *kv, const struct kv_version *write)
{
    struct span author = kv_author(kv, write);
    return span_is(author, "server") || span_starts(author, SPAN("server for "));
}

bool event_is_new_secret_version(const struct kv *kv, const struct kv_version *write,
                                 struct secret *record)
{
    enum { COMMIT_MS_MAX = 5000 }; /* longest expected time from creating a version to its commit */
    const struct secret_version *newest =
        read_secret(write, record) ? secret_find(record, 0) : NULL;
    if (!newest)
        return false;
    /* Did this write add the newest version? If so, the secret's update time equals that version's
     * creation time. If the write instead deleted a version or changed a setting, the update time
     * is later. */
    return kv_is_creation(write) ||
           (record->updated_ms == newest->created_ms && !is_reencryption(kv, write) &&
            kv_updated_ms(write) - COMMIT_MS_MAX <= newest->created_ms);
}

struct events event_derive_secret(const struct event_write *w)
{
    struct secret *now = ARENA_NEW(w->arena, struct secret);
    struct secret *before = ARENA_NEW(w->arena, struct secret);
    struct event e = w->base;
    if (!read_secret(w->now, now))
        return event_list_of_one(e, w->arena);
    bool compares = read_secret(w->before, before);
    bool edits = compares ? before->current == now->current
                          : now->n && !event_is_new_secret_version(w->kv, w->now, now);
    if (edits && compares)
        e.details = describe_secret_edit(before, now, e.at_ms, w->arena);
    if (edits && !e.details.len && is_reencryption(w->kv, w->now))
        e.details = SPAN("re-encrypted");
    else if (edits && !compares)
        e.details = SPAN("details compacted");
    e.number = now->current;
    return event_list_of_one(e, w->arena);
}

/* The record has the times of the versions, but not their authors. */
struct events event_read_secret_log(const struct kv_version *v, struct arena *arena)
{
    struct secret *s = ARENA_NEW(arena, struct secret);
    struct event e;
    if (!read_secret(v, s) || !event_subject_of_key(kv_key(v), &e))
        return (struct events){ NULL, 0 };
    struct events out = { ARENA_ARRAY(arena, struct event, s->n + 1), s->n };
    e.keys = event_keys_of_one(e.key, arena);
    for (size_t i = 0; i < s->n; i++) {
        e.number = s->versions[i].number;
        e.kind = e.number == 1 ? EVENT_SECRET_CREATED : EVENT_SECRET_CHANGED;
        e.at_ms = s->versions[i].created_ms;
        e.entry = event_entry_id(e.key, e.number);
        out.items[i] = e;
    }
    return out;
}

struct events event_list_compacted_versions(const struct kv *kv, struct span key,
                                            struct arena *arena)
{
    const struct kv_version *oldest = event_oldest_write(kv, key);
    struct events all = event_read_secret_log(oldest, arena);
    struct secret *s = ARENA_NEW(arena, struct secret);
    size_t n = 0;
    if (!all.n || !event_is_new_secret_version(kv, oldest, s))
        return all;
    for (size_t i = 0; i < all.n; i++)
        if (all.items[i].number < s->current)
            all.items[n++] = all.items[i];
    return (struct events){ all.items, n };
}
