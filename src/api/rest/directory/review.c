/* Checks the planned changes as a whole, and finds out what a reviewer should know about them. */
#include "api/rest/directory/directory_int.h"
#include "base/nearest.h"
#include "core/rollout/rollout.h"

enum { REACH_CHUNK = 100 /* changes in one analysis, if there are too many for one each */ };

/* ---- limits, drafts and rollouts ---- */

/* The validation of a write counts only the stored objects and that one. */
static void check_count(struct directory *d, const struct object_kind *kind, int64_t max)
{
    struct span prefix = span_text(kind->stored);
    int64_t count = kv_count(d->kv, prefix, kv_prefix_end(prefix, &d->scratch));
    struct managed_object added = { 0 };
    for (const struct change *x = d->writes.items; x && x < d->writes.items + d->writes.n; x++) {
        if (!span_starts(x->key, prefix))
            continue;
        count += !x->there - x->deletes;
        if (!x->there)
            (void)directory_object_of_key(x->key, &added);
    }
    if (added.kind && count > max)
        directory_fail(d, ERR_BAD_REQUEST, &added,
                       "there would be more than %lld %s; delete some first", (long long)max,
                       kind->section);
}

const char *directory_find_obstacle(struct directory *d, bool as_rollout)
{
    for (size_t i = 0; i < d->changes.n; i++) {
        const struct managed_object *x = d->changes.items[i];
        if (!x->kind->txn_kind || (as_rollout && !x->kind->rolls_out))
            return arena_format(&d->arena,
                                "a %s cannot change %s, such as %s: split the change into separate "
                                "applies",
                                as_rollout ? "rollout" : "draft", x->kind->section,
                                directory_label(x->kind, x->name, &d->scratch));
    }
    return NULL;
}

/* If the files were reverted, the plan has no write for the rollout's keys. The rollout would then
 * continue unnoticed, so that is refused. */
static void add_rolling(struct directory *d, const struct rollout *r, struct span key)
{
    struct managed_object x;
    if (!directory_object_of_key(key, &x) ||
        (!directory_find(&d->defined, x.kind, x.name) && !directory_owns(d, x.kind, x.name)))
        return;
    x.name = arena_copy(&d->arena, x.name);
    x.rollout = r->id;
    x.changes = change_set_find(&d->writes, key) != NULL;
    DIRECTORY_PUSH(d, &d->rolling, x);
    if (!x.changes && !d->options->lenient)
        directory_fail(d, ERR_ROLLOUT_UNDER_WAY, &x,
                       "rollout %lld is changing it, but the directory does not; make the same "
                       "change there, or run confman rollout abort %lld",
                       (long long)r->id, (long long)r->id);
}

struct span directory_digest_text(uint64_t digest, struct arena *arena)
{
    return arena_format_span(arena, "%016llx", (unsigned long long)digest);
}

bool directory_check_whole(struct directory *d)
{
    const struct change_set *asked = &d->options->change;
    const struct rollout_set *active =
        d->world->rollouts ? rollout_get_rollouts_still_in_effect(d->world->rollouts) : NULL;
    check_count(d, KIND(ENVIRONMENT), ENVIRONMENTS_MAX);
    check_count(d, KIND(SCHEMA), RULES_MAX);
    check_count(d, KIND(GUARD), RULES_MAX);
    check_count(d, KIND(PROJECT), PROJECTS_MAX);
    for (size_t i = 0; active && i < active->n; i++)
        for (size_t k = 0; k < active->items[i]->plan.n_changes; k++)
            add_rolling(d, active->items[i], active->items[i]->plan.changes[k].key);
    const char *obstacle =
        asked->as ? directory_find_obstacle(d, asked->as == CHANGE_AS_ROLLOUT) : NULL;
    if (obstacle)
        directory_fail(d, ERR_CONFLICT, NULL, "%s", obstacle);
    if (asked->if_plan.len &&
        !span_equal(asked->if_plan, directory_digest_text(d->digest, &d->scratch)))
        directory_fail(d, ERR_PRECONDITION, NULL,
                       "somebody else has changed an object since the plan was made, so nothing "
                       "was changed; see confman plan");
    return false;
}

/* ---- other people's changes, and the record ---- */

bool directory_check_conflicts(struct directory *d)
{
    struct change_set *listed = &d->record.changes;
    struct managed_object x;
    for (size_t i = 0; i < d->writes.n; i++)
        if (directory_object_of_key(d->writes.items[i].key, &x) && x.kind->txn_kind)
            *change_set_add_item(listed, &d->arena) = d->writes.items[i];
    struct directory_conflicts all = directory_find_conflicts(&d->record, d->kv, &d->scratch);
    d->needs_force = all.n && !d->consent.forced;
    for (size_t i = 0; i < all.n && i <= DIRECTORY_ERRORS_MAX; i++) {
        (void)directory_object_of_key(all.items[i].key, &x);
        if (d->needs_force && !d->options->lenient)
            directory_fail(
                d, ERR_CONFLICT, &x,
                "%s; change the files or their \"owns\", or add --force to override that",
                all.items[i].detail);
        else
            directory_warn(d, "%s: %s", directory_label(x.kind, x.name, &d->scratch),
                           all.items[i].detail);
    }
    return false;
}

/* An object stays in the record until it is really deleted, so that a repeated apply still knows
 * that it comes from the directory. */
bool directory_check_record(struct directory *d)
{
    struct change_set *pending = &d->record.changes;
    struct kv_txn txn;
    const char *unused;
    if (!d->at++) {
        change_set_sort_by_key(&d->record.defined, &d->arena);
        return true;
    }
    if (!d->options->change.as)
        pending->n = 0;
    for (size_t i = 0; i < d->steps.n; i++)
        if (!d->steps.items[i].object->after.len)
            *change_set_add_item(pending, &d->arena) =
                (struct change){ directory_recorded_key(d->steps.items[i].object, &d->arena),
                                 .deletes = true };
    if (!d->changes.n && d->options->change.dry_run)
        d->is_recorded = directory_plan_record(&d->record, d->kv, &d->scratch, &txn, &unused) ==
                             ERR_PERMISSION_DENIED ||
                         !txn.n_success;
    return false;
}

/* ---- warnings ---- */

/* The mistake is easy to make, because "*" is a wildcard in "owns" and in Vault policies. */
static void warn_of_wildcard(struct directory *d, const struct managed_object *x)
{
    if (x->kind == KIND(ROLE) && span_contains(x->after, SPAN("*")))
        directory_warn(d,
                       "%s: * is not a wildcard here; a prefix is written without it, as in "
                       "\"app/\"",
                       directory_label(x->kind, x->name, &d->scratch));
}

/* The refusal of an unknown environment does not suggest a name. */
static void warn_of_mistyped_environment(struct directory *d, struct span name)
{
    if (environment_exists(d->kv, name, &d->scratch) ||
        directory_find(&d->defined, KIND(ENVIRONMENT), name) ||
        config_authorize_read(d->world, keys_prefix(KEYS_ENV), keys_prefix_end(KEYS_ENV)) !=
            ERR_OK ||
        change_set_find(&d->writes, environment_record_key(&d->scratch, name)))
        return;
    struct environment_names all = environment_list(d->kv, &d->scratch);
    const char **names = ARENA_ARRAY(&d->scratch, const char *, all.n + 1);
    for (size_t i = 0; i < all.n; i++)
        names[i] = arena_text(&d->scratch, all.items[i]);
    const char *suggestion = nearest_word(arena_text(&d->scratch, name), names, all.n);
    if (suggestion && d->world->machine)
        directory_warn(d, "environment %.*s is not declared and has no configs; did you mean %s?",
                       SPAN_ARG(name), suggestion);
}

static void warn_of_violations(struct directory *d, const struct managed_object *schema)
{
    struct schema_validation_result found;
    const struct config_error *first = NULL;
    const char *label = directory_label(schema->kind, schema->name, &d->scratch);
    schema_validate_existing_configs(d->world, d->kv, schema->name, schema->after, &d->scratch,
                                     &found);
    for (size_t i = 0; i < found.faults.n && !first; i++) {
        const struct config_error *f = &found.faults.items[i];
        struct span key = config_build_store_key(&d->scratch, f->environment, f->key);
        const struct kv_version *v =
            change_set_find(&d->writes, key) ? NULL : kv_get(d->kv, key, 0);
        /* What a reference leads to may change too. */
        if (v && resolve_has_references(kv_value(v)))
            found.complete = false;
        else if (v)
            first = f;
    }
    if (first)
        directory_warn(d, "stored values violate the new %s, such as that of config %.*s/%.*s",
                       label, SPAN_ARG(first->environment), SPAN_ARG(first->key));
    else if (!found.complete || found.faults.more)
        directory_warn(d, "some stored values were not checked against the new %s", label);
}

/* ---- the environments and guards that the changes affect ---- */

static int compare_reach(const struct plan_reach *a, const struct plan_reach *b)
{
    int order = span_compare(a->environment, b->environment);
    order = order ? order : 2 * (a->guarded - b->guarded) + a->hidden - b->hidden;
    return order ? order : span_compare(a->guard, b->guard);
}

static void add_reach(struct directory *d, struct reaches *list, struct plan_reach x)
{
    size_t at = list->n;
    while (at && compare_reach(&list->items[at - 1], &x) > 0)
        at--;
    if (at && compare_reach(&list->items[at - 1], &x) == 0) {
        /* Two guards look the same if their names are hidden, so the stricter one counts. */
        struct plan_reach *same = &list->items[at - 1];
        same->approvals = x.approvals > same->approvals ? x.approvals : same->approvals;
        same->rollout |= x.rollout;
        return;
    }
    x.environment = arena_copy(&d->arena, x.environment);
    x.guard = arena_copy(&d->arena, x.guard);
    DIRECTORY_PUSH(d, list, x);
    memmove(list->items + at + 1, list->items + at, (list->n - 1 - at) * sizeof(x));
    list->items[at] = x;
}

void directory_add_reaches(struct directory *d, const struct jdoc *answer, struct reaches *to)
{
    const struct jdoc *all = jdoc_get_typed(answer, "reaches", JDOC_ARRAY);
    for (uint32_t i = 0; all && i < all->n; i++) {
        const struct jdoc *guards = jdoc_get_typed(&all->items[i], "guards", JDOC_ARRAY);
        struct span environment = jdoc_get_text(&all->items[i], "environment");
        add_reach(d, to, (struct plan_reach){ .environment = environment });
        for (uint32_t k = 0; guards && k < guards->n; k++) {
            const struct jdoc *g = &guards->items[k];
            add_reach(d, to,
                      (struct plan_reach){ environment, jdoc_get_text(g, "name"), true,
                                           !jdoc_get(g, "name"), jdoc_get_bool(g, "rollout"),
                                           jdoc_get_uint(g, "approvals", 0) });
        }
    }
}

/* Adds what n writes reach to the plan, and to the change `x` unless that is NULL. */
static void find_reach(struct directory *d, struct change *first, size_t n,
                       struct managed_object *x)
{
    struct change_set c = { .world = d->world, .consent = &d->consent, .items = first, .n = n };
    struct buf b;
    struct jsonw w = { .out = &b };
    buf_open(&b, d->scratch.alloc);
    jsonw_object(&w);
    change_set_write_impact_json(&w, &c, d->kv, &d->scratch);
    jsonw_object_end(&w);
    const struct jdoc *answer = directory_parse_json(arena_take(&d->scratch, &b), &d->scratch);
    directory_add_reaches(d, answer, &d->reaches);
    if (x)
        directory_add_reaches(d, answer, &x->reaches);
}

static void explain_reach(struct directory *d, size_t i)
{
    struct managed_object *x = d->changes.items[i];
    size_t left = i < d->writes.n ? d->writes.n - i : 0;
    if (d->changes.n > DIRECTORY_EXPLAINED_MAX) {
        if (i % REACH_CHUNK == 0 && left)
            find_reach(d, d->writes.items + i, left < REACH_CHUNK ? left : REACH_CHUNK, NULL);
        return;
    }
    struct change *write =
        change_set_find(&d->writes, directory_key(x->kind, x->name, &d->scratch));
    if (write && x->kind->txn_kind)
        find_reach(d, write, 1, x);
}

bool directory_explain_changes(struct directory *d)
{
    struct span environment, previous = SPAN_NONE;
    if (d->at == d->changes.n || !d->options->change.dry_run || d->err == ERR_BAD_REQUEST)
        return false;
    size_t i = d->at++;
    const struct managed_object *x = d->changes.items[i];
    (void)directory_split_name(x->kind, x->name, &environment);
    if (i)
        (void)directory_split_name(d->changes.items[i - 1]->kind, d->changes.items[i - 1]->name,
                                   &previous);
    warn_of_wildcard(d, x);
    if (environment.len && !span_equal(environment, previous))
        warn_of_mistyped_environment(d, environment);
    if (x->kind == KIND(SCHEMA) && x->after.len && d->world->machine)
        warn_of_violations(d, x);
    if (d->world->machine)
        explain_reach(d, i);
    return true;
}
