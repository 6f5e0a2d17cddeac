/* redact: removes credentials from the URLs in a text, before the text is logged or shown. */
#pragma once
#include "base/arena.h"
#include "base/span.h"

/* Replaces the user information and the query of each URL with an asterisk. A user name that has no
 * password after it is kept, except in HTTP URLs, where the name may be a token. A URL ends at
 * white space or a double quote. The text never grows. */
void redact_urls(char *text);
/* Like redact_urls, but returns a copy in the arena. */
const char *redact_urls_into_arena(struct span text, struct arena *arena);
/* Returns a copy of the URL. It is redacted only if it has an "@", or a word such as "token" or
 * "key" in its query. This suits health check URLs, whose queries are usually harmless and
 * informative. */
const char *redact_url_if_sensitive(struct span url, struct arena *arena);
