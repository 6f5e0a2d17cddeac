/* url: splits a URL into its parts (RFC 3986 3), without decoding them. libcurl's parser takes no
 * list of hosts, and pure modules cannot call it. */
#pragma once
#include "base/span.h"

/* scheme://login@hosts/path?query. The parts point into the text, and missing ones are empty. */
struct url {
    struct span scheme, login, hosts, path, query;
    struct span target; /* everything after the hosts, with its "/" and "?" */
    bool has_login;     /* there is an "@", even if nothing is before it */
};

/* Returns false if the text has no "scheme://". A "#" is an ordinary character, as in the password
 * of a database, so cut the fragment off an HTTP URL first. */
bool url_parse(struct span text, struct url *out);

/* Parses "host", "host:port" or "[IPv6]:port". The host may be empty, and loses its brackets. *port
 * is unchanged if there is none. Returns false for a malformed bracket, or a port that is not from
 * 1 to 65535. */
bool url_parse_host(struct span text, struct span *host, uint16_t *port);
