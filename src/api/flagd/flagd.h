/* flagd: flagd's gRPC doors, as pure translation: flagd.evaluation.v1 and v2, flagd.sync.v1
 * (proto/flagd.proto).
 *
 * The flag set that flagd's selector names is an environment: the metadata "flagd-selector" as
 * "NAME" or "flagSetId=NAME", else the selector of a sync request, else "x-confman-environment",
 * else the environment of a project's key, else "default".
 *
 * Both versions use one encoding, but clients of version 1 read an omitted value as 0. As in flagd,
 * version 1 therefore returns NOT_FOUND if a flag needs its default variant and has none.
 *
 * gRPC codes are flagd's: NOT_FOUND for a flag that is not there, INVALID_ARGUMENT for one of
 * another type, DATA_LOSS for a definition that is none, UNKNOWN for a rule that failed. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "api/grpc/grpc.h"
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"
#include "core/flagset/part.h"
#include "core/machine/machine.h"
#include "core/watch/watch.h"
#include "wire/http/http.h"

enum {
    FLAGD_MESSAGE_MAX = FLAG_BYTES_MAX + 1024, /* bytes of a request: a context and a name */
    FLAGD_ANSWER_MAX = 4 << 20, /* of ResolveAll's; what clients take unless told otherwise */
};

enum flagd_ask {
    FLAGD_ALL,
    FLAGD_BOOLEAN,
    FLAGD_STRING,
    FLAGD_FLOAT,
    FLAGD_INT,
    FLAGD_OBJECT,
    FLAGD_EVENTS,
    FLAGD_SYNC,
    FLAGD_FETCH,
    FLAGD_METADATA
};

/* One call; lives in the call's arena. */
struct flagd_call {
    enum flagd_ask ask;
    bool evaluation_v1, has_environment_header;
    struct span selector; /* of the head */
    struct span environment, name;
    enum flagset_hash hash; /* by which the client deals out users, as its selector says */
    struct fval context;
    struct request request; /* what has to be permitted: a read of the flags, or a watch of them */
    struct request *also;   /* of a stream: the watches on ancestors and shared rules */
    size_t n_also;
    struct span levels[FLAGSET_LEVELS_MAX]; /* environments that are looked through */
    size_t n_levels;
    /* Nonzero if a request for all flags covers only the caller's (api/rest/flag/scope.h). The node
     * then lists those in `part` before flagd_answer. */
    uint64_t scope;
    struct flagset_part part;
    bool ready;     /* of a stream: it has begun */
    int64_t told;   /* of a sync: the revision that was told last */
    enum err error; /* of a sync: why the document could not be sent */
    /* When the flags of a stream were last recorded as being evaluated without counts. */
    int64_t noted_ms;
};

/* What the metadata says. */
void flagd_head(const struct http_request *head, struct arena *arena, struct flagd_call *out);

/* The one message of a call. ERR_MESSAGE_MALFORMED, ERR_MESSAGE_TOO_LARGE (also for more values
 * than FLAG_VALUES_MAX), ERR_BAD_REQUEST (a selector that names no environment). */
enum err flagd_decode(const struct grpc_method *method, struct span message, struct arena *arena,
                      struct flagd_call *out) MUST_CHECK;

/* Where its flags stand now, own environment and parents: so what has to be permitted. */
void flagd_look(struct flagd_call *call, struct flagset *set, struct arena *arena);

/* Makes the permission on the shared rules, in place of that on all flags, admit the call. */
void flagd_narrow(struct flagd_call *call, uint64_t scope, struct arena *arena);

/* The answer of a unary call: its gRPC code; 0: the message is appended to out. */
int flagd_answer(const struct flagd_call *call, struct flagset *set, int64_t now_ms,
                 struct arena *arena, struct buf *out, const char **text);

/* The document of the flags that the call covers; see flagset_document. */
enum err flagd_document(const struct flagd_call *call, struct flagset *set,
                        struct span *out) MUST_CHECK;

/* ResolveAll's message bit by bit: what one flag adds to it. */
void flagd_value(struct flagset *set, size_t i, struct flag_context *c, struct arena *arena,
                 struct buf *out);
/* The code for one that is larger than FLAGD_ANSWER_MAX, or of more flags than are kept. */
int flagd_too_much(const char **text);
/* Like err_text, but never advises paging, which flagd's API does not have. */
const char *flagd_error_text(enum err e);

/* ---- streams ---- */

void flagd_ready(struct buf *out); /* the first message of an EventStream */
struct flagd_change {
    struct span name;
    bool deleted;
};
/* Encodes a configuration_change event. It may name no flag, as when a shared rule changes. */
void flagd_events(const struct flagd_change *changes, size_t n, struct arena *arena,
                  struct buf *out);
/* One message of SyncFlags; document: see flagset_document. */
void flagd_sync(struct span document, struct buf *out);
