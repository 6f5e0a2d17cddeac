/* denial: the wording of a native API's "permission denied". */
#pragma once

struct call;
struct http_answer;

/* Returns the message that names the missing grant, or NULL. */
const char *call_explain_denial(struct call *call);
/* Returns the 403 response `a`, or a copy of it with that message. */
const struct http_answer *call_name_missing_grant(struct call *call, const struct http_answer *a);
/* Returns the refusal `a`, or for a project's member or key a copy that names who can help. */
const struct http_answer *call_name_helpers(struct call *call, const struct http_answer *a);
