/* Implements `confman plan`, which is a dry run of the apply. A caller who may only read gets the
 * differences without the server's checks. */
#include <errno.h>
#include "base/text.h"
#include "cli/directory/directory_int.h"
#include "cli/user_file.h"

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

/* Fails if a guard requires a draft that cannot hold the changes, because they could never be
 * applied. A rollout can be bypassed with --now. */
static int advise(struct directory_command *r, bool as_rollout, bool is_denied)
{
    const char *obstacle = directory_explain_no_way(r, as_rollout);
    const char *demand = as_rollout  ? "A guard requires a rollout"
                         : is_denied ? "You may only propose these changes"
                                     : "This needs a review";
    r->forbidden = is_denied && obstacle;
    if (obstacle && !as_rollout)
        return is_denied ? EXIT_DONE
                         : cli_error(EXIT_REFUSED, "this needs a review, but %s", obstacle);
    r->advice = obstacle ? arena_format(r->arena, "%s, but %s", demand, obstacle)
                         : arena_format(r->arena, "%s: apply with --%s", demand,
                                        as_rollout ? "rollout" : "draft");
    return EXIT_DONE;
}

/* If the direct write is refused, a second dry run tells whether some other way would work. */
static int check(struct directory_command *r, bool is_local)
{
    int status = directory_send_files(r, is_local ? "dry_run=true&local=true" : "dry_run=true");
    bool is_denied = r->http_status == 403, rolls = directory_error_is(r, ERR_GUARD_ROLLOUT);
    bool is_guarded = is_denied || rolls || directory_error_is(r, ERR_GUARD_APPROVALS);
    if (r->plan && status == EXIT_REFUSED)
        status = directory_send_files(r, is_local ? "dry_run=draft&local=true" : "dry_run=draft");
    if (directory_check_empty_path(r) != EXIT_DONE) {
        r->plan = NULL;
        return EXIT_USAGE;
    }
    r->forbidden = status == EXIT_REFUSED && r->http_status == 403 && r->plan;
    if (r->forbidden)
        return EXIT_DONE;
    if (status != EXIT_DONE)
        return directory_explain(r, status);
    return is_guarded ? advise(r, rolls, is_denied) : EXIT_DONE;
}

static int plan(struct directory_command *r, bool is_local)
{
    const struct options *o = &r->options;
    struct buf messages;
    if (o->json && option_flag(o, "markdown"))
        return cli_error(EXIT_USAGE, "--json and --markdown exclude each other");
    buf_open(&messages, &cli_heap);
    cli_copy_errors_to(&messages);
    int status = directory_prepare(r);
    if (status == EXIT_DONE)
        status = check(r, is_local);
    cli_copy_errors_to(NULL);
    r->messages = arena_take(r->arena, &messages);
    if (!r->plan) {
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
    bool differs =
        directory_plan_list(r->plan, "changes")->n || directory_plan_list(r->plan, "rollouts")->n;
    return status == EXIT_DONE && differs ? EXIT_DRIFT : status;
}

int directory_run_plan_command(const struct options *o, struct arena *arena)
{
    struct directory_command r;
    directory_command_open(&r, o, arena);
    int status = plan(&r, o->consistency && space_separated_list_contains("serializable session",
                                                                          o->consistency));
    directory_command_close(&r);
    return status;
}
