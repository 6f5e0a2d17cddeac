/* batch_verify: checks that concurrent writes have not made a batch's result invalid. */
#pragma once
#include "core/config/change/batch.h"
#include "core/config/config.h"

/* The progress of a batch's verification. It is not replicated, so a new leader starts from the
 * beginning. */
struct batch_verification {
    enum { VERIFY_NOT_STARTED, VERIFY_HISTORY, VERIFY_CONFIGS, VERIFY_FINISHED } phase;
    struct kv_cursor history;
    int64_t last_revision; /* the last revision that the scan of the history examines */
    struct buf heir; /* the environment whose inherited configs are being verified, or empty */
    /* The ancestor that is being scanned, as an index into the inheritance chain of `heir`. */
    size_t level;
    struct buf key; /* the last config visited */
};

void batch_verification_open(struct batch_verification *at, struct alloc *alloc);
void batch_verification_close(struct batch_verification *at);
/* Verifies the next few configs of a batch whose steps have all been applied. Returns true if it
 * must be called again. When it returns false, *why is NULL on success or an error message. After
 * an error, another call restarts the verification. */
bool batch_verification_check_next_configs(struct batch_verification *at,
                                           const struct config_callbacks *author,
                                           const struct batch *b, const struct kv *kv,
                                           struct arena *arena, const char **why);
