/* event_int: what the files of core/event share. */
#pragma once
#include "core/event/event.h"

struct jdoc;

/* One write that is being turned into events. */
struct event_write {
    const struct kv *kv;
    struct arena *arena;
    const struct kv_version *now;
    const struct kv_version *before; /* NULL if the key did not exist, or that is not known */
    struct span rest;                /* the key without its reserved prefix */
    /* What the write itself says. For an object's key, it is the whole event. */
    struct event base;
};

/* Each returns the events of a write below one prefix. */
struct events event_derive_draft(const struct event_write *w);
struct events event_derive_rollout(const struct event_write *w);
struct events event_derive_secret(const struct event_write *w);
struct events event_derive_record(const struct event_write *w);

/* Each returns the entries of the log that `v` holds. */
struct events event_read_rollout_log(const struct kv *kv, const struct kv_version *v,
                                     struct arena *arena);
struct events event_read_secret_log(const struct kv_version *v, struct arena *arena);
/* Returns the versions of a secret that are older than its oldest stored write. */
struct events event_list_compacted_versions(const struct kv *kv, struct span key,
                                            struct arena *arena);

struct events event_list_of_one(struct event e, struct arena *arena);
struct event_keys event_keys_of_one(struct span key, struct arena *arena);
/* Returns a value for event.entry. It is positive and has at most 18 digits. */
int64_t event_entry_id(struct span object, int64_t number);
/* Returns NULL unless the version holds a JSON object. `v` may be NULL. */
const struct jdoc *event_parse_object(const struct kv_version *v, struct arena *arena);
/* Returns the environment whose folder has the secret, or an empty span. */
struct span event_environment_of_secret(const struct kv *kv, const struct event *e,
                                        struct arena *arena);
