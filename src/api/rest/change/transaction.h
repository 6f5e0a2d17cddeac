/* transaction: changes of several keys: transactions, imports, rollbacks, drafts and batches. */
#pragma once
#include "api/rest/rest.h"

/* Of a call that has `change`, when what its request read is there (the state is new enough, and
 * who asks may read it), and once more each time its transaction found another state: either
 * *writes, and call->request is what to write now, or *out is the answer; or neither:
 * change->large, and it takes steps (node/rest/large.c). */
void rest_change(struct rest_call *call, const struct kv *kv, struct arena *arena,
                 struct http_answer *out, bool *writes);
/* Of an import that is large: the file, as items of the change, in the arena; looks at no state,
 * and takes long: for another thread. ERR_BODY_NOT_JSON, ERR_BODY_TOO_LARGE, ERR_BAD_REQUEST; what
 * is wrong with names and values are faults of the change. */
enum err rest_import_read(const struct rest_call *call, struct span file, struct arena *arena,
                          const char **detail) MUST_CHECK;
/* What became of a change that is not to be written (core/config), or would be. */
void rest_outcome(const struct outcome *o, const struct kv *kv, struct arena *arena,
                  struct http_answer *out);

struct batch_ask {
    enum { BATCHES_LIST, BATCHES_GET, BATCHES_RESUME } verb;
    int64_t id, before, limit;
};
/* One, or a list of them. */
void rest_batches(const struct batch *items, size_t n, bool list, const struct kv *kv,
                  struct arena *arena, struct http_answer *out);

/* The answer to it when it was written. */
void rest_changed(const struct rest_call *call, const struct kv *kv, const struct reply *reply,
                  struct arena *arena, struct http_answer *out);
