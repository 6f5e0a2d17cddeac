/* `confman flag export`: writes an environment's flags as a file for flagd and `flag import`. */
#include "cli/cmd/flag/flag_int.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/refusal.h"
#include "core/flagset/export.h"
#include "core/flagset/segment.h"

/* Reads the stable definitions, not those that a rollout has staged. Sets *revision if it is 0. */
static int read_flags(const struct options *o, int64_t *revision, json_t *flags)
{
    json_t *items = json_array(), *first = NULL, *item;
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/flags?stable=true");
    path_query(&path, "environment", option_text(o, "environment"));
    path_query(&path, "prefix", o->n_args > 1 ? o->args[1] : NULL);
    path_query(&path, "own", option_flag(o, "inherited") ? NULL : "true");
    int status = flag_read_pages(o, &path, "flags", revision, items, &first);
    if (status == EXIT_DONE && jsonr_get_bool(first, "filtered"))
        status = cli_error(EXIT_REFUSED, "flag export: you are not permitted to read all these "
                                         "flags; give a PREFIX that you may read");
    for (size_t i = 0; status == EXIT_DONE && (item = json_array_get(items, i)) != NULL; i++) {
        const char *name = jsonr_get_string(item, "name");
        json_object_set(flags, name, json_object_get(item, "definition"));
        if (!json_is_object(json_object_get(flags, name)))
            status =
                cli_error(EXIT_REFUSED,
                          "flag export: the definition of %s is damaged; set or delete it", name);
    }
    json_decref(first);
    json_decref(items);
    return status;
}

struct segments {
    json_t *readable, *exported; /* {name: condition} */
    struct arena *arena;
};

static void add_segment(void *context, struct span name);

static void add_used_by(struct segments *s, const json_t *json)
{
    struct buf text;
    buf_open(&text, &cli_heap);
    jsonr_write_lossless(json, &text);
    segment_visit_references(buf_all(&text), &cli_heap, add_segment, s);
    buf_close(&text);
}

static void add_segment(void *context, struct span name)
{
    struct segments *s = context;
    const char *key = arena_text(s->arena, name);
    json_t *condition = json_object_get(s->readable, key);
    if (!json_object_get(s->exported, key) && json_object_set(s->exported, key, condition) == 0)
        add_used_by(s, condition);
}

/* Adds the segments that the prefix and --inherited select, and all others that the flags use. */
static int add_segments(const struct options *o, int64_t revision, const json_t *flags,
                        json_t *rules, struct arena *arena)
{
    struct segments s = { json_object(), rules, arena };
    struct span prefix = span_text(o->n_args > 1 ? o->args[1] : "");
    bool inherited = option_flag(o, "inherited");
    json_t *items = json_array(), *first = NULL, *item;
    struct buf path;
    size_t i;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/segments?rules=true");
    path_query(&path, "environment", option_text(o, "environment"));
    int status = flag_read_pages(o, &path, "segments", &revision, items, &first);
    json_array_foreach(json_object_get(first, "rules"), i, item)
    {
        json_object_update_missing(s.readable, json_object_get(item, "$evaluators"));
        if (!prefix.len && (inherited || !i))
            json_object_update_missing(rules, json_object_get(item, "$evaluators"));
    }
    json_array_foreach(items, i, item) /* A shared segment of the same name takes precedence. */
    {
        const char *name = jsonr_get_string(item, "name");
        if (!json_object_get(s.readable, name))
            json_object_set(s.readable, name,
                            json_object_get(json_object_get(item, "definition"), "condition"));
        if (span_starts(span_text(name), prefix) && (inherited || !json_object_get(item, "from")))
            add_segment(&s, span_text(name));
    }
    add_used_by(&s, rules);
    add_used_by(&s, flags);
    json_decref(s.readable);
    json_decref(first);
    json_decref(items);
    return status;
}

static void name_left_out(const json_t *file)
{
    const json_t *section = json_object_get(file, FLAGSET_EXPORT_SECTION);
    const char *name;
    json_t *entry;
    json_object_foreach(json_object_get(section, "flags"), name, entry)
    {
        const char *why = jsonr_get_string(entry, "left_out");
        if (why[0])
            cli_error(EXIT_DONE,
                      "flag export: %s is left out for flagd, and kept for flag import: %s",
                      terminal_escape_single_line(name), why);
    }
}

static int print_file(const json_t *stored, enum flagset_hash hash, struct arena *arena)
{
    char why[JSONR_WHY_MAX];
    struct jdoc *tree;
    struct jdoc_fault fault;
    struct buf b;
    json_t *file = NULL;
    buf_open(&b, arena->alloc);
    jsonr_write_lossless(stored, &b);
    enum err e = jdoc_read_large(arena_take(arena, &b), arena, &tree, &fault);
    buf_open(&b, arena->alloc);
    if (e == ERR_OK) {
        flagset_write_export(tree, hash, arena->alloc, &b);
        e = jsonr_parse_file_contents(buf_all(&b), true, &file, why);
    }
    buf_close(&b);
    if (e != ERR_OK)
        return cli_error(EXIT_REFUSED,
                         "flag export: the flags are too large for one file; give a PREFIX");
    door_print(file, true);
    name_left_out(file);
    json_decref(file);
    return fflush(stdout) != 0 || ferror(stdout)
               ? cli_error(EXIT_REFUSED, "standard output cannot be written")
               : EXIT_DONE;
}

int cli_run_flag_export_command(const struct options *o, struct arena *arena)
{
    const char *bucketing = option_text_or(o, "bucketing", "flagd2");
    enum flagset_hash hash = strcmp(bucketing, "flagd3") == 0 ? FLAGSET_FLAGD3 : FLAGSET_FLAGD2;
    if (hash == FLAGSET_FLAGD2 && strcmp(bucketing, "flagd2") != 0)
        return cli_error(EXIT_USAGE, "flag export: --bucketing must be flagd2 or flagd3");
    json_t *flags = json_object(), *rules = json_object();
    json_t *file = json_pack("{s:o}", "flags", flags);
    int64_t revision = option_number(o, "revision");
    int status = read_flags(o, &revision, flags);
    if (status == EXIT_DONE)
        status = add_segments(o, revision, flags, rules, arena);
    if (json_object_size(rules))
        json_object_set(file, "$evaluators", rules);
    if (status == EXIT_DONE)
        status = print_file(file, hash, arena);
    if (status == EXIT_DONE && !json_object_size(flags))
        cli_explain_empty_result(o,
                                 "no flag found; check the prefix, --environment and --inherited");
    json_decref(file);
    json_decref(rules);
    return status;
}
