/* admit: whether a request is worked on: rates of users and prefixes (core/limit), how much waits
 * already, and the bytes of answers that are on their way. What keeps a cluster alive is never
 * refused here: renewals of leases, health, status, members, what an operator sets. */
#pragma once
#include "base/err.h"
#include "core/machine/machine.h"

struct call;
struct conn;
struct node;

enum {
    ANSWER_SMALL_BYTES = 64 << 10, /* answers up to this are not counted */
};

/* ERR_RATE_LIMITED: then call->retry_ms says when it may come again. ERR_TOO_MANY_REQUESTS. */
enum err admit_request(struct call *call, const struct request *r) MUST_CHECK;
/* The same for a request of this user about these keys. */
enum err admit_keys(struct call *call, struct span user, const struct span *keys,
                    size_t n_keys) MUST_CHECK;

/* Unsent bytes from which on a stream is sent nothing more for now: it reads on from history. One
 * that is not read holds as much, so they are few when all connections together hold much. */
size_t admit_stream_bytes(const struct node *n);

/* Before an answer is made into bytes; they are counted until they have left. ERR_ANSWER_TOO_LARGE,
 * ERR_ANSWERS_FULL: what was asked to be written is written all the same. */
enum err admit_answer(struct call *call, const struct reply *reply) MUST_CHECK;
/* Counts a call whose answer is refused for its size, at most once. */
void admit_count_refusal(struct call *call);
/* So much more of an answer that is made bit by bit, or was made already. The same errors. */
enum err admit_more(struct call *call, size_t bytes) MUST_CHECK;
size_t admit_room(const struct call *call); /* an answer of that size would be admitted */
/* About what these will take in an answer. */
size_t admit_pairs_size(const struct kv_version *const *items, size_t n, bool keys_only);
size_t admit_size(const struct reply *reply); /* likewise */
void admit_call_gone(struct call *call);      /* over HTTP/1.1 they wait on the connection */
void admit_conn_sent(struct conn *c);         /* nothing waits there any more */
