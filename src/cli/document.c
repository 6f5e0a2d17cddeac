/* Reads a JSON or YAML file for a command, and prints what is wrong with it. */
#include "cli/document.h"
#include <string.h>
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"

static const char *shown_name(const char *path)
{
    return strcmp(path, "-") == 0 ? "standard input" : path;
}

void document_print_warnings(const char *path, const struct docfile *file)
{
    for (size_t i = 0; i < file->n_warnings; i++)
        cli_complain(EXIT_DONE, "warning: %s: %s", shown_name(path), file->warnings[i]);
}

/* A parser notices an unclosed quote or bracket only later. Some errors have their own advice. */
static const char *next_step(const char *why)
{
    if (!why)
        return "; split it";
    return strchr(why, ';') ? "" : "; correct the text at or before that place";
}

static int convert(const char *path, struct span text, struct buf *json)
{
    struct docfile_options options = { 0 };
    struct docfile file;
    struct arena arena;
    int status = EXIT_DONE;
    if (!docfile_format_of_path(path, &options.format) ||
        (options.format != DOCFILE_YAML && options.format != DOCFILE_JSON))
        options.format = docfile_format_of_text(text, json->alloc);
    arena_open(&arena, json->alloc);
    if (docfile_read(text, options, &arena, &file) == ERR_OK) {
        document_print_warnings(path, &file);
        jdoc_write(file.root, json);
    } else {
        status = cli_complain(EXIT_USAGE, "%s is not %s: %s%s", shown_name(path),
                              options.format == DOCFILE_JSON ? "JSON" : "YAML",
                              file.why ? terminal_escape(file.why) : "it has too many values",
                              next_step(file.why));
    }
    arena_close(&arena);
    return status;
}

int document_read(const char *path, struct buf *json)
{
    struct buf text;
    buf_open(&text, json->alloc);
    int status = door_file(path, &text);
    if (status == EXIT_DONE)
        status = convert(path, buf_all(&text), json);
    buf_close(&text);
    return status;
}
