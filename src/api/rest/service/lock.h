/* lock: the REST routes of a project's locks, and the header that fences a write. */
#pragma once
#include "api/rest/rest.h"
#include "core/lock/lock.h"

enum { LOCK_WAIT_MAX_MS = 60000, LOCK_TTL_DEFAULT_MS = 15000 };

/* The verbs from LOCK_ACQUIRE on are writes. */
enum lock_verb { LOCK_LIST, LOCK_GET, LOCK_ACQUIRE, LOCK_RENEW, LOCK_RELEASE, LOCK_DELETE };

struct lock_request {
    enum lock_verb verb;
    struct lock_name lock; /* The project and the environment may be empty. */
    struct span id, value;
    int64_t ttl_ms, wait_ms;
    int64_t period_ms; /* 0 unless the holder runs a job once in each period */
    int64_t token;     /* -1 if the request has none */
    bool of_last_run;  /* LOCK_DELETE removes the record of the last run, and not the holder. */
};

/* Parses X-Confman-Fence into call->fence. A route that cannot honor the header refuses it. */
enum err lock_parse_fence_header(const struct http_request *http, struct arena *arena,
                                 struct rest_call *call, const char **detail) MUST_CHECK;

/* What a contender is told. */
struct lock_outcome {
    struct lock_fence fence;         /* Its token is 0 unless the contender holds the lock. */
    int64_t ttl_ms;                  /* 0 if it has no place in the queue */
    const struct kv_version *holder; /* if somebody else has the lock; may be NULL */
    bool skipped;                    /* Somebody else has claimed the period. */
};
void lock_answer_outcome(const struct kv *kv, const struct lock_outcome *outcome,
                         struct arena *arena, struct http_answer *out);
void lock_answer_one(const struct kv *kv, struct lock_name lock, struct arena *arena,
                     struct http_answer *out);
void lock_answer_list(const struct kv *kv, const struct lock_name *locks, size_t n,
                      struct arena *arena, struct http_answer *out);
