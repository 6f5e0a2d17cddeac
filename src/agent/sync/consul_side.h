/* consul_side: one of the two catalogs of `confman sync consul`. Consul and confman are both read
 * and written through Consul's HTTP API. */
#pragma once
#include "cli/client.h"
#include "io/fetch/fetch.h"
#include "wire/json/json.h"

struct side {
    const char *name; /* "Consul" or "confman" */
    struct arena *scratch;
    /* Consul is reached with these fields. `url` is NULL for confman. */
    const char *url;
    struct fetch fetch;
    /* confman is reached with these. */
    const struct options *options;
    struct options api_options;
    struct client *client;
    struct buf token, body;

    char why[FETCH_WHY_MAX]; /* why the last request failed */
    /* By name, the `entries` of /v1/health/service/NAME, with the `stamp` of the service's checks
     * before they were read, and the `expires_ms` after which they are read again. */
    json_t *services;
    json_t *agents; /* the set of nodes whose `confman agent` is alive */
};

/* The caller sets `name`, `scratch`, and the fields with which the side is reached. */
void side_open(struct side *s);
void side_close(struct side *s);

/* Sends a GET request, or a PUT request if there is a body. Takes over the reference to `body`.
 * Returns the HTTP status, or 0 without a usable response. `out` may be NULL. */
int side_ask(struct side *s, const char *path, json_t *body, json_t **out);

/* Brings `services` and `agents` up to date, and sets *changed if they may have changed. Returns
 * false unless they are the side's complete state. */
bool side_read(struct side *s, bool *changed);
/* Makes the next side_read read this service again. */
void side_forget(struct side *s, const char *service);
