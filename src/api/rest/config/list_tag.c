/* Computes the ETag of a list of configs. Recent ETags and bodies are cached, so that repeated
 * requests skip merging, resolving and encoding.
 *
 * The ETag is a hash of the page as this caller receives it, so it reflects inheritance,
 * references, permissions and rollouts. It is a weak ETag because it leaves out the page's
 * `revision`, which changes with every write to the store. */
#include "api/rest/config/list_tag.h"
#include "api/rest/config/item.h"
#include "base/format.h"
#include "base/hash.h"

static uint64_t hash_text(const char *text, uint64_t seed)
{
    return text ? hash_bytes(span_text(text), seed) : seed;
}

/* Hashes one config for an ETag. The author, creation time and change log are left out, because the
 * hashed revision and update time already identify the write. */
static uint64_t hash_item(const struct config_item *i, const struct config_list_tags *tags,
                          uint64_t seed)
{
    const int64_t numbers[] = { i->revision,   i->updated_ms,  i->mark.number, (int64_t)i->mark.id,
                                i->mark.local, i->mark.staged, i->type,        i->secret };
    uint64_t hash = hash_bytes(span_of(numbers, sizeof(numbers)), seed);
    hash = hash_text(i->template_hash, hash_text(i->unresolved, hash_bytes(i->mark.key, hash)));
    /* Use a keyed hash for a secret value. With a plain hash, anybody who sees the ETag could check
     * guesses of the secret against it. */
    return i->secret ? siphash(tags->key, span_of(&hash, sizeof(hash)), i->value)
                     : hash_bytes(i->value, hash);
}

uint64_t config_list_compute_etag(const struct rest_call *call, const struct config_items *page)
{
    uint64_t hash =
        hash_bytes(page->next_page_token, hash_bytes(call->environment, page->filtered));
    for (size_t i = 0; i < page->n; i++)
        hash = hash_item(&page->items[i], call->world->list_tags, hash);
    return hash;
}

uint64_t config_list_cache_key(const struct rest_call *call)
{
    const struct config_callbacks *callbacks = call->world;
    if (call->revision || call->after.len || call->filter)
        return 0;
    const int64_t numbers[] = { call->limit, call->own, call->resolve, call->stable };
    const struct span texts[] = { span_of(numbers, sizeof(numbers)), call->environment,
                                  call->prefix, call->labels };
    uint64_t hash = callbacks->list_state(callbacks->context);
    for (size_t i = 0; hash && i < sizeof(texts) / sizeof(texts[0]); i++)
        hash = siphash(callbacks->list_tags->key, span_of(&hash, sizeof(hash)), texts[i]);
    return hash;
}

static struct config_list_tag *slot_of(const struct rest_call *call, uint64_t key)
{
    return &call->world->list_tags->slots[key % CONFIG_LIST_TAGS];
}

void config_list_cache_put_etag(const struct rest_call *call, uint64_t cache_key,
                                const struct config_items *page, uint64_t etag)
{
    /* Do not cache a page with secrets, values from an external provider, unresolved references or
     * a page token. Such a page can change while its cache key stays the same. */
    bool cacheable = cache_key && !page->next_page_token.len;
    for (size_t i = 0; i < page->n && cacheable; i++)
        cacheable = !page->items[i].secret && !page->items[i].unresolved;
    if (cacheable)
        *slot_of(call, cache_key) = (struct config_list_tag){ cache_key, etag };
}

bool config_list_cache_get_etag(const struct rest_call *call, uint64_t cache_key, uint64_t *etag)
{
    *etag = slot_of(call, cache_key)->tag;
    return cache_key && slot_of(call, cache_key)->key == cache_key;
}

static struct config_list_body *body_of(const struct rest_call *call, uint64_t key)
{
    return &call->world->list_tags->bodies[key % CONFIG_LIST_BODIES];
}

void config_list_cache_put_body(const struct rest_call *call, uint64_t cache_key,
                                const struct http_answer *answer)
{
    struct span text = answer->body;
    if (answer->status != 200 || answer->deferred || text.len > CONFIG_LIST_BODY_BYTES)
        return;
    /* Cache the body only up to its last colon. This cuts off the value of "revision", which
     * changes with every write. "revision" is always the last field here, because pages that end
     * with "next_page_token" or "filtered" are not cached. */
    while (text.data[text.len - 1] != ':')
        text.len--;
    struct config_list_body *body = body_of(call, cache_key);
    body->key = cache_key;
    buf_reset(&body->text);
    buf_span(&body->text, text);
}

bool config_list_respond_from_cache(const struct rest_call *call, uint64_t cache_key,
                                    int64_t revision, struct arena *arena, struct http_answer *out)
{
    const struct config_list_body *body = body_of(call, cache_key);
    if (body->key != cache_key)
        return false;
    struct span end = span_text(arena_format(arena, "%lld}", (long long)revision));
    if (body->text.len + end.len > call->answer_bytes_max)
        return false;
    *out =
        (struct http_answer){ .status = 200, .body = ARENA_JOIN(arena, buf_all(&body->text), end) };
    http_answer_add_header(out, "content-type", SPAN("application/json"));
    http_answer_add_header(out, "etag",
                           config_list_format_etag(slot_of(call, cache_key)->tag, arena));
    return true;
}

struct span config_list_format_etag(uint64_t etag, struct arena *arena)
{
    return span_text(arena_format(arena, "W/\"%016llx\"", (unsigned long long)etag));
}

/* Responds with 304 if If-None-Match contains the ETag. The header may list several ETags, so this
 * searches it for the quoted ETag as a substring. The "W/" prefix is left out of the search,
 * because the header uses weak comparison, which ignores it (RFC 9110 13.1.2). */
bool config_list_respond_if_not_modified(const struct rest_call *call, uint64_t etag,
                                         struct arena *arena, struct http_answer *out)
{
    if (!call->has_tag || !call->tag.len)
        return false;
    struct span text = config_list_format_etag(etag, arena), quoted = span_from(text, 2);
    if (!span_is(call->tag, "*") && !memmem(call->tag.data, call->tag.len, quoted.data, quoted.len))
        return false;
    *out = (struct http_answer){ .status = 304 };
    http_answer_add_header(out, "etag", text);
    return true;
}
