/* public: the requests that a public key can make, by OFREP and by Unleash's frontend API.
 *
 * A response has only the names, values and variants of public flags. It has no metadata, and its
 * errors quote no definition. */
#pragma once
#include "api/http/http.h"
#include "core/flagset/public.h"

enum { PUBLIC_CONTEXT_BYTES_MAX = 16 << 10, PUBLIC_RESPONSE_BYTES_MAX = 1 << 20 };

enum public_route {
    PUBLIC_NO_ROUTE,
    PUBLIC_ONE, /* OFREP, whose paths the REST API serves for other credentials */
    PUBLIC_ALL,
    PUBLIC_EVENTS,
    PUBLIC_TOGGLES, /* Unleash, which takes only public keys */
    PUBLIC_REPORT,
};

struct public_request {
    const struct http_request *http;
    enum public_route route;
    struct span flag;    /* the name in the path of PUBLIC_ONE */
    struct span token;   /* the credential, of whatever kind */
    struct span address; /* the visitor's IP address */
    /* What the key gives access to. */
    struct span environment, prefix;
    const struct flagset_public *flags;
    struct flagset *set;
    struct flag_context context;
};

/* Sets `http`, `route`, `flag` and `token`. Returns false for any other path. */
bool public_match(const struct http_request *http, struct arena *arena, struct public_request *out);
/* Refuses a wrong method, and a request that names another environment than the key's. */
enum err public_check(const struct public_request *r, struct arena *arena,
                      const char **detail) MUST_CHECK;
/* Evaluates the flags. This is for every route but PUBLIC_EVENTS. */
void public_respond(struct public_request *r, struct arena *arena, struct http_answer *out);

/* ---- ../change/flag_public.c ---- */

struct rest_call;
/* Returns a warning if writing the definition makes the flag public or private, or NULL. */
const char *public_warning(const struct rest_call *call, const struct kv *kv, struct span key,
                           struct span definition, struct arena *arena);
void public_warn_of_changes(struct rest_call *call, const struct kv *kv, struct arena *arena);

/* ---- unleash.c ---- */

/* Turns Unleash's context into attributes. `posted` is the body's context; a GET has it in the
 * query. Returns false if it is invalid. */
bool unleash_read_context(const struct public_request *r, const struct fval *posted,
                          struct arena *arena, struct fval *out);
/* Appends the toggles of one flag to a list. A toggle that is not enabled is left out. */
void unleash_write_toggle(struct public_request *r, struct span name, struct arena *arena,
                          struct jsonw *w);
