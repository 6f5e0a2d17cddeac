/* transaction: REST requests that change several keys, namely transactions, imports, rollbacks
 * and drafts. */
#pragma once
#include "api/rest/rest.h"

/* The offset of the page of a draft that has only the names of its configs and flags. */
enum { DRAFT_PAGE_OF_NAMES = -1 };

/*
 * Plans the multi-key change in call->change. Call once the request's initial read has finished,
 * which ensures that the state is recent enough and that the caller is allowed to read the keys.
 * Call again whenever the transaction's compares fail. There are four outcomes:
 * - *writes is true: call->request is the transaction to propose.
 * - call->rollout is set: the request has become the start of a rollout.
 * - change->large is set: a planner must run (core/config/change/planner.h) before the next call.
 * - Otherwise *out is the response.
 * For a list of drafts, call rest_list_drafts_step instead.
 */
void rest_prepare_change(struct rest_call *call, const struct kv *kv, struct arena *arena,
                         struct http_answer *out, bool *writes);
/*
 * Parses a large import file into call->change->import, allocated in the arena. This is slow
 * but reads no state, so it runs on another thread. Errors: ERR_BODY_NOT_JSON, ERR_BODY_TOO_LARGE,
 * ERR_BAD_REQUEST. Invalid names and values are recorded as validation errors in the change set.
 */
enum err rest_parse_import_file(const struct rest_call *call, struct span file,
                                const char *code_page, struct arena *arena,
                                const char **detail) MUST_CHECK;
/* Responds to a change that writes nothing: a dry run, a no-op, or a rejected change. */
void rest_respond_unwritten_change(const struct rest_call *call, const struct change_outcome *o,
                                   const struct kv *kv, struct arena *arena,
                                   struct http_answer *out);

/* These return why a project refuses a write with ERR_ENVIRONMENT_MISSING, or NULL. The
 * first takes any request, and checks the names that it gives. The second checks the changes of an
 * import or rollback once they are planned. */
const char *rest_check_named_environments(const struct rest_call *call, const struct kv *kv,
                                          struct arena *arena);
const char *rest_check_planned_environments(const struct rest_call *call, const struct kv *kv,
                                            struct arena *arena);

/* Lists the set's items as POST /v1/txn takes them. `pinned` makes each fail if its key changes
 * first. Errors: ERR_BODY_TOO_LARGE, ERR_BODY_NOT_JSON. */
enum err change_list_items(const struct change_set *c, bool pinned, struct arena *arena,
                           struct jdoc **out) MUST_CHECK;

/* The progress of listing drafts. It must start zeroed. */
struct draft_listing {
    struct draft_outlines *outlines; /* may be NULL */
    /* The next step continues with the drafts whose IDs are below this one. If it is 0, the next
     * step starts at the beginning of the page. */
    int64_t before;
    /* `count` is the number of drafts in the response. `last` is the ID of the last examined draft
     * that the caller may read; the next page begins below it. */
    int64_t count, last;
    size_t bytes;            /* the size of the readable drafts */
    bool final;              /* true if the next step builds the response */
    int64_t lowest_examined; /* the lowest ID that any step has reached */
    /* The drafts that the list omits, because they are malformed or the caller may not read them.
     * They are linked in descending order of ID. */
    struct hidden_draft *hidden, *last_hidden;
};
/* Runs one step of listing drafts, and returns true once *out holds the response. A step stops
 * early and returns false if it has parsed many drafts that the caller cannot read. In that case,
 * let other requests run, and then call this function again with the same arena. The response
 * reflects the drafts and permissions at the time of the last step. */
bool rest_list_drafts_step(struct rest_call *call, struct draft_listing *listing,
                           const struct kv *kv, struct arena *arena, struct http_answer *out);

/* Responds to a multi-key change or a draft operation after its transaction was applied. */
void rest_respond_change_applied(const struct rest_call *call, const struct kv *kv,
                                 const struct reply *reply, struct arena *arena,
                                 struct http_answer *out);

/* Returns the error response `a` with the field "works_as", and for a dry run the preview, if the
 * refused change would work as a draft or a rollout. Otherwise returns `a`. */
const struct http_answer *rest_add_works_as(const struct rest_call *call, const struct kv *kv,
                                            const struct http_answer *a, bool dry_run,
                                            struct arena *arena);

/* Replaces the error response `a` of a change of which some parts are written. */
const struct http_answer *rest_admit_written_parts(const struct change_set *c,
                                                   const struct http_answer *a,
                                                   struct arena *arena);

/* Adds a warning to the response of a write of configs. */
void rest_warn(struct rest_call *call, const char *text, struct arena *arena);
