/* catalog_int: internal declarations shared by the files of this folder. */
#pragma once
#include "core/catalog/catalog.h"
#include "base/map.h"
#include "base/vec.h"

/* Converts a name to lower case and percent-encodes it, for use in a store key. Returns the length.
 * `out` must hold 3 * name.len bytes. */
size_t catalog_escape_name_into(struct span name, uint8_t *out);

/* The three keys of an instance. CATALOG_KEY_KINDS is their number; catalog_classify_key returns it
 * for any other key. */
enum catalog_key_kind {
    CATALOG_KEY_RECORD,
    CATALOG_KEY_HEALTH,
    CATALOG_KEY_MAINTENANCE,
    CATALOG_KEY_KINDS
};
extern const char *const catalog_prefixes[CATALOG_KEY_KINDS];
enum catalog_key_kind catalog_classify_key(struct span key, struct catalog_key_parts *out);

/* The start of the stored JSON of a registry value that was accepted without a quorum and committed
 * later. "late_ms" is the time from the client's request to the commit. */
#define CATALOG_LATE "{\"late_ms\":"
/* Like CATALOG_LATE, but for a value that was written by a provisional edit of a health check. The
 * field also holds the commit delay. It has a different name, so that conflict resolution does not
 * mistake the check edit for a newer registration. */
#define CATALOG_CHECK_LATE "{\"check_late_ms\":"
#define CATALOG_AGE_MS_MAX (INT64_C(1) << 48)
/* Returns the commit delay of a value that was accepted without a quorum: the time from the
 * client's request to the commit. The delay is stored in the value's first JSON field, "late_ms" or
 * "check_late_ms". Returns 0 if the value has neither. Sets *rest to the remaining fields and the
 * closing brace. */
int64_t catalog_parse_commit_delay_ms(struct span value, struct span *rest);
/* Compares two values, ignoring "late_ms" and "check_late_ms" in the stored one. */
bool catalog_equal_ignoring_delay(struct span stored, struct span value);

/* The instance-wide fields of a health record. */
struct catalog_health {
    int64_t alive; /* store revision when the instance was last known to be alive; 0 if unknown */
    bool hidden;
    const struct catalog_past_status *changes; /* past statuses, oldest first */
    size_t n_changes;
};

/* ---- status.c: applying probe results to a check; now_ms is wall clock time ---- */

/* Changes the check's status and appends the old status to the history. */
void catalog_change_check_status(struct catalog_check *c, struct catalog_health *h,
                                 enum catalog_status status, struct span output, int64_t now_ms,
                                 struct arena *arena);
void catalog_apply_probe_result(struct catalog_check *c, struct catalog_health *h,
                                const struct catalog_probe_result *r, int64_t now_ms,
                                struct arena *arena);
/* True if the check's next result must be stored even if it equals the current status. */
bool catalog_must_store_next_probe_result(const struct catalog_check *c);

/* Parses a health record and copies its results into the matching checks of r. */
void catalog_decode_health(struct span value, struct arena *arena, struct catalog_record *r,
                           struct catalog_health *out);
void catalog_encode_health(const struct catalog_record *r, const struct catalog_health *h,
                           struct buf *out);
bool catalog_is_tombstone(struct span value);
/* The value stored when maintenance ends. The key is not deleted, so that it keeps a revision. */
#define CATALOG_NOT_MAINTAINED "{\"on\":false}"
void catalog_encode_maintenance_mode_json(struct span reason, struct buf *out);
/* True if the value turns maintenance on. reason may be NULL. */
bool catalog_decode_maintenance(struct span value, struct arena *arena, struct span *reason);

/* ---- the index ---- */

/* True if keys store this byte without a %XX escape. */
bool catalog_name_byte_needs_no_escaping(uint8_t c);

static inline const struct catalog_agent *catalog_agent_of_spelling(const struct tree_node *node)
{
    return (const void *)((const char *)node - offsetof(struct catalog_agent, spelling));
}

static inline const struct catalog_service *catalog_service_of_ending(const struct tree_node *node)
{
    return (const void *)((const char *)node - offsetof(struct catalog_service, ending));
}

struct catalog_ns {
    struct tree_node node;
    struct span name;
    struct tree services, agents, labels;
    struct tree spellings; /* the hosts that have a node name, sorted by that name in lower case */
    struct tree dotted;    /* the services with a dot in their name, sorted by the reversed name */
    /* The highest revision of any instance's key in this namespace, or `floor` if that is
     * higher. */
    int64_t newest;
    /* The revision at which an instance was last deregistered or hidden. A query for a service
     * without visible instances reports this revision. */
    int64_t missing;
    int64_t floor;        /* lowest revision that queries report; see CATALOG_FLOOR_SUFFIX */
    int64_t list;         /* revision of the key that holds the service list hash */
    uint64_t stored_hash; /* the hash of the service list as last written to the store */
    uint64_t listed;      /* the hash of the service list as computed from the index */
    int64_t buried;       /* revision of the newest tombstone */
    int64_t changed[CATALOG_PARTS]; /* the revision at which each part last changed */
    int64_t host_removed;           /* the revision at which a host last left the index */
    int64_t untracked;              /* any part or host may have changed up to this revision */
    /* The index of this namespace's entry in catalog.touched, the list of blocking queries to wake.
     * It may be out of date, so check the entry before using it. */
    size_t touched_at;
};

/* The record of a deregistered instance. Tombstones are ordered by revision. */
struct catalog_tombstone {
    struct tree_node node;
    const struct kv_version *record;
    struct catalog_ns *ns;
    struct catalog_service *service; /* NULL for an agent's own record */
    uint64_t id_hash; /* this tombstone's key in the catalog's map `last_tombstones` */
};

struct catalog_member_node { /* a cluster member and its agent */
    struct catalog_member member;
    struct catalog_agent *agent; /* NULL if another member has the same address */
};

struct catalog_heap { /* min-heap by due time */
    VEC(struct catalog_check_timer *) v;
};

struct catalog_overlay_entry {
    struct tree_node node;
    /* The next entry in the list of one service instance's uncommitted values. */
    struct catalog_overlay_entry *next;
    struct kv_version *version; /* an empty value means that the key is deleted */
    int64_t late_ms;
    /* `growth` is the number of keys and bytes that committing this value would add to the store.
     * subtree_growth is the sum of `growth` over this node's subtree. */
    struct limit_usage growth, subtree_growth;
};

struct catalog_overlay {
    struct tree shadows;
    struct map marks, floors;
    /* Uncommitted values that have been replaced. They are freed only once the catalog's index no
     * longer points at them. */
    VEC(struct kv_version *) retired;
    /* For each key, the last uncommitted value that was replaced, merged or dropped. It is kept so
     * that catalog_visit_provisional_value_history can still report the change. */
    struct tree history;
    size_t history_bytes;
    uint64_t index; /* the highest blocking-query index given to an uncommitted change */
    uint8_t place;
};

struct catalog {
    struct catalog_overlay overlay;
    struct alloc *alloc;
    /* The current and the previous list of members that run probes. */
    struct catalog_probers probers, before;
    uint64_t self;   /* this member's ID */
    int64_t wall_ms; /* offset from now_ms to Unix time */
    uint64_t member_changes;
    struct catalog_member_node *members;
    size_t n_members;
    struct tree namespaces, tombstones;
    /* Maps the hash of a namespace, agent and ID to its newest tombstone. */
    struct map last_tombstones;
    struct catalog_heap dues[2]; /* [0]: TTL timers; [1]: probe timers */
    /* now_ms is the current monotonic time, as set by the caller. floor_ms is the time at which the
     * TTL starts for a check that has never had a heartbeat. */
    int64_t now_ms, floor_ms;
    int64_t expiring_ms; /* when this member began to expire checks as the leader */
    /* A rate limit, for the whole cluster, on the writes that change only a check's output. It is a
     * token bucket, stored as the time at which the bucket will be full again. */
    int64_t output_ms;
    /* The secondary index of checks and addresses. It maps a hash to a linked list of struct
     * catalog_named. */
    struct map named;
    struct map addressed; /* maps an instance's pointer to its entry in the address index */
    /* Services that have changed since the hash of each namespace's service list was last
     * computed. */
    VEC(struct catalog_service *) stale;
    /* Sequence number of the current scan of a service's tags. A scan marks each shared tag set
     * with this number, so that it visits the set only once. */
    uint64_t looks;
    struct catalog_tags **tags; /* hash table of shared tag sets */
    size_t n_tags, cap_tags;
    size_t n_instances;
    VEC(struct catalog_invalidated_query) touched;
    VEC(struct catalog_key_parts) touched_hosts;
    /* Holds the namespace and service names of the blocking queries to wake (`touched`). */
    struct arena touched_names;
    struct arena spare; /* scratch memory for parsing one record */
    /* Sequence number of the current batch of store changes. It is incremented whenever the list of
     * blocking queries to wake (`touched`) is cleared. */
    uint64_t turn;
    struct buf at; /* the next key to scan during a rebuild */
    bool ready, replays;
};

/* catalog.c */
void catalog_reload_instance_from_store(struct catalog *c, const struct kv *kv,
                                        const struct catalog_key_parts *p);
struct catalog_agent *catalog_find_or_add_agent(struct catalog *c, struct catalog_ns *ns,
                                                struct span address_or_name);
/* Frees the agent if it has no instance and no record of its own, and is not a cluster member. */
void catalog_free_agent_if_unused(struct catalog *c, struct catalog_agent *a);
struct catalog_ns *catalog_find_or_add_namespace(struct catalog *c, struct span name);
struct catalog_service *catalog_find_or_add_service(struct catalog *c, struct catalog_ns *ns,
                                                    struct span escaped_name);
void catalog_free_service_if_unused(struct catalog *c, struct catalog_service *s);
void catalog_instance_remove(struct catalog *c, struct catalog_instance *i);
/* Returns the key of the newest tombstone of this instance ID under any service, or an empty span.
 * Only meaningful while no instance with that ID is registered. */
struct span catalog_find_newest_tombstone_key(const struct catalog *c,
                                              const struct catalog_key_parts *p);

/* changed.c */
/* What one instance and its host contribute to the parts of their namespace. */
struct catalog_footprint {
    unsigned statuses; /* a bit for each status that one of the instance's checks has */
    bool registered, host_listed;
    int64_t host_revision; /* of the host's own record; 0 if it has none */
};
struct catalog_footprint catalog_footprint_of(const struct catalog *c,
                                              const struct catalog_key_parts *p);
/* Records that the instance, which had the footprint `before`, has changed at `revision`. */
void catalog_track_change(struct catalog *c, const struct catalog_key_parts *p,
                          struct catalog_footprint before, int64_t revision);

/* labels.c */
extern const struct tree_type catalog_label_order;
/* Gives the host the labels that come from `i`, whose record is `r`. */
void catalog_add_labels(struct catalog *c, const struct catalog_instance *i,
                        const struct catalog_record *r);
/* Takes them away again. Call it before the instance changes. */
void catalog_remove_labels(struct catalog *c, const struct catalog_instance *i);
void catalog_free_labels(struct catalog *c, struct catalog_ns *ns);

/* overlay.c */
enum { CATALOG_INDEX_SHIFT = 8 }; /* see catalog_blocking_query_index */
void catalog_overlay_open(struct catalog *c);
void catalog_overlay_close(struct catalog *c);
/* A namespace can have a key with an empty value at CATALOG_LISTS + namespace + "/floor". That
 * key's revision is a lower limit: queries on the namespace's services and nodes never report a
 * lower revision. */
#define CATALOG_FLOOR_SUFFIX "/floor"
/* Returns the revision that queries on the service report. The name must already be escaped. */
int64_t catalog_escaped_service_revision(const struct catalog_ns *ns, struct span escaped_name);
void catalog_add_service_list_hash_to_txn(const struct catalog_ns *ns, uint64_t hash,
                                          struct txn *out);
const struct kv_version *catalog_get_key_from_overlay_or_store(const struct catalog *c,
                                                               const struct kv *kv,
                                                               struct span key);
/* Makes the catalog use an uncommitted value for the key instead of the committed one. Returns the
 * overlay entry that holds the value, and adds it to *list if it is new. The index does not change
 * until catalog_reindex_uncommitted_values is called. */
struct catalog_overlay_entry *catalog_overlay_put_uncommitted_value(
    struct catalog *c, const struct catalog_write_context *context,
    struct catalog_overlay_entry **list, struct span key, struct span value);
void catalog_reindex_uncommitted_values(struct catalog *c, const struct kv *kv,
                                        const struct catalog_overlay_entry *list);
/* Removes the uncommitted values in *list from the overlay. Pass NULL for `kv` if the catalog is
 * empty or about to be closed. */
void catalog_clear_overlay(struct catalog *c, const struct kv *kv,
                           struct catalog_overlay_entry **list);

/* Sets the address of a host that is identified by a node name. r is the host's own record, or NULL
 * if it has none. */
void catalog_agent_set_address(struct catalog_agent *a, const struct catalog_record *r);

/* Extends a registration's transaction so that it also puts the instance in maintenance mode. If
 * the instance is already in that mode, `reason` does not replace the stored reason. */
enum err catalog_enable_maintenance_mode_in_txn(const struct catalog_write_context *context,
                                                struct span service, struct span id,
                                                struct span reason, struct txn *t) MUST_CHECK;

/* Adds the instance's checks to the index by agent and check ID. A check with the default ID
 * "service:ID" or "service:ID:N" needs no entry, because that ID already names its instance. */
void catalog_add_health_checks_to_index(struct catalog *c, struct catalog_instance *i,
                                        const struct catalog_record *r);
void catalog_unindex_checks(struct catalog *c, struct catalog_instance *i);
/* True if another instance with the same address and port was created after the revision. */
bool catalog_address_is_reused(const struct catalog *c, const struct catalog_instance *i,
                               int64_t revision);
void catalog_free_check_and_address_indexes(struct catalog *c);
void catalog_set_instance_address(struct catalog *c, struct catalog_instance *i,
                                  const struct catalog_address *address);

/* query.c */
/* Parses a node name that encodes an address, such as "ip-10-0-0-5". */
bool catalog_address_from_node_name(struct span name, struct catalog_address *out);
/* Returns NULL if the namespace is unknown. */
const struct catalog_ns *catalog_find_namespace(const struct catalog *c, struct span name);
/* Finds an agent by its address, or returns NULL. `escaped_ns` is the agent's namespace, escaped as
 * it is in store keys. */
const struct catalog_agent *catalog_find_agent_in_escaped_ns(const struct catalog *c,
                                                             struct span escaped_ns,
                                                             struct span address);
/* Sets *out to the agent's instances with this ID and returns their count. Concurrent writes can
 * leave the same ID under several services. */
size_t catalog_find_instances_by_id(const struct catalog_agent *a, struct span id,
                                    const struct catalog_instance *const **out);

/* ---- expire.c ---- */
/* Computes the instance's earliest_expiry_ms. `r` is the instance's decoded record, including its
 * check results. */
int64_t catalog_instance_earliest_expiry_ms(const struct catalog_instance *i,
                                            const struct catalog_record *r);
/* This hash must be identical in every build, because it is stored and members must agree on it. */
uint64_t catalog_stable_hash(struct span s, uint64_t seed);
void catalog_invalidate_service_list_hash(struct catalog *c, struct catalog_service *s);
/* Removes a service that is about to be freed from the service list hash. */
void catalog_remove_from_service_list_hash(struct catalog *c, struct catalog_service *s);
uint64_t catalog_decode_service_list_hash(struct span value);

/* heartbeat.c */
void catalog_set_check_timers(struct catalog *c, struct catalog_instance *i,
                              const struct catalog_record *r, bool just_written);
void catalog_free_check_timers(struct catalog *c, struct catalog_instance *i);

/* probers.c */
void catalog_reload_prober_list(struct catalog *c, const struct kv *kv);

/* members.c */
/* Adds the cluster members to an index that was just emptied. */
void catalog_reindex_cluster_members(struct catalog *c);
/* Adds a cluster member's built-in "consul" instance to its agent, unless a client has registered
 * an instance with the same service name and ID there. */
void catalog_add_builtin_consul_service(struct catalog *c, struct catalog_agent *a);
void catalog_free_cluster_members(struct catalog *c);
/* Marks the blocking queries on this host and its services to be woken, without increasing any
 * revision. */
void catalog_wake_agent_queries(struct catalog *c, const struct catalog_agent *a);

/* list.c */
/* Allocates an instance that is not yet in any list. */
struct catalog_instance *catalog_instance_new(struct catalog *c, struct catalog_agent *a,
                                              struct catalog_service *s, struct span id);
int catalog_compare_by_agent(const struct catalog_instance *a, const struct catalog_instance *b);
int catalog_compare_by_id(const struct catalog_instance *a, const struct catalog_instance *b);
int catalog_compare_by_id_and_agent(const struct catalog_instance *a,
                                    const struct catalog_instance *b);
/* True if the visible instance `i` has the same tags as the previous or next instance of its
 * service. If so, adding or removing `i` cannot change the service's set of tags, and the service
 * list hash need not be recomputed. */
bool catalog_has_neighbors_tags(const struct catalog_instance *i);
typedef int catalog_order(const struct catalog_instance *a, const struct catalog_instance *b);
void catalog_list_add(struct catalog_list *l, struct alloc *alloc, struct catalog_instance *i,
                      catalog_order *order);
void catalog_list_remove(struct catalog_list *l, struct alloc *alloc, struct catalog_instance *i,
                         catalog_order *order);
void catalog_list_close(struct catalog_list *l, struct alloc *alloc);
struct catalog_tags *catalog_intern_tags(struct catalog *c, const struct span *tags, size_t n);
void catalog_tags_release(struct catalog *c, const struct catalog_tags *tags);
void catalog_tags_close(struct catalog *c);

/* Returns the check with this ID, or NULL. */
struct catalog_check *catalog_record_find_check(const struct catalog_record *r, struct span id);
/* Finds up to `max` other instances on the host of `i` that have this check ID, and returns their
 * number. */
size_t catalog_find_check_id_users(const struct catalog *c, const struct catalog_instance *i,
                                   struct span check, const struct catalog_instance **out,
                                   size_t max, struct arena *arena);
