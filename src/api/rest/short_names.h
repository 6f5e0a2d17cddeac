/* short_names: replaces the short names of a project's own environments in a request with their
 * full names, before the request is parsed. So no route needs to know about them. */
#pragma once
#include "api/rest/rest.h"

struct short_names {
    const struct kv *kv;
    struct span project, user;
};

/* Returns false if the request is unchanged. */
bool short_names_expand_request(const struct short_names *names, struct http_request *http,
                                struct arena *arena);
/* Lets a parsed read of a secret that a preview lacks get that of the preview's parent. */
void short_names_inherit_secret(const struct kv *kv, struct rest_call *call, struct arena *arena);
/* Removes the header X-Confman-Environment. */
void short_names_drop_header(struct http_request *http, struct arena *arena);
