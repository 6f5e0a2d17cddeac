/* Drafts: their stored form, and the actions on them (propose, review, schedule, publish). */
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "core/config/change/draft_approvals.h"
#include "core/config/change/draft_conflicts.h"
#include "core/config/guard/impact.h"
#include "core/config/change/share.h"
#include "core/config/project.h"
#include "core/rollout/rollout.h"
#include "core/flagset/flagset.h"

/* ---- keys ---- */

struct span draft_key(struct arena *arena, int64_t id, const char *below)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_span(&b, keys_prefix(KEYS_DRAFT));
    buf_format(&b, "%016lld%s", (long long)id, below);
    return arena_take(arena, &b);
}

static struct span event_key(struct arena *arena, int64_t id, int64_t revision)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_span(&b, keys_prefix(KEYS_DRAFT));
    buf_format(&b, "%016lld/%016lld", (long long)id, (long long)revision);
    return arena_take(arena, &b);
}

static struct span due_key(struct arena *arena, int64_t at_ms, int64_t id)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    buf_span(&b, keys_prefix(KEYS_DRAFT_DUE));
    buf_format(&b, "%016lld/%016lld", (long long)at_ms, (long long)id);
    return arena_take(arena, &b);
}

#define NUMBER_END INT64_C(9000000000000000) /* ids have 16 digits */

/* ---- reading stored drafts ---- */

static const char *const state_names[] = {
    [DRAFT_OPEN] = "open",           [DRAFT_SCHEDULED] = "scheduled", [DRAFT_ROLLING] = "rolling",
    [DRAFT_PUBLISHED] = "published", [DRAFT_REJECTED] = "rejected",   [DRAFT_FAILED] = "failed"
};

struct span draft_state_name(enum draft_state s)
{
    return span_text(state_names[s]);
}

/* Returns the strictest approval requirement among the guards that the draft reaches. */
struct draft_required_approvals draft_required_approvals(const struct change_set *c,
                                                         const struct kv *kv, struct arena *arena)
{
    struct guard_requirements all = guard_find_demands(c, kv, GUARD_APPROVALS, arena);
    return (struct draft_required_approvals){ all.approvals, all.author_too, all.over };
}

void draft_parse_changes(struct change_set *c, const struct draft *d, struct arena *arena)
{
    c->list = d->changes;
    c->list_at = "/changes";
    c->environment = d->environment;
    c->log = d->log;
    change_set_parse_items(c, arena);
}

/* Returns "<version>@<time>", which identifies a version in every region, even after it is
 * rewritten for replication. */
static struct span version_mark(const struct kv_version *v, char out[2 * NUMBER_TEXT_MAX])
{
    size_t n = number_text(v ? (double)kv_get_cumulative_version_number(v) : 0, out);
    out[n++] = '@';
    return span_of(out, n + number_text(v ? (double)kv_updated_ms(v) : 0, out + n));
}

/* Keys replicated between regions can arrive in any order, so they are ordered by their hybrid
 * logical clock timestamps instead of their revisions. */
bool draft_key_is_newer(const struct kv_version *a, const struct kv_version *b)
{
    struct kv_stamp of_a, of_b;
    if (kv_stamp_of(a, &of_a) && kv_stamp_of(b, &of_b))
        return of_a.hlc > of_b.hlc;
    return a->mod_revision > b->mod_revision;
}

/* Returns a new draft id (if draft is 0) or a new event number for that draft. This is normally the
 * next revision, in the range of the era. After another region with lower revisions becomes the
 * home region, it is the highest existing number plus one. */
static int64_t next_number(const struct change_set *c, const struct kv *kv, int64_t draft,
                           struct arena *arena)
{
    struct span end = draft ? draft_key(arena, draft, "/:") : draft_key(arena, NUMBER_END, "");
    int64_t low = config_id_base(c->world, KV_ERA_VERSIONS) + kv_revision(kv) + 1,
            high = NUMBER_END;
    for (int64_t at = low; low < high; at = low + (high - low) / 2) {
        if (kv_count(kv, draft ? event_key(arena, draft, at) : draft_key(arena, at, ""), end))
            low = at + 1;
        else
            high = at;
    }
    return low;
}

/* The draft's record holds the revision, version and update time that each key had when the draft
 * was proposed. */
bool draft_base_key_was_modified(const struct draft *d, size_t i, const struct kv *kv,
                                 const struct change *x)
{
    const struct kv_version *now = kv_get(kv, x->key, 0);
    const struct jdoc *base = &d->base->items[i];
    int64_t then = -1;
    char mark[2 * NUMBER_TEXT_MAX];
    if (now && now->stamped)
        return !jdoc_is(d->marks, JDOC_ARRAY) || i >= d->marks->n ||
               !jdoc_is(&d->marks->items[i], JDOC_STRING) ||
               !span_equal(d->marks->items[i].text, version_mark(now, mark));
    bool known = jdoc_to_uint(base, &then);
    return !known || then != (now ? now->mod_revision : 0);
}

/* ---- writing ---- */

static void add_op(struct change_set *c, struct kv_op op)
{
    CHECK(c->n_ops < CHANGE_EXTRA_MAX);
    c->ops[c->n_ops++] = op;
}

static void add_put(struct change_set *c, struct span key, struct buf *json, struct arena *arena)
{
    struct kv_put put = { .key = key, .value = arena_copy(arena, buf_all(json)), .type = KV_JSON };
    add_op(c, (struct kv_op){ .type = KV_OP_PUT, .put = put });
    buf_close(json);
}

static void add_delete(struct change_set *c, struct span key)
{
    add_op(c, (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = key } });
}

static void add_compare(struct change_set *c, struct span key, const struct kv_version *seen)
{
    CHECK(c->n_guards < CHANGE_GUARDS_MAX);
    c->guards[c->n_guards++] = mod_revision_equals(key, seen ? seen->mod_revision : 0);
}

/* Makes the transaction fail if the draft or its state is written concurrently. */
static void require_draft_unchanged(struct change_set *c, const struct draft *d,
                                    struct arena *arena)
{
    add_compare(c, draft_key(arena, d->id, ""), d->record);
    add_compare(c, draft_key(arena, d->id, "/state"), d->state_key);
}

static void put_state(struct change_set *c, const struct draft *d, enum draft_state state,
                      int64_t at_ms, struct span why, struct arena *arena)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "state", draft_state_name(state));
    jsonw_put_number_if_set(&w, "at_ms", at_ms);
    if (state == DRAFT_SCHEDULED || state == DRAFT_ROLLING)
        jsonw_put_number(&w, "edit", kv_version(d->record));
    if (state == DRAFT_SCHEDULED && c->consent->forced)
        jsonw_put_bool(&w, "force", true);
    if (state == DRAFT_SCHEDULED && c->consent->now)
        jsonw_put_bool(&w, "now", true);
    if (state == DRAFT_REJECTED && d->rollback.happened) {
        jsonw_put_number(&w, "rollout", d->rollback.rollout);
        jsonw_put_text_if_set(&w, "by", d->rollback.by);
        jsonw_put_text_if_set(&w, "gate", d->rollback.gate);
    }
    jsonw_put_text_if_set(&w, "why", why);
    jsonw_object_end(&w);
    /* A transaction cannot both delete and put the entry of an unchanged schedule. */
    if (d->state == DRAFT_SCHEDULED && (state != DRAFT_SCHEDULED || at_ms != d->at_ms))
        add_delete(c, due_key(arena, d->at_ms, d->id));
    add_put(c, draft_key(arena, d->id, "/state"), &b, arena);
}

static void put_event(struct change_set *c, const struct draft *d, const struct kv *kv,
                      const char *type, bool with_scope, struct arena *arena)
{
    struct span key = event_key(arena, d->id, next_number(c, kv, d->id, arena));
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_string(&w, "type", type);
    jsonw_put_number(&w, "edit", kv_version(d->record));
    jsonw_put_text(&w, "text", c->draft->text);
    jsonw_put_bool_if_set(&w, "author_too",
                          with_scope && draft_required_approvals(c, kv, arena).author_too);
    if (with_scope && !draft_write_impact_json_for_approval(&w, c, kv, arena))
        change_set_add_error(c, ERR_REFERENCE_LIMIT, SPAN_NONE, IMPACT_OVER_MESSAGE);
    jsonw_object_end(&w);
    add_compare(c, key, NULL);
    add_put(c, key, &b, arena);
}

static void write_authors(struct jsonw *w, const struct change_set *c, const struct draft *old,
                          const struct kv *kv, struct arena *arena)
{
    struct auth_names holders = { NULL, 0 };
    if (old) {
        draft_write_earlier_authors_json(w, old, draft_author(kv, old->record));
        holders = draft_key_holders(c->world, kv, old, arena);
    } else {
        draft_write_earlier_authors_json(w, &(struct draft){ 0 }, c->draft->written_by);
        draft_add_key_holders(c, kv, c->draft->written_by, arena, &holders);
    }
    draft_add_key_holders(c, kv, draft_caller(c->world), arena, &holders);
    if (holders.n)
        jsonw_put_texts(w, "key_holders", holders.items, holders.n);
}

/* Writes the draft's record: its changes, and the revisions of the keys that they are based on. */
static void put_record(struct change_set *c, int64_t id, const struct draft *old,
                       const struct kv *kv, struct arena *arena)
{
    struct jdoc_fault fault;
    struct jdoc *stored;
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text_if_set(&w, "directory", c->draft->directory); /* directory.c needs it first. */
    jsonw_put_text(&w, "title", c->draft->title);
    jsonw_put_text(&w, "change_log", c->log);
    jsonw_put_text(&w, "environment", c->environment);
    write_authors(&w, c, old, kv, arena);
    jsonw_name(&w, "changes");
    config_write_jdoc_as_json(&w, c->list);
    jsonw_put_array(&w, "marks");
    for (size_t i = 0; i < c->n; i++) {
        char mark[2 * NUMBER_TEXT_MAX];
        jsonw_text(&w, version_mark(kv_get(kv, c->items[i].key, 0), mark));
    }
    jsonw_array_end(&w);
    jsonw_put_array(&w, "base");
    for (size_t i = 0; i < c->n; i++) {
        const struct kv_version *v = kv_get(kv, c->items[i].key, 0);
        jsonw_number(&w, v ? v->mod_revision : 0);
    }
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    if (jdoc_read(buf_all(&b), arena, &stored, &fault) != ERR_OK)
        change_set_add_error(c, ERR_CHANGES, SPAN_NONE, "it is too large for one draft: split it");
    add_put(c, draft_key(arena, id, ""), &b, arena);
}

int64_t draft_add_unchecked(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    int64_t id = next_number(c, kv, 0, arena);
    put_record(c, id, NULL, kv, arena);
    return id;
}

/* ---- actions ---- */

bool draft_matches_environment(const struct draft *d, struct span environment)
{
    bool matches = !environment.len;
    for (uint32_t i = 0; i < d->changes->n && !matches; i++) {
        const struct jdoc *change = &d->changes->items[i];
        bool is_environment = span_is(jdoc_get_text(change, "kind"), "environment");
        struct span own = jdoc_get_text(change, is_environment ? "key" : "environment");
        matches = span_equal(environment, own.len ? own : d->environment);
    }
    return matches;
}

bool draft_find_requested(const struct change_set *c, const struct kv *kv, struct arena *arena,
                          struct draft *d, struct change_outcome *out)
{
    const struct draft_request *ask = c->draft;
    if (!draft_find(kv, ask->id, arena, d)) {
        change_outcome_set_error(out, draft_get_error_for_missing_draft(c, arena), NULL);
        return false;
    }
    int64_t edit = kv_version(d->record), revision = d->record->mod_revision;
    bool edited = (ask->edit && ask->edit != edit) || (ask->revision && ask->revision != revision);
    if (!edited && draft_matches_environment(d, ask->environment))
        return true;
    enum err e = draft_authorize_view(c, d, arena);
    change_outcome_set_error(out, e, NULL);
    if (e == ERR_OK && !edited) {
        change_outcome_set_error(
            out, ERR_BAD_REQUEST,
            "the draft is for another environment; omit environment to apply it there");
    } else if (e == ERR_OK) {
        change_outcome_set_error(out, ERR_PRECONDITION,
                                 "it was edited: the member version is the edit that it has now");
        out->version = edit;
    }
    return false;
}

static void add_error(struct change_set *c, enum err e, const char *why)
{
    change_set_add_error(c, e, SPAN_NONE, why);
}

static void add_error_if_failed(struct change_set *c, enum err e)
{
    if (e != ERR_OK)
        add_error(c, e, err_native_text(e));
}

static void require_reviewer(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    enum err e = draft_authorize_reviewer(c, kv, arena);
    if (e != ERR_PERMISSION_DENIED) {
        add_error_if_failed(c, e);
        return;
    }
    struct guard_requirements demands = guard_find_demands(c, kv, GUARD_APPROVALS, arena);
    const char *why = draft_explain_missing_admin_permission(c, &demands.keys, "reviewing", arena);
    if (!why)
        why = project_explain_draft_denial(c, KEYS_APPROVE, "review", arena);
    if (!why)
        why = "permission denied: a reviewer needs read on all keys of the draft, approve on "
              "the values that it changes under a guard with \"approvals\", and approve on "
              "each of its other keys, in the environment that it writes; a guard that "
              "requires only a rollout does not make its approvers reviewers";
    add_error(c, e, why);
}

static const char *explain_edit_denial(const struct change_set *c, const struct draft *d,
                                       enum err e, struct arena *arena)
{
    struct change_set stored = draft_stored_changes(c, d, arena);
    const char *why = project_explain_draft_denial(&stored, KEYS_APPROVE, "change", arena);
    return why ? why : err_native_text(e);
}

static void require_editor(struct change_set *c, const struct kv *kv, const struct draft *d,
                           struct arena *arena)
{
    enum err e = draft_authorize_edit(c, kv, d, arena);
    if (e != ERR_OK)
        add_error(c, e, explain_edit_denial(c, d, e, arena));
}

static void require_publisher(struct change_set *c, struct arena *arena)
{
    enum err e = draft_authorize_publish(c);
    const char *why = e == ERR_OK ? NULL : draft_explain_publish_denial(c, arena);
    if (why)
        add_error(c, e, why);
    else
        add_error_if_failed(c, e);
}

/* Returns a copy of the set without the items that would change nothing. */
static struct change_set *copy_changed_items(const struct change_set *c, const struct kv *kv,
                                             struct arena *arena)
{
    struct change_set *copy = ARENA_NEW(arena, struct change_set);
    *copy = *c;
    copy->items = ARENA_ARRAY(arena, struct change, c->n + 1);
    memcpy(copy->items, c->items, c->n * sizeof(*c->items));
    change_set_check_versions(copy, kv, arena);
    return copy;
}

static bool is_too_large(const struct change_set *c)
{
    size_t bytes = 0;
    for (const struct change *x = c->items; x < c->items + c->n; x++)
        bytes += x->key.len + x->value.len;
    return c->n > DRAFT_CHANGES_MAX || bytes > DRAFT_BYTES_MAX;
}

static enum err plan_listed_changes(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    (void)kv;
    change_set_parse_items(c, arena);
    return ERR_OK;
}

/* Schemas and guards are checked now, so that a draft can be published once it is approved. */
static bool validate_proposal(struct change_set *c, const struct kv *kv, struct arena *arena,
                              struct change_outcome *out)
{
    c->unchanged_key_rollout = change_set_find_rollout(c); /* The response warns of it. */
    struct change_set *tried = copy_changed_items(c, kv, arena);
    struct config_write_options consent = *c->consent;
    struct kv_txn guards;
    consent.as_draft = true;
    bool large = !tried->n_faults && change_set_exceeds_one_txn(tried);
    if (c->n > TXN_CHANGES_MAX && is_too_large(c)) {
        change_outcome_set_error(out, ERR_CHANGES, DRAFT_LIMIT_MESSAGE);
        return false;
    }
    if (large && !c->draft->validated) {
        c->plan = plan_listed_changes;
        c->is_planned = true;
        c->environment = arena_copy(arena, c->environment); /* It may be the stored draft's. */
        *out = (struct change_outcome){ .kind = OUTCOME_LARGE, .version = -1, .set = c };
    }
    if (large && c->draft->validated && c->dry_run) {
        *out = (struct change_outcome){ .kind = OUTCOME_PLANNED, .version = -1, .set = tried };
        return false;
    }
    if (large)
        return c->draft->validated;
    change_set_build_txn(tried, arena, out);
    if (out->kind == OUTCOME_PLANNED && !tried->n)
        change_outcome_set_error(out, ERR_BAD_REQUEST, "it would change nothing");
    if (out->kind != OUTCOME_WRITES)
        return false;
    struct request r = { .type = REQUEST_TXN, .txn = tried->txn };
    config_validate_request(c->world, &consent, tried, c->dry_run, kv, &r, arena, &guards, out);
    return out->kind == OUTCOME_WRITES;
}

static void check_share(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    if (!c->n_faults &&
        fair_share_is_reached(c->world, kv, keys_prefix(KEYS_DRAFT), DRAFT_KEYS_MAX, arena))
        add_error(c, ERR_DRAFTS,
                  "the remaining room for drafts and comments is kept for other users: delete some "
                  "of your drafts, or have an approver delete them");
}

static void check_share_of_events(struct change_set *c, const struct draft *d, const struct kv *kv,
                                  struct arena *arena)
{
    check_share(c, kv, arena);
    if (!c->n_faults &&
        fair_share_is_reached(c->world, kv, draft_key(arena, d->id, "/"), DRAFT_EVENTS_MAX, arena))
        add_error(c, ERR_DRAFT_STATE,
                  "its remaining comments and reviews are kept for other users");
}

/* Names the first change that the caller is not allowed to propose, and the verb that it needs. */
static void check_may_propose(struct change_set *c, struct arena *arena)
{
    struct change_set one = *c;
    /* The request's first read covers only the keys that fit in one transaction. */
    if (c->n > TXN_CHANGES_MAX && !(c->n_faults && c->faults[0].err == ERR_BAD_REQUEST) &&
        draft_authorize_read_of_all_keys(c, SPAN_NONE, arena) != ERR_OK) {
        c->n_faults = 0;
        add_error(c, ERR_PERMISSION_DENIED, "permission denied: a proposal needs read on its keys");
        return;
    }
    for (size_t i = 0; i < c->n; i++) {
        enum reference_kind kind;
        struct span environment, name, key = c->items[i].key;
        one.items = &c->items[i];
        one.n = 1;
        enum err e = draft_check_permission_to_propose(&one, SPAN_NONE);
        if (e == ERR_OK)
            continue;
        const char *verb = NULL;
        if (span_starts(key, keys_prefix(KEYS_ENV))) {
            environment = span_from(key, keys_prefix(KEYS_ENV).len);
            verb = "admin";
        } else if (link_parse_store_key(key, &kind, &environment, &name)) {
            verb = kind == LINK_RULE ? "admin" : "propose";
        }
        if (!verb) {
            add_error_if_failed(c, e);
            return;
        }
        change_set_add_error(
            c, e, c->items[i].pointer,
            arena_format(arena,
                         "permission denied: proposing this change needs the verb %s in "
                         "environment %.*s",
                         verb, SPAN_ARG(environment)));
        return;
    }
}

static void propose(struct change_set *c, const struct draft *old, const struct kv *kv,
                    struct arena *arena, struct change_outcome *out)
{
    struct kv_range all = { .key = keys_prefix(KEYS_DRAFT), .count_only = true };
    struct kv_range_result r;
    int64_t id = old ? old->id : next_number(c, kv, 0, arena);
    all.range_end = kv_prefix_end(all.key, arena);
    change_set_parse_new_items(c, kv, arena);
    check_may_propose(c, arena);
    if (!c->n && !c->n_faults)
        add_error(c, ERR_BAD_REQUEST, "a draft wants something to change");
    enum err e = kv_range(kv, &all, arena, &r);
    CHECK(e == ERR_OK);
    if (!old && r.count >= DRAFT_KEYS_MAX)
        add_error(c, ERR_DRAFTS, err_native_text(ERR_DRAFTS));
    if (!old)
        check_share(c, kv, arena);
    if (old)
        require_editor(c, kv, old, arena);
    if (old && old->state == DRAFT_PUBLISHED)
        add_error(c, ERR_DRAFT_STATE, "it is published: propose a new one");
    if (!c->n_faults && !validate_proposal(c, kv, arena, out))
        return;
    if (!c->n_faults) {
        put_record(c, id, old, kv, arena);
        if (old)
            require_draft_unchanged(c, old, arena);
        else
            add_compare(c, draft_key(arena, id, ""), NULL);
        if (old && old->state == DRAFT_SCHEDULED)
            add_delete(c, due_key(arena, old->at_ms, id));
        if (old && old->state_key)
            add_delete(c, draft_key(arena, id, "/state"));
        c->draft->id = id;
        c->n = c->unchanged = 0;
    }
    change_set_build_txn(c, arena, out);
}

static void add_approvals_error(struct change_set *c, const struct draft *d, size_t given,
                                const struct draft_required_approvals *g, struct arena *arena)
{
    const char *note =
        g->author_too ? "; reviewers must be allowed to approve in every guarded environment"
                      : "; reviewers must be allowed to approve in every guarded environment, and "
                        "nobody who proposed or edited it counts";
    for (size_t i = 0; i < d->n_events; i++)
        if (d->events[i].outdated)
            note = "; since it was approved, it has come to reach other guarded values, or a "
                   "value that it refers to or inherits has changed: have it approved again";
    add_error(c, ERR_DRAFT_STATE,
              arena_format(arena, "it has %zu of %lld approvals%s", given, (long long)g->approvals,
                           note));
}

static void require_no_writes(struct change_set *c, struct span from, struct span to,
                              const struct kv *kv)
{
    CHECK(c->n_guards < CHANGE_GUARDS_MAX);
    c->guards[c->n_guards++] = (struct kv_compare){ .key = from,
                                                    .range_end = to,
                                                    .target = KV_IF_MOD,
                                                    .result = KV_IF_LESS,
                                                    .number = kv_revision(kv) + 1 };
}

static void require_no_new_events(struct change_set *c, const struct draft *d, const struct kv *kv,
                                  struct arena *arena)
{
    require_no_writes(c, draft_key(arena, d->id, "/0"), draft_key(arena, d->id, "/:"), kv);
}

/* If a large draft leaves no room for one compare per approval, one range covers all events. */
static void require_approvals_unchanged(struct change_set *c, const struct draft *d,
                                        const struct kv *kv, const struct draft_event **approvals,
                                        size_t n, struct arena *arena)
{
    size_t others = c->n + c->n_guards + 2 /* the record and state */ + CONFIG_RULE_COMPARES +
                    FENCE_COMPARES_MIN + 1 /* the flags, for a new parent */;
    if (others + n <= KV_OPS_MAX) {
        for (size_t i = 0; i < n; i++)
            add_compare(c, arena_copy(arena, kv_key(approvals[i]->stands)), approvals[i]->stands);
        return;
    }
    require_no_new_events(c, d, kv, arena);
}

/* Checks the approvals, and adds compares so that they still exist at the commit. */
static void check_approvals(struct change_set *c, struct draft *d, const struct kv *kv,
                            struct arena *arena)
{
    const struct draft_event *approvals[DRAFT_EVENTS_MAX];
    struct draft_required_approvals g = draft_required_approvals(c, kv, arena);
    size_t given = draft_collect_approvals(c, kv, d, g.author_too, approvals, arena);
    c->consent->approvals = (int64_t)given;
    if (g.over)
        add_error(c, ERR_REFERENCE_LIMIT, IMPACT_OVER_MESSAGE);
    else if ((int64_t)given < g.approvals)
        add_approvals_error(c, d, given, &g, arena);
    else if (!draft_author_may_propose(c, d, &g, kv, arena))
        add_error(c, ERR_DRAFT_STATE, DRAFT_AUTHOR_MESSAGE);
    require_approvals_unchanged(c, d, kv, approvals,
                                given < (size_t)g.approvals ? given : (size_t)g.approvals, arena);
}

static void check_conflicts(struct change_set *c, const struct draft *d, const struct kv *kv,
                            struct arena *arena)
{
    struct draft_conflicts found = draft_find_conflicts(c, d, kv, arena);
    for (size_t i = 0; i < c->n; i++)
        if (found.why[i])
            change_set_add_error(c, ERR_CONFLICT, c->items[i].pointer, found.why[i]);
    if (!found.first_replaced.len)
        return;
    /* A kill switch can be committed between this check and the draft's transaction. While guards
     * exist, the fence detects that. Otherwise it takes a compare, which needs read permission. */
    struct span end = ARENA_JOIN(arena, found.last_replaced, SPAN("\0"));
    if (config_authorize_read(c->world, found.first_replaced, end) == ERR_OK)
        require_no_writes(c, found.first_replaced, end, kv);
}

/* Parses the items, and records an error for everything that prevents publishing the draft. */
static void check_publishable(struct change_set *c, struct draft *d, const struct kv *kv,
                              struct arena *arena)
{
    draft_parse_changes(c, d, arena);
    draft_load_events(kv, d, arena);
    require_publisher(c, arena);
    if (d->state == DRAFT_PUBLISHED || d->state == DRAFT_REJECTED)
        add_error(c, ERR_DRAFT_STATE,
                  d->state == DRAFT_PUBLISHED ? "it is already published"
                  : d->rollback.happened
                      ? "it was rejected when its rollout was rolled back: propose it again"
                      : "it was rejected: propose it again");
    check_conflicts(c, d, kv, arena);
    check_approvals(c, d, kv, arena);
}

static void publish(struct change_set *c, struct draft *d, const struct kv *kv, struct arena *arena)
{
    check_publishable(c, d, kv, arena);
    change_set_drop_noops(c, kv, arena);
    require_draft_unchanged(c, d, arena);
    put_state(c, d, DRAFT_PUBLISHED, 0, SPAN_NONE, arena);
}

static void require_one_txn(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    if (!c->n_faults && change_set_exceeds_one_txn(copy_changed_items(c, kv, arena)))
        add_error(c, ERR_CHANGES,
                  "a draft of more than 120 changes, or 60 with a change_log, cannot be scheduled "
                  "or rolled out: publish it directly, or split it");
}

void draft_mark_rolling(struct change_set *c, struct draft *d, const struct kv *kv, int64_t rollout,
                        struct arena *arena)
{
    check_publishable(c, d, kv, arena);
    if (d->state == DRAFT_ROLLING)
        add_error(c, ERR_DRAFT_STATE, "it is being rolled out already");
    require_one_txn(c, kv, arena);
    require_draft_unchanged(c, d, arena);
    put_state(c, d, DRAFT_ROLLING, 0, arena_format_span(arena, "rollout %lld", (long long)rollout),
              arena);
}

void draft_end_rollout(struct change_set *c, const struct kv *kv, const struct rollout *r,
                       const struct rollout_state *end, struct arena *arena)
{
    bool done = end->phase == ROLLOUT_DONE;
    struct draft d;
    if (!r->plan.draft || !draft_find(kv, r->plan.draft, arena, &d) ||
        !draft_awaits_rollout_result(kv, &d, r, done, arena))
        return;
    d.rollback = draft_describe_rollback(r->id, end);
    add_compare(c, draft_key(arena, d.id, "/state"), d.state_key);
    put_state(c, &d, done ? DRAFT_PUBLISHED : DRAFT_REJECTED, 0, end->why, arena);
}

/* A scheduled draft is published at once, without a rollout or a confirmation of its deletions.
 * Other obstacles, such as an active rollout or a remaining reference, can be gone by then. */
static void check_schedulable(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    struct change_set *tried = copy_changed_items(c, kv, arena);
    struct config_callbacks world = *c->world;
    struct config_write_options consent = { .forced = true,
                                            .now = c->consent->now,
                                            .approvals = c->consent->approvals };
    struct change_outcome out;
    world.rollouts = NULL;
    change_set_build_txn(tried, arena, &out);
    if (out.kind != OUTCOME_WRITES)
        return;
    enum err e = config_validate_txn(&world, &consent, kv, &tried->txn, arena, NULL, &out.faults);
    if (e == ERR_GUARD_ROLLOUT)
        add_error(c, e,
                  "a guard requires a rollout, so the draft cannot be scheduled: start one with "
                  "confman rollout start --draft");
    if (e == ERR_GUARD_DELETES)
        add_error(c, ERR_BAD_REQUEST,
                  "the draft exceeds a guard's deletion limit, so it cannot be scheduled: publish "
                  "it with confman draft publish --confirm");
}

static void schedule(struct change_set *c, struct draft *d, const struct kv *kv,
                     struct arena *arena)
{
    struct buf b;
    check_publishable(c, d, kv, arena);
    require_one_txn(c, kv, arena);
    if (!c->n_faults)
        check_schedulable(c, kv, arena);
    int64_t rival = c->n_faults ? 0 : draft_find_scheduled_rival(kv, d, c, arena);
    if (rival)
        add_error(
            c, ERR_DRAFT_STATE,
            arena_format(arena,
                         "draft %lld is scheduled to change the same key, so the later one "
                         "would fail; cancel it, or propose this change after it is published",
                         (long long)rival));
    c->n = 0;
    if (c->draft->at_ms <= c->now_ms)
        change_set_add_error(c, ERR_BAD_REQUEST, SPAN("/at"), "must be later than now");
    require_draft_unchanged(c, d, arena);
    put_state(c, d, DRAFT_SCHEDULED, c->draft->at_ms, SPAN_NONE, arena);
    buf_open(&b, arena->alloc);
    buf_text(&b, "{}");
    add_put(c, due_key(arena, c->draft->at_ms, d->id), &b, arena);
}

/* False for root, and while authentication is disabled. */
static bool caller_is_ordinary_author(const struct change_set *c, const struct draft *d,
                                      const struct kv *kv)
{
    struct span user = user_name_for_fair_share_limit(c->world);
    return user.len && span_equal(user, kv_author(kv, d->record));
}

static void require_approval_to_count(struct change_set *c, const struct draft *d,
                                      const struct kv *kv, struct arena *arena)
{
    struct draft_required_approvals needed = draft_required_approvals(c, kv, arena);
    const char *why = draft_why_caller_cannot_approve(c, kv, d, arena);
    if (needed.over)
        add_error(c, ERR_REFERENCE_LIMIT, IMPACT_OVER_MESSAGE);
    else if (why)
        add_error(c, ERR_PERMISSION_DENIED, why);
    else if (!draft_author_may_propose(c, d, &needed, kv, arena))
        add_error(c, ERR_DRAFT_STATE, DRAFT_AUTHOR_MESSAGE);
}

static void review(struct change_set *c, struct draft *d, const struct kv *kv, bool good,
                   struct arena *arena)
{
    draft_parse_changes(c, d, arena);
    if (d->state != DRAFT_OPEN && d->state != DRAFT_FAILED && d->state != DRAFT_SCHEDULED)
        add_error(c, ERR_DRAFT_STATE, "it is published or rejected already");
    bool withdraws = !good && caller_is_ordinary_author(c, d, kv) &&
                     draft_check_permission_to_propose(c, SPAN_NONE) == ERR_OK;
    if (withdraws) /* An edit reopens the draft, so its author can repeat this. */
        check_share_of_events(c, d, kv, arena);
    else
        require_reviewer(c, kv, arena);
    if (good && !c->n_faults)
        require_approval_to_count(c, d, kv, arena);
    bool with_scope = good && !c->n_faults;
    require_draft_unchanged(c, d, arena);
    put_event(c, d, kv, good ? "approve" : "reject", with_scope, arena);
    c->n = 0;
    if (!good)
        put_state(c, d, DRAFT_REJECTED, 0, SPAN_NONE, arena);
}

/* A reviewer of a guarded environment may have only read permission on the draft's own keys. */
static void comment(struct change_set *c, struct draft *d, const struct kv *kv, struct arena *arena)
{
    draft_parse_changes(c, d, arena);
    enum err e = draft_authorize_read_of_all_keys(c, SPAN_NONE, arena);
    if (e == ERR_OK && draft_check_permission_to_propose(c, SPAN_NONE) != ERR_OK)
        require_reviewer(c, kv, arena);
    add_error_if_failed(c, e);
    c->n = 0;
}

static void cancel(struct change_set *c, const struct draft *d, struct arena *arena)
{
    if (d->state != DRAFT_SCHEDULED) {
        add_error(c, ERR_DRAFT_STATE, "it is not scheduled");
        return;
    }
    require_draft_unchanged(c, d, arena);
    add_delete(c, due_key(arena, d->at_ms, d->id));
    add_delete(c, draft_key(arena, d->id, "/state"));
}

/* An author cannot erase a decision, or what others wrote about the draft. */
static void check_author_may_delete(struct change_set *c, struct draft *d, const struct kv *kv,
                                    struct arena *arena)
{
    bool reviewed = false;
    for (size_t i = 0; i < d->n_events; i++)
        reviewed = reviewed || !span_equal(d->events[i].by, kv_author(kv, d->record));
    if (d->state == DRAFT_PUBLISHED || d->state == DRAFT_REJECTED)
        add_error(c, ERR_DRAFT_STATE,
                  "it is published or rejected, so its author cannot delete it: ask its reviewer "
                  "or root");
    else if (reviewed)
        add_error(c, ERR_DRAFT_STATE,
                  "it has reviews or comments of other users, so its author cannot delete it: "
                  "withdraw it with confman draft reject");
    require_no_new_events(c, d, kv, arena);
}

/* Permission to delete a draft comes from its present keys and author. An edit can replace both, so
 * that permission says nothing about the edit that was rejected. */
static void check_earlier_rejections(struct change_set *c, const struct draft *d,
                                     const struct kv *kv)
{
    struct span user = user_name_for_fair_share_limit(c->world);
    for (size_t i = 0; i < d->n_events && !c->n_faults; i++) {
        const struct draft_event *v = &d->events[i];
        if (span_is(v->type, "reject") && v->edit != kv_version(d->record) &&
            !span_equal(v->by, user) && !span_equal(v->by, kv_author(kv, d->record)))
            add_error(c, ERR_DRAFT_STATE,
                      "another user rejected an earlier edit of it, so only that user or root can "
                      "delete it: close it with confman draft reject");
    }
}

/* Today's values do not show which guards a closed draft reached, so any guard protects it. */
static void check_final_reviews(struct change_set *c, const struct draft *d, const struct kv *kv)
{
    struct span user = user_name_for_fair_share_limit(c->world), author = kv_author(kv, d->record);
    for (size_t i = 0; i < d->n_events && !c->n_faults; i++) {
        const struct draft_event *v = &d->events[i];
        bool approved = d->state == DRAFT_PUBLISHED && span_is(v->type, "approve");
        bool rejected = span_is(v->type, "reject") && !span_equal(v->by, author);
        if ((approved || rejected) && !span_equal(v->by, user))
            add_error(c, ERR_DRAFT_STATE,
                      "it is published or rejected and has another user's review: ask root to "
                      "delete it");
    }
}

static void check_may_delete(struct change_set *c, struct draft *d, const struct kv *kv,
                             struct arena *arena)
{
    require_editor(c, kv, d, arena);
    if (c->n_faults || !user_name_for_fair_share_limit(c->world).len)
        return;
    draft_load_events(kv, d, arena);
    if (caller_is_ordinary_author(c, d, kv))
        check_author_may_delete(c, d, kv, arena);
    check_earlier_rejections(c, d, kv);
    if (config_count_schemas_or_guards(kv, KEYS_GUARD, arena))
        check_final_reviews(c, d, kv);
}

static void remove_draft(struct change_set *c, const struct draft *d, struct arena *arena)
{
    struct kv_op all = { .type = KV_OP_DELETE };
    all.del.key = draft_key(arena, d->id, "");
    all.del.range_end = draft_key(arena, d->id, "0"); /* '0' sorts right after '/' */
    require_draft_unchanged(c, d, arena);
    add_op(c, all);
    if (d->state == DRAFT_SCHEDULED)
        add_delete(c, due_key(arena, d->at_ms, d->id));
}

static void change_draft(struct change_set *c, struct draft *d, const struct kv *kv,
                         struct arena *arena, struct change_outcome *out)
{
    size_t events = 0;
    switch (c->draft->verb) {
    case DRAFT_COMMENT:
        comment(c, d, kv, arena);
        check_share_of_events(c, d, kv, arena);
        draft_load_events(kv, d, arena);
        events = d->n_events;
        require_draft_unchanged(c, d, arena);
        put_event(c, d, kv, "comment", false, arena);
        break;
    case DRAFT_APPROVE:
    case DRAFT_REJECT:
        draft_load_events(kv, d, arena);
        events = d->n_events;
        review(c, d, kv, c->draft->verb == DRAFT_APPROVE, arena);
        break;
    case DRAFT_PUBLISH:
        publish(c, d, kv, arena);
        break;
    case DRAFT_SCHEDULE:
        schedule(c, d, kv, arena);
        break;
    case DRAFT_CANCEL:
        require_editor(c, kv, d, arena);
        cancel(c, d, arena);
        break;
    case DRAFT_DELETE:
        check_may_delete(c, d, kv, arena);
        remove_draft(c, d, arena);
        break;
    case DRAFT_LIST:
    case DRAFT_GET:
    case DRAFT_PROPOSE:
    case DRAFT_EDIT:
        UNREACHABLE("not a change of one that is there");
    }
    if (events >= DRAFT_EVENTS_MAX)
        add_error(c, ERR_DRAFT_STATE, "it has 200 comments and reviews, which is all it can have");
    /* The errors describe the draft's state, so only a caller who may read it gets them. */
    enum err denial = c->n_faults ? draft_authorize_view(c, d, arena) : ERR_OK;
    if (denial != ERR_OK)
        change_outcome_set_error(out, denial, NULL);
    else
        change_set_build_txn(c, arena, out);
}

/* The plan function of a draft that exceeds one transaction. */
static enum err plan_publication(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    struct change_outcome refusal;
    struct draft d;
    c->n_ops = c->n_guards = 0;
    if (!draft_find_requested(c, kv, arena, &d, &refusal))
        return refusal.err;
    if (d.state == DRAFT_ROLLING)
        return ERR_DRAFT_STATE;
    publish(c, &d, kv, arena);
    /* These point into the stored draft, which may be gone by the next step. */
    c->log = arena_copy(arena, c->log);
    c->environment = arena_copy(arena, c->environment);
    return draft_authorize_view(c, &d, arena);
}

static bool exceeds_one_txn(const struct draft *d)
{
    return d->changes->n > change_set_txn_changes_max(&(struct change_set){ .log = d->log });
}

static void refuse_rolling(const struct change_set *c, const struct draft *d, struct arena *arena,
                           struct change_outcome *out)
{
    enum err e = draft_authorize_view(c, d, arena);
    if (e == ERR_OK)
        change_outcome_set_error(out, ERR_DRAFT_STATE,
                                 d->batch ? "release 0.4 is publishing it: finish the upgrade"
                                          : "it is being rolled out: abort the rollout first");
    else
        change_outcome_set_error(out, e, NULL);
}

/* Edits a draft in its stored environment. The keys were unknown when the request was parsed, so
 * the permission to read them is checked here. */
static void edit_in_place(struct change_set *c, const struct draft *d, const struct kv *kv,
                          struct arena *arena, struct change_outcome *out)
{
    enum err e = draft_authorize_edit(c, kv, d, arena);
    const char *why = e == ERR_OK ? NULL : explain_edit_denial(c, d, e, arena);
    c->environment = d->environment;
    change_set_parse_items(c, arena);
    if (e == ERR_OK && !c->n_faults)
        e = draft_authorize_read_of_all_keys(c, SPAN_NONE, arena);
    if (e == ERR_OK)
        propose(c, d, kv, arena, out);
    else
        change_outcome_set_error(out, e, why);
    c->environment = SPAN_NONE; /* A retry must read it again. */
}

void draft_perform_action(struct change_set *c, const struct kv *kv, struct arena *arena,
                          struct change_outcome *out)
{
    struct draft d;
    c->n = c->n_ops = c->n_guards = c->n_faults = 0;
    if (c->draft->verb == DRAFT_PROPOSE)
        propose(c, NULL, kv, arena, out);
    else if (!draft_find_requested(c, kv, arena, &d, out))
        return;
    else if (d.state == DRAFT_ROLLING && c->draft->verb != DRAFT_COMMENT)
        refuse_rolling(c, &d, arena, out);
    else if (c->draft->verb == DRAFT_EDIT && !c->environment.len)
        edit_in_place(c, &d, kv, arena, out);
    else if (c->draft->verb == DRAFT_EDIT)
        propose(c, &d, kv, arena, out);
    else if (c->draft->verb != DRAFT_PUBLISH || !exceeds_one_txn(&d))
        change_draft(c, &d, kv, arena, out);
    else {
        c->plan = plan_publication;
        *out = (struct change_outcome){ .kind = OUTCOME_LARGE, .version = -1, .set = c };
    }
}

/* ---- scheduled publication ---- */

const char *draft_build_publish_due_txn(struct change_set *c, const struct kv *kv,
                                        const struct kv_version *due, struct arena *arena,
                                        struct span *author)
{
    struct change_outcome out;
    struct draft d;
    int64_t at_ms, id;
    *author = SPAN_NONE;
    if (!draft_parse_schedule_key(kv_key(due), &at_ms, &id) || !draft_find(kv, id, arena, &d) ||
        d.state != DRAFT_SCHEDULED || d.at_ms != at_ms)
        return "there is no draft that is scheduled for this time";
    /* Edits through this API reset the state. A record that is newer than its state was written
     * through another API, so the user who scheduled the draft has not seen it. An edit by another
     * home region may be older than the state, but has a different number. */
    if (draft_key_is_newer(d.record, d.state_key) ||
        (d.scheduled_edit && d.scheduled_edit != kv_version(d.record)))
        return "it was edited after it was scheduled";
    *author = kv_author(kv, d.state_key);
    if (draft_user_has_ended_since(c->world, kv, *author, d.state_key))
        return DRAFT_SCHEDULER_ENDED;
    c->consent->forced = d.forced;
    c->consent->now = d.now;
    publish(c, &d, kv, arena);
    if (c->n_faults)
        return c->faults[0].detail;
    change_set_build_txn(c, arena, &out);
    return out.kind == OUTCOME_WRITES ? NULL : "it cannot be written as one transaction";
}

void draft_build_due_failure_txn(struct change_set *c, const struct kv *kv,
                                 const struct kv_version *due, const char *why, struct arena *arena)
{
    struct change_outcome out;
    struct draft d;
    int64_t at_ms, id;
    if (draft_parse_schedule_key(kv_key(due), &at_ms, &id) && draft_find(kv, id, arena, &d) &&
        d.state == DRAFT_SCHEDULED && d.at_ms == at_ms) {
        require_draft_unchanged(c, &d, arena);
        put_state(c, &d, DRAFT_FAILED, 0, span_text(why), arena);
    } else {
        add_delete(c, kv_key(due));
    }
    change_set_build_txn(c, arena, &out);
    CHECK(out.kind == OUTCOME_WRITES);
}
