/* backup: the scheduled backups, which the leader writes to --backup-dir and sends to --backup-url
 * and --backup-command, and the reading of such backups. */
#pragma once
#include <limits.h>
#include "base/err.h"
#include "base/span.h"

struct arena;
struct call;
struct node;
struct subsystem;

extern const struct subsystem backups_subsystem; /* must be listed after connections_subsystem */

/* True if this member sends its backups to another machine, or writes them to a network mount. */
bool backups_leave_member(const struct node *n);
/* Returns "SETTING: REASON" for a destination whose backup is overdue, or "". Sets *newest_s to the
 * time of its newest backup, or to 0 if none is known. */
struct span backups_explain_overdue(const struct node *n, struct arena *arena, int64_t *newest_s);
/* POST /v1/snapshot:upload: this member uploads a backup now, and answers with the result. */
void backups_handle_rest(struct call *call);

/* ---- input.c: for commands that run without a server ---- */

enum { BACKUP_URL_BYTES = PATH_MAX };

struct backup_input {
    char name[BACKUP_URL_BYTES]; /* the file or URL, for messages */
    char path[PATH_MAX];         /* where this process can read it */
    bool encrypted, from_bucket;
    int fd; /* of the temporary file at `path`, or -1 */
    char why[BACKUP_URL_BYTES + 1024];
};

/* Opens a file, the s3:// URL of one, or the URL of a prefix, which stands for its newest backup.
 * A caller that `restores` gets an error if several clusters have used the prefix.
 * The caller closes the input, also after a failure. */
enum err backup_input_open(struct backup_input *in, const char *name, bool restores) MUST_CHECK;
/* Replaces an encrypted input by its plaintext, with the seal settings of `n` or with `shares`.
 * Returns ERR_SEALED if the seal key is missing, and ERR_SHARE if it is wrong. An object in a
 * bucket must also be the backup that its name says. */
enum err backup_input_decrypt(struct backup_input *in, struct node *n,
                              struct span shares) MUST_CHECK;
void backup_input_close(struct backup_input *in);
/* Prints the backups under a prefix, oldest first. `why` has STORAGE_WHY_MAX bytes. */
enum err backup_print_list(const char *url, bool json, char *why) MUST_CHECK;
