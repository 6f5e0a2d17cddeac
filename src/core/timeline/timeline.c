/* Collects the newest changes from the stored key history and the journal; see timeline.h. */
#include "core/config/change/segments.h"
#include "core/timeline/timeline.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "core/arrival/arrival.h"
#include "core/config/change/flag_write.h"
#include "core/config/change/origin.h"
#include "core/project/share.h"
#include "core/rollout/rollout.h"
#include "core/rollout/client_error.h"
#include "core/secret/secret.h"

/* The kinds of key that the timeline reports. `scoped` is true if the first path segment of such a
 * key names an environment or a namespace. */
static const struct source {
    uint8_t row;
    bool scoped;
    const char *kind;
} sources[] = {
    { KEYS_CONFIG, true, "config" },
    { KEYS_FLAG, true, "flag" },
    { KEYS_FLAGSET, true, "flagset" },
    { KEYS_ROLLOUT_STATE, true, "rollout" },
    { KEYS_ENV, false, "environment" },
    { KEYS_ENV_OWN, false, "environment" },
    { KEYS_SCHEMA, false, "schema" },
    { KEYS_GUARD, false, "guard" },
    { KEYS_PROJECT, false, "project" },
    { KEYS_SHARE, false, "share" },
    { KEYS_SECRET, true, "secret" },
    { KEYS_NAMESPACE, false, "namespace" },
    { KEYS_TRANSIT, false, "transit key" },
    { KEYS_ACCOUNT, false, "service account" },
    { KEYS_MAINTENANCE, false, "maintenance" },
};
enum { SOURCES = sizeof(sources) / sizeof(*sources) };

static const struct {
    const char *what, *action;
} rollout_actions[] = { { "started", "started" }, { "wave", "advanced" },
                        { "held", "held" },       { "paused", "paused" },
                        { "resumed", "resumed" }, { "approved", "approved" },
                        { "skipped", "skipped" }, { "undone", "undone" } };
enum {
    ROLLOUT_ACTIONS = sizeof(rollout_actions) / sizeof(*rollout_actions),
    ROLLOUTS_PER_STEP = 16
};

struct timeline {
    struct alloc *alloc;
    const struct timeline_query *query;
    struct timeline_change *items; /* a heap with the oldest change on top */
    size_t n, cap;
    size_t source; /* index into `sources`: the kind of key being scanned */
    /* The key at which the scan resumes; empty when it starts on a new kind of key. */
    struct buf from;
    bool cut;
    struct origins origins; /* loaded by the first step */
    bool has_origins;
    struct map events; /* those that have a change in `items`, by event_id */
};

struct timeline *timeline_open(struct alloc *alloc, const struct timeline_query *query)
{
    struct timeline *t = mem_zero(alloc, sizeof(*t));
    t->alloc = alloc;
    t->query = query;
    buf_open(&t->from, alloc);
    map_open(&t->events, alloc);
    return t;
}

static uint64_t event_id(struct timeline_position p)
{
    return ((uint64_t)p.at_ms << 24) + (uint64_t)p.revision;
}

static void drop_change(struct timeline *t, const struct timeline_change *c)
{
    mem_free(t->alloc, c->bytes, c->size);
    if (c->event && !--c->event->kept)
        mem_free(t->alloc, map_remove(&t->events, event_id(c->place)), sizeof(*c->event));
}

void timeline_close(struct timeline *t)
{
    for (size_t i = 0; i < t->n; i++)
        drop_change(t, &t->items[i]);
    mem_free(t->alloc, t->items, t->cap * sizeof(*t->items));
    buf_close(&t->from);
    map_close(&t->events);
    if (t->has_origins)
        origins_close(&t->origins);
    mem_free(t->alloc, t, sizeof(*t));
}

/* ---- kinds ---- */

/* Removes the first name from a comma-separated list and returns it. */
static struct span next_kind(struct span *list)
{
    const uint8_t *comma = memchr(list->data, ',', list->len);
    struct span name = span_of(list->data, comma ? (size_t)(comma - list->data) : list->len);
    *list = span_from(*list, comma ? name.len + 1 : name.len);
    return name;
}

bool timeline_change_kind_filter_is_valid(struct span kinds)
{
    bool known = true;
    while (known && kinds.len) {
        struct span name = next_kind(&kinds);
        known = false;
        for (size_t i = 0; i < SOURCES; i++)
            known = known || span_is(name, sources[i].kind);
        for (int what = 1; what < JOURNAL_WHAT_END; what++)
            known = known || span_is(name, journal_event_object_type_name((uint8_t)what));
    }
    return known;
}

static bool wants_kind(const struct timeline_query *query, const char *kind)
{
    for (struct span rest = query->kinds; rest.len;)
        if (span_is(next_kind(&rest), kind))
            return true;
    return !query->kinds.len;
}

/* ---- keeping the newest changes ---- */

static int compare_places(struct timeline_position a, struct timeline_position b)
{
    if (a.at_ms != b.at_ms)
        return a.at_ms < b.at_ms ? -1 : 1;
    if (a.revision != b.revision)
        return a.revision < b.revision ? -1 : 1;
    return (a.rank > b.rank) - (a.rank < b.rank);
}

/* Returns the sort rank of an event that has no revision. The rank is derived from a hash of the
 * object's name and the event's number within that object. It is positive and has at most 18
 * digits, so that it fits in a paging cursor. */
static int64_t rank_of(struct span object, int64_t number)
{
    uint64_t hash = hash_bytes_xxh3(object, 0); /* this hash is the same in all releases */
    return (int64_t)((hash >> 5) + (uint32_t)number + 1);
}

static int compare(const struct timeline_change *a, const struct timeline_change *b)
{
    int c = compare_places(a->place, b->place);
    return c ? c : (a->sub > b->sub) - (a->sub < b->sub);
}

static void swap(struct timeline_change *a, struct timeline_change *b)
{
    struct timeline_change c = *a;
    *a = *b;
    *b = c;
}

static void sift_down(struct timeline *t)
{
    for (size_t at = 0, child; (child = 2 * at + 1) < t->n; at = child) {
        child += child + 1 < t->n && compare(&t->items[child + 1], &t->items[child]) < 0;
        if (compare(&t->items[at], &t->items[child]) <= 0)
            return;
        swap(&t->items[at], &t->items[child]);
    }
}

static void sift_up(struct timeline *t)
{
    for (size_t at = t->n - 1; at && compare(&t->items[at], &t->items[(at - 1) / 2]) < 0;
         at = (at - 1) / 2)
        swap(&t->items[at], &t->items[(at - 1) / 2]);
}

/* Copies the change's strings into one allocation that the change owns. */
static void copy_strings(struct timeline *t, struct timeline_change *c)
{
    struct span *texts[] = { &c->scope, &c->name, &c->more, &c->by, &c->why };
    size_t at = 0;
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        c->size += texts[i]->len;
    c->bytes = c->size ? mem_alloc(t->alloc, c->size) : NULL;
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++) {
        if (texts[i]->len)
            memcpy(c->bytes + at, texts[i]->data, texts[i]->len);
        *texts[i] = span_of(c->bytes ? c->bytes + at : NULL, texts[i]->len);
        at += texts[i]->len;
    }
}

static void add_change(struct timeline *t, struct timeline_change c)
{
    bool is_wanted = !t->query->late || timeline_change_was_late(&c);
    bool is_full = t->n == TIMELINE_CHANGES_MAX;
    t->cut |= is_wanted && is_full;
    if (!is_wanted || (is_full && compare(&c, &t->items[0]) <= 0)) {
        drop_change(t, &c);
        return;
    }
    if (is_full) {
        drop_change(t, &t->items[0]);
        t->items[0] = t->items[--t->n];
        sift_down(t);
    }
    if (t->n == t->cap) {
        size_t cap = t->cap ? t->cap * 2 : 32;
        t->items =
            mem_resize(t->alloc, t->items, t->cap * sizeof(*t->items), cap * sizeof(*t->items));
        t->cap = cap;
    }
    copy_strings(t, &c);
    t->items[t->n++] = c;
    sift_up(t);
}

static bool in_time_range(const struct timeline_query *query, int64_t at_ms,
                          struct timeline_position p)
{
    return at_ms >= query->since_ms && at_ms < query->until_ms &&
           (!query->has_before || compare_places(p, query->before) < 0);
}

/* ---- keys ---- */

static bool is_in_project(const struct timeline_change *c, struct span project)
{
    if (!project.len)
        return true;
    if (c->row == KEYS_SECRET)
        return span_equal(c->scope, project);
    if (c->row == KEYS_ACCOUNT)
        return span_equal(project_of_key_account(c->name), project);
    if (c->row == KEYS_NAMESPACE || c->row == KEYS_PROJECT)
        return span_equal(c->name, project);
    if (c->row == KEYS_GUARD && span_starts(c->name, SPAN(PROJECT_GUARD_PREFIX)))
        return span_equal(span_from(c->name, strlen(PROJECT_GUARD_PREFIX)), project);
    bool named = c->row == KEYS_CONFIG || c->row == KEYS_FLAG || c->row == KEYS_ROLLOUT_STATE ||
                 c->row == KEYS_SCHEMA || c->row == KEYS_GUARD || c->row == KEYS_ENV_OWN;
    return named && span_equal(project_name_of(c->name), project);
}

static bool wants_name(const struct timeline_query *query, struct span name)
{
    return !query->name.len || span_equal(query->name, name);
}

/* Splits the key into scope and name. Returns false if the query does not match them. */
static bool split_and_match(const struct timeline_query *query, const struct source *s,
                            struct span key, struct timeline_change *out)
{
    struct span rest = span_from(key, keys_prefix((enum keys_prefix_id)s->row).len);
    out->row = s->row;
    out->name = rest;
    struct share share;
    if (share_key_parse(key, &share)) { /* It belongs to both projects. */
        out->name = share.name;
        return span_starts(out->name, query->prefix) && wants_name(query, out->name) &&
               !query->has_scope &&
               (!query->project.len || span_equal(share.owner, query->project) ||
                span_equal(share.reader, query->project));
    }
    if (s->scoped) {
        const uint8_t *slash = rest.len ? memchr(rest.data, '/', rest.len) : NULL;
        size_t len = slash ? (size_t)(slash - rest.data) : rest.len;
        out->scope = span_of(rest.data, len);
        out->name = span_from(rest, slash ? len + 1 : len);
    }
    return span_starts(out->name, query->prefix) &&
           wants_name(query, s->row == KEYS_FLAG ? change_subject_of(key).name : out->name) &&
           is_in_project(out, query->project) &&
           (!query->has_scope || (s->scoped && span_equal(out->scope, query->scope)));
}

bool timeline_query_matches_key(const struct timeline_query *query, struct span key)
{
    struct timeline_change c = { 0 };
    for (const struct source *s = sources; s < sources + SOURCES; s++)
        if (span_starts(key, keys_prefix((enum keys_prefix_id)s->row)))
            return wants_kind(query, s->kind) && split_and_match(query, s, key, &c);
    return false;
}

/* Counts the change in its event. Sets c->event unless the event has enough changes to list. */
static struct timeline_event *join_event(struct timeline *t, struct timeline_change *c)
{
    struct timeline_event *e = map_get(&t->events, event_id(c->place));
    if (!e) {
        e = mem_zero(t->alloc, sizeof(*e));
        e->written_ms = c->written_ms;
        map_set(&t->events, event_id(c->place), e);
    }
    e->total++;
    e->excludes_undo |= e->written_ms != c->written_ms || c->row == KEYS_ENV_OWN ||
                        (c->row == KEYS_PROJECT && c->action != TIMELINE_CHANGED);
    c->event = e->kept < TIMELINE_LISTED_MAX ? e : NULL;
    e->kept += c->event != NULL;
    return e;
}

static bool is_by(const struct timeline_query *query, const struct timeline_change *c,
                  const struct kv *kv, struct arena *arena)
{
    return !query->has_by || span_equal(c->by, query->by) ||
           (query->by.len && span_equal(origin_author(c->origin, kv, arena), query->by));
}

/* No undo switches a flag on. */
static bool is_undoable(const struct kv *kv, const struct kv_write *w, struct arena *arena)
{
    const struct kv_version *v = w->version, *was = NULL;
    if (!w->newest || !undo_restores_key(kv_key(v)))
        return false;
    (void)kv_versions(kv, kv_key(v), v->mod_revision - 1, &was, 1);
    return !flag_is_only_switched_off(was && !was->tombstone ? was : NULL, v, arena);
}

/* An ended share may keep its record, so the action follows from whether the share is live. Returns
 * false if the write does not change that. */
static bool describe_share(const struct kv *kv, const struct kv_version *v,
                           struct timeline_change *c, struct arena *arena)
{
    const struct kv_version *was = NULL;
    struct share s;
    if (!share_key_parse(kv_key(v), &s))
        return false;
    (void)kv_versions(kv, kv_key(v), v->mod_revision - 1, &was, 1);
    bool ends = v->tombstone || span_is(kv_value(v), SHARE_ENDED);
    c->action = ends ? TIMELINE_DELETED : TIMELINE_CREATED;
    c->version = 0;
    c->more = arena_format_span(arena, "a %s of project %.*s, with project %.*s",
                                share_kind_words[s.kind], SPAN_ARG(s.owner), SPAN_ARG(s.reader));
    return !ends || !was || was->tombstone || !span_is(kv_value(was), SHARE_ENDED);
}

static void add_write(struct timeline *t, const struct kv *kv, const struct kv_write *w,
                      struct timeline_change c, const struct timeline_callbacks *sight,
                      struct arena *arena)
{
    const struct kv_version *v = w->version;
    c.origin = origins_find(&t->origins, v);
    c.written_ms = kv_updated_ms(v);
    c.place = (struct timeline_position){ arrival_ms(kv, v->mod_revision, c.written_ms),
                                          v->mod_revision, 0 };
    c.sub = kv_sub_revision(v);
    c.newest = w->newest;
    if (c.row == KEYS_ENV_OWN && t->query->project.len) /* Inside the project, it is short. */
        span_cut(&c.name, '.');
    c.by = kv_author(kv, v);
    c.action = v->tombstone        ? TIMELINE_DELETED
               : kv_is_creation(v) ? TIMELINE_CREATED
                                   : TIMELINE_CHANGED;
    if (!c.version && !v->tombstone)
        c.version = kv_get_cumulative_version_number(v);
    if (c.row == KEYS_SHARE && !describe_share(kv, v, &c, arena))
        return;
    if (!in_time_range(t->query, c.place.at_ms, c.place) || !is_by(t->query, &c, kv, arena) ||
        !sight->may(sight->context, kv_key(v)))
        return;
    struct timeline_event *event = join_event(t, &c);
    event->has_undoable = event->has_undoable || is_undoable(kv, w, arena);
    if (!c.event)
        return;
    c.why = change_log_get_message_for_key_version(kv, v);
    add_change(t, c);
}

/* Removes duplicates from the writes of one key, which are given newest first. If the same write
 * was stored more than once, only its oldest revision is kept. Returns how many writes are left. */
static size_t drop_repeated_writes(struct kv_write *w, size_t n)
{
    size_t kept = 1;
    for (size_t i = 1; i < n; i++)
        if (kv_is_same_write(w[kept - 1].version, w[i].version))
            w[kept - 1].version = w[i].version;
        else
            w[kept++] = w[i];
    return kept;
}

/* Adds events for the versions of a secret whose writes were compacted. The secret's record still
 * has their creation times, but not their authors. */
static void add_older_versions(struct timeline *t, const struct secret *s, int64_t below,
                               struct timeline_change c, struct span key,
                               const struct timeline_callbacks *sight)
{
    for (size_t i = 0; i < s->n; i++) {
        c.version = s->versions[i].number;
        c.place = (struct timeline_position){ .at_ms = s->versions[i].created_ms,
                                              .rank = rank_of(key, c.version) };
        c.action = c.version == 1 ? TIMELINE_CREATED : TIMELINE_CHANGED;
        if (c.version < below && !t->query->has_by &&
            in_time_range(t->query, c.place.at_ms, c.place) && sight->may(sight->context, key))
            add_change(t, c);
    }
}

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
    return !v->tombstone && secret_read(kv_value(v), out) == ERR_OK;
}

/* True if the server made this write to re-encrypt a secret. Such a write has the author "server"
 * or "server for USER" (see rewrap_author). */
static bool is_reencryption(const struct kv *kv, const struct kv_version *write)
{
    struct span author = kv_author(kv, write);
    return span_is(author, "server") || span_starts(author, SPAN("server for "));
}

bool timeline_is_new_secret_version(const struct kv *kv, const struct kv_version *write,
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

/* Adds all stored writes of one secret, which are given newest first. The records s and before are
 * scratch space. */
static void add_secret(struct timeline *t, const struct kv *kv, const struct kv_write *w, size_t n,
                       const struct timeline_change *about, const struct timeline_callbacks *sight,
                       struct secret *s, struct secret *before, struct arena *arena)
{
    for (size_t i = 0; i < n; i++) {
        struct timeline_change c = *about;
        const struct kv_version *v = w[i].version;
        bool read = read_secret(v, s);
        bool oldest = i + 1 == n;
        bool edit = read && (oldest ? s->n && !timeline_is_new_secret_version(kv, v, s)
                                    : read_secret(w[i + 1].version, before) &&
                                          before->current == s->current);
        if (edit && !oldest)
            c.more = describe_secret_edit(before, s, kv_updated_ms(v), arena);
        if (edit && !c.more.len && is_reencryption(kv, v))
            c.more = SPAN("re-encrypted");
        else if (edit && oldest)
            c.more = SPAN("details compacted");
        c.version = read ? s->current : 0;
        add_write(t, kv, &w[i], c, sight, arena);
        if (read && oldest)
            add_older_versions(t, s, edit ? INT64_MAX : s->current, *about, kv_key(v), sight);
    }
}

/* Sets the name and scope of `c` to those of the rollout's first key that matches the query.
 * Returns false if no key matches, or if the caller may not see all of the rollout's keys. */
static bool name_rollout(const struct timeline_query *query, const struct rollout *r,
                         const struct timeline_callbacks *sight, struct timeline_change *c)
{
    bool found = false;
    for (size_t i = 0; i < r->plan.n_changes; i++) {
        if (!sight->may(sight->context, r->plan.changes[i].key))
            return false;
        if (found)
            continue;
        rollout_parse_key_environment_and_name(r->plan.changes[i].key, &c->scope, &c->name);
        found = span_starts(c->name, query->prefix) && is_in_project(c, query->project) &&
                (!query->has_scope || span_equal(c->scope, query->scope));
    }
    return found;
}

/* Adds a rollout's events to the timeline. They come from the event log in the rollout's state, so
 * compaction does not remove them. Completion gets no event, because it already appears as a change
 * of the rollout's keys. */
static void add_rollout(struct timeline *t, const struct rollout *r,
                        const struct timeline_callbacks *sight, struct arena *arena)
{
    struct timeline_change c = { .row = KEYS_ROLLOUT_STATE };
    if (!r || !name_rollout(t->query, r, sight, &c))
        return;
    struct span id = arena_format_span(arena, "%lld", (long long)r->id);
    for (; wants_name(t->query, id) && c.sub < r->state.n_log; c.sub++) {
        const struct rollout_event *e = &r->state.log[c.sub];
        c.place.at_ms = e->at_ms;
        c.place.rank = rank_of(id, c.sub);
        c.by = e->by.len ? e->by : SPAN("rollout");
        c.why = c.sub ? client_error_redact_unless_authorized(e->why, sight->may_read_range,
                                                              sight->context, arena)
                      : r->plan.change_log;
        const char *wave =
            arena_format(arena, ", wave %lld of %zu", (long long)e->wave, r->plan.n_waves);
        c.more = arena_format_span(arena, "rollout %lld%s", (long long)r->id, e->wave ? wave : "");
        for (c.action = 0; c.action < ROLLOUT_ACTIONS; c.action++)
            if (span_is(e->what, rollout_actions[c.action].what) &&
                in_time_range(t->query, c.place.at_ms, c.place) &&
                (!t->query->has_by || span_equal(c.by, t->query->by)))
                add_change(t, c);
    }
}

static void step_rollouts(struct timeline *t, const struct kv *kv,
                          const struct timeline_callbacks *sight, struct arena *arena)
{
    struct span from =
        t->from.len ? arena_copy(arena, buf_all(&t->from)) : keys_prefix(KEYS_ROLLOUT_STATE);
    struct kv_page page;
    enum err e = kv_page(kv, from, keys_prefix_end(KEYS_ROLLOUT_STATE), kv_revision(kv),
                         ROLLOUTS_PER_STEP, arena, &page);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < page.n; i++)
        if (kv_updated_ms(page.items[i]) >= t->query->since_ms)
            add_rollout(t, rollout_load(kv, rollout_id_from_state_key(page.items[i]), 0, arena),
                        sight, arena);
    buf_reset(&t->from);
    buf_span(&t->from, page.over ? SPAN_NONE : page.next);
    t->source += page.over;
}

/* Returns the key at which to continue scanning a source, and sets *end to the end of its range. */
static struct span range_of(const struct timeline *t, const struct source *s, struct arena *arena,
                            struct span *end)
{
    struct span root = keys_prefix((enum keys_prefix_id)s->row);
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_span(&b, root);
    if (s->scoped && t->query->has_scope) {
        buf_span(&b, t->query->scope);
        buf_u8(&b, '/');
    }
    if (s->scoped ? t->query->has_scope : s->row != KEYS_SHARE)
        buf_span(&b, t->query->prefix);
    struct span from = arena_take(arena, &b);
    *end = kv_prefix_end(from, arena);
    return t->from.len ? arena_copy(arena, buf_all(&t->from)) : from;
}

bool timeline_scan_step(struct timeline *t, const struct kv *kv,
                        const struct timeline_callbacks *sight, struct arena *arena)
{
    const struct source *s = &sources[t->source];
    const struct timeline_query *query = t->query;
    struct kv_written page;
    if (!t->has_origins) {
        origins_open_drafts(&t->origins, kv, arena);
        t->has_origins = true;
        return true;
    }
    if (!wants_kind(query, s->kind))
        return ++t->source < SOURCES;
    if (s->row == KEYS_ROLLOUT_STATE) {
        step_rollouts(t, kv, sight, arena);
        return t->source < SOURCES;
    }
    struct span end, from = range_of(t, s, arena, &end);
    bool secrets = s->row == KEYS_SECRET;
    struct secret *record = secrets ? ARENA_NEW(arena, struct secret) : NULL;
    struct secret *before = secrets ? ARENA_NEW(arena, struct secret) : NULL;
    kv_written(kv, from, end, secrets || arrival_any_is_recorded(kv) ? INT64_MIN : query->since_ms,
               secrets ? INT64_MAX : query->until_ms, arena, &page);
    for (size_t i = 0, n; i < page.n; i += n) {
        struct timeline_change c = { 0 };
        const struct kv_version *v = page.items[i].version;
        for (n = 1; i + n < page.n && kv_same_key(page.items[i + n].version, v);)
            n++;
        if (!split_and_match(query, s, kv_key(v), &c))
            continue;
        size_t writes = drop_repeated_writes(page.items + i, n);
        if (secrets)
            add_secret(t, kv, page.items + i, writes, &c, sight, record, before, arena);
        else
            for (size_t j = i; j < i + writes; j++)
                add_write(t, kv, &page.items[j], c, sight, arena);
    }
    buf_reset(&t->from);
    buf_span(&t->from, page.next);
    t->source += page.over;
    return t->source < SOURCES;
}

/* True if the entry gives or takes the role of a member. A key shows as its service account. */
static bool changes_member(const struct journal_entry *l, struct span project)
{
    struct project_role role;
    return (l->what == JOURNAL_USER_GRANT || l->what == JOURNAL_USER_REVOKE) &&
           project_role_parse(l->more, &role) && span_equal(role.project, project) &&
           !project_is_key_role(l->name, &role);
}

void timeline_add_journal_entries(struct timeline *t, const struct journal *j)
{
    if (t->query->prefix.len || t->query->has_scope)
        return;
    /* Identify a journal entry by its revision and its rank among the entries with that revision.
     * Its index in the journal cannot be used, because the index changes when old entries are
     * dropped. */
    struct timeline_position place = { 0 };
    for (size_t i = 0; i < journal_count(j); i++) {
        struct journal_entry l = journal_get_entry(j, i);
        place = (struct timeline_position){ l.at_ms, l.revision,
                                            l.revision == place.revision ? place.rank + 1 : 1 };
        struct timeline_change c = {
            .place = place, .line = l.what, .name = l.name, .more = l.more, .by = l.who
        };
        if (in_time_range(t->query, c.place.at_ms, c.place) &&
            (!t->query->has_by || span_equal(l.who, t->query->by)) &&
            wants_name(t->query, l.name) &&
            (!t->query->project.len || changes_member(&l, t->query->project)) &&
            wants_kind(t->query, journal_event_object_type_name(l.what)))
            add_change(t, c);
    }
}

/* ---- the result ---- */

const struct timeline_change *timeline_get_sorted_changes(struct timeline *t, size_t *n, bool *cut)
{
    *n = t->n;
    while (t->n > 1) { /* heapsort: the oldest change moves to the end */
        swap(&t->items[0], &t->items[--t->n]);
        sift_down(t);
    }
    t->n = *n;
    *cut = t->cut;
    return t->items;
}

bool timeline_change_was_late(const struct timeline_change *c)
{
    return c->written_ms && c->written_ms < c->place.at_ms;
}

const char *timeline_kind_name(const struct timeline_change *c)
{
    if (c->line)
        return journal_event_object_type_name(c->line);
    size_t i = 0;
    while (i < SOURCES && sources[i].row != c->row)
        i++;
    CHECK(i < SOURCES);
    return sources[i].kind;
}

const char *timeline_action_name(const struct timeline_change *c)
{
    static const char *const actions[] = { "created", "changed", "deleted" };
    if (!c->line && c->row == KEYS_ROLLOUT_STATE)
        return rollout_actions[c->action].action;
    return c->line ? journal_event_action_name(c->line) : actions[c->action];
}
