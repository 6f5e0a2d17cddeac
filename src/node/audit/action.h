/* action: what an audit record stands for, in the words that users know. */
#pragma once
#include "node/audit/audit.h"
#include "node/audit/certificate.h"

enum {
    AUDIT_OBJECTS_MAX = KV_OPS_MAX, /* names listed in one record */
    AUDIT_NAME_BYTES_MAX = 256,     /* longer names are truncated */
};

/* The description of one request. It is valid for the current iteration of the event loop. */
struct action {
    const struct kv *kv;
    struct arena *arena;
    const char *id; /* "NOUN.VERB", from which the sentence is made; NULL while it is unknown */
    /* The n objects of this kind that the request is about. `object` is their common prefix, and
     * `environment` and `project` are empty unless they all have the same. */
    const char *kind;
    size_t n, deletions;
    struct span names[AUDIT_OBJECTS_MAX], object, environment, project;
    struct span unlisted[2]; /* the lowest and the highest name that `names` has no room for */
    struct span actor, tail; /* the subject and the end of the sentence */
    int64_t draft, rollout;
    struct span emergency;          /* the reason of an emergency change */
    struct span author, *approvers; /* of the draft */
    size_t n_approvers;
    struct cert_list certified; /* the names of a certificate */
    bool step;                  /* The record is a part of an action that has another record. */
    bool raw;                   /* A client chose the keys, so the server's records mean nothing. */
    bool range, vault_login, names_project;
    /* What the keys have shown: the first key of the server's own records, and
     * the new state of a rollout. */
    struct span other, state;
    struct span secret_key, secret_record; /* of the last secret that is written */
    bool deletes, issues_token, touches_token;
};

void action_add_key(struct action *a, struct span key, struct span value, bool deletes);
/* Names the action from the keys that have been added. `call` may be NULL. */
void action_of_keys(struct action *a, const struct call *call, bool proposed);
/* Adds the keys of a put, deletion or transaction, and names the action. */
void action_of_request(struct action *a, const struct call *call, const struct request *r,
                       bool proposed);
void action_of_certificate(struct action *a, const struct audit_certificate *c);
/* Names the action of any other request or event, from its field "request". `r` may be NULL. */
void action_of_name(struct action *a, const char *name, const struct call *call,
                    const struct request *r);

/* What is kept of an action until its outcome is known. */
struct summary {
    /* The JSON fields, and then the actor, the verb and the rest of the sentence. */
    struct buf text;
    size_t actor_at, verb_at, rest_at;
    bool step, preview;
};
void summary_set(struct summary *s, const struct action *a);
struct span summary_actor(const struct summary *s);
/* Appends the fields to a record. `applied` is false if the outcome is not known yet. */
void summary_write(const struct summary *s, enum err e, bool applied, bool changed,
                   struct buf *out);
