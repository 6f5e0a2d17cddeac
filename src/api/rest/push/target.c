/* Parses the requests about targets, and writes their responses. Neither an error nor a response
 * repeats a field's value, which could be a URL in the wrong place. */
#include "api/rest/push/target.h"
#include "api/rest/rest_int.h"
#include "base/format.h"

#define BAD_NAME "a target's name has up to 40 letters, digits, dashes and underscores"

static enum err parse_parameter(void *context, struct span name, struct span value)
{
    struct span *project = context;
    if (!span_is(name, "project") || project->len || project_name_error(value))
        return ERR_BAD_REQUEST;
    *project = value;
    return ERR_OK;
}

static bool set_field(struct target_request *r, const struct jdoc *v, struct arena *arena)
{
    struct notify_target *t = &r->target;
    struct span *text = span_is(v->name, "url")    ? &r->url
                        : span_is(v->name, "name") ? &t->name
                        : span_is(v->name, "kind") ? &t->kind
                                                   : NULL;
    if (span_is(v->name, "environments"))
        return notify_read_filter(v, arena, &t->environments);
    if (span_is(v->name, "events"))
        return notify_read_filter(v, arena, &t->events);
    if (text && v->type == JDOC_STRING)
        *text = arena_copy(arena, v->text);
    return text && v->type == JDOC_STRING;
}

static const char *parse_body(struct target_request *r, struct span json, struct arena *arena)
{
    struct jdoc *body;
    struct jdoc_fault fault;
    if (jdoc_read(json, arena, &body, &fault) != ERR_OK || body->type != JDOC_OBJECT)
        return "the body must be a JSON object";
    if (r->verb != TARGET_ADD)
        return body->n ? "a test takes no fields" : NULL;
    for (uint32_t i = 0; i < body->n; i++)
        if (!set_field(r, &body->items[i], arena))
            return "a target has the texts url, name and kind, and the lists environments and "
                   "events, with up to 64 texts each";
    for (size_t i = 0; i < r->target.events.n; i++)
        if (!notify_event_name_is_valid(r->target.events.items[i]))
            return arena_format(arena,
                                "item %zu of events is nothing that a target can get; name "
                                "`default`, a kind such as config, or a type such as "
                                "draft.proposed",
                                i + 1);
    return r->target.name.len && !notify_name_is_valid(r->target.name) ? BAD_NAME : NULL;
}

enum err rest_parse_target_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    struct target_request *r = c->target = ARENA_NEW(arena, struct target_request);
    struct span project = SPAN_NONE, name = SPAN_NONE;
    r->verb = c->route == ROUTE_NOTIFICATION_TEST         ? TARGET_TEST
              : c->deletes                                ? TARGET_REMOVE
              : http_method_in_list("POST", http->method) ? TARGET_ADD
                                                          : TARGET_LIST;
    if (http_query_each(http->query, arena, parse_parameter, &project) != ERR_OK)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "this request takes only the parameter project, with a project's name");
    r->target.project = arena_copy(arena, project);
    if (c->route != ROUTE_NOTIFICATIONS &&
        (rest_decode_path_param(c, arena, &name, detail) != ERR_OK || !notify_name_is_valid(name)))
        return http_refuse(detail, ERR_BAD_REQUEST, BAD_NAME);
    r->target.name = name;
    if (r->verb != TARGET_ADD && (r->verb != TARGET_TEST || !http->body.len))
        return ERR_OK;
    if (!http_body_is_json(http))
        return http_refuse(detail, ERR_MEDIA_TYPE, NULL);
    if (!(*detail = parse_body(r, http->body, arena)))
        return ERR_OK;
    r->target.name = name;
    return ERR_BAD_REQUEST;
}

static void put_time_if_set(struct jsonw *w, const char *name, int64_t ms)
{
    if (ms)
        jsonw_put_time(w, name, ms);
}

static void write_status(struct jsonw *w, const struct notify_status *s)
{
    const struct notify_target *t = &s->target;
    const struct notify_progress *p = &s->progress;
    jsonw_put_text(w, "name", t->name);
    jsonw_put_text_if_set(w, "project", t->project);
    jsonw_put_text(w, "kind", t->kind);
    jsonw_put_text(w, "host", t->host);
    jsonw_put_texts(w, "environments", t->environments.items, t->environments.n);
    jsonw_put_texts(w, "events", t->events.items, t->events.n);
    jsonw_put_text(w, "created_by", t->created_by);
    jsonw_put_time(w, "created", t->created_ms);
    jsonw_put_string(w, "state", p->failing ? "failing" : "ok");
    jsonw_put_number(w, "waiting", p->waiting);
    put_time_if_set(w, "last_success", p->success_ms);
    put_time_if_set(w, "last_failure", p->failure_ms);
    jsonw_put_text_if_set(w, "error", span_text(p->error));
    jsonw_put_number(w, "lost", p->lost);
    put_time_if_set(w, "last_loss", p->loss_ms);
}

void target_answer_list(struct notify_statuses all, struct arena *arena, struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_array(w, "targets");
    for (size_t i = 0; i < all.n; i++) {
        jsonw_object(w);
        write_status(w, &all.items[i]);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    http_finish_json_response(w, 200, arena, out);
}

void target_answer_done(const struct target_request *r, const char *secret, struct arena *arena,
                        struct http_answer *out)
{
    struct jsonw *w = http_begin_json_response(arena);
    if (r->verb == TARGET_ADD)
        write_status(w, &(struct notify_status){ .target = r->target });
    else
        jsonw_put_bool(w, r->verb == TARGET_TEST ? "sent" : "deleted", true);
    jsonw_put_number_if_set(w, "dropped", r->dropped);
    jsonw_put_string_if_set(w, "secret", secret);
    http_finish_json_response(w, r->verb == TARGET_ADD ? 201 : 200, arena, out);
}
