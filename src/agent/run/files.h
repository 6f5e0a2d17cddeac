/* files: writes the files of `confman run` with their modes and owners. */
#pragma once
#include "agent/run/run.h"

enum file_kind { KIND_PLAIN, KIND_SECRET, KIND_REMOVED };

/* Appends a file to a list such as rendered_output.files. */
void files_add(struct buf *list, const char *path, enum file_kind kind, struct span value);
/* Reports that a file with a secret is not in memory, and returns EXIT_USAGE. */
int files_refuse_disk(const char *path);

/* The paths, modes and owners that the options name. */
struct files;
/* Prints an error and returns EXIT_USAGE if a mode or an owner cannot be set, or if a file would
 * overwrite a device, a pipe, a template, the cache file or the cache's key file. */
int files_read_options(const struct options *o, struct arena *arena, struct files **out);
size_t files_count(const struct files *files); /* without those of a certificate */
/* Writes and syncs a file at `path`, with the mode and owner that the options give to `name`.
 * `files` may be NULL. */
int files_write_as(struct files *files, const char *name, const char *path, bool is_private,
                   struct span value);
/* Writes the program's files and removes obsolete ones. No file is replaced if any of them cannot
 * be written, or if a file with a secret would be stored on disk instead of in a memory file system
 * such as tmpfs. */
int files_write(struct files *files, const struct rendered_output *r);
