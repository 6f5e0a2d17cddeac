/* Resolves the configs of a subscription or poll, and records the keys and secrets it used. */
#include "node/streams/resolved_read.h"
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "node/call/call.h"
#include "node/call/filtered_list.h"

struct reader {
    struct resolved_view_reader *out;
    struct call *call;
    struct arena scratch;
    struct map keys, secrets; /* the keys and secrets already recorded, by hash */
    size_t first_key;         /* where the keys of the config that is being read begin */
    uint64_t keys_hash;       /* of the keys from there on */
    uint64_t seed;
    struct siphash_key external_key;
    const struct resolved_query *query;
    /* True if the config being read is left out, because it refers to a secret and the option
     * without_secrets is set. */
    bool withheld;
};

struct known_key {
    struct span key;
    size_t listed; /* its last index in `keys`, plus one */
    bool permitted;
};

void resolved_sum_add(struct resolved_sum *sum, const struct resolved_sum *part, int sign)
{
    sum->digest += (uint64_t)sign * part->digest;
    sum->identity += (uint64_t)sign * part->identity;
    sum->configs += (uint32_t)sign * part->configs;
    sum->bytes += (uint32_t)sign * part->bytes;
    sum->work += (uint32_t)sign * part->work;
    sum->secrets += (uint32_t)sign * part->secrets;
    sum->unresolved += (uint32_t)sign * part->unresolved;
}

static struct known_key *know_key(struct reader *x, struct span key)
{
    uint64_t hash = hash_bytes(key, x->seed);
    struct known_key *known = map_get(&x->keys, hash);
    if (!known || !span_equal(known->key, key)) {
        known = ARENA_NEW(&x->scratch, struct known_key);
        known->key = arena_copy(&x->out->arena, key);
        map_set(&x->keys, hash, known);
    }
    return known;
}

static enum err permits(void *context, struct request *request)
{
    struct reader *x = context;
    CHECK(request->type == REQUEST_RANGE && !request->range.range_end.len);
    struct known_key *known = know_key(x, request->range.key);
    if (known->permitted)
        return ERR_OK;
    enum err e = call_authorize_kv_request(x->call, request);
    known->permitted = e == ERR_OK;
    if (known->permitted)
        VEC_PUSH(&x->out->permitted, x->out->arena.alloc, known->key);
    else
        x->out->denied = true;
    return e;
}

bool resolved_view_reader_suits(const struct resolved_view_reader *r, struct call *call)
{
    bool suits = r->err == ERR_OK && !r->denied && !r->secrets.n;
    for (size_t i = 0; i < r->permitted.n && suits; i++) {
        struct request read = { .type = REQUEST_RANGE, .range.key = r->permitted.items[i] };
        suits = call_authorize_kv_request(call, &read) == ERR_OK;
    }
    return suits;
}

static bool has_provider(void *context, struct span name)
{
    const struct reader *x = context;
    return x->call->node->subsystems.hooks->provides(x->call->node, name);
}

static void record_key(void *context, struct span key)
{
    struct reader *x = context;
    struct known_key *known = know_key(x, key);
    /* A poll needs each key once, and a subscription once for each config. */
    if (known->listed > (x->query->wants_values ? 0 : x->first_key))
        return;
    VEC_PUSH(&x->out->keys, x->out->arena.alloc, known->key);
    known->listed = x->out->keys.n;
    x->keys_hash = hash_bytes(key, x->keys_hash + x->seed);
}

static struct used_secret *fetch_secret(struct reader *x, struct span provider,
                                        struct span name_space, struct span path)
{
    const struct hooks *hooks = x->call->node->subsystems.hooks;
    struct resolved_view_reader *r = x->out;
    struct used_secret *used = ARENA_NEW(&r->arena, struct used_secret);
    struct referenced_secret *s = &used->secret;
    *used = (struct used_secret){ .secret = { .provider = arena_copy(&r->arena, provider),
                                              .name_space = arena_copy(&r->arena, name_space),
                                              .path = arena_copy(&r->arena, path),
                                              .waited_ms = x->query->waited_ms } };
    used->err = (provider.len ? hooks->provided_for_stream : hooks->secret_for_stream)(x->call, s);
    if (provider.len && used->err == ERR_OK)
        s->fingerprint = siphash(x->external_key, s->data, SPAN_NONE);
    r->pending = r->pending || s->pending;
    if (s->valid_ms && (!r->valid_ms || s->valid_ms < r->valid_ms))
        r->valid_ms = s->valid_ms;
    return used;
}

/* Returns a referenced secret, fetching it only on its first use in this read of configs. *data
 * receives a copy of the secret, because the code that resolves references wipes it after use. */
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
    if (!provider.len)
        record_key(x, secret_store_key(name_space, path, &x->scratch));
    VEC_PUSH(&x->out->secrets, x->out->arena.alloc, used);
    if (used->err == ERR_OK)
        *data = arena_copy(&x->scratch, used->secret.data);
    return used;
}

static bool withholds_secret(struct reader *x)
{
    return x->withheld = x->query->without_secrets;
}

static enum err read_secret(void *context, struct span name_space, struct span path,
                            struct span *data)
{
    if (withholds_secret(context))
        return ERR_PERMISSION_DENIED;
    return use_secret(context, SPAN_NONE, name_space, path, data)->err;
}

static enum err read_provided(void *context, struct span name, struct span path, struct span *data,
                              const char **why)
{
    if (withholds_secret(context))
        return ERR_PERMISSION_DENIED;
    const struct used_secret *used = use_secret(context, name, SPAN_NONE, path, data);
    *why = used->secret.why;
    return used->err;
}

static enum err read_range(void *context, const struct kv_range *range, struct arena *arena,
                           struct kv_range_result *out)
{
    const struct reader *x = context;
    const struct machine *m = &x->call->node->machine;
    return x->query->is_listed ? call_read_permitted_keys(m, x->query->user, range, arena, out)
                               : kv_range(m->kv, range, arena, out);
}

static bool is_listed(void *context, struct span name)
{
    const struct reader *x = context;
    return !x->query->is_listed || x->query->is_listed(x->query->context, name);
}

static struct resolved_sum sum_of(const struct reader *x, const struct push_view_config *config)
{
    const struct resolved_view_reader *r = x->out;
    size_t first = r->configs.n ? r->configs.items[r->configs.n - 1].secrets_end : 0;
    uint64_t digest = config->digest;
    for (size_t i = first; i < r->secrets.n; i++)
        digest = siphash((struct siphash_key){ digest, r->secrets.items[i]->secret.fingerprint },
                         SPAN_NONE, SPAN_NONE);
    const uint64_t parts[] = { digest, config->hash, x->keys_hash };
    return (struct resolved_sum){ .digest = digest,
                                  .identity = hash_bytes(span_of(parts, sizeof(parts)), x->seed),
                                  .configs = 1,
                                  .bytes = (uint32_t)config->bytes,
                                  .work = (uint32_t)config->work,
                                  .secrets = r->secrets.n > first,
                                  .unresolved = config->err != ERR_OK };
}

static void record_config(void *context, const struct push_view_config *config)
{
    struct reader *x = context;
    struct resolved_view_reader *r = x->out;
    if (x->withheld) {
        x->withheld = false;
        return;
    }
    struct read_config copy = { .name = arena_copy(&r->arena, config->name),
                                .type = config->type,
                                .hash = config->hash,
                                .template_hash = config->template_hash,
                                .secrets_end = r->secrets.n,
                                .first_key = x->first_key,
                                .n_keys = r->keys.n - x->first_key,
                                .sum = sum_of(x, config) };
    x->first_key = r->keys.n;
    x->keys_hash = 0;
    if (x->query->wants_values)
        copy.value = arena_copy(&r->arena, config->value);
    else
        copy.json = arena_copy(&r->arena, config->json);
    VEC_PUSH(&r->configs, r->arena.alloc, copy);
    if (config->err != ERR_OK && !r->sum.unresolved) {
        r->first_failure = config->err;
        r->first_failure_detail = arena_text(&r->arena, span_text(config->detail));
    }
    resolved_sum_add(&r->sum, &copy.sum, 1);
}

/* Wipes the decrypted secrets and clears the pointers to them. They are in the event loop
 * iteration's arena, which may be reset while `r` is still in use. */
static void wipe_plaintexts(struct resolved_view_reader *r)
{
    for (size_t i = 0; i < r->secrets.n; i++) {
        struct referenced_secret *s = &r->secrets.items[i]->secret;
        if (s->data.len)
            mem_wipe((void *)(uintptr_t)s->data.data, s->data.len);
        s->data = SPAN_NONE;
        s->why = NULL;
    }
}

void resolved_view_reader_open(struct resolved_view_reader *r, const struct resolved_query *query,
                               const struct resolved_hash_keys *keys)
{
    struct node *n = query->call->node;
    uint64_t seed = keys->seed;
    struct reader x = {
        .out = r, .call = query->call, .seed = seed, .external_key = keys->external, .query = query
    };
    struct config_callbacks callbacks = { .permits = permits,
                                          .secret = read_secret,
                                          .provides = has_provider,
                                          .provided = read_provided,
                                          .context = &x };
    struct push_view_reader reader = { .kv = n->machine.kv,
                                       .callbacks = &callbacks,
                                       .rollouts = query->rollouts,
                                       .scope = query->scope,
                                       .seed = seed,
                                       .is_partial = query->is_partial,
                                       .names = query->names,
                                       .n_names = query->n_names,
                                       .wants_values = query->wants_values,
                                       .read_range = read_range,
                                       .is_listed = is_listed,
                                       .on_lookup = record_key,
                                       .on_config = record_config };
    *r = (struct resolved_view_reader){ 0 };
    config_fill_validation_context(n, &callbacks);
    arena_open(&r->arena, &n->alloc);
    arena_open(&x.scratch, &n->alloc);
    map_open(&x.keys, &n->alloc);
    map_open(&x.secrets, &n->alloc);
    r->err = push_visit_configs_in_scope(&reader, &r->arena, &r->detail);
    r->sum.identity += x.keys_hash; /* The last configs may have been withheld. */
    wipe_plaintexts(r);
    map_close(&x.secrets);
    map_close(&x.keys);
    arena_close(&x.scratch);
    n->metrics.push_resolved_reads++;
}

void resolved_view_reader_close(struct resolved_view_reader *r)
{
    VEC_CLOSE(&r->configs, r->arena.alloc);
    VEC_CLOSE(&r->secrets, r->arena.alloc);
    VEC_CLOSE(&r->keys, r->arena.alloc);
    VEC_CLOSE(&r->permitted, r->arena.alloc);
    arena_close(&r->arena);
}

static enum err audit_secrets(struct resolved_view_reader *r, size_t first, size_t end,
                              struct call *call, uint64_t message)
{
    enum err e = ERR_OK;
    for (size_t k = first; k < end; k++) {
        struct used_secret *used = r->secrets.items[k];
        if (used->audited == message)
            continue;
        used->audited = message;
        conn_mark_sensitive(call->conn);
        if (audit_log_reference(call, &used->secret, used->err) == ERR_AUDIT_FAILING)
            e = ERR_AUDIT_FAILING;
    }
    return e;
}

enum err resolved_view_audit_secrets_of_config(struct resolved_view_reader *r, size_t config_index,
                                               struct call *call, uint64_t message_id)
{
    return audit_secrets(r, config_index ? r->configs.items[config_index - 1].secrets_end : 0,
                         r->configs.items[config_index].secrets_end, call, message_id);
}

enum err resolved_view_audit_all_secrets(struct resolved_view_reader *r, struct call *call)
{
    return audit_secrets(r, 0, r->secrets.n, call, 1);
}
