/* resolved_snapshot: what subscribers have of their resolved configs, and which of those configs a
 * write may have changed.
 *
 * A snapshot has the names and hashes of configs, but not their values. Subscribers with the same
 * configs share it, whatever their users and waves. A write touches the config that it names and
 * those that have looked up its key. Each touch raises the snapshot's clock, and a subscriber
 * rereads only the configs that were touched after the time that it has. */
#pragma once
#include "base/tree.h"
#include "node/streams/resolved_read.h"
#include "node/streams/ring.h"

struct snapshot_name {
    struct tree_node node;
    struct span text;
};

/* A config that the snapshot has or once had, or whose name was touched. */
struct snapshot_config {
    struct snapshot_name name;
    struct ring log; /* link in snapshot.log, once the config is touched */
    uint64_t touched;
    /* The config's last two hashes, newest first, and the times since which they hold. A hash is 0
     * if the config is absent. */
    uint64_t hash[2], since[2];
    struct resolved_sum sum;
    struct snapshot_edge *edges; /* one for each key that the config has looked up */
    size_t n_edges;
};

struct snapshot {
    struct snapshots *all;
    struct ring link; /* in snapshots.current; alone if the snapshot is outdated */
    struct ring subscribers;
    size_t holders;
    struct arena arena;
    struct delivery_scope scope; /* A copy of the scope's fields `kind`, `text` and `levels`. */
    uint64_t scope_hash;
    struct tree configs, keys;
    size_t n_names;
    struct resolved_sum sum;
    struct ring log;  /* the touched configs, oldest first */
    uint64_t clock;   /* the time of the last touch */
    uint64_t settled; /* the configs and `sum` are those of this time */
    uint64_t context; /* snapshots.context when the configs with references were last touched */
    /* The users and waves that are known to get these configs at this time, by their hashes. */
    struct map readers;
    struct watcher *watchers[PUSH_RANGES_MAX + 2];
    size_t n_watchers;
    int64_t expires_ms; /* when the snapshot becomes outdated even without a write; 0 for never */
};

struct snapshots {
    struct node *node;
    struct watch_hub *hub;
    struct ring current;
    struct map by_content; /* the settled snapshots */
    /* Counts the changes that may affect references without writing a key that they look up. */
    uint64_t context;
    void (*wake)(struct snapshot *s); /* must not free a snapshot */
};

/* Configs of one snapshot, sorted by name. */
struct snapshot_selection {
    VEC(struct snapshot_config *) configs;
    VEC(struct span) names;
};

void snapshots_open(struct snapshots *all, struct node *n, void (*wake)(struct snapshot *s));
void snapshots_close(struct snapshots *all);
/* Finds or creates the snapshot of a full read, and holds it. One for a long poll lists no configs,
 * and only wakes its subscribers. */
struct snapshot *snapshot_of(struct snapshots *all, const struct resolved_view_reader *r,
                             const struct delivery_scope *scope, bool for_poll);
/* Returns a settled snapshot with this digest, or NULL. */
struct snapshot *snapshot_find(struct snapshots *all, const struct delivery_scope *scope,
                               uint64_t digest);
struct snapshot *snapshot_hold(struct snapshot *s); /* s may be NULL */
void snapshot_release(struct snapshot *s);          /* s may be NULL */
/* False if the snapshot follows no writes any more, so that its subscribers need a full read. */
bool snapshot_is_current(const struct snapshot *s);

/* Touches the configs with references if their context has changed. Call it before a selection. */
void snapshot_follow_context(struct snapshot *s);
/* As a time, this selects the configs with references. Only they can differ between users. */
#define SNAPSHOT_REFERENCES UINT64_MAX
/* As a time, this selects all configs. */
#define SNAPSHOT_ALL (UINT64_MAX - 1)
/* Selects the configs that were touched after the time. */
void snapshot_select(const struct snapshot *s, uint64_t time, struct snapshot_selection *out);
void snapshot_selection_close(struct snapshot_selection *selection, struct alloc *alloc);
/* Takes a read of the selected configs, and holds and returns the snapshot that results. Returns
 * NULL if that takes a full read, because the reader has parted from the other subscribers or has
 * exceeded a limit. */
struct snapshot *snapshot_advance(struct snapshot *s, const struct snapshot_selection *selection,
                                  const struct resolved_view_reader *r);
/* True if the config is known to have had this hash at that time. */
bool snapshot_config_had(const struct snapshot_config *c, uint64_t time, uint64_t hash);
/* False if the configs are sure to use no secret that was written after the revision. */
bool snapshot_may_have_newer_secret(const struct snapshot *s, int64_t revision);

void snapshots_on_changes(struct snapshots *all, const struct kv_change *changes, size_t count);
/* Touches the keys of these rollouts. */
void snapshots_on_rollouts(struct snapshots *all, const struct rollout_set *set);
void snapshots_on_permissions_changed(struct snapshots *all);
/* Outdates the snapshots whose time is up, or all of them. */
void snapshots_expire(struct snapshots *all, bool every);
