/* The ways in which a planned change takes effect: now, as a draft or as a rollout.
 *
 * Every route plans its change set as for a direct write. With ?as=, the request then becomes the
 * POST /v1/drafts or POST /v1/rollouts that lists those changes, and gets all checks of that
 * route. */
#include "api/rest/change/change.h"
#include "api/rest/change/rollout.h"
#include "api/rest/change/transaction.h"
#include "base/format.h"
#include "base/text.h"
#include "core/config/restore/secret_draft.h"

bool change_is_way_parameter(struct span name)
{
    return span_is(name, "as") || span_is(name, "title") || span_is(name, "if_plan") ||
           span_is(name, "parts") || span_is(name, "emergency") || span_is(name, "watch");
}

enum err change_read_way(struct change_set *c, struct span name, struct span value,
                         const char **detail)
{
    if (span_is(name, "if_plan")) {
        c->if_plan = value;
        return value.len ? ERR_OK : http_refuse(detail, ERR_BAD_REQUEST, "if_plan is empty");
    }
    if (span_is(name, "watch")) {
        *detail = "give watch once, with the names of metrics separated by commas";
        if (c->watch.len || !value.len)
            return ERR_BAD_REQUEST;
        c->watch = value;
        return ERR_OK;
    }
    if (span_is(name, "emergency"))
        return emergency_read_reason(c, value, detail);
    if (span_is(name, "parts")) {
        *detail = "parts must be true or false";
        return query_parse_bool(value, &c->in_parts);
    }
    if (span_is(name, "title")) {
        c->title = value;
        *detail = "title must be UTF-8 text of at most 200 bytes";
        return value.len <= DRAFT_TITLE_MAX && utf8_valid(value) ? ERR_OK : ERR_BAD_REQUEST;
    }
    c->as = span_is(value, "draft")     ? CHANGE_AS_DRAFT
            : span_is(value, "rollout") ? CHANGE_AS_ROLLOUT
                                        : CHANGE_NOW;
    *detail = "as must be now, draft or rollout";
    return c->as || span_is(value, "now") ? ERR_OK : ERR_BAD_REQUEST;
}

static const char *check_way_of_secrets(const struct rest_call *call)
{
    const struct change_set *c = call->change;
    if (c->in_parts)
        return "secrets cannot be written in parts; change them separately";
    if (c->draft || (!c->as && !call->consent.as_draft))
        return NULL;
    if (c->as != CHANGE_AS_DRAFT || call->route != ROUTE_TXN)
        return SECRET_CHANGE_NOT_NOW;
    if (call->flag_switch || c->if_plan.len)
        return "a draft with secrets takes no if_plan, and only sets or deletes flags";
    return c->list->n > SECRET_DRAFT_CHANGES_MAX ? SECRET_DRAFT_LIMIT_MESSAGE : NULL;
}

const char *change_check_way(const struct rest_call *call)
{
    const struct change_set *c = call->change;
    if (c->emergency.len && emergency_check_way(c))
        return emergency_check_way(c);
    if (c->title.len && c->as != CHANGE_AS_DRAFT)
        return "title names a draft, so it needs as=draft";
    if (c->watch.len && c->as != CHANGE_AS_ROLLOUT)
        return "watch names the metrics of a rollout, so it needs as=rollout";
    if (c->as && c->in_parts)
        return "a draft or a rollout is one change, so it excludes parts=true";
    if (c->as && c->services)
        return "changes of services cannot be in a draft or a rollout; send them separately";
    if (c->adds_to && c->as != CHANGE_AS_DRAFT)
        return "add_to names a draft, so it needs as=draft";
    if (c->secrets && check_way_of_secrets(call))
        return check_way_of_secrets(call);
    if (c->as == CHANGE_AS_ROLLOUT && call->consent.now)
        return "now=true skips a rollout, so it excludes as=rollout";
    return NULL;
}

const char *change_check_rollback(const struct rest_call *call, const struct change_set *c,
                                  struct arena *arena)
{
    if (call->route != ROUTE_ROLLBACK || call->consent.now)
        return NULL;
    long long id = change_set_find_rollout(c);
    id = id ? id : change_set_find_noop_rollout(c, arena);
    return id ? arena_format(arena, "it is being rolled out; run confman rollout abort %lld", id)
              : NULL;
}

/* Writes a change as an item of POST /v1/txn. `pinned` makes it fail if the key changes first. */
static void write_item(struct jsonw *w, const struct change *x, bool pinned, struct arena *arena)
{
    jsonw_object(w);
    if (x->deletes)
        jsonw_put_string(w, "op", "delete");
    change_encode_key_json_fields(w, x->key);
    if (span_starts(x->key, keys_prefix(KEYS_FLAGSET)))
        jsonw_put_text(w, "environment", span_from(x->key, keys_prefix(KEYS_FLAGSET).len));
    if (pinned || x->has_version)
        jsonw_put_number(w, "if_version",
                         x->before ? kv_get_cumulative_version_number(x->before) : 0);
    if (!x->deletes && !span_starts(x->key, keys_prefix(KEYS_CONFIG))) {
        jsonw_put_raw(w, "value", x->value);
    } else if (!x->deletes && x->type == KV_BYTES) { /* Bytes that are valid text stay bytes. */
        struct buf b;
        buf_open(&b, arena->alloc);
        base64_encode(x->value, false, &b);
        jsonw_put_text(w, "value", buf_all(&b));
        jsonw_put_string(w, "type", "bytes");
        buf_close(&b);
    } else if (!x->deletes) {
        config_write_value_and_type_json(w, x->value, x->type);
    }
    jsonw_object_end(w);
}

enum err change_list_items(const struct change_set *c, bool pinned, struct arena *arena,
                           struct jdoc **out)
{
    struct jdoc_fault fault;
    struct jsonw w;
    struct buf b;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_array(&w);
    for (size_t i = 0; i < c->n && b.len <= DRAFT_RECORD_BYTES_MAX; i++)
        write_item(&w, &c->items[i], pinned, arena);
    jsonw_array_end(&w);
    if (b.len > DRAFT_RECORD_BYTES_MAX) {
        buf_close(&b);
        return ERR_BODY_TOO_LARGE;
    }
    enum err e = jdoc_read_large(arena_take(arena, &b), arena, out, &fault);
    return e == ERR_OK && (*out)->n != c->n ? ERR_BODY_NOT_JSON : e;
}

static struct span name_of_item(const struct jdoc *item, struct arena *arena)
{
    return span_is(jdoc_get_text(item, "kind"), "secret")
               ? ARENA_JOIN(arena, SPAN("secret "), jdoc_get_text(item, "path"))
               : jdoc_get_text(item, "key");
}

/* Returns a title such as "Roll back shop/workers and 2 more in prod". */
static struct span make_title(const struct rest_call *call, const struct change_set *c,
                              struct arena *arena)
{
    const struct jdoc *first = &c->list->items[0];
    if (c->rename)
        return utf8_truncate(arena_format_span(arena, "Rename %.*s to %.*s",
                                               SPAN_ARG(c->rename->from), SPAN_ARG(c->rename->to)),
                             DRAFT_TITLE_MAX);
    const struct jdoc *ops = call->flag_switch;
    struct span op = ops && ops->n == 1 ? jdoc_get_text(ops->items, "op") : SPAN_NONE;
    bool deletes = true, same = true;
    for (const struct jdoc *x = first; x < first + c->list->n; x++) {
        deletes = deletes && jdoc_get_text(x, "op").len;
        same = same && span_equal(jdoc_get_text(x, "environment"), c->environment);
    }
    const char *verb = c->verb && !(deletes && c->promotion) ? c->verb
                       : span_is(op, "switch_on")            ? "Switch on"
                       : span_is(op, "switch_off")           ? "Switch off"
                       : deletes                             ? "Delete"
                       : c->list->n > 1                      ? "Change"
                                                             : "Set";
    struct span title = arena_format_span(
        arena, "%s %.*s%s%s%.*s", verb, SPAN_ARG(name_of_item(first, arena)),
        c->list->n > 1 ? arena_format(arena, " and %u more", c->list->n - 1) : "",
        same ? " in " : "", same ? (int)c->environment.len : 0, (const char *)c->environment.data);
    return utf8_truncate(title, DRAFT_TITLE_MAX);
}

static void become_rollout(struct rest_call *call, struct change_set *c, struct arena *arena)
{
    static const struct jdoc default_plan = { .type = JDOC_OBJECT };
    call->route = ROUTE_ROLLOUTS;
    call->change = NULL;
    call->dry_run = c->dry_run;
    call->rollout = ARENA_NEW(arena, struct rollout_rest_request);
    call->rollout->what = ROLLOUTS_START;
    call->rollout->start = (struct rollout_start){ .set = c, .body = &default_plan };
}

static void become_draft(struct rest_call *call, struct change_set *c,
                         const struct change_set *planned, struct arena *arena)
{
    call->consent.as_draft = c->dry_run; /* A dry run then reports the approvals that it needs. */
    c->draft = ARENA_NEW(arena, struct draft_request);
    c->draft->verb = DRAFT_PROPOSE;
    if (planned->proposal)
        *c->draft = *planned->proposal;
    if (planned->adds_to)
        *c->draft =
            (struct draft_request){ .verb = DRAFT_EDIT, .id = planned->adds_to, .adds = true };
    call->route = c->draft->id ? ROUTE_DRAFT : ROUTE_DRAFTS;
    c->draft->title =
        planned->title.len || planned->adds_to ? planned->title : make_title(call, c, arena);
}

void change_propose_list(struct rest_call *call, struct arena *arena)
{
    struct change_set *c = call->change;
    become_draft(call, c, c, arena);
    c->as = CHANGE_NOW;
    c->title = SPAN_NONE;
    c->adds_to = 0;
    c->gathers = false;
}

enum err change_convert_request(struct rest_call *call, struct arena *arena, const char **detail)
{
    const struct change_set *planned = call->change;
    struct jdoc *list;
    if (planned->as == CHANGE_AS_ROLLOUT && change_set_exceeds_one_txn(planned))
        return http_refuse(detail, ERR_CHANGES,
                           "a rollout can have at most 120 changes, or 60 with a change_log; roll "
                           "out fewer at once");
    /* A switched flag and a confirmed plan depend on the stored values. */
    enum err e =
        change_list_items(planned, call->flag_switch || planned->if_plan.len, arena, &list);
    if (e != ERR_OK)
        return http_refuse(detail, e,
                           e == ERR_BODY_TOO_LARGE
                               ? "the changes are too large for one draft or rollout; send fewer"
                               : "a flag or environment among the changes is not valid JSON");
    struct change_set *c = change_begin(call, arena);
    struct span environment = jdoc_get_text(&list->items[0], "environment");
    c->list = list;
    c->list_at = "/changes";
    c->is_planned = true;
    c->environment = environment.len ? environment : SPAN("default");
    c->log = planned->log;
    c->watch = planned->watch;
    c->verb = planned->verb;
    c->promotion = planned->promotion;
    c->rename = planned->rename;
    c->dry_run = planned->dry_run;
    c->digest = planned->digest;
    c->file_warnings = arena_copy(arena, planned->file_warnings);
    c->consent = &call->consent;
    change_set_warn(c, planned->n_warnings ? planned->warning : NULL);
    c->n_warnings = planned->n_warnings;
    c->flags = planned->flags;
    /* What only a rollback may do does not hold when the draft is published. */
    call->consent.accepted = call->consent.restores_all = call->consent.as_draft = false;
    if (planned->as == CHANGE_AS_DRAFT)
        become_draft(call, c, planned, arena);
    else
        become_rollout(call, c, arena);
    call->flag_switch = NULL;
    return ERR_OK;
}
