/* http: an HTTP/1.1 client for the simulated network. */
#pragma once
#include "../linear.h"
#include "base/check.h"
#include "base/format.h"
#include "wire/jdoc/jdoc.h"
#include "world.h"

enum { REST_PORT = 2379, VAULT_PORT = 8200 };

/* The simulator sets these two up for each run. */
extern struct arena memory; /* lives as long as one run */
extern struct host *client_host;
#define FORMAT(...) arena_format(&memory, __VA_ARGS__)

struct host *any_member(int cluster); /* a running one, if there is one */

enum { NOT_SENT = -1, NO_ANSWER = 0 };

struct query {
    int region;          /* the cluster */
    const char *line;    /* the method and the path */
    const char *headers; /* complete lines, or NULL */
    const char *body;    /* JSON, or NULL */
    bool vault;          /* for Vault's API */
    int64_t timeout_us;  /* 0 is longer than any timeout of the server */
};

/* Its contents live as long as the run. */
struct response {
    int status; /* also NOT_SENT or NO_ANSWER */
    const char *body, *etag, *session;
    const struct jdoc *json; /* NULL if the body is not JSON */
};

/* One request on a connection of its own. */
struct exchange {
    bool open, sent;
    int fd;
    struct host *to;
    struct buf in, out;
    struct query query;
    struct response response;
    void (*done)(struct exchange *x); /* may be NULL */
};

void exchange_start(struct exchange *x, struct query q, void (*done)(struct exchange *x));
/* Both run the world until they return. The second repeats the request while the region is
 * unavailable, for a limited time. */
struct response ask_once(struct query q);
struct response ask(struct query q);
bool succeeded(const struct response *r);
enum linear_outcome outcome_of(const struct response *r);         /* of a write */
const char *text_at(const struct jdoc *object, const char *name); /* "" if it is missing */
const char *to_base64(const char *text);
