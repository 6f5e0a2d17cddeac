/* public: serves browsers and phones, which hold a public key (core/account/public.h).
 *
 * This is the only code that accepts such a key. Its calls pass the pipeline as anonymous ones, and
 * never reach a REST handler. A visitor causes no write, no audit record, and no memory that
 * outlives its connection. Visitors together get a limited share of the core thread and of the
 * connections. */
#pragma once
#include <stdbool.h>

struct call;
struct http_request;
struct subsystem;

extern const struct subsystem public_subsystem;

/* Handles the request and returns true if it has a public key and one of the key's paths, is a CORS
 * preflight for such a path, or is for Unleash's frontend API. */
bool public_handle_request(struct call *call, const struct http_request *r);
