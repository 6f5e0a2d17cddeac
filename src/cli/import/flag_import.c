/* `confman flag import`: imports all flags of a file in one request, however many there are. */
#include <string.h>
#include "cli/changes.h"
#include "cli/document.h"
#include "cli/door.h"
#include "cli/import/import.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "core/flagset/export.h"
#include "core/project/project.h"

static void build_path(struct buf *path, const struct options *o, bool dry_run)
{
    buf_text(path, "/v1/import?format=flags");
    path_query(path, "environment", option_text(o, "environment"));
    path_query(path, "change_log", option_text(o, "change-log"));
    path_query(path, "force", option_flag(o, "force") ? "true" : NULL);
    path_query(path, "dry_run", dry_run ? "true" : NULL);
}

static void build_body(json_t *flags, const json_t *shared, struct buf *out)
{
    json_t *file = json_object();
    json_object_set(file, "flags", flags);
    json_object_update(file, (json_t *)(uintptr_t)shared);
    jsonr_write_lossless(file, out);
    json_decref(file);
}

/* ---- flags that the server rejects ---- */

/* Returns the flag name in the JSON pointer "/flags/NAME/...", allocated in the arena, or NULL. */
static const char *flag_in_pointer(const char *pointer, struct arena *arena)
{
    static const char flags[] = "/flags/";
    struct buf b;
    if (!pointer || strncmp(pointer, flags, sizeof(flags) - 1) != 0)
        return NULL;
    buf_open(&b, arena->alloc);
    for (const char *at = pointer + sizeof(flags) - 1; *at && *at != '/'; at++) {
        bool escaped = at[0] == '~' && (at[1] == '0' || at[1] == '1');
        buf_u8(&b, !escaped ? (uint8_t)at[0] : at[1] == '0' ? '~' : '/');
        at += escaped;
    }
    return arena_take_text(arena, &b);
}

static size_t remove_named_flags(const json_t *problem, json_t *flags, json_t *gone,
                                 struct arena *arena)
{
    const json_t *error;
    size_t i, n = 0;
    json_array_foreach(json_object_get(problem, "errors"), i, error)
    {
        const char *name =
            flag_in_pointer(json_string_value(json_object_get(error, "pointer")), arena);
        if (!name && strcmp(jsonr_get_string(error, "pointer"), "/targeting") == 0)
            name = json_string_value(json_object_get(error, "key"));
        const char *why = json_string_value(json_object_get(error, "detail"));
        json_t *flag = name ? json_object_get(flags, name) : NULL;
        if (!flag)
            continue;
        fprintf(stderr, "confman: flag import: %s is left out: %s\n",
                terminal_escape_single_line(name), why ? why : "the server refuses it");
        json_object_set(gone, name, flag);
        json_object_del(flags, name);
        n++;
    }
    return n;
}

/* Uses a dry run to find the flags that the server would reject, and moves them from the JSON
 * object `flags` to `gone`. A response may name only some of the rejected flags, so the dry run is
 * repeated until none is named. Other errors are left for the real write to report. */
static void drop_rejected_flags(const struct options *o, struct arena *arena, json_t *flags,
                                const json_t *shared, json_t *gone)
{
    struct options quiet = *o;
    int status;
    size_t n;
    quiet.quiet = quiet.patient = true;
    do {
        json_t *problem;
        struct buf path, body;
        buf_open(&path, arena->alloc);
        buf_open(&body, arena->alloc);
        build_path(&path, o, true);
        build_body(flags, shared, &body);
        status = door_read(&quiet, "POST", &path, buf_all(&body), &problem);
        n = status == EXIT_REFUSED ? remove_named_flags(problem, flags, gone, arena) : 0;
        json_decref(problem);
        buf_close(&path);
        buf_close(&body);
    } while (n);
}

/* ---- importing the file ---- */

static void print_result(const struct options *o, const json_t *a, size_t n, bool shared)
{
    if (o->json) {
        door_print(a, false);
        putchar('\n');
        return;
    }
    printf("%zu flags%s %s", n, shared ? " and their shared rules" : "",
           option_flag(o, "dry-run") ? "would be written" : "written");
    if (!option_flag(o, "dry-run"))
        printf(" in %s, revision %lld", jsonr_get_bool(a, "parts") ? "parts" : "1 transaction",
               jsonr_get_integer(a, "revision"));
    putchar('\n');
}

static int write_flags(const struct options *o, json_t *flags, const json_t *shared)
{
    struct buf path, body;
    json_t *a;
    buf_open(&path, &cli_heap);
    buf_open(&body, &cli_heap);
    build_path(&path, o, option_flag(o, "dry-run"));
    build_body(flags, shared, &body);
    int status = cli_change_way(o) ? cli_submit_change(o, &path, buf_all(&body))
                                   : cli_send_bulk_write(o, &path, buf_all(&body), &a);
    if (status == EXIT_DONE && !cli_change_way(o)) {
        print_result(o, a, json_object_size(flags), shared != NULL);
        json_decref(a);
    }
    buf_close(&path);
    buf_close(&body);
    return status;
}

/* Returns the segments that the environment will have after the import. */
static json_t *rules_after_import(const struct options *o, const json_t *file)
{
    json_t *rules = json_object();
    struct buf path;
    json_object_update(rules, json_object_get(file, "$evaluators"));
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/flags?page_size=1");
    path_query(&path, "environment", option_text(o, "environment"));
    /* Print no errors here; the import request will report an unreachable server. */
    json_t *answer = door_try_latest(o, &path);
    json_object_update_missing(rules, json_object_get(answer, "$evaluators"));
    json_decref(answer);
    buf_close(&path);
    return rules;
}

static int import(const struct options *o, struct arena *arena, const json_t *file,
                  const char *format)
{
    json_t *flags = json_object(), *gone = json_object(), *shared = NULL;
    json_t *known = strcmp(format, "flagd") == 0 ? rules_after_import(o, file) : NULL;
    int left_out = flag_convert(format, file, known, flags, &shared);
    json_decref(known);
    int status = left_out < 0 ? EXIT_USAGE : EXIT_DONE;
    if (status == EXIT_DONE && o->project && strcmp(format, "flagd") != 0) {
        left_out += flag_move_into_project(o->project, flags, &shared, gone);
    }
    for (void *at = json_object_iter(flags); at && o->project && status == EXIT_DONE;
         at = json_object_iter_next(flags, at))
        if (!span_equal(project_name_of(span_text(json_object_iter_key(at))),
                        span_text(o->project)))
            status = cli_error(
                EXIT_USAGE,
                "flag import: %s is not in project %s; begin each name in the file with \"%s.\"",
                terminal_escape_single_line(json_object_iter_key(at)), o->project, o->project);
    if (status == EXIT_DONE) {
        size_t before = json_object_size(flags);
        drop_rejected_flags(o, arena, flags, shared, gone);
        left_out += (int)(before - json_object_size(flags));
        left_out += flag_heirs(flags, gone);
        status = write_flags(o, flags, shared);
    }
    json_decref(flags);
    json_decref(gone);
    json_decref(shared);
    if (status == EXIT_DONE && left_out > 0)
        status = cli_error(EXIT_REFUSED, "flag import: %d were left out, see above", left_out);
    return status;
}

/* Replaces the text of an export by that of the definitions that it was made of. */
static int unpack_export(struct buf *text, struct arena *arena)
{
    struct jdoc *tree;
    struct jdoc_fault fault;
    if (!memmem(text->data, text->len, FLAGSET_EXPORT_SECTION, strlen(FLAGSET_EXPORT_SECTION)) ||
        jdoc_read_large(buf_all(text), arena, &tree, &fault) != ERR_OK)
        return EXIT_DONE;
    const struct jdoc *file = tree;
    const char *why = flagset_read_export(&file, arena);
    if (why)
        return cli_error(EXIT_USAGE, "flag import: %s", terminal_escape_single_line(why));
    struct span unpacked = jdoc_serialize(file, arena);
    buf_reset(text);
    buf_span(text, unpacked);
    return EXIT_DONE;
}

/* Runs `confman flag import`. Numbers in flagd files keep their exact text. Numbers in other
 * systems' formats are parsed, because converting those formats needs arithmetic. */
int cli_run_flag_import_command(const struct options *o, struct arena *arena)
{
    const char *name = o->n_args > 1 ? o->args[1] : "-",
               *format = option_text_or(o, "format", "flagd");
    char why[JSONR_WHY_MAX];
    struct buf text;
    json_t *file = NULL;
    buf_open(&text, arena->alloc);
    int status = cli_read_file_and_convert_to_json(name, &text);
    if (status == EXIT_DONE && text.len && strcmp(format, "flagd") == 0)
        status = unpack_export(&text, arena);
    if (status == EXIT_DONE) {
        enum err e =
            jsonr_parse_file_contents(buf_all(&text), strcmp(format, "flagd") == 0, &file, why);
        if (e == ERR_BODY_TOO_LARGE)
            status = cli_error(EXIT_USAGE, "flag import: %s has too many values", name);
        else if (e != ERR_OK)
            status = cli_error(EXIT_USAGE, "flag import: %s is not JSON: %s", name, why);
    }
    if (status == EXIT_DONE)
        status = import(o, arena, file, format);
    json_decref(file);
    buf_close(&text);
    return status;
}
