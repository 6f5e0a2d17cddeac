/* Rollback rewrites keys with the values that they had at an earlier revision.
 * This file also has the merged scan of two states that rollbacks, diffs and imports use. */
#include "base/check.h"
#include "base/format.h"
#include "core/arrival/arrival.h"
#include "core/config/change/flag_write.h"
#include "core/config/change/segments.h"
#include "core/config/config_int.h"
#include "core/config/guard/links.h"
#include "core/project/own.h"
#include "core/project/plan.h"
#include "core/region/outage.h"

/* ---- merged scan of two states ---- */

enum { PAGE_KEYS = 1000, PAGES_MAX = 32, VERSIONS_SEARCHED = 100 };

struct scan_cursor {
    const struct kv *kv;
    struct arena *arena;
    struct span from, end; /* the range still to be read */
    size_t skip, seen, pages;
    int64_t revision;
    struct kv_page page;
    size_t at;
};

static void cursor_open(struct scan_cursor *s, const struct kv *kv, const struct change_walk *w,
                        size_t level, struct arena *arena)
{
    int64_t revision = w->revision > 0 ? w->revision : kv_revision(kv);
    *s = (struct scan_cursor){ .kv = kv,
                               .arena = arena,
                               .from = ARENA_JOIN(arena, w->prefixes[level], w->from),
                               .end = w->until.len ? ARENA_JOIN(arena, w->prefixes[level], w->until)
                                                   : kv_prefix_end(w->prefixes[level], arena),
                               .skip = w->prefixes[level].len,
                               .revision = revision };
}

/* Returns the current version, or NULL at the end. Reads the next page when needed. */
static enum err cursor_peek(struct scan_cursor *s, const struct kv_version **out)
{
    while (s->at == s->page.n && !s->page.over) {
        if (s->seen > CHANGE_KEYS_SCAN_MAX || s->pages++ == PAGES_MAX)
            return ERR_HISTORY_WIDE;
        enum err e =
            kv_page_kept(s->kv, s->from, s->end, s->revision, PAGE_KEYS, s->arena, &s->page);
        if (e != ERR_OK)
            return e;
        s->at = 0;
        s->seen += s->page.n;
        s->from = s->page.next;
    }
    *out = s->at < s->page.n ? s->page.items[s->at] : NULL;
    return ERR_OK;
}

static struct span cursor_key_suffix(const struct scan_cursor *s)
{
    return span_from(kv_key(s->page.items[s->at]), s->skip);
}

/* Advances the cursors of all environments in the chain past this key name. Returns the version in
 * the nearest environment that has the key, or NULL. */
static const struct kv_version *advance_levels(struct scan_cursor *levels, size_t n,
                                               struct span rest)
{
    const struct kv_version *nearest = NULL;
    while (n--)
        if (levels[n].at < levels[n].page.n && span_equal(cursor_key_suffix(&levels[n]), rest))
            nearest = levels[n].page.items[levels[n].at++];
    return nearest;
}

enum err config_join_key_ranges_by_name(const struct kv *kv, const struct change_walk *a,
                                        const struct change_walk *b, struct arena *arena,
                                        void (*each)(void *context, struct span rest,
                                                     const struct kv_version *x,
                                                     const struct kv_version *y),
                                        void *context)
{
    struct scan_cursor *sides = ARENA_ARRAY(arena, struct scan_cursor, a->n + b->n);
    for (size_t i = 0; i < a->n; i++)
        cursor_open(&sides[i], kv, a, i, arena);
    for (size_t i = 0; i < b->n; i++)
        cursor_open(&sides[a->n + i], kv, b, i, arena);
    for (;;) {
        const struct scan_cursor *first = NULL;
        for (size_t i = 0; i < a->n + b->n; i++) {
            const struct kv_version *v;
            enum err e = cursor_peek(&sides[i], &v);
            if (e != ERR_OK)
                return e;
            if (v && (!first ||
                      span_compare(cursor_key_suffix(&sides[i]), cursor_key_suffix(first)) < 0))
                first = &sides[i];
        }
        if (!first)
            return ERR_OK;
        struct span rest = cursor_key_suffix(first);
        each(context, rest, advance_levels(sides, a->n, rest),
             advance_levels(sides + a->n, b->n, rest));
    }
}

/* ---- rollback ---- */

struct rollback_context {
    struct change_set *c;
    const struct kv *kv;
    struct arena *arena;
};

static bool rollback_must_write(const struct change_set *c, const struct kv *kv,
                                const struct kv_version *was, const struct kv_version *is,
                                struct arena *arena)
{
    struct span key = was ? kv_key(was) : is ? kv_key(is) : SPAN_NONE;
    struct span records = keys_prefix(KEYS_ENV);
    if (config_versions_have_same_value(was, is))
        return was && change_would_end_active_rollout(c, key, kv_value(was), arena);
    /* A rollback leaves the projects as they are, so it must not delete their environments. */
    return was || !span_starts(key, records) ||
           !project_lists_environment(kv, span_from(key, records.len), arena);
}

void change_set_restore_key(struct change_set *c, const struct kv *kv, struct span key,
                            const struct kv_version *was, const struct kv_version *is,
                            struct arena *arena)
{
    if (!rollback_must_write(c, kv, was, is, arena))
        return;
    struct change x = { .key = arena_copy(arena, key), .deletes = was == NULL };
    if (was) {
        x.value = kv_value(was);
        x.type = was->type;
    }
    if (flag_complete_implied(c, kv, &x, arena))
        *change_set_add_item(c, arena) = x;
}

/* A rollback of everything restores the shared environments, but not a project's own. Their values
 * would be out of the team's reach, and would keep it from using the name again. */
static bool is_of_removed_environment(const struct rollback_context *u, struct span key)
{
    struct change_subject s = change_subject_of(key);
    const struct kv_version *shared = NULL;
    return u->c->consent && u->c->consent->restores_all &&
           own_environment_is_gone(u->kv, s.environment, s.name, u->arena) &&
           kv_get_from_retained_history(u->kv, environment_record_key(u->arena, s.environment),
                                        u->c->revision, &shared) == ERR_OK &&
           !shared;
}

static void undo_each(void *context, struct span rest, const struct kv_version *was,
                      const struct kv_version *is)
{
    const struct rollback_context *u = context;
    (void)rest;
    if (!was || is || !is_of_removed_environment(u, kv_key(was)))
        change_set_restore_key(u->c, u->kv, kv_key(was ? was : is), was, is, u->arena);
    else if (!u->c->n_warnings)
        change_set_warn(u->c, "environments that projects have removed since stay removed");
}

static enum err undo_keys(struct rollback_context *u, const struct kv *kv)
{
    enum err e = ERR_OK;
    for (size_t i = 0; i < u->c->n_keys && e == ERR_OK; i++) {
        const struct kv_version *was;
        e = kv_get_from_retained_history(kv, u->c->keys[i], u->c->revision, &was);
        if (e == ERR_OK)
            change_set_restore_key(u->c, kv, u->c->keys[i], was, kv_get(kv, u->c->keys[i], 0),
                                   u->arena);
    }
    return e;
}

/* Returns true if the user has tried to roll back a flag as if it were a config: the config has no
 * history, but the caller can read a flag of that name. In that case it adds an error that explains
 * how to roll the flag back. */
static bool report_flag_as_config(struct change_set *c, const struct kv *kv, struct span key,
                                  struct arena *arena)
{
    const struct kv_version *newest;
    struct request read = { .type = REQUEST_RANGE };
    struct span environment, name;
    enum reference_kind kind;
    if (!link_parse_store_key(key, &kind, &environment, &name) || kind != LINK_CONFIG ||
        kv_versions(kv, key, 0, &newest, 1))
        return false;
    read.range.key = flag_build_store_key(KEYS_FLAG, environment, name, arena);
    if (!kv_versions(kv, read.range.key, 0, &newest, 1) ||
        config_authorize(c->world, &read) != ERR_OK)
        return false;
    change_set_add_error(
        c, ERR_CONFIG_NOT_FOUND, SPAN_NONE,
        arena_format(arena,
                     "%.*s is a flag in environment %.*s, not a config; use confman flag "
                     "rollback, or \"kind\": \"flag\" over REST",
                     SPAN_ARG(name), SPAN_ARG(environment)));
    return true;
}

static void report_missing_version(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    const struct kv_version *newest;
    struct span environment = c->environment, name = c->keys[0];
    enum reference_kind kind = LINK_CONFIG;
    (void)link_parse_store_key(c->keys[0], &kind, &environment, &name);
    const char *what = kind == LINK_FLAG ? "flag" : "config";
    const char *detail =
        kv_versions(kv, c->keys[0], 0, &newest, 1)
            ? arena_format(arena,
                           "version %lld is not in the history of %s %.*s in environment %.*s; "
                           "confman %s history lists the versions that are kept",
                           (long long)c->version, what, SPAN_ARG(name), SPAN_ARG(environment), what)
            : arena_format(arena,
                           "%s %.*s has no history in environment %.*s; check the name, and "
                           "whether it is inherited%s",
                           what, SPAN_ARG(name), SPAN_ARG(environment),
                           kind == LINK_FLAG ? "" : "; for a flag, use confman flag rollback");
    change_set_add_error(c, ERR_COMPACTED, SPAN_NONE, detail);
}

static const char *rollback_command(struct span key, const struct kv_version *v,
                                    struct arena *arena)
{
    enum reference_kind kind = LINK_CONFIG;
    struct span environment = SPAN_NONE, name = key;
    (void)link_parse_store_key(key, &kind, &environment, &name);
    return arena_format(
        arena, "confman %srollback v%lld %.*s -e %.*s", kind == LINK_FLAG ? "flag " : "",
        (long long)kv_get_cumulative_version_number(v), SPAN_ARG(name), SPAN_ARG(environment));
}

/* `last` has the newest versions first, and last[same] has the current value. */
static const char *explain_return(struct span key, const struct kv_version **last, size_t n,
                                  size_t same, struct arena *arena)
{
    const char *text = arena_format(
        arena,
        "it has gone back to the value of version %lld, so the previous value may be a bad one",
        (long long)kv_get_cumulative_version_number(last[same]));
    if (!last[1]->tombstone)
        text = arena_format(arena, "%s; to restore it anyway, run %s", text,
                            rollback_command(key, last[1], arena));
    if (same + 1 < n && !last[same + 1]->tombstone)
        text = arena_format(arena, "%s; to go further back, run %s", text,
                            rollback_command(key, last[same + 1], arena));
    return text;
}

/* A rollback is stored as an ordinary write. So if the key has returned to an earlier value, the
 * previous one may be the mistake that was rolled back, and the caller must name a version. */
static void find_previous_version(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    const struct kv_version *last[VERSIONS_SEARCHED];
    size_t n = kv_distinct_versions(kv, c->keys[0], 0, last, VERSIONS_SEARCHED), same = 2;
    while (same < n && (last[0]->tombstone || last[same]->tombstone ||
                        !config_versions_have_same_value(last[0], last[same])))
        same++;
    if (!n)
        report_missing_version(c, kv, arena);
    else if (n == 1)
        change_set_add_error(c, ERR_COMPACTED, SPAN_NONE,
                             "it has no previous version in this environment; check the name "
                             "and the environment, or delete it to undo its creation");
    else if (same < n)
        change_set_add_error(c, ERR_ROLLED_BACK, SPAN_NONE,
                             explain_return(c->keys[0], last, n, same, arena));
    else
        c->revision = last[1]->mod_revision;
}

/* What the kept versions of some keys say about one point in time. */
struct moment {
    int64_t at_ms;
    int64_t revision;    /* the newest that had taken effect */
    int64_t first_later; /* the oldest revision that was clearly written afterwards */
    bool was_behind;     /* a write had been made, but had not arrived */
};

static void observe(struct moment *m, const struct kv *kv, struct span key, struct span end,
                    struct arena *arena)
{
    struct kv_written page = { .next = key };
    struct arena scratch;
    arena_open(&scratch, arena->alloc);
    end = end.len ? end : ARENA_JOIN(arena, key, SPAN("\0"));
    while (!page.over) {
        kv_written(kv, page.next, end, INT64_MIN, INT64_MAX, &scratch, &page);
        for (size_t i = 0; i < page.n; i++) {
            const struct kv_version *v = page.items[i].version;
            const struct kv_version *older = i + 1 < page.n ? page.items[i + 1].version : NULL;
            int64_t written_ms = kv_updated_ms(v);
            if (older && kv_same_key(v, older) && kv_is_same_write(v, older))
                continue;
            if (written_ms - ARRIVAL_LATE_MS > m->at_ms && v->mod_revision < m->first_later)
                m->first_later = v->mod_revision;
            else if (written_ms <= m->at_ms && arrival_ms(kv, v->mod_revision, 0) > m->at_ms)
                m->was_behind = true;
            else if (written_ms <= m->at_ms && v->mod_revision > m->revision)
                m->revision = v->mod_revision;
        }
        page.next = arena_copy(arena, page.next);
        arena_reset(&scratch);
    }
    arena_close(&scratch);
}

/* A region restores what it served at the time. It refuses if it cannot tell, or if it lacked
 * writes then and was not the home yet, because the applications ran on another region's values. */
void change_set_resolve_rollback_time(struct change_set *c, const struct kv *kv,
                                      struct arena *arena)
{
    const struct regions *regions = c->world->machine ? c->world->machine->regions : NULL;
    struct moment m = { .at_ms = c->at_ms, .revision = 1, .first_later = INT64_MAX };
    for (size_t i = 0; i < c->n_keys + c->n_scopes; i++) {
        struct span key = i < c->n_keys ? c->keys[i] : c->scopes[i - c->n_keys];
        struct span end = i < c->n_keys ? SPAN_NONE : kv_prefix_end(key, arena);
        int64_t revision = regions ? 0 : kv_revision_at(kv, key, end, c->at_ms);
        m.revision = revision > m.revision ? revision : m.revision;
        if (regions)
            observe(&m, kv, key, end, arena);
    }
    c->revision = m.revision;
    if (m.was_behind && c->at_ms < region_home_moved_ms(regions, KEYS_RESERVED))
        change_set_add_error(c, ERR_COMPACTED, SPAN_NONE,
                             "at that time this region was not the home, and lacked some of the "
                             "writes; name a revision or version, which confman timeline lists");
    else if (m.first_later < m.revision || c->at_ms < arrival_known_since_ms(kv, arena))
        change_set_add_error(c, ERR_COMPACTED, SPAN_NONE,
                             "writes of another region arrived late, and it is not known when; "
                             "name a revision or version, which confman timeline lists");
}

/* Finds the target revision, and plans the single keys. */
static enum err plan_keys(struct rollback_context *u)
{
    struct change_set *c = u->c;
    /* Report an error if the user named a flag as if it were a config. Check this only for a single
     * key, because a list of keys may legitimately include a config that never existed. */
    if (c->n_keys == 1 && report_flag_as_config(c, u->kv, c->keys[0], u->arena))
        return ERR_OK;
    /* A planner's other windows rely on the revision that a time has meant at first. */
    if (c->has_time && !(c->planner && c->revision)) {
        change_set_resolve_rollback_time(c, u->kv, u->arena);
    } else if (c->has_version && c->version < 0) {
        find_previous_version(c, u->kv, u->arena);
    } else if (c->has_version) {
        c->revision = kv_revision_of(u->kv, c->keys[0], c->version);
        if (!c->revision)
            report_missing_version(c, u->kv, u->arena);
    }
    if (c->consent)
        c->consent->restores = c->revision;
    return c->n_faults ? ERR_OK : undo_keys(u, u->kv);
}

/* The first section has the single keys, and each further one a prefix. */
enum err change_set_plan_rollback(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    struct rollback_context u = { c, kv, arena };
    const struct change_window *w = &c->window;
    c->window.n_sections = 1 + c->n_scopes;
    if (!w->section)
        return plan_keys(&u);
    struct span prefix = c->scopes[w->section - 1];
    enum err e = change_window_fit(c, kv, prefix, c->revision, arena);
    if (e == ERR_OK)
        e = change_window_fit(c, kv, prefix, 0, arena);
    struct change_walk then = { { prefix }, 1, c->revision, w->from, w->until };
    struct change_walk now = { { prefix }, 1, 0, w->from, w->until };
    return e == ERR_OK ? config_join_key_ranges_by_name(kv, &then, &now, arena, undo_each, &u) : e;
}
