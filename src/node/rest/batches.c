/* GET /v1/batches. */
#include "api/rest/change/transaction.h"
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

/* True if the caller may access the batch. The batch's author always may, and its project's members
 * may read it. Other users need permission on the batch's header record: write permission to resume
 * the batch, and read permission for anything else. */
static bool may_see(const struct call_request *request, const struct batch *b)
{
    struct call *call = request->call;
    enum call_verb verb = call->rest->batch->verb == BATCHES_RESUME ? CALL_PUT : CALL_READ;
    return (request->user.len &&
            span_equal(request->user, kv_author(call->node->machine.kv, b->head))) ||
           call_may_access_list_item(request, call_acl_resource_for_key(verb, kv_key(b->head))) ||
           (verb == CALL_READ && is_of_own_project(request, b));
}

/* Returns the error for a missing or hidden batch. A caller who may not read batch keys gets a
 * permission error in both cases, and so cannot tell whether the batch exists. */
static enum err not_found_error(const struct call_request *request, int64_t id)
{
    struct kv_range range = batch_key_range(BATCH_HEAD, id, &request->call->arena);
    struct call_resource head = { CALL_READ, range.key, range.range_end };
    enum err e = call_authorize_list_item(request, head);
    return e == ERR_OK ? ERR_BATCH_NOT_FOUND : e;
}

static void run_batches(struct call_request *request)
{
    struct call *call = request->call;
    struct node *n = call->node;
    const struct batch_request *a = call->rest->batch;
    struct batch *all = ARENA_ARRAY(&call->arena, struct batch, 2 * BATCHES_KEPT);
    struct http_answer answer;
    size_t found = 0, kept = 0;
    if (a->verb == BATCHES_LIST)
        found = batch_list(n->machine.kv, a->before, 2 * BATCHES_KEPT, &call->arena, all);
    else
        found = batch_load_metadata_by_id(n->machine.kv, a->id, &call->arena, all);
    size_t limit = a->verb == BATCHES_LIST ? (size_t)a->limit : 1;
    for (size_t i = 0; i < found && kept < limit; i++)
        if (may_see(request, &all[i]))
            all[kept++] = all[i];
    int64_t next_before = kept == limit ? all[kept - 1].id : 0;
    if (a->verb != BATCHES_LIST && !kept) {
        call_refuse(request, not_found_error(request, a->id));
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
