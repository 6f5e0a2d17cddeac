/* Parses the query of GET /v1/search and encodes its results. */
#include "api/rest/admin/search.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "base/text.h"

static const char *const kind_names[SEARCH_KINDS] = { "config", "flag", "secret", "service" };

struct query_parser {
    struct search_query *query;
    const char **detail;
    struct span kind, environment, name_space, after;
};

static enum err parse_param(void *context, struct span name, struct span value)
{
    struct query_parser *p = context;
    if (span_is(name, "limit")) {
        *p->detail = "limit must be a number from 1 to 1000";
        return query_parse_int(value, 1, SEARCH_ITEMS_MAX, &p->query->limit);
    }
    if (span_is(name, "unhealthy")) {
        *p->detail = "unhealthy must be true or false";
        return query_parse_bool(value, &p->query->unhealthy);
    }
    if (span_is(name, "q"))
        p->query->text = value;
    else if (span_is(name, "kind"))
        p->kind = value;
    else if (span_is(name, "environment"))
        p->environment = value;
    else if (span_is(name, "namespace"))
        p->name_space = value;
    else if (span_is(name, "page_token"))
        p->after = value;
    else
        return http_refuse(p->detail, ERR_BAD_REQUEST,
                           "unknown query parameter; the valid ones are: q kind environment "
                           "namespace unhealthy limit page_token");
    return ERR_OK;
}

/* Restricts the search to the result kinds from `first` to `last`. Used for query parameters that
 * apply only to some kinds. */
static void narrow(struct search_query *q, enum search_kind first, enum search_kind last)
{
    q->first = first > q->first ? first : q->first;
    q->last = last < q->last ? last : q->last;
}

/* Determines from the query's filters which kinds of result to search for. Returns an error message
 * if the filters are invalid, or NULL. */
static const char *choose_kinds(const struct query_parser *p)
{
    struct search_query *q = p->query;
    if (p->kind.len) {
        enum search_kind kind = SEARCH_CONFIG;
        while (kind < SEARCH_KINDS && !span_is(p->kind, kind_names[kind]))
            kind++;
        if (kind == SEARCH_KINDS)
            return "kind must be config, flag, secret or service";
        narrow(q, kind, kind);
    }
    if (p->environment.len)
        narrow(q, SEARCH_CONFIG, SEARCH_FLAG);
    if (p->name_space.len)
        narrow(q, SEARCH_SECRET, SEARCH_SERVICE);
    if (q->unhealthy)
        narrow(q, SEARCH_SERVICE, SEARCH_SERVICE);
    q->scope = p->environment.len ? p->environment : p->name_space;
    if (q->scope.len && memchr(q->scope.data, '/', q->scope.len))
        return "an environment or namespace cannot contain a slash";
    return q->first <= q->last ? NULL
                               : "these filters exclude each other: environment applies to configs "
                                 "and flags, namespace to secrets and services, unhealthy to "
                                 "services";
}

/* Decodes a paging cursor. It is base64url text of one byte for the result kind, followed by the
 * position at which the search resumes. */
static bool read_cursor(struct search_query *q, struct span text, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    bool decoded = base64_decode(text, true, &b);
    struct span cursor = arena_take(arena, &b);
    if (!decoded || cursor.len < 2 || cursor.data[0] < q->first || cursor.data[0] > q->last)
        return false;
    q->first = (enum search_kind)cursor.data[0];
    q->after = span_from(cursor, 1);
    return true;
}

enum err rest_parse_search_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    struct search_query *q = c->search = ARENA_NEW(arena, struct search_query);
    struct query_parser p = { .query = q, .detail = detail };
    *q = (struct search_query){ .last = SEARCH_SERVICE, .limit = SEARCH_ITEMS_DEFAULT };
    *detail = "a percent escape in the query is not valid";
    enum err e = http_query_each(http->query, arena, parse_param, &p);
    if (e != ERR_OK)
        return e;
    *detail = q->text.len > SEARCH_TEXT_MAX
                  ? "the search text (q) is longer than 200 bytes; shorten it"
                  : choose_kinds(&p);
    if (!*detail && p.after.len && !read_cursor(q, p.after, arena))
        *detail = "page_token must be the next_page_token of the same search";
    return *detail ? ERR_BAD_REQUEST : ERR_OK;
}

static void write_instances(struct jsonw *w, const struct search_item *item)
{
    size_t all = 0;
    for (int i = 0; i < CATALOG_STATUSES; i++) {
        jsonw_put_number(w, catalog_status_text((enum catalog_status)i),
                         (int64_t)item->instances[i]);
        all += item->instances[i];
    }
    jsonw_put_number(w, "instances", (int64_t)all);
}

struct span search_encode_result_item_json(const struct search_item *item, struct arena *arena)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_string(&w, "kind", kind_names[item->kind]);
    jsonw_put_text(&w, item->kind <= SEARCH_FLAG ? "environment" : "namespace", item->scope);
    jsonw_put_text(&w, "name", item->name);
    jsonw_put_number_if_set(&w, "version", item->version);
    if (item->updated_ms)
        jsonw_put_time(&w, "updated_at", item->updated_ms);
    jsonw_put_text_if_set(&w, "updated_by", item->by);
    jsonw_put_bool_if_set(&w, "deleted", item->deleted);
    jsonw_put_text_if_set(&w, "description", utf8_truncate(item->description, SEARCH_FIELD_MAX));
    jsonw_put_text_if_set(&w, "owner", utf8_truncate(item->owner, SEARCH_FIELD_MAX));
    if (item->n_tags)
        jsonw_put_texts(&w, "tags", item->tags, item->n_tags);
    jsonw_put_bool_if_set(&w, "more_tags", item->more_tags);
    jsonw_put_text_if_set(&w, "address", utf8_truncate(item->address, SEARCH_FIELD_MAX));
    if (item->kind == SEARCH_SERVICE)
        write_instances(&w, item);
    jsonw_object_end(&w);
    return arena_take(arena, &b);
}

void search_build_json_results_page(const struct span *items, size_t n, enum search_kind kind,
                                    struct span next_page_cursor, struct arena *arena,
                                    struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_array(w, "items");
    for (size_t i = 0; i < n; i++)
        jsonw_raw(w, items[i]);
    jsonw_array_end(w);
    if (next_page_cursor.len) {
        uint8_t first = (uint8_t)kind;
        struct buf b;
        buf_open(&b, arena->alloc);
        base64_encode(ARENA_JOIN(arena, span_of(&first, 1), next_page_cursor), true, &b);
        jsonw_put_text(w, "next_page_token", arena_take(arena, &b));
    }
    http_finish_json_response(w, 200, arena, out);
}
