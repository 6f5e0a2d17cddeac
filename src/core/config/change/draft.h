/* draft: a set of changes that is proposed, discussed, approved and then published as one
 * revision, immediately or at a scheduled time. The key "confman/draft/<id>" holds the changes and
 * the revisions that their keys had when proposed. The draft's author is the last writer of that
 * key, and its edit number is the key's version.
 *
 * Under it are "/state" (published, rejected, scheduled or failed; absent while open) and one key
 * per comment or review. Authorship comes from the writer of each key, so no API can be used to
 * impersonate another user. An approval is valid only for the edit it was given to. A scheduled
 * draft also has a key under "confman/draft-due/", sorted by time, which the leader polls. */
#pragma once
#include "core/machine/machine.h"
#include "wire/jdoc/jdoc.h"
#include "wire/json/json.h"

struct change;
struct change_outcome;
struct change_set;
struct config_callbacks;

enum {
    /* Store keys (records, states and comments) of all unfinished drafts, and separately of the
     * finished ones that retention keeps. */
    DRAFT_KEYS_MAX = 10000,
    /* The keys of both kinds. Only drafts that finish faster than retention reach this. */
    DRAFT_STORED_KEYS_MAX = 4 * DRAFT_KEYS_MAX,
    DRAFT_COMMENTS_MAX = 200,                  /* comments and reviews per draft */
    DRAFT_EVENTS_MAX = DRAFT_COMMENTS_MAX + 1, /* A full draft can still be rejected. */
    DRAFT_TEXT_MAX = 4000,                     /* bytes per comment */
    DRAFT_TITLE_MAX = 200,
    DRAFT_CHANGES_MAX = CHANGES_MAX,
    DRAFT_RECORD_BYTES_MAX = 29 << 20, /* as JSON; it must fit into one record between regions */
    DRAFT_NEIGHBORS_MAX = 20,          /* listed in a response */
};
#define DRAFT_LIMIT_MESSAGE CHANGES_LIMIT_MESSAGE ", and so can a draft: split it"
#define DRAFT_TIME_MAX 9999999999999 /* Unix time in ms: the year 2286 */

enum draft_verb {
    DRAFT_LIST,
    DRAFT_GET,
    DRAFT_PROPOSE,
    DRAFT_EDIT,
    DRAFT_DELETE,
    DRAFT_COMMENT,
    DRAFT_APPROVE,
    DRAFT_REJECT,
    DRAFT_PUBLISH,
    DRAFT_SCHEDULE,
    DRAFT_CANCEL,
};
enum draft_state {
    DRAFT_OPEN,
    DRAFT_SCHEDULED,
    DRAFT_ROLLING,
    DRAFT_PUBLISHED,
    DRAFT_REJECTED,
    DRAFT_FAILED
};

struct draft_request {
    enum draft_verb verb;
    int64_t id, at_ms;
    struct span title, text;
    struct span directory;   /* the directory that proposes the draft, or empty */
    struct span written_by;  /* a user who counts as an author of the new draft, or empty */
    struct span state;       /* state filter for listing; empty for all */
    struct span environment; /* if set, the draft must belong to this environment */
    struct span project;     /* if set, only drafts that change this project's names are listed */
    int64_t before, limit;
    int64_t offset; /* of a page of the draft's changes, if `is_page` is set */
    bool is_page;
    bool rolls_out;   /* At its scheduled time, the draft starts a rollout. */
    int64_t edit;     /* precondition on the draft's edit number; 0 for none */
    int64_t revision; /* precondition on the draft's revision; 0 for none */
    bool validated;   /* true once a large proposal or schedule has been validated in steps */
    bool adds;        /* An edit keeps the draft's other changes. */
    /* What the request has given, because an attempt replaces these in its change set. */
    const struct jdoc *given;
    struct span given_environment;
};

struct draft_event {
    const struct kv_version *stands;
    struct span type, text, by;
    int64_t edit, at_ms;
    /* For an approval: a digest of the values that the draft depended on (draft_dependencies.c).
     * May be empty. */
    struct span dependencies;
    /* The environments that the draft affected when it was approved; NULL in approvals from older
     * releases. */
    const struct jdoc *reached;
    /* True if this approval no longer counts. draft_collect_approvals sets it in two cases: a value
     * that the draft depends on has changed, or the draft now needs approvals in an environment
     * that it did not affect when it was approved. */
    bool outdated;
    bool author_too; /* true if the guards let an author approve when this approval was given */
};

struct draft {
    int64_t id;
    const struct kv_version *record;    /* the key that holds the draft's changes */
    const struct kv_version *state_key; /* the draft's "/state" key; NULL while the draft is open */
    struct span title, log, environment, why;
    /* A JSON array with one string "<version>@<time>" per change, or NULL. Each string identifies
     * the version that the key had when the draft was proposed. For a key that is replicated
     * between regions, this string is used instead of the revision to detect a later
     * modification. */
    const struct jdoc *marks;
    const struct jdoc *changes, *base;
    const struct jdoc *earlier_authors; /* the authors of its earlier edits; may be NULL */
    const struct jdoc *key_holders;     /* see draft_key_holders; may be NULL */
    struct draft_rollback {
        bool happened;   /* The draft was rejected because its rollout was rolled back. */
        int64_t rollout; /* 0 if release 0.4 recorded the rollback */
        /* The user who aborted the rollout, or the gate that failed. Otherwise only `why` says what
         * happened. */
        struct span by, gate;
    } rollback;
    enum draft_state state;
    int64_t at_ms;  /* scheduled publication time; a rolling or published draft keeps it */
    bool rolls_out; /* It was scheduled as a rollout. */
    bool restores;  /* One of its changes had no effect when it was proposed (undoes_schedule). */
    struct span renames;   /* the old name of the config that it renames; may be empty */
    struct span emergency; /* the project, if it records an emergency change; otherwise empty */
    /* When this edit was first scheduled, or 0. It follows the scheduled drafts that were published
     * from then on, as long as it was scheduled itself (change/draft_schedule.c). */
    int64_t since_ms;
    struct draft_cache *cache;
    bool forced, now; /* the options force=true and now=true, if it was scheduled with them */
    /* The draft's edit number when the draft was scheduled or its rollout began. It is 0 if an
     * older release scheduled the draft or started the rollout. */
    int64_t scheduled_edit;
    int64_t rollout;            /* the ID of the rollout named in the draft's "/state" key, or 0 */
    int64_t batch;              /* the same for a batch of release 0.4 */
    struct draft_event *events; /* filled in by draft_load_events */
    size_t n_events;
};

/* Parses a key below KEYS_DRAFT_DUE. Returns false if it is malformed. */
bool draft_parse_schedule_key(struct span key, int64_t *at_ms, int64_t *id);
/* True if key version a was written after key version b. */
bool draft_key_is_newer(const struct kv_version *a, const struct kv_version *b);
struct span draft_key(struct arena *arena, int64_t id, const char *suffix);
bool draft_find(const struct kv *kv, int64_t id, struct arena *arena, struct draft *out);
/* True if one of the draft's changes is in the environment, or if `environment` is empty. */
bool draft_matches_environment(const struct draft *d, struct span environment);
/* Finds the requested draft and checks its preconditions. On false, out holds the error. */
bool draft_find_requested(const struct change_set *c, const struct kv *kv, struct arena *arena,
                          struct draft *found, struct change_outcome *out);
/* Loads the draft's comments and reviews, oldest first. */
void draft_load_events(const struct kv *kv, struct draft *d, struct arena *arena);
/* Returns the users who approved the draft's last edit, each once. It leaves out an author whose
 * approval could not count, and a user who was disabled between the approval and published_ms. */
struct span *draft_list_approvers(const struct kv *kv, struct draft *d, int64_t published_ms,
                                  struct arena *arena, size_t *n);
struct span draft_author(const struct kv *kv, const struct kv_version *v);
/* Writes the field "earlier_authors": the authors of the draft's earlier edits, plus `extra_author`
 * if that is not empty. Writes nothing if there are none. */
void draft_write_earlier_authors_json(struct jsonw *w, const struct draft *d,
                                      struct span extra_author);
struct span draft_state_name(enum draft_state s);
/* Adds to c->ops the record of a new draft of c->list and c->items, and returns its ID. It checks
 * only that the record is not too large, which is an error in the set. */
int64_t draft_add_unchecked(struct change_set *c, const struct kv *kv, struct arena *arena);
/* Parses the draft's changes into c->items, in their original order. */
void draft_parse_changes(struct change_set *c, const struct draft *d, struct arena *arena);
/* The same, with the values that publishing would write now. A draft stores the whole flag that it
 * switches, which must not undo what the scheduled drafts before it have changed in that flag. */
void draft_load_changes(struct change_set *c, const struct draft *d, const struct kv *kv,
                        struct arena *arena);
/* True if the key of change i was modified after the draft was proposed. */
bool draft_base_key_was_modified(const struct draft *d, size_t i, const struct kv *kv,
                                 const struct change *x);
/* Returns the error for a draft that does not exist. A caller who cannot read draft keys gets the
 * same error as for a forbidden draft, and so cannot find out which drafts exist. */
enum err draft_get_error_for_missing_draft(const struct change_set *c,
                                           struct arena *arena) MUST_CHECK;
/* Checks that the caller can read every key that the draft changes. Errors as for
 * machine_permits. */
enum err draft_authorize_view(const struct change_set *c, const struct draft *d,
                              struct arena *arena) MUST_CHECK;
/* Returns the verbs that the caller's permissions allow, as bits of enum draft_verb. `c` holds the
 * draft's changes. DRAFT_PUBLISH also stands for scheduling. */
unsigned draft_allowed_verbs(const struct change_set *c, struct draft *d, const struct kv *kv,
                             struct arena *arena);
/* Checks that the caller can propose, approve or publish a draft that changes only this key.
 * DRAFT_APPROVE also succeeds if a guard requires a rollout for the key and the caller can approve
 * that rollout's waves. */
enum err draft_authorize_action_on_key(const struct config_callbacks *callbacks,
                                       const struct kv *kv, enum draft_verb verb, struct span key,
                                       struct arena *arena) MUST_CHECK;
/* Says whether the caller can approve the waves of a rollout of this key. The result is
 * WAVES_UNGUARDED if no guard requires a rollout for the key. */
enum wave_approval { WAVES_UNGUARDED, WAVES_ALLOWED, WAVES_REFUSED };
enum wave_approval rollout_check_caller_may_approve_waves(const struct config_callbacks *callbacks,
                                                          const struct kv *kv, struct span key,
                                                          struct arena *arena);
/* True if the caller's approval would count for a draft that changes only this key. */
bool draft_caller_is_valid_approver_of_key(const struct config_callbacks *callbacks,
                                           const struct kv *kv, struct span key,
                                           struct arena *arena);
/* The number of approvals that guards require for a draft's configs. */
struct draft_required_approvals {
    int64_t approvals;
    bool author_too; /* true if the author's own approval counts */
    bool over; /* true if the search for guards stopped because the draft affects too many values */
};
/* Returns the approvals that a draft needs. `c` must hold the draft's changes. */
struct draft_required_approvals draft_required_approvals(const struct change_set *c,
                                                         const struct kv *kv, struct arena *arena);
/* Stores the draft's valid approvals in `out`, which must hold DRAFT_EVENTS_MAX entries, and
 * returns their number. Each reviewer counts once, and must be allowed to approve the values of one
 * of the guards. `c` must hold the draft's changes. */
size_t draft_collect_approvals(const struct change_set *c, const struct kv *kv,
                               const struct draft *d, bool include_author,
                               const struct draft_event **out, struct arena *arena);

/*
 * Returns the publication time of a scheduled draft as Unix time in ms, or 0 if the key is
 * malformed. `due` is the draft's schedule entry, a key under "confman/draft-due/".
 */
int64_t draft_scheduled_time_ms(const struct kv_version *due);
/* Makes `c` the request to publish a due draft, which must be planned and submitted as the user
 * *author. Returns why the draft cannot be published, or NULL. c->draft stays NULL if the draft
 * must wait for an earlier one. */
const char *draft_request_due_publication(struct change_set *c, const struct kv *kv,
                                          const struct kv_version *due, struct arena *arena,
                                          struct span *author);
/* Builds the transaction that records why a scheduled draft could not be published. */
void draft_build_due_failure_txn(struct change_set *c, const struct kv *kv,
                                 const struct kv_version *due, const char *why,
                                 struct arena *arena);
/* Builds up to max transactions that delete published or rejected drafts: those beyond the newest
 * `keep` or DRAFT_KEYS_MAX, and those finished before before_ms. Returns their number. */
size_t draft_build_retention_txns(const struct kv *kv, int64_t before_ms, size_t keep,
                                  struct arena *arena, struct request *out, size_t max);
