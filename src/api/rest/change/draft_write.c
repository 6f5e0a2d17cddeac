/* Drafts as JSON. */
#include "api/rest/change/change.h"
#include "api/rest/change/transaction.h"
#include "base/check.h"
#include "core/config/change/draft_approvals.h"
#include "core/config/change/draft_conflicts.h"
#include "core/config/change/draft_outline.h"
#include "core/config/change/segments.h"
#include "core/config/project.h"
#include "core/config/restore/emergency.h"
#include "core/config/restore/secret_draft.h"
#include "core/project/project.h"

/* What a list has of it too. */
static void head_write(struct jsonw *w, const struct rest_call *call, const struct kv *kv,
                       const struct draft *d, size_t n_changes, struct arena *arena)
{
    jsonw_put_number(w, "id", d->id);
    jsonw_put_text(w, "title", d->title);
    jsonw_put_text(w, "change_log", d->log);
    jsonw_put_text(w, "author", draft_author(kv, d->record));
    jsonw_put_number(w, "edit", kv_version(d->record));
    jsonw_put_number(w, "revision", d->record->mod_revision);
    jsonw_put_time(w, "updated_at", kv_updated_ms(d->record));
    jsonw_put_text(w, "environment", d->environment);
    jsonw_put_number(w, "change_count", (int64_t)n_changes);
    enum draft_state state = draft_effective_state(call->world, kv, d);
    jsonw_put_text(w, "state", draft_state_name(state));
    emergency_write_json(w, kv, d->emergency, d->id, arena);
    if (d->state_key) {
        jsonw_put_text(w, "state_by", draft_author(kv, d->state_key));
        jsonw_put_time(w, "state_at", kv_updated_ms(d->state_key));
    }
    jsonw_put_number_if_set(w, "batch", d->batch);
    jsonw_put_number_if_set(w, "rollout", d->rollback.happened ? d->rollback.rollout : d->rollout);
    if (d->rollback.happened) {
        jsonw_put_object(w, "rolled_back");
        jsonw_put_text_if_set(w, "by", d->rollback.by);
        jsonw_put_text_if_set(w, "gate", d->rollback.gate);
        jsonw_object_end(w);
    }
    if (d->state == DRAFT_PUBLISHED)
        jsonw_put_number(w, "published_revision", d->state_key->mod_revision);
    if (state == DRAFT_SCHEDULED)
        jsonw_put_time(w, "publish_at", d->at_ms);
    jsonw_put_bool_if_set(w, "rolls_out", state == DRAFT_SCHEDULED && d->rolls_out);
    rollout_write_redacted_reason(w, call, "why",
                                  state != d->state ? SPAN(DRAFT_SCHEDULER_ENDED) : d->why, arena);
}

static void events_write(struct jsonw *w, const struct draft *d, const char *const *not_counted)
{
    jsonw_put_array(w, "reviews");
    for (size_t i = 0; i < d->n_events; i++) {
        const struct draft_event *v = &d->events[i];
        jsonw_object(w);
        jsonw_put_text(w, "type", v->type);
        jsonw_put_text(w, "by", v->by);
        jsonw_put_time(w, "at", v->at_ms);
        jsonw_put_number(w, "edit", v->edit);
        jsonw_put_text(w, "text", v->text);
        jsonw_put_bool_if_set(w, "outdated", v->outdated);
        if (d->state != DRAFT_PUBLISHED)
            jsonw_put_string_if_set(w, "not_counted", not_counted[i]);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void missing_write(struct jsonw *w, const struct draft_missing *m, struct arena *arena)
{
    jsonw_put_array(w, "missing");
    for (; m; m = m->next) {
        jsonw_object(w);
        jsonw_put_number(w, "count", m->count);
        jsonw_put_text_if_set(w, "project", m->project);
        if (m->visible && !m->project.len)
            jsonw_put_text(w, "guard", m->guard);
        jsonw_put_string(w, "text", draft_describe_missing(m, arena));
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void approvals_write(struct jsonw *w, const struct change_set *c, const struct kv *kv,
                            const struct draft *d, struct arena *arena)
{
    const struct draft_event *given[DRAFT_EVENTS_MAX];
    const char *not_counted[DRAFT_EVENTS_MAX];
    struct draft_required_approvals g = draft_needed_approvals(c, kv, d);
    bool author_too = g.author_too || !g.approvals;
    struct draft counted = *d;
    if (d->batch) /* Its own writes do not outdate its approvals. */
        counted.state = DRAFT_PUBLISHED;
    size_t n = draft_judge_approvals(c, kv, &counted, author_too, given, not_counted, arena);
    struct draft_tally tally = draft_tally_approvals(c, kv, d, given, n, arena);
    bool is_open = d->state != DRAFT_PUBLISHED && d->state != DRAFT_REJECTED;
    jsonw_put_object(w, "approvals");
    jsonw_put_number(w, "needed", tally.needed);
    jsonw_put_bool(w, "author_may_approve", author_too);
    jsonw_put_array(w, "given");
    for (size_t i = 0; i < n; i++)
        jsonw_text(w, given[i]->by);
    jsonw_array_end(w);
    if (is_open && tally.missing && (tally.has_several || tally.missing->project.len))
        missing_write(w, tally.missing, arena);
    if (is_open && !draft_author_may_propose(c, d, &g, kv, arena))
        jsonw_put_string(w, "blocked", DRAFT_AUTHOR_MESSAGE);
    jsonw_object_end(w);
    events_write(w, d, not_counted);
}

static void conflicts_write(struct jsonw *w, const struct change_set *c, const struct kv *kv,
                            const struct draft *d, struct arena *arena)
{
    const char **why =
        d->state == DRAFT_PUBLISHED ? NULL : draft_find_conflicts(c, d, kv, arena).why;
    jsonw_put_array(w, "conflicts");
    for (size_t i = 0; why && i < c->n; i++) {
        if (!why[i])
            continue;
        jsonw_object(w);
        change_encode_key_json_fields(w, c->items[i].key);
        jsonw_put_text(w, "pointer", c->items[i].pointer);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void ids_write(struct jsonw *w, const char *name, const int64_t *ids, size_t n)
{
    if (!n)
        return;
    jsonw_put_array(w, name);
    for (size_t i = 0; i < n; i++)
        jsonw_number(w, ids[i]);
    jsonw_array_end(w);
}

/* Returns the time up to which the draft follows scheduled ones, or 0 if it follows none. One that
 * is not scheduled yet, but undoes another, can follow any. */
static int64_t follows_until_ms(const struct draft *d)
{
    if (d->state == DRAFT_SCHEDULED)
        return d->at_ms;
    return d->restores && d->state == DRAFT_OPEN ? INT64_MAX : 0;
}

static void neighbors_write(struct jsonw *w, const struct change_set *c, const struct kv *kv,
                            const struct draft *d, struct arena *arena)
{
    if (!follows_until_ms(d))
        return;
    struct draft_neighbors x = draft_find_neighbors(c, d, follows_until_ms(d), kv, arena);
    ids_write(w, "follows", x.earlier, x.n_earlier);
    ids_write(w, "followed_by", x.later, x.n_later);
}

/* The reviewer of an emergency sees the values that it has replaced, as far as they are kept. */
static void past_items_write(struct jsonw *w, struct change_set *c, const struct kv *kv,
                             const struct draft *d, struct arena *arena)
{
    change_set_sort_by_key(c, arena);
    for (struct change *x = c->items; x < c->items + c->n; x++) {
        if (kv_get_from_retained_history(kv, x->key, d->state_key->mod_revision - 1, &x->before))
            return;
        x->there = x->before != NULL;
    }
    if (!c->draft->is_page)
        change_write_counts(w, c);
    size_t end = change_write_page(w, c, (size_t)c->draft->offset, NULL, kv, arena);
    jsonw_put_bool_if_set(w, "truncated", end < c->n);
    jsonw_put_number_if_set(w, "next_offset", end < c->n ? (int64_t)end : 0);
}

/* Writes a page of what publishing the draft would change. An offset counts all of the draft's
 * changes in the order of their keys, so that writes between two pages cannot move one past it. */
static void items_write(struct jsonw *w, struct change_set *c, const struct kv *kv,
                        const struct draft *d, struct arena *arena)
{
    size_t offset = (size_t)c->draft->offset;
    if (d->emergency.len)
        past_items_write(w, c, kv, d, arena);
    if (d->state == DRAFT_PUBLISHED)
        return;
    for (struct change *x = c->items; x < c->items + c->n; x++) {
        x->has_version = x->must_exist = false; /* They were asked for then, not now. */
        x->undoes_schedule = d->restores; /* Its approvals cover even what has no effect yet. */
    }
    change_set_sort_by_key(c, arena);
    struct change_set all = { .items = ARENA_ARRAY(arena, struct change, c->n + 1), .n = c->n };
    for (size_t i = 0; i < c->n; i++)
        all.items[i].key = c->items[i].key;
    change_set_check_versions(c, kv, arena);
    if (c->n_faults)
        return;
    if (!c->draft->is_page) {
        change_write_counts(w, c);
        change_set_write_impact_json(w, c, kv, arena);
    }
    size_t first = offset < all.n ? change_set_seek(c, all.items[offset].key) : c->n;
    int64_t at_ms = follows_until_ms(d);
    const struct change_set *earlier =
        at_ms ? draft_find_earlier_changes(c, d->id, at_ms, kv, arena) : NULL;
    size_t end = change_write_page(w, c, first, earlier, kv, arena);
    if (end == c->n)
        return;
    jsonw_put_bool(w, "truncated", true);
    jsonw_put_number(w, "next_offset", (int64_t)change_set_seek(&all, c->items[end].key));
}

static void names_write(struct jsonw *w, const char *field, const char *kind,
                        const struct change_set *c, struct arena *arena)
{
    jsonw_put_array(w, field);
    for (size_t i = 0; i < c->n; i++) {
        struct change_subject s = change_subject_of(c->items[i].key);
        if (!strcmp(s.kind, kind))
            jsonw_text(w, ARENA_JOIN(arena, s.environment, SPAN("/"), s.name));
    }
    jsonw_array_end(w);
}

static void verbs_write(struct jsonw *w, unsigned verbs)
{
    static const char *const names[] = {
        [DRAFT_EDIT] = "edit",       [DRAFT_DELETE] = "delete", [DRAFT_COMMENT] = "comment",
        [DRAFT_APPROVE] = "approve", [DRAFT_REJECT] = "reject", [DRAFT_PUBLISH] = "publish",
        [DRAFT_CANCEL] = "cancel",
    };
    jsonw_put_array(w, "may");
    for (unsigned verb = 0; verb <= DRAFT_CANCEL; verb++)
        if (verbs & (1u << verb))
            jsonw_text(w, span_text(names[verb]));
    jsonw_array_end(w);
}

static void whole_write(struct jsonw *w, const struct rest_call *call, const struct kv *kv,
                        struct draft *d, struct arena *arena)
{
    struct change_set c = *call->change;
    c.items = NULL;
    c.n = c.cap = 0;
    draft_load_changes(&c, d, kv, arena);
    head_write(w, call, kv, d, d->changes->n, arena);
    if (c.draft->offset == DRAFT_PAGE_OF_NAMES) {
        names_write(w, "configs", "config", &c, arena);
        names_write(w, "flags", "flag", &c, arena);
        return;
    }
    if (c.draft->is_page) {
        items_write(w, &c, kv, d, arena);
        return;
    }
    draft_load_events(kv, d, arena);
    draft_write_earlier_authors_json(w, d, SPAN_NONE);
    struct auth_names holders = draft_key_holders(c.world, kv, d, arena);
    if (holders.n)
        jsonw_put_texts(w, "key_holders", holders.items, holders.n);
    if (c.draft->verb == DRAFT_GET)
        verbs_write(w, draft_allowed_verbs(&c, d, kv, arena));
    approvals_write(w, &c, kv, d, arena);
    jsonw_name(w, "changes");
    config_write_jdoc_as_json(w, d->changes);
    conflicts_write(w, &c, kv, d, arena);
    neighbors_write(w, &c, kv, d, arena);
    items_write(w, &c, kv, d, arena);
}

static void answer(const struct rest_call *call, const struct kv *kv, int status,
                   struct arena *arena, struct http_answer *out)
{
    struct draft d;
    if (!draft_find(kv, call->change->draft->id, arena, &d)) {
        http_build_error(draft_get_error_for_missing_draft(call->change, arena), NULL, arena, out);
        return;
    }
    enum err e = draft_authorize_view(call->change, &d, arena);
    if (e != ERR_OK) { /* what it would write is no more to be seen than what is there */
        http_build_error(e, NULL, arena, out);
        return;
    }
    struct jsonw *w = http_begin_json_response(arena);
    whole_write(w, call, kv, &d, arena);
    change_write_warning(w, call->change, arena);
    http_finish_json_response(w, status, arena, out);
}

void draft_changed(const struct rest_call *call, const struct kv *kv, struct arena *arena,
                   struct http_answer *out)
{
    enum draft_verb verb = call->change->draft->verb;
    struct buf b;
    if (verb != DRAFT_DELETE) {
        answer(call, kv, verb == DRAFT_PROPOSE ? 201 : 200, arena, out);
        return;
    }
    buf_open(&b, arena->alloc);
    buf_text(&b, "{\"deleted\":true}");
    http_answer_set_body(out, 200, "application/json", &b, arena);
}

/* ---- lists: newest first ---- */

/* The number of a record; 0: the key is something below one. */
static int64_t id_of(struct span key)
{
    struct span s = span_from(key, keys_prefix(KEYS_DRAFT).len);
    int64_t id = 0;
    return s.len == 16 && number_read(s, &id) ? id : 0;
}

enum {
    STEP_BYTES = 256 << 10, /* A step ends after parsing this many bytes of hidden drafts. */
    PEEK_COST_BYTES = 128,  /* Looking at a draft's first change counts as this much. */
    DENIED_KEY_MAX = 2 * CONFIG_KEY_MAX, /* Only a raw write can store a draft with a longer key. */
};

/* A draft that a list omits, and the reason, which can be checked again without parsing it. */
struct hidden_draft {
    int64_t id, revision;
    bool malformed;
    struct span denied_key;
    struct hidden_draft *next;
};

static bool may_see_key(const struct config_callbacks *world, struct span key)
{
    return config_caller_may_read(world, key) ||
           secret_draft_member_may(world, SPAN_NONE, key, false) ||
           config_has_role_in_removed(world, SPAN_NONE, key, PROJECT_VIEWER);
}

/* Returns the record's outline if that shows that the caller may read the whole draft. */
static const struct draft_outline *readable_outline(const struct rest_call *call,
                                                    const struct draft_listing *l,
                                                    const struct kv_version *record,
                                                    struct arena *scratch)
{
    bool has_parsed = false;
    const struct draft_outline *o = draft_outline_of(l->outlines, record, scratch, &has_parsed);
    for (size_t i = 0; o && i < o->n_parts; i++)
        if (config_authorize_read(call->world, o->parts[i].first, o->parts[i].end) != ERR_OK)
            return NULL;
    return o;
}

/* Loads a draft. Returns false, and fills in `why`, if the caller is not allowed to read it. */
static bool load_if_readable(const struct rest_call *call, const struct kv *kv, struct draft *d,
                             struct hidden_draft *why, struct arena *scratch)
{
    struct change_set c = *call->change;
    why->malformed = !draft_find(kv, why->id, scratch, d);
    if (why->malformed)
        return false;
    if (draft_authorize_view(&c, d, scratch) == ERR_OK)
        return true;
    c.items = NULL;
    c.n = c.cap = 0;
    draft_parse_changes(&c, d, scratch);
    for (size_t i = 0; i < c.n && !why->denied_key.len; i++)
        if (c.items[i].key.len <= DENIED_KEY_MAX && !may_see_key(c.world, c.items[i].key))
            why->denied_key = c.items[i].key;
    return false;
}

static void remember_hidden(struct draft_listing *l, struct hidden_draft why, struct arena *arena)
{
    if (!why.malformed && !why.denied_key.len)
        return;
    struct hidden_draft *h = ARENA_NEW(arena, struct hidden_draft);
    *h = why;
    h->denied_key = arena_copy(arena, why.denied_key);
    *(l->hidden ? &l->last_hidden->next : &l->hidden) = h;
    l->last_hidden = h;
}

/* True if an earlier step's reason to omit the draft still holds. Advances *known to the draft. */
static bool is_still_hidden(const struct rest_call *call, const struct hidden_draft **known,
                            int64_t id, int64_t revision)
{
    while (*known && (*known)->id > id)
        *known = (*known)->next;
    const struct hidden_draft *h = *known;
    return h && h->id == id && h->revision == revision &&
           (h->malformed || !may_see_key(call->world, h->denied_key));
}

static bool changes_project(const struct draft *d, struct span project)
{
    bool matches = !project.len;
    for (uint32_t i = 0; i < d->changes->n && !matches; i++)
        matches = span_equal(project_name_of(jdoc_get_text(&d->changes->items[i], "key")), project);
    return matches;
}

static bool matches_filters(const struct rest_call *call, const struct kv *kv,
                            const struct draft *d, bool is_outline, struct arena *arena)
{
    const struct draft_request *ask = call->change->draft;
    return (!ask->state.len ||
            (span_is(ask->state, "unreviewed") &&
             emergency_is_unreviewed(kv, d->emergency, d->id, arena)) ||
            span_equal(ask->state, draft_state_name(draft_effective_state(call->world, kv, d)))) &&
           draft_matches_environment(d, ask->environment) &&
           (changes_project(d, ask->project) ||
            (!is_outline && /* A draft of that size is never listed for another project. */
             draft_needs_review_of_project(call->change, kv, d, ask->project, arena)));
}

/* Writes the drafts among `keys`. Returns true if it has reached the end of the page. */
static bool write_page(struct jsonw *w, const struct rest_call *call, struct draft_listing *l,
                       const struct kv *kv, const struct kv_range_result *keys, struct arena *arena)
{
    const struct draft_request *ask = call->change->draft;
    const struct hidden_draft *known = l->final ? l->hidden : NULL;
    size_t i = keys->n, skipped = 0;
    struct arena scratch;
    arena_open(&scratch, arena->alloc);
    jsonw_put_array(w, "items");
    for (; i > 0 && l->count < ask->limit && l->bytes < DRAFT_PAGE_BYTES && skipped < STEP_BYTES;
         i--) {
        const struct kv_version *v = keys->items[i - 1];
        struct hidden_draft why = { .id = id_of(kv_key(v)), .revision = v->mod_revision };
        struct draft d;
        arena_reset(&scratch);
        if (!why.id || is_still_hidden(call, &known, why.id, why.revision))
            continue;
        l->before = why.id;
        /* The page reaches further than in the earlier steps if one of its drafts has gone. */
        if (!l->final || why.id < l->lowest_examined) {
            l->final = false;
            l->lowest_examined = why.id;
        }
        /* Another team's draft nearly always shows that in its first change. */
        struct span first = draft_peek_first_key(v, &scratch);
        if (first.len && !may_see_key(call->world, first)) {
            skipped += l->final ? 0 : PEEK_COST_BYTES;
            continue;
        }
        const struct draft_outline *outline = readable_outline(call, l, v, &scratch);
        if (outline ? !draft_find_outlined(kv, why.id, outline, &scratch, &d)
                    : !load_if_readable(call, kv, &d, &why, &scratch)) {
            if (!l->final) {
                remember_hidden(l, why, arena);
                skipped += v->value_size;
            }
            continue;
        }
        l->bytes += d.record->value_size;
        l->last = d.id;
        if (!matches_filters(call, kv, &d, outline != NULL, &scratch))
            continue;
        jsonw_object(w);
        head_write(w, call, kv, &d, outline ? outline->n_changes : d.changes->n, &scratch);
        jsonw_object_end(w);
        l->count++;
    }
    arena_close(&scratch);
    jsonw_array_end(w);
    if (i > 0 && l->last)
        jsonw_put_number(w, "next_before", l->last);
    return skipped < STEP_BYTES;
}

/* If the page takes several steps, they only find the hidden drafts, and their output is discarded.
 * A final step then writes the whole page, so that it comes from one revision. */
bool rest_list_drafts_step(struct rest_call *call, struct draft_listing *listing,
                           const struct kv *kv, struct arena *arena, struct http_answer *out)
{
    bool from_start = !listing->before;
    int64_t before = from_start ? call->change->draft->before : listing->before;
    struct kv_range r = { .key = keys_prefix(KEYS_DRAFT), .keys_only = true };
    struct kv_range_result keys;
    struct arena scratch;
    call->change->world = call->world;
    call->change->consent = &call->consent;
    arena_open(&scratch, arena->alloc);
    r.range_end = before ? draft_key(&scratch, before, "") : kv_prefix_end(r.key, &scratch);
    enum err e = kv_range(kv, &r, &scratch, &keys);
    CHECK(e == ERR_OK);
    struct jsonw *w = http_begin_json_response(&scratch);
    bool at_end = write_page(w, call, listing, kv, &keys, arena);
    http_finish_json_response(w, 200, from_start && at_end ? arena : &scratch, out);
    arena_close(&scratch);
    if (at_end)
        *listing = (struct draft_listing){ .outlines = listing->outlines,
                                           .final = true,
                                           .lowest_examined = listing->lowest_examined,
                                           .hidden = listing->hidden,
                                           .last_hidden = listing->last_hidden };
    return from_start && at_end;
}

void draft_told(const struct rest_call *call, const struct kv *kv, struct arena *arena,
                struct http_answer *out)
{
    struct draft d;
    struct change_outcome o;
    if (draft_find_requested(call->change, kv, arena, &d, &o))
        answer(call, kv, 200, arena, out);
    else
        rest_respond_unwritten_change(call, &o, kv, arena, out);
}
