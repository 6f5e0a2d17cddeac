/* A flag reveals what its prerequisites evaluate to. So adding a prerequisite needs permission to
 * read that flag, as a reference to a config does. */
#include "base/format.h"
#include "core/config/config_int.h"
#include "core/flag/flag.h"

struct lookup {
    const struct config_callbacks *world;
    const struct kv *kv;
    struct arena *arena;
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t n_chain;
};

/* Finds the definition that the environment uses, which is NULL for an unknown flag. Returns false
 * unless the caller can read the flag in the environment and in the ancestor that defines it. */
static bool find_readable(const struct lookup *l, struct span name, const struct kv_version **out)
{
    *out = NULL;
    for (size_t i = 0; i < l->n_chain && !*out; i++) {
        struct request r = { .type = REQUEST_RANGE };
        r.range.key = ARENA_JOIN(l->arena, keys_prefix(KEYS_FLAG), l->chain[i], SPAN("/"), name);
        *out = kv_get(l->kv, r.range.key, 0);
        if ((i == 0 || *out) && l->world->permits(l->world->context, &r) != ERR_OK)
            return false;
    }
    return true;
}

struct fval prerequisites_of(struct span definition, struct arena *arena)
{
    struct fval all;
    char why[FLAG_WHY_MAX];
    const struct fval *list = NULL;
    if (fval_read(definition, arena, &all, why) == ERR_OK && all.type == FVAL_OBJECT)
        list = fval_find(&all, SPAN("prerequisites"));
    return list && list->type == FVAL_LIST ? *list : (struct fval){ .type = FVAL_LIST };
}

/* Prerequisites that the flag already has can stay, in their order, so that its owner can still
 * edit it and switch it off. */
static bool find_denied(const struct lookup *l, struct span name, const struct fval *wanted,
                        struct span *denied)
{
    const struct kv_version *v;
    struct fval old = { .type = FVAL_LIST };
    uint32_t at = 0;
    if (find_readable(l, name, &v) && v)
        old = prerequisites_of(kv_value(v), l->arena);
    for (uint32_t i = 0; i < wanted->n; i++) {
        const struct fval *one = &wanted->items[i];
        const struct fval *flag = one->type == FVAL_OBJECT ? fval_find(one, SPAN("flag")) : NULL;
        if (!flag || flag->type != FVAL_TEXT || find_readable(l, fval_span(flag), &v))
            continue;
        while (at < old.n && !fval_same(&old.items[at], one))
            at++;
        *denied = fval_span(flag);
        if (at == old.n)
            return true;
    }
    return false;
}

bool prerequisites_find_denied(const struct config_callbacks *world, const struct kv *kv,
                               const struct kv_put *put, struct arena *arena, struct span *denied)
{
    struct lookup l = { .world = world, .kv = kv, .arena = arena };
    enum link_kind kind;
    struct span environment, name;
    if (!world->permits || !link_parse_store_key(put->key, &kind, &environment, &name) ||
        kind != LINK_FLAG || !link_flag_may_refer(put->value))
        return false;
    struct fval wanted = prerequisites_of(put->value, arena);
    if (!wanted.n)
        return false;
    l.n_chain = environment_load_chain(kv, environment, 0, arena, l.chain);
    return find_denied(&l, name, &wanted, denied);
}

/* ---- raw writes ---- */

static bool put_is_denied(const struct config_callbacks *world, const struct kv *kv,
                          const struct kv_put *put, struct alloc *alloc)
{
    struct arena scratch;
    struct span name;
    if (!keys_is_reserved(put->key))
        return false;
    arena_open(&scratch, alloc);
    bool denied = prerequisites_find_denied(world, kv, put, &scratch, &name);
    arena_close(&scratch);
    return denied;
}

static bool txn_is_denied(const struct config_callbacks *world, const struct kv *kv,
                          const struct kv_txn *t, struct alloc *alloc)
{
    for (size_t i = 0; i < t->n_success + t->n_failure; i++) {
        const struct kv_op *op = i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success];
        if ((op->type == KV_OP_PUT && put_is_denied(world, kv, &op->put, alloc)) ||
            (op->type == KV_OP_TXN && txn_is_denied(world, kv, op->txn, alloc)))
            return true;
    }
    return false;
}

enum err prerequisites_authorize_raw(const struct config_callbacks *world, const struct kv *kv,
                                     const struct request *r, struct alloc *alloc)
{
    bool denied = (r->type == REQUEST_PUT && put_is_denied(world, kv, &r->put, alloc)) ||
                  (r->type == REQUEST_TXN && txn_is_denied(world, kv, &r->txn, alloc));
    return denied ? ERR_PERMISSION_DENIED : ERR_OK;
}
