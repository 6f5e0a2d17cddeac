/* user_file: the files in ~/.config/confman. They hold tokens, so only their owner may read them.
 * A writer holds a lock and replaces the whole file, so that readers need no lock. */
#pragma once
#include <limits.h>
#include "base/arena.h"
#include "base/span.h"

enum { USER_FILE_BYTES_MAX = 1 << 20, USER_FILE_LOCK_WAIT_S = 30 };

struct user_file {
    char path[PATH_MAX]; /* "" if there is no home directory */
    struct file *lock;
};

/* Sets the path of the named file. The environment variable `override_env_var` overrides it, if
 * set. */
void user_file_resolve_path(struct user_file *f, const char *name, const char *override_env_var);
/* These three functions return an exit status, after printing any error. A missing file reads as
 * empty. */
int user_file_read(const struct user_file *f, struct arena *arena, struct span *text);
int user_file_lock(struct user_file *f);
int user_file_write(const struct user_file *f, struct span text);
void user_file_unlock(struct user_file *f); /* does nothing without a lock */

/* Atomically replaces the file at `path`, which can be in any directory. The new file has mode
 * 0600. Sets errno if it returns false. */
bool cli_replace_file(const char *path, struct span text);
