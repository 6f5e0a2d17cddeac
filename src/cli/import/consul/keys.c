/* Plans the import of Consul's keys and locks.
 *
 * A lock cannot be copied, because its holder renews its session only in Consul. If it is left
 * out, a client of confman can acquire it too. So the import holds the lock in confman with a
 * session of its own, until a later import finds it free in Consul.
 *
 * The value of a held lock is not copied. Patroni takes a lock away from any other session if the
 * value is its own name. A semaphore's list of holders is held like a lock too, because its clients
 * would drop the holders whose sessions they do not find. They fail on the value instead. */
#include "api/consul/consul.h"
#include "cli/import/consul/consul_int.h"
#include "cli/output.h"

/* The Flags with which Consul's client library marks the keys of a semaphore. */
#define SEMAPHORE_FLAGS "16210313421097356768"

/* Returns the set of the IDs of the sessions that earlier imports have created. */
static json_t *list_own_sessions(struct migration *m)
{
    const struct jdoc *all =
        migration_fetch_from_confman_cluster(m, MOVE_CONSUL, "/v1/session/list");
    json_t *own = json_object();
    for (uint32_t i = 0; i < all->n; i++)
        if (span_is(jdoc_get_text(&all->items[i], "Name"), MIGRATION_SESSION))
            json_object_set_new(own, migration_format_field_for_display(m, &all->items[i], "ID"),
                                json_true());
    return own;
}

static const char *session_of(struct migration *m, const struct jdoc *entry)
{
    return migration_format_field_for_display(m, entry, "Session");
}

static struct migration_write end_of_session(struct migration *m, const char *action,
                                             const char *name, const char *id)
{
    const char *path =
        arena_format(m->arena, "/v1/session/destroy/%s", migration_url_escape(m, span_text(id)));
    return (struct migration_write){ action, "lock",           name, MOVE_CONSUL, "PUT",
                                     path,   .body = SPAN_NONE };
}

static struct migration_write write_of(struct migration *m, const char *action, const char *method,
                                       const struct jdoc *entry)
{
    const char *key = migration_url_escape(m, jdoc_get_text(entry, "Key"));
    return (struct migration_write){ action,
                                     "key",
                                     migration_format_field_for_display(m, entry, "Key"),
                                     MOVE_CONSUL,
                                     method,
                                     arena_format(m->arena, "/v1/kv/%s", key),
                                     .record = migration_record_of(m, "key",
                                                                   jdoc_get_text(entry, "Key")) };
}

static struct span flags_of(const struct jdoc *entry)
{
    const struct jdoc *flags = jdoc_get_typed(entry, "Flags", JDOC_NUMBER);
    return flags ? flags->text : SPAN_NONE;
}

/* Returns false if the value is not base64. */
static bool decode_value(struct migration *m, const struct jdoc *entry, struct span *out)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    bool good = base64_decode_standard_or_url(jdoc_get_text(entry, "Value"), &b);
    *out = arena_take(m->arena, &b);
    return good;
}

static const char *fingerprint(struct migration *m, struct span flags, struct span value)
{
    return migration_fingerprint(m, ARENA_JOIN(m->arena, flags, SPAN(" "), value));
}

/* `entry` may be NULL. */
static const char *fingerprint_of(struct migration *m, const struct jdoc *entry)
{
    struct span value;
    return entry && decode_value(m, entry, &value) ? fingerprint(m, flags_of(entry), value) : NULL;
}

static bool is_placeholder(struct migration *m, const struct jdoc *entry)
{
    struct span value;
    return entry && decode_value(m, entry, &value) && span_is(value, MIGRATION_SESSION);
}

/* Returns the entry whose session holds this lock or semaphore in Consul, or NULL. */
static const struct jdoc *find_holder(struct migration *m, const struct jdoc *entry,
                                      const struct jdoc *all)
{
    struct span value;
    if (jdoc_get_text(entry, "Session").len)
        return entry;
    if (!span_is(flags_of(entry), SEMAPHORE_FLAGS) || !decode_value(m, entry, &value))
        return NULL;
    const char *holders = arena_text(m->arena, value);
    for (const struct jdoc *other = all->items; other < all->items + all->n; other++)
        if (jdoc_get_text(other, "Session").len && strstr(holders, session_of(m, other)))
            return other;
    return NULL;
}

static void warn_about_lock(struct migration *m, const char *name, const struct jdoc *holder,
                            bool by_client)
{
    const struct jdoc *found = import_try_get_from_consul(
        m->source, arena_format(m->arena, "/v1/session/info/%s",
                                migration_url_escape(m, jdoc_get_text(holder, "Session"))));
    const char *node = found->type == JDOC_ARRAY && found->n
                           ? migration_format_field_for_display(m, &found->items[0], "Node")
                           : "a client";
    if (by_client)
        migration_warn(m,
                       "lock %s has TWO HOLDERS: %s in Consul, and a client of confman; stop one "
                       "of them now",
                       name, node);
    else
        migration_warn(m,
                       "lock %s: %s holds it in Consul. Clients of confman cannot take it, because "
                       "they would become a second holder. To release it, stop or pause all its "
                       "users and import the keys again; if Consul is gone, delete the key here",
                       name, node);
}

/* Returns the query parameter that makes a write fail if a client changes the key first. */
static const char *condition(struct migration *m, const struct jdoc *old)
{
    return arena_format(m->arena, "cas=%lld", (long long)jdoc_get_uint(old, "ModifyIndex", 0));
}

/* True if `old` is a semaphore's list of holders, and clients of confman have entered it. */
static bool is_semaphore_in_use(struct migration *m, const char *record, const struct jdoc *old)
{
    struct span value;
    return span_is(flags_of(old), SEMAPHORE_FLAGS) && decode_value(m, old, &value) &&
           strstr(arena_text(m->arena, value), ":true") &&
           !migration_is_unchanged_here(m, record, fingerprint_of(m, old));
}

/* Plans to hold a lock. If a client has written its key here, the key keeps those contents. */
static void plan_hold(struct migration *m, struct migration_write w, const struct jdoc *entry,
                      const struct jdoc *old)
{
    bool keeps = old && !m->overwrites && !span_is(flags_of(entry), SEMAPHORE_FLAGS) &&
                 !migration_is_unchanged_here(m, w.record, fingerprint_of(m, old)) &&
                 decode_value(m, old, &w.body);
    struct span flags = flags_of(keeps ? old : entry);
    if (keeps)
        w.record = NULL;
    else
        w.body = SPAN(MIGRATION_SESSION);
    w.fingerprint = fingerprint(m, flags, w.body);
    w.path = arena_format(m->arena, "%s?flags=%.*s", w.path, SPAN_ARG(flags));
    w.locks = true;
    migration_add_write_to_plan(m, w);
}

static void plan_key(struct migration *m, const struct jdoc *entry, const struct jdoc *holder,
                     const json_t *own)
{
    struct migration_write w = write_of(m, "create", "PUT", entry);
    struct span key = jdoc_get_text(entry, "Key"), flags = flags_of(entry);
    struct consul_call call;
    if (import_validate_consul_key(key)) {
        migration_skip_item(m, "key", w.name, import_validate_consul_key(key));
        return;
    }
    /* Skip a key that the Consul API rejects, because even reading it would fail and stop the
     * import. */
    if (!migration_parse_planned_consul_write(m, &w, &call))
        return;
    if (!flags.len || !decode_value(m, entry, &w.body)) {
        import_fail_with_error(m->source, key, "its entry has an unexpected form");
        return;
    }
    const struct jdoc *found = migration_fetch_from_confman_cluster(m, MOVE_CONSUL, "%s", w.path);
    const struct jdoc *old = found->n ? &found->items[0] : NULL;
    bool locked_here = jdoc_get_text(old, "Session").len;
    bool by_client = locked_here ? !json_object_get(own, session_of(m, old))
                                 : holder && is_semaphore_in_use(m, w.record, old);
    w.action = old ? "update" : "create";
    w.fingerprint = fingerprint(m, flags, w.body);
    if (holder)
        warn_about_lock(m, w.name, holder, by_client);
    if (by_client) {
        migration_skip_item(m, "key", w.name, "it is a lock that a session holds");
    } else if (holder) {
        if (!locked_here)
            plan_hold(m, w, entry, old);
    } else if (is_placeholder(m, old) || migration_may_change(m, &w, fingerprint_of(m, old))) {
        w.path =
            arena_format(m->arena, "%s?flags=%.*s&%s", w.path, SPAN_ARG(flags), condition(m, old));
        migration_add_write_to_plan(m, w);
    }
}

static void plan_deletion(struct migration *m, const char *action, const struct jdoc *entry)
{
    struct migration_write w = write_of(m, action, "DELETE", entry);
    w.path = arena_format(m->arena, "%s?%s", w.path, condition(m, entry));
    if (is_placeholder(m, entry) || migration_may_change(m, &w, fingerprint_of(m, entry)))
        migration_add_write_to_plan(m, w);
}

/* Plans the release of a lock that an earlier import has taken, and that is now free in Consul. */
static void plan_release(struct migration *m, const struct jdoc *entry, bool is_in_consul)
{
    const char *name = migration_format_field_for_display(m, entry, "Key");
    if (!is_in_consul && !m->sees_everything) {
        migration_warn(m,
                       "lock %s stays held, because Consul may hide it; check the URL and use a "
                       "management token, or delete the key here",
                       name);
        return;
    }
    if (!is_in_consul)
        plan_deletion(m, NULL, entry);
    migration_add_write_to_plan(m, end_of_session(m, "release", name, session_of(m, entry)));
}

/* Returns a JSON object that maps the name of each key to whether it is locked. */
static json_t *index_keys(struct migration *m, const struct jdoc *all)
{
    json_t *index = json_object();
    for (uint32_t i = 0; i < all->n; i++) {
        struct span key = jdoc_get_text(&all->items[i], "Key");
        if (key.len)
            json_object_setn_new_nocheck(index, (const char *)key.data, key.len,
                                         json_boolean(find_holder(m, &all->items[i], all)));
    }
    return index;
}

static const json_t *find_key(const json_t *index, const struct jdoc *entry)
{
    struct span key = jdoc_get_text(entry, "Key");
    return json_object_getn(index, (const char *)key.data, key.len);
}

void migration_add_keys_to_plan(struct migration *m)
{
    const struct options *o = m->source->o;
    const char *prefix = migration_url_escape(m, span_text(option_text_or(o, "source-prefix", "")));
    bool replaces = option_flag(o, "replace");
    if (replaces && !m->sees_everything && !migration_has_failed(m))
        import_fail_with_error(m->source, SPAN("the source"),
                               "it may hide keys, which --replace would delete; check the URL, and "
                               "use a management token");
    const struct jdoc *all =
        migration_fetch_from_source(m, JDOC_ARRAY, "/v1/kv/%s?recurse&consistent", prefix);
    json_t *own = list_own_sessions(m), *value;
    const char *id;
    const struct jdoc *here =
        replaces || json_object_size(own)
            ? migration_fetch_from_confman_cluster(m, MOVE_CONSUL, "/v1/kv/%s?recurse", prefix)
            : &(struct jdoc){ .type = JDOC_NULL };
    json_t *in_consul = index_keys(m, all);
    for (uint32_t i = 0; i < all->n; i++)
        plan_key(m, &all->items[i], find_holder(m, &all->items[i], all), own);
    for (uint32_t i = 0; replaces && i < here->n; i++)
        if (!find_key(in_consul, &here->items[i]) && !jdoc_get_text(&here->items[i], "Session").len)
            plan_deletion(m, "delete", &here->items[i]);
    /* Locks are released last, so that their next holders find all keys up to date. */
    for (uint32_t i = 0; i < here->n; i++) {
        const json_t *locked = find_key(in_consul, &here->items[i]);
        if (json_object_del(own, session_of(m, &here->items[i])) == 0 && !json_is_true(locked))
            plan_release(m, &here->items[i], locked != NULL);
    }
    /* The remaining sessions lock nothing, because a client has deleted their keys. */
    json_object_foreach(own, id, value)
    {
        if (!prefix[0])
            migration_add_write_to_plan(m, end_of_session(m, NULL, id, id));
    }
    json_decref(own);
    json_decref(in_consul);
}
