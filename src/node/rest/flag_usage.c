/* Counts the evaluations that SDKs report. */
#include "api/rest/flag/usage.h"
#include "core/usage/usage.h"
#include "node/rest/rest_int.h"

/* ---- reports ---- */

static void count_report(struct call_request *request)
{
    struct call *call = request->call;
    struct node *n = call->node;
    const struct flag_report *report = call->rest->flag_report;
    struct usage_table *own = config_get_flag_usage(n);
    int64_t now_ms = loop_wall_ms(n->loop), count;
    size_t counted = 0;
    struct http_answer a;
    for (uint32_t i = 0; i < report->counts->n; i++) {
        const struct jdoc *item = &report->counts->items[i];
        if (!jdoc_to_uint(item, &count) || !count)
            continue;
        const struct kv_version *v =
            usage_find_flag(own, n->machine.kv, report->environment, item->name);
        if (!v ||
            !call_may_access_list_item(request, call_acl_resource_for_key(CALL_READ, kv_key(v))))
            continue;
        usage_count(usage_record_of(own, report->environment, item->name), count, now_ms);
        counted++;
    }
    n->metrics.flag_usage_reports++;
    rest_respond_flag_report(counted, &call->arena, &a);
    call_answer_http(call, &a);
}

void flag_usage_handle_report(struct call *call)
{
    static const struct call_ops ops = { .run = count_report };
    static const struct call_resource any_user = { .verb = CALL_USER };
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request = (struct call_request){
        .ops = &ops, .resources = &any_user, .n_resources = 1, .consistency = CALL_LOCAL
    };
    call_submit(call, request);
}
