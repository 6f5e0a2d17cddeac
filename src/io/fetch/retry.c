/* The retry policy of all outgoing requests. */
#include <poll.h>
#include "base/backoff.h"
#include "io/fetch/fetch_int.h"
#include "io/loop/loop.h"

enum {
    FETCH_ATTEMPTS_MAX = 5, /* unless the server has asked for the pauses */
    FETCH_PAUSE_FIRST_MS = 250,
    FETCH_PAUSE_MAX_MS = 5000,
    FETCH_RETRY_AFTER_MAX_S = 600,
    STOP_POLL_MS = 20,
};

/* True if the server says that it has not acted on the request, but may do so later. */
static bool is_declined(const struct fetch *f)
{
    if (f->mail_from)
        return f->status / 100 == 4; /* RFC 5321 4.2.1 */
    return f->status == 408 || f->status == 429 || f->status == 503 ||
           (f->says_busy && f->says_busy(f));
}

static bool may_arrive_twice(const struct fetch *f)
{
    return f->idempotent || f->method || !(f->form || f->json || f->bytes.data);
}

struct fetch_retry fetch_retry_policy(const struct fetch *f, int failures)
{
    bool answered = f->outcome == FETCH_ANSWERED;
    bool not_done = f->outcome == FETCH_UNSENT || (answered && is_declined(f));
    bool unknown = f->outcome == FETCH_CUT || (answered && f->status >= 500 && !f->mail_from);
    struct fetch_retry r = { .temporary = not_done || unknown,
                             .safe = not_done || (unknown && may_arrive_twice(f)) };
    int64_t asked_s = f->retry_after_s > 0 ? f->retry_after_s : f->status == 429;
    if (r.temporary)
        r.asked_ms = 1000 * (asked_s < FETCH_RETRY_AFTER_MAX_S ? asked_s : FETCH_RETRY_AFTER_MAX_S);
    /* The pause is random, so that clients that have failed together do not return together. */
    int64_t half_ms = backoff_nth_delay_ms(failures, FETCH_PAUSE_FIRST_MS, FETCH_PAUSE_MAX_MS) / 2;
    r.pause_ms = half_ms + (int64_t)(loop_random() % (uint64_t)half_ms);
    r.pause_ms = r.pause_ms > r.asked_ms ? r.pause_ms : r.asked_ms;
    return r;
}

static bool is_stopped(const struct fetch *f)
{
    return f->stop && atomic_load(f->stop);
}

enum err fetch_do(struct fetch *f)
{
    int64_t deadline_ms = loop_lasting_ms() + f->retry_ms;
    for (int failures = 0;; failures++) {
        enum err e = fetch_attempt(f);
        struct fetch_retry r = fetch_retry_policy(f, failures);
        int64_t next_ms = loop_lasting_ms() + r.pause_ms;
        if (!r.safe || next_ms > deadline_ms || (!r.asked_ms && failures + 1 >= FETCH_ATTEMPTS_MAX))
            return e;
        while (!is_stopped(f) && loop_lasting_ms() < next_ms)
            (void)poll(NULL, 0, STOP_POLL_MS);
        if (is_stopped(f))
            return e;
    }
}
