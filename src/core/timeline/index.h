/* index: the stored writes that have events, in the order in which they took effect here.
 *
 * The store has such an order only back to its last compaction, but configs and flags keep their
 * versions for longer. The index is no part of the replicated state. It is built by one scan, and
 * then follows the store's history in steps, so it delays no write. An entry holds no pointer and
 * may outlive its version, until a sweep removes it. This module does no I/O. */
#pragma once
#include "core/event/event.h"
#include "core/kv/key_id.h"

enum { INDEX_SUB_MAX = (1 << 20) - 1 };

/* The tags are short hashes of what the entry's events have in common, or 0 where they differ.
 * They let a query pass over an entry without a look at the store. */
struct index_entry {
    int64_t at_ms;
    int64_t revision;  /* 0 for an entry of the key's own log (events_of_log) */
    uint64_t key;      /* see kv_key_id */
    unsigned sub : 20; /* the position within the revision, up to INDEX_SUB_MAX */
    unsigned name : 12;
    unsigned kind : 8; /* event_first_of_kind + 1 */
    unsigned project : 10, scope : 6;
    unsigned folder : 8; /* the name's part before its first slash or dot */
};

struct index_filter {
    int64_t since_ms;
    struct index_entry tags; /* 0 matches all */
    bool kinds[EVENT_KINDS + 1];
};
/* Fills the filter, except for its kinds. An empty name matches all. */
void timeline_filter_set(struct index_filter *f, struct span project, struct span scope,
                         struct span prefix, struct span name);
/* Returns an event's environment, or a secret's namespace. */
static inline struct span timeline_scope_of(const struct event *e)
{
    return e->name_space.len ? e->name_space : e->environment;
}

struct timeline_index;
struct timeline_index *timeline_index_open(struct alloc *alloc);
void timeline_index_close(struct timeline_index *x);
/* Call when another store has taken the place of the indexed one. */
void timeline_index_reset(struct timeline_index *x);
/* Call with the changes of each revision that writes reserved keys. */
void timeline_index_note(struct timeline_index *x, const struct kv_change *changes, size_t n);
/* Lets the sweep go on a little, even if nothing is written. */
void timeline_index_tick(struct timeline_index *x);
/* Returns true if there is more to do. */
bool timeline_index_step(struct timeline_index *x, const struct kv *kv);
/* True if the index has all writes up to this revision. */
bool timeline_index_has(const struct timeline_index *x, int64_t revision);
size_t timeline_index_count(const struct timeline_index *x);
/* The index has no tags for large drafts. Their outlines serve in their place. */
struct draft_outlines *timeline_index_outlines(const struct timeline_index *x);

/* Returns a place from which timeline_index_list finds everything before this time and revision. */
static inline struct index_entry timeline_index_place(int64_t at_ms, int64_t revision)
{
    return (struct index_entry){ .at_ms = at_ms, .revision = revision, .sub = INDEX_SUB_MAX };
}
/* Lists up to *n matching entries that follow *from, and moves *from past them. The newest revision
 * comes first, with its writes in their order. A call costs a limited time, so it may list none.
 * Returns false if nothing is left. */
bool timeline_index_list(const struct timeline_index *x, const struct index_filter *f,
                         struct index_entry *from, struct index_entry *out, size_t *n);
/* Returns the write of an entry that has a revision, or NULL if that is no longer stored. */
const struct kv_version *timeline_index_write(const struct kv *kv, const struct index_entry *e);
