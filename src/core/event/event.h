/* event: the one description of what has happened. The timeline, notifications and the audit log's
 * summaries use it. event.def has a row for each kind.
 *
 * Events are derived from what is stored anyway (events_of_write), so they cost a write nothing,
 * and whoever follows the store's history sees each of them once. A fact that has no key of its own
 * is stored by event_record, and is then derived in the same way.
 *
 * An event belongs to at most one project and environment: a write that concerns several gives an
 * event for each. It never has a secret's value. Pass it through event_show or
 * event_show_to_project before anybody sees it. Pure and deterministic. */
#pragma once
#include "base/arena.h"
#include "core/kv/kv.h"

struct journal_entry;
struct jsonw;
struct txn;

enum {
    EVENT_RECORDS_MAX = 1000, /* of one kind; a new record replaces the oldest */
    EVENT_RECORD_OPS = 2,     /* the most operations that event_record adds, beside one compare */
    EVENT_DETAILS_MAX = 1000, /* bytes of a record's details and reason; the rest is cut off */
};

enum event_kind {
#define EVENT(NAME, kind, action, told, page, sentence) EVENT_##NAME,
#include "core/event/event.def"
#undef EVENT
    EVENT_KINDS
};

enum event_told { EVENT_TOLD_URGENT, EVENT_TOLD_DEFAULT, EVENT_TOLD_ASKED, EVENT_TOLD_NEVER };
struct event_row {
    const char *kind, *action; /* such as "draft" and "proposed" */
    enum event_told told;
    const char *page, *sentence;
};
extern const struct event_row event_rows[EVENT_KINDS];

struct event_keys {
    const struct span *items;
    size_t n;
};

struct event {
    enum event_kind kind;
    int64_t revision, at_ms; /* The revision is 0 if it is no longer known. */
    struct span project;     /* empty if the event is only the cluster's */
    struct span environment; /* the full name; may be empty */
    struct span name_space;  /* of a secret */
    struct span object;      /* its name, or a draft's number */
    struct span actor;       /* empty if unknown, or if the cluster acted by itself */
    struct span reason, details;
    int64_t number;  /* the object's version, or the ID of a draft or rollout; may be 0 */
    bool is_default; /* A target gets it without having asked for its kind. */
    bool is_of_set;  /* It is of a draft or rollout, and `keys` has those that it changes. */
    /* A reader must be able to read all of `keys`. Without keys, the event is for the members of
     * its project, and for those who may read the cluster's audit log. */
    struct event_keys keys;
    /* If there are any, the reason is hidden from a reader who cannot read all of these too. */
    struct event_keys reason_keys;
    struct span key; /* the key whose write gave the event; empty for a journal entry */
    /* Is not 0 if the event is an entry of a log inside that key, and then identifies it. */
    int64_t entry;
};
struct events {
    struct event *items;
    size_t n;
};

/* ---- deriving ---- */

/* False if no write of the key gives an event. It compares only a few bytes. */
bool event_key_has_events(struct span key);
/* Returns the events of a stored version or deletion, in the arena. They point into the store, and
 * are valid until its next compaction step. The result is complete if the revision before the
 * write has not been compacted. */
struct events events_of_write(const struct kv *kv, const struct kv_version *write,
                              struct arena *arena);
struct event event_of_journal_entry(const struct journal_entry *entry);

/* The next three serve the timeline, which looks at the past. Their events depend less on the
 * present: the project need not exist, and those with which an object is shared get none.
 *
 * Some keys hold a log that outlives their writes: a secret's versions, and a rollout's steps.
 * events_of_log returns those of its entries that no stored write shows. */
struct events events_of_past_write(const struct kv *kv, const struct kv_version *write,
                                   struct arena *arena);
struct events events_of_log(const struct kv *kv, struct span key, struct arena *arena);
/* Returns all entries of the log in this version, which may be NULL. Of a rollout, only the newest
 * version has any. */
struct events events_outline_log(const struct kv *kv, const struct kv_version *v,
                                 struct arena *arena);
/* Returns the oldest write of the key that is still stored, or NULL. */
const struct kv_version *event_oldest_write(const struct kv *kv, struct span key);
/* If the key is that of one object, such as a config, sets *out to the outline of its creation: the
 * kind and the names. It reads nothing. */
bool event_subject_of_key(struct span key, struct event *out);
/* Returns the record from which a write of one of a draft's keys gets its events, or NULL. */
const struct kv_version *event_draft_record(const struct kv *kv, const struct kv_version *write,
                                            struct arena *arena);
/* True if the write's events need a large draft to be parsed. */
bool event_is_costly(const struct kv *kv, const struct kv_version *write, struct arena *arena);
/* Returns the draft whose state this key holds, or 0. */
int64_t event_draft_of_state_key(struct span key);

struct secret;
/* True if this write of a secret certainly added a version, rather than only changing a setting or
 * deleting a version. It needs no earlier write. Also decodes the written record into *record. */
bool event_is_new_secret_version(const struct kv *kv, const struct kv_version *write,
                                 struct secret *record);

/* Adds to `t` the record of a fact that no other key shows. It stores the kind, project,
 * environment, object, actor, reason, details and keys of `e`; the time is that of the transaction.
 * `name` identifies the fact among those of its kind. If it is recorded already, this adds nothing
 * and returns false. The record is local, so `t` must have no key that regions share. */
bool event_record(struct txn *t, const struct kv *kv, const struct event *e, struct span name);

/* ---- who may see it ---- */

struct event_reader {
    /* True if the reader may read [key, end), or the key alone if `end` is empty. */
    bool (*may_read)(const void *context, struct span key, struct span end);
    bool (*is_member)(const void *context, struct span project);
    const void *context;
};
/* Returns false if the reader may not see the event. Otherwise it removes from *e what the reader
 * may not see, such as a client's error text. A NULL reader may see everything. */
bool event_show(struct event *e, const struct event_reader *reader, struct arena *arena);
/* The same for a target of this project, which gets the project's own events as a viewer sees them,
 * and its rotations, of which its owners must hear.
 * An empty project means a target of the cluster, which gets all events, but no client's error. */
bool event_show_to_project(struct event *e, const struct kv *kv, struct span project,
                           struct arena *arena);

/* ---- text ---- */

/* Returns a name such as "draft.proposed" or "flag.switched_off". */
struct span event_type(enum event_kind kind, struct arena *arena);
/* True if an item of the comma-separated list names the kind, as "draft" or "draft.proposed". */
bool event_list_has(struct span list, enum event_kind kind);
/* True if each item of the list names a kind. */
bool event_list_is_valid(struct span list);
/* Returns the first row that has the same name in its column "kind". */
enum event_kind event_first_of_kind(enum event_kind kind);
/* Returns "config, flag, ...", for an error message. */
const char *event_kind_names(struct arena *arena);

/* Returns plain text without a final full stop, such as "Draft 12 by ann waits for review in
 * prod: shop/limit". It lacks the reason. Users' text in it is not escaped. */
struct span event_sentence(const struct event *e, struct arena *arena);
/* Returns the event's place in the web UI, such as "#/drafts?id=12". It is escaped for a URL. */
struct span event_page(const struct event *e, struct arena *arena);
/* Writes into an open object: type, kind, action, time, revision, project, environment,
 * namespace, name, by, reason, about, sentence and page. Empty fields are left out. */
void event_write_json(struct jsonw *w, const struct event *e, struct arena *arena);
