/* Collects one page of the timeline from the index and the journal; see timeline.h. */
#include "core/timeline/timeline.h"
#include "base/format.h"
#include "base/text.h"
#include "core/config/change/draft_outline.h"
#include "core/config/change/flag_write.h"
#include "core/config/change/origin.h"
#include "core/keys/keys.h"
#include "core/project/plan.h"
#include "core/project/share.h"

enum { STEP_ENTRIES = 16 };

struct timeline {
    struct arena arena;
    const struct timeline_query *query;
    int64_t revision;
    struct index_filter filter;
    struct index_entry from;
    bool has_begun, gets_shares; /* The latter is true if others share with the query's project. */
    /* Newest first. One more than the page is kept, to know that there are more. */
    struct timeline_item **items;
    size_t n;
    /* The origin of the write that was looked at last, which the next one probably shares. */
    struct origin origin;
    int64_t origin_revision;
};

/* What one step works with. */
struct look {
    struct timeline *t;
    const struct timeline_index *index;
    const struct kv *kv;
    const struct event_reader *reader;
    struct arena *arena;
};

struct timeline *timeline_open(struct alloc *alloc, const struct timeline_query *q,
                               int64_t revision)
{
    struct timeline *t = mem_zero(alloc, sizeof(*t));
    arena_open(&t->arena, alloc);
    t->query = q;
    t->revision = revision;
    t->items = ARENA_ARRAY(&t->arena, struct timeline_item *, (size_t)q->limit + 2);
    t->filter.since_ms = q->since_ms;
    timeline_filter_set(&t->filter, q->project, q->scope, q->prefix, q->name);
    for (enum event_kind kind = 0; kind < EVENT_KINDS; kind++)
        t->filter.kinds[kind + 1] = !q->kinds.len || event_list_has(q->kinds, kind);
    t->from = q->has_before && q->before.at_ms < q->until_ms
                  ? timeline_index_place(q->before.at_ms, q->before.revision + (q->before.rank > 0))
                  : timeline_index_place(q->until_ms, 0);
    return t;
}

void timeline_close(struct timeline *t)
{
    struct alloc *alloc = t->arena.alloc;
    arena_close(&t->arena);
    mem_free(alloc, t, sizeof(*t));
}

/* ---- filters ---- */

bool timeline_kinds_are_valid(struct span kinds)
{
    return !span_contains(kinds, SPAN(".")) && event_list_is_valid(kinds);
}

static bool matches_object(const struct timeline_query *q, const struct event *e,
                           const struct event *object)
{
    struct span scope = timeline_scope_of(e);
    return span_starts(object->object, q->prefix) &&
           (!q->project.len || span_equal(e->project, q->project)) &&
           (!q->has_scope || (scope.len && span_equal(scope, q->scope))) &&
           (!q->kinds.len || event_list_has(q->kinds, e->kind));
}

static bool matches_single(const struct timeline_query *q, const struct event *e)
{
    return (!q->name.len || span_equal(q->name, e->object)) && matches_object(q, e, e);
}

bool timeline_query_matches_key(const struct timeline_query *query, struct span key)
{
    struct event e;
    return event_subject_of_key(key, &e) && matches_single(query, &e);
}

/* A draft or rollout is named by its ID, and matches a prefix if one of its objects does. A rollout
 * then shows that object. */
static bool matches(const struct timeline_query *q, struct event *e, struct arena *arena)
{
    struct event object;
    if (!e->is_of_set)
        return matches_single(q, e);
    if (q->name.len && !span_is(q->name, arena_format(arena, "%lld", (long long)e->number)))
        return false;
    for (size_t i = 0; i < e->keys.n; i++)
        if (event_subject_of_key(e->keys.items[i], &object) && matches_object(q, e, &object)) {
            e->object = e->entry ? object.object : e->object;
            return true;
        }
    return false;
}

/* If the event changes something that is shared with the query's project, gives it to that project
 * and returns true. Its keys still decide who may see it. */
static bool adopt_if_shared(const struct look *x, struct event *e)
{
    struct span project = x->t->query->project;
    struct event object;
    for (size_t i = 0; x->t->gets_shares && i < e->keys.n; i++) {
        if (!event_subject_of_key(e->keys.items[i], &object) || span_equal(object.project, project))
            continue;
        struct share s = { object.project, project,
                           share_kind_parse(span_text(event_rows[object.kind].kind)), object.object,
                           false };
        if (s.kind == SHARE_SECRET)
            span_cut(&s.name, '/');
        if (s.kind != SHARE_KINDS && share_is_live(x->kv, s, x->arena)) {
            e->project = project;
            return true;
        }
    }
    return false;
}

/* ---- the page ---- */

static int compare_places(struct timeline_position a, struct timeline_position b)
{
    if (a.at_ms != b.at_ms)
        return a.at_ms < b.at_ms ? -1 : 1;
    if (a.revision != b.revision)
        return a.revision < b.revision ? -1 : 1;
    return (a.rank > b.rank) - (a.rank < b.rank);
}

static bool is_full(const struct timeline *t)
{
    return t->n > (size_t)t->query->limit;
}

static bool is_wanted(const struct timeline *t, struct timeline_position p)
{
    const struct timeline_query *q = t->query;
    return p.at_ms >= q->since_ms && p.at_ms < q->until_ms &&
           (!q->has_before || compare_places(p, q->before) < 0) &&
           (!is_full(t) || compare_places(p, t->items[t->n - 1]->place) > 0);
}

/* Returns how many items are newer. */
static size_t position_of(const struct timeline *t, struct timeline_position p)
{
    size_t at = t->n;
    while (at && compare_places(t->items[at - 1]->place, p) <= 0)
        at--;
    return at;
}

static struct timeline_item *find_item(const struct timeline *t, struct timeline_position p)
{
    size_t at = position_of(t, p);
    return at < t->n && !compare_places(t->items[at]->place, p) ? t->items[at] : NULL;
}

/* The place must be wanted. */
static struct timeline_item *add_event(struct timeline *t, struct timeline_position place,
                                       const struct event *e)
{
    struct timeline_item *item = find_item(t, place);
    if (!item) {
        size_t at = position_of(t, place);
        memmove(t->items + at + 1, t->items + at, (t->n - at) * sizeof(item));
        t->n += !is_full(t);
        item = t->items[at] = ARENA_NEW(&t->arena, struct timeline_item);
        item->place = place;
        item->written_ms = e->at_ms;
        item->by = arena_copy(&t->arena, e->actor);
    }
    if (!item->why.len && e->reason.len)
        item->why = arena_copy(&t->arena, e->reason);
    item->excludes_undo |= item->written_ms != e->at_ms;
    item->is_mixed |= item->n && strcmp(event_rows[e->kind].action,
                                        event_rows[item->events[0]->kind].action) != 0;
    item->total++;
    if (item->n == TIMELINE_LISTED_MAX)
        return item;
    struct event *copy = ARENA_NEW(&t->arena, struct event);
    *copy = (struct event){ .kind = e->kind,
                            .project = arena_copy(&t->arena, e->project),
                            .environment = arena_copy(&t->arena, e->environment),
                            .name_space = arena_copy(&t->arena, e->name_space),
                            .object = arena_copy(&t->arena, e->object),
                            .details = arena_copy(&t->arena, e->details),
                            .number = e->number,
                            .is_of_set = e->is_of_set };
    item->events[item->n++] = copy;
    return item;
}

struct timeline_item *const *timeline_page(const struct timeline *t, size_t *n, bool *has_more)
{
    *has_more = is_full(t);
    *n = t->n - *has_more;
    return t->items;
}

/* ---- writes ---- */

/* The transaction that publishes a draft also writes the draft's state (origin.h). */
static const struct origin *find_origin(const struct look *x, const struct index_entry *entry,
                                        const struct kv_version *write)
{
    struct timeline *t = x->t;
    if (t->origin_revision == entry->revision && t->origin.at_ms == kv_updated_ms(write))
        return t->origin.draft ? &t->origin : NULL;
    struct index_filter drafts = { .since_ms = entry->at_ms };
    struct index_entry from = timeline_index_place(entry->at_ms, entry->revision + 1), found;
    drafts.kinds[event_first_of_kind(EVENT_DRAFT_PUBLISHED) + 1] = true;
    t->origin = (struct origin){ .at_ms = kv_updated_ms(write) };
    t->origin_revision = entry->revision;
    for (bool more = true; more && !t->origin.draft && from.revision >= entry->revision;) {
        size_t n = 1;
        more = timeline_index_list(x->index, &drafts, &from, &found, &n);
        struct span key = n ? kv_key_by_id(x->kv, found.key) : SPAN_NONE;
        const struct kv_version *state = key.len ? kv_get(x->kv, key, 0) : NULL;
        if (state && state->mod_revision == entry->revision &&
            kv_updated_ms(state) == t->origin.at_ms)
            t->origin.draft = event_draft_of_state_key(key);
    }
    return t->origin.draft ? &t->origin : NULL;
}

/* No undo switches a flag on, or deletes a project's environment. */
static bool is_undoable(const struct kv *kv, const struct kv_version *v, struct arena *arena)
{
    const struct kv_version *last = NULL, *was = NULL;
    if (!undo_restores_key(kv_key(v)) || !kv_distinct_versions(kv, kv_key(v), 0, &last, 1) ||
        last != v)
        return false;
    (void)kv_versions(kv, kv_key(v), v->mod_revision - 1, &was, 1);
    was = was && !was->tombstone ? was : NULL;
    struct span environments = keys_prefix(KEYS_ENV);
    if (!was && span_starts(kv_key(v), environments))
        return !project_lists_environment(kv, span_from(kv_key(v), environments.len), arena);
    return !flag_is_only_switched_off(was, v, arena);
}

static bool is_by(const struct look *x, const struct index_entry *entry, const struct kv_version *v,
                  struct span actor)
{
    const struct timeline_query *q = x->t->query;
    return !q->has_by || span_equal(actor, q->by) ||
           (q->by.len &&
            span_equal(origin_author(find_origin(x, entry, v), x->kv, x->arena), q->by));
}

/* An event of a draft covers whole parts, and is shown only to a reader of all its keys. So one key
 * of each part can rule out all of the draft's events. */
static bool may_show_draft(const struct look *x, const struct draft_outline *outline)
{
    struct span project = x->t->gets_shares ? SPAN_NONE : x->t->query->project;
    for (size_t i = 0; outline && i < outline->n_parts; i++) {
        struct event object, e = { .is_of_set = true, .keys = { &outline->parts[i].first, 1 } };
        if (!event_subject_of_key(e.keys.items[0], &object) ||
            ((!project.len || span_equal(object.project, project)) &&
             event_show(&e, x->reader, x->arena)))
            return true;
    }
    return !outline;
}

/* Most writes that a query leaves out can be told by their keys alone. */
static bool may_be_shown(const struct look *x, const struct index_entry *entry,
                         const struct kv_version *v, bool *has_parsed)
{
    struct event e;
    if (!event_subject_of_key(kv_key(v), &e)) {
        const struct kv_version *record = event_draft_record(x->kv, v, x->arena);
        return !record || (is_by(x, entry, v, kv_author(x->kv, v)) &&
                           may_show_draft(x, draft_outline_of(timeline_index_outlines(x->index),
                                                              record, x->arena, has_parsed)));
    }
    e.keys = (struct event_keys){ &e.key, 1 };
    (void)adopt_if_shared(x, &e);
    return is_by(x, entry, v, kv_author(x->kv, v)) && matches_single(x->t->query, &e) &&
           (e.kind == EVENT_TARGET_CREATED || event_show(&e, x->reader, x->arena));
}

static struct timeline_item *add_written_event(const struct look *x, struct timeline_position place,
                                               struct event *e, const struct kv_version *v)
{
    bool is_own_environment = span_starts(e->key, keys_prefix(KEYS_ENV_OWN));
    if (is_own_environment && x->t->query->project.len) /* Inside the project, its name is short. */
        span_cut(&e->object, '.');
    struct timeline_item *item = add_event(x->t, place, e);
    item->has_undoable = item->has_undoable || is_undoable(x->kv, v, x->arena);
    item->excludes_undo |=
        is_own_environment || e->kind == EVENT_PROJECT_CREATED || e->kind == EVENT_PROJECT_DELETED;
    return item;
}

/* Returns true if it has parsed a large draft. */
static bool add_write(const struct look *x, const struct index_entry *entry)
{
    const struct timeline_query *q = x->t->query;
    struct timeline_position place = { entry->at_ms, entry->revision, 0 };
    const struct kv_version *v = is_wanted(x->t, place) ? timeline_index_write(x->kv, entry) : NULL;
    bool has_parsed = false;
    if (!v || (q->late && kv_updated_ms(v) >= place.at_ms) ||
        !may_be_shown(x, entry, v, &has_parsed))
        return has_parsed;
    /* An item that lists a draft's changes names the draft as their origin. */
    struct timeline_item *item = find_item(x->t, place);
    if (item && item->draft && item->draft == event_draft_of_state_key(kv_key(v)))
        return has_parsed;
    struct events all = events_of_past_write(x->kv, v, x->arena);
    for (size_t i = 0; i < all.n; i++) {
        struct event *e = &all.items[i];
        e->reason = item && e->reason_keys.n ? SPAN_NONE : e->reason; /* It is checked only once. */
        bool is_shared = adopt_if_shared(x, e);
        if (!matches(q, e, x->arena) || !is_by(x, entry, v, e->actor) ||
            !event_show(e, x->reader, x->arena))
            continue;
        item = add_written_event(x, place, e, v);
        item->excludes_undo |= is_shared; /* An undo restores only the project's own keys. */
        if (e->is_of_set)
            continue;
        if (item->written_ms == e->at_ms && find_origin(x, entry, v))
            item->draft = x->t->origin.draft;
        break; /* Another event would be the same one for another project. */
    }
    return has_parsed || (all.n && event_is_costly(x->kv, v, x->arena));
}

static void add_log_entries(const struct look *x, const struct index_entry *entry)
{
    const struct timeline_query *q = x->t->query;
    struct span key = q->late ? SPAN_NONE : kv_key_by_id(x->kv, entry->key);
    struct events all = key.len ? events_of_log(x->kv, key, x->arena) : (struct events){ NULL, 0 };
    for (size_t i = 0; i < all.n; i++) {
        struct event *e = &all.items[i];
        struct timeline_position place = { e->at_ms, 0, e->entry };
        if (e->is_of_set && !e->actor.len)
            e->actor = SPAN("rollout");
        (void)adopt_if_shared(x, e);
        if (e->at_ms == entry->at_ms && is_wanted(x->t, place) && matches(q, e, x->arena) &&
            (!q->has_by || (e->actor.len && span_equal(e->actor, q->by))) &&
            event_show(e, x->reader, x->arena))
            add_event(x->t, place, e);
    }
}

bool timeline_step(struct timeline *t, const struct timeline_index *index, const struct kv *kv,
                   const struct event_reader *reader, struct arena *arena)
{
    const struct look x = { t, index, kv, reader, arena };
    struct index_entry entries[STEP_ENTRIES];
    size_t n = STEP_ENTRIES;
    if (!timeline_index_has(index, t->revision))
        return true;
    if (!t->has_begun && t->query->project.len && shares_received(kv, t->query->project, arena).n) {
        t->gets_shares = true;
        t->filter.tags.project = 0;
    }
    t->has_begun = true;
    bool more = timeline_index_list(index, &t->filter, &t->from, entries, &n);
    for (size_t i = 0; i < n; i++) {
        /* The index has the entries of logs within one millisecond in no useful order. */
        struct timeline_position newest = { entries[i].at_ms, entries[i].revision,
                                            entries[i].revision ? 0 : INT64_MAX };
        if (is_full(t) && compare_places(newest, t->items[t->n - 1]->place) <= 0)
            return false;
        if (!entries[i].revision) {
            add_log_entries(&x, &entries[i]);
        } else if (add_write(&x, &entries[i])) {
            t->from = entries[i];
            return true;
        }
    }
    return more && !(is_full(t) && t->from.at_ms < t->items[t->n - 1]->place.at_ms);
}

/* An entry is identified by its revision, and its rank among the entries with that revision. Its
 * index would change when old entries are dropped. */
void timeline_add_journal_entries(struct timeline *t, const struct journal *j,
                                  const struct event_reader *reader, struct arena *arena)
{
    struct timeline_query query = *t->query, *q = &query;
    bool sees_all = reader->may_read(reader->context, keys_prefix(KEYS_AUDIT), SPAN_NONE);
    /* Where the cluster's members are not shown, the kind "member" means those of projects. */
    if ((q->project.len || !sees_all) && event_list_has(q->kinds, EVENT_MEMBER_ADD))
        q->kinds = ARENA_JOIN(arena, SPAN("user,"), q->kinds);
    size_t n = q->prefix.len || q->has_scope || q->late ? 0 : journal_count(j);
    struct timeline_position *places = ARENA_ARRAY(arena, struct timeline_position, n + 1);
    for (size_t i = 0; i < n; i++) {
        struct journal_entry l = journal_get_entry(j, i);
        bool follows = i && places[i - 1].revision == l.revision;
        places[i] =
            (struct timeline_position){ l.at_ms, l.revision, follows ? places[i - 1].rank + 1 : 1 };
    }
    while (n--) {
        if (!is_wanted(t, places[n]))
            continue;
        struct journal_entry l = journal_get_entry(j, n);
        struct event e = event_of_journal_entry(&l);
        if (matches_single(q, &e) && (!q->has_by || span_equal(e.actor, q->by)) &&
            (sees_all || (e.project.len && reader->is_member(reader->context, e.project))))
            add_event(t, places[n], &e);
    }
}
