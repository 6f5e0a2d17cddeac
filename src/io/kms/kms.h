/* kms: wraps and unwraps a key with AWS KMS or Azure Key Vault. Each call finds credentials in the
 * environment, as the vendor's SDKs do, and keeps none. Calls block, so they belong on a worker
 * thread. Error messages contain no credential and no key. */
#pragma once
#include <stdatomic.h>
#include "base/buf.h"

enum { KMS_WHY_MAX = 400 };

struct kms {
    /* Exactly one is not empty: an ARN, key ID or alias in AWS, or the URL of a key in Azure. */
    const char *aws_key, *azure_key;
    const atomic_bool *stop; /* ends a call within a second; may be NULL */
    char why[KMS_WHY_MAX];   /* set when a function returns false */
    int64_t asked_ms;        /* the pause that the service has then asked for, or 0 */
};

/* Checks the name of the key, without sending a request. */
bool kms_validate(struct kms *k);
/* Appends the wrapped key as ASCII text. The text is stored, so its format is permanent. */
bool kms_wrap(struct kms *k, struct span key, struct buf *out);
/* Appends the key, given the output of kms_wrap. */
bool kms_unwrap(struct kms *k, struct span wrapped, struct buf *out);
