/* Compares a directory with the cluster, and has the server check each step with a dry run.
 * Implements `confman validate` and `confman plan`.
 *
 * Policies, and steps that depend on an earlier step, cannot be checked so, and the plan says how
 * many there are. A caller who may only read gets the differences without these checks. With
 * regions, the comparison first waits for the home region's latest writes. */
#include <errno.h>
#include <openssl/evp.h>
#include <stdlib.h>
#include "base/check.h"
#include "base/text.h"
#include "cli/directory/directory_int.h"
#include "cli/door.h"
#include "cli/user_file.h"
#include "core/config/config.h"
#include "wire/http/http.h"

/* ---- changes ---- */

bool directory_object_needs_write_or_delete(const struct directory_command *r,
                                            const struct managed_object *stored,
                                            const struct managed_object *desired)
{
    if (desired)
        return !stored || !span_equal(stored->value, desired->value);
    return stored && directory_manages_object(r, stored->kind, stored->name) &&
           !(stored->kind->permanent && span_is(stored->name, stored->kind->permanent));
}

static void add_change(struct directory_command *r, struct managed_object *before,
                       struct managed_object *after)
{
    const struct managed_object *x = after ? after : before;
    if (!directory_object_needs_write_or_delete(r, before, after))
        return;
    struct planned_change *c = ARENA_NEW(r->arena, struct planned_change);
    *c = (struct planned_change){
        .kind = x->kind, .name = x->name, .before = before, .after = after
    };
    c->phase = (after ? x->kind->set_phase : x->kind->delete_phase) + directory_member_rank(r, c);
    if (before)
        before->change = c;
    if (after)
        after->change = c;
    VEC_PUSH(&r->changes, &cli_heap, c);
}

void directory_compute_changes(struct directory_command *r)
{
    for (size_t i = 0; i < r->desired.n; i++) {
        struct managed_object *x = &r->desired.items[i];
        add_change(r, directory_objects_find(&r->current, x->kind, x->name), x);
    }
    for (size_t i = 0; i < r->current.n; i++) {
        struct managed_object *x = &r->current.items[i];
        if (!directory_objects_find(&r->desired, x->kind, x->name))
            add_change(r, x, NULL);
    }
    for (size_t i = 0; i < r->rolling.n; i++) {
        struct object_in_rollout *x = &r->rolling.items[i];
        x->unplanned = !directory_object_needs_write_or_delete(
            r, directory_objects_find(&r->current, x->kind, x->name),
            directory_objects_find(&r->desired, x->kind, x->name));
    }
}

/* Refuses a plan with deletions if the directory has an empty file or folder. It may be empty by
 * accident, such as a Git submodule that was not checked out or the output of a failed generator.
 * The objects that it should define must then not be deleted. */
static int check_empty_path(struct directory_command *r)
{
    for (size_t i = 0; r->empty_path && i < r->changes.n; i++) {
        const struct planned_change *c = r->changes.items[i];
        if (!c->after)
            return cli_error(EXIT_USAGE,
                             "%s is empty, and objects such as %s would be deleted; restore its "
                             "contents, or remove it",
                             r->empty_path, directory_object_label(c->kind, c->name, &r->scratch));
    }
    return EXIT_DONE;
}

/* Refuses a change in which a setting would end only because the file does not name it. */
static void check_omissions(struct directory_command *r, const struct planned_change *c)
{
    if (!c->kind->has_settings || !c->before || !c->after || !c->after->file)
        return;
    const struct jdoc *was = directory_parse_json(c->before->value, &r->scratch);
    const struct jdoc *now = directory_parse_json(c->after->value, &r->scratch);
    for (uint32_t i = 0; jdoc_is(was, JDOC_OBJECT) && i < was->n; i++) {
        const struct jdoc *field = &was->items[i], *next = jdoc_member(now, field->name);
        struct span text = jdoc_serialize(field, &r->scratch);
        bool named =
            c->after->node->type == JDOC_OBJECT && jdoc_member(c->after->node, field->name);
        if (named || span_is(field->name, "spring_reads_default") ||
            (next && span_equal(text, jdoc_serialize(next, &r->scratch))))
            continue;
        const char *message = arena_format(
            &r->scratch,
            "the file omits %.*s, which is %.*s; write that to keep it, or %.*s to change it",
            SPAN_ARG(field->name), SPAN_ARG(text),
            SPAN_ARG(next ? jdoc_serialize(next, &r->scratch) : SPAN("null")));
        directory_report_error(r, c->after, (struct directory_error){ .message = message });
    }
}

/* Returns the value of a command line option. If the option was not given, returns the value that
 * the saved plan was made with, or NULL. */
static const char *given_or_saved(struct directory_command *r, const char *option,
                                  const char *field)
{
    const char *given = option_text(&r->options, option);
    const struct jdoc *saved = jdoc_get_typed(r->saved_plan, field, JDOC_STRING);
    return given || !saved ? given : arena_text(r->arena, saved->text);
}

static int read_change_log(struct directory_command *r)
{
    const char *commit = given_or_saved(r, "commit", "commit");
    const char *text = given_or_saved(r, "change-log", "change_log");
    text = text ? text : "";
    commit = commit ? commit : getenv("GITHUB_SHA");
    commit = commit ? commit : getenv("CI_COMMIT_SHA");
    r->change_log = span_text(text);
    if (commit && commit[0])
        r->change_log = text[0] ? arena_format_span(r->arena, "%s (commit %s)", text, commit)
                                : arena_format_span(r->arena, "commit %s", commit);
    if (r->change_log.len > CHANGE_LOG_MAX || !utf8_valid(r->change_log))
        return cli_error(EXIT_USAGE, "--change-log and --commit must be at most 1000 bytes of "
                                     "UTF-8 together");
    return EXIT_DONE;
}

/* Reports that the plan is based on this region's data, which may lag behind the home region. An
 * empty plan is an error, because stale data cannot prove that nothing has to change. Any other
 * plan gets only a warning, so that the user can still see it. If it changes objects that regions
 * share, its dry run will fail later. */
static int check_stale_plan(const struct directory_command *r, const char *why)
{
    if (!r->changes.n)
        return cli_error(EXIT_UNREACHABLE,
                         "%s, so the cluster may differ from the directory; --consistency session "
                         "compares with this region's copy",
                         why);
    return cli_error(EXIT_DONE,
                     "warning: %s, so the plan is based on this region's copy and may miss changes",
                     why);
}

int directory_build_plan(struct directory_command *r)
{
    const char *why_stale = NULL;
    int status = read_change_log(r);
    if (status == EXIT_DONE)
        status = directory_load(r, r->options.args[0]);
    if (status == EXIT_DONE)
        status = directory_catch_up_with_home_region(r, &why_stale);
    if (status == EXIT_DONE)
        status = directory_discover_projects(r);
    if (status == EXIT_DONE)
        status = directory_confine(r);
    if (status == EXIT_DONE)
        status = directory_check_projects(r);
    /* Read the rollouts before the objects. In the other order, a rollout could end between the two
     * reads, and the plan would miss it. */
    if (status == EXIT_DONE)
        status = directory_fetch_rollouts(r);
    if (status == EXIT_DONE)
        status = directory_fetch_current_state(r);
    if (status == EXIT_DONE)
        status = directory_fetch_cluster_id(r);
    if (status == EXIT_DONE)
        status = directory_keep_foreign_objects(r);
    if (status != EXIT_DONE)
        return status;
    directory_imply_environments(r);
    directory_compute_changes(r);
    status = check_empty_path(r);
    if (status == EXIT_DONE && why_stale)
        status = check_stale_plan(r, why_stale);
    if (status != EXIT_DONE)
        return status;
    if (r->changes.n)
        directory_fetch_environments(r);
    directory_warn_of_idle_owns(r, r->changes.n > 0);
    directory_validate_changes(r);
    for (size_t i = 0; i < r->changes.n; i++)
        check_omissions(r, r->changes.items[i]);
    if (r->errors)
        return directory_exit_status_for_errors(r);
    directory_split_plan_into_steps(r);
    directory_warn_if_undo_violates_schema(r);
    directory_check_limits(r);
    return r->errors || why_stale ? directory_exit_status_for_errors(r)
                                  : directory_check_conflicts(r);
}

/* ---- requests ---- */

const char *directory_add_cli_options_to_url_query(struct directory_command *r, const char *path)
{
    static const char *const options[] = { "confirm", "force", "now" };
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_text(&b, path);
    for (size_t i = 0; i < sizeof(options) / sizeof(*options); i++)
        if (option_flag_if_declared(&r->options, options[i]) && !strstr(path, options[i]))
            path_query(&b, options[i], "true");
    return arena_take_text(&r->scratch, &b);
}

/* The server refuses a value of another type unless the write names that type, so a typo such
 * as 3O is sent without one. It is named where the server would convert the value instead, because
 * the cluster would then never agree with the file. */
static bool needs_type(struct directory_command *r, const struct planned_change *c)
{
    struct span text;
    if (c->kind != KIND(CONFIG) || !c->after)
        return false;
    if (jdoc_decode_string(c->after->value, &r->scratch, &text))
        return directory_parse_json(text, &r->scratch) || http_is_word(text, "true") ||
               http_is_word(text, "false");
    return c->before && strchr("n[{", c->before->value.data[0]); /* It has the type json. */
}

void directory_write_changes(struct directory_command *r, struct plan_step step, bool undo,
                             struct jsonw *w)
{
    jsonw_put_array(w, "changes");
    for (size_t i = 0; i < step.n; i++) {
        const struct planned_change *c = step.changes[i];
        const struct managed_object *to = undo ? c->before : c->after;
        int64_t version = undo ? c->written_version : c->before ? c->before->version : 0;
        bool names_type = undo || needs_type(r, c);
        if (!undo || c->written)
            directory_write_txn_item_json(w, c->kind, c->name, to ? to->value : SPAN_NONE, version,
                                          names_type);
    }
    jsonw_array_end(w);
}

static struct span encode_changes(struct directory_command *r, struct plan_step step, bool undo,
                                  struct span title)
{
    struct span log = r->change_log;
    struct buf b;
    struct jsonw w = { .out = &b };
    if (undo && log.len)
        log = utf8_truncate(ARENA_JOIN(&r->scratch, SPAN("undo of: "), log), CHANGE_LOG_MAX);
    buf_open(&b, &cli_heap);
    jsonw_object(&w);
    jsonw_put_text_if_set(&w, "title", title);
    if (title.len && !r->is_old_cluster)
        jsonw_put_text(&w, "directory", directory_name(r));
    jsonw_put_text_if_set(&w, "change_log", log);
    directory_write_changes(r, step, undo, &w);
    jsonw_object_end(&w);
    return arena_take(&r->scratch, &b);
}

struct span directory_build_txn_body(struct directory_command *r, struct plan_step step, bool undo)
{
    return encode_changes(r, step, undo, SPAN_NONE);
}

struct span directory_build_draft_body(struct directory_command *r, struct plan_step step)
{
    const char *first =
        directory_object_label(step.changes[0]->kind, step.changes[0]->name, &r->scratch);
    struct span title = r->change_log;
    if (!title.len && step.n > 1)
        title = arena_format_span(&r->scratch, "Change %s and %zu more", first, step.n - 1);
    else if (!title.len)
        title = arena_format_span(&r->scratch, "Change %s", first);
    return encode_changes(r, step, false, utf8_truncate(title, DRAFT_TITLE_MAX));
}

void directory_explain_quota_error(struct directory_command *r, struct plan_step step)
{
    const struct planned_change *first = step.changes[0];
    if (!span_is(r->error_code, "quota_exceeded"))
        return;
    cli_error(EXIT_REFUSED,
              "a quota has no room for the step that starts with %s (changes: %zu); see confman "
              "quota list",
              directory_object_label(first->kind, first->name, &r->scratch), step.n);
    bool deletes_later = false;
    for (struct planned_change **c = step.changes + step.n; c < r->changes.items + r->changes.n;
         c++)
        deletes_later |= !(*c)->after;
    if (deletes_later)
        cli_error(EXIT_REFUSED, "each step must fit into the quota, and deletions come last; "
                                "apply them first, or raise the quota");
}

/* ---- the environments and guards that the changes affect ---- */

static int compare_reach(const struct reach *a, const struct reach *b)
{
    int order = span_compare(a->environment, b->environment);
    order = order ? order : 2 * (a->guarded - b->guarded) + a->hidden - b->hidden;
    return order ? order : span_compare(a->guard, b->guard);
}

/* Adds an affected environment and its guard to `list`, which stays sorted and free of
 * duplicates. */
static void add_reach(struct directory_command *r, struct reaches *list, struct reach x)
{
    size_t at = list->n;
    while (at && compare_reach(&list->items[at - 1], &x) > 0)
        at--;
    if (at && compare_reach(&list->items[at - 1], &x) == 0) {
        /* Merge with the existing entry, keeping the stricter requirements. The requirements can
         * differ because entries are compared by guard name. If the names are hidden from the
         * caller, two different guards look the same. */
        struct reach *same = &list->items[at - 1];
        same->approvals = x.approvals > same->approvals ? x.approvals : same->approvals;
        same->rollout |= x.rollout;
        return;
    }
    x.environment = arena_copy(r->arena, x.environment);
    x.guard = arena_copy(r->arena, x.guard);
    VEC_PUSH(list, &cli_heap, x);
    memmove(list->items + at + 1, list->items + at, (list->n - 1 - at) * sizeof(x));
    list->items[at] = x;
}

static void read_reaches(struct directory_command *r, const struct jdoc *answer,
                         struct reaches *out)
{
    const struct jdoc *all = jdoc_get_typed(answer, "reaches", JDOC_ARRAY);
    for (uint32_t i = 0; all && i < all->n; i++) {
        const struct jdoc *guards = jdoc_get_typed(&all->items[i], "guards", JDOC_ARRAY);
        struct span environment = jdoc_get_text(&all->items[i], "environment");
        add_reach(r, out, (struct reach){ .environment = environment });
        for (uint32_t k = 0; guards && k < guards->n; k++) {
            const struct jdoc *g = &guards->items[k];
            add_reach(r, out,
                      (struct reach){ environment, jdoc_get_text(g, "name"), true,
                                      !jdoc_get(g, "name"), jdoc_get_bool(g, "rollout"),
                                      jdoc_get_uint(g, "approvals", 0) });
        }
    }
}

/* ---- checking the plan with dry runs on the server ---- */

struct checker {
    struct directory_command *run;
    bool as_draft;
    size_t deleting_steps;
    struct reaches deleted; /* environments and guards that the plan's deletions affect */
    struct dependent_configs dependents;
};

static int dry_run(const struct checker *k, struct plan_step step, const char *more,
                   const struct jdoc **answer)
{
    struct directory_command *r = k->run;
    const char *path =
        arena_format(&r->scratch, "/v1/txn?dry_run=%s%s", k->as_draft ? "draft" : "true", more);
    if (r->needs_force && !strstr(path, "force")) /* Only a forced apply can follow this plan. */
        path = arena_format(&r->scratch, "%s&force=true", path);
    return directory_send_request(r, "POST", directory_add_cli_options_to_url_query(r, path),
                                  directory_build_txn_body(r, step, false), answer);
}

/* True if the last dry run was refused for environments that an earlier step creates. */
static bool awaits_environments(struct directory_command *r, struct plan_step step)
{
    return span_is(r->error_code, err_code(ERR_UNKNOWN_ENVIRONMENT)) &&
           !directory_find_missing_environment(r, step).len;
}

/* The server's own message could name an environment that an earlier step creates. */
static void explain_unknown_environment(struct directory_command *r, struct plan_step step)
{
    if (!span_is(r->error_code, err_code(ERR_UNKNOWN_ENVIRONMENT)))
        return;
    struct span name = directory_find_missing_environment(r, step);
    if (!name.len)
        return;
    r->http_status = 0;
    cli_error(EXIT_REFUSED,
              "there is no environment %.*s; correct the name, declare it under environments, or "
              "create it with: confman environment set %.*s",
              SPAN_ARG(name), SPAN_ARG(name));
}

/* True if the server may have refused the last dry run only because the plan's earlier steps have
 * not been applied yet. */
static bool may_need_earlier_steps(struct directory_command *r, struct plan_step step)
{
    return span_is(r->error_code, "referred") || span_is(r->error_code, "cycle") ||
           r->http_status == 422 || awaits_environments(r, step);
}

/* Retries a failed dry run of `step` with fewer changes. The dry run may have failed only because
 * the plan's earlier steps are not applied yet. So this sends only the config changes that need no
 * earlier step. If `strictly` is set, it also omits changes that affect the same value as another
 * change.
 *
 * Deletions are sent with force=true. Without it, the server would refuse to delete a config that
 * is still referenced, and would never get as far as checking the guards. */
static int dry_run_independent(const struct checker *k, struct plan_step step, bool strictly,
                               const struct jdoc **answer)
{
    struct planned_change *kept[TXN_CHANGES_MAX];
    struct plan_step rest = { kept, 0 };
    size_t deletions = 0;
    for (size_t i = 0; i < step.n; i++) {
        struct planned_change *c = step.changes[i];
        if (c->kind != KIND(CONFIG) || c->needs_earlier || (strictly && c->entangled) ||
            directory_environment_creation(k->run, c))
            continue;
        kept[rest.n++] = c;
        deletions += !c->after;
    }
    int status = dry_run(k, rest, deletions ? "&force=true" : "", answer);
    if (!strictly && may_need_earlier_steps(k->run, rest))
        return dry_run_independent(k, step, true, answer);
    k->run->unchecked += step.n - rest.n + deletions;
    return status;
}

static bool needs_approvals(const struct reaches *list)
{
    for (size_t i = 0; i < list->n; i++)
        if (list->items[i].approvals)
            return true;
    return false;
}

/* Reports the guard violations in a failed dry run. Its other errors are ignored, because they may
 * go away once earlier steps are applied. */
static int check_guards(const struct checker *k, struct plan_step step, const struct jdoc *refusal)
{
    struct directory_command *r = k->run;
    const struct jdoc *errors = jdoc_get_typed(refusal, "errors", JDOC_ARRAY), *guarded = NULL;
    struct reaches reached = { 0 };
    read_reaches(r, refusal, &reached);
    bool approvals = !k->as_draft && needs_approvals(&reached), has_guards = false;
    for (size_t i = 0; i < reached.n; i++)
        has_guards |= reached.items[i].guarded;
    VEC_CLOSE(&reached, &cli_heap);
    for (uint32_t i = 0; errors && !guarded && i < errors->n; i++)
        guarded = jdoc_get(&errors->items[i], "guard") ? &errors->items[i] : NULL;
    if (guarded || approvals) {
        /* Clear the status, so that the response's other errors are not printed. */
        r->http_status = r->has_way = 0;
        r->error_code = approvals ? SPAN("guard_approvals") : SPAN_NONE;
        if (!guarded)
            return cli_error(EXIT_REFUSED, "a guard requires approvals");
        return cli_error(
            EXIT_REFUSED, "%s refuses the change of %.*s/%.*s: %.*s",
            directory_object_label(KIND(GUARD), jdoc_get_text(guarded, "guard"), r->arena),
            SPAN_ARG(jdoc_get_text(guarded, "environment")),
            SPAN_ARG(jdoc_get_text(guarded, "key")), SPAN_ARG(jdoc_get_text(guarded, "detail")));
    }
    /* If the response has "more", the server's error list filled up and it stopped before checking
     * the guards. In that case, dry-run each half of the step separately, so that each request has
     * fewer errors. */
    if (!has_guards || !jdoc_get_bool(refusal, "more") || step.n < 2)
        return EXIT_DONE;
    const struct plan_step halves[] = { { step.changes, step.n / 2 },
                                        { step.changes + step.n / 2, step.n - step.n / 2 } };
    int status = EXIT_DONE;
    for (size_t i = 0; status == EXIT_DONE && i < 2; i++) {
        status = dry_run(k, halves[i], "", &refusal);
        if (may_need_earlier_steps(r, halves[i]))
            status = check_guards(k, halves[i], refusal);
        else if (status == EXIT_REFUSED && !span_starts(r->error_code, SPAN("guard_")))
            /* Only guard errors count here. Other errors are expected, because this half of the
             * step was validated without the other half. */
            status = EXIT_DONE;
    }
    return status;
}

static int check_transaction(struct checker *k, struct plan_step step, bool is_first)
{
    struct directory_command *r = k->run;
    const struct jdoc *answer;
    bool deletes = false;
    int status = dry_run(k, step, "", &answer);
    if (directory_should_retry_as_smaller_txns(r, step))
        return status;
    read_reaches(r, answer, &r->reaches);
    directory_collect_dependent_configs(r, step, answer, &k->dependents);
    /* Find out whether this step can delete config values. Any change to an existing environment
     * counts too, because a new parent can remove inherited values. */
    for (size_t i = 0; i < step.n; i++)
        deletes |= step.changes[i]->kind == KIND(CONFIG)
                       ? !step.changes[i]->after
                       : step.changes[i]->kind == KIND(ENVIRONMENT) && step.changes[i]->before;
    k->deleting_steps += deletes;
    if (deletes)
        read_reaches(r, answer, &k->deleted);
    if (is_first || !may_need_earlier_steps(r, step))
        return status;
    status = check_guards(k, step, answer);
    if (status != EXIT_DONE)
        return status;
    status = dry_run_independent(k, step, false, &answer);
    /* The refusal of the first dry run may not list the affected environments. */
    read_reaches(r, answer, &r->reaches);
    if (deletes)
        read_reaches(r, answer, &k->deleted);
    return status;
}

/* Dry-runs step i, and keeps splitting it while the server refuses it as too large. */
static int check_and_split(struct checker *k, size_t i)
{
    struct directory_command *r = k->run;
    const size_t unchecked = r->unchecked, deleting_steps = k->deleting_steps;
    for (;;) {
        int status = check_transaction(k, r->steps.items[i], i == 0);
        if (status != EXIT_REFUSED || !directory_should_retry_as_smaller_txns(r, r->steps.items[i]))
            return status;
        directory_split_large_txn_in_two(r, i);
        r->unchecked = unchecked;
        k->deleting_steps = deleting_steps;
    }
}

static int check_write(struct directory_command *r, struct planned_change *c)
{
    const struct jdoc *answer;
    /* The route's own dry run also previews a project's change that needs force=true. */
    const char *prefix = c->kind == KIND(PROJECT) && c->after ? "" : c->kind->dry_run_prefix;
    if (!prefix) {
        r->unchecked++;
        return EXIT_DONE;
    }
    struct span value = c->after ? c->after->value : SPAN_NONE;
    if (c->before)
        value = directory_clear_fields(c->kind, c->before->value, value, &r->scratch);
    struct write_request w = directory_write_request(c->kind, c->name, value, &r->scratch);
    const char *path =
        arena_format(&r->scratch, "%s%s%s", prefix, w.path, prefix[0] ? "" : "?dry_run=true");
    int status = directory_send_request(r, w.method, path, w.body, &answer);
    /* The dry run does not see a new owner who is added in an earlier step. */
    if (span_is(r->error_code, err_code(ERR_LAST_OWNER)) && directory_keeps_owner(r, c))
        return EXIT_DONE;
    if (awaits_environments(r, (struct plan_step){ &c, 1 })) {
        r->unchecked++;
        return EXIT_DONE;
    }
    /* A 403 is an error only for `confman apply`, because a read-only user may run `confman
     * plan`. */
    bool is_apply = strcmp(r->options.of->name, "apply") == 0;
    if (status == EXIT_REFUSED && (r->http_status != 403 || is_apply))
        cli_error(status, "%s is refused%s:", directory_object_label(c->kind, c->name, &r->scratch),
                  r->http_status == 403 && r->project.len
                      ? ", because an owner of the project must apply this change"
                      : "");
    if (status == EXIT_DONE && c->kind == KIND(SCHEMA) && c->after)
        directory_warn_of_schemas(r, c->after, jdoc_get(answer, "values"));
    return status;
}

static int check_step(struct checker *k, size_t i)
{
    struct directory_command *r = k->run;
    struct planned_change *first = r->steps.items[i].changes[0];
    const struct planned_change *project = directory_project_change(r, first);
    if (project && !project->before)
        return directory_check_user(r, first);
    if (project && !project->after)
        return EXIT_DONE;
    return first->kind->txn_kind || r->is_joined ? check_and_split(k, i) : check_write(r, first);
}

/* Requires --confirm if the plan's deletions are spread over several steps, and a guard may limit
 * how much can be deleted (max_deleted_percent). The server applies that limit to each transaction
 * separately, so several steps together could exceed it. */
static int check_deletion_limits(const struct checker *k)
{
    struct directory_command *r = k->run;
    if (r->steps.n < 2 || option_flag(&r->options, "confirm"))
        return EXIT_DONE;
    for (size_t i = 0; i < k->deleted.n; i++) {
        const struct reach *x = &k->deleted.items[i];
        const struct jdoc *answer;
        if (!x->guarded || directory_is_derived(r, KIND(GUARD), x->guard))
            continue;
        if (!x->hidden &&
            directory_send_request(r, "GET",
                                   directory_object_url_path(KIND(GUARD), x->guard, &r->scratch),
                                   SPAN_NONE, &answer) == EXIT_DONE &&
            !jdoc_get(jdoc_get(answer, "guard"), "max_deleted_percent"))
            continue;
        r->http_status = 0;
        /* A guard may limit the percentage of configs that one transaction deletes. So forbid
         * splitting the plan's transactions any further: two halves could each pass the limit
         * although together they exceed it. */
        r->keeps_steps = true;
        if (k->deleting_steps < 2)
            return EXIT_DONE;
        return cli_error(EXIT_REFUSED,
                         "the deletions take several steps, and may exceed the limit of %s in "
                         "environment %.*s; check them, and add --confirm",
                         x->hidden ? "a guard"
                                   : directory_object_label(KIND(GUARD), x->guard, r->arena),
                         SPAN_ARG(x->environment));
    }
    return EXIT_DONE;
}

/* Refuses to delete a role that a user has. The deletion would revoke it from that user, which an
 * undo could not restore. */
static int check_deleted_roles(struct directory_command *r)
{
    const struct jdoc *answer;
    bool deletes = false;
    for (size_t i = 0; i < r->changes.n; i++)
        deletes |= r->changes.items[i]->kind == KIND(ROLE) && !r->changes.items[i]->after;
    if (!deletes)
        return EXIT_DONE;
    int status = directory_send_request(r, "GET", "/v1/users", SPAN_NONE, &answer);
    const struct jdoc *users = jdoc_get_typed(answer, "users", JDOC_ARRAY);
    for (uint32_t i = 0; users && i < users->n; i++) {
        const struct jdoc *roles = jdoc_get_typed(&users->items[i], "roles", JDOC_ARRAY);
        for (uint32_t k = 0; roles && k < roles->n; k++) {
            const struct managed_object *x =
                directory_objects_find(&r->current, KIND(ROLE), roles->items[k].text);
            if (x && x->change && !x->change->after)
                status = cli_error(EXIT_REFUSED,
                                   "%s cannot be deleted while user %.*s has it; see confman "
                                   "user revoke-role",
                                   directory_object_label(x->kind, x->name, &r->scratch),
                                   SPAN_ARG(jdoc_get_text(&users->items[i], "name")));
        }
    }
    return status;
}

int directory_dry_run_plan_steps(struct directory_command *r, bool as_draft)
{
    struct checker k = { .run = r, .as_draft = as_draft };
    int status = directory_check_parents(r);
    r->http_status = 0;
    if (r->disorder)
        return cli_error(EXIT_REFUSED,
                         "%s; split the change, so that one apply adds the new objects or rules "
                         "and a later one removes the old",
                         r->disorder);
    for (size_t i = 0; status == EXIT_DONE && i < r->changes.n; i++)
        if (r->changes.items[i]->before)
            status = directory_fetch_object_version(r, r->changes.items[i]->before);
    for (size_t i = 0; status == EXIT_DONE && i < r->steps.n; i++) {
        status = check_step(&k, i);
        directory_explain_quota_error(r, r->steps.items[i]);
        if (status == EXIT_REFUSED)
            explain_unknown_environment(r, r->steps.items[i]);
    }
    if (status == EXIT_DONE)
        status = directory_check_references(r, &k.dependents);
    if (status == EXIT_DONE)
        status = directory_check_quotas(r);
    if (status == EXIT_DONE)
        status = check_deletion_limits(&k);
    if (status == EXIT_DONE)
        status = check_deleted_roles(r);
    if (status == EXIT_DONE)
        directory_warn_of_undo_access(r);
    if (status == EXIT_DONE)
        directory_warn_of_undo_size(r);
    VEC_CLOSE(&k.deleted, &cli_heap);
    VEC_CLOSE(&k.dependents.configs, &cli_heap);
    return status;
}

/* Finds the environments that each change affects, with one dry run per change. The server reports
 * them only for a whole transaction. */
static void find_reach_of_each(struct directory_command *r)
{
    const struct checker k = { .run = r, .as_draft = true };
    for (size_t i = 0; r->client && r->changes.n <= TXN_CHANGES_MAX && i < r->changes.n; i++) {
        const struct jdoc *answer;
        if (!r->changes.items[i]->kind->txn_kind)
            continue;
        (void)dry_run(&k, (struct plan_step){ &r->changes.items[i], 1 }, "&force=true&confirm=true",
                      &answer);
        read_reaches(r, answer, &r->changes.items[i]->reaches);
    }
}

/* ---- drafts and rollouts ---- */

const char *directory_check_fits_draft(struct directory_command *r, bool as_rollout)
{
    const char *proposal = as_rollout ? "rollout" : "draft";
    size_t schemas = 0;
    for (size_t i = 0; i < r->changes.n; i++) {
        const struct planned_change *c = r->changes.items[i];
        bool listed = c->kind->txn_kind || (c->kind == KIND(SCHEMA) && !r->is_old_cluster);
        schemas += c->kind == KIND(SCHEMA);
        if (!listed || (as_rollout && !c->kind->rolls_out))
            return arena_format(r->arena, "a %s cannot change %s, such as %s", proposal,
                                c->kind->section,
                                directory_object_label(c->kind, c->name, r->arena));
    }
    /* A larger draft is published as a batch, which cannot write schemas. */
    if (r->steps.n <= 1 || (schemas ? r->changes.n <= TXN_CHANGES_MAX / (r->change_log.len ? 2 : 1)
                                    : !as_rollout && !r->is_old_cluster))
        return NULL;
    return arena_format(
        r->arena,
        "these %zu changes do not fit into one %s%s, which takes at most 120, or 60 "
        "with a change log or commit, and 1.4 MB",
        r->changes.n, proposal, schemas ? " with schemas" : "");
}

void directory_join_steps(struct directory_command *r)
{
    if (!r->changes.n || r->changes.items[0]->kind != KIND(SCHEMA) ||
        directory_check_fits_draft(r, false))
        return;
    r->steps.items[0].n = r->changes.n;
    r->steps.n = 1;
    r->is_joined = r->keeps_steps = true;
}

bool directory_may_only_propose(struct directory_command *r)
{
    if (r->is_joined || !r->steps.n || !span_is(r->error_code, err_code(ERR_PERMISSION_DENIED)))
        return false;
    const size_t steps = r->steps.n, first = r->steps.items[0].n;
    bool hushed = cli_mute_errors(true);
    directory_join_steps(r);
    r->is_joined = r->is_joined && directory_dry_run_plan_steps(r, true) == EXIT_DONE;
    cli_mute_errors(hushed);
    if (!r->is_joined) {
        r->steps.n = steps;
        r->steps.items[0].n = first;
    }
    return r->is_joined;
}

const char *directory_explain_no_draft(struct directory_command *r, bool as_rollout)
{
    const char *obstacle = directory_check_fits_draft(r, as_rollout);
    const struct jdoc *answer;
    if (obstacle)
        return arena_format(r->arena, "%s: split the change into separate applies", obstacle);
    if (!as_rollout)
        return NULL;
    int status = directory_send_request(
        r, "POST", directory_add_cli_options_to_url_query(r, "/v1/rollouts?dry_run=true"),
        directory_build_txn_body(r, r->steps.items[0], false), &answer);
    /* Do not report a 403 as an obstacle to the rollout. The apply may later be run by a user with
     * more permissions. */
    if (status != EXIT_REFUSED || r->http_status == 403)
        return NULL;
    return arena_format(r->arena,
                        "it cannot start (%.*s); --now bypasses it, with the verb approve",
                        SPAN_ARG(jdoc_get_text(answer, "detail")));
}

/* True if applying the plan directly, without a draft, would be refused because a guard requires
 * approvals. Warnings from this extra dry run are discarded. */
static bool lacks_approvals(struct directory_command *r)
{
    const size_t unchecked = r->unchecked, warnings = r->warnings.n;
    bool hushed = cli_mute_errors(true);
    int status = directory_dry_run_plan_steps(r, false);
    cli_mute_errors(hushed);
    r->unchecked = unchecked;
    r->warnings.n = warnings;
    return status == EXIT_REFUSED && span_is(r->error_code, "guard_approvals");
}

/* Sets r->advice. Fails if a guard requires a draft, but the changes cannot be made into one draft.
 * Such changes could never be applied. If a guard requires a rollout instead, this does not fail,
 * because the user can bypass the rollout with --now. */
static int advise(struct directory_command *r)
{
    const struct checker plain = { .run = r };
    const struct jdoc *answer;
    bool draft = false, rollout = false;
    for (size_t i = 0; i < r->reaches.n; i++) {
        draft |= r->reaches.items[i].approvals > 0;
        rollout |= r->reaches.items[i].rollout;
    }
    /* No advice is needed if no guard requires a draft or a rollout, or if a dry run of the direct
     * write succeeds. It can succeed because guards exempt some changes, such as switching a flag
     * off. */
    if ((!draft && !rollout) ||
        (r->steps.n == 1 && dry_run(&plain, r->steps.items[0], "", &answer) == EXIT_DONE))
        return EXIT_DONE;
    const char *demand = draft ? "A guard requires approvals" : "A guard requires a rollout";
    const char *obstacle = directory_explain_no_draft(r, !draft);
    if (draft && obstacle && lacks_approvals(r))
        return cli_error(EXIT_REFUSED, "a guard requires approvals, but %s", obstacle);
    r->advice = obstacle ? arena_format(r->arena, "%s, but %s", demand, obstacle)
                         : arena_format(r->arena, "%s: apply with --%s", demand,
                                        draft ? "draft" : "rollout");
    return EXIT_DONE;
}

/* ---- saved plans ---- */

struct span directory_hash_objects(const struct directory_objects *list, struct arena *arena)
{
    uint8_t digest[32] = { 0 }, *hex = arena_alloc(arena, 2 * sizeof(digest));
    struct buf b;
    buf_open(&b, &cli_heap);
    for (size_t i = 0; i < list->n; i++) {
        const struct managed_object *x = &list->items[i];
        buf_reset(&b);
        buf_put(&b, digest, sizeof(digest));
        buf_sized(&b, span_text(x->kind->section));
        buf_sized(&b, x->name);
        buf_sized(&b, x->value);
        buf_whole(&b, x->revision);
        int done = EVP_Digest(b.data, b.len, digest, NULL, EVP_sha256(), NULL);
        CHECK(done);
    }
    buf_close(&b);
    hex_encode(span_of(digest, sizeof(digest)), hex);
    return span_of(hex, 2 * sizeof(digest));
}

static int write_plan(struct directory_command *r, bool valid, const char *file)
{
    struct buf b;
    struct jsonw w = { .out = &b };
    int status = EXIT_DONE;
    buf_open(&b, &cli_heap);
    jsonw_object(&w);
    directory_write_plan_json(r, valid, &w);
    jsonw_put_string_if_set(&w, "commit", option_text(&r->options, "commit"));
    jsonw_put_string_if_set(&w, "change_log", option_text(&r->options, "change-log"));
    jsonw_object_end(&w);
    buf_u8(&b, '\n');
    if (!file)
        write_bytes(buf_all(&b));
    else if (!cli_replace_file(file, buf_all(&b)))
        status = cli_error(EXIT_USAGE, "%s cannot be written: %s", file, strerror(errno));
    buf_close(&b);
    return status;
}

/* ---- the commands ---- */

static int plan(struct directory_command *r)
{
    const struct options *o = &r->options;
    if (o->json && option_flag(o, "markdown"))
        return cli_error(EXIT_USAGE, "--json and --markdown exclude each other");
    struct buf messages;
    buf_open(&messages, &cli_heap);
    cli_copy_errors_to(&messages);
    int status = directory_build_plan(r);
    bool prepared = status == EXIT_DONE;
    if (prepared) {
        status = directory_dry_run_plan_steps(r, true);
        /* Ignore a 403 from the dry run, so that a read-only user can still see how the cluster
         * differs from the directory. */
        r->forbidden = status == EXIT_REFUSED && r->http_status == 403;
        status = r->forbidden ? EXIT_DONE : directory_print_server_error(r, status);
    }
    if (r->forbidden && directory_may_only_propose(r)) {
        r->forbidden = false;
        r->advice = "You may only propose a schema: apply with --draft";
    }
    if (status == EXIT_DONE && !r->forbidden) {
        find_reach_of_each(r);
        status = advise(r);
    }
    cli_copy_errors_to(NULL);
    r->messages = arena_take(r->arena, &messages);
    if (!prepared) {
        directory_print_errors(r);
        return status;
    }
    bool valid = status == EXIT_DONE;
    if (o->json)
        (void)write_plan(r, valid, NULL);
    else if (option_flag(o, "markdown"))
        directory_print_plan_markdown(r, valid);
    else
        directory_print_plan_text(r, valid);
    if (valid && option_text(o, "out"))
        status = write_plan(r, valid, option_text(o, "out"));
    return status == EXIT_DONE && (r->changes.n || r->rolling.n) ? EXIT_DRIFT : status;
}

int directory_run_plan_command(const struct options *o, struct arena *arena)
{
    struct directory_command r;
    directory_init_command_state(&r, o, arena);
    int status = plan(&r);
    directory_free_command_state(&r);
    return status;
}

int directory_run_validate_command(const struct options *o, struct arena *arena)
{
    struct directory_command r;
    struct buf messages;
    directory_init_command_state(&r, o, arena);
    buf_open(&messages, &cli_heap);
    cli_copy_errors_to(&messages);
    int status = directory_load(&r, o->args[0]);
    if (status == EXIT_DONE)
        status = directory_confine(&r);
    if (status == EXIT_DONE)
        status = directory_check_projects(&r);
    if (status == EXIT_DONE) {
        /* Without a server connection, every object counts as new. */
        directory_compute_changes(&r);
        directory_warn_of_idle_owns(&r, false);
        directory_validate_changes(&r);
        directory_check_limits(&r);
        status = directory_exit_status_for_errors(&r);
    }
    cli_copy_errors_to(NULL);
    r.messages = arena_take(arena, &messages);
    for (size_t i = 0; i < r.warnings.n; i++)
        cli_error(EXIT_DONE, "warning: %s", r.warnings.items[i]);
    if (status == EXIT_DONE && o->json)
        printf("{\"valid\":true,\"objects\":%zu}\n", r.desired.n);
    else if (status == EXIT_DONE)
        printf("The directory is valid. Objects: %zu\n", r.desired.n);
    else if (o->json)
        directory_print_errors(&r);
    directory_free_command_state(&r);
    return status;
}
