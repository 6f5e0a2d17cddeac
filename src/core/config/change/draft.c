/* Drafts: their stored form, and the actions that propose, review and delete them. */
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "core/config/change/draft_approvals.h"
#include "core/config/change/draft_conflicts.h"
#include "core/config/change/draft_int.h"
#include "core/config/guard/impact.h"
#include "core/config/change/share.h"
#include "core/config/project.h"
#include "core/config/restore/emergency.h"
#include "core/config/restore/secret_draft.h"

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
    c->of_draft = true;
    c->environment = d->environment;
    c->log = d->log;
    c->ignores_values = d->restores;
    change_set_parse_items(c, arena);
}

struct span draft_version_mark(const struct kv_version *v, char out[2 * NUMBER_TEXT_MAX])
{
    struct secret s;
    /* A rotation of the namespace's key rewrites a secret's record, but changes no secret. */
    if (!v || !span_starts(kv_key(v), SPAN(SECRET_ROOT)) ||
        secret_read(kv_value(v), &s) != ERR_OK) {
        s.current = v ? kv_get_cumulative_version_number(v) : 0;
        s.updated_ms = v ? kv_updated_ms(v) : 0;
    }
    size_t n = number_text((double)s.current, out);
    out[n++] = '@';
    return span_of(out, n + number_text((double)s.updated_ms, out + n));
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

void draft_add_delete(struct change_set *c, struct span key)
{
    add_op(c, (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = key } });
}

void draft_add_compare(struct change_set *c, struct span key, const struct kv_version *seen)
{
    CHECK(c->n_guards < CHANGE_GUARDS_MAX);
    c->guards[c->n_guards++] = mod_revision_equals(key, seen ? seen->mod_revision : 0);
}

void draft_require_unchanged(struct change_set *c, const struct draft *d, struct arena *arena)
{
    draft_add_compare(c, draft_key(arena, d->id, ""), d->record);
    draft_add_compare(c, draft_key(arena, d->id, "/state"), d->state_key);
}

void draft_put_state(struct change_set *c, const struct draft *d, enum draft_state state,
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
    if (state != DRAFT_PUBLISHED && state != DRAFT_REJECTED)
        jsonw_put_number_if_set(&w, "since_ms", d->since_ms);
    if (state == DRAFT_SCHEDULED && c->draft->rolls_out)
        jsonw_put_bool(&w, "rolls_out", true);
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
        draft_add_delete(c, due_key(arena, d->at_ms, d->id));
    add_put(c, draft_key(arena, d->id, "/state"), &b, arena);
    if (state == DRAFT_PUBLISHED || state == DRAFT_REJECTED)
        draft_drop_secrets(c, d, arena);
    if (state == DRAFT_SCHEDULED) {
        struct kv_put due = { due_key(arena, at_ms, d->id), SPAN("{}"), .type = KV_JSON };
        add_op(c, (struct kv_op){ .type = KV_OP_PUT, .put = due });
    }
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
                          with_scope && draft_needed_approvals(c, kv, d).author_too);
    if (with_scope && !draft_write_impact_json_for_approval(&w, c, kv, arena))
        change_set_add_error(c, ERR_REFERENCE_LIMIT, SPAN_NONE, IMPACT_OVER_MESSAGE);
    jsonw_object_end(&w);
    draft_add_compare(c, key, NULL);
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
    jsonw_put_bool_if_set(&w, "restores", c->ignores_values);
    if (c->rename)
        jsonw_put_text(&w, "renames", c->rename->from);
    jsonw_name(&w, "changes");
    config_write_jdoc_as_json(&w, c->list);
    jsonw_put_array(&w, "marks");
    for (size_t i = 0; i < c->n; i++) {
        char mark[2 * NUMBER_TEXT_MAX];
        jsonw_text(&w, draft_version_mark(kv_get(kv, c->items[i].key, 0), mark));
    }
    jsonw_array_end(&w);
    jsonw_put_array(&w, "base");
    for (size_t i = 0; i < c->n; i++) {
        const struct kv_version *v = kv_get(kv, c->items[i].key, 0);
        jsonw_number(&w, v ? v->mod_revision : 0);
    }
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    if (b.len > DRAFT_RECORD_BYTES_MAX ||
        jdoc_read_large(buf_all(&b), arena, &stored, &fault) != ERR_OK)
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

static void require_reviewer(struct change_set *c, const struct kv *kv, struct arena *arena)
{
    enum err e = draft_authorize_reviewer(c, kv, arena);
    if (e != ERR_PERMISSION_DENIED) {
        draft_add_error_if_failed(c, e);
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
    draft_add_error(c, e, why);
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
        draft_add_error(c, e, explain_edit_denial(c, d, e, arena));
}

struct change_set *draft_copy_changed_items(const struct change_set *c, const struct kv *kv,
                                            struct arena *arena)
{
    struct change_set *copy = ARENA_NEW(arena, struct change_set);
    *copy = *c;
    copy->items = ARENA_ARRAY(arena, struct change, c->n + 1);
    memcpy(copy->items, c->items, c->n * sizeof(*c->items));
    change_set_check_versions(copy, kv, arena);
    return copy;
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
    struct change_set *tried = draft_copy_changed_items(c, kv, arena);
    struct config_write_options consent = *c->consent;
    struct kv_txn guards;
    consent.as_draft = true;
    bool large = !tried->n_faults && change_set_exceeds_one_txn(tried);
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
    struct span user = user_name_for_fair_share_limit(c->world);
    const char *why = c->n_faults ? NULL : draft_explain_lack_of_room(kv, user, arena);
    if (why)
        draft_add_error(c, ERR_DRAFTS, why);
}

static void check_share_of_events(struct change_set *c, const struct draft *d, const struct kv *kv,
                                  struct arena *arena)
{
    struct span events = draft_key(arena, d->id, "/");
    if (!c->n_faults && fair_share_is_reached(c->world, kv, events, DRAFT_COMMENTS_MAX, arena))
        draft_add_error(c, ERR_DRAFT_STATE,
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
        draft_add_error(c, ERR_PERMISSION_DENIED,
                        "permission denied: a proposal needs read on its keys");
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
            draft_add_error_if_failed(c, e);
            return;
        }
        const char *why =
            project_explain_denial(c->world, key, PROJECT_DEVELOPER, "propose this change", arena);
        change_set_add_error(
            c, e, c->items[i].pointer,
            why ? why
                : arena_format(
                      arena,
                      "permission denied: proposing this change needs the permission %s in "
                      "environment %.*s",
                      verb, SPAN_ARG(environment)));
        return;
    }
}

/* A draft can always be rejected, so the limits on that rejection apply when it is reopened. */
static void check_editable(struct change_set *c, const struct draft *d, const struct kv *kv,
                           struct arena *arena)
{
    require_editor(c, kv, d, arena);
    if (d->state == DRAFT_PUBLISHED)
        draft_add_error(c, ERR_DRAFT_STATE, "it is published: propose a new one");
    if (d->state != DRAFT_REJECTED)
        return;
    check_share(c, kv, arena);
    check_share_of_events(c, d, kv, arena);
    if (kv_count(kv, draft_key(arena, d->id, "/0"), draft_key(arena, d->id, "/:")) >=
        DRAFT_COMMENTS_MAX)
        draft_add_error(c, ERR_DRAFT_STATE, "it has 200 comments and reviews: propose a new one");
}

static void propose(struct change_set *c, const struct draft *old, const struct kv *kv,
                    struct arena *arena, struct change_outcome *out)
{
    int64_t id = old ? old->id : next_number(c, kv, 0, arena);
    draft_parse_proposal(c, old, kv, arena);
    check_may_propose(c, arena);
    if (!c->n && !c->n_faults)
        draft_add_error(c, ERR_BAD_REQUEST, "a draft wants something to change");
    if (old)
        check_editable(c, old, kv, arena);
    else
        check_share(c, kv, arena);
    struct span secrets = draft_hold_secrets(c, old, kv, arena);
    c->ignores_values = draft_mark_restorations(c, id, kv, arena);
    if (!c->n_faults && !validate_proposal(c, kv, arena, out))
        return;
    if (!c->n_faults) {
        put_record(c, id, old, kv, arena);
        draft_put_secrets(c, id, secrets, kv, arena);
        if (old)
            draft_require_unchanged(c, old, arena);
        else
            draft_add_compare(c, draft_key(arena, id, ""), NULL);
        if (old && old->state == DRAFT_SCHEDULED)
            draft_add_delete(c, due_key(arena, old->at_ms, id));
        if (old && old->state_key)
            draft_add_delete(c, draft_key(arena, id, "/state"));
        c->draft->id = id;
        c->n = c->unchanged = 0;
    }
    change_set_build_txn(c, arena, out);
}

void draft_require_no_writes(struct change_set *c, struct span from, struct span to,
                             const struct kv *kv)
{
    CHECK(c->n_guards < CHANGE_GUARDS_MAX);
    c->guards[c->n_guards++] = (struct kv_compare){ .key = from,
                                                    .range_end = to,
                                                    .target = KV_IF_MOD,
                                                    .result = KV_IF_LESS,
                                                    .number = kv_revision(kv) + 1 };
}

void draft_require_no_new_events(struct change_set *c, const struct draft *d, const struct kv *kv,
                                 struct arena *arena)
{
    draft_require_no_writes(c, draft_key(arena, d->id, "/0"), draft_key(arena, d->id, "/:"), kv);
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
    struct draft_required_approvals needed = draft_needed_approvals(c, kv, d);
    const char *why = draft_why_caller_cannot_approve(c, kv, d, arena);
    if (needed.over)
        draft_add_error(c, ERR_REFERENCE_LIMIT, IMPACT_OVER_MESSAGE);
    else if (why)
        draft_add_error(c, ERR_PERMISSION_DENIED, why);
    else if (!draft_author_may_propose(c, d, &needed, kv, arena))
        draft_add_error(c, ERR_DRAFT_STATE, DRAFT_AUTHOR_MESSAGE);
}

static void review(struct change_set *c, struct draft *d, const struct kv *kv, bool good,
                   struct arena *arena)
{
    if (emergency_is_unreviewed(kv, d->emergency, d->id, arena)) {
        emergency_review(c, d, kv, arena);
        draft_require_unchanged(c, d, arena);
        put_event(c, d, kv, "approve", false, arena);
        return;
    }
    draft_load_changes(c, d, kv, arena);
    if (d->state != DRAFT_OPEN && d->state != DRAFT_FAILED && d->state != DRAFT_SCHEDULED)
        draft_add_error(c, ERR_DRAFT_STATE, "it is published or rejected already");
    bool withdraws = !good && caller_is_ordinary_author(c, d, kv) &&
                     draft_check_permission_to_propose(c, SPAN_NONE) == ERR_OK;
    if (!withdraws)
        require_reviewer(c, kv, arena);
    if (good && !c->n_faults)
        require_approval_to_count(c, d, kv, arena);
    bool with_scope = good && !c->n_faults;
    draft_require_unchanged(c, d, arena);
    put_event(c, d, kv, good ? "approve" : "reject", with_scope, arena);
    c->n = 0;
    if (!good)
        draft_put_state(c, d, DRAFT_REJECTED, 0, SPAN_NONE, arena);
}

/* A reviewer of a guarded environment may have only read permission on the draft's own keys. */
static void comment(struct change_set *c, struct draft *d, const struct kv *kv, struct arena *arena)
{
    draft_parse_changes(c, d, arena);
    enum err e = draft_authorize_read_of_all_keys(c, SPAN_NONE, arena);
    if (e == ERR_OK && draft_check_permission_to_propose(c, SPAN_NONE) != ERR_OK)
        require_reviewer(c, kv, arena);
    draft_add_error_if_failed(c, e);
    c->n = 0;
}

static void cancel(struct change_set *c, const struct draft *d, const struct kv *kv,
                   struct arena *arena)
{
    if (d->state != DRAFT_SCHEDULED) {
        draft_add_error(c, ERR_DRAFT_STATE, "it is not scheduled");
        return;
    }
    struct change_set stored = draft_stored_changes(c, d, arena);
    struct draft_neighbors others = draft_find_neighbors(&stored, d, d->at_ms, kv, arena);
    if (others.n_later)
        change_set_warn(c, arena_format(arena,
                                        "draft %lld%s still scheduled to change the same key "
                                        "later: cancel that too if it is no longer needed",
                                        (long long)others.later[0],
                                        others.n_later > 1 ? " and others are" : " is"));
    draft_require_unchanged(c, d, arena);
    if (draft_has_predecessors(d, kv)) { /* Their writes must not become conflicts. */
        draft_put_state(c, d, DRAFT_OPEN, 0, SPAN_NONE, arena);
        return;
    }
    draft_add_delete(c, due_key(arena, d->at_ms, d->id));
    draft_add_delete(c, draft_key(arena, d->id, "/state"));
}

/* An author cannot erase a decision, or what others wrote about the draft. */
static void check_author_may_delete(struct change_set *c, struct draft *d, const struct kv *kv,
                                    struct arena *arena)
{
    bool reviewed = false;
    for (size_t i = 0; i < d->n_events; i++)
        reviewed = reviewed || !span_equal(d->events[i].by, kv_author(kv, d->record));
    if (d->state == DRAFT_PUBLISHED || d->state == DRAFT_REJECTED)
        draft_add_error(
            c, ERR_DRAFT_STATE,
            "it is published or rejected, so its author cannot delete it: ask its reviewer "
            "or root");
    else if (reviewed)
        draft_add_error(
            c, ERR_DRAFT_STATE,
            "it has reviews or comments of other users, so its author cannot delete it: "
            "withdraw it with confman draft reject");
    draft_require_no_new_events(c, d, kv, arena);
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
            draft_add_error(
                c, ERR_DRAFT_STATE,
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
            draft_add_error(
                c, ERR_DRAFT_STATE,
                "it is published or rejected and has another user's review: ask root to "
                "delete it");
    }
}

/* A deletion erases the draft's reviews, so being allowed to edit it is not always enough. */
static void check_may_erase(struct change_set *c, struct draft *d, const struct kv *kv,
                            struct arena *arena)
{
    if (c->n_faults || !user_name_for_fair_share_limit(c->world).len)
        return;
    draft_load_events(kv, d, arena);
    if (caller_is_ordinary_author(c, d, kv))
        check_author_may_delete(c, d, kv, arena);
    check_earlier_rejections(c, d, kv);
    if (config_count_schemas_or_guards(kv, KEYS_GUARD, arena))
        check_final_reviews(c, d, kv);
}

static void check_may_delete(struct change_set *c, struct draft *d, const struct kv *kv,
                             struct arena *arena)
{
    if (emergency_is_unreviewed(kv, d->emergency, d->id, arena))
        emergency_delete(c, d, arena);
    require_editor(c, kv, d, arena);
    check_may_erase(c, d, kv, arena);
}

unsigned draft_allowed_verbs(const struct change_set *c, struct draft *d, const struct kv *kv,
                             struct arena *arena)
{
    struct draft_request cancels = { .verb = DRAFT_CANCEL };
    struct change_set trial = { .world = c->world, .draft = &cancels };
    change_set_init(&trial, arena);
    bool proposes = draft_check_permission_to_propose(c, SPAN_NONE) == ERR_OK;
    bool reviews = draft_authorize_reviewer(c, kv, arena) == ERR_OK;
    bool edits = draft_authorize_edit(c, kv, d, arena) == ERR_OK;
    bool may[] = {
        [DRAFT_EDIT] = edits,
        [DRAFT_COMMENT] = proposes || reviews,
        [DRAFT_APPROVE] = reviews && !draft_why_caller_cannot_approve(c, kv, d, arena),
        [DRAFT_REJECT] = reviews || (proposes && caller_is_ordinary_author(c, d, kv)),
        [DRAFT_PUBLISH] = draft_authorize_publish(c) == ERR_OK,
        [DRAFT_CANCEL] =
            d->state == DRAFT_SCHEDULED && draft_authorize_edit(&trial, kv, d, arena) == ERR_OK,
    };
    if (edits)
        check_may_erase(&trial, d, kv, arena);
    may[DRAFT_DELETE] = edits && !trial.n_faults;
    unsigned verbs = 0;
    for (unsigned verb = 0; verb <= DRAFT_CANCEL; verb++)
        verbs |= may[verb] ? 1u << verb : 0;
    return verbs;
}

static void remove_draft(struct change_set *c, const struct draft *d, struct arena *arena)
{
    struct kv_op all = { .type = KV_OP_DELETE };
    all.del.key = draft_key(arena, d->id, "");
    all.del.range_end = draft_key(arena, d->id, "0"); /* '0' sorts right after '/' */
    draft_require_unchanged(c, d, arena);
    add_op(c, all);
    if (d->state == DRAFT_SCHEDULED)
        draft_add_delete(c, due_key(arena, d->at_ms, d->id));
}

static void change_draft(struct change_set *c, struct draft *d, const struct kv *kv,
                         struct arena *arena, struct change_outcome *out)
{
    size_t events = 0;
    switch (c->draft->verb) {
    case DRAFT_COMMENT:
        comment(c, d, kv, arena);
        check_share(c, kv, arena);
        check_share_of_events(c, d, kv, arena);
        draft_load_events(kv, d, arena);
        events = d->n_events;
        draft_require_unchanged(c, d, arena);
        put_event(c, d, kv, "comment", false, arena);
        break;
    case DRAFT_APPROVE:
    case DRAFT_REJECT:
        draft_load_events(kv, d, arena);
        events = d->n_events;
        review(c, d, kv, c->draft->verb == DRAFT_APPROVE, arena);
        break;
    case DRAFT_PUBLISH:
        draft_publish(c, d, kv, arena);
        break;
    case DRAFT_SCHEDULE:
        draft_schedule(c, d, kv, arena);
        break;
    case DRAFT_CANCEL:
        require_editor(c, kv, d, arena);
        cancel(c, d, kv, arena);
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
    if (events >= (c->draft->verb == DRAFT_REJECT ? DRAFT_EVENTS_MAX : DRAFT_COMMENTS_MAX))
        draft_add_error(c, ERR_DRAFT_STATE,
                        "it has 200 comments and reviews, which is all it can have");
    /* The errors describe the draft's state, so only a caller who may read it gets them. */
    enum err denial = c->n_faults ? draft_authorize_view(c, d, arena) : ERR_OK;
    if (denial != ERR_OK)
        change_outcome_set_error(out, denial, NULL);
    else
        change_set_build_txn(c, arena, out);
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
    if (c->draft->given) {
        c->list = c->draft->given;
        c->environment = c->draft->given_environment;
    }
    c->draft->given_environment = c->environment;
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
    else if (draft_needs_planner(c, &d, arena))
        *out = (struct change_outcome){ .kind = OUTCOME_LARGE, .version = -1, .set = c };
    else
        change_draft(c, &d, kv, arena, out);
}
