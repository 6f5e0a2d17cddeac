/* Plans the import of Consul's keys and locks.
 *
 * A lock cannot be copied, because its holder renews its session only in Consul. If it is left
 * out, a client of confman can acquire it too. So with --hold-locks, the import holds the lock in
 * confman with a session of its own, until a later import finds it free in Consul.
 *
 * The value of a held lock is not copied. Patroni takes a lock away from any other session if the
 * value is its own name. */
#include "api/consul/consul.h"
#include "cli/import/consul_int.h"
#include "cli/output.h"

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
    return (struct migration_write){
        action,           "key",  migration_format_field_for_display(m, entry, "Key"),
        MOVE_CONSUL,      method, arena_format(m->arena, "/v1/kv/%s", key),
        .body = SPAN_NONE
    };
}

static void warn_about_lock(struct migration *m, const char *name, const struct jdoc *entry,
                            bool by_client, bool by_import)
{
    const struct jdoc *found = import_try_get_from_consul(
        m->source, arena_format(m->arena, "/v1/session/info/%s",
                                migration_url_escape(m, jdoc_get_text(entry, "Session"))));
    const char *node = found->type == JDOC_ARRAY && found->n
                           ? migration_format_field_for_display(m, &found->items[0], "Node")
                           : "a client";
    if (by_client)
        migration_warn(m,
                       "lock %s has TWO HOLDERS: %s in Consul, and a client of confman; stop one "
                       "of them now",
                       name, node);
    else if (by_import)
        migration_warn(m,
                       "lock %s: %s holds it in Consul. Clients of confman wait for it, because "
                       "they would become a second holder. To release it, stop or pause all its "
                       "users and import the keys again; if Consul is gone, delete the key here",
                       name, node);
    else
        migration_warn(m,
                       "lock %s: %s holds it in Consul, and a client of confman can become a "
                       "SECOND HOLDER. Add --hold-locks to prevent that, and move all its users "
                       "together (docs/migrate/consul.md)",
                       name, node);
}

static bool has_same_contents(const struct jdoc *a, const struct jdoc *b)
{
    return span_equal(jdoc_get_text(a, "Value"), jdoc_get_text(b, "Value")) &&
           migration_json_equal(jdoc_get(a, "Flags"), jdoc_get(b, "Flags"));
}

static void plan_key(struct migration *m, const struct jdoc *entry, const json_t *own)
{
    struct migration_write w = write_of(m, "create", "PUT", entry);
    struct span key = jdoc_get_text(entry, "Key"), value = jdoc_get_text(entry, "Value");
    struct consul_call call;
    struct buf b;
    if (import_validate_consul_key(key)) {
        migration_skip_item(m, "key", w.name, import_validate_consul_key(key));
        return;
    }
    /* Skip a key that the Consul API rejects, because even reading it would fail and stop the
     * import. */
    if (!migration_parse_planned_consul_write(m, &w, &call))
        return;
    const struct jdoc *flags = jdoc_get_typed(entry, "Flags", JDOC_NUMBER);
    const struct jdoc *found = migration_fetch_from_confman_cluster(m, MOVE_CONSUL, "%s", w.path);
    const struct jdoc *old = found->n ? &found->items[0] : NULL;
    bool locked = jdoc_get_text(entry, "Session").len,
         locked_here = jdoc_get_text(old, "Session").len;
    bool by_client = locked_here && !json_object_get(own, session_of(m, old));
    bool holds = locked_here || option_flag(m->source->o, "hold-locks");
    if (locked)
        warn_about_lock(m, w.name, entry, by_client, holds);
    if (by_client || (locked && !holds)) {
        migration_skip_item(m, "key", w.name, "it is a lock that a session holds");
        return;
    }
    w.locks = locked && !locked_here;
    if (locked && locked_here)
        return;
    if (old && !w.locks && has_same_contents(entry, old))
        return;
    buf_open(&b, &cli_heap);
    if (!flags || !base64_decode_standard_or_url(value, &b)) {
        import_fail_with_error(m->source, key, "its entry has an unexpected form");
    } else {
        w.action = old ? "update" : "create";
        w.path = arena_format(m->arena, "%s?flags=%.*s", w.path, SPAN_ARG(flags->text));
        w.body = locked ? SPAN(MIGRATION_SESSION) : arena_copy(m->arena, buf_all(&b));
        migration_add_write_to_plan(m, w);
    }
    buf_close(&b);
}

/* Plans the release of a lock that an earlier import has taken, and that is now free in Consul. */
static void plan_release(struct migration *m, const struct jdoc *entry, bool is_in_consul)
{
    struct migration_write w = write_of(m, NULL, "DELETE", entry);
    struct migration_write end = end_of_session(m, "release", w.name, session_of(m, entry));
    if (!is_in_consul && !m->sees_everything) {
        migration_warn(m,
                       "lock %s stays held, because Consul may hide it; check the URL and use a "
                       "management token, or delete the key here",
                       w.name);
        return;
    }
    if (!is_in_consul)
        migration_add_write_to_plan(m, w);
    migration_add_write_to_plan(m, end);
}

/* Returns a JSON object that maps the name of each key to whether it is locked. */
static json_t *index_keys(const struct jdoc *all)
{
    json_t *index = json_object();
    for (uint32_t i = 0; i < all->n; i++) {
        struct span key = jdoc_get_text(&all->items[i], "Key");
        if (key.len)
            json_object_setn_new_nocheck(
                index, (const char *)key.data, key.len,
                json_boolean(jdoc_get_text(&all->items[i], "Session").len));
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
    json_t *in_consul = index_keys(all);
    for (uint32_t i = 0; i < all->n; i++)
        plan_key(m, &all->items[i], own);
    for (uint32_t i = 0; replaces && i < here->n; i++)
        if (!find_key(in_consul, &here->items[i]) && !jdoc_get_text(&here->items[i], "Session").len)
            migration_add_write_to_plan(m, write_of(m, "delete", "DELETE", &here->items[i]));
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
