/* Executes the REST calls about settings. A change takes three steps: every member checks it, it is
 * stored, and every member reports that it uses it. A member that does not answer prevents no
 * change, because the change may be what repairs the cluster. */
#include <string.h>
#include "api/http/http.h"
#include "api/rest/admin/settings.h"
#include "base/format.h"
#include "core/txn/txn.h"
#include "node/call/pipeline.h"
#include "node/settings/settings_int.h"

struct settings_call {
    struct call_request request;
    struct call_resource resource;
    struct settings_survey survey;
    bool surveyed;
    struct span changed[SETTINGS_CHANGES_MAX];
    size_t n_changed;
    const char *detail; /* of a refusal */
};

static enum err fail(struct settings_call *c, enum err e, const char *detail)
{
    c->detail = arena_format(&c->request.call->arena, "%s", detail);
    return e;
}

static void respond(struct call *call, struct jsonw *w)
{
    struct http_answer a;
    http_finish_json_response(w, 200, &call->arena, &a);
    call_answer_http(call, &a);
}

static void start_survey(struct settings_call *c, const struct jdoc *changes, int64_t revision,
                         void (*done)(void *context))
{
    struct call *call = c->request.call;
    c->survey = (struct settings_survey){ .node = call->node,
                                          .arena = &call->arena,
                                          .changes = changes,
                                          .revision = revision,
                                          .done = done,
                                          .context = c };
    settings_survey_start(&c->survey);
}

static void on_surveyed(void *context)
{
    struct settings_call *c = context;
    c->surveyed = true;
    call_resume(&c->request);
}

/* True if the members have reported. The check of a change must be repeated if another change has
 * been stored since. */
static bool await_survey(struct settings_call *c, const struct jdoc *changes)
{
    struct node *n = c->request.call->node;
    struct kv_range_result keys = settings_list_keys(n, &n->turn);
    int64_t newest = 1;
    for (size_t i = 0; i < keys.n; i++)
        newest = keys.items[i]->mod_revision > newest ? keys.items[i]->mod_revision : newest;
    if (c->surveyed && (!changes || newest == c->survey.revision))
        return true;
    c->surveyed = false;
    if (!c->survey.id)
        start_survey(c, changes, newest, on_surveyed);
    return false;
}

/* ---- a change ---- */

/* The change is stored, so the request does not run again: that could only add a refusal. */
static void on_applied(void *context)
{
    struct settings_call *c = context;
    struct call *call = c->request.call;
    struct jsonw *w = http_begin_json_response(&call->arena);
    jsonw_put_texts(w, "changed", c->changed, c->n_changed);
    settings_write_outcome(&c->survey, call->rest->settings->changes, w);
    respond(call, w);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    start_survey(request->context, NULL, reply->revision, on_applied);
}

/* Adds the write of one setting, unless it has that value already. */
static enum err plan_change(struct settings_call *c, const struct jdoc *change, struct txn *t)
{
    struct call *call = c->request.call;
    char why[PARAM_WHY_MAX];
    struct span key = setting_key(change->name, &call->arena);
    const struct kv_version *v = kv_get(call->node->machine.kv, key, 0);
    struct setting_record was =
        v ? setting_read_record(v, &call->arena) : (struct setting_record){ .value = NULL };
    const char *value = setting_value_of_change(change, &call->arena);
    const struct param *row = setting_find_storable(change->name, why);
    if (!row && (value || !v))
        return fail(c, ERR_BAD_REQUEST, why);
    if (value && ascii_has_control_char(change->type == JDOC_STRING ? change->text : SPAN("")))
        return fail(c, ERR_BAD_REQUEST,
                    arena_format(&call->arena, "%s contains a control character", row->name));
    if (row && !was.is_malformed &&
        (value && was.value ? !strcmp(value, was.value) : value == was.value))
        return ERR_OK;
    const char *unfit = value ? param_explain_unfit_url(row, value, &call->arena) : NULL;
    if (unfit)
        return fail(c, ERR_BAD_REQUEST, arena_format(&call->arena, "%s %s", row->name, unfit));
    c->changed[c->n_changed++] = change->name;
    if (!row) {
        txn_delete(t, key, SPAN_NONE);
        return ERR_OK;
    }
    struct buf record;
    buf_open(&record, call->arena.alloc);
    setting_write_record(value, call->rest->settings->reason, &record);
    txn_put(t, key, &record);
    return ERR_OK;
}

/* Fails if a member could not use the change. Names the members that gave no answer. */
static enum err judge_survey(struct settings_call *c, const char **unchecked)
{
    const struct settings_survey *s = &c->survey;
    for (const struct surveyed_member *m = s->members; m < s->members + s->n_members; m++) {
        struct span refusal = jdoc_get_text(m->report, "refusal");
        if (m->error)
            *unchecked =
                arena_format(s->arena, "%s%sthe member %s (%s)", *unchecked ? *unchecked : "",
                             *unchecked ? ", " : "", m->name, m->error);
        else if (refusal.len)
            return fail(c, ERR_BAD_REQUEST,
                        arena_format(s->arena,
                                     "nothing was changed, because on the member %s: %.*s", m->name,
                                     SPAN_ARG(refusal)));
    }
    return ERR_OK;
}

static enum err change(struct settings_call *c)
{
    struct call *call = c->request.call;
    struct node *n = call->node;
    const struct jdoc *changes = call->rest->settings->changes;
    struct txn t = { .arena = &call->arena };
    const char *unchecked = NULL;
    enum err e = ERR_OK;
    c->n_changed = 0;
    for (size_t i = 0; i < changes->n && e == ERR_OK; i++)
        e = plan_change(c, &changes->items[i], &t);
    if (e != ERR_OK || !await_survey(c, changes) || (e = judge_survey(c, &unchecked)) != ERR_OK)
        return e;
    txn_require_no_put_in_prefix(&t, n->machine.kv, keys_prefix(KEYS_SETTING));
    struct request r = txn_to_request(&t, false);
    if (call->waiter.dry_run && (unchecked || !t.n_ops)) {
        call_answer_dry_run(call, unchecked, t.n_ops ? NULL : "nothing would change");
    } else if (t.n_ops) {
        call_commit(&c->request, &r);
    } else {
        call_audit_no_op_write(&c->request);
        start_survey(c, NULL, c->survey.revision, on_applied);
    }
    return ERR_OK;
}

/* ---- reads ---- */

static enum err read_settings(struct settings_call *c)
{
    struct call *call = c->request.call;
    const struct settings_request *r = call->rest->settings;
    char why[PARAM_WHY_MAX];
    bool is_history = call->rest->route == ROUTE_SETTINGS_HISTORY;
    if (r->name.len && !param_find((const char *)r->name.data, r->name.len, "settings", why))
        return fail(c, ERR_NOT_FOUND, why);
    if (!is_history && !await_survey(c, NULL))
        return ERR_OK;
    struct jsonw *w = http_begin_json_response(&call->arena);
    if (is_history)
        settings_write_history(call->node, r->name, &call->arena, w);
    else
        settings_write_list(&c->survey, r->all, r->name, w);
    respond(call, w);
    return ERR_OK;
}

static void run(struct call_request *request)
{
    enum err e = request->writes ? change(request->context) : read_settings(request->context);
    if (e != ERR_OK)
        call_refuse(request, e);
}

static void refused(struct call_request *request, enum err e)
{
    const struct settings_call *c = request->context;
    call_refuse_http(request->call, e,
                     e == ERR_PERMISSION_DENIED
                         ? "permission denied: only root can read or change the cluster's settings"
                         : c->detail);
}

static void gone(struct call_request *request)
{
    settings_survey_stop(&((struct settings_call *)request->context)->survey);
}

void settings_handle_rest(struct call *call)
{
    static const struct call_ops ops = {
        .run = run, .committed = committed, .refused = refused, .gone = gone
    };
    struct settings_call *c = ARENA_NEW(&call->arena, struct settings_call);
    bool writes = call->rest->settings->changes != NULL;
    bool strict = writes || call->rest->route == ROUTE_SETTINGS_HISTORY;
    c->resource = call_acl_resource_for_key(CALL_ADMIN, keys_prefix(KEYS_SETTING));
    c->request = (struct call_request){ .ops = &ops,
                                        .context = c,
                                        .resources = &c->resource,
                                        .n_resources = 1,
                                        .consistency = strict ? CALL_STRICT : CALL_AVAILABLE,
                                        .runs_if_corrupt = !writes,
                                        .writes = writes };
    call_submit(call, &c->request);
}
