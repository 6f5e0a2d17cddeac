/* Reads the files of a directory into objects, and reports errors with their positions. File names
 * have no meaning, except for the manifest, confman.yaml.
 *
 * Files end with .yaml, .yml or .json. Hidden files, *.md, README, LICENSE, CODEOWNERS and OWNERS
 * are skipped; any other file is an error. An empty file, folder or field forbids deletions,
 * because it may come from a missing Git submodule or a failed generator; {} defines nothing on
 * purpose. {$bytes: BASE64} is a binary value, and {$json: VALUE} gives any value the type json. */
#include <dirent.h>
#include <errno.h>
#include <limits.h>
#include <stdlib.h>
#include <strings.h>
#include <sys/stat.h>
#include "base/text.h"
#include "cli/directory/directory_int.h"
#include "cli/door.h"
#include "core/config/config.h"
#include "core/project/project.h"
#include "io/charset/charset.h"
#include "wire/docfile/docfile.h"
#include "wire/yaml/yaml.h"

struct loader {
    struct directory_command *run;
    const struct source_file *file;
    bool has_manifest, owns_all;
    struct span first_owned; /* the first entry of "owns" that is not "*" */
};

/* ---- errors ---- */

static bool count_error(struct directory_command *r)
{
    return ++r->errors <= DIRECTORY_ERRORS_MAX;
}

static void report_at(struct directory_command *r, const struct source_file *file,
                      const struct jdoc *node, struct span below, const char *message)
{
    struct buf pointer;
    size_t line, column;
    if (!count_error(r))
        return;
    buf_open(&pointer, &cli_heap);
    jdoc_pointer(node, &pointer);
    buf_span(&pointer, below);
    yaml_locate_json_pointer(file->text, buf_all(&pointer), &line, &column);
    buf_close(&pointer);
    cli_error(EXIT_USAGE, "%s: line %zu, column %zu: %s", file->path, line, column, message);
}

static void refuse(struct loader *l, const struct jdoc *node, const char *message)
{
    report_at(l->run, l->file, node, SPAN_NONE, message);
}

static void refuse_path(struct directory_command *r, const char *path, const char *message)
{
    if (count_error(r))
        cli_error(EXIT_USAGE, "%s: %s", path, message);
}

static int compare_objects(const void *left, const void *right)
{
    const struct file_object *a = left, *b = right;
    return a->kind != b->kind ? (int)(a->kind - b->kind) : span_compare(a->name, b->name);
}

const struct file_object *directory_find_in_files(const struct directory_command *r,
                                                  const struct object_kind *kind, struct span name)
{
    const struct file_object wanted = { .kind = kind, .name = name };
    return r->objects.n && kind
               ? bsearch(&wanted, r->objects.items, r->objects.n, sizeof(wanted), compare_objects)
               : NULL;
}

void directory_report(struct directory_command *r, const struct object_kind *kind, struct span name,
                      struct directory_error error)
{
    const struct file_object *x = directory_find_in_files(r, kind, name);
    const char *message = arena_format(
        r->arena, "%s%s%.*s%s%s", kind ? directory_label(kind, name, r->arena) : "",
        kind ? ": " : "", SPAN_ARG(error.pointer), error.pointer.len ? ": " : "", error.message);
    if (x)
        report_at(r, x->file, x->node, error.pointer, message);
    else if (count_error(r))
        cli_error(EXIT_USAGE, "%s", terminal_escape_single_line(message));
}

/* ---- the manifest ---- */

static void read_owned(struct loader *l, const struct object_kind *kind, const struct jdoc *entry)
{
    const char *why = directory_owns_error(kind, entry);
    if (why)
        refuse(l, entry, why);
    else if (span_is(entry->text, "*"))
        l->owns_all = true;
    else if (!l->first_owned.len)
        l->first_owned = entry->text;
}

static void read_owns(struct loader *l, const struct jdoc *owns)
{
    for (uint32_t i = 0; i < owns->n; i++) {
        const struct jdoc *list = &owns->items[i];
        const struct object_kind *kind = directory_find_kind(list->name);
        if (!kind)
            refuse(l, list, "unknown kind; the valid ones are " KIND_SECTIONS);
        else if (list->type != JDOC_ARRAY)
            refuse(l, list, "must be a list of names, and of prefixes followed by *");
        for (uint32_t k = 0; kind && list->type == JDOC_ARRAY && k < list->n; k++)
            read_owned(l, kind, &list->items[k]);
    }
}

/* ---- objects ---- */

static void add_object(struct loader *l, const struct object_kind *kind, struct span name,
                       const struct jdoc *node)
{
    VEC_PUSH(&l->run->objects, &cli_heap, ((struct file_object){ kind, name, l->file, node }));
}

static void read_section(struct loader *l, const struct object_kind *kind,
                         const struct jdoc *section)
{
    struct span environment = jdoc_get_text(section->parent, "environment");
    if (kind->scope != SCOPE_CLUSTER && !jdoc_get(section->parent, "environment")) {
        refuse(l, section, "the file must name its environment, as in \"environment: default\"");
    } else if (kind->scope == SCOPE_PER_ENVIRONMENT) {
        add_object(l, kind, environment, section);
    } else if (section->type != JDOC_OBJECT) {
        refuse(l, section, "must be a mapping of names to values");
    } else {
        for (const struct jdoc *v = section->items; v && v < section->items + section->n; v++)
            add_object(l, kind,
                       kind->scope == SCOPE_CLUSTER
                           ? v->name
                           : ARENA_JOIN(l->run->arena, environment, SPAN("/"), v->name),
                       v);
    }
}

static void read_project(struct loader *l, const struct jdoc *field)
{
    struct directory_command *r = l->run;
    const char *why =
        field->type == JDOC_STRING ? project_name_error(field->text) : "must be a project's name";
    if (!why && r->project.len && !span_equal(r->project, field->text))
        why = arena_format(r->arena, "the selected project is %.*s; add --project %.*s",
                           SPAN_ARG(r->project), SPAN_ARG(field->text));
    if (why)
        refuse(l, field, why);
    else
        r->project = field->text;
}

static void read_field(struct loader *l, const struct jdoc *field, bool is_manifest)
{
    const struct object_kind *kind = directory_find_kind(field->name);
    if (kind) {
        if (field->type != JDOC_NULL)
            read_section(l, kind, field);
        else
            l->run->empty_path =
                arena_format(l->run->arena, "the field %s of %s", kind->section, l->file->path);
    } else if (span_is(field->name, "environment")) {
        if (field->type != JDOC_STRING || !environment_name_is_valid(field->text))
            refuse(l, field, ENVIRONMENT_RULE "; quote it if it looks like a number");
    } else if (!span_is(field->name, "owns") && !span_is(field->name, "project") &&
               !span_is(field->name, "name")) {
        refuse(l, field,
               is_manifest ? "unknown field; the valid ones are owns, name, project, "
                             "environment, " KIND_SECTIONS
                           : "unknown field; the valid ones are environment, " KIND_SECTIONS);
    } else if (!is_manifest) {
        refuse(l, field, "only " DIRECTORY_MANIFEST ".yaml at the top can have this field");
    } else if (span_is(field->name, "project")) {
        read_project(l, field);
    } else if (span_is(field->name, "name")) {
        l->run->name = field->text;
        if (field->type != JDOC_STRING || config_key_validation_error(field->text))
            refuse(l, field, "must be a short text, such as cart-config");
    } else if (field->type == JDOC_OBJECT) {
        l->run->owns = field;
        read_owns(l, field);
    } else if (field->type != JDOC_NULL) {
        refuse(l, field, "must be a mapping of kinds to lists, as in configs: [prod/app/*]");
    }
}

/* ---- files ---- */

static bool refuse_respelled(void *context, const struct yaml_number *n)
{
    struct loader *l = context;
    if (!span_equal(n->written, n->json) && count_error(l->run))
        cli_error(EXIT_USAGE,
                  "%s: line %zu, column %zu: %.*s could be text or a number; write %.*s, or "
                  "quote the value",
                  l->file->path, n->line, n->column, SPAN_ARG(n->written), SPAN_ARG(n->json));
    return false;
}

/* Rejects numbers whose spelling would change when the YAML is parsed, such as 0755. `confman
 * import` warns about them, but in a plan or apply a warning would go unnoticed. */
static void check_numbers(struct loader *l)
{
    const struct yaml_number_filter filter = { refuse_respelled, l };
    char why[YAML_WHY_MAX];
    struct buf json;
    buf_open(&json, &cli_heap);
    if (yaml_json(l->file->text, &filter, &json, why) != ERR_OK)
        refuse_path(l->run, l->file->path, "cannot be read as YAML");
    buf_close(&json);
}

static void read_document(struct loader *l, struct source_file *file, enum docfile_format format,
                          bool is_manifest)
{
    struct directory_command *r = l->run;
    struct docfile_options options = { .format = format };
    struct docfile doc = { .why = charset_decode(file->text, NULL, r->arena, &file->text) };
    if (doc.why || docfile_read(file->text, options, r->arena, &doc) != ERR_OK) {
        refuse_path(r, file->path, doc.why ? doc.why : "has too many values; split it");
        return;
    }
    l->file = file;
    bool only_header = jdoc_get(doc.root, "environment") && doc.root->n == 1;
    if ((doc.root->type == JDOC_NULL || only_header) && !is_manifest)
        r->empty_path = file->path;
    if (doc.n_respelled)
        check_numbers(l);
    if (doc.root->type != JDOC_OBJECT && doc.root->type != JDOC_NULL)
        refuse(l, doc.root, "must be a mapping with fields such as environment and configs");
    for (uint32_t i = 0; doc.root->type == JDOC_OBJECT && i < doc.root->n; i++)
        read_field(l, &doc.root->items[i], is_manifest);
}

static bool has_extension(const char *name, const char *extension)
{
    const char *dot = strrchr(name, '.');
    return dot && strcasecmp(dot + 1, extension) == 0;
}

bool directory_is_ignored_file(const char *file_name)
{
    return file_name[0] == '.' || has_extension(file_name, "md") ||
           space_separated_list_contains("README LICENSE CODEOWNERS OWNERS", file_name);
}

static void read_file(struct loader *l, const char *path, bool is_manifest)
{
    struct source_file *file = ARENA_NEW(l->run->arena, struct source_file);
    bool is_json = has_extension(path, "json");
    struct buf text;
    if (!is_json && !has_extension(path, "yaml") && !has_extension(path, "yml")) {
        refuse_path(l->run, path, "is not a .yaml, .yml or .json file; rename or remove it");
        return;
    }
    if (is_manifest && l->has_manifest)
        refuse_path(l->run, path, "is a second manifest; keep only one");
    l->has_manifest = l->has_manifest || is_manifest;
    buf_open(&text, &cli_heap);
    int status = door_file(path, &text);
    *file = (struct source_file){ path, arena_take(l->run->arena, &text) };
    if (status == EXIT_DONE)
        read_document(l, file, is_json ? DOCFILE_JSON : DOCFILE_YAML, is_manifest);
    else
        l->run->errors++;
}

static void read_folder(struct loader *l, const char *folder, int depth);

static void read_entry(struct loader *l, const char *folder, const char *name, int depth)
{
    const char *slash = folder[strlen(folder) - 1] == '/' ? "" : "/";
    const char *path = arena_format(l->run->arena, "%s%s%s", folder, slash, name);
    struct stat target, link;
    if (stat(path, &target) != 0 || lstat(path, &link) != 0)
        refuse_path(l->run, path, strerror(errno));
    else if (S_ISREG(target.st_mode))
        read_file(l, path,
                  !depth &&
                      space_separated_list_contains("confman.yaml confman.yml confman.json", name));
    else if (!S_ISDIR(link.st_mode))
        refuse_path(l->run, path, "is not a file, a link to a file, or a folder; remove it");
    else if (depth == DIRECTORY_DEPTH_MAX)
        refuse_path(l->run, path, "is nested more than 16 folders deep");
    else
        read_folder(l, path, depth + 1);
}

static void read_folder(struct loader *l, const char *folder, int depth)
{
    struct dirent **entries;
    int n = scandir(folder, &entries, NULL, alphasort);
    if (n < 0) {
        refuse_path(l->run, folder, strerror(errno));
        return;
    }
    bool empty = true;
    for (int i = 0; i < n; i++) {
        if (!directory_is_ignored_file(entries[i]->d_name)) {
            read_entry(l, folder, entries[i]->d_name, depth);
            empty = false;
        }
        free(entries[i]);
    }
    free(entries);
    if (empty)
        l->run->empty_path = folder;
}

static bool has_manifest(const char *folder, struct arena *arena)
{
    static const char *const extensions[] = { "yaml", "yml", "json" };
    struct stat s;
    for (size_t i = 0; i < sizeof(extensions) / sizeof(*extensions); i++)
        if (!stat(arena_format(arena, "%s/" DIRECTORY_MANIFEST ".%s", folder, extensions[i]), &s))
            return true;
    return false;
}

/* The name must be the same in every checkout, and differ between teams, most of whose folders are
 * called "config". If it is empty, the server uses the project's. */
static struct span default_name(const struct loader *l, const char *path)
{
    char real[PATH_MAX];
    if (l->first_owned.len || l->owns_all)
        return l->first_owned;
    return arena_format_span(l->run->arena, "%s/",
                             realpath(path, real) ? strrchr(real, '/') + 1 : "");
}

int directory_read_files(struct directory_command *r, const char *path)
{
    struct loader l = { .run = r };
    if (!path[0] || !has_manifest(path, r->arena))
        return cli_error(EXIT_USAGE,
                         "%s is not a directory with a file " DIRECTORY_MANIFEST
                         ".yaml; confman export --dir writes one",
                         path);
    read_folder(&l, path, 0);
    if (r->objects.n)
        qsort(r->objects.items, r->objects.n, sizeof(*r->objects.items), compare_objects);
    for (size_t i = 1; i < r->objects.n; i++) {
        const struct file_object *x = &r->objects.items[i];
        if (compare_objects(x - 1, x) == 0)
            report_at(r, x->file, x->node, SPAN_NONE,
                      arena_format(r->arena, "%s: is also defined in %s",
                                   directory_label(x->kind, x->name, r->arena), x[-1].file->path));
    }
    r->name = r->name.len ? r->name : default_name(&l, path);
    if (r->errors > DIRECTORY_ERRORS_MAX)
        cli_error(EXIT_USAGE, "%zu more errors are not shown", r->errors - DIRECTORY_ERRORS_MAX);
    return r->errors ? EXIT_USAGE : EXIT_DONE;
}

int directory_confine_changes(const struct options *o, struct span json, struct arena *arena)
{
    const struct jdoc *list = o->project ? directory_parse_json(json, arena) : NULL;
    if (o->project && !list)
        return cli_error(EXIT_USAGE, "apply: %s cannot be read as JSON", o->args[0]);
    if (!jdoc_is(list, JDOC_ARRAY))
        list = jdoc_get_typed(list, "changes", JDOC_ARRAY);
    for (uint32_t i = 0; list && i < list->n; i++) {
        const struct jdoc *change = &list->items[i];
        struct span kind = jdoc_get_text(change, "kind");
        struct span owner = span_is(kind, "secret") ? jdoc_get_text(change, "namespace")
                                                    : project_name_of(jdoc_get_text(change, "key"));
        if (span_is(kind, "environment") || !span_is(owner, o->project))
            return cli_error(EXIT_USAGE,
                             "apply: change %u of %s is not of a config, flag or secret of project "
                             "%s; give its full name, or select no project",
                             i + 1, o->args[0], o->project);
    }
    return EXIT_DONE;
}
