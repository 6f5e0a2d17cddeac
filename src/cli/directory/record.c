/* Asks the server whose work a plan would override, and has it record what the directory manages.
 * A cluster of release 0.3 does neither. */
#include <limits.h>
#include <stdlib.h>
#include "base/text.h"
#include "cli/directory/directory_int.h"

static bool is_recorded(const struct object_kind *kind)
{
    return kind == KIND(SCHEMA) || (kind->txn_kind && kind != KIND(ENVIRONMENT));
}

static struct span object_name(const struct object_kind *kind, struct span name,
                               struct arena *arena)
{
    return ARENA_JOIN(arena, span_text(kind->txn_kind ? kind->txn_kind : kind->noun), SPAN("/"),
                      name);
}

/* The default must be the same in every checkout, and differ between teams, most of whose folders
 * are called "config". */
struct span directory_name(struct directory_command *r)
{
    char path[PATH_MAX];
    if (r->name.len || r->first_owned.len)
        return r->name.len ? r->name : r->first_owned;
    if (r->owned_prefixes.n)
        return r->project.len ? r->project : SPAN("cluster");
    const char *folder = realpath(r->options.args[0], path) ? strrchr(path, '/') + 1 : "";
    return arena_format_span(r->arena, "%s/", folder);
}

static int send(struct directory_command *r, const char *method, struct plan_step changes,
                bool with_objects, const struct jdoc **answer)
{
    bool records = strcmp(method, "PUT") == 0;
    struct buf path, body;
    struct jsonw w = { .out = &body };
    buf_open(&path, &cli_heap);
    buf_open(&body, &cli_heap);
    buf_text(&path, "/v1/directories/");
    percent_encode(directory_name(r), "", &path);
    buf_text(&path, records && option_flag(&r->options, "force") ? "?force=true" : "");
    jsonw_object(&w);
    directory_write_changes(r, changes, false, &w);
    if (records)
        jsonw_put_number(&w, "checked_ms", r->checked_ms);
    if (with_objects) {
        jsonw_put_array(&w, "objects");
        for (const struct managed_object *x = r->desired.items;
             x && x < r->desired.items + r->desired.n; x++)
            if (is_recorded(x->kind))
                jsonw_text(&w, object_name(x->kind, x->name, &r->scratch));
        jsonw_array_end(&w);
    }
    jsonw_object_end(&w);
    int status = directory_send_request(r, method, arena_take_text(&r->scratch, &path),
                                        arena_take(&r->scratch, &body), answer);
    r->is_old_cluster = r->http_status == 404 || span_is(r->error_code, err_code(ERR_LEVEL));
    return r->is_old_cluster ? EXIT_DONE : status;
}

static void warn_of_conflict(struct directory_command *r, struct plan_step step,
                             const struct jdoc *conflict)
{
    for (size_t i = 0; i < step.n; i++) {
        const struct planned_change *c = step.changes[i];
        if (!span_equal(object_name(c->kind, c->name, &r->scratch),
                        jdoc_get_text(conflict, "object")))
            continue;
        const char *detail = arena_text(&r->scratch, jdoc_get_text(conflict, "detail"));
        directory_warn(r, arena_format(&r->scratch, "%s: %s",
                                       directory_object_label(c->kind, c->name, &r->scratch),
                                       terminal_escape_single_line(detail)));
        r->needs_force |=
            jdoc_get_bool(conflict, "needs_force") && !option_flag(&r->options, "force");
    }
}

int directory_check_conflicts(struct directory_command *r)
{
    for (size_t i = 0; i < r->steps.n && !r->is_old_cluster; i++) {
        struct plan_step step = r->steps.items[i];
        const struct jdoc *answer;
        if (!step.changes[0]->kind->txn_kind && step.changes[0]->kind != KIND(SCHEMA))
            continue;
        int status = send(r, "POST", step, false, &answer);
        /* The dry run explains an invalid change better, and splits a step that is too large. */
        if (status != EXIT_DONE && (r->http_status / 100 != 4 || r->http_status == 429))
            return directory_print_server_error(r, status);
        if (r->http_status == 413)
            directory_warn(r, "a step is too large to check whether it overrides someone's change");
        r->checked_ms = jdoc_get_uint(answer, "checked_ms", 0);
        const struct jdoc *list = jdoc_get_typed(answer, "conflicts", JDOC_ARRAY);
        for (uint32_t k = 0; list && k < list->n; k++)
            warn_of_conflict(r, step, &list->items[k]);
    }
    r->error_code = SPAN_NONE;
    return EXIT_DONE;
}

int directory_find_open_draft(struct directory_command *r, const struct jdoc **draft)
{
    int status = send(r, "POST", (struct plan_step){ r->changes.items, r->changes.n }, true, draft);
    *draft = jdoc_get(*draft, "draft");
    return directory_print_server_error(r, status);
}

void directory_record(struct directory_command *r, bool proposes)
{
    const struct jdoc *answer;
    struct plan_step pending = { r->changes.items, proposes ? r->changes.n : 0 };
    if (!r->options.dry_run && send(r, "PUT", pending, true, &answer) != EXIT_DONE &&
        r->http_status != 403)
        cli_error(
            EXIT_DONE, "warning: the server has not recorded what this directory manages: %s",
            terminal_escape_single_line(
                answer ? arena_text(r->arena, jdoc_get_text(answer, "detail")) : "no response"));
    r->error_code = SPAN_NONE;
}
