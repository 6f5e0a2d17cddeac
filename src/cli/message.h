/* message: exit statuses, and messages on standard error. */
#pragma once
#include <stdbool.h>

enum { EXIT_DONE = 0, EXIT_REFUSED = 1, EXIT_USAGE = 2, EXIT_UNREACHABLE = 3 };

/* Prints a message to standard error, with passwords in URLs redacted, and returns `status`. */
int cli_error(int status, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Reports a response that cannot be decoded, and returns the exit status for it. */
int cli_report_malformed_response(void);
/* Prints an indented line below a message of cli_error. */
void cli_print_error_detail(const char *format, ...) __attribute__((format(printf, 1, 2)));
bool cli_mute_errors(bool mute); /* suppresses error messages; returns the previous setting */
bool cli_errors_are_muted(void);
struct buf;
/* Makes later error messages go to the buffer `copy` as well as to stderr. Pass NULL to stop. */
void cli_copy_errors_to(struct buf *copy);
/* Puts `prefix` before all later error messages. Pass NULL to stop. */
void cli_set_error_prefix(const char *prefix);
bool cli_error_prefix_is_set(void);
/* Prints a hint on what to do about the error message `message`, if one is known. */
void cli_print_error_hint(const char *message);
void cli_print_join_error_hint(const char *message);
