/* Resolves the configs of a subscription, and records the keys and secrets that were used. */
#include "node/streams/resolved_read.h"
#include "base/format.h"
#include "base/hash.h"
#include "node/call/call.h"

struct reader {
    struct resolved_read *out;
    struct call *call;
    struct arena scratch;
    struct map keys, secrets; /* what was recorded already, by hash */
    uint64_t seed;
    int64_t waited_ms;
};

static enum err permits(void *context, struct request *request)
{
    const struct reader *x = context;
    return call_authorize_store(x->call, request);
}

static bool has_provider(void *context, struct span name)
{
    const struct reader *x = context;
    return x->call->node->subsystems.hooks->provides(x->call->node, name);
}

static void record_key(void *context, struct span key)
{
    struct reader *x = context;
    uint64_t hash = hash_bytes(key, x->seed);
    const struct span *known = map_get(&x->keys, hash);
    if (known && span_equal(*known, key))
        return;
    struct span *copy = ARENA_NEW(&x->scratch, struct span);
    *copy = arena_copy(&x->out->arena, key);
    map_set(&x->keys, hash, copy);
    VEC_PUSH(&x->out->keys, x->out->arena.alloc, *copy);
    x->out->digest = hash_bytes(key, x->out->digest);
}

static struct used_secret *fetch_secret(struct reader *x, struct span provider,
                                        struct span name_space, struct span path)
{
    const struct hooks *hooks = x->call->node->subsystems.hooks;
    struct resolved_read *r = x->out;
    struct used_secret *used = ARENA_NEW(&r->arena, struct used_secret);
    struct referenced_secret *s = &used->secret;
    *used = (struct used_secret){ .secret = { .provider = arena_copy(&r->arena, provider),
                                              .name_space = arena_copy(&r->arena, name_space),
                                              .path = arena_copy(&r->arena, path),
                                              .waited_ms = x->waited_ms } };
    used->err = (provider.len ? hooks->provided_for_stream : hooks->secret_for_stream)(x->call, s);
    if (!provider.len)
        record_key(x, secret_store_key(name_space, path, &x->scratch));
    r->pending = r->pending || s->pending;
    if (s->valid_ms && (!r->valid_ms || s->valid_ms < r->valid_ms))
        r->valid_ms = s->valid_ms;
    return used;
}

/* Each secret is fetched once. The resolver wipes what it gets, so it gets a copy. */
static struct used_secret *use_secret(struct reader *x, struct span provider,
                                      struct span name_space, struct span path, struct span *data)
{
    uint64_t hash = hash_bytes(path, hash_bytes(name_space, hash_bytes(provider, x->seed)));
    struct used_secret *used = map_get(&x->secrets, hash);
    if (!used || !span_equal(used->secret.provider, provider) ||
        !span_equal(used->secret.name_space, name_space) || !span_equal(used->secret.path, path)) {
        used = fetch_secret(x, provider, name_space, path);
        map_set(&x->secrets, hash, used);
    }
    VEC_PUSH(&x->out->secrets, x->out->arena.alloc, used);
    if (used->err == ERR_OK)
        *data = arena_copy(&x->scratch, used->secret.data);
    return used;
}

static enum err read_secret(void *context, struct span name_space, struct span path,
                            struct span *data)
{
    return use_secret(context, SPAN_NONE, name_space, path, data)->err;
}

static enum err read_provided(void *context, struct span name, struct span path, struct span *data,
                              const char **why)
{
    const struct used_secret *used = use_secret(context, name, SPAN_NONE, path, data);
    *why = used->secret.why;
    return used->err;
}

static void record_config(void *context, const struct push_view_config *config)
{
    struct resolved_read *r = ((struct reader *)context)->out;
    struct read_config copy = { arena_copy(&r->arena, config->name),
                                arena_copy(&r->arena, config->json), config->hash, r->secrets.n };
    VEC_PUSH(&r->configs, r->arena.alloc, copy);
    r->unresolved = r->unresolved || config->unresolved;
    r->digest = hash_bytes(span_of(&copy.hash, sizeof(copy.hash)), r->digest);
}

/* The plaintexts are in the iteration's arena, which the read outlives. */
static void wipe_plaintexts(struct resolved_read *r)
{
    for (size_t i = 0; i < r->secrets.n; i++) {
        struct referenced_secret *s = &r->secrets.items[i]->secret;
        if (s->data.len)
            mem_wipe((void *)(uintptr_t)s->data.data, s->data.len);
        s->data = SPAN_NONE;
        s->why = NULL;
    }
}

void resolved_read_open(struct resolved_read *r, const struct subscription *u,
                        const struct rollout_view *rollouts, uint64_t seed, int64_t waited_ms)
{
    struct node *n = u->stream->call->node;
    struct reader x = { .out = r, .call = u->stream->call, .seed = seed, .waited_ms = waited_ms };
    struct config_callbacks world = { .permits = permits,
                                      .secret = read_secret,
                                      .provides = has_provider,
                                      .provided = read_provided,
                                      .context = &x };
    struct push_view_reader reader = { .kv = n->machine.kv,
                                       .world = &world,
                                       .rollouts = rollouts,
                                       .scope = u->view->scope,
                                       .seed = seed,
                                       .on_lookup = record_key,
                                       .on_config = record_config };
    *r = (struct resolved_read){ .digest = seed };
    config_fill_callbacks(n, &world);
    arena_open(&r->arena, &n->alloc);
    arena_open(&x.scratch, &n->alloc);
    map_open(&x.keys, &n->alloc);
    map_open(&x.secrets, &n->alloc);
    r->err = push_read_view(&reader, &r->arena, &r->detail);
    wipe_plaintexts(r);
    map_close(&x.secrets);
    map_close(&x.keys);
    arena_close(&x.scratch);
    n->metrics.push_resolved_reads++;
}

void resolved_read_close(struct resolved_read *r)
{
    VEC_CLOSE(&r->configs, r->arena.alloc);
    VEC_CLOSE(&r->secrets, r->arena.alloc);
    VEC_CLOSE(&r->keys, r->arena.alloc);
    arena_close(&r->arena);
}

void resolved_read_audit(struct resolved_read *r, size_t i, struct call *call, uint64_t message)
{
    size_t end = r->configs.items[i].secrets_end;
    for (size_t k = i ? r->configs.items[i - 1].secrets_end : 0; k < end; k++) {
        struct used_secret *used = r->secrets.items[k];
        const struct referenced_secret *s = &used->secret;
        struct secret_ask ask = secret_ask_for_reference(s->name_space, s->path);
        if (used->audited == message)
            continue;
        used->audited = message;
        conn_mark_sensitive(call->conn);
        if (s->provider.len)
            audit_log_provider_read(call, s->provider, s->path, used->err);
        else
            audit_log_secret_read(call, &ask, s->version, used->err);
    }
}
