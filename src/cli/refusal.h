/* refusal: how the command line prints an error that the server returned. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"
#include "wire/json/json.h"

/* Appends what the command line is about, such as "config get a/b in environment prod". Values and
 * passwords are left out. */
void refusal_write_subject(const struct options *o, struct buf *out);
/* Prints the subject and the server's text in confman's own wording, and returns status. code is
 * that of a REST problem, or NULL. */
int refusal_print(const struct options *o, int status, const char *code, const char *text);
/* Prints the next step, if one is known. */
void refusal_print_hint(const struct options *o, const char *code, const char *text);
/* Does both, for the text of a gRPC error. */
int refusal_report(const struct options *o, int status, struct span text);
/* Explains an empty result, but only on a terminal, because scripts expect no output then. */
void refusal_note_empty(const struct options *o, const char *text);
/* Prints a problem's list of errors, except for what the headline has said already. */
void refusal_print_errors(const json_t *errors, const char *headline);
