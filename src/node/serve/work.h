/* work: what a call is busy with, as a table of operations.
 *
 * The works of a call are a stack. The lowest is its door: it reads the request and makes the
 * answer. What a request needs beyond that puts a work of its own on top, which then hears what the
 * call waits for, and takes it off when the door is to answer (call_answer). */
#pragma once
#include <stdbool.h>
#include "base/err.h"

struct arena;
struct call;
struct http_answer;
struct reply;

/* While one of them runs, call->work is the work that it belongs to; but for a door, which also
 * answers when others are on top of it. An operation that is never due may be NULL. */
struct work_ops {
    const char *protocol; /* Doors: the name in the audit log. */
    /* Doors that use call_accept: decodes call->http, and submits or answers it. */
    void (*decode)(struct call *call);
    /* Doors: the caller's identity is known, or that it cannot be proven: go on with what came. */
    void (*known)(struct call *call);
    /* A read that waited for the leader's word: the state is new enough now, or e. */
    void (*read)(struct call *call, enum err e);
    /* What was asked of the core is done, or refused (reply->err). */
    void (*replied)(struct call *call, const struct reply *reply);
    /* The same, when the call has ended meanwhile; then gone is not called. */
    void (*late)(struct call *call, const struct reply *reply);
    /* The call has ended: let go of everything that is outside its arena. */
    void (*gone)(struct call *call);
    /* Doors over HTTP: an error in the words of their clients. NULL: http_problem. */
    void (*problem)(enum err e, const char *detail, struct arena *arena, struct http_answer *out);
    bool endless; /* it ends when the caller leaves, and not by itself */
    bool stateless; /* it does not read the store, so it continues while a checkpoint is loaded */
};

/* The first member of what a feature keeps of a call, or in the call's arena. */
struct work {
    const struct work_ops *ops;
    struct work *below;
};

void work_begin(struct call *call, struct work *w, const struct work_ops *ops);
void work_end(struct call *call, struct work *w);
/* The call has ended: all but the door are told. */
void work_end_all(struct call *call);
bool work_is_endless(const struct call *call);
