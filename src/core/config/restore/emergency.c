/* Checks and records emergency changes, and their reviews. */
#include "core/config/restore/emergency.h"
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "core/config/change/draft_approvals.h"
#include "core/config/change/draft_int.h"
#include "core/config/change/segments.h"
#include "core/config/change/share.h"
#include "core/config/guard/impact.h"
#include "core/flagset/flagset.h"
#include "core/flagset/segment.h"
#include "core/project/review.h"

static struct span mark_key(struct span project, int64_t draft, struct arena *arena)
{
    return ARENA_JOIN(arena, project_emergencies_prefix(project, arena),
                      arena_format_span(arena, "%016lld", (long long)draft));
}

static bool is_entitled(const struct config_callbacks *world, struct span project,
                        struct arena *arena)
{
    struct request put = { .type = REQUEST_PUT, .put.key = mark_key(project, 0, arena) };
    return config_authorize(world, &put) == ERR_OK;
}

/* ---- making the change ---- */

/* Returns an empty span unless the key is a config, flag, segment or schema. */
static struct span project_of_key(struct span key)
{
    struct change_subject s = change_subject_of(key);
    if (span_starts(key, keys_prefix(KEYS_SCHEMA)))
        return project_name_of(span_from(key, keys_prefix(KEYS_SCHEMA).len));
    return s.environment.len ? project_name_of(s.name) : SPAN_NONE;
}

static enum err refuse(const char **why, enum err e, const char *text)
{
    *why = text;
    return e;
}

enum err emergency_check(const struct change_set *c, const struct kv *kv, struct arena *arena,
                         struct span *project, const char **why)
{
    struct project p;
    size_t bytes = 0;
    bool is_of_one = project_load(kv, project_of_key(c->items[0].key), arena, &p);
    for (const struct change *x = c->items; x < c->items + c->n && is_of_one; x++) {
        is_of_one = span_equal(project_of_key(x->key), p.name);
        bytes += change_size_bytes(c, x);
    }
    if (!is_of_one)
        return refuse(why, ERR_EMERGENCY,
                      "an emergency covers only the configs, flags, segments and schemas of one "
                      "project; change the rest separately");
    *project = p.name;
    if (!is_entitled(c->world, p.name, arena))
        return refuse(why, ERR_PERMISSION_DENIED,
                      arena_format(arena,
                                   "permission denied: only an approver or an owner of project "
                                   "%.*s can make an emergency change",
                                   SPAN_ARG(p.name)));
    if (!c->consent->restores && !p.any_emergency)
        return refuse(why, ERR_EMERGENCY,
                      arena_format(arena,
                                   "in an emergency, project %.*s can only go back to what was "
                                   "live, with confman rollback or undo; root can allow more with "
                                   "confman project set --emergencies any",
                                   SPAN_ARG(p.name)));
    if (bytes > EMERGENCY_BYTES_MAX || c->n_left)
        return refuse(
            why, ERR_CHANGES,
            "an emergency can have 25,000 changes, of 8 MiB with their reasons: split it");
    struct span marks = project_emergencies_prefix(p.name, arena);
    if (kv_count(kv, marks, kv_prefix_end(marks, arena)) >= EMERGENCIES_MAX)
        return refuse(why, ERR_EMERGENCY,
                      "the project has 100 emergency changes that await their review; confman "
                      "draft list --state unreviewed shows them to a second approver");
    return ERR_OK;
}

static struct kv_op put_json(struct span key, struct span json)
{
    return (struct kv_op){ .type = KV_OP_PUT,
                           .put = { .key = key, .value = json, .type = KV_JSON } };
}

enum err emergency_add_record(struct change_set *c, struct span project, const struct jdoc *list,
                              const struct kv *kv, struct arena *arena)
{
    struct span environment = jdoc_get_text(list->items, "environment");
    struct change_set proposal = { .world = c->world,
                                   .now_ms = c->now_ms,
                                   .items = c->items,
                                   .n = c->n,
                                   .list = list,
                                   .log = c->log,
                                   .environment = environment.len ? environment : SPAN("default"),
                                   .draft = &(struct draft_request){ .title = c->emergency } };
    change_set_init(&proposal, arena);
    int64_t id = c->emergency_draft = draft_add_unchecked(&proposal, kv, arena);
    if (proposal.n_faults)
        return proposal.faults[0].err;
    struct kv_txn *txn = &c->txn;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, txn->n_success + 3);
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, txn->n_compares + 1);
    memcpy(ops, txn->success, txn->n_success * sizeof(*ops));
    memcpy(compares, txn->compares, txn->n_compares * sizeof(*compares));
    ops[txn->n_success++] = proposal.ops[0];
    ops[txn->n_success++] =
        put_json(draft_key(arena, id, "/state"),
                 arena_format_span(arena, "{\"state\":\"published\",\"emergency\":\"%.*s\"}",
                                   SPAN_ARG(project)));
    ops[txn->n_success++] = put_json(mark_key(project, id, arena), SPAN("{}"));
    compares[txn->n_compares++] = mod_revision_equals(draft_key(arena, id, ""), 0);
    txn->success = ops;
    txn->compares = compares;
    return ERR_OK;
}

/* ---- what was live ---- */

/* Finds what the value's environment read at the revision, or NULL. An environment that did not
 * exist then is judged by the parent that it has now. Returns false if the history is gone. */
static bool find_live(const struct kv *kv, const struct impact_value *v, int64_t revision,
                      struct arena *arena, const struct kv_version **out)
{
    struct span name = v->environment->name;
    *out = NULL;
    for (size_t level = 0; name.len && level < ENVIRONMENT_LEVELS_MAX; level++) {
        struct span key = impact_build_config_or_flag_store_key(v->kind, name, v->name, arena);
        if (kv_get_from_retained_history(kv, key, revision, out) != ERR_OK)
            return false;
        if (*out)
            break;
        struct span then[ENVIRONMENT_LEVELS_MAX];
        const struct kv_version *record;
        if (kv_get_from_retained_history(kv, environment_record_key(arena, name), revision,
                                         &record) != ERR_OK)
            return false;
        if (record)
            name = environment_parse_parent(kv_value(record), arena);
        else
            name =
                environment_load_current_ancestry(kv, name, arena, then) > 1 ? then[1] : SPAN_NONE;
    }
    return true;
}

static bool is_same(struct typed_value a, struct typed_value b)
{
    return a.type == b.type && span_equal(a.value, b.value);
}

/* The written keys get their old values, but an environment may have read other keys then: a
 * deleted override uncovers what the parent has today, and a child may have had its own value. */
const char *emergency_refusal(const struct guard_iterator *w, int64_t revision)
{
    const struct impact_value *v = w->value;
    const struct kv *kv = w->impact->kv;
    struct typed_value after = v->stored[IMPACT_AFTER];
    bool exists = v->source[IMPACT_AFTER].len > 0;
    const struct kv_version *live;
    struct project p;
    if (v->spring ||
        (exists && v->source[IMPACT_BEFORE].len && is_same(after, v->stored[IMPACT_BEFORE])))
        return NULL;
    if (exists && v->kind == LINK_FLAG && !segment_is_key(v->source[IMPACT_AFTER]) &&
        flagset_is_flag_switched_off(after.value, w->arena))
        return NULL;
    impact_analysis_consume_cpu_budget(w->impact, 4 * IMPACT_LOOKUP_COST);
    if (find_live(kv, v, revision, w->arena, &live) &&
        (live ? exists && is_same(after, (struct typed_value){ kv_value(live), live->type })
              : !exists))
        return NULL;
    if (project_load(kv, w->guard.project, w->arena, &p) && p.any_emergency)
        return NULL;
    return arena_format(
        w->arena,
        "the value would not be the one that was live in %.*s then, because of "
        "what it inherits; roll back the whole project, or have the change reviewed",
        SPAN_ARG(v->environment->name));
}

/* ---- the review ---- */

bool emergency_is_unreviewed(const struct kv *kv, struct span project, int64_t draft,
                             struct arena *arena)
{
    return project.len && kv_get(kv, mark_key(project, draft, arena), 0);
}

struct span emergency_project_of(const struct kv_version *state, struct arena *arena)
{
    struct jdoc *doc;
    struct jdoc_fault fault;
    bool may_be = state && span_contains(kv_value(state), SPAN("\"emergency\":"));
    return may_be && jdoc_read(kv_value(state), arena, &doc, &fault) == ERR_OK
               ? jdoc_get_text(doc, "emergency")
               : SPAN_NONE;
}

/* Whoever has seen a key is the same person as that key, whichever of the two made the change. */
static bool caller_is_author(const struct change_set *c, const struct draft *d, const struct kv *kv,
                             struct arena *arena)
{
    struct span caller = draft_caller(c->world), author = draft_author(kv, d->record);
    struct auth_names authors = draft_key_holders(c->world, kv, d, arena), behind = { NULL, 0 };
    draft_add_key_holders(c, kv, caller, arena, &behind);
    return !caller.len || span_equal(caller, author) ||
           span_list_contains(authors.items, authors.n, caller) ||
           span_list_contains(behind.items, behind.n, author);
}

void emergency_review(struct change_set *c, const struct draft *d, const struct kv *kv,
                      struct arena *arena)
{
    if (!is_entitled(c->world, d->emergency, arena) || caller_is_author(c, d, kv, arena))
        draft_add_error(c, ERR_PERMISSION_DENIED,
                        arena_format(arena,
                                     "permission denied: an emergency change is reviewed by an "
                                     "approver or an owner of project %.*s who did not make it",
                                     SPAN_ARG(d->emergency)));
    else if (c->draft->verb == DRAFT_REJECT)
        draft_add_error(c, ERR_DRAFT_STATE,
                        "an emergency change is live already: correct it with a new change, and "
                        "approve this draft with a comment to end its review");
    draft_add_delete(c, mark_key(d->emergency, d->id, arena));
}

void emergency_delete(struct change_set *c, const struct draft *d, struct arena *arena)
{
    if (user_name_for_fair_share_limit(c->world).len)
        draft_add_error(c, ERR_DRAFT_STATE,
                        "it records an emergency change, and stays until a second person has "
                        "approved it");
    draft_add_delete(c, mark_key(d->emergency, d->id, arena));
}

void emergency_write_unreviewed(struct jsonw *w, const struct kv *kv, struct span project,
                                struct arena *arena)
{
    struct kv_range all = { .key = project_emergencies_prefix(project, arena) };
    struct kv_range_result found;
    int64_t id;
    all.range_end = kv_prefix_end(all.key, arena);
    CHECK(kv_range(kv, &all, arena, &found) == ERR_OK);
    if (!found.n)
        return;
    jsonw_put_array(w, "unreviewed_emergencies");
    for (size_t i = 0; i < found.n; i++)
        if (number_read(span_from(kv_key(found.items[i]), all.key.len), &id))
            jsonw_number(w, id);
    jsonw_array_end(w);
}

void emergency_write_json(struct jsonw *w, const struct kv *kv, struct span project, int64_t draft,
                          struct arena *arena)
{
    if (project.len)
        jsonw_put_string(w, "emergency",
                         emergency_is_unreviewed(kv, project, draft, arena) ? "unreviewed"
                                                                            : "reviewed");
}
