/* Asks the server whose work a plan would override, and has it record the managed objects. */
#include <limits.h>
#include <stdlib.h>
#include <unistd.h>
#include "base/crc.h"
#include "base/text.h"
#include "cli/directory/directory_int.h"
#include "cli/door.h"
#include "core/config/change/directory.h"
#include "io/loop/loop.h"

/* Returns the store key without "confman/", or a name like it for a kind that has no keys. */
static struct span object_name(const struct object_kind *kind, struct span name,
                               struct arena *arena)
{
    if (kind->stored)
        return span_from(directory_stored_key(kind, name, arena), strlen("confman/"));
    return ARENA_JOIN(arena, span_text(kind->txn_kind ? kind->txn_kind : kind->section), SPAN("/"),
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

static const char *path_of(struct directory_command *r, const char *query)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/directories/");
    percent_encode(directory_name(r), "", &path);
    buf_text(&path, query);
    return arena_take_text(&r->scratch, &path);
}

/* ---- objects that no file defines ---- */

/* A line has the object's name and the checksum of its value, so that it no longer applies once
 * somebody has changed the object. */
static struct span exported_line(const struct managed_object *x, struct arena *arena)
{
    return arena_format_span(arena, "%08x %s", crc32c(0, x->value.data, x->value.len),
                             directory_object_label(x->kind, x->name, arena));
}

struct span directory_list_exported(struct directory_command *r)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_format(&b, "# Export %lld: what it has written here, which confman apply may delete.\n",
               (long long)loop_wall_now_ms());
    for (size_t i = 0; i < r->current.n; i++, arena_reset(&r->scratch))
        buf_format(&b, "%.*s\n", SPAN_ARG(exported_line(&r->current.items[i], &r->scratch)));
    return arena_take(r->arena, &b);
}

/* `out` is used as a sorted set of lines. */
static int read_exported(struct directory_command *r, struct directory_objects *out)
{
    const char *path = arena_format(r->arena, "%s/" DIRECTORY_EXPORTED, r->options.args[0]);
    struct buf file;
    buf_open(&file, &cli_heap);
    int status = access(path, F_OK) == 0 ? door_file(path, &file) : EXIT_DONE;
    for (struct span rest = arena_take(r->arena, &file); rest.len;) {
        struct span line = span_cut(&rest, '\n');
        line.len -= line.len && line.data[line.len - 1] == '\r';
        r->origin = r->origin ? r->origin : crc32c(0, line.data, line.len);
        directory_objects_add(out, (struct managed_object){ .kind = KIND(CONFIG), .name = line });
    }
    directory_objects_sort(out);
    return status;
}

static void write_origin(struct directory_command *r, struct jsonw *w)
{
    jsonw_text(w, arena_format_span(&r->scratch, DIRECTORY_ORIGIN "%08x", r->origin));
}

static void keep(struct directory_command *r, const struct directory_objects *absent,
                 const struct jdoc *applied)
{
    struct directory_objects kept = { 0 };
    for (uint32_t i = 0; i < absent->n; i++) {
        struct managed_object x = absent->items[i];
        /* A deleted project takes its members along. */
        const struct managed_object *project = NULL;
        if (x.kind == KIND(MEMBER))
            project =
                directory_objects_find(&r->current, KIND(PROJECT),
                                       span_cut(&(struct span){ x.name.data, x.name.len }, '/'));
        if (applied->items[i].truth ||
            (project && !directory_objects_find(&r->desired, project->kind, project->name) &&
             !directory_objects_find(&kept, project->kind, project->name)))
            continue;
        directory_objects_add(&kept, x);
    }
    for (size_t i = 0; i < kept.n; i++) {
        const struct managed_object *x = &kept.items[i];
        directory_objects_add(&r->desired, *x);
        directory_warn(r, arena_format(&r->scratch,
                                       "%s stays: it is in no file, but does not come from this "
                                       "directory; add it to a file, or delete it with --prune",
                                       directory_object_label(x->kind, x->name, &r->scratch)));
    }
    directory_objects_sort(&r->desired);
    VEC_CLOSE(&kept, &cli_heap);
}

int directory_keep_foreign_objects(struct directory_command *r)
{
    struct directory_objects exported = { 0 }, absent = { 0 };
    const struct jdoc *answer = NULL;
    struct buf body;
    struct jsonw w = { .out = &body };
    int status = read_exported(r, &exported);
    if (option_flag(&r->options, "prune") || jdoc_get_bool(r->saved_plan, "prune")) {
        VEC_CLOSE(&exported, &cli_heap);
        return status;
    }
    buf_open(&body, &cli_heap);
    jsonw_object(&w);
    jsonw_put_array(&w, "objects");
    write_origin(r, &w);
    jsonw_array_end(&w);
    jsonw_put_array(&w, "absent");
    for (size_t i = 0; i < r->current.n; i++, arena_reset(&r->scratch)) {
        const struct managed_object *x = &r->current.items[i];
        if (directory_objects_find(&r->desired, x->kind, x->name) ||
            !directory_object_needs_write_or_delete(r, x, NULL) ||
            directory_objects_find(&exported, KIND(CONFIG), exported_line(x, &r->scratch)))
            continue;
        directory_objects_add(&absent, *x);
        jsonw_text(&w, object_name(x->kind, x->name, &r->scratch));
    }
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    struct span request = arena_take(r->arena, &body);
    if (status == EXIT_DONE && absent.n) {
        status = directory_send_request(r, "POST", path_of(r, ""), request, &answer);
        status = r->http_status == 400 ? EXIT_DONE : directory_print_server_error(r, status);
    }
    const struct jdoc *applied = jdoc_get_typed(answer, "applied", JDOC_ARRAY);
    if (status == EXIT_DONE && absent.n && (!applied || applied->n != absent.n))
        status =
            cli_error(EXIT_REFUSED, "the server does not say what this directory has applied; "
                                    "upgrade it, or add --prune to delete all that is in no file");
    if (status == EXIT_DONE)
        keep(r, &absent, applied);
    VEC_CLOSE(&exported, &cli_heap);
    VEC_CLOSE(&absent, &cli_heap);
    return status;
}

/* ---- conflicts and the record ---- */

static int send(struct directory_command *r, const char *method, struct plan_step changes,
                bool with_objects, const struct jdoc **answer)
{
    bool records = strcmp(method, "PUT") == 0;
    struct buf body;
    struct jsonw w = { .out = &body };
    const char *query = records && option_flag(&r->options, "force") ? "?force=true" : "";
    buf_open(&body, &cli_heap);
    jsonw_object(&w);
    directory_write_changes(r, changes, false, &w);
    if (records)
        jsonw_put_number(&w, "checked_ms", r->checked_ms);
    if (with_objects) {
        jsonw_put_array(&w, "objects");
        write_origin(r, &w);
        for (const struct managed_object *x = r->desired.items;
             x && x < r->desired.items + r->desired.n; x++)
            if (x->file)
                jsonw_text(&w, object_name(x->kind, x->name, &r->scratch));
        jsonw_array_end(&w);
    }
    jsonw_object_end(&w);
    int status = directory_send_request(r, method, path_of(r, query),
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
        r->needs_force |= !option_flag(&r->options, "force");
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
