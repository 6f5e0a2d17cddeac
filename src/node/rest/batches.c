/* /v1/batches, for programs that were written for release 0.4 (core/config/change/batch.h). */
#include "api/rest/change/transaction.h"
#include "base/format.h"
#include "core/project/project.h"
#include "node/rest/rest_int.h"

/* True if the batch changes only configs of one project, and the caller may read them. */
static bool is_of_own_project(const struct call_request *request, const struct batch *b)
{
    struct node *n = request->call->node;
    struct span environment, prefix;
    if (!span_starts(b->scope, keys_prefix(KEYS_CONFIG)))
        return false;
    config_split_key(b->scope, &environment, &prefix);
    return project_exists(n->machine.kv, project_name_of(prefix)) &&
           call_may_access_list_item(request,
                                     call_acl_resource_for_prefix(CALL_READ, b->scope, &n->turn));
}

static struct call_resource record_of(const struct call_request *request, int64_t id)
{
    return call_acl_resource_for_key(CALL_READ,
                                     batch_key_range(BATCH_HEAD, id, &request->call->arena).key);
}

static bool may_see(const struct call_request *request, const struct batch *b)
{
    struct call *call = request->call;
    return (request->user.len &&
            span_equal(request->user, kv_author(call->node->machine.kv, b->head))) ||
           call_may_access_list_item(request, record_of(request, b->id)) ||
           is_of_own_project(request, b);
}

/* Returns the error for a missing or hidden batch. A caller who may not read batch keys gets a
 * permission error in both cases, and so cannot tell whether the batch exists. */
static enum err not_found_error(const struct call_request *request, int64_t id)
{
    enum err e = call_authorize_list_item(request, record_of(request, id));
    return e == ERR_OK ? ERR_BATCH_NOT_FOUND : e;
}

static void run_batches(struct call_request *request)
{
    struct call *call = request->call;
    struct node *n = call->node;
    const struct batch_request *a = call->rest->batch;
    struct batch *all = ARENA_ARRAY(&call->arena, struct batch, BATCHES_STORED_MAX);
    struct http_answer answer;
    size_t found = 0, kept = 0;
    if (a->verb == BATCHES_LIST)
        found = batch_list(n->machine.kv, a->before, &call->arena, all);
    else
        found = batch_find(n->machine.kv, a->id, &call->arena, all);
    size_t limit = a->verb == BATCHES_LIST ? (size_t)a->limit : 1;
    for (size_t i = 0; i < found && kept < limit; i++)
        if (may_see(request, &all[i]))
            all[kept++] = all[i];
    int64_t next_before = kept == limit ? all[kept - 1].id : 0;
    if (a->verb != BATCHES_LIST && !kept) {
        call_refuse(request, not_found_error(request, a->id));
    } else if (a->verb == BATCHES_RESUME && all->state != BATCH_DONE) {
        struct span why = all->rest.len ? batch_explain(all, &call->arena)
                                        : SPAN("the upgrade makes a draft of what remains");
        call_refuse_http(call, ERR_CONFLICT,
                         arena_format(&call->arena, "it cannot be resumed: %.*s", SPAN_ARG(why)));
    } else {
        rest_respond_with_batch_or_batch_list(all, kept, a->verb == BATCHES_LIST, next_before,
                                              n->machine.kv, &call->arena, &answer);
        call_answer_http(call, &answer);
    }
}

void batches_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .run = run_batches };
    static const struct call_resource any_user = { .verb = CALL_USER };
    bool resumes = call->rest->batch->verb == BATCHES_RESUME;
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request = (struct call_request){ .ops = &ops,
                                      .resources = &any_user,
                                      .n_resources = 1,
                                      .consistency = resumes ? CALL_STRICT : CALL_LOCAL,
                                      .writes = resumes };
    call_submit(call, request);
}
