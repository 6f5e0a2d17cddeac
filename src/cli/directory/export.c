/* Exports a cluster's objects to a directory. Each file's text is parsed again as a check before it
 * is written. */
#include <dirent.h>
#include <errno.h>
#include <strings.h>
#include <sys/stat.h>
#include "base/text.h"
#include "cli/directory/directory_int.h"
#include "cli/door.h"
#include "io/loop/loop.h"
#include "wire/docfile/docfile.h"
#include "wire/yaml/yaml.h"

/* The export starts a new file after FILE_JSON_BYTES of JSON, so that each file can be read back
 * within the parser's limits. */
enum { FILE_JSON_BYTES = 2 << 20, FILE_BYTES_MAX = 64 << 20 };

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

static struct span environment_of(const struct object_kind *kind, const struct jdoc *object)
{
    struct span environment;
    (void)directory_split_name(kind, object->name, &environment);
    return environment;
}

/* Returns the content of the next file as JSON. It starts with the member *at of `all`, the objects
 * of one kind, and *at is advanced past its last one. */
static struct span build_document(struct directory_command *r, const struct object_kind *kind,
                                  const struct jdoc *all, uint32_t *at)
{
    const struct jdoc *first = &all->items[*at];
    bool single = kind->scope == SCOPE_PER_ENVIRONMENT;
    struct span environment = environment_of(kind, first);
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_u8(&b, '{');
    if (kind->scope != SCOPE_CLUSTER) {
        buf_text(&b, "\"environment\":");
        jdoc_write_text(environment, &b);
        buf_u8(&b, ',');
    }
    buf_format(&b, "\"%s\":%s", kind->section, single ? "" : "{");
    do {
        const struct jdoc *x = &all->items[(*at)++];
        if (!single) {
            buf_text(&b, x == first ? "" : ",");
            jdoc_write_text(directory_split_name(kind, x->name, &environment), &b);
            buf_u8(&b, ':');
        }
        jdoc_write(x, &b);
    } while (*at < all->n && span_equal(environment, environment_of(kind, &all->items[*at])) &&
             b.len < FILE_JSON_BYTES);
    buf_text(&b, single ? "}" : "}}");
    return arena_take(&r->scratch, &b);
}

static int write_kind(struct directory_command *r, const char *folder,
                      const struct object_kind *kind, const struct jdoc *all)
{
    int status = EXIT_DONE;
    for (uint32_t at = 0, part = 0; status == EXIT_DONE && at < all->n;) {
        struct span environment = environment_of(kind, &all->items[at]);
        struct buf stem;
        arena_reset(&r->scratch);
        part =
            at && span_equal(environment, environment_of(kind, &all->items[at - 1])) ? part + 1 : 1;
        buf_open(&stem, &cli_heap);
        buf_format(&stem, "%s/%s", folder, kind->section);
        if (kind->scope != SCOPE_CLUSTER) {
            status = make_folder(arena_text(&r->scratch, buf_all(&stem)));
            buf_u8(&stem, '/');
            write_file_name(environment, &stem);
        }
        if (part > 1)
            buf_format(&stem, "+%u", part);
        const char *path = arena_take_text(&r->scratch, &stem);
        if (status == EXIT_DONE)
            status = write_document(r, path, build_document(r, kind, all, &at));
    }
    return status;
}

/* Writes the files of the objects, and the list of them. Sets *n to their number. */
static int write_objects(struct directory_command *r, const char *folder, size_t *n)
{
    int status = EXIT_DONE;
    struct buf list;
    buf_open(&list, &cli_heap);
    buf_format(&list, "# Export %lld: what it has written here, which confman apply may delete.\n",
               (long long)loop_wall_now_ms());
    for (const struct object_kind *kind = directory_kinds; kind < directory_kinds + KIND_COUNT;
         kind++) {
        const struct jdoc *all =
            jdoc_get_typed(jdoc_get(r->answer, "objects"), kind->section, JDOC_OBJECT);
        if (all && status == EXIT_DONE)
            status = write_kind(r, folder, kind, all);
        for (uint32_t i = 0; all && i < all->n; i++, ++*n, arena_reset(&r->scratch)) {
            struct managed_object x = { kind, all->items[i].name,
                                        .before = jdoc_serialize(&all->items[i], &r->scratch) };
            buf_format(&list, "%.*s\n", SPAN_ARG(directory_exported_line(&x, &r->scratch)));
        }
    }
    if (status == EXIT_DONE)
        status =
            create_file(arena_format(r->arena, "%s/" DIRECTORY_EXPORTED, folder), buf_all(&list));
    buf_close(&list);
    return status;
}

/* Returns the text of confman.yaml. An export owns one name or prefix of each of its kinds. */
static struct span build_manifest(struct directory_command *r)
{
    const struct jdoc *owns = jdoc_get_typed(r->answer, "owns", JDOC_OBJECT);
    struct span project = jdoc_get_text(r->answer, "project");
    struct buf b;
    buf_open(&b, &cli_heap);
    if (project.len) {
        buf_text(&b, "# confman apply changes and deletes nothing outside this project.\n"
                     "project: ");
        yaml_write_string(project, &b);
        buf_u8(&b, '\n');
    }
    buf_text(
        &b, "# confman apply deletes the objects with these names that you remove from the files.\n"
            "owns:\n");
    for (const struct object_kind *kind = directory_kinds; kind < directory_kinds + KIND_COUNT;
         kind++) {
        const struct jdoc *entries = directory_plan_list(owns, kind->section);
        if (!entries->n)
            continue;
        buf_format(&b, "  %s: [", kind->section);
        yaml_write_string(entries->items->text, &b);
        buf_text(&b, "]\n");
    }
    return arena_take(r->arena, &b);
}

static int download(struct directory_command *r)
{
    const struct options *o = &r->options;
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/state");
    path_query(&path, "prefix", o->n_args ? o->args[0] : NULL);
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "kinds", option_text(o, "kinds"));
    path_query(&path, "project", r->project.len ? o->project : NULL);
    return directory_explain(r,
                             directory_send(r, "GET", arena_take_text(r->arena, &path), SPAN_NONE));
}

/* confman.yaml is written last, so that an incomplete export cannot be applied. */
int directory_run_export_command(const struct options *o, struct arena *arena)
{
    const char *folder = option_text(o, "dir");
    struct directory_command r;
    size_t n = 0;
    directory_command_open(&r, o, arena);
    int status = check_empty(folder);
    if (status == EXIT_DONE)
        status = download(&r);
    if (status == EXIT_DONE)
        status = make_folder(folder);
    if (status == EXIT_DONE)
        status = write_objects(&r, folder, &n);
    if (status == EXIT_DONE)
        status = create_file(arena_format(arena, "%s/" DIRECTORY_MANIFEST ".yaml", folder),
                             build_manifest(&r));
    if (status == EXIT_DONE && o->json)
        printf("{\"objects\":%zu}\n", n);
    else if (status == EXIT_DONE)
        printf("Exported to %s. Objects: %zu\n", terminal_escape_single_line(folder), n);
    directory_command_close(&r);
    return status;
}
