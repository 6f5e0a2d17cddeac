/* REST API for listing configs, including inherited ones, by merging a page from each
 * environment. */
#include "api/rest/config/item.h"
#include "api/rest/change/change.h"
#include "base/check.h"

enum err rest_parse_configs_request(const struct http_request *http, struct arena *arena,
                                    struct rest_call *c, const char **detail)
{
    struct query q;
    enum err e = rest_parse_query(http, arena, c, &q, detail);
    if (e == ERR_OK)
        e = rest_parse_client_labels(http, arena, c, detail);
    if (e != ERR_OK)
        return e;
    /* Decide whether the list may omit configs that the caller cannot read. It must not omit any if
     * the request resolves references or comes from a client library, because an application would
     * then run with an incomplete configuration without noticing. */
    if (c->route == ROUTE_CONFIG_LIST && !c->resolve)
        c->filterable = !rest_is_client_library_request(http);
    if (c->route == ROUTE_CONFIG_LIST)
        c->has_tag = http_header_find(http, "if-none-match", &c->tag);
    c->prefix = q.prefix;
    c->limit = q.limit ? q.limit : REST_PAGE_DEFAULT;
    c->revision = q.revision;
    *detail = "page_token is not one that was given out for this list and revision";
    return !q.page_token.len || (page_token_read(q.page_token, arena, &c->revision, &c->after) &&
                                 span_starts(c->after, q.prefix))
               ? ERR_OK
               : ERR_BAD_REQUEST;
}

static struct kv_range list_of(const struct rest_call *c, struct span environment,
                               struct arena *arena)
{
    struct span prefix = config_build_store_key(arena, environment, c->prefix), from = prefix;
    if (c->after.len) { /* start after the last key of the previous page */
        struct span after = config_build_store_key(arena, environment, c->after);
        uint8_t *next = arena_alloc(arena, after.len + 1);
        memcpy(next, after.data, after.len);
        next[after.len] = 0;
        from = span_of(next, after.len + 1);
    }
    return (struct kv_range){ .key = from,
                              .range_end = kv_prefix_end(prefix, arena),
                              .limit = c->limit,
                              .revision = c->revision,
                              .page = true,
                              .kept = true };
}

/* Plans one range read per environment in the inheritance chain. One page from each environment is
 * enough to build a complete merged page. */
enum err rest_plan_configs(struct rest_call *c, const struct kv *kv, struct arena *arena,
                           const char **detail)
{
    (void)detail;
    c->levels = rest_load_environment_chain(c, kv, arena);
    if (c->revision && !c->own &&
        !environment_ancestry_is_retained(kv, c->revision, arena, c->chain, c->levels))
        return ERR_COMPACTED;
    const struct rollout_view *view = rest_get_active_rollouts_for_caller(c, kv, arena);
    bool merges = c->levels > 1 || view;
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, c->levels);
    for (size_t i = 0; i < c->levels; i++) {
        ops[i].type = KV_OP_RANGE;
        ops[i].range = list_of(c, c->chain[i], arena);
        /* If the page is merged from several environments or with a rollout's values, read one
         * extra item to detect whether another page follows. */
        ops[i].range.limit += merges;
        ops[i].range.limit += (int64_t)rollout_count_staged_deletes(view);
    }
    if (!merges) {
        c->request.type = REQUEST_RANGE;
        c->request.range = ops[0].range;
        return ERR_OK;
    }
    c->request.type = REQUEST_TXN;
    c->request.txn = (struct kv_txn){ .success = ops, .n_success = c->levels };
    return ERR_OK;
}

/* ---- responses ---- */

static struct span own_key(const struct kv_version *v)
{
    struct span environment, key;
    rollout_parse_key_environment_and_name(kv_key(v), &environment, &key);
    return key;
}

void configs_merge_inherited(const struct kv_txn_result *t, size_t limit, struct arena *arena,
                             struct kv_range_result *out)
{
    size_t at[ENVIRONMENT_LEVELS_MAX] = { 0 };
    CHECK(t->n_ops <= ENVIRONMENT_LEVELS_MAX);
    *out =
        (struct kv_range_result){ .items = ARENA_ARRAY(arena, const struct kv_version *, limit) };
    for (;;) {
        const struct kv_version *least = NULL;
        for (size_t i = 0; i < t->n_ops; i++) {
            const struct kv_range_result *r = &t->ops[i].range;
            if (at[i] < r->n &&
                (!least || span_compare(own_key(r->items[at[i]]), own_key(least)) < 0))
                least = r->items[at[i]];
        }
        out->more = least != NULL;
        if (!least || out->n == limit)
            break;
        out->items[out->n++] = least;
        for (size_t i = 0; i < t->n_ops; i++) {
            const struct kv_range_result *r = &t->ops[i].range;
            at[i] += at[i] < r->n && span_equal(own_key(r->items[at[i]]), own_key(least));
        }
    }
    for (size_t i = 0; i < t->n_ops; i++)
        out->more = out->more || t->ops[i].range.more;
}

/* Removes from `r` the configs that the caller may not read. Configs that a rollout creates need
 * this check, because they are added to the list after it has been read. */
static void drop_unreadable(const struct rest_call *call, const struct rollout_view *view,
                            struct kv_range_result *r)
{
    size_t n = 0;
    for (size_t i = 0; i < r->n; i++)
        if (rest_caller_may_read_listed_key(call,
                                            rollout_get_served_version_info(view, r->items[i]).key))
            r->items[n++] = r->items[i];
    r->n = n;
}

struct kv_txn_result configs_apply_rollout_view(const struct rest_call *call,
                                                const struct rollout_view *view,
                                                const struct kv_txn_result *found,
                                                struct arena *arena)
{
    struct kv_txn_result out = *found;
    if (!view)
        return out;
    out.ops = ARENA_ARRAY(arena, struct kv_op_result, found->n_ops);
    for (size_t i = 0; i < found->n_ops; i++) {
        out.ops[i] = found->ops[i];
        rollout_select_client_versions(view, &call->request.txn.success[i].range, arena,
                                       &out.ops[i].range);
        if (call->filter)
            drop_unreadable(call, view, &out.ops[i].range);
    }
    return out;
}

/* Returns the configs in the reply to a list request, merged across environments. */
const struct kv_range_result *config_list_from_reply(const struct rest_call *call,
                                                     const struct reply *reply, struct arena *arena)
{
    if (reply->type != REQUEST_TXN)
        return &reply->range;
    struct kv_range_result *merged = ARENA_NEW(arena, struct kv_range_result);
    configs_merge_inherited(&reply->txn, (size_t)call->limit, arena, merged);
    return merged;
}

/* A page of configs with resolved references ends once resolving has processed this many bytes,
 * even if the page is not full. */
enum { RESOLVED_PAGE_BYTES = 4 << 20 };

struct list_failure {
    enum err err;
    const char *detail;
};

/* Loads the configs of `range` into page->items, and sets page->n. Returns true if they contain a
 * secret. If an external Vault fails, the whole list fails, so that clients keep their current
 * values. Other unresolved references fail the list only if the response format cannot report an
 * error per item. */
static bool items_gather(const struct rest_call *call, const struct kv *kv,
                         const struct rollout_view *view, const struct kv_range_result *range,
                         struct arena *arena, struct config_items *page,
                         struct list_failure *failure)
{
    size_t work = 0, bytes = 0;
    struct resolve_context r = { .world = call->world,
                                 .kv = kv,
                                 .arena = arena,
                                 .revision = call->revision,
                                 .view = view,
                                 .secrets = true };
    bool revealed = false;
    for (page->n = 0; page->n < range->n && work < RESOLVED_PAGE_BYTES && bytes < PAGE_VALUES_BYTES;
         page->n++) {
        const struct kv_version *v = range->items[page->n];
        struct config_item *item = &page->items[page->n];
        config_item_load_value(view, v, call->environment, item);
        bytes += item->value.len;
        if (!call->resolve || !resolve_has_references(item->value))
            continue;
        enum err e = config_item_resolve_references(&r, item);
        revealed |= item->secret;
        if (e == ERR_PROVIDER)
            *failure = (struct list_failure){ e, r.detail };
        else if (e != ERR_OK && !r.is_text && call->resolves_all && failure->err == ERR_OK)
            *failure = (struct list_failure){ err_http(e) == 404 ? ERR_REFERENCE_UNKNOWN : e,
                                              resolve_error_message(&r, item->mark.key,
                                                                    call->environment, arena) };
        work += resolve_reset_limits(&r);
    }
    return revealed;
}

/* Removes an inherited config from the page if a child environment overrides it with a value that
 * the caller may not read. The page was built only from readable keys, so it would otherwise show
 * the inherited value, which is not in effect. */
static void drop_overridden(const struct rest_call *call, const struct kv *kv,
                            const struct rollout_view *view, struct alloc *alloc,
                            struct config_items *page)
{
    size_t n = 0;
    for (size_t i = 0; i < page->n; i++) {
        struct span environment, name;
        config_split_key(page->items[i].mark.key, &environment, &name);
        if (rest_list_may_read_effective(call, kv, view, KEYS_CONFIG, name, alloc))
            page->items[n++] = page->items[i];
    }
    page->n = n;
}

static bool has_tags(const struct rest_call *call)
{
    return call->world && call->world->list_tags && call->world->list_state;
}

/* Responds with a page of configs, or with 304 if the client's ETag matches. `cache_key` comes from
 * config_list_cache_key, and is 0 if the page must not be cached. */
static void respond_page(const struct rest_call *call, const struct kv *kv, struct config_items *x,
                         uint64_t cache_key, struct arena *arena, struct http_answer *out)
{
    uint64_t tag = has_tags(call) ? config_list_compute_etag(call, x) : 0;
    if (has_tags(call)) {
        config_list_cache_put_etag(call, cache_key, x, tag);
        if (config_list_respond_if_not_modified(call, tag, arena, out))
            return;
    }
    for (size_t i = 0; i < x->n; i++)
        config_item_load_author_and_change_log(kv, &x->items[i]);
    config_items_build_http_response(call, x, 200, arena, out);
    if (has_tags(call) && out->status == 200)
        http_answer_add_header(out, "etag", config_list_format_etag(tag, arena));
}

void rest_build_configs_response(const struct rest_call *call, const struct kv *kv,
                                 const struct reply *reply, struct arena *arena,
                                 struct http_answer *out)
{
    bool current =
        has_tags(call) && call->route == ROUTE_CONFIG_LIST && reply->revision == kv_revision(kv);
    uint64_t tag, cache_key = current ? config_list_cache_key(call) : 0;
    bool repeated = current && config_list_cache_get_etag(call, cache_key, &tag);
    if (repeated && (config_list_respond_if_not_modified(call, tag, arena, out) ||
                     config_list_respond_from_cache(call, cache_key, reply->revision, arena, out)))
        return;
    int64_t revision = call->revision > 0 ? call->revision : reply->revision;
    const struct rollout_view *view = rest_get_active_rollouts_for_caller(call, kv, arena);
    struct reply served = *reply;
    if (reply->type == REQUEST_TXN)
        served.txn = configs_apply_rollout_view(call, view, &reply->txn, arena);
    const struct kv_range_result *r = config_list_from_reply(call, &served, arena);
    struct config_items *x = config_items_alloc(call, r->n, arena);
    struct list_failure failure = { ERR_OK, NULL };
    bool revealed = items_gather(call, kv, view, r, arena, x, &failure);
    x->is_page = true;
    x->revision = revision;
    if (r->more || x->n < r->n)
        x->next_page_token = page_token(revision, own_key(r->items[x->n - 1]), arena);
    x->filtered = call->filter != NULL;
    if (x->filtered)
        drop_overridden(call, kv, view, arena->alloc, x);
    if (failure.err == ERR_OK)
        respond_page(call, kv, x, cache_key, arena, out);
    else
        http_build_error(failure.err, failure.detail, arena, out);
    if (revealed)
        http_answer_add_header(out, "cache-control", SPAN("no-store"));
    else if (repeated)
        config_list_cache_put_body(call, cache_key, out);
}
