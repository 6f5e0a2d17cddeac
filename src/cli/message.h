/* message: exit statuses, and messages on standard error. */
#pragma once
#include <stdbool.h>

enum { EXIT_DONE = 0, EXIT_REFUSED = 1, EXIT_USAGE = 2, EXIT_UNREACHABLE = 3 };

/* Prints a message to standard error, with passwords in URLs redacted, and returns `status`. */
int cli_complain(int status, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Reports a response that cannot be decoded, and returns the exit status for it. */
int cli_bad_response(void);
/* Prints an indented line below a message of cli_complain. */
void cli_print_detail(const char *format, ...) __attribute__((format(printf, 1, 2)));
bool cli_hush(bool hush); /* suppresses error messages; returns the previous setting */
bool cli_is_hushed(void);
struct buf;
void cli_record(struct buf *copy); /* also appends error messages to `copy`; NULL stops it */
void cli_about(const char *what);  /* prefixes error messages with this text; NULL clears it */
bool cli_has_subject(void);
/* Prints a hint on what to do about the error message `said`, if one is known. */
void cli_hint(const char *said);
void cli_hint_for_join(const char *said);
