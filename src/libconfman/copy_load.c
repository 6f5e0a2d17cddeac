/* Live copies: asking for what there is, all of it or what has changed. */
#include <stdlib.h>
#include "libconfman/confman_int.h"
#include "wire/protobuf/etcd_pb.h"

struct span copy_span(struct confman_copy *copy, struct span s)
{
    uint8_t *p = mem_alloc(&copy->alloc, s.len + 1);
    if (s.len)
        memcpy(p, s.data, s.len);
    p[s.len] = 0;
    return span_of(p, s.len);
}

void copy_span_free(struct confman_copy *copy, struct span *s)
{
    mem_free(&copy->alloc, (void *)(uintptr_t)s->data, s->data ? s->len + 1 : 0);
    *s = SPAN_NONE;
}

/* ---- calls of a copy ---- */

static struct rpc *ask(struct confman_copy *copy, const char *method,
                       void (*on_done)(struct confman *c, struct rpc *call))
{
    struct rpc *call = rpc_new(method);
    CHECK(call != NULL);
    call->on_done = on_done;
    call->owner = copy;
    call->deadline_ms = client_now(copy->client) + copy->client->timeout_ms;
    VEC_PUSH(&copy->asking, &copy->alloc, call);
    return call;
}

/* It has ended: whoever takes it frees it. */
static struct confman_copy *take(struct rpc *call)
{
    struct confman_copy *copy = call->owner;
    for (size_t i = 0; i < copy->asking.n; i++)
        if (copy->asking.items[i] == call)
            copy->asking.items[i--] = copy->asking.items[--copy->asking.n];
    return copy;
}

static void ignored(struct confman *c, struct rpc *call)
{
    (void)c;
    rpc_free(call);
}

void copy_ask_end(struct confman_copy *copy)
{
    for (size_t i = 0; i < copy->asking.n; i++) {
        struct rpc *call = copy->asking.items[i];
        call->on_done = ignored; /* wherever it is */
        call->owner = NULL;
        call->deadline_ms = 1;
    }
    copy->asking.n = 0;
    copy->gathered.n = 0;
    if (copy->view != VIEW_NONE)
        copy->digest[0] = 0;
    copy->view = VIEW_NONE;
    part_store_close(copy->made);
    copy->made = NULL;
}

/* ---- flags: with what the environment inherits ---- */

void copy_clear_known(struct confman_copy *copy)
{
    for (size_t i = 0; i < copy->known.n; i++) {
        copy_span_free(copy, &copy->known.items[i].name);
        copy_span_free(copy, &copy->known.items[i].json);
    }
    copy->known.n = 0;
    copy->flags_loaded = false;
    copy_span_free(copy, &copy->shared);
}

/* Returns the first place whose name is not below this one. */
static size_t place_of_flag(const struct confman_copy *copy, struct span name)
{
    size_t low = 0, high = copy->known.n;
    while (low < high) {
        size_t mid = low + (high - low) / 2;
        if (span_compare(copy->known.items[mid].name, name) < 0)
            low = mid + 1;
        else
            high = mid;
    }
    return low;
}

void copy_know(struct confman_copy *copy, struct span name, const struct span *json)
{
    size_t i = place_of_flag(copy, name), after = copy->known.n - i;
    if (after && span_equal(copy->known.items[i].name, name)) {
        copy_span_free(copy, &copy->known.items[i].json);
    } else {
        struct known k = { .name = copy_span(copy, name) };
        VEC_PUSH(&copy->known, &copy->alloc, k);
        memmove(copy->known.items + i + 1, copy->known.items + i, after * sizeof(k));
        copy->known.items[i] = k;
    }
    if (json)
        copy->known.items[i].json = copy_span(copy, *json);
}

/* The revision of the first page counts: what comes after it is told. */
static bool take_flags(struct confman_copy *copy, const struct flag_page *page, bool first)
{
    if (first) {
        copy_clear_known(copy);
        copy->seen[OF_FLAGS] = page->revision;
        copy->flags_loaded = true;
        if (page->shared.len)
            copy->shared = copy_span(copy, page->shared);
    }
    if (copy->known.n + page->n > FLAGS_MAX || (!page->n && page->next.len))
        return false;
    for (size_t i = 0; i < page->n; i++)
        copy_know(copy, page->items[i].name, &page->items[i].json);
    return true;
}

static void loaded(struct confman_copy *copy)
{
    struct part *made = NULL;
    if (copy->wants[OF_CONFIGS])
        made = part_configs(copy->gathered.items, copy->gathered.n, copy->seen[OF_CONFIGS]);
    copy_ask_end(copy);
    copy_loaded(copy, made);
}

static void ask_flags(struct confman_copy *copy, struct span after);

static void got_flags(struct confman *c, struct rpc *call)
{
    struct confman_copy *copy = take(call);
    struct flag_page page;
    struct arena arena;
    arena_open(&arena, &c->alloc);
    if (call->error.code == CONFMAN_OK && (!decode_flags(buf_all(&call->in), &arena, &page) ||
                                           !take_flags(copy, &page, call->about == 0)))
        error_set(&call->error, CONFMAN_PROTOCOL, "the list of flags is malformed");
    if (call->error.code != CONFMAN_OK)
        copy_failed(copy, &call->error);
    else if (page.next.len)
        ask_flags(copy, page.next);
    else
        loaded(copy);
    arena_close(&arena);
    rpc_free(call);
}

static void ask_flags(struct confman_copy *copy, struct span after)
{
    struct rpc *call = ask(copy, "GET", got_flags);
    struct buf name;
    buf_text(&call->path, "/v1/flags");
    path_begin_query(&call->path, copy->names_environment ? copy->environment : NULL);
    call->about = after.len > 0;
    if (after.len) {
        buf_open(&name, &copy->alloc);
        buf_span(&name, after);
        buf_u8(&name, 0);
        buf_text(&call->path, "&after=");
        path_escape(&call->path, (const char *)name.data);
        buf_close(&name);
    }
    rpc_start(copy->client, call);
}

/* ---- configs ---- */

static void ask_page(struct confman_copy *copy, struct span token, bool linearizable);

/* A list that is older than the copy comes from a lagging member, or from a cluster that was
 * restored from a backup. Only a linearizable read tells them apart. Returns true if that has to be
 * made first. */
static bool restart_if_older(struct confman_copy *copy, const struct page *page, bool linearizable)
{
    if (copy->gathered.n || page->revision >= copy->shown[OF_CONFIGS])
        return false;
    if (!linearizable) {
        ask_page(copy, SPAN_NONE, true);
        return true;
    }
    if (copy->resolves) { /* The application has to report again. */
        follow_forget_revisions(copy);
        copy->rotated = true;
    }
    return false;
}

/* Returns true if the server is sealed and the load starts again at another one. */
static bool restart_if_sealed(struct confman_copy *copy, const struct page *page)
{
    size_t i = 0;
    while (i < page->n && !page->items[i].sealed)
        i++;
    if (i == page->n)
        return false;
    copy->sealed_retry_ms = client_now(copy->client) + SEALED_RETRY_MS;
    if (!fallback_next_endpoint(copy->client))
        return false;
    copy_ask_end(copy);
    copy->phase = COPY_LOAD;
    return true;
}

static void got_page(struct confman *c, struct rpc *call)
{
    struct confman_copy *copy = take(call);
    struct page page = { 0 };
    struct arena *arena = &copy->made->arena;
    struct span text = arena_copy(arena, buf_all(&call->in));
    (void)c;
    if (call->error.code == CONFMAN_OK &&
        (!decode_page(text, arena, &page) || copy->gathered.n + page.n > CONFIGS_MAX ||
         (!page.n && page.next.len)))
        error_set(&call->error, CONFMAN_PROTOCOL,
                  "the server's response cannot be decoded: is it a confman server?");
    if (call->error.code != CONFMAN_OK)
        copy_failed(copy, &call->error);
    if (call->error.code != CONFMAN_OK || restart_if_older(copy, &page, call->about != 0) ||
        restart_if_sealed(copy, &page)) {
        rpc_free(call);
        return;
    }
    copy->no_store = copy->no_store || call->no_store;
    /* If only the page is marked, any of its configs may contain the secret. */
    bool all_secret = call->no_store;
    for (size_t i = 0; i < page.n; i++)
        all_secret = all_secret && !page.items[i].secret;
    for (size_t i = 0; i < page.n; i++) {
        struct item item = page.items[i];
        item.secret |= all_secret;
        VEC_PUSH(&copy->gathered, &copy->alloc, item);
    }
    copy->seen[OF_CONFIGS] = page.revision;
    if (page.next.len)
        ask_page(copy, page.next, false);
    else if (copy->wants[OF_FLAGS])
        ask_flags(copy, SPAN_NONE);
    else
        loaded(copy);
    rpc_free(call);
}

static void ask_page(struct confman_copy *copy, struct span token, bool linearizable)
{
    struct rpc *call = ask(copy, "GET", got_page);
    call->about = linearizable;
    buf_text(&call->path, "/v1/config");
    path_begin_query(&call->path, copy->names_environment ? copy->environment : NULL);
    buf_format(&call->path, "%s&limit=%d&prefix=", copy->resolves ? "&resolve=true" : "",
               (int)PAGE);
    path_escape(&call->path, copy->prefix);
    if (linearizable)
        buf_text(&call->path, "&consistency=linearizable");
    if (token.len) {
        buf_text(&call->path, "&page_token=");
        path_escape(&call->path, arena_text(&copy->made->arena, token));
    }
    rpc_start(copy->client, call);
}

void copy_load(struct confman_copy *copy)
{
    copy_ask_end(copy);
    copy->phase = COPY_LOADING;
    copy->digest[0] = 0;
    copy->no_store = copy->by_views = false;
    copy->sealed_retry_ms = copy->held_until = 0;
    /* The next subscription starts after this load, and reports no change that came before it. The
     * load does not show whether a named secret has changed. */
    copy->rotated |= copy->follows_secrets && copy->named_secrets && copy->configs &&
                     (!copy->failures || copy->error.code != CONFMAN_DENIED);
    if (copy->wants[OF_CONFIGS]) {
        copy->made = part_store_open();
        ask_page(copy, SPAN_NONE, false);
    } else {
        ask_flags(copy, SPAN_NONE);
    }
}

/* ---- what has changed ---- */

void copy_gather(struct confman_copy *copy, const struct item *item)
{
    if (!copy->made)
        copy->made = part_store_open();
    struct item kept = item_copy(item, &copy->made->arena);
    VEC_PUSH(&copy->gathered, &copy->alloc, kept);
}

static int by_key_and_arrival(const void *a, const void *b)
{
    const struct item *x = *(const struct item *const *)a, *y = *(const struct item *const *)b;
    int order = span_compare(x->key, y->key);
    return order ? order : (x > y) - (x < y);
}

/* Returns the newest gathered item of each key, sorted. */
static const struct item **sort_gathered(struct confman_copy *copy, size_t *n)
{
    size_t count = copy->gathered.n;
    *n = 0;
    if (!count)
        return NULL;
    const struct item **all = ARENA_ARRAY(&copy->made->arena, const struct item *, count);
    for (size_t i = 0; i < count; i++)
        all[i] = &copy->gathered.items[i];
    qsort(all, count, sizeof(*all), by_key_and_arrival);
    for (size_t i = 0; i < count; i++)
        if (i + 1 == count || !span_equal(all[i]->key, all[i + 1]->key))
            all[(*n)++] = all[i];
    return all;
}

void copy_change(struct confman_copy *copy)
{
    struct part *made = NULL;
    size_t n;
    const struct item **changed = sort_gathered(copy, &n);
    if (copy->view == VIEW_FULL || n)
        made = part_change_configs(copy->view == VIEW_FULL ? NULL : copy->configs, changed, n,
                                   copy->seen[OF_CONFIGS]);
    copy->view = VIEW_NONE; /* The views are taken in, so their digest stays. */
    copy_ask_end(copy);
    copy_loaded(copy, made);
}
