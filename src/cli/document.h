/* document: reads the files that commands send to the server as JSON. */
#pragma once
#include "base/buf.h"
#include "wire/docfile/docfile.h"

/* Reads a file of JSON (with or without comments), YAML or TOML; "-" is standard input. Appends it
 * to `json` as plain JSON. Prints warnings and errors, and returns an exit status. */
int document_read(const char *path, struct buf *json);
void document_print_warnings(const char *path, const struct docfile *file);
