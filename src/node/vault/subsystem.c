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
    for (size_t lane = 0; lane < VAULT_LANES; lane++)
        s->lanes[lane] = thread_pool_open(&n->alloc, n->loop, "confman-vault", THREAD_NORMAL,
                                          VAULT_LANE_THREADS);
    buf_open(&s->swept, &n->alloc);
    arena_open_small(&s->mounts_arena, &n->alloc);
    return true;
}

static void end(struct node *n)
{
    struct vault_state *s = n->state.vault;
    if (!s)
        return;
    vault_stop_jobs(s);
    json_decref(s->records);
    json_decref(s->policies);
    json_decref(s->allowances);
    json_decref(s->key_sets);
    buf_close(&s->swept);
    arena_close(&s->mounts_arena);
    token_counts_close(&s->tokens);
    mem_free(&n->alloc, s, sizeof(*s));
    n->state.vault = NULL;
}

static void changed(struct node *n, const struct machine_done *d)
{
    token_counts_apply_changes(&n->state.vault->tokens, d->own, d->n_own);
    for (size_t i = 0; i < d->n_own; i++)
        if (span_starts(kv_key(d->own[i].now), SPAN(MOUNT_RECORDS)))
            n->state.vault->mounts_valid = false;
}

static void installed(struct node *n)
{
    n->state.vault->mounts_valid = false;
}

static void dropped(struct node *n)
{
    token_counts_reset(&n->state.vault->tokens);
    n->state.vault->mounts_valid = false;
}

/* A command that is applied in steps reports its changes when it is complete. */
static bool step(struct node *n)
{
    return !machine_at_work(&n->machine) &&
           token_counts_scan_page(&n->state.vault->tokens, n->machine.kv, TOKENS_PER_STEP,
                                  &n->turn);
}

static void tick(struct node *n)
{
    token_counts_tick(&n->state.vault->tokens, n->machine.kv, BEARER_TOKENS_MAX, &n->turn);
    vault_expire_secret_ids(n);
}

const struct subsystem vault_subsystem = { .name = "vault",
                                           .open = open,
                                           .end = end,
                                           .changed = changed,
                                           .dropped = dropped,
                                           .installed = installed,
                                           .step = step,
                                           .tick = tick,
                                           .serves = "vault",
                                           .listens = offsetof(struct params, vault_listen),
                                           .problem = vault_problem,
                                           .request = vault_handle_request };
