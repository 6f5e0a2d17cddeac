/* project_key: what a project's application key supplies to a request. The key's environment
 * stands for a missing one, and its project for a missing or empty prefix. */
#pragma once
#include "api/rest/rest.h"
#include "core/project/project.h"

struct push_message;

/* Adds the missing parameters to the query, before the request is parsed. So every route treats the
 * request exactly as if the client had sent them. Returns false if the query is unchanged. */
bool rest_key_complete_query(const struct project_role *key, struct http_request *http,
                             struct arena *arena);
/* Completes a parsed request with what no query parameter can express. */
void rest_key_complete_call(const struct project_role *key, struct rest_call *call,
                            struct arena *arena);
/* Completes a message that starts a subscription. */
void rest_key_complete_subscription(const struct project_role *key, struct push_message *m,
                                    struct arena *arena);

/* ---- for project_key.c, from the files of the routes ---- */

int rest_route_of_path(struct span path); /* -1 if there is no such route */
bool flag_selector_has_environment(const struct http_request *http);
/* Limits a list of all flags to a prefix, and keeps the shared rules in the response. */
void flag_list_narrow(struct rest_call *call, struct span prefix);
/* Puts the key's environment in place of the profile "default", and of its own short name. */
void spring_complete_profiles(struct rest_call *call, struct span project, struct span environment);
