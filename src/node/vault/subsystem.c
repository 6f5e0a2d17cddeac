/* The Vault subsystem: its state, the token counts and periodic cleanup. */
#include <stddef.h>
#include "node/vault/vault_int.h"

enum { TOKENS_PER_STEP = 1000 };

struct vault_state *vault_state(struct node *n)
{
    struct vault_state *s = n->state.vault;
    if (s->records)
        return s;
    s->records = json_object();
    s->policies = json_object();
    s->allowances = json_object();
    s->key_sets = json_object();
    return s;
}

static bool open(struct node *n)
{
    struct vault_state *s = n->state.vault = mem_zero(&n->alloc, sizeof(*s));
    s->prng.state = loop_random();
    token_counts_open(&s->tokens, &n->alloc, loop_random());
    /* The pool that converts transit keys between formats has only one thread. That makes
     * concurrent key backups finish one after another, so the store writes that record these
     * backups rarely conflict. */
    for (size_t lane = 0; lane < VAULT_LANES; lane++)
        s->lanes[lane] = thread_pool_open(&n->alloc, n->loop, "confman-vault", THREAD_NORMAL,
                                          lane == VAULT_LANE_CONVERT ? 1 : VAULT_LANE_THREADS);
    buf_open(&s->swept, &n->alloc);
    arena_open_small(&s->mounts_arena, &n->alloc);
    arena_open_small(&s->denies.arena, &n->alloc);
    map_open(&s->role_ids, &n->alloc);
    s->role_ids_seed = loop_random();
    vault_leases_open(n);
    return true;
}

static void end(struct node *n)
{
    if (!n->state.vault)
        return;
    vault_stop_jobs(n->state.vault);
    vault_sql_stop(n->state.vault);
}

static void close_state(struct node *n)
{
    struct vault_state *s = n->state.vault;
    if (!s)
        return;
    vault_leases_close(n);
    json_decref(s->records);
    json_decref(s->policies);
    json_decref(s->allowances);
    json_decref(s->key_sets);
    buf_close(&s->swept);
    arena_close(&s->mounts_arena);
    arena_close(&s->denies.arena);
    map_close(&s->role_ids);
    token_counts_close(&s->tokens);
    mem_free(&n->alloc, s, sizeof(*s));
    n->state.vault = NULL;
}

static void forget_role_ids(struct node *n)
{
    map_close(&n->state.vault->role_ids);
    map_open(&n->state.vault->role_ids, &n->alloc);
}

static void changed(struct node *n, const struct machine_done *d)
{
    bool affects_denies = false;
    token_counts_apply_changes(&n->state.vault->tokens, d->own, d->n_own);
    for (size_t i = 0; i < d->n_own; i++) {
        struct span key = kv_key(d->own[i].now);
        vault_leases_changed(n, key);
        if (span_starts(key, SPAN(MOUNT_RECORDS)))
            n->state.vault->mounts_valid = false;
        if (span_starts(key, SPAN(BEARER_ROLES)) || span_starts(key, SPAN(VAULT_RECORDS "data/")))
            forget_role_ids(n);
        affects_denies |= secret_key_affects_denies(key);
    }
    if (affects_denies) {
        n->state.vault->denies.valid = false;
        subsystems_recheck_permissions(n);
    }
}

static void forget_caches(struct node *n)
{
    n->state.vault->mounts_valid = n->state.vault->denies.valid = false;
    forget_role_ids(n);
}

static void dropped(struct node *n)
{
    token_counts_reset(&n->state.vault->tokens);
    forget_caches(n);
}

/* Counts the next page of stored Vault tokens. Counting pauses while a large delete is being
 * applied in steps. Subsystems learn of the deleted keys only after the last step, so until then
 * the store is ahead of the changes from which the counts are updated. */
static bool count_tokens(struct node *n)
{
    return !machine_is_bulk_delete_running(&n->machine) &&
           token_counts_rebuild_step(&n->state.vault->tokens, n->machine.kv, TOKENS_PER_STEP,
                                     &n->turn);
}

static bool step(struct node *n)
{
    bool more = count_tokens(n);
    return vault_leases_step(n) || more;
}

static void tick(struct node *n)
{
    token_counts_ensure_per_owner(&n->state.vault->tokens, n->machine.kv, BEARER_TOKENS_MAX,
                                  &n->turn);
    vault_expire_secret_ids(n);
    vault_leases_tick(n);
}

const struct subsystem vault_subsystem = { .name = "vault",
                                           .open = open,
                                           .end = end,
                                           .close = close_state,
                                           .changed = changed,
                                           .dropped = dropped,
                                           .installed = forget_caches,
                                           .step = step,
                                           .tick = tick,
                                           .measure = vault_leases_measure,
                                           .serves = "vault",
                                           .listens = offsetof(struct params, vault_listen),
                                           .problem = vault_problem,
                                           .request = vault_handle_request };
