/* /v1/conflicts?region=*: lists, restores and discards the conflicts of all regions.
 *
 * Each region keeps its own list. The request runs here first (conflicts.c), and is then forwarded
 * without that parameter to the other regions, one after the other. Each of them authorizes the
 * caller itself. */
#include "base/format.h"
#include "node/routing/routing_int.h"

enum {
    REMOTE_TIMEOUT_MS = 2000
}; /* timeout of a request to another region to list or discard conflicts */

struct survey {
    struct work work;
    struct span method; /* HTTP method of the client's request */
    /* The name and response body of each region, starting with the local region. A body is empty
     * unless the region answered with 200. */
    struct span names[REGIONS_MAX + 1], bodies[REGIONS_MAX + 1];
    bool silent[REGIONS_MAX + 1];
    /* True for each region that gave no result because it responded with 401 or 403. */
    bool denied[REGIONS_MAX + 1];
    bool timed_out; /* a region timed out, and may still execute the request */
    size_t n, n_queried;
    /* For a request on one conflict: the first response, and the region that sent it. */
    struct span result, answerer;
};

static void write_regions(struct jsonw *w, const char *name, const struct survey *s,
                          const bool *chosen)
{
    jsonw_put_array(w, name);
    for (size_t i = 0; i < s->n; i++)
        if (chosen[i])
            jsonw_text(w, s->names[i]);
    jsonw_array_end(w);
}

/* Writes all fields of `object` into the JSON object that `w` is currently writing. */
static void copy_fields(struct call *call, struct jsonw *w, json_t *object)
{
    const char *name;
    json_t *value;
    struct buf text;
    buf_open(&text, &call->node->alloc);
    json_object_foreach(object, name, value)
    {
        buf_reset(&text);
        jsonr_write_lossless(value, &text);
        jsonw_name(w, name);
        jsonw_raw(w, buf_all(&text));
    }
    buf_close(&text);
}

static json_t *parse(struct span body)
{
    char why[JSONR_WHY_MAX];
    json_t *out;
    return body.len && jsonr_parse_file_contents(body, true, &out, why) == ERR_OK ? out : NULL;
}

/* ---- merging the regions' pages ---- */

struct cursor {
    json_t *page;
    size_t at;
    /* The ID of the conflict at index `at`. If `at` is past the last item, this is the region's
     * token for its next page, or empty if there is no next page. */
    struct span id;
};

static json_t *cursor_item(const struct cursor *c)
{
    return json_array_get(json_object_get(c->page, "items"), c->at);
}

static void cursor_seek(struct cursor *c, size_t at, struct arena *arena)
{
    struct buf text;
    c->at = at;
    json_t *id = cursor_item(c) ? json_object_get(cursor_item(c), "id")
                                : json_object_get(c->page, "next_page_token");
    buf_open(&text, arena->alloc);
    if (json_is_string(id))
        jsonr_append_as_plain_string_or_json(id, &text);
    c->id = arena_take(arena, &text);
}

/* Returns the cursor with the lowest conflict ID, or NULL. Each cursor reads one page of one
 * region's conflicts.
 *
 * At the end of its page, a cursor's ID is the token of the next page, which has not been fetched.
 * The caller must stop merging at that ID. So such a cursor wins a tie with one that still has a
 * conflict to return. */
static const struct cursor *lowest(const struct cursor *cursors, size_t n)
{
    const struct cursor *best = NULL;
    for (const struct cursor *c = cursors; c < cursors + n; c++) {
        int order = best ? span_compare(c->id, best->id) : -1;
        if (c->id.len && (order < 0 || (order == 0 && !cursor_item(c))))
            best = c;
    }
    return best;
}

/* True if the key's current value equals the value of the write that lost the conflict, for example
 * because another region has restored that write. */
static bool is_restored(const json_t *item)
{
    const json_t *now = json_object_get(item, "current");
    if (jsonr_get_bool(item, "deleted"))
        return !now && span_is(jsonr_get_text(item, "kind"), "key");
    return now && json_equal(json_object_get(now, "value"), json_object_get(item, "value")) &&
           json_equal(json_object_get(now, "type"), json_object_get(item, "type"));
}

/* True if `region` stores the prefix of the conflict's key. Only such regions know the key's
 * current value. */
static bool stores_key(const struct node *n, struct span region, const json_t *item)
{
    uint32_t group =
        region_get_key_placement(n->machine.regions, jsonr_get_text(item, "key")).group;
    return !group ||
           region_is_in_replication_group(regions_current_table(n->machine.regions), region, group);
}

static void respond_with_list(struct call *call, struct survey *s)
{
    struct cursor cursors[REGIONS_MAX + 1];
    const struct cursor *next;
    struct json_response a;
    int64_t remaining = call->rest->regions->limit;
    for (size_t i = 0; i < s->n; i++) {
        cursors[i].page = parse(s->bodies[i]);
        s->silent[i] = !cursors[i].page;
        cursor_seek(&cursors[i], 0, &call->arena);
    }
    struct jsonw *w = json_response_begin(call, &a);
    jsonw_put_array(w, "items");
    while ((next = lowest(cursors, s->n)) && cursor_item(next) && remaining > 0 &&
           a.body.len < CONFLICTS_PAGE_BYTES_MAX) {
        bool listed[REGIONS_MAX + 1];
        json_t *item = cursor_item(next);
        struct span id = next->id;
        for (size_t i = 0; i < s->n; i++)
            if ((listed[i] = span_equal(cursors[i].id, id)))
                cursor_seek(&cursors[i], cursors[i].at + 1, &call->arena);
        if (is_restored(item) && stores_key(call->node, s->names[next - cursors], item))
            continue;
        jsonw_object(w);
        copy_fields(call, w, item);
        write_regions(w, "regions", s, listed);
        jsonw_object_end(w);
        remaining--;
    }
    jsonw_array_end(w);
    if (next)
        jsonw_put_text(w, "next_page_token", next->id);
    write_regions(w, "unreachable", s, s->silent);
    write_regions(w, "denied", s, s->denied);
    for (size_t i = 0; i < s->n; i++)
        json_decref(cursors[i].page);
    json_response_send(call, &a);
}

/* ---- one conflict ---- */

static void respond_with_result(struct call *call, const struct survey *s)
{
    struct json_response a;
    for (size_t i = 0; !s->result.len && i < s->n; i++)
        if (s->silent[i]) {
            routing_reject_call(call, s->timed_out ? ERR_HOME_SILENT : ERR_REGION_UNREACHABLE,
                                "region %.*s; no other one has a conflict with that id",
                                TEXT(s->names[i]));
            return;
        }
    if (!s->result.len) {
        call_refuse_http(call, ERR_NOT_FOUND, "no region has a conflict with that id");
        return;
    }
    json_t *result = parse(s->result);
    struct jsonw *w = json_response_begin(call, &a);
    copy_fields(call, w, result);
    json_decref(result);
    write_regions(w, "unreachable", s, s->silent);
    write_regions(w, "denied", s, s->denied);
    call->regional->answerer = s->answerer;
    json_response_send(call, &a);
}

/* ---- asking the regions ---- */

static void on_response(struct routing_call_state *x);

static void query_next(struct call *call, struct survey *s)
{
    const struct region_rest_request *request = call->rest->regions;
    bool lists = request->verb == REGIONS_CONFLICTS;
    bool done =
        s->result.len && (request->verb == REGIONS_CONFLICT || request->scope == CONFLICTS_ANY);
    bool restores = request->verb == REGIONS_RESTORE && !s->result.len;
    call->regional->answerer = SPAN_NONE;
    if (done || s->n_queried == s->n) {
        call->http.method = s->method;
        if (lists)
            respond_with_list(call, s);
        else
            respond_with_result(call, s);
        return;
    }
    if (lists || request->verb == REGIONS_CONFLICT) {
        call->http.method = SPAN("GET");
    } else if (s->result.len) {
        /* One region has already restored or discarded the conflict. Ask the remaining regions only
         * to delete their records of it. */
        call->http.method = SPAN("DELETE");
        call->http.path = ARENA_JOIN(&call->arena, SPAN("/v1/conflicts/"), request->name);
        call->http.query = call->http.body = SPAN_NONE;
    }
    forward_call_to_region(call->regional, s->names[s->n_queried++],
                           restores ? FORWARD_MS : REMOTE_TIMEOUT_MS, on_response);
}

static void on_response(struct routing_call_state *x)
{
    struct call *call = x->call;
    struct survey *s = (struct survey *)call->work;
    enum region_verb verb = call->rest->regions->verb;
    int status = x->answer ? x->answer->status : 0;
    bool searching = verb != REGIONS_CONFLICTS && !s->result.len;
    /* Stop and respond to the client if the region returned an error other than 404. Also stop if a
     * restore request got no response: it may have taken effect, and must not run again in another
     * region. */
    if (searching && status != 200 && status != 404 &&
        (status || (verb == REGIONS_RESTORE && x->err == ERR_HOME_SILENT))) {
        call->http.method = s->method;
        forward_send_response_to_client(x);
        return;
    }
    s->timed_out |= x->err == ERR_HOME_SILENT;
    s->silent[s->n_queried - 1] = status != 200 && status != 404;
    s->denied[s->n_queried - 1] = status == 401 || status == 403;
    if (status == 200)
        s->bodies[s->n_queried - 1] = x->answer->body;
    if (status == 200 && searching) {
        s->result = x->answer->body;
        s->answerer = x->answerer;
    }
    query_next(call, s);
}

void conflicts_fan_out(struct call *call, struct span local_response)
{
    static const struct work_ops surveying = { 0 };
    const struct regions *regions = call->node->machine.regions;
    const struct region_table *t = regions_current_table(regions);
    struct survey *s = ARENA_NEW(&call->arena, struct survey);
    s->method = call->http.method;
    s->names[0] = t ? arena_copy(&call->arena, regions_local_name(regions)) : SPAN_NONE;
    s->bodies[0] = local_response;
    s->result = call->rest->regions->verb == REGIONS_CONFLICTS ? SPAN_NONE : local_response;
    s->n = s->n_queried = 1;
    for (size_t i = 0; t && i < t->n_regions; i++)
        if (!span_equal(t->regions[i].name, s->names[0]))
            s->names[s->n++] = arena_copy(&call->arena, t->regions[i].name);
    query_remove_params_by_name(&call->http.query, SPAN("region"), &call->arena);
    routing_get_call_state(call)->conflict = SPAN_NONE;
    call_push_work_item(call, &s->work, &surveying);
    query_next(call, s);
}
