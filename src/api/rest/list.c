/* Gives all REST lists the same response format and pagination. This applies only to requests with
 * ?page_size= or ?page_token=. Those parameters are translated to the route's own, and the route's
 * response is rewritten to the fields "items" and "next_page_token". */
#include "api/rest/rest_int.h"
#include "api/rest/admin/region.h"
#include "base/text.h"
#include "wire/jdoc/jdoc.h"

enum { TOKEN_BYTES_MAX = 16 << 10, TIMELINE_PAGE_MAX = 500 };

static const struct list {
    const char *field, *key, *limit, *cursor, *next;
} lists[REST_ROUTES] = {
#define LIST(ROUTE, ...) [ROUTE_##ROUTE] = { __VA_ARGS__ },
#include "api/rest/list.def"
#undef LIST
};

struct rest_page {
    const struct list *list;
    size_t size;
    bool has_after;
    /* The decoded page token: the previous page's last key, or the route's own cursor. */
    struct span after;
    struct span name_prefix;
};

/* ---- the request ---- */

static bool has_own_tokens(const struct list *l)
{
    return strcmp(l->cursor, "page_token") == 0;
}

/* Only such a list takes name_prefix, which selects a range of its keys. */
static bool is_sorted_by_name(const struct list *l)
{
    struct span first = span_of(l->key, strcspn(l->key, " "));
    return span_is(first, "name") || span_is(first, "key") || span_is(first, ".");
}

static bool decode_token(struct span token, struct arena *arena, struct span *out)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    bool good = token.len <= TOKEN_BYTES_MAX && base64_decode(token, true, &b) && b.len;
    *out = arena_take(arena, &b);
    good = good && span_starts(*out, SPAN(">"));
    *out = good ? span_from(*out, 1) : SPAN_NONE;
    return good;
}

/* Returns a text that sorts just before all names with this prefix. */
static struct span name_before(struct span prefix, struct arena *arena)
{
    uint8_t last = prefix.len ? prefix.data[prefix.len - 1] : 0;
    uint8_t end[] = { (uint8_t)(last - 1), 0xff };
    return last ? ARENA_JOIN(arena, span_of(prefix.data, prefix.len - 1), span_of(end, 2))
                : SPAN_NONE;
}

/* Appends the paging parameters in the form that the route expects. They override earlier ones,
 * because routes use the last value of a repeated parameter. */
static struct span translate_query(struct span query, const struct rest_page *p, int route,
                                   struct arena *arena)
{
    size_t most = route == ROUTE_TIMELINE ? TIMELINE_PAGE_MAX : REST_PAGE_MAX;
    struct buf b;
    buf_open(&b, arena->alloc);
    /* Strip leading '&' characters, so that a query without parameters is an empty string. Routes
     * that take no parameters reject anything else. */
    while (query.len && query.data[0] == '&')
        query = span_from(query, 1);
    buf_span(&b, query);
    if (*p->list->limit)
        buf_format(&b, "&%s=%zu", p->list->limit, p->size < most ? p->size : most);
    struct span after = p->has_after ? p->after : name_before(p->name_prefix, arena);
    if (*p->list->cursor && (p->has_after || after.len)) {
        buf_format(&b, "&%s=", p->list->cursor);
        percent_encode(after, "", &b);
    }
    return arena_take(arena, &b);
}

enum err rest_convert_paging_params(struct http_request *http, struct arena *arena,
                                    struct rest_call *call, const char **detail)
{
    const struct list *l = &lists[call->route];
    struct span size, token = SPAN_NONE, prefix, unused;
    int64_t n = REST_PAGE_DEFAULT;
    if (!l->field)
        return ERR_OK;
    bool sized = query_remove_param(&http->query, "page_size", arena, &size);
    bool continues =
        !has_own_tokens(l) && query_remove_param(&http->query, "page_token", arena, &token);
    if (!sized && !continues)
        return ERR_OK;
    if (sized && query_parse_int(size, 1, REST_PAGE_MAX, &n) != ERR_OK)
        return http_refuse(detail, ERR_BAD_REQUEST, "page_size must be a number from 1 to 1000");
    if (query_remove_param(&http->query, "limit", arena, &unused))
        return http_refuse(detail, ERR_BAD_REQUEST, "use page_size instead of limit");
    struct rest_page *p = ARENA_NEW(arena, struct rest_page);
    *p = (struct rest_page){ .list = l, .size = (size_t)n, .has_after = token.len > 0 };
    if (p->has_after && !decode_token(token, arena, &p->after))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "page_token must be the next_page_token of the previous page");
    if (is_sorted_by_name(l) && query_remove_param(&http->query, "name_prefix", arena, &prefix) &&
        http_decode(prefix, true, arena, &p->name_prefix) != ERR_OK)
        return http_refuse(detail, ERR_BAD_REQUEST, "a percent escape in the query is not valid");
    http->query = translate_query(http->query, p, call->route, arena);
    bool has_the_shape = has_own_tokens(l) && strcmp(l->field, "items") == 0;
    call->page = has_the_shape ? NULL : p;
    return ERR_OK;
}

size_t rest_max_items_to_list_for_page(const struct rest_call *call)
{
    return call->page ? call->page->size + 1 : SIZE_MAX;
}

/* ---- JSON that the server has written ----
 *
 * It is split without building a tree, because a list may exceed the size and depth of a jdoc. */

/* Returns the text between the outer brackets or quotes of a JSON value, or an empty span if it
 * does not start with `bracket`. */
static struct span inside(struct span json, uint8_t bracket)
{
    return json.len >= 2 && json.data[0] == bracket ? span_of(json.data + 1, json.len - 2)
                                                    : SPAN_NONE;
}

/* Consumes and returns the first JSON field name or value in *rest. Also consumes the comma or
 * colon after it. */
static struct span take_value(struct span *rest)
{
    size_t i = 0, depth = 0;
    for (bool quoted = false; i < rest->len; i++) {
        uint8_t c = rest->data[i];
        if (quoted && c == '\\' && i + 1 < rest->len)
            i++;
        else if (quoted || c == '"')
            quoted = quoted != (c == '"');
        else if (c == '[' || c == '{')
            depth++;
        else if (depth && (c == ']' || c == '}'))
            depth--;
        else if (!depth && (c == ',' || c == ':'))
            break;
    }
    struct span value = span_of(rest->data, i);
    *rest = i < rest->len ? span_from(*rest, i + 1) : SPAN_NONE;
    return value;
}

static struct span find_field(struct span object, struct span name)
{
    for (struct span rest = inside(object, '{'); rest.len;) {
        struct span own = inside(take_value(&rest), '"'), value = take_value(&rest);
        if (span_equal(own, name))
            return value;
    }
    return SPAN_NONE;
}

/* Returns the content of a JSON string. Any other JSON value is returned unchanged. */
static struct span text_of(struct span value, struct arena *arena)
{
    struct jdoc *v;
    struct jdoc_fault error;
    if (!value.len || value.data[0] != '"')
        return value;
    return memchr(value.data, '\\', value.len) && jdoc_read(value, arena, &v, &error) == ERR_OK
               ? v->text
               : inside(value, '"');
}

/* ---- the response ---- */

struct item {
    struct span key, json;
};

static struct span key_of(struct span item, const char *fields, struct arena *arena)
{
    size_t len = strcspn(fields, " ");
    if (item.len && item.data[0] == '"')
        return text_of(item, arena);
    struct span first = text_of(find_field(item, span_of(fields, len)), arena);
    if (!fields[len])
        return first;
    struct span others = key_of(item, fields + len + 1, arena);
    return ARENA_JOIN(arena, first, SPAN("\0"), others);
}

static bool is_wanted(const struct rest_page *page, struct span key)
{
    return span_starts(key, page->name_prefix) &&
           (!page->has_after || span_compare(key, page->after) > 0);
}

static bool is_past_prefix(const struct rest_page *page, struct span key)
{
    return !span_starts(key, page->name_prefix) && span_compare(key, page->name_prefix) > 0;
}

/* Inserts an item into the sorted array `items`. Of the items that sort after the page token, the
 * array keeps the first page->size + 1. The extra one shows that another page follows. Returns the
 * inserted item, or NULL if the item is not kept. */
static struct item *insert_item(const struct rest_page *page, struct item *items, size_t *n,
                                struct item item)
{
    size_t at = 0;
    if (!is_wanted(page, item.key) ||
        (*n > page->size && span_compare(item.key, items[page->size].key) >= 0))
        return NULL;
    for (size_t end = *n; at < end;) {
        size_t middle = (at + end) / 2;
        if (span_compare(item.key, items[middle].key) < 0)
            end = middle;
        else
            at = middle + 1;
    }
    *n += *n <= page->size;
    memmove(items + at + 1, items + at, (*n - 1 - at) * sizeof(*items));
    items[at] = item;
    return &items[at];
}

/* Fills `out` with the items of the JSON array that belong on the requested page, sorted by key.
 * One extra item is included if another page follows. Returns the number of items. */
static size_t select_items(const struct rest_page *page, struct span array, struct arena *arena,
                           struct item *out)
{
    size_t n = 0;
    for (struct span rest = inside(array, '['); rest.len;) {
        struct item item = { .json = take_value(&rest) };
        item.key = key_of(item.json, page->list->key, arena);
        insert_item(page, out, &n, item);
    }
    return n;
}

/* Encodes a page token. A '>' is prepended so that even an empty key gives a non-empty token. */
static struct span encode_token(struct span position, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    base64_encode(ARENA_JOIN(arena, SPAN(">"), position), true, &b);
    return arena_take(arena, &b);
}

/* Writes one page of `array` as the field "items". Returns the next page token if more items of the
 * array follow, and otherwise an empty span. */
static struct span write_items(struct jsonw *w, const struct rest_page *page, struct span array,
                               struct arena *arena)
{
    if (!*page->list->key) {
        jsonw_put_raw(w, "items", array);
        return SPAN_NONE;
    }
    struct item *items = ARENA_ARRAY(arena, struct item, page->size + 1);
    size_t n = select_items(page, array, arena, items);
    jsonw_put_array(w, "items");
    for (size_t i = 0; i < n && i < page->size; i++)
        jsonw_raw(w, items[i].json);
    jsonw_array_end(w);
    return n > page->size ? encode_token(items[page->size - 1].key, arena) : SPAN_NONE;
}

const struct http_answer *rest_convert_to_paged_response(const struct rest_call *call,
                                                         const struct http_answer *a,
                                                         struct arena *arena)
{
    if (!call->page || a->status != 200)
        return a;
    const struct list *l = call->page->list;
    struct http_answer *out = ARENA_NEW(arena, struct http_answer);
    struct span array = *l->field ? find_field(a->body, span_text(l->field)) : a->body;
    if (!array.len || array.data[0] != '[') {
        http_build_error(ERR_BAD_REQUEST, "page_size and page_token are only for lists in JSON",
                         arena, out);
        return out;
    }
    struct jsonw *w = http_begin_json_response(arena);
    struct span token = write_items(w, call->page, array, arena);
    for (struct span rest = inside(a->body, '{'); rest.len;) {
        struct span name = inside(take_value(&rest), '"'), value = take_value(&rest);
        bool is_next = span_is(name, l->next);
        if (is_next && !token.len && !is_past_prefix(call->page, text_of(value, arena)))
            token = has_own_tokens(l) ? text_of(value, arena)
                                      : encode_token(text_of(value, arena), arena);
        /* Skip the route's original list and cursor fields, because "items" and "next_page_token"
         * replace them. Also skip the field "more" of the list of secrets, which would be wrong if
         * this page was shortened. */
        if (is_next || span_is(name, l->field) ||
            (call->route == ROUTE_SECRETS && span_is(name, "more")))
            continue;
        jsonw_key(w, name);
        jsonw_raw(w, value);
    }
    jsonw_put_text_if_set(w, "next_page_token", token);
    jsonw_object_end(w);
    *out = *a;
    out->body = arena_take(arena, w->out);
    return out;
}

/* ---- choosing the items of a page before they are encoded ---- */

struct rest_page_window {
    const struct rest_page *page;
    struct arena *arena;
    struct item *items; /* The items selected for the page so far; only their `key` field is set. */
    size_t n;
};

struct rest_page_window *rest_page_key_range_open(const struct rest_call *call, struct arena *arena)
{
    if (!call->page)
        return NULL;
    struct rest_page_window *window = ARENA_NEW(arena, struct rest_page_window);
    window->page = call->page;
    window->arena = arena;
    window->items = ARENA_ARRAY(arena, struct item, call->page->size + 1);
    return window;
}

/* Returns a list item's key as it will appear in the JSON response, with invalid UTF-8 replaced.
 * Pagination later reads the keys back from that response, and they must equal the keys that are
 * computed here. */
static struct span key_in_response(struct span key, struct arena *arena)
{
    struct buf b;
    struct jsonw w;
    if (utf8_valid(key))
        return key;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_text(&w, key);
    return text_of(arena_take(arena, &b), arena);
}

void rest_page_key_range_add_key(struct rest_page_window *window, struct span key)
{
    struct item item = { .key = key_in_response(key, window->arena) };
    struct item *kept = insert_item(window->page, window->items, &window->n, item);
    if (kept)
        kept->key = arena_copy(window->arena, kept->key);
}

bool rest_key_is_within_current_page(const struct rest_page_window *window, struct span key)
{
    if (!window)
        return true;
    key = key_in_response(key, window->arena);
    return window->n && is_wanted(window->page, key) &&
           span_compare(key, window->items[window->n - 1].key) <= 0;
}
