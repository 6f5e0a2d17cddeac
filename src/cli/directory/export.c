/* Exports a cluster's objects to a directory. Each file's text is parsed again as a check before it
 * is written. */
#include <dirent.h>
#include <errno.h>
#include <strings.h>
#include <sys/stat.h>
#include "cli/directory/directory_int.h"
#include "core/config/config.h"
#include "wire/docfile/docfile.h"
#include "wire/yaml/yaml.h"

/* The export starts a new file after FILE_JSON_BYTES of JSON, so that each file can be read back
 * within the parser's limits. */
enum { FILE_JSON_BYTES = 2 << 20, FILE_BYTES_MAX = 64 << 20 };

/* ---- selecting the objects to export ---- */

static void own_kind(struct directory_command *r, const struct object_kind *kind,
                     const char *environment, const char *prefix)
{
    struct object_selector s = { kind, span_text(prefix ? prefix : ""), true };
    bool named_by_environment = kind == KIND(ENVIRONMENT) || kind->scope == SCOPE_PER_ENVIRONMENT;
    if (environment && named_by_environment)
        s = (struct object_selector){ kind, span_text(environment), false };
    else if (environment && kind->scope == SCOPE_IN_ENVIRONMENT)
        s.name = ARENA_JOIN(r->arena, span_text(environment), SPAN("/"), s.name);
    directory_mark_managed(r, s);
}

/* Returns NULL for all kinds. */
static const char *default_kinds(const struct directory_command *r, bool in_environment)
{
    if (r->options.n_args)
        return "configs";
    if (r->project.len)
        return in_environment ? "configs,flags,segments" : "configs,flags,segments,schemas";
    return in_environment ? "environments,configs,flags,segments,shared_rules" : NULL;
}

static int select_objects(struct directory_command *r)
{
    const struct options *o = &r->options;
    const char *prefix = o->n_args ? o->args[0] : NULL;
    const char *environment = option_text_or(o, "environment", prefix ? "default" : NULL);
    const char *kinds = option_text_or(o, "kinds", default_kinds(r, environment != NULL));
    r->owned_names.n = r->owned_prefixes.n = 0;
    if (environment && !environment_name_is_valid(span_text(environment)))
        return cli_error(EXIT_USAGE, ENVIRONMENT_RULE);
    if (prefix && strchr(prefix, '*'))
        return cli_error(EXIT_USAGE, "with --dir, PREFIX cannot contain *; it is no pattern");
    /* The export of a cluster without projects does not own those that are created later. */
    for (size_t i = 0; !kinds && i < (r->projects.n ? KIND_COUNT : KIND_PROJECT); i++)
        own_kind(r, &directory_kinds[i], NULL, NULL);
    for (char *rest = kinds ? arena_text(r->arena, span_text(kinds)) : NULL; rest;) {
        const char *word = strsep(&rest, ",");
        const struct object_kind *kind = directory_find_object_kind(span_text(word));
        if (!kind)
            return cli_error(EXIT_USAGE, "unknown kind \"%s\"; the valid ones are " KIND_SECTIONS,
                             word);
        own_kind(r, kind, environment, prefix);
    }
    directory_dedup_managed(r);
    return EXIT_DONE;
}

/* ---- files ---- */

static int check_empty(const char *folder)
{
    DIR *d = opendir(folder);
    bool empty = true;
    if (!d)
        return errno == ENOENT && folder[0]
                   ? EXIT_DONE
                   : cli_error(EXIT_USAGE, "--dir %s: %s", folder, strerror(errno));
    for (const struct dirent *e; empty && (e = readdir(d)) != NULL;)
        empty = directory_is_ignored_file(e->d_name);
    closedir(d);
    return empty ? EXIT_DONE
                 : cli_error(EXIT_USAGE, "%s is not empty; export to a new directory", folder);
}

static int make_folder(const char *path)
{
    return mkdir(path, 0777) == 0 || errno == EEXIST
               ? EXIT_DONE
               : cli_error(EXIT_REFUSED, "%s cannot be created: %s", path, strerror(errno));
}

static int create_file(const char *path, struct span text)
{
    FILE *f = fopen(path, "wbx");
    bool good = f && fwrite(text.data, 1, text.len, f) == text.len;
    if (f && fclose(f) != 0)
        good = false;
    return good ? EXIT_DONE
                : cli_error(EXIT_REFUSED, "%s cannot be written: %s", path, strerror(errno));
}

static bool reads_back(struct span text, enum docfile_format format, struct span json)
{
    struct docfile file;
    struct arena arena;
    arena_open(&arena, &cli_heap);
    bool same =
        text.len <= FILE_BYTES_MAX &&
        docfile_read(text, (struct docfile_options){ .format = format }, &arena, &file) == ERR_OK &&
        span_equal(jdoc_serialize(file.root, &arena), json);
    arena_close(&arena);
    return same;
}

/* Writes one file as YAML. Falls back to JSON if the YAML reader would reject or alter the content,
 * as with very deep nesting. */
static int write_document(struct directory_command *r, const char *stem, struct span json)
{
    const struct jdoc *root = directory_parse_json(json, &r->scratch);
    struct buf b;
    if (!root)
        return cli_error(EXIT_REFUSED,
                         "%s cannot be exported: a name or value is not UTF-8, or is nested too "
                         "deeply; correct it, or export less",
                         stem);
    buf_open(&b, &cli_heap);
    yaml_write_file(root, YAML_SOURCE, &b);
    bool is_yaml = reads_back(buf_all(&b), DOCFILE_YAML, json);
    if (!is_yaml) {
        cli_error(EXIT_DONE,
                  "%s.json is written as JSON, because YAML cannot hold one of its values, such "
                  "as one with very deep nesting",
                  stem);
        buf_reset(&b);
        jsonw_indent(json, 2, &b);
        buf_u8(&b, '\n');
    }
    int status = create_file(arena_format(&r->scratch, "%s.%s", stem, is_yaml ? "yaml" : "json"),
                             b.len <= FILE_BYTES_MAX ? buf_all(&b) : json);
    buf_close(&b);
    return status;
}

/* Writes `name` as a file name that is valid and distinct on every file system. Besides special
 * characters, it percent-encodes upper-case letters, a leading dot, and the first letter of a
 * Windows device name such as "con". */
static void write_file_name(struct span name, struct buf *out)
{
    char stem[8] = "";
    snprintf(stem, sizeof(stem), "%.*s", SPAN_ARG(name));
    stem[strcspn(stem, ".0123456789")] = 0;
    bool is_device = space_separated_list_contains("con prn aux nul com lpt", stem);
    for (size_t i = 0; i < name.len; i++) {
        uint8_t c = name.data[i];
        bool plain = (c >= 'a' && c <= 'z') || (c && strchr("0123456789_-.", c));
        if (plain && (i || (c != '.' && !is_device)))
            buf_u8(out, c);
        else
            buf_format(out, "%%%02X", c);
    }
}

static struct span environment_of(const struct managed_object *x)
{
    struct span environment;
    (void)directory_split_env_and_name(x->kind, x->name, &environment);
    return environment;
}

static bool shares_file(const struct managed_object *a, const struct managed_object *b)
{
    return a->kind == b->kind && span_equal(environment_of(a), environment_of(b));
}

/* Returns the content of the next export file as JSON. The file starts with the object at index *at
 * of r->current. Advances *at past the file's last object. */
static struct span build_document(struct directory_command *r, size_t *at)
{
    const struct managed_object *first = &r->current.items[*at];
    bool single = first->kind->scope == SCOPE_PER_ENVIRONMENT;
    struct span environment = environment_of(first);
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_u8(&b, '{');
    if (first->kind->scope != SCOPE_CLUSTER) {
        buf_text(&b, "\"environment\":");
        jdoc_write_text(environment, &b);
        buf_u8(&b, ',');
    }
    buf_format(&b, "\"%s\":%s", first->kind->section, single ? "" : "{");
    do {
        const struct managed_object *x = &r->current.items[(*at)++];
        if (!single) {
            buf_text(&b, x == first ? "" : ",");
            jdoc_write_text(directory_split_env_and_name(x->kind, x->name, &environment), &b);
            buf_u8(&b, ':');
        }
        buf_span(&b, x->value);
    } while (*at < r->current.n && shares_file(first, &r->current.items[*at]) &&
             b.len < FILE_JSON_BYTES);
    buf_text(&b, single ? "}" : "}}");
    return arena_take(&r->scratch, &b);
}

static int write_objects(struct directory_command *r, const char *folder)
{
    int status = EXIT_DONE;
    for (size_t at = 0, part = 0; status == EXIT_DONE && at < r->current.n;) {
        const struct managed_object *first = &r->current.items[at];
        struct buf stem;
        arena_reset(&r->scratch);
        part = at && shares_file(first - 1, first) ? part + 1 : 1;
        buf_open(&stem, &cli_heap);
        buf_format(&stem, "%s/%s", folder, first->kind->section);
        if (first->kind->scope != SCOPE_CLUSTER) {
            status = make_folder(arena_text(&r->scratch, buf_all(&stem)));
            buf_u8(&stem, '/');
            write_file_name(environment_of(first), &stem);
        }
        if (part > 1)
            buf_format(&stem, "+%zu", part);
        const char *path = arena_take_text(&r->scratch, &stem);
        if (status == EXIT_DONE)
            status = write_document(r, path, build_document(r, &at));
    }
    return status;
}

/* Returns the text of confman.yaml, which lists the objects that the directory owns. An export has
 * at most one name or prefix for each kind. */
static struct span build_manifest(struct directory_command *r)
{
    const struct directory_objects *lists[] = { &r->owned_names, &r->owned_prefixes };
    struct buf b;
    buf_open(&b, &cli_heap);
    if (r->project.len) {
        buf_text(&b, "# confman apply changes and deletes nothing outside this project.\n"
                     "project: ");
        yaml_write_string(r->project, &b);
        buf_u8(&b, '\n');
    }
    buf_text(
        &b, "# confman apply deletes the objects with these names that you remove from the files.\n"
            "owns:\n");
    for (size_t k = 0; k < 2; k++)
        for (size_t i = 0; i < lists[k]->n; i++) {
            const struct managed_object *x = &lists[k]->items[i];
            buf_format(&b, "  %s: [", x->kind->section);
            yaml_write_string(ARENA_JOIN(r->arena, x->name, span_text(k ? "*" : "")), &b);
            buf_text(&b, "]\n");
        }
    return arena_take(r->arena, &b);
}

/* Rejects invalid object names, which can exist if their keys were written through etcd's API. */
static int check_names(struct directory_command *r)
{
    for (size_t i = 0; i < r->current.n; i++) {
        const struct managed_object *x = &r->current.items[i];
        struct span environment, key = directory_split_env_and_name(x->kind, x->name, &environment);
        if (x->kind->scope != SCOPE_CLUSTER &&
            (!environment_name_is_valid(environment) ||
             (x->kind->scope == SCOPE_IN_ENVIRONMENT && !key.len)))
            return cli_error(EXIT_REFUSED, "%s has an invalid name; delete its key, or export less",
                             directory_object_label(x->kind, x->name, r->arena));
    }
    return EXIT_DONE;
}

/* Checks that the environment exists, because the export of a mistyped one would just look
 * empty. */
static int check_environment(struct directory_command *r)
{
    const char *name = option_text(&r->options, "environment");
    if (!name || r->current.n || strcmp(name, "default") == 0)
        return EXIT_DONE;
    directory_fetch_environments(r);
    if (!r->knows_environments ||
        directory_objects_find(&r->environments, KIND(ENVIRONMENT), span_text(name)))
        return EXIT_DONE;
    return cli_error(EXIT_REFUSED, "environment %s not found; see confman environment list", name);
}

/* confman.yaml is written last, so that an incomplete export cannot be applied. */
int directory_run_export_command(const struct options *o, struct arena *arena)
{
    const char *folder = option_text(o, "dir");
    struct directory_command r;
    directory_init_command_state(&r, o, arena);
    int status = select_objects(&r);
    if (status == EXIT_DONE)
        status = check_empty(folder);
    if (status == EXIT_DONE)
        status = directory_discover_projects(&r);
    /* The first selection has only checked the options, because it depends on the projects. */
    if (status == EXIT_DONE)
        status = select_objects(&r);
    struct span manifest = build_manifest(&r);
    if (status == EXIT_DONE)
        status = directory_confine(&r);
    if (status == EXIT_DONE)
        status = directory_fetch_current_state(&r);
    if (status == EXIT_DONE)
        status = check_names(&r);
    if (status == EXIT_DONE)
        status = check_environment(&r);
    if (status == EXIT_DONE)
        status = make_folder(folder);
    if (status == EXIT_DONE)
        status = write_objects(&r, folder);
    if (status == EXIT_DONE)
        status = create_file(arena_format(arena, "%s/" DIRECTORY_EXPORTED, folder),
                             directory_list_exported(&r));
    if (status == EXIT_DONE)
        status =
            create_file(arena_format(arena, "%s/" DIRECTORY_MANIFEST ".yaml", folder), manifest);
    if (status == EXIT_DONE && o->json)
        printf("{\"objects\":%zu}\n", r.current.n);
    else if (status == EXIT_DONE)
        printf("Exported to %s. Objects: %zu\n", terminal_escape_single_line(folder), r.current.n);
    directory_free_command_state(&r);
    return status;
}
