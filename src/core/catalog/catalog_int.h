/* catalog_int: the inside of the catalog, shared by the files of this folder alone. */
#pragma once
#include "core/catalog/catalog.h"
#include "base/map.h"
#include "base/vec.h"

/* Appends a name as it stands in keys; out has room for three times as many bytes. */
size_t catalog_escape(struct span name, uint8_t *out);

/* The three keys of an instance. */
enum catalog_key_kind {
    CATALOG_KEY_RECORD,
    CATALOG_KEY_HEALTH,
    CATALOG_KEY_MAINTENANCE,
    CATALOG_KEY_KINDS /* none of them */
};
extern const char *const catalog_prefixes[CATALOG_KEY_KINDS];
enum catalog_key_kind catalog_key_kind(struct span key, struct catalog_place *out);

/* A merged value begins with how long before its commit the client said it. */
#define CATALOG_LATE "{\"late_ms\":"
#define CATALOG_AGE_MS_MAX (INT64_C(1) << 48)
/* 0: it was not late. *rest: the other members and the closing brace. */
int64_t catalog_late_ms(struct span value, struct span *rest);
bool catalog_says(struct span stored, struct span value); /* equal but for late_ms */

/* What a health record says of the checks of its instance. */
struct catalog_health {
    int64_t alive; /* revision at the last sign of life; 0: it was not told */
    bool hidden;
    const struct catalog_change *changes; /* the newest last */
    size_t n_changes;
};

/* judge.c: how a result changes a check. now_ms: wall clock. */

/* Another status, from now on; the old one is remembered. */
void catalog_turn(struct catalog_check *c, struct catalog_health *h, enum catalog_status status,
                  struct span output, int64_t now_ms, struct arena *arena);
void catalog_judge(struct catalog_check *c, struct catalog_health *h,
                   const struct catalog_result *r, int64_t now_ms, struct arena *arena);
/* Whether the next result counts though it be the same as the status. */
bool catalog_is_open(const struct catalog_check *c);

/* Puts what was found into the checks that it names. */
void catalog_health_read(struct span value, struct arena *arena, struct catalog_record *r,
                         struct catalog_health *out);
void catalog_health_write(const struct catalog_record *r, const struct catalog_health *h,
                          struct buf *out);
#define CATALOG_GONE "{\"gone\":true}" /* a tombstone */
bool catalog_gone(struct span value);
#define CATALOG_NOT_MAINTAINED "{\"on\":false}" /* its revision stays */
void catalog_maintenance_write(struct span reason, struct buf *out);
/* Whether it is in maintenance; reason may be NULL. */
bool catalog_maintenance_read(struct span value, struct arena *arena, struct span *reason);

/* ---- the index ---- */

struct catalog_ns {
    struct tree_node node;
    struct span name;
    struct tree services, agents;
    int64_t newest;  /* revision of any key of an instance */
    int64_t missing; /* of the newest tombstone or hidden instance */
    int64_t list;    /* of the hash of the list of services, */
    uint64_t told;   /* which it is, */
    uint64_t listed; /* and should be */
    int64_t buried;  /* of the newest tombstone */
};

/* The record of what was deregistered, in order of revision. */
struct catalog_tombstone {
    struct tree_node node;
    const struct kv_version *record;
    struct catalog_ns *ns;
    struct catalog_service *service; /* NULL: of an agent itself */
};

struct catalog_known { /* a member, with its node */
    struct catalog_member member;
    struct catalog_agent *agent; /* NULL: another member has the same address */
};

struct catalog_heap { /* the first is due first */
    VEC(struct catalog_ttl *) v;
};

struct catalog_shadow {
    struct tree_node node;
    struct catalog_shadow *next; /* of the same owner */
    struct kv_version *version;  /* with an empty value: the key is deleted */
    int64_t late_ms;
};

struct catalog_overlay {
    struct tree shadows;
    struct map marks;
    VEC(struct kv_version *) retired; /* the index may still point at them */
    uint64_t changes;
    uint8_t place;
};

struct catalog {
    struct catalog_overlay overlay;
    struct alloc *alloc;
    struct catalog_probers probers, before; /* before: the assignment before it */
    uint64_t self;                          /* this member */
    int64_t wall_ms;                        /* to be added to now_ms */
    struct catalog_known *members;
    size_t n_members;
    struct tree namespaces, tombstones;
    struct catalog_heap dues[2];         /* heartbeats; what members ask */
    int64_t now_ms, floor_ms;            /* see catalog_clock, catalog_heard_unknown */
    struct map named;                    /* struct catalog_named, by hash */
    VEC(struct catalog_service *) stale; /* changed since the last hash of lists */
    uint64_t looks;                      /* at the tags of a service */
    struct catalog_tags **tags;          /* by hash */
    size_t n_tags, cap_tags;
    VEC(struct catalog_touch) touched;
    struct arena told;  /* names in touched */
    struct arena spare; /* of one look at a record */
    uint64_t turn;      /* of catalog_changed */
    struct buf at;      /* rebuilding: the next key to look at */
    bool ready, replays;
};

/* catalog.c */
void catalog_refresh(struct catalog *c, const struct kv *kv, const struct catalog_place *p);
struct catalog_agent *catalog_agent_get(struct catalog *c, struct catalog_ns *ns, struct span text);
void catalog_agent_drop(struct catalog *c, struct catalog_agent *a); /* unless it has something */
struct catalog_ns *catalog_ns_get(struct catalog *c, struct span name);
struct catalog_service *catalog_service_get(struct catalog *c, struct catalog_ns *ns,
                                            struct span key);
void catalog_service_drop(struct catalog *c, struct catalog_service *s); /* likewise */
void catalog_instance_remove(struct catalog *c, struct catalog_instance *i);

/* overlay.c */
void catalog_overlay_open(struct catalog *c);
void catalog_overlay_close(struct catalog *c);
const struct kv_version *catalog_get(const struct catalog *c, const struct kv *kv, struct span key);
/* Adds to the owner's list. The index follows with catalog_shadows_show. */
struct catalog_shadow *catalog_shadow_set(struct catalog *c, const struct catalog_scope *x,
                                          struct catalog_shadow **list, struct span key,
                                          struct span value);
void catalog_shadows_show(struct catalog *c, const struct kv *kv,
                          const struct catalog_shadow *list);
/* kv NULL: the index is empty, or about to be closed. */
void catalog_shadows_drop(struct catalog *c, const struct kv *kv, struct catalog_shadow **list);

/* nodes.c: what its own record says; NULL: it has none */
void catalog_agent_told(struct catalog_agent *a, const struct catalog_record *r);

/* plan.c: an output as it is kept: cut where it is too long */
struct span catalog_output(const struct catalog_scope *x, struct span output);

/* named.c: checks that are not called after their instance, by agent and ID */
void catalog_named_add(struct catalog *c, struct catalog_instance *i,
                       const struct catalog_record *r);
void catalog_named_remove(struct catalog *c, struct catalog_instance *i);
/* Whether another instance was created at its address and port after that revision. */
bool catalog_has_successor(const struct catalog *c, const struct catalog_instance *i,
                           int64_t revision);
void catalog_named_close(struct catalog *c);
void catalog_address_set(struct catalog *c, struct catalog_instance *i,
                         const struct catalog_address *address);

/* ask.c */
bool catalog_node_address(struct span name, struct catalog_address *out); /* of "ip-10-0-0-5" */
const struct catalog_ns *catalog_ns_named(const struct catalog *c, struct span name); /* or NULL */
/* ns as it stands in keys */
const struct catalog_agent *catalog_agent_in(const struct catalog *c, struct span ns,
                                             struct span address);
/* All of an agent that have this ID: under several services, if writes met */
size_t catalog_instances(const struct catalog_agent *a, struct span id,
                         const struct catalog_instance *const **out);

/* retire.c */
/* The same in every build: it is stored, and members have to agree on it. */
uint64_t catalog_hash(struct span s, uint64_t hash);
void catalog_list_stale(struct catalog *c, struct catalog_service *s);
void catalog_list_forget(struct catalog *c, struct catalog_service *s); /* it goes */
uint64_t catalog_list_told(struct span value);

/* heartbeat.c */
void catalog_ttls_set(struct catalog *c, struct catalog_instance *i, const struct catalog_record *r,
                      bool heard);
void catalog_ttls_drop(struct catalog *c, struct catalog_instance *i);

/* probers.c */
void catalog_probers_changed(struct catalog *c, const struct kv *kv);

/* members.c */
void catalog_members_place(struct catalog *c); /* into an index that was emptied */
/* Adds the member's built-in instance to its agent, unless a registered one has taken its place. */
void catalog_member_instance_add(struct catalog *c, struct catalog_agent *a);
void catalog_members_close(struct catalog *c);

/* list.c */
int catalog_by_agent(const struct catalog_instance *a, const struct catalog_instance *b);
int catalog_by_id(const struct catalog_instance *a, const struct catalog_instance *b);
typedef int catalog_order(const struct catalog_instance *a, const struct catalog_instance *b);
void catalog_list_add(struct catalog_list *l, struct alloc *alloc, struct catalog_instance *i,
                      catalog_order *order);
void catalog_list_remove(struct catalog_list *l, struct alloc *alloc, struct catalog_instance *i,
                         catalog_order *order);
void catalog_list_close(struct catalog_list *l, struct alloc *alloc);
struct catalog_tags *catalog_tags_get(struct catalog *c, const struct span *tags, size_t n);
void catalog_tags_put(struct catalog *c, const struct catalog_tags *tags);
void catalog_tags_close(struct catalog *c);
