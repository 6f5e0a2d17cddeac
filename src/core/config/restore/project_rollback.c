/* Plans the rollback of a project. Its sections are those of a rollback of prefixes, and then one
 * for the secrets. */
#include "core/config/restore/project_rollback.h"
#include "base/format.h"
#include "base/time.h"
#include "core/config/change/flag_write.h"
#include "core/config/config_int.h"

struct window {
    struct change_set *c;
    const struct kv *kv;
    struct arena *arena;
};

/* ---- what the rollback covers ---- */

static void add_owned(struct span *scopes, size_t *n, struct span root, struct span project,
                      struct arena *arena)
{
    scopes[(*n)++] = ARENA_JOIN(arena, root, project, SPAN("."));
    scopes[(*n)++] = ARENA_JOIN(arena, root, project, SPAN("/"));
}

struct span *project_rollback_scopes(const struct project_rollback *r,
                                     struct project_names environments, size_t *n,
                                     struct arena *arena)
{
    struct span *scopes = ARENA_ARRAY(arena, struct span, 4 * environments.n + 2);
    *n = 0;
    for (size_t i = 0; i < 2 * environments.n; i++)
        add_owned(scopes, n,
                  ARENA_JOIN(arena, keys_prefix(i % 2 ? KEYS_FLAG : KEYS_CONFIG),
                             environments.items[i / 2], SPAN("/")),
                  r->name, arena);
    if (!r->environment.len)
        add_owned(scopes, n, keys_prefix(KEYS_SCHEMA), r->name, arena);
    return scopes;
}

struct span project_rollback_secrets(const struct project_rollback *r, struct arena *arena)
{
    struct span folder = r->folder.len ? r->folder : r->environment;
    return secret_store_key(r->name, ARENA_JOIN(arena, folder, folder.len ? SPAN("/") : SPAN("")),
                            arena);
}

static void refuse(struct window *w, enum err e, const char *why)
{
    change_set_add_error(w->c, e, SPAN_NONE, why);
}

/* The scopes are found once, so that all windows agree on them. */
static void find_scopes(struct window *w)
{
    struct project_rollback *r = w->c->project;
    struct project p;
    if (!config_caller_may_read(w->c->world, project_record_key(r->name, w->arena)) ||
        !project_load(w->kv, r->name, r->arena, &p)) {
        refuse(w, ERR_PROJECT_NOT_FOUND, err_native_text(ERR_PROJECT_NOT_FOUND));
        return;
    }
    r->folder = own_environment_shorten(w->kv, r->name, r->environment);
    struct project_scope scope = project_scope(w->kv, &p, w->arena);
    struct span *names = ARENA_ARRAY(w->arena, struct span, scope.n);
    size_t n = 0;
    for (size_t i = 0; i < scope.n; i++)
        if (r->environment.len
                ? span_equal(scope.items[i].name, r->environment)
                : !scope.items[i].own || !own_environment_is_preview(scope.items[i].own))
            names[n++] = scope.items[i].name;
    if (n)
        w->c->scopes = project_rollback_scopes(r, (struct project_names){ names, n },
                                               &w->c->n_scopes, r->arena);
    else
        refuse(w, ERR_ENVIRONMENT_MISSING,
               arena_format(w->arena,
                            "project %.*s has no environment %.*s; see confman project show",
                            SPAN_ARG(r->name), SPAN_ARG(r->environment)));
}

static void require_read(struct window *w, struct span prefix)
{
    struct span rest = span_from(prefix, KEYS_RESERVED.len), kind = span_cut(&rest, '/');
    if (w->c->n_faults ||
        config_authorize_read(w->c->world, prefix, kv_prefix_end(prefix, w->arena)) == ERR_OK)
        return;
    refuse(w, ERR_PERMISSION_DENIED,
           arena_format(w->arena,
                        "you may not read all %.*ss below %.*s, so nothing was rolled back; ask an "
                        "owner%s",
                        SPAN_ARG(kind), SPAN_ARG(rest),
                        w->c->project->environment.len ? "" : ", or name one environment"));
}

/* Returns the index of the backup's first key that is not less than `key`. */
static size_t find_in_backup(const struct project_rollback *r, struct span key)
{
    size_t low = 0, high = r->n_backup;
    while (low < high) {
        size_t mid = low + (high - low) / 2;
        if (span_compare(r->backup[mid].key, key) < 0)
            low = mid + 1;
        else
            high = mid;
    }
    return low;
}

static struct span prefix_of_section(const struct window *w, size_t section)
{
    return section <= w->c->n_scopes ? w->c->scopes[section - 1]
                                     : project_rollback_secrets(w->c->project, w->arena);
}

static void begin(struct window *w)
{
    struct change_set *c = w->c;
    const struct project_rollback *r = c->project;
    size_t left_out = r->n_backup;
    if (!c->scopes)
        find_scopes(w);
    for (size_t i = 1; i <= c->n_scopes + r->secrets; i++) {
        struct span prefix = prefix_of_section(w, i);
        require_read(w, prefix);
        left_out -= find_in_backup(r, kv_prefix_end(prefix, w->arena)) - find_in_backup(r, prefix);
    }
    if (left_out)
        change_set_warn(c, arena_format(w->arena,
                                        "%zu of the backup's values are left out, because the "
                                        "project no longer has their environment",
                                        left_out));
}

/* A rollback to a point before the project would delete all that it has. Call this once the target
 * has its revision, which for a time is that of the last write of one of the project's values. */
static void require_existence(struct window *w)
{
    const struct change_set *c = w->c;
    const struct kv_version *record =
        kv_get(w->kv, project_record_key(c->project->name, w->arena), 0);
    if (!record || c->n_faults)
        return;
    char time[RFC3339_BYTES + 1] = { 0 };
    struct span author;
    int64_t created_ms, created = kv_create_revision(record);
    bool is_known = kv_get_creation_time_and_author(w->kv, record, &created_ms, &author);
    created_ms = is_known ? created_ms : kv_updated_ms(record);
    if (c->revision >= created || (c->has_time && c->at_ms >= created_ms))
        return;
    rfc3339_format(created_ms, time);
    refuse(w, ERR_CONFLICT,
           arena_format(w->arena,
                        "project %.*s %s then, so nothing was rolled back: it was created %s %s, "
                        "at revision %lld; name a later point",
                        SPAN_ARG(c->project->name),
                        is_known || !c->has_time ? "did not exist yet" : "had no values of its own",
                        is_known ? "at" : "before", time, (long long)created));
}

/* ---- secrets ---- */

static struct secret_version version_at(const struct secret *s, int64_t at_ms)
{
    size_t n = s->n;
    while (n && s->versions[n - 1].created_ms > at_ms)
        n--;
    if (n)
        return s->versions[n - 1].deleted_ms && s->versions[n - 1].deleted_ms <= at_ms
                   ? (struct secret_version){ 0 }
                   : s->versions[n - 1];
    /* Settings can be stored before the first version. */
    bool had_none = s->created_ms > at_ms || !s->n || s->versions[0].number == 1;
    return (struct secret_version){ .number = had_none ? 0 : SECRET_VERSION_LOST };
}

const char *secret_find_at_target(const struct change_set *c, const struct kv *kv,
                                  const struct kv_version *now, struct secret_version *out)
{
    const struct kv_version *then = now;
    struct secret s;
    *out = (struct secret_version){ 0 };
    if (!c->has_time && c->revision && now->mod_revision > c->revision) {
        if (c->revision < kv_compact_revision(kv))
            return "a compaction has removed the secrets of that revision; give a time instead";
        then = kv_get(kv, kv_key(now), c->revision);
    }
    /* A secret that was removed and created again had another record at that time. */
    int64_t written = c->has_time ? kv_revision_at(kv, kv_key(now), SPAN_NONE, c->at_ms) : 0;
    if (written && written < kv_create_revision(now) && written >= kv_compact_revision(kv))
        then = kv_get(kv, kv_key(now), written);
    if (then && secret_read(kv_value(then), &s) != ERR_OK)
        return "the record of a secret is damaged; leave out the secrets";
    if (then)
        *out = version_at(&s, c->has_time ? c->at_ms : s.updated_ms);
    return NULL;
}

static void restore_secret(struct window *w, struct span key, struct secret_version old)
{
    struct secret_change s = { SECRET_CHANGE_RESTORE, .old = old };
    struct change x = { .key = arena_copy(w->arena, key) };
    if (!w->c->n_faults && secret_change_seal(w->c, &s, &x, w->arena))
        *change_set_add_item(w->c, w->arena) = x;
}

/* A removed secret is not visited, because its removal is meant to be permanent. */
static void restore_stored_secret(void *context, struct span rest, const struct kv_version *none,
                                  const struct kv_version *is)
{
    struct window *w = context;
    struct secret_version old;
    const char *why = w->c->n_faults ? NULL : secret_find_at_target(w->c, w->kv, is, &old);
    (void)rest;
    (void)none;
    if (why)
        refuse(w, ERR_COMPACTED, why);
    if (w->c->n_faults)
        return;
    /* Only the present record counts, because the version may have been destroyed since. */
    old.wrapped = old.sealed = SPAN_NONE;
    restore_secret(w, kv_key(is), old);
}

/* ---- backups ---- */

static void refuse_value(struct window *w, struct span key, const char *why)
{
    refuse(w, ERR_BAD_REQUEST,
           arena_format(w->arena, "the backup's %.*s cannot be restored: %s",
                        SPAN_ARG(span_from(key, KEYS_RESERVED.len)), why));
}

static void add_change(struct window *w, struct change x)
{
    if (flag_complete_implied(w->c, w->kv, &x, w->arena))
        *change_set_add_item(w->c, w->arena) = x;
}

static void restore_from_backup(struct window *w, const struct change *x)
{
    struct secret s;
    const char *why;
    bool is_secret = change_is_of_secret(x);
    if (is_secret && secret_read(x->value, &s) != ERR_OK)
        refuse_value(w, x->key, "its record is damaged");
    else if (is_secret)
        restore_secret(w, x->key,
                       s.n ? s.versions[s.n - 1]
                           : (struct secret_version){ .number = SECRET_VERSION_LOST });
    else if (change_is_applied(x, w->kv))
        change_set_record_unchanged_key(w->c, x->key);
    else if ((why = project_backup_check_value(x, w->arena)))
        refuse_value(w, x->key, why);
    else
        add_change(w, *x);
}

static void delete_unless_in_backup(void *context, struct span rest, const struct kv_version *none,
                                    const struct kv_version *is)
{
    struct window *w = context;
    const struct project_rollback *r = w->c->project;
    size_t at = find_in_backup(r, kv_key(is));
    (void)rest;
    (void)none;
    if (at < r->n_backup && span_equal(r->backup[at].key, kv_key(is)))
        return;
    struct change x = { .key = arena_copy(w->arena, kv_key(is)), .deletes = true };
    if (change_is_of_secret(&x))
        restore_secret(w, x.key, (struct secret_version){ 0 });
    else
        add_change(w, x);
}

/* Restores the backup's keys in the window, which it shortens if they are many. */
static void restore_window(struct window *w, struct span prefix)
{
    const struct project_rollback *r = w->c->project;
    struct change_window *window = &w->c->window;
    size_t at = find_in_backup(r, ARENA_JOIN(w->arena, prefix, window->from));
    size_t end = find_in_backup(r, window->until.len ? ARENA_JOIN(w->arena, prefix, window->until)
                                                     : kv_prefix_end(prefix, w->arena));
    if (end - at > CHANGE_WINDOW_KEYS) {
        end = at + CHANGE_WINDOW_KEYS;
        window->until = span_from(r->backup[end].key, prefix.len);
    }
    while (at < end)
        restore_from_backup(w, &r->backup[at++]);
}

enum err change_set_plan_project_rollback(struct change_set *c, const struct kv *kv,
                                          struct arena *arena)
{
    const struct project_rollback *r = c->project;
    struct window w = { c, kv, arena };
    size_t section = c->window.section;
    enum err e = ERR_OK;
    if (!section)
        begin(&w);
    bool from_history = !r->n_backup && section <= c->n_scopes;
    if (from_history && !c->n_faults)
        e = change_set_plan_rollback(c, kv, arena);
    if (from_history && !section)
        require_existence(&w);
    c->window.n_sections = 1 + c->n_scopes + r->secrets;
    if (e == ERR_COMPACTED) {
        refuse(&w, e,
               "the project's history does not go back so far, so nothing was rolled back; name a "
               "later point, or read the values from a backup with --from");
        return ERR_OK;
    }
    if (from_history || !section)
        return e;
    struct span prefix = prefix_of_section(&w, section);
    if ((e = change_window_fit(c, kv, prefix, 0, arena)) != ERR_OK)
        return e;
    restore_window(&w, prefix);
    struct change_walk none = { .n = 0 },
                       now = { { prefix }, 1, 0, c->window.from, c->window.until };
    return config_join_key_ranges_by_name(
        kv, &none, &now, arena, r->n_backup ? delete_unless_in_backup : restore_stored_secret, &w);
}
