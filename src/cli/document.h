/* document: reads the documents and values that commands send: inline, from a file, or from
 * standard input. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"
#include "wire/docfile/docfile.h"

/* Reads a file of JSON (with or without comments), YAML or TOML; "-" is standard input. Appends it
 * to `json` as plain JSON. Prints warnings and errors, and returns an exit status. */
int cli_read_file_and_convert_to_json(const char *path, struct buf *json);
void cli_print_file_parse_warnings(const char *path, const struct docfile *file);

/* --file, for a verb whose last argument is a document or a value. The parser puts "-" in the place
 * of that argument, and the two functions below then read the file instead of standard input. */
extern const struct cli_option opt_file;
/* Appends the document in o->args[at] as JSON. The argument is the text itself if it starts with a
 * brace, and otherwise names a file. If it is "-" or absent, the document is the input. */
int cli_read_document(const struct options *o, int at, struct buf *json);
/* Appends `word`, or for "-" all bytes of the input. */
int cli_read_value(const struct options *o, const char *word, struct buf *value);
/* Repeats on standard error the comments that dotenv_write has put into this part of a file. */
void cli_warn_of_unportable_variables(struct span file);
