/* page: the files of the web UI at /ui/ and of the manual at /ui/docs/, embedded in the binary
 * (web/, docs/, tools/embed.py).
 *
 * The files need no authentication, since they hold nothing that is not in the source. The UI
 * fetches its data through the public APIs as the logged-in user. Its Content-Security-Policy
 * restricts scripts and requests to this server. */
#pragma once
#include <stdbool.h>
#include "api/rest/rest.h"

struct node;

/* Returns false if the path is neither / nor under /ui. Otherwise fills `out` with a file, a 304, a
 * redirect to /ui/, or an error. Its spans point to the arena or to constants. */
bool web_ui_respond(struct node *n, const struct http_request *r, struct arena *arena,
                    struct http_answer *out);
