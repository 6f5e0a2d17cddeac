/* timeline: lists the events of a time range, newest first (core/event).
 *
 * The events of one revision are one item. All are counted, but only a few are kept. A query walks
 * the index (index.h) in steps until it has a page, and then adds the journal's entries. An event
 * that is written or dropped between two steps may be missed. This module does no I/O. */
#pragma once
#include "core/journal/journal.h"
#include "core/timeline/index.h"

enum { TIMELINE_LISTED_MAX = 20 }; /* events that are kept of one item */

/* The sort position of one item. */
struct timeline_position {
    int64_t at_ms, revision; /* when it took effect here; the revision is 0 if it is not known */
    /* Orders items with the same time and revision. It is 0 for the writes of a revision. An item
     * has the same rank in every query. */
    int64_t rank;
};

struct timeline_item {
    struct timeline_position place;
    int64_t written_ms; /* earlier than the place's time if it arrived late from another region */
    struct span by, why;
    int64_t draft;     /* the draft that wrote it; 0 if there is none */
    bool has_undoable; /* An undo restores one of the keys, and that has not changed again. */
    /* It creates or deletes a project, or has several writes of another region. */
    bool excludes_undo;
    bool is_mixed; /* Its events, listed or not, have different actions. */
    size_t total, n;
    const struct event *events[TIMELINE_LISTED_MAX]; /* without actor, reason and keys */
};

/* A timeline query. Its spans must live as long as the timeline. */
struct timeline_query {
    int64_t since_ms, until_ms; /* since_ms is inclusive, until_ms exclusive */
    bool has_before;
    /* Only changes older than this position are returned. It is where the previous page ended. */
    struct timeline_position before;
    struct span prefix; /* name prefix; setting a prefix or scope excludes journal entries */
    /* If set, only the changes of this project's names, secrets and members. */
    struct span project;
    struct span name; /* if set, only the object with this name, or the rollout with this ID */
    bool has_scope, has_by;
    bool late;             /* only the writes of other regions that arrived late */
    struct span scope, by; /* `by` also matches the author of a published draft */
    struct span kinds;     /* names of kinds, separated by commas; empty for all */
    int64_t limit;         /* the most items to return */
    bool undoes_by_time;   /* The home region may not know these revisions; used by api/rest. */
};

/* True if each name in the comma-separated list is a kind of event, without an action. */
bool timeline_kinds_are_valid(struct span kinds);

/* True if the query's kinds and names match the key of an object. */
bool timeline_query_matches_key(const struct timeline_query *query, struct span key);

/* The query finds at least the events up to `revision`. */
struct timeline;
struct timeline *timeline_open(struct alloc *alloc, const struct timeline_query *query,
                               int64_t revision);
void timeline_close(struct timeline *t);

/* Looks at the next entries of the index. Returns false once it has seen enough. */
bool timeline_step(struct timeline *t, const struct timeline_index *index, const struct kv *kv,
                   const struct event_reader *reader, struct arena *arena);
/* Call after the last step. */
void timeline_add_journal_entries(struct timeline *t, const struct journal *j,
                                  const struct event_reader *reader, struct arena *arena);
/* Returns the page, newest first, valid until the timeline is closed. */
struct timeline_item *const *timeline_page(const struct timeline *t, size_t *n, bool *has_more);

/* ---- undo.c: the rollback of one event ---- */

struct undo {
    int64_t revision, at_ms;    /* One of them names the event. A time is valid in every region. */
    struct timeline_query only; /* As in the timeline, the event has only the matching changes. */
    /* The plan's own notes. They concern only the past, so they hold when it is repeated. */
    enum { UNDO_NEW, UNDO_FROM_HISTORY, UNDO_FROM_KEYS } source;
    struct timeline_position found;
    bool has_unreadable;
};

struct change_set;
/* The plan function for c->undo. It costs what the revision has changed. For a time or a compacted
 * revision, it looks at the kept versions of all keys. */
enum err undo_plan(struct change_set *c, const struct kv *kv, struct arena *arena) MUST_CHECK;
bool undo_restores_key(struct span key);
