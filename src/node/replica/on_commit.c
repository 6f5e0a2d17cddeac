/* Defers the metrics and the log line of a background write until it has succeeded. */
#include "node/replica/on_commit.h"
#include <stdarg.h>
#include <stdio.h>
#include "base/check.h"
#include "node/replica/replica_int.h"

enum { COUNTS_MAX = 4, FIELDS_BYTES_MAX = 2048 };

struct report {
    struct waiter waiter; /* Must be first, because it is cast to this struct. */
    struct node *node;
    uint64_t *counters[COUNTS_MAX];
    uint64_t amounts[COUNTS_MAX];
    size_t n_counts;
    enum slog_level level;
    const char *message;
    struct buf fields;
};

static void on_replied(struct waiter *waiter, const struct reply *reply)
{
    struct report *r = (struct report *)waiter;
    bool succeeded = reply->err == ERR_OK && (reply->type != REQUEST_TXN || reply->txn.succeeded);
    for (size_t i = 0; succeeded && i < r->n_counts; i++)
        *r->counters[i] += r->amounts[i];
    if (succeeded && r->message)
        slog(r->level, r->message, "%.*s", SPAN_ARG(buf_all(&r->fields)));
    buf_close(&r->fields);
    mem_free(&r->node->alloc, r, sizeof(*r));
}

static struct report *report_of_last_proposal(struct node *n)
{
    static const struct waiter_ops ops = { .replied = on_replied };
    CHECK(n->state.replica->submitted.n > 0);
    struct waiter *existing = proposer_newest_proposal(n)->waiter;
    CHECK(!existing || existing->ops == &ops);
    if (existing)
        return (struct report *)existing;
    struct report *r = mem_zero(&n->alloc, sizeof(*r));
    r->waiter.ops = &ops;
    r->node = n;
    buf_open(&r->fields, &n->alloc);
    replica_await_last_proposal(n, &r->waiter);
    return r;
}

void replica_add_to_metric_on_commit(struct node *n, uint64_t *counter, uint64_t amount)
{
    struct report *r = report_of_last_proposal(n);
    CHECK(r->n_counts < COUNTS_MAX);
    r->counters[r->n_counts] = counter;
    r->amounts[r->n_counts++] = amount;
}

void replica_log_on_commit(struct node *n, enum slog_level level, const char *message,
                           const char *format, ...)
{
    struct report *r = report_of_last_proposal(n);
    char fields[FIELDS_BYTES_MAX];
    va_list args;
    CHECK(!r->message);
    va_start(args, format);
    vsnprintf(fields, sizeof(fields), format, args);
    va_end(args);
    r->level = level;
    r->message = message;
    buf_text(&r->fields, fields);
}
