/* limit: what prefixes of keys and users may use.
 *
 * A limit of a prefix bounds the live keys that begin with it and the bytes of those keys and
 * values (replicated: counted as commands are applied, so every node refuses the same ones), and
 * the requests a second that touch it; a limit of a user bounds that user's requests. Requests are
 * counted by each node for itself, of what comes in there: the buckets reach no replicated state.
 *
 * From limit_cover_names on, a config or flag also counts for the prefixes of its name.
 *
 * Limits of prefixes may stand inside one another: a key counts for each of them. All that hold a
 * key are found in O(log n) and one step for each. What shrinks a count is never refused, also
 * where a limit was set below what is there.
 *
 * The server's own keys count too. A full quota on "confman/" or "" can therefore refuse a request
 * that only overwrites or deletes, if it must first create KEYS_FENCE or store a batch's steps.
 * Each step of a batch must fit, in key order, and the check in advance reserves nothing.
 *
 * Invariant: the counts of a prefix are those of the store's newest live versions.
 *
 * Pure: time comes in as an argument. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "base/alloc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

enum {
    LIMITS_MAX = 4096,
    LIMIT_DEPTH_MAX = 16, /* prefixes inside one another */
    LIMIT_NAME_MAX = 1024,
};
#define LIMIT_VALUE_MAX (INT64_C(1) << 50)
#define LIMIT_RATE_MAX INT64_C(1000000000) /* requests a second, and a bucket's size */

enum limit_kind { LIMIT_PREFIX = 1, LIMIT_USER = 2 }; /* in the log and on disk: for ever */

/* 0: no bound of that sort. */
struct limit_rule {
    uint8_t kind;     /* enum limit_kind */
    struct span name; /* the prefix, "" for all keys; or the user, "" for who is not known */
    int64_t keys_max, bytes_max; /* prefixes alone */
    int64_t rate;                /* requests a second */
    int64_t burst;               /* that may come at once; 0: as many as rate */
};

struct limit {
    struct limit_rule rule;
    int64_t keys, bytes; /* of a prefix, now */
};

struct limit_table *limit_open(struct alloc *alloc);
void limit_close(struct limit_table *t);

/* ERR_BAD_REQUEST: a rule that makes no sense. Needs no state. */
enum err limit_check(const struct limit_rule *r) MUST_CHECK;

/* Sets a new one, or takes the place of the one of the same kind and name. *fresh: it was not
 * there; if it is a prefix, what the store has must then be counted (limit_counted).
 * ERR_LIMITS_TOO_MANY: LIMITS_MAX, or LIMIT_DEPTH_MAX. */
enum err limit_set(struct limit_table *t, const struct limit_rule *r, bool *fresh) MUST_CHECK;
/* ERR_LIMIT_NOT_FOUND. */
enum err limit_delete(struct limit_table *t, uint8_t kind, struct span name) MUST_CHECK;
/* Marks every limit as set under release 0.1 or 0.2, until it is set again. The mark has no effect,
 * but is part of the replicated state, which must be the same as at members of release 0.4. */
void limit_mark_legacy(struct limit_table *t);
/* Returns NULL if there is none. */
const struct limit *limit_find(const struct limit_table *t, uint8_t kind, struct span name);
/* Returns false if it was called before. Otherwise the caller must count the stored configs and
 * flags with limit_count_name. */
bool limit_cover_names(struct limit_table *t);
/* Counts a stored key for the prefixes that cover it only by its name: for all of them if `only` is
 * NULL, and otherwise for that one. */
void limit_count_name(struct limit_table *t, const struct span *only, struct span key,
                      int64_t bytes);
/* To the counts of this prefix alone. */
void limit_counted(struct limit_table *t, struct span prefix, int64_t keys, int64_t bytes);

size_t limit_count(const struct limit_table *t);    /* limits, of both kinds */
size_t limit_prefixes(const struct limit_table *t); /* 0: nothing needs to be told of changes */
bool limit_rates(const struct limit_table *t);      /* any that bounds requests */
/* Prefixes, then users, each in order of their bytes. i below limit_count. */
const struct limit *limit_at(const struct limit_table *t, size_t i);

/* ---- keys and bytes ---- */

/* A key's place in the store has changed. */
void limit_change(struct limit_table *t, struct span key, int64_t keys, int64_t bytes);

/* What one command is about to change: any number of limit_plan, then one limit_admit, which
 * forgets them. ERR_QUOTA_EXCEEDED. */
void limit_plan(struct limit_table *t, struct span key, int64_t keys, int64_t bytes);
enum err limit_admit(struct limit_table *t) MUST_CHECK;
/* Returns a limit for which the last limit_admit has refused. Valid until a limit is deleted. */
const struct limit *limit_exceeded(const struct limit_table *t);

struct limit_usage {
    int64_t keys, bytes;
};
/* Like limit_admit, but `pending` returns usage that is promised to a prefix and not stored yet. */
typedef struct limit_usage limit_pending(const void *context, struct span prefix);
enum err limit_admit_with_pending(struct limit_table *t, limit_pending *pending,
                                  const void *context) MUST_CHECK;

/* What a command that is applied in steps is about to change, held apart from all that: it is
 * either looked at, as by limit_admit, or becomes the counts. Both forget it. */
void limit_hold(struct limit_table *t, struct span key, int64_t keys, int64_t bytes);
enum err limit_admit_held(struct limit_table *t) MUST_CHECK;
void limit_change_held(struct limit_table *t);

/* ---- requests ---- */

/* One request of this user that begins at these keys. 0: it may go, and is counted once for each
 * limit that it touches; else it is not counted, and may after that many milliseconds. now_ms is
 * monotonic. */
int64_t limit_take(struct limit_table *t, struct span user, const struct span *keys, size_t n,
                   int64_t now_ms);
/* Like limit_take, for a login. */
int64_t limit_take_login(struct limit_table *t, struct span user, const struct span *keys, size_t n,
                         int64_t now_ms);
/* Like limit_take, but also counts the request for `owner`, who created the user's token. */
int64_t limit_take_with_owner(struct limit_table *t, struct span user, struct span owner,
                              const struct span *keys, size_t n, int64_t now_ms);
/* The same for a request that reads everything below these prefixes, so that it also touches the
 * limits of longer ones. */
int64_t limit_take_trees(struct limit_table *t, struct span user, const struct span *prefixes,
                         size_t n, int64_t now_ms);
/* The same for further keys of a request that limit_take has already counted with the keys in
 * `counted`. Applies only the prefix limits that those did not touch. */
int64_t limit_take_more(struct limit_table *t, const struct span *counted, size_t n_counted,
                        const struct span *keys, size_t n, int64_t now_ms);
/* Like limit_take, but a refusal reserves a token that only this function can take. A retry
 * therefore does not keep losing to a client that asks more often. Reservations take turns with
 * other requests, so one of those may still be served first. */
int64_t limit_take_or_reserve(struct limit_table *t, struct span user, const struct span *keys,
                              size_t n, int64_t now_ms);

/* ---- checkpoint: rules alone; counts are taken anew from what is loaded ---- */

void limit_save(const struct limit_table *t, struct buf *out);
/* Into an empty table, all of *s. ERR_CORRUPT. */
enum err limit_load(struct limit_table *t, struct span *s) MUST_CHECK;
