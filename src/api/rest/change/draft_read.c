/* What is asked of drafts. */
#include "api/rest/change/change.h"
#include "base/time.h"
#include "core/config/change/directory.h"
#include "core/config/restore/secret_change.h"

/* ---- times: RFC 3339, as jsonw_time has them, or milliseconds since 1970 ---- */

bool moment_read(struct span s, int64_t *ms)
{
    return number_read(s, ms) ? *ms <= DRAFT_TIME_MAX : rfc3339_parse(s, ms);
}

static enum err read_at(const struct jdoc *body, struct draft_request *d, const char **detail)
{
    const struct jdoc *at = jdoc_get(body, "at");
    *detail = "/at: must be a time like 2026-11-21T09:00:00Z, or milliseconds since 1970";
    bool good = jdoc_is(at, JDOC_STRING) || jdoc_is(at, JDOC_NUMBER);
    return good && moment_read(at->text, &d->at_ms) ? ERR_OK : ERR_BAD_REQUEST;
}

/* A client with one type for all actions sends a time that it does not use as null, "" or 0. */
static bool names_time(const struct jdoc *at)
{
    bool scalar = jdoc_is(at, JDOC_STRING) || jdoc_is(at, JDOC_NUMBER);
    return scalar ? at->text.len && !span_is(at->text, "0") : at && at->type != JDOC_NULL;
}

/* ---- bodies ---- */

static enum err read_proposal(struct change_set *c, struct jdoc *body, struct arena *arena,
                              const char **detail)
{
    static const char *const members[] = { "written_by", "title",     "changes",
                                           "change_log", "directory", NULL };
    /* An edit takes all members but the first. */
    enum err e = change_members(body, c->draft->id ? members + 1 : members, arena, detail);
    if (e == ERR_OK)
        e = change_text(body, "written_by", AUTH_NAME_MAX, arena, &c->draft->written_by, detail);
    if (e == ERR_OK)
        e = change_text(body, "directory", DIRECTORY_NAME_MAX, arena, &c->draft->directory, detail);
    if (e == ERR_OK)
        e = change_text(body, "title", DRAFT_TITLE_MAX, arena, &c->draft->title, detail);
    if (e == ERR_OK)
        e = change_text(body, "change_log", CHANGE_LOG_MAX, arena, &c->log, detail);
    if (e != ERR_OK)
        return e;
    c->list = jdoc_get(body, "changes");
    c->list_at = "/changes";
    *detail = "/changes: must be an array of changes, as of /v1/txn";
    if (!jdoc_is(c->list, JDOC_ARRAY))
        return ERR_BAD_REQUEST;
    secret_writes_open_if_listed(c, arena);
    *detail = DRAFT_LIMIT_MESSAGE;
    return c->list->n > DRAFT_CHANGES_MAX ? ERR_CHANGES : ERR_OK;
}

static enum err read_body(const struct http_request *http, struct change_set *c,
                          struct arena *arena, const char **detail)
{
    static const char *const members[] = { "rollout", "text", "at", NULL };
    struct draft_request *d = c->draft;
    struct jdoc *body;
    *detail = "a draft's body can have 8 MiB; propose more with as=draft on an import or apply";
    if (http->body.len > JDOC_BYTES_MAX)
        return ERR_BODY_TOO_LARGE;
    struct span text = http->body.len ? arena_copy(arena, http->body) : SPAN("{}");
    enum err e = change_body(text, arena, &body, detail);
    if (e != ERR_OK)
        return e;
    if (d->verb == DRAFT_PROPOSE || d->verb == DRAFT_EDIT)
        return read_proposal(c, body, arena, detail);
    e = change_members(body, d->verb == DRAFT_SCHEDULE ? members : members + 1, arena, detail);
    if (e == ERR_OK)
        e = change_yes(body, "rollout", arena, &d->rolls_out, detail);
    if (e == ERR_OK)
        e = change_text(body, "text", DRAFT_TEXT_MAX, arena, &d->text, detail);
    if (e == ERR_OK && d->verb == DRAFT_SCHEDULE)
        e = read_at(body, d, detail);
    else if (e == ERR_OK && names_time(jdoc_get(body, "at")))
        e = http_refuse(detail, ERR_BAD_REQUEST,
                        "/at: only :schedule takes a time; the other actions take effect at once");
    *detail = e == ERR_OK ? "/text: a comment says something" : *detail;
    return e == ERR_OK && d->verb == DRAFT_COMMENT && !d->text.len ? ERR_BAD_REQUEST : e;
}

/* ---- the request ---- */

static enum err read_path(const struct http_request *http, struct span path,
                          struct draft_request *d, const char **detail)
{
    static const struct {
        const char *name;
        enum draft_verb verb;
    } verbs[] = { { "comment", DRAFT_COMMENT },   { "approve", DRAFT_APPROVE },
                  { "reject", DRAFT_REJECT },     { "publish", DRAFT_PUBLISH },
                  { "schedule", DRAFT_SCHEDULE }, { "cancel", DRAFT_CANCEL } };
    struct span verb = SPAN_NONE;
    const uint8_t *colon = path.len ? memchr(path.data, ':', path.len) : NULL;
    if (colon) {
        verb = span_from(path, (size_t)(colon - path.data) + 1);
        path.len = (size_t)(colon - path.data);
    }
    *detail = "the path is /v1/drafts/{number}";
    if (path.len > 16 || !number_read(path, &d->id))
        return ERR_BAD_REQUEST;
    bool posts = span_is(http->method, "POST"), known = false;
    d->verb = span_is(http->method, "PUT")      ? DRAFT_EDIT
              : span_is(http->method, "DELETE") ? DRAFT_DELETE
                                                : DRAFT_GET;
    for (size_t i = 0; i < sizeof(verbs) / sizeof(verbs[0]) && posts; i++) {
        if (!span_is(verb, verbs[i].name))
            continue;
        d->verb = verbs[i].verb;
        known = true;
    }
    *detail = "POST wants :comment, :approve, :reject, :publish, :schedule or :cancel behind the "
              "number; nothing else does";
    return posts == known && (posts || !colon) ? ERR_OK : ERR_BAD_REQUEST;
}

/* First what there is of it is read: of a proposal, the keys that it would change. */
static void ask_first(struct rest_call *call, struct arena *arena)
{
    const struct draft_request *d = call->change->draft;
    struct kv_range *r = &call->request.range;
    if (d->verb == DRAFT_PROPOSE || (d->verb == DRAFT_EDIT && call->change->environment.len)) {
        change_set_parse_items(call->change, arena);
        change_read_first(call, arena);
        return;
    }
    if (d->verb == DRAFT_GET || d->verb == DRAFT_LIST) { /* that may be read whose changes may */
        call->request.type = REQUEST_TXN;
        call->request.serializable = true;
        call->request.txn = (struct kv_txn){ .n_success = 0 };
        return;
    }
    call->request.type = REQUEST_RANGE;
    call->request.serializable = false;
    *r = (struct kv_range){ .key = draft_key(arena, d->id, ""), .limit = 1, .keys_only = true };
    r->range_end = draft_key(arena, d->id, "0");
}

/* The edit that who asks has seen. */
static enum err read_match(const struct http_request *http, struct draft_request *d,
                           const char **detail)
{
    struct span match;
    *detail = "a draft does not take if-none-match";
    if (d->verb != DRAFT_GET && http_header_find(http, "if-none-match", &match))
        return ERR_BAD_REQUEST;
    if (!http_header_find(http, "if-match", &match) || span_is(match, "*"))
        return ERR_OK;
    bool quoted = match.len >= 2 && match.data[0] == '"' && match.data[match.len - 1] == '"';
    *detail = "if-match takes one edit, as \"3\", or *";
    return number_read(quoted ? span_of(match.data + 1, match.len - 2) : match, &d->edit) && d->edit
               ? ERR_OK
               : ERR_BAD_REQUEST;
}

enum err draft_call(const struct http_request *http, struct arena *arena, struct rest_call *call,
                    const char **detail)
{
    struct draft_request *d = call->change->draft;
    enum err e = ERR_OK;
    d->verb = span_is(http->method, "POST") ? DRAFT_PROPOSE : DRAFT_LIST;
    d->limit = d->limit ? d->limit : REST_PAGE_DEFAULT;
    if (call->route == ROUTE_DRAFT)
        e = read_path(http, call->part, d, detail);
    if (e == ERR_OK && d->is_page && d->verb != DRAFT_GET)
        e = http_refuse(detail, ERR_BAD_REQUEST, "only GET takes offset or names");
    if (e == ERR_OK && call->route == ROUTE_DRAFT)
        e = read_match(http, d, detail);
    if (e == ERR_OK && d->verb != DRAFT_LIST && d->verb != DRAFT_GET && d->verb != DRAFT_DELETE)
        e = read_body(http, call->change, arena, detail);
    if (e == ERR_OK && d->verb == DRAFT_EDIT)
        e = change_clear_implicit_environment(http, call->change, arena);
    if (d->verb != DRAFT_LIST && d->verb != DRAFT_PUBLISH && d->verb != DRAFT_SCHEDULE)
        d->environment = SPAN_NONE;
    if (e == ERR_OK)
        ask_first(call, arena);
    return e;
}
