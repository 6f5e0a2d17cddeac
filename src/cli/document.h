/* document: reads the files that commands send to the server as JSON. */
#pragma once
#include "base/buf.h"
#include "wire/docfile/docfile.h"

/* Reads a file of JSON (with or without comments), YAML or TOML; "-" is standard input. Appends it
 * to `json` as plain JSON. Prints warnings and errors, and returns an exit status. */
int cli_read_file_and_convert_to_json(const char *path, struct buf *json);
void cli_print_file_parse_warnings(const char *path, const struct docfile *file);
