/* directory: which directory (`confman apply DIR`) manages an object, and what it last applied.
 *
 * "confman/directory/NAME", the record, has an entry for each object that the directory defines.
 * The server writes it for a caller, and touches only the entries of objects that the caller could
 * change. A name therefore has no owner, and a record grants nothing.
 *
 * The record is rewritten only when names change. Each apply writes the small key
 * "confman/directory/\1NAME" instead, the stamp. At its revision the objects had the values of the
 * files, except for the proposed changes, which it lists. */
#pragma once
#include "core/config/config.h"

enum { DIRECTORIES_MAX = 1000, DIRECTORIES_BYTES_MAX = 16 << 20, DIRECTORY_NAME_MAX = 400 };

/* Among a record's objects, a name with this prefix identifies the export that the directory began
 * with. No environment can have such a name. */
#define DIRECTORY_ORIGIN "env/#"

struct directory_request {
    struct span name;
    struct span origin;        /* "confman/" DIRECTORY_ORIGIN and an ID; empty for none */
    struct change_set defined; /* the keys of what the files define, sorted */
    struct change_set changes; /* what the directory is about to write or propose */
    int64_t checked_ms; /* when the changes were checked, or 0; anything later was not seen */
    bool forced;
    bool has_objects; /* The request has said what the files define. */
    /* If false, the record's own entries say what was applied, as in release 0.4. */
    bool is_stamped;
    int64_t newest_revision; /* of the defined objects. An older stamp is renewed. */
};

/* Returns why no directory can have this name, or NULL. */
const char *directory_name_error(struct span name);

/* The changes that would override somebody else. */
struct directory_conflicts {
    struct directory_conflict {
        struct span key;
        const char *reason, *detail;
    } * items;
    size_t n;
};
/* The caller must be allowed to read all of q->changes. */
struct directory_conflicts directory_find_conflicts(struct directory_request *q,
                                                    const struct kv *kv, struct arena *arena);
/* Finds the user's open or scheduled draft of this directory. */
bool directory_find_open_draft(const struct directory_request *q, const struct kv *kv,
                               struct span user, struct arena *arena, struct draft *out);
/* True if the draft has exactly q->changes, and none of their keys has changed since. */
bool directory_draft_is_current(const struct directory_request *q, const struct kv *kv,
                                const struct draft *d, struct arena *arena);
/* Returns the sorted keys of the objects that this directory has applied. */
struct change_set directory_list_applied(const struct directory_request *q, const struct kv *kv,
                                         struct arena *arena);
/* Builds the transaction that records q->defined, which has no operation if nothing changes. */
enum err directory_plan_record(struct directory_request *q, const struct kv *kv,
                               struct arena *arena, struct kv_txn *out,
                               const char **detail) MUST_CHECK;
