/* endpoints: lists of server addresses, separated by commas, as --endpoint takes them. */
#pragma once
#include <stdbool.h>
#include "io/tcp/tcp.h"

/* Copies the next address to `one` and advances *list. Returns false at the end. */
bool endpoints_next(const char **list, char one[TCP_ADDRESS_MAX]);

/* True if the list has that address. Hosts are compared as text, and never resolved. An https://
 * entry matches only a connection with TLS; `tls` says that options turn it on for any address. */
bool endpoints_include(const char *list, const char *one, bool tls);
bool endpoints_include_all(const char *list, const char *others, bool tls); /* false if none */
bool endpoints_overlap(const char *list, const char *others); /* with or without TLS */

bool endpoints_use_tls(const char *list); /* some address is https:// or unixs: */
/* True if every address means "this machine", and so another server on each machine. */
bool endpoints_are_local(const char *list);
/* True if an endpoint in the list has an "@", other than in the path of a Unix socket. */
bool endpoints_have_user_information(const char *list);

/* Skips the address with which the errors of tcp_connect start, if it repeats the endpoint. */
const char *endpoint_skip_in_error(const char *why, const char *endpoint);
/* A command may connect several times, but reports an endpoint that it skips only once. */
bool endpoint_is_first_failure(const char *endpoint);

/* Prints an error and returns EXIT_USAGE if the address is malformed. `origin` says where it was
 * given, such as "--endpoint". */
int endpoint_check(const char *one, const char *origin);
/* The same if the list has no usable address. The client reports and skips single bad ones. */
int endpoints_check(const char *list, const char *origin);
