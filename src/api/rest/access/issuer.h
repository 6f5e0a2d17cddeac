/* issuer: the issuers that are registered in the cluster, over REST. */
#pragma once
#include "api/rest/rest.h"
#include "core/account/issuer.h"

/* What a response says of an issuer. */
struct issuer_status {
    struct issuer issuer;
    const char *error; /* why this member cannot get its keys, or NULL */
};

void issuer_answer_list(const struct issuer_status *all, size_t n, struct arena *arena,
                        struct http_answer *out);
/* Answers the PUT or DELETE of call->issuer. */
void issuer_answer_done(const struct rest_call *call, bool created, struct arena *arena,
                        struct http_answer *out);
