/* Checks a directory's plan against the server's limits on the number of objects and on the nesting
 * of quotas. The plan is applied in several requests, and the server's dry run checks each one
 * alone. It would miss a limit that they exceed only together. */
#include "cli/directory/directory_int.h"
#include "core/config/config.h"
#include "core/limit/limit.h"
#include "core/project/project.h"

static bool adds(const struct directory_command *r, const struct object_kind *kind)
{
    for (size_t i = 0; i < r->changes.n; i++)
        if (r->changes.items[i]->kind == kind && !r->changes.items[i]->before)
            return true;
    return false;
}

/* Appends the cluster's objects of a kind. If they cannot be listed, appends only those that were
 * read earlier. */
static void read_existing(struct directory_command *r, const struct object_kind *kind,
                          struct directory_objects *out)
{
    size_t n = out->n;
    bool hushed = cli_mute_errors(true);
    bool listed = r->client &&
                  kind->read(r, (struct object_selector){ kind, SPAN(""), true }, out) == EXIT_DONE;
    cli_mute_errors(hushed);
    if (listed)
        return;
    out->n = n;
    for (size_t i = 0; i < r->current.n; i++)
        if (r->current.items[i].kind == kind)
            directory_objects_add(out, r->current.items[i]);
}

/* Checks that the number of objects of this kind stays within `max` after each step of the plan.
 * Without a server connection the plan has no steps, and every object counts as an addition. */
static void check_count(struct directory_command *r, const struct object_kind *kind, size_t max)
{
    const struct plan_step all = { r->changes.items, r->changes.n };
    struct directory_objects existing = { 0 };
    if (!adds(r, kind))
        return;
    read_existing(r, kind, &existing);
    size_t count = existing.n;
    VEC_CLOSE(&existing, &cli_heap);
    for (size_t i = 0; i < (r->steps.n ? r->steps.n : 1); i++) {
        struct plan_step step = r->steps.n ? r->steps.items[i] : all;
        const struct managed_object *added = NULL;
        for (struct planned_change **c = step.changes; c < step.changes + step.n; c++) {
            if ((*c)->kind != kind)
                continue;
            count = count + !(*c)->before - !(*c)->after;
            added = (*c)->before ? added : (*c)->after;
        }
        if (!added || count <= max)
            continue;
        const char *text = arena_format(
            &r->scratch, "there would be more than %zu %s; delete some first", max, kind->section);
        directory_report_error(r, added, (struct directory_error){ .message = text });
        return;
    }
}

/* Adds a quota to the table or removes one, to check the limit on nested quotas. Nesting depends
 * only on the quotas' names, so their real limits are not filled in. An invalid name is ignored
 * here, and reported when the object is validated. */
static bool simulate_quota(struct limit_table *table, const struct managed_object *x, bool deletes)
{
    const struct limit_rule rule = {
        .kind = x->kind == KIND(USER_QUOTA) ? LIMIT_USER : LIMIT_PREFIX, .name = x->name, .rate = 1
    };
    bool fresh;
    if (limit_check(&rule) != ERR_OK)
        return true;
    enum err e =
        deletes ? limit_delete(table, rule.kind, rule.name) : limit_set(table, &rule, &fresh);
    return e != ERR_LIMITS_TOO_MANY;
}

static void check_quota_table(struct directory_command *r)
{
    struct directory_objects existing = { 0 };
    if (!adds(r, KIND(PREFIX_QUOTA)) && !adds(r, KIND(USER_QUOTA)))
        return;
    struct limit_table *table = limit_open(&cli_heap);
    read_existing(r, KIND(PREFIX_QUOTA), &existing);
    read_existing(r, KIND(USER_QUOTA), &existing);
    for (size_t i = 0; i < existing.n; i++)
        (void)simulate_quota(table, &existing.items[i], false);
    for (size_t i = 0; i < r->changes.n; i++) {
        const struct planned_change *c = r->changes.items[i];
        if ((c->kind != KIND(PREFIX_QUOTA) && c->kind != KIND(USER_QUOTA)) ||
            simulate_quota(table, c->after ? c->after : c->before, !c->after))
            continue;
        const char *text =
            limit_count(table) == LIMITS_MAX
                ? arena_format(&r->scratch, "there would be more than %d quotas", LIMITS_MAX)
                : arena_format(&r->scratch, "prefix quotas would be nested more than %d deep",
                               LIMIT_DEPTH_MAX);
        directory_report_error(r, c->after, (struct directory_error){ .message = text });
        break;
    }
    limit_close(table);
    VEC_CLOSE(&existing, &cli_heap);
}

void directory_check_limits(struct directory_command *r)
{
    check_count(r, KIND(ENVIRONMENT), ENVIRONMENTS_MAX);
    check_count(r, KIND(SCHEMA), RULES_MAX);
    check_count(r, KIND(GUARD), RULES_MAX);
    check_count(r, KIND(PROJECT), PROJECTS_MAX);
    check_quota_table(r);
}
