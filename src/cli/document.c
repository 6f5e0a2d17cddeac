/* Reads a command's input, and prints what is wrong with it. */
#include "cli/document.h"
#include <string.h>
#include <unistd.h>
#include "base/text.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/charset/charset.h"
#include "wire/dotenv/dotenv.h"

static const char *shown_name(const char *path)
{
    return strcmp(path, "-") == 0 ? "standard input" : path;
}

void cli_print_file_parse_warnings(const char *path, const struct docfile *file)
{
    for (size_t i = 0; i < file->n_warnings; i++)
        cli_error(EXIT_DONE, "warning: %s: %s", shown_name(path), file->warnings[i]);
}

/* Returns advice to append to the parse error `why`, or "" if the error already includes advice.
 * The advice points "at or before" the reported position, because a parser detects an unclosed
 * quote or bracket only later in the text. */
static const char *next_step(const char *why)
{
    if (!why)
        return "; split it";
    return strchr(why, ';') ? "" : "; correct the text at or before that place";
}

/* Chooses the format by the file's extension, or by its content if the extension is unknown.
 *
 * Valid JSON is read as JSON, whatever the extension. The only exception is valid YAML with a YAML
 * extension. */
static enum docfile_format choose_format(const char *path, struct span text, struct arena *arena)
{
    struct docfile_options json = { .format = DOCFILE_JSON };
    enum docfile_format format;
    struct docfile file;
    if (!docfile_format_of_path(path, &format))
        return docfile_detect_json_or_yaml_format(text);
    if (format == DOCFILE_JSON ||
        (format == DOCFILE_YAML &&
         docfile_read(text, (struct docfile_options){ .format = format }, arena, &file) == ERR_OK))
        return format;
    return docfile_read(text, json, arena, &file) == ERR_OK ? DOCFILE_JSON : format;
}

static int convert(const char *path, struct span bytes, struct buf *json)
{
    static const char *const names[DOCFILE_FORMAT_COUNT] = {
        [DOCFILE_JSON] = "JSON", [DOCFILE_YAML] = "YAML", [DOCFILE_TOML] = "TOML"
    };
    struct docfile file;
    struct arena arena;
    struct span text;
    int status = EXIT_DONE;
    arena_open(&arena, json->alloc);
    const char *why = charset_decode(bytes, NULL, &arena, &text);
    struct docfile_options options = { .format = choose_format(path, text, &arena) };
    if (why) {
        status = cli_error(EXIT_USAGE, "%s: %s", shown_name(path), why);
    } else if (!names[options.format]) {
        status = cli_error(EXIT_USAGE,
                           "%s: the format %s is not supported here, because all its values "
                           "are text; use JSON, YAML or TOML",
                           path, docfile_format_name(options.format));
    } else if (docfile_read(text, options, &arena, &file) == ERR_OK) {
        cli_print_file_parse_warnings(path, &file);
        jdoc_write(file.root, json);
    } else {
        status =
            cli_error(EXIT_USAGE, "%s is not %s: %s%s", shown_name(path), names[options.format],
                      file.why ? terminal_escape_single_line(file.why) : "it has too many values",
                      next_step(file.why));
    }
    arena_close(&arena);
    return status;
}

int cli_read_file_and_convert_to_json(const char *path, struct buf *json)
{
    struct buf text;
    buf_open(&text, json->alloc);
    int status = door_file(path, &text);
    if (status == EXIT_DONE)
        status = convert(path, buf_all(&text), json);
    buf_close(&text);
    return status;
}

const struct cli_option opt_file = {
    "file", OPTION_TEXT, "FILE",
    .text = "read the last argument from this file; - is standard input"
};

static const char *input_path(const struct options *o)
{
    const char *file = option_text_if_declared(o, "file");
    if (!file && isatty(STDIN_FILENO))
        cli_error(EXIT_DONE, "reading standard input; end it with Ctrl-D");
    return file ? file : "-";
}

int cli_read_document(const struct options *o, int at, struct buf *json)
{
    const char *word = at < o->n_args ? o->args[at] : "-";
    if (word[strspn(word, " \t\r\n")] == '{' && access(word, F_OK) != 0)
        return convert("the argument", span_text(word), json);
    return cli_read_file_and_convert_to_json(strcmp(word, "-") == 0 ? input_path(o) : word, json);
}

/* Other tools read a file for "@NAME". Values such as "@daily" are ordinary text. */
static bool means_file(const char *word)
{
    enum docfile_format format;
    return word[0] == '@' && word[1] &&
           (strchr("./~", word[1]) || docfile_format_of_path(word + 1, &format) ||
            access(word + 1, F_OK) == 0);
}

int cli_read_value(const struct options *o, const char *word, struct buf *value)
{
    if (strcmp(word, "-") == 0)
        return door_file(input_path(o), value);
    if (means_file(word))
        return cli_error(EXIT_USAGE, "a value that starts with @ reads no file; use --file FILE, "
                                     "or for such a text, - and standard input");
    buf_text(value, word);
    return EXIT_DONE;
}

void cli_warn_of_unportable_variables(struct span file)
{
    while (file.len) {
        struct span line = span_cut(&file, '\n');
        if (span_starts(line, SPAN(DOTENV_UNPORTABLE)))
            cli_error(EXIT_DONE, "warning: %.*s", SPAN_ARG(span_from(line, strlen("# "))));
    }
}
