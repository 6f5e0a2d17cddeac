/* message: exit statuses, and messages on standard error. */
#pragma once
#include <stdbool.h>

enum { EXIT_DONE = 0, EXIT_REFUSED = 1, EXIT_USAGE = 2, EXIT_UNREACHABLE = 3 };

/* Prints a line, without the passwords of URLs in it, and returns status. */
int cli_complain(int status, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* Prints an indented line below such a line. */
void cli_print_detail(const char *format, ...) __attribute__((format(printf, 1, 2)));
bool cli_hush(bool hush); /* suppresses those lines; returns the previous setting */
bool cli_is_hushed(void);
struct buf;
void cli_record(struct buf *copy); /* also appends those lines to this buffer; NULL ends that */
void cli_about(const char *what);  /* prefixes those lines with this text; NULL clears it */
bool cli_has_subject(void);
/* Prints the next step after that error message, if one is known. */
void cli_hint(const char *said);
void cli_hint_for_join(const char *said);
