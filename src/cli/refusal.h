/* refusal: how the command line prints an error that the server returned. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"
#include "wire/json/json.h"

/* Appends a summary of the command for an error message, such as "config get a/b in environment
 * prod". Values and passwords are left out. */
void cli_describe_failed_command(const struct options *o, struct buf *out);
/* Prints a summary of the command and the server's error, in confman's own wording. Returns
 * `status`. `code` is the field "code" of a REST error, or NULL. */
int cli_print_server_error(const struct options *o, int status, const char *code, const char *text);
/* Prints a hint on what to do about the error, if one is known. */
void cli_print_server_error_hint(const struct options *o, const char *code, const char *text);
/* Prints a gRPC error, followed by a hint on what to do if one is known. Returns `status`. */
int cli_print_grpc_error(const struct options *o, int status, struct span text);
/* Explains an empty result. Prints only on a terminal, because scripts expect empty output. */
void cli_explain_empty_result(const struct options *o, const char *explanation);
/* Prints the list "errors" of a REST error response, except for items that repeat the headline. */
void cli_print_error_list(const json_t *errors, const char *headline);
