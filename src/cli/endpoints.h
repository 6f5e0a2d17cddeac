/* endpoints: lists of server addresses, separated by commas, as --endpoint takes them. */
#pragma once
#include <stdbool.h>
#include "io/tcp/tcp.h"

/* Copies the next address to `out` and advances *list. Returns false at the end. */
bool endpoints_next(const char **list, char out[TCP_ADDRESS_MAX]);

/* True if the list contains the address `endpoint`. Hosts are compared as text, and never resolved.
 * An https:// entry in the list matches only if `endpoint` uses TLS too. Set `tls` if the options
 * turn on TLS for every address, even one without https://. */
bool endpoint_list_contains(const char *list, const char *endpoint, bool tls);
/* True if the list contains every address in `others`. False if `others` is empty. */
bool endpoints_include_all(const char *list, const char *others, bool tls);
/* True if the lists have an address in common, whether or not it uses TLS. */
bool endpoints_overlap(const char *list, const char *others);

bool endpoints_use_tls(const char *list); /* some address is https:// or unixs: */
/* True if every address refers to the local machine. The same list would then reach different
 * servers when it is used on another machine. */
bool endpoints_are_local(const char *list);
/* True if an endpoint in the list has an "@", other than in the path of a Unix socket. */
bool endpoints_have_url_credentials(const char *list);

/* Returns tcp_connect's error message `why` without the address at its start, if that address is
 * the same as `endpoint`. */
const char *strip_endpoint_from_error_message(const char *why, const char *endpoint);
/* True the first time that this endpoint fails. A command may connect several times, but reports
 * each failed endpoint only once. */
bool endpoint_record_failure(const char *endpoint);

/* Prints an error and returns EXIT_USAGE if the address is malformed. `source_label` says where it
 * was given, such as "--endpoint". */
int endpoint_validate(const char *endpoint, const char *source_label);
/* Prints an error and returns EXIT_USAGE if the list has no usable address. If only some are
 * malformed, the client reports and skips them later. */
int endpoints_validate(const char *list, const char *source_label);
