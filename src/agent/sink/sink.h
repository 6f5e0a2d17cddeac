/* sink: declarations shared by the files of `confman sink`: the target system, and the session
 * with the server. */
#pragma once
#include "cli/options.h"
#include "io/loop/loop.h"
#include "io/sink/sink.h"
#include "link/sink/sink.h"

enum { POSITION_MAX = 128, CLUSTER_TEXT_MAX = 18, PASSWORD_MAX = 1024 };
/* The minimum interval between comparisons of the target with the cluster, if the setting check_s
 * is not given. */
enum { COMPARE_DEFAULT_S = 10 };

/* ---- the target: the external system that the sink writes to ---- */

enum sink_phase { PHASE_CHANGES, PHASE_SNAPSHOT_BEGIN, PHASE_SNAPSHOT, PHASE_SNAPSHOT_END };

struct sink_batch {
    enum sink_phase phase;
    const struct feed_change *changes;
    size_t n;
    /* The change feed position to store at the target together with this batch. */
    char position[POSITION_MAX];
};

struct sink_target {
    const struct sink_settings *settings;
    const char *name;
    char password[PASSWORD_MAX]; /* password, or a webhook's signing secret */
    struct alloc heap;
    /* `arena` is reset when the target is closed, and `scratch` after each operation. */
    struct arena arena, scratch;
    struct sink_error error;
    void *connection;
    /* The change feed position that is stored at the target; "" if there is none. */
    char position[POSITION_MAX];
    /* True if the target cannot store the feed position. The sink's status key on the server then
     * holds it. */
    bool forgets;
    /* This cluster's ID and a colon, with which all of its feed positions start. */
    char cluster[CLUSTER_TEXT_MAX];
    bool read_only; /* for `sink verify`: the open and list operations change nothing */
    /* True if the sink must not search the target for lost data. Either the target is too large to
     * list, or data may be missing on purpose, as with Kafka's retention. */
    bool incomparable;
    /* True if the target may have lost data, and must be compared with the cluster at once. Set
     * after connecting, and when a table or topic turns out to be recreated or emptied. */
    bool replaced;
    /* Set by an operation that failed: the target asked for a pause of this length. */
    int64_t retry_after_ms;
    /* Set if the target rejected a batch as too large, and the batch size limit has been lowered.
     * The write can be retried with fewer changes. */
    bool shrunk;
    /* For PostgreSQL only:
     * - `has_configs`, `has_flags`: the table for configs, or for flags, exists.
     * - `definitions`: the table feature_flags has the column "definition".
     * - `verbatim`: that column returns text exactly as written.
     * - `tables`: a hash of the tables' OIDs and files. Recreating or truncating a table changes
     *   it. */
    bool has_configs, has_flags, definitions, verbatim;
    uint64_t tables;
    /* For Kafka: a lower bound on the data topic's end offset. If the actual end offset is smaller,
     * the topic was recreated. */
    int64_t offsets;
    /* Webhook only. `batch_bytes` is the current limit on a batch's size. `refused_bytes` is the
     * smallest size that the receiver has rejected with 413. */
    size_t batch_bytes, refused_bytes;
    /* When the sink last asked Redis's sentinels for the primary, or a webhook for its feed
     * position. */
    int64_t requested_ms;
    struct sink_batch batch; /* The input of the write and refresh operations. */
    /* The target's configs and flags, as returned by the list operation. */
    struct sink_entries content;
};

/* An operation on a sink's target. It blocks, and runs on a worker thread. After it fails, the only
 * operation called is `close`. */
typedef bool target_op(struct sink_target *t);
struct target_ops {
    /* Connects, checks that the target can hold the data, and reads the stored feed position. */
    target_op *open;
    /* Writes the batch and its feed position atomically. Writes nothing if the position stored at
     * the target is no longer the expected one. */
    target_op *write;
    /* The following operations may be NULL: */
    target_op *list;
    /* Returns the digest that the `list` operation will report for this change once it is written.
     * Required if `list` is set. */
    uint64_t (*digest)(struct sink_target *t, const struct feed_change *c);
    /* Returns how many of the batch's changes fit into one write: at least one, if it has any. */
    size_t (*fit)(struct sink_target *t);
    /* Called about once a second, to verify that the target still stores the expected feed
     * position. It must be cheap. */
    target_op *check;
    /* Rewrites the batch's entries before their TTL runs out, without notifying the target's
     * subscribers. */
    target_op *refresh;
    target_op *close; /* called only if there is a connection */
    /* The target's commits are slow, so several pages of a backlog are written in one batch. */
    bool large_batches;
    /* True if the target can drop or change a write without reporting an error, as an SQL trigger
     * or rule does. After the sink has repaired wrong entries in such a target, it reads them back
     * to verify the repair. */
    bool may_alter_writes;
};
extern const struct target_ops postgres_target, redis_target, kafka_target, webhook_target;

const struct target_ops *sink_target_get_ops(const struct sink_settings *settings);
void sink_target_init(struct sink_target *t, const struct sink_settings *settings,
                      const char *name);
void sink_target_free(struct sink_target *t);
/* Reads the password or signing secret from its file, if the settings name one. */
bool sink_target_read_password(struct sink_target *t);
/* True if e, an entry read from the target, has the change's version and value. e may be NULL. */
bool sink_entry_is_up_to_date(struct sink_target *t, const struct sink_entry *e,
                              const struct feed_change *c);
/* True if the target's entry `e` was written from the change `c`. Their versions must be equal, and
 * so must either their timestamps or their values. Requiring equal timestamps and equal values
 * would be too strict: a user may have edited the value, or an SQL trigger may have changed the
 * timestamp. */
bool sink_target_entry_matches_change(struct sink_target *t, const struct sink_entry *e,
                                      const struct feed_change *c);
/* True if the entry exists at the target and matches this sink's settings for what to copy. */
bool sink_entry_exists_and_is_in_scope(const struct sink_target *t, const struct sink_entry *e);
/* Returns the first entry, starting at e, that is present and selected by the sink's settings, or
 * NULL. */
struct sink_entry *sink_find_next_entry_in_scope(const struct sink_target *t, struct sink_entry *e);
/* Returns the first config or flag at the target that is not known to come from this cluster, or
 * NULL. Those outside the sink's configured scope are skipped. */
const struct sink_entry *sink_find_first_entry_of_unknown_origin(const struct sink_target *t);
/* Adds an entry to t->content for a message that was read back from Redis or Kafka. `c` identifies
 * the config or flag that the message is about. */
struct sink_entry *sink_record_existing_target_message(struct sink_target *t, struct feed_change *c,
                                                       struct span message);
uint64_t sink_hash_feed_change(struct sink_target *t, const struct feed_change *c);
void sink_copy_feed_position(char out[POSITION_MAX], struct span text);
/* Opens the buffer `out` and writes the start of a feed position, "CLUSTER:SCOPE:". SCOPE is a
 * checksum of the settings that select the data (prefix, environments, flags). Changing those
 * settings thus invalidates the stored position, and forces a full copy. */
void sink_format_feed_position_prefix(const struct sink_target *t, struct buf *out);
/* Records the error that the feed position stored at the target is not the expected one. Returns
 * false. */
bool sink_fail_with_feed_position_mismatch(struct sink_target *t);
/* Returns false and records an error if another cluster wrote the given feed position and the
 * "overwrite" setting is off. */
bool sink_target_check_owner(struct sink_target *t, const char *stored_feed_position);
/* Connects to the Redis server at a URL. `confman import` uses this function too. */
struct redis *redis_open_url(const struct sink_url *url, const char *password, const char *ca_file,
                             int64_t timeout_s, struct alloc *alloc, struct sink_error *error);

/* ---- the session with the confman server ---- */

struct sink_report {
    const char *state;
    char position[POSITION_MAX], error[SINK_WHY_MAX];
    /* The last revision written to the target; the server does not compact past it. */
    int64_t revision;
    int64_t changes, retries, snapshots, skipped;
    int64_t repaired; /* entries that were missing or wrong at the target, and were written again */
    /* Number of entries in the sink's scope that the target had and the cluster lacked, when they
     * were last compared. */
    int64_t extra;
    int64_t repairing; /* 1 from the first write of a repair until it is complete */
    /* 1 if the sink cannot or does not check the target periodically for lost data. */
    int64_t unchecked;
};

struct sink_session {
    struct options options;
    const struct sink_settings *settings;
    /* `shown` is the target's URL without credentials, for display. */
    const char *name, *runner, *shown;
    char *endpoints; /* Comma-separated server addresses; the first is tried next. */
    struct client *client;
    struct arena arena; /* reset for each request to the server */
    uint64_t cluster;
    int64_t revision; /* the cluster's revision at the last transaction */
    int64_t lease, renewed_ms;
    /* True while this process holds the lease that makes it the sink's only active runner. */
    bool holds;
    bool was_failing; /* true if the most recently read status report contains an error */
    struct sink_report report;
    /* If set, is called instead of sleeping before a retry, to renew the lease and to receive
     * signals. Returns false to abandon the request. */
    bool (*wait)(void *context, int64_t ms);
    void *context;
};

/* Returned instead of an exit status if the changes after the cursor have been compacted. */
enum { SESSION_COMPACTED = 100 };
void sink_session_init(struct sink_session *s, const struct options *o,
                       const struct sink_settings *settings, struct arena *arena);
void sink_session_free(struct sink_session *s);
/* Reads the sink's last status report without acquiring the lease. Sets *active if a runner holds
 * the lease and does not report an error. */
int sink_session_read_status(struct sink_session *s, bool *active);
/* Tries to become the one process that runs this sink, by attaching the sink's lock key to a new
 * lease. On success, reads the sink's last status report. */
int sink_session_acquire_lease(struct sink_session *s);
int sink_session_renew_lease(struct sink_session *s); /* renews the lease if a renewal is due */
int sink_session_publish_status_to_cluster(struct sink_session *s);
void sink_session_release_lease(struct sink_session *s);
/* Reads one page from the cluster. If `from` is NULL, the page has the changes after `cursor`.
 * Otherwise `from` is a page token, and the page is part of a full snapshot at the cursor's
 * revision (0 means the newest). */
int sink_session_read_feed_page(struct sink_session *s, const struct feed_cursor *cursor,
                                const struct span *from, struct arena *arena,
                                struct feed_page *out);
/* Reads one page of the names of configs and flags that were deleted after `cursor`. This works
 * even if the cursor's revision is compacted. Returns SESSION_COMPACTED if the deletions are
 * unknown: the cursor is not from this cluster's history. */
int sink_read_keys_deleted_since_cursor(struct sink_session *s, const struct feed_cursor *cursor,
                                        struct span from, struct arena *arena,
                                        struct feed_page *out);

int sink_run(const struct options *o, const struct sink_settings *settings, struct arena *arena);
int sink_verify_target_matches_cluster(const struct options *o,
                                       const struct sink_settings *settings, struct arena *arena);
