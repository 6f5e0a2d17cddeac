/* key: what the routes of plain keys share. */
#pragma once
#include "api/rest/rest_int.h"

/* Returns the reason for a refusal if the key is one of the server's own, or else NULL. */
const char *key_reserved_error(struct span key);
/* Parses a lease ID. Up to 16 digits are read as hexadecimal, which the CLI prints. Longer IDs are
 * read as decimal, which /v3/lease uses. */
bool key_parse_lease(struct span s, int64_t *out);

/* ---- key_changes.c: POST /v1/keys ---- */

/* Errors: as rest_parse_request. */
enum err key_parse_changes(const struct http_request *http, struct arena *arena,
                           struct rest_call *c, const char **detail) MUST_CHECK;
void key_build_changes_response(const struct reply *reply, struct arena *arena,
                                struct http_answer *out);
