/* delivery_int: what the files of core/delivery share. */
#pragma once
#include "base/map.h"
#include "base/tree.h"
#include "core/delivery/delivery.h"

struct delivery_sub {
    struct delivery_sub *next;
    struct delivery_scope *scope;  /* held */
    int64_t revision, revision_ms; /* acknowledged, and when first; 0: none */
    struct delivery_scope *reads;  /* held; NULL: all of the scope */
    int64_t due;                   /* as the scope's, of changes that were its own */
    int64_t secret_due;            /* the last change of a secret that it uses */
    int64_t failed;                /* revision of the error */
    struct delivery_memory memory; /* the error */
    int64_t first_poll_ms, last_poll_ms, longest_gap_ms; /* see delivery_poll */
    struct delivery_memory named_secrets;
    bool acks_applied;
    bool restart;  /* `failed` and `memory` describe a needed restart, not a failure. */
    bool acks;     /* the client has promised acknowledgements */
    bool resolves; /* the client also uses what the scope's configs refer to */
};

struct delivery_client {
    struct tree_node node; /* first */
    struct span client, instance, user, labels;
    struct delivery_memory memory, waves;
    void *owner; /* NULL: gone */
    int64_t since_ms, began_ms;
    bool left, done; /* see delivery_leave */
    struct delivery_sub *subs;
    struct delivery_client *gone_next, **gone_before;
};

struct delivery_table {
    struct alloc *alloc;
    size_t clients_max, n_clients, n_connected, n_scopes;
    int64_t keep_ms;
    uint64_t refused;
    struct tree clients;
    struct delivery_client *gone_first, **gone_last;
    struct map scopes; /* by hash, those of one hash in a chain */
};

int delivery_compare_users(struct span a, struct span b);

static inline struct delivery_client *client_of(struct tree_node *node)
{
    return (struct delivery_client *)(void *)node;
}

static inline int64_t due_of(const struct delivery_sub *s)
{
    int64_t due = s->due > s->scope->due ? s->due : s->scope->due;
    return due > s->secret_due ? due : s->secret_due;
}
