/* Plans the undo of one event: each key that it changed gets the version that it had before. */
#include "base/format.h"
#include "base/number.h"
#include "core/config/change/flag_write.h"
#include "core/config/change/segments.h"
#include "core/timeline/timeline.h"

/* The first RESTORED kinds are restored. The others can be in the same revision, and stay. */
static const enum keys_prefix_id kinds[] = { KEYS_CONFIG, KEYS_FLAG,  KEYS_FLAGSET, KEYS_ENV,
                                             KEYS_SCHEMA, KEYS_GUARD, KEYS_PROJECT, KEYS_SECRET };
enum { RESTORED = 5, KINDS = sizeof(kinds) / sizeof(*kinds) };
enum { WINDOW_WRITES = 2 * CHANGE_WINDOW_KEYS }; /* A change can have a second write, its reason. */

struct undoing {
    struct change_set *c;
    struct undo *u;
    const struct kv *kv;
    struct arena *arena;
};

static size_t kind_of(struct span key)
{
    size_t i = 0;
    while (i < KINDS && !span_starts(key, keys_prefix(kinds[i])))
        i++;
    return i;
}

bool undo_restores_key(struct span key)
{
    return kind_of(key) < RESTORED;
}

static void refuse(const struct undoing *x, enum err e, const char *why)
{
    if (!x->c->n_faults)
        change_set_add_error(x->c, e, SPAN_NONE, why);
}

static void refuse_key(const struct undoing *x, enum err e, struct span key, const char *why)
{
    struct change_subject s = change_subject_of(key);
    struct span name = s.environment.len
                           ? arena_format_span(x->arena, "%s %.*s in %.*s", s.kind,
                                               SPAN_ARG(s.name), SPAN_ARG(s.environment))
                           : span_from(key, KEYS_RESERVED.len);
    change_set_add_error(x->c, e, SPAN_NONE,
                         arena_format(x->arena, "%.*s %s", SPAN_ARG(name), why));
}

static void warn(const struct undoing *x, const char *text)
{
    if (!x->c->n_warnings)
        change_set_warn(x->c, text);
}

/* True if the caller's timeline shows the key's change as a part of the event. */
static bool is_selected(const struct undoing *x, struct span key)
{
    bool matches = timeline_query_matches_key(&x->u->only, key);
    bool is_readable = config_caller_may_read(x->c->world, key);
    if (matches && !is_readable)
        warn(x, "it also changed objects that you may not read, and those stay as they are");
    /* If this depended on the filter, the kind of refusal would spell out a hidden name. */
    x->u->has_unreadable |= !is_readable;
    return matches && is_readable;
}

/* A region that catches up stores unrelated writes in one revision, and two revisions can have the
 * same time. Neither may be undone together. */
static bool is_of_one_event(const struct undoing *x, const struct kv_version *v)
{
    struct timeline_position *found = &x->u->found;
    if (!found->revision)
        *found = (struct timeline_position){ kv_updated_ms(v), v->mod_revision, 0 };
    if (found->revision != v->mod_revision)
        refuse(x, ERR_CONFLICT,
               "several revisions have this time; give the home region's revision, with "
               "consistency=home");
    else if (found->at_ms != kv_updated_ms(v))
        refuse(x, ERR_CONFLICT,
               "this revision has several writes of another region; give the time of one");
    return found->revision == v->mod_revision && found->at_ms == kv_updated_ms(v);
}

/* True if the key's version `is` still has what `v` wrote, apart from a flag's switch. */
static bool is_unchanged_since(const struct kv_version *v, const struct kv_version *is,
                               struct arena *arena)
{
    return config_versions_have_same_value(v->tombstone ? NULL : v, is) ||
           (!v->tombstone && flag_is_only_switched_off(v, is, arena));
}

static void undo_write(const struct undoing *x, const struct kv_version *v)
{
    struct span key = kv_key(v);
    const struct kv_version *last = NULL, *was = NULL;
    if (kind_of(key) == KINDS)
        return;
    /* A revision can write a key twice, and sharing a key with regions stores it again. */
    (void)kv_distinct_versions(x->kv, key, v->mod_revision, &last, 1);
    if (last != v || !is_selected(x, key))
        return;
    if (!undo_restores_key(key)) {
        warn(x, "it also changed guards, projects or secrets, and those stay as they are");
        return;
    }
    if (!is_of_one_event(x, v))
        return;
    x->c->consent->restores = v->mod_revision - 1;
    (void)kv_versions(x->kv, key, v->mod_revision - 1, &was, 1);
    was = was && !was->tombstone ? was : NULL;
    const struct kv_version *is = kv_get(x->kv, key, 0);
    if (!was && (v->tombstone || !kv_is_creation(v)))
        refuse_key(x, ERR_COMPACTED, key, "no longer has the version from before that change");
    else if (x->c->consent->forced || config_versions_have_same_value(was, is) ||
             is_unchanged_since(v, is, x->arena))
        change_set_restore_key(x->c, x->kv, key, was, is, x->arena);
    else if (flag_has_switch_off(is, x->arena))
        refuse_key(x, ERR_CONFLICT, key,
                   was ? "was changed since: force=true reverts that change too, but the flag "
                         "stays off"
                       : "was changed since: force=true undoes the rest, but this flag stays, "
                         "because it is off");
    else
        refuse_key(x, ERR_CONFLICT, key, "was changed since: force=true reverts that change too");
}

/* A window's names are positions within the revision. */
static void plan_from_history(const struct undoing *x)
{
    struct change_window *w = &x->c->window;
    const struct kv_version *page[WINDOW_WRITES + 1];
    int64_t revision = x->u->revision, sub = 0;
    if (revision <= kv_compact_revision(x->kv)) {
        refuse(x, ERR_COMPACTED, "a compaction interrupted the undo; repeat the request");
        return;
    }
    (void)(w->from.len && number_read(w->from, &sub));
    size_t n =
        kv_past(x->kv, &(struct kv_cursor){ revision, (uint32_t)sub }, page, WINDOW_WRITES + 1);
    for (size_t i = 0; i < n && page[i]->mod_revision == revision; i++)
        if (i < WINDOW_WRITES)
            undo_write(x, page[i]);
        else
            w->until = arena_format_span(x->arena, "%010u", kv_sub_revision(page[i]));
}

/* Returns 0 if the event wrote the version, and a positive number if the version is later. */
static int64_t compare_with_event(const struct undo *u, const struct kv_version *v)
{
    return u->revision ? v->mod_revision - u->revision : kv_updated_ms(v) - u->at_ms;
}

/* `v` is the oldest kept version of its key. */
static void check_history(const struct undoing *x, const struct kv_version *v)
{
    if (compare_with_event(x->u, v) > 0 && (v->tombstone || !kv_is_creation(v)) &&
        undo_restores_key(kv_key(v)) && timeline_query_matches_key(&x->u->only, kv_key(v)) &&
        config_caller_may_read(x->c->world, kv_key(v)))
        warn(x, "some objects were changed so often since that their history no longer reaches "
                "back to it, and those stay as they are");
}

/* Each kind is a section. */
static void plan_from_keys(const struct undoing *x)
{
    struct change_window *w = &x->c->window;
    struct span root = keys_prefix(kinds[w->section]);
    struct span end =
        w->until.len ? ARENA_JOIN(x->arena, root, w->until) : kv_prefix_end(root, x->arena);
    struct kv_written page;
    size_t found = 0;
    w->n_sections = KINDS;
    kv_written(x->kv, ARENA_JOIN(x->arena, root, w->from), end, INT64_MIN, INT64_MAX, x->arena,
               &page);
    if (!page.over)
        w->until = span_from(page.next, root.len);
    for (size_t i = 0; i < page.n; i++) {
        const struct kv_version *v = page.items[i].version;
        if (found >= WINDOW_WRITES && !kv_same_key(v, page.items[i - 1].version)) {
            w->until = arena_copy(x->arena, span_from(kv_key(v), root.len));
            break;
        }
        if (i + 1 == page.n || !kv_same_key(v, page.items[i + 1].version))
            check_history(x, v);
        if (compare_with_event(x->u, v))
            continue;
        undo_write(x, v);
        found++;
    }
}

enum err undo_plan(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    struct undo *u = c->undo;
    const struct undoing x = { c, u, kv, arena };
    if (u->revision > kv_revision(kv))
        return ERR_REVISION_FUTURE;
    if (u->source == UNDO_NEW)
        u->source = u->revision && u->revision > kv_compact_revision(kv) ? UNDO_FROM_HISTORY
                                                                         : UNDO_FROM_KEYS;
    if (u->source == UNDO_FROM_HISTORY)
        plan_from_history(&x);
    else
        plan_from_keys(&x);
    bool is_last = !c->window.until.len && c->window.section + 1 >= c->window.n_sections;
    if (!is_last || u->found.revision || c->n_faults)
        return ERR_OK;
    if (u->has_unreadable)
        return ERR_PERMISSION_DENIED;
    refuse(&x, ERR_CONFIG_NOT_FOUND,
           "the history has no such change of a config, flag, segment, schema or environment; "
           "confman timeline lists the changes");
    return ERR_OK;
}
