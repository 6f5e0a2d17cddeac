/* slog: structured logging, one line of key=value pairs or JSON per event, to standard error or
 * files. The error level means that an operator must act. */
#pragma once
#include <stdbool.h>
#include <stddef.h>

enum slog_level { SLOG_DEBUG, SLOG_INFO, SLOG_WARN, SLOG_ERROR };

/* Parses "debug", "info", "warn" or "error". Returns -1 for anything else. */
int slog_parse_level(const char *word);
void slog_set_level(enum slog_level min_level);

/* For slog_open, format is "text" or "json" (shaped like the output of zap, etcd's logger). outputs
 * is a comma-separated list of up to SLOG_OUTPUTS_MAX of "stderr", "stdout" and paths. On failure
 * it returns false and writes the reason to why (SLOG_WHY_MAX bytes). */
enum { SLOG_OUTPUTS_MAX = 16, SLOG_WHY_MAX = 400 };
bool slog_open(const char *format, const char *outputs, char *why);
/* Reopens the log files, for log rotation. If a file cannot be opened, the error is logged and the
 * old file stays in use. */
void slog_reopen(void);
/* Converts a=1 b="x y" to ,"a":1,"b":"x y". Writes at most out_size - 1 bytes and a NUL, truncating
 * between fields, and returns the length. Exported for tests. */
size_t slog_convert_fields_to_json(const char *fields, char *out, size_t out_size);

/* Logs a line. message is a fixed text, and format gives the fields, such as "revision=%ld
 * file=%s". Pass values that may contain spaces or quotes through slog_quote. Never log a secret or
 * a key's value. */
__attribute__((format(printf, 3, 4))) void slog(enum slog_level level, const char *message,
                                                const char *format, ...);

/* Quotes text into one of a few rotating static buffers, enough for a handful of uses in one slog
 * call. */
const char *slog_quote(const char *text);
/* Logs an error with its reason, and returns false. */
bool slog_failure(const char *message, const char *why);
