/* door: requests of the REST API, with their paths and JSON. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"
#include "wire/json/json.h"

/* Appends text as a word of a path or query; those of plain_too stay as they are. */
void path_add(struct buf *b, const char *text, const char *plain_too);
void path_query(struct buf *b, const char *name, const char *value); /* value NULL: nothing */
/* *out: the answer's text, in the arena. path may be used no more. */
int door_text(const struct options *o, const char *method, struct buf *path, struct span body,
              struct arena *arena, struct span *out);
/* *out: the answer, as of jsonr_read_exact, to be given to json_decref; NULL when --output json had
 * it printed, or it is empty. path may be used no more. */
int door_ask(const struct options *o, const char *method, struct buf *path, struct span body,
             json_t **out);
/* The same, whatever --output says. Of a quiet request that is refused, *out is why, if that is
 * JSON. */
int door_read(const struct options *o, const char *method, struct buf *path, struct span body,
              json_t **out);
/* Says on stderr, once, that the server has filtered a list by permissions. */
void note_filtered_list(void);
void path_number(struct buf *b, const char *name, int64_t value); /* 0: nothing */
/* To stdout; lines: for people, each member on a line of its own. */
void door_print(const json_t *value, bool lines);
/* Appends what a file has; "-": standard input. EXIT_USAGE, told. */
enum { DOOR_FILE_MAX = 64 << 20 /* bytes */ };
int door_file(const char *name, struct buf *out);
void cli_words(struct jsonw *w, const char *list); /* "a,b" as a list of texts */
