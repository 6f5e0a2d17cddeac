/* directory: which directory (`confman apply DIR`) manages an object, and what it last applied.
 *
 * "confman/directory/NAME" has an entry for each object that
 * the directory defines. The server writes it for a caller, and touches only the entries of objects
 * that the caller could change. A name therefore has no owner, and a record grants nothing. */
#pragma once
#include "core/config/config.h"

enum { DIRECTORIES_MAX = 1000, DIRECTORIES_BYTES_MAX = 16 << 20, DIRECTORY_NAME_MAX = 400 };

/* Among a request's objects, a name with this prefix identifies the export that the directory began
 * with. No environment can have such a name. */
#define DIRECTORY_ORIGIN "env/#"

struct directory_request {
    struct span name;
    const struct jdoc *objects; /* what the files define: store keys without "confman/" */
    const struct jdoc *absent;  /* stored objects that no file defines, or NULL */
    struct change_set changes;  /* what the directory is about to write or propose */
    int64_t checked_ms; /* when the changes were checked, or 0; anything later was not seen */
    bool forced;
};

/* Writes the field "conflicts", with q->objects also "draft", and with q->absent also
 * "applied". The caller must be allowed to
 * read all changes. */
void directory_write_check(struct jsonw *w, struct directory_request *q, const struct kv *kv,
                           struct span user, struct arena *arena);
/* Builds the transaction that records q->objects, which has no operation if nothing changes. */
enum err directory_plan_record(struct directory_request *q, const struct kv *kv,
                               struct arena *arena, struct kv_txn *out,
                               const char **detail) MUST_CHECK;
