/* config_poll: reads configs with their references resolved, optionally as a long poll.
 *
 * A waiting request watches only the keys that its last read used (resolved.h), so other writes do
 * not wake it. When it wakes, it goes through the whole request pipeline again. GET /v1/document
 * and the configs in Consul's KV API use this module. */
#pragma once
#include "api/rest/config/document.h"
#include "node/call/pipeline.h"

struct resolved_view_reader;
struct resolved_subscriber;

/* The result of one read. It is valid only during the `respond` callback. */
struct config_poll_result {
    enum err err; /* the error of the read, or of a config that cannot be resolved */
    const char *detail;
    const struct document_config *configs;
    size_t n;
    /* A hash that changes whenever the configs do. It reveals nothing about the values of
     * secrets. */
    uint64_t tag;
    bool has_secrets;
    bool expired; /* wait_ms has passed */
    struct resolved_view_reader *read;
};

/* The state of one request that reads or long-polls configs. It must start zeroed, and live as long
 * as the call. */
struct config_poll {
    /* This must be the first field. The caller sets only request.consistency. */
    struct call_request request;
    struct span environment, text, labels;
    bool exact;           /* `text` is a key, not a prefix */
    bool without_secrets; /* omit the configs that contain a secret, and read no secrets */
    /* If set, omit the configs that the caller may not read, instead of denying the whole request.
     * Requires without_secrets. */
    bool filterable;
    bool accepts_stale; /* the client accepts old data, so a stalled member may answer */
    int64_t wait_ms;
    /* Called after each read. It returns true once it has handled the request, as a call_ops.run
     * function would. It returns false to wait for a change. After an error, or if result->expired
     * is set, it must return true. */
    bool (*respond)(struct config_poll *poll, const struct config_poll_result *result);

    /* The remaining fields are private. */

    /* Holds the request's resources and inherited environments until the next authorization. */
    struct arena arena;
    struct span levels[ENVIRONMENT_LEVELS_MAX];
    size_t n_levels;
    bool filtered; /* the caller may read only a part of the prefix */
    int64_t deadline_ms;
    /* When the poll began to wait for an external provider; 0 if it is not waiting. */
    int64_t pending_since_ms;
    struct resolved_subscriber *waiting;
};

void config_poll_submit_request(struct call *call, struct config_poll *poll);
/* Writes audit records for the secrets that the read used. Call it before sending the result or its
 * error. */
enum err config_poll_audit_secret_reads(const struct config_poll *poll,
                                        const struct config_poll_result *result);
/* Returns a revision since which the poll's result has not changed. Writes to unrelated configs do
 * not raise that revision. Call it only for polls that return no secrets. */
int64_t config_poll_last_change_revision(const struct config_poll *poll,
                                         const struct config_poll_result *result);
