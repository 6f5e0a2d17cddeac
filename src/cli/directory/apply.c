/* Implements `confman apply DIR`: a dry run, whose plan is printed, and then the request that makes
 * exactly those changes.
 *
 * If the plan cannot be printed, nothing is changed. If printing fails later, the exit status still
 * says what happened to the cluster. */
#include "cli/changes.h"
#include "cli/directory/directory_int.h"
#include "cli/door.h"

/* ---- saved plans ---- */

static int read_saved_plan(struct directory_command *r, const char *file)
{
    struct buf text;
    buf_open(&text, &cli_heap);
    int status = door_file(file, &text);
    r->saved_plan = directory_parse_json(arena_take(r->arena, &text), r->arena);
    return status;
}

static bool differs(const struct directory_command *r, const char *field)
{
    return !span_equal(jdoc_get_text(r->saved_plan, field), jdoc_get_text(r->plan, field));
}

static const char *find_mismatch(struct directory_command *r)
{
    const struct jdoc *saved = r->saved_plan, *listed = directory_plan_list(saved, "reaches");
    const struct jdoc *reaches = directory_plan_list(r->plan, "reaches");
    if (!jdoc_get(saved, "changes") || !jdoc_get_bool(saved, "valid"))
        return "is not a valid plan of confman plan --out";
    if (differs(r, "cluster_id"))
        return "was made for another cluster";
    if (!span_equal(jdoc_get_text(saved, "directory_digest"), r->digest))
        return "is out of date: the directory has changed since";
    if (differs(r, "cluster_digest") || differs(r, "digest"))
        return "is out of date: the cluster has changed since, or the directory owns other objects";
    /* The changes may now affect another environment, such as a new child. */
    for (uint32_t i = 0; listed->n && i < reaches->n; i++) {
        struct span name = jdoc_get_text(&reaches->items[i], "environment");
        uint32_t k = 0;
        while (k < listed->n && !span_equal(jdoc_get_text(&listed->items[k], "environment"), name))
            k++;
        if (k == listed->n)
            return arena_format(r->arena,
                                "is out of date: the changes now also reach environment %.*s",
                                SPAN_ARG(name));
    }
    return NULL;
}

/* ---- refusals ---- */

/* A project's members may propose the schemas that only its owners can write. */
static void advise_on_denial(struct directory_command *r)
{
    const struct jdoc *changes = directory_plan_list(r->plan, "changes");
    bool has_schemas = false;
    for (uint32_t i = 0; i < changes->n; i++)
        has_schemas |= span_is(jdoc_get_text(&changes->items[i], "kind"), KIND(SCHEMA)->section);
    if (jdoc_get(r->plan, "project") && (has_schemas || jdoc_get(r->answer, "step")))
        cli_error(EXIT_REFUSED, "an owner of the project must apply schemas and members");
    if (has_schemas && !cli_change_way(&r->options) && !jdoc_get(r->plan, "no_draft") &&
        directory_send_files(r, "dry_run=draft") == EXIT_DONE)
        (void)cli_print_working_command(&r->options, "draft");
}

static int explain(struct directory_command *r, int status)
{
    bool rollout = directory_error_is(r, ERR_GUARD_ROLLOUT);
    bool is_guarded = rollout || directory_error_is(r, ERR_GUARD_APPROVALS);
    bool is_told = jdoc_get(r->answer, "works_as") != NULL;
    status = directory_explain(r, status);
    if (r->http_status == 403 && !is_told)
        advise_on_denial(r);
    const char *obstacle = is_guarded ? directory_explain_no_way(r, rollout) : NULL;
    if (obstacle)
        cli_error(status, "this needs a %s, but %s", rollout ? "rollout" : "draft", obstacle);
    else if (is_guarded && !is_told)
        (void)cli_print_working_command(&r->options, rollout ? "rollout" : "draft");
    return status;
}

static void print_direct_part(const struct directory_command *r, const char *start)
{
    const struct jdoc *names = directory_plan_list(r->answer, "without_review");
    for (uint32_t i = 0; i < names->n; i++)
        printf("%s%.*s", i ? ", " : start, SPAN_ARG(names->items[i].text));
    if (names->n)
        printf(", where no draft is needed.\n");
}

static int explain_failed_write(struct directory_command *r, int status, const char *way)
{
    const struct jdoc *remaining = directory_plan_list(r->answer, "remaining");
    bool is_uncertain = r->uncertain, is_outdated = r->http_status == 412;
    bool is_partial = remaining->n || directory_error_is(r, ERR_BATCH_STOPPED) ||
                      jdoc_get(r->answer, "without_review");
    if (!r->options.json)
        print_direct_part(r, "Applied in ");
    status = explain(r, status);
    for (uint32_t i = 0; i < remaining->n && i < DIRECTORY_ERRORS_MAX; i++)
        cli_error(status, "remains: %s", directory_label_of(&remaining->items[i], r->arena));
    if (is_uncertain && way)
        return cli_error(
            EXIT_PARTLY_APPLIED,
            "there was no definite response, so the outcome is unknown, and the %s may "
            "exist; repeating the command is safe",
            way);
    if (is_uncertain)
        return cli_error(EXIT_PARTLY_APPLIED,
                         "there was no definite response, so the outcome is unknown; confman plan "
                         "shows the present state, and repeating the command is safe");
    if (is_partial)
        return cli_error(EXIT_PARTLY_APPLIED,
                         "the directory is partly applied; repeating the command completes it");
    return is_outdated ? EXIT_DRIFT : status;
}

/* ---- the result ---- */

static void warn_of_local_overrides(struct directory_command *r)
{
    const struct jdoc *changes = directory_plan_list(r->plan, "changes");
    json_t *flags = json_array();
    for (uint32_t i = 0; i < changes->n; i++) {
        struct span environment,
            name = directory_split_name(KIND(FLAG), jdoc_get_text(&changes->items[i], "name"),
                                        &environment);
        if (span_is(jdoc_get_text(&changes->items[i], "kind"), KIND(FLAG)->section))
            json_array_append_new(flags, json_pack("{ssss%ss%}", "kind", "flag", "environment",
                                                   environment.data, environment.len, "key",
                                                   name.data, name.len));
    }
    cli_warn_of_flag_overrides(&r->options, flags, NULL, false);
    json_decref(flags);
}

/* Prints the warnings that the plan did not have. */
static void warn_of_result(const struct jdoc *plan, const struct jdoc *result)
{
    const struct jdoc *old = directory_plan_list(plan, "warnings");
    const struct jdoc *all = directory_plan_list(result, "warnings");
    for (uint32_t i = 0; i < all->n; i++) {
        uint32_t k = 0;
        while (k < old->n && !span_equal(old->items[k].text, all->items[i].text))
            k++;
        if (k == old->n)
            cli_error(EXIT_DONE, "warning: %.*s", SPAN_ARG(all->items[i].text));
    }
}

static void print_result(struct directory_command *r, const char *way, long long id)
{
    struct span state = jdoc_get_text(r->answer, "draft_state");
    const char *done = span_is(state, "kept")      ? "Kept"
                       : span_is(state, "updated") ? "Updated"
                                                   : "Created";
    struct buf b;
    struct jsonw w = { .out = &b };
    if (span_is(state, "kept") && r->has_change_log)
        cli_error(EXIT_DONE,
                  "note: draft %lld has these changes already, so it keeps its approvals and its "
                  "original commit and change log",
                  id);
    long long emergency = jdoc_get_uint(r->answer, "emergency_draft", 0);
    cli_note_emergency(emergency);
    if (!r->options.json)
        print_direct_part(r, r->options.dry_run ? "Would apply at once in " : "Applied in ");
    if (r->options.json) {
        buf_open(&b, &cli_heap);
        jsonw_object(&w);
        jsonw_put_bool(&w, "applied",
                       !r->options.dry_run && (!way || jdoc_get_bool(r->answer, "applied")));
        if (jdoc_get(r->answer, "without_review"))
            jsonw_put_raw(&w, "without_review",
                          jdoc_serialize(jdoc_get(r->answer, "without_review"), r->arena));
        jsonw_put_number_if_set(&w, "emergency_draft", emergency);
        if (id)
            jsonw_put_number(&w, way, id);
        directory_write_plan_json(r, true, &w);
        jsonw_object_end(&w);
        print_json(&b);
    } else if (r->options.dry_run) {
        puts("dry run: nothing was changed");
    } else if (id) {
        printf("%s %s %lld; see confman %s %s %lld\n", done, way, id, way,
               state.len ? "show" : "status", id);
    } else if (!way && directory_plan_list(r->plan, "changes")->n) {
        puts("Applied.");
    }
}

/* ---- the command ---- */

static int write_changes(struct directory_command *r, const char *way)
{
    const struct jdoc *plan = r->plan;
    r->is_writing = true;
    int status =
        directory_send_files(r, arena_format(r->arena, "as=%s&if_plan=%.*s", way ? way : "now",
                                             SPAN_ARG(jdoc_get_text(plan, "digest"))));
    r->is_writing = false;
    if (status != EXIT_DONE)
        return explain_failed_write(r, status, way);
    warn_of_result(plan, r->plan);
    r->plan = plan;
    if (!way)
        warn_of_local_overrides(r);
    return EXIT_DONE;
}

static int check(struct directory_command *r, const char *way)
{
    const char *file = option_text(&r->options, "plan"), *why;
    int status = file ? read_saved_plan(r, file) : EXIT_DONE;
    if (status == EXIT_DONE)
        status = directory_prepare(r);
    if (status != EXIT_DONE)
        return status;
    status =
        directory_send_files(r, arena_format(r->arena, "dry_run=true&as=%s", way ? way : "now"));
    if (directory_check_empty_path(r) != EXIT_DONE)
        return EXIT_USAGE;
    if (file && r->plan && (why = find_mismatch(r)) != NULL)
        return cli_error(EXIT_REFUSED, "%s %s; run confman plan again", file, why);
    return status == EXIT_DONE ? status : explain(r, status);
}

static int apply(struct directory_command *r)
{
    const struct options *o = &r->options;
    const char *way = cli_change_way(o);
    int status = check(r, way);
    if (status != EXIT_DONE)
        return status;
    if (!o->json)
        directory_print_plan_text(r, true);
    if (fflush(stdout) != 0 || ferror(stdout))
        return cli_error(EXIT_REFUSED, "standard output cannot be written; nothing was changed");
    if (!o->dry_run && (way || !jdoc_get_bool(r->plan, "recorded")))
        status = write_changes(r, way);
    if (status != EXIT_DONE)
        return status;
    long long id = way ? jdoc_get_uint(r->answer, way, 0) : 0;
    print_result(r, way, id);
    if (!id || !option_flag(o, "wait"))
        return status;
    directory_disconnect(r);
    return cli_wait_for_rollout(o, id, true);
}

int directory_run_apply_command(const struct options *o, struct arena *arena)
{
    struct directory_command r;
    directory_command_open(&r, o, arena);
    int status = apply(&r);
    directory_command_close(&r);
    return status;
}
