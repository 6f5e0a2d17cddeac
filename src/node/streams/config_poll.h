/* config_poll: a request that reads resolved configs, and may wait for them to change.
 *
 * It reads them as a subscription with resolve does, and waits on the same record of dependencies
 * (resolved.h), so a write to anything else costs it nothing. Each read takes all steps of the
 * pipeline again. GET /v1/document and the configs in Consul's KV are built on it. */
#pragma once
#include "api/rest/config/document.h"
#include "node/call/pipeline.h"

struct resolved_read;
struct resolved_subscriber;

/* Valid only during the `respond` callback. */
struct config_poll_result {
    enum err err; /* also if a config cannot be resolved */
    const char *detail;
    const struct document_config *configs;
    size_t n;
    /* Changes if the configs do. Secrets enter it only in a form that reveals nothing of them. */
    uint64_t tag;
    bool has_secrets;
    bool expired; /* wait_ms has passed */
    struct resolved_read *read;
};

/* Must start zeroed, and live as long as the call. */
struct config_poll {
    struct call_request request; /* must be first; the protocol sets only its consistency */
    struct span environment, text, labels;
    bool exact;           /* `text` is a key, not a prefix */
    bool without_secrets; /* configs that hold a secret are left out, and none is read */
    int64_t wait_ms;
    /* Called after each read. Returns false to wait for a change, which it must not do after an
     * error or if the result is `expired`. Otherwise it ends as call_ops.run does. */
    bool (*respond)(struct config_poll *poll, const struct config_poll_result *result);

    /* The remaining fields are private. */
    struct arena arena; /* holds the resources and levels until the next authorization */
    struct span levels[ENVIRONMENT_LEVELS_MAX];
    size_t n_levels;
    int64_t deadline_ms;
    int64_t pending_since_ms; /* since when it waits for an external provider; 0 if it does not */
    struct resolved_subscriber *waiting;
};

void config_poll_submit(struct call *call, struct config_poll *poll);
/* Audits the secrets of a result. Call it before the result or its error is sent. */
void config_poll_audit(const struct config_poll *poll, const struct config_poll_result *result);
/* For a poll without secrets: returns a revision since which its result has not changed. It is not
 * raised by writes to other configs. */
int64_t config_poll_unchanged_since(const struct config_poll *poll,
                                    const struct config_poll_result *result);
