/* The requests and responses of batches, for programs that were written for release 0.4. */
#include "api/rest/rest_int.h"
#include "api/rest/change/change.h"
#include "api/rest/change/transaction.h"

enum { BATCHES_LISTED_MAX = 100 };

static enum err parse_query_param(void *context, struct span name, struct span value)
{
    struct batch_request *a = context;
    if (span_is(name, "limit"))
        return query_parse_int(value, 1, BATCHES_LISTED_MAX, &a->limit);
    return span_is(name, "before") ? query_parse_int(value, 1, INT64_MAX, &a->before)
                                   : ERR_BAD_REQUEST;
}

enum err rest_parse_batches_request(const struct http_request *http, struct arena *arena,
                                    struct rest_call *c, const char **detail)
{
    struct batch_request *a = c->batch = ARENA_NEW(arena, struct batch_request);
    a->limit = BATCHES_LISTED_MAX;
    *detail = "the valid parameters are limit, from 1 to 100, and before, the number of a batch";
    return http_query_each(http->query, arena, parse_query_param, a);
}

enum err rest_parse_batch_request(const struct http_request *http, struct arena *arena,
                                  struct rest_call *c, const char **detail)
{
    struct batch_request *a = c->batch = ARENA_NEW(arena, struct batch_request);
    const struct span resume = SPAN(":resume");
    bool posts = span_is(http->method, "POST");
    struct span id;
    a->verb = posts ? BATCHES_RESUME : BATCHES_GET;
    enum err e = rest_decode_path_param(c, arena, &id, detail);
    if (e != ERR_OK)
        return e;
    *detail = posts ? "POST requires the number of a batch, followed by :resume"
                    : "the path must contain the number of a batch";
    if (posts && id.len > resume.len && span_equal(span_from(id, id.len - resume.len), resume))
        id.len -= resume.len;
    else if (posts)
        return ERR_BAD_REQUEST;
    return !http->query.len && number_read(id, &a->id) && a->id > 0 ? ERR_OK : ERR_BAD_REQUEST;
}

/* ---- responses ---- */

static void write_batch_fields(struct jsonw *w, const struct batch *b, const struct kv *kv,
                               struct arena *arena)
{
    bool is_stored = b->id < BATCH_STORED_IDS_END;
    const struct kv_version *first =
        is_stored ? kv_get(kv, kv_key(b->head), kv_create_revision(b->head)) : b->head;
    int64_t left = b->state == BATCH_DONE ? 0 : batch_changes_remaining(kv, b, arena);
    jsonw_put_number(w, "id", b->id);
    jsonw_put_text_if_set(w, "state", batch_state_name(b->state));
    jsonw_put_text_if_set(w, "kind", b->kind);
    jsonw_put_text_if_set(w, "environment", b->environment);
    jsonw_put_text_if_set(w, "prefix", b->prefix);
    if (!b->in_parts)
        jsonw_put_number(w, "changed", b->changes - left);
    jsonw_put_number(w, "left", left);
    if (is_stored)
        jsonw_put_number(w, "unchanged", b->unchanged);
    jsonw_put_number_if_set(w, "removed", b->state == BATCH_DONE && !b->in_parts ? b->removed : 0);
    jsonw_put_number_if_set(w, "undoes", b->undoes);
    jsonw_put_number_if_set(w, "draft", b->draft);
    jsonw_put_text_if_set(w, "change_log", b->log);
    jsonw_put_text_if_set(w, "why", batch_explain(b, arena));
    jsonw_put_text_if_set(w, "by", draft_author(kv, b->head));
    if (first)
        jsonw_put_time(w, "began_at", kv_updated_ms(first));
    if (b->state == BATCH_DONE)
        jsonw_put_number(w, "revision", b->head->mod_revision);
}

void rest_respond_with_batch_or_batch_list(const struct batch *items, size_t n, bool as_list,
                                           int64_t next_page_cursor, const struct kv *kv,
                                           struct arena *arena, struct http_answer *out)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    if (as_list) {
        jsonw_object(&w);
        jsonw_put_array(&w, "items");
    }
    for (size_t i = 0; i < n; i++) {
        jsonw_object(&w);
        write_batch_fields(&w, &items[i], kv, arena);
        jsonw_object_end(&w);
    }
    if (as_list) {
        jsonw_array_end(&w);
        jsonw_put_number_if_set(&w, "next_before", next_page_cursor);
        jsonw_object_end(&w);
    }
    http_answer_set_body(out, 200, "application/json", &b, arena);
}

/* Returns a version that a large change has written, or NULL if the change was small. */
static const struct kv_version *large_write(const struct rest_call *call, const struct kv *kv,
                                            int64_t revision)
{
    const struct change_set *c = call->change;
    const struct kv_version *v = NULL;
    if ((c->is_validated || c->earlier.changed) && c->n && call->route != ROUTE_TXN)
        (void)kv_versions(kv, c->items[0].key, revision, &v, 1);
    return v;
}

void batch_write_id(struct jsonw *w, const struct rest_call *call, const struct kv *kv,
                    int64_t revision)
{
    const struct kv_version *v = large_write(call, kv, revision);
    if (v)
        jsonw_put_number(w, "batch", batch_id_of(v, call->change->earlier.changed > 0));
}

bool batch_respond_done(const struct rest_call *call, const struct kv *kv, int64_t revision,
                        struct arena *arena, struct http_answer *out)
{
    const struct change_set *c = call->change;
    const struct kv_version *v = call->returns ? large_write(call, kv, revision) : NULL;
    if (!v)
        return false;
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_number(w, "id", batch_id_of(v, c->earlier.changed > 0));
    jsonw_put_text(w, "state", batch_state_name(BATCH_DONE));
    change_write_counts(w, c);
    jsonw_put_number(w, "left", 0);
    jsonw_put_number_if_set(w, "draft", c->draft ? c->draft->id : 0);
    jsonw_put_text(w, "by", draft_author(kv, v));
    jsonw_put_number(w, "revision", revision);
    change_write_warning(w, c, arena);
    http_finish_json_response(w, 202, arena, out);
    return true;
}
