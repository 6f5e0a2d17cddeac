/* notify: the targets of notifications, and how far each has been served.
 *
 * A target is the key "confman/target/PROJECT/NAME", where PROJECT is empty for the cluster's. It
 * is created and deleted, but never changed. All regions share it.
 *
 * Each region sends the events of its own writes, so its progress is local. A target's *position*
 * is the revision up to which it needs no more history. The key "confman/notified/all" has the
 * position of all targets that are not behind, so that passing over writes that concern nobody
 * takes one key. "confman/notified/PROJECT/NAME" has the progress of one target. Pure and
 * deterministic. */
#pragma once
#include "core/event/event.h"
#include "core/project/project.h"
#include "core/sink/sink.h"

enum {
    NOTIFY_TARGETS_MAX = 10, /* of each project, and of the cluster */
    NOTIFY_NAME_MAX = 40,
    NOTIFY_FILTER_MAX = 64, /* items in `environments`, and in `events` */
    NOTIFY_ERROR_MAX = 200,
    NOTIFY_HTTPS_PORT = 443,
};

#define NOTIFY_POSITION_KEY "confman/notified/all"
#define NOTIFY_DEFAULT_EVENTS "default"

/* ---- target.c ---- */

struct notify_target {
    struct span project, name;
    struct span kind, host;
    struct project_names environments, events; /* Empty lists mean all, and the default. */
    struct span sealed;                        /* the URL and the signing key, encrypted */
    struct span created_by;
    int64_t created_ms; /* Its progress repeats this, so that a later namesake inherits nothing. */
};

bool notify_name_is_valid(struct span name);
/* With an empty name, this is the prefix of the project's targets. */
struct span notify_target_key(struct span project, struct span name, struct arena *arena);
bool notify_has_target(const struct kv *kv, struct span project, struct arena *arena);
void notify_target_write(const struct notify_target *t, struct buf *out);
/* Reads the list of texts `v`, which may be NULL. Returns false if it is anything else. */
bool notify_read_filter(const struct jdoc *v, struct arena *arena, struct project_names *out);
/* Returns false if the record is NULL or malformed. *out points only into the arena. */
bool notify_target_read(const struct kv_version *record, struct arena *arena,
                        struct notify_target *out);
/* True if the item of `events` names a kind of event that targets can get. */
bool notify_event_name_is_valid(struct span name);
/* Applies the target's filters. What it may see is decided by event_show_to_project. */
bool notify_target_wants(const struct notify_target *t, const struct event *e);

struct notify_host {
    struct span name; /* in lower case */
    uint16_t port;
    bool is_vendors;
};
/* True if an item of the comma-separated list, the setting notify-allow, permits the host. An item
 * without a port means that of HTTPS, so that it opens no mail server on the same host. */
bool notify_host_is_allowed(struct span list, const struct notify_host *host);
/* Returns the first malformed item of such a list, or an empty span. */
struct span notify_find_bad_host(struct span list);

/* ---- progress.c ---- */

struct notify_progress {
    int64_t position;
    int64_t waiting; /* events; if there are any, the target is behind */
    int64_t success_ms, failure_ms, loss_ms;
    int64_t lost; /* events that were given up; compacted ones cannot be counted */
    bool tell;    /* The next message tells of the loss. */
    bool failing;
    char error[NOTIFY_ERROR_MAX]; /* of the last failure */
};

struct notify_status {
    struct notify_target target;
    struct notify_progress progress; /* Its position allows for that of all targets. */
};
struct notify_statuses {
    struct notify_status *items;
    size_t n;
};

struct span notify_progress_key(const struct notify_target *t, struct arena *arena);
void notify_progress_write(const struct notify_target *t, const struct notify_progress *p,
                           struct buf *out);
/* Returns the position of the targets that are not behind, or 0 if none is stored. */
int64_t notify_common_position(const struct kv *kv);
bool notify_status_read(const struct kv *kv, const struct kv_version *record, struct arena *arena,
                        struct notify_status *out);
/* Returns the records below a prefix of the targets or of their progress, in the order of keys. */
struct kv_range_result notify_list_records(const struct kv *kv, struct span prefix,
                                           struct arena *arena);
struct notify_statuses notify_list(const struct kv *kv, struct span prefix, struct arena *arena);
/* Returns the highest revision that may be compacted, or INT64_MAX if no target holds compaction
 * back. Targets that lag by more than the limits are ignored. */
int64_t notify_max_compactable_revision(const struct kv *kv, const struct sink_lag_limits *limits,
                                        int64_t now_ms, struct arena *arena);
