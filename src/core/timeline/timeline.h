/* timeline: lists all changes in a time range, newest first. Changes to configs, flags, secrets,
 * rules and confman's other records come from their stored versions. Changes to users, roles,
 * members, alarms and quotas come from the journal.
 *
 * The changes of one revision are one event. All are counted, but only a few are kept.
 *
 * The state may be large, so it is scanned in steps, keeping the newest TIMELINE_CHANGES_MAX
 * matches. A change that is written or dropped between two steps may be missed. For secrets, only
 * the existence of a new version is reported. This module does no I/O. */
#pragma once
#include "core/journal/journal.h"
#include "core/keys/keys.h"
#include "core/kv/kv.h"

enum {
    TIMELINE_CHANGES_MAX = 5000,
    TIMELINE_LISTED_MAX = 20, /* changes that are kept of one event */
};

struct origin;

enum timeline_action { TIMELINE_CREATED, TIMELINE_CHANGED, TIMELINE_DELETED };

/* The sort position of one event. All key changes of a revision have the same position, with rank
 * 0. */
struct timeline_position {
    int64_t at_ms, revision;
    /* Orders events with the same time and revision. It is 0 for key changes. An event has the same
     * rank in every query. */
    int64_t rank;
};

/* What is known of all the changes of one revision that match the query. */
struct timeline_event {
    size_t total, kept;
    int64_t written_ms;
    bool has_undoable; /* An undo restores one of the keys, and that has not changed again. */
    /* It creates or deletes a project, or has several writes of another region. */
    bool excludes_undo;
};

struct timeline_change {
    struct timeline_position place; /* revision is 0 if it is no longer known */
    int64_t written_ms;             /* of a key change; place has the time when it took effect */
    uint32_t sub;                   /* order within the revision */
    uint8_t line;        /* the kind of journal entry (enum journal_what); 0 for a key change */
    uint8_t row, action; /* for a key change: enum keys_prefix_id, enum timeline_action */
    bool newest;         /* true if this is the key's latest write */
    int64_t version;     /* 0 if the change has no version */
    struct span scope;   /* the environment of a config or flag, or a secret's namespace */
    struct span name;
    struct span more;             /* details of a journal entry or rollout event */
    struct span by;               /* the author; empty if unknown */
    struct span why;              /* the reason that the author gave for the change (change_log) */
    const struct origin *origin;  /* the draft that wrote the change, or NULL */
    struct timeline_event *event; /* NULL unless the change is a stored version of a key */
    uint8_t *bytes;               /* the allocation that holds these strings */
    size_t size;
};

/* A timeline query. Its spans must live as long as the timeline. */
struct timeline_query {
    int64_t since_ms, until_ms; /* since_ms is inclusive, until_ms exclusive */
    bool has_before;
    /* Only changes older than this position are returned. It is where the previous page ended. */
    struct timeline_position before;
    struct span prefix; /* name prefix; setting a prefix or scope excludes journal entries */
    /* If set, only the changes of this project's names and secrets; excludes journal entries. */
    struct span project;
    struct span name; /* if set, only the object with this name, or the rollout with this ID */
    bool has_scope, has_by;
    bool late;             /* only the writes of other regions that arrived late */
    struct span scope, by; /* `by` also matches the author of a published draft */
    struct span kinds;     /* names of kinds, separated by commas; empty for all */
    int64_t limit;         /* the most events to return; used by api/rest */
    bool undoes_by_time;   /* The home region may not know these revisions; used by api/rest. */
};

/* True if each name in the comma-separated list is a kind of change. */
bool timeline_change_kind_filter_is_valid(struct span kinds);

/* True if the query's kinds and names match the store key. */
bool timeline_query_matches_key(const struct timeline_query *query, struct span key);

struct timeline;
struct timeline *timeline_open(struct alloc *alloc, const struct timeline_query *query);
void timeline_close(struct timeline *t);

/* Returns true if the caller may see the key. */
typedef bool timeline_allows(void *context, struct span key);

/* Callbacks through which timeline_scan_step checks the caller's permissions. */
struct timeline_callbacks {
    timeline_allows *may;
    /* Returns true if the caller may read the key range. It is used to decide whether the caller
     * may see the error text that a client reported during a rollout
     * (core/rollout/client_error.h). */
    bool (*may_read_range)(const void *context, struct span key, struct span end);
    void *context;
};
/* Scans the next keys. Returns false once all keys have been scanned. */
bool timeline_scan_step(struct timeline *t, const struct kv *kv,
                        const struct timeline_callbacks *callbacks, struct arena *arena);
void timeline_add_journal_entries(struct timeline *t, const struct journal *j);

/* Call after the last timeline_scan_step. Returns the changes newest first, valid until the
 * timeline is closed. *truncated is set if older changes were dropped; the oldest revision may then
 * be incomplete. */
const struct timeline_change *timeline_get_sorted_changes(struct timeline *t, size_t *n,
                                                          bool *truncated);
bool timeline_change_was_late(const struct timeline_change *c);
const char *timeline_kind_name(const struct timeline_change *c);   /* for example "config" */
const char *timeline_action_name(const struct timeline_change *c); /* for example "changed" */

struct secret;
/* True if this write of a secret certainly added a version, rather than only changing a setting or
 * deleting a version. It works even if the secret's previous write is not available for comparison.
 * Also decodes the written record into *record. */
bool timeline_is_new_secret_version(const struct kv *kv, const struct kv_version *write,
                                    struct secret *record);

/* ---- undo.c: the rollback of one event ---- */

struct undo {
    int64_t revision, at_ms;    /* One of them names the event. A time is valid in every region. */
    struct timeline_query only; /* As in the timeline, the event has only the matching changes. */
    int64_t batch;              /* If set, the revision must have this ID, and is undone whole. */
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
