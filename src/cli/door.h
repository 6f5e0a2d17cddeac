/* door: sends REST requests, and builds their paths and JSON bodies. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"
#include "wire/json/json.h"

struct client;

/* Appends text, percent-encoded for a path or query. Characters in plain_too are not encoded. */
void path_add(struct buf *b, const char *text, const char *plain_too);
/* Appends a query parameter, unless value is NULL. */
void path_query(struct buf *b, const char *name, const char *value);
/* Sends a request and copies the response body to *out, in the arena. path is modified and must not
 * be used again. */
int door_text(const struct options *o, const char *method, struct buf *path, struct span body,
              struct arena *arena, struct span *out);
/* Sends a request and parses the response with jsonr_read_with_duplicates. The
 * caller must json_decref *out. It is NULL if the response is empty, or was printed because of
 * --output json. path is modified and must not be used again. */
int door_ask(const struct options *o, const char *method, struct buf *path, struct span body,
             json_t **out);
/* Sends a REST request and parses the response into *out, without printing it. Ownership is as in
 * door_ask. If o->quiet is set, a JSON error response is returned in *out too. */
int door_read(const struct options *o, const char *method, struct buf *path, struct span body,
              json_t **out);
/* Like door_read, for a GET whose result will be used to build a write. It reads from the home
 * region, because this member may lack the caller's earlier writes. If the home region does not
 * answer quickly, it reads this member's copy instead. A user can thus switch a flag off even while
 * the home region is down. */
int door_read_latest(const struct options *o, struct buf *path, json_t **out);
/* Sends a POST and parses the response into *out. If `print` is set, the response is printed under
 * --output json, as in door_ask. If the outcome of the write is unknown, this reports that and
 * returns EXIT_UNREACHABLE. */
int door_write(const struct options *o, struct buf *path, struct span body, bool print,
               json_t **out);
/* Sends a POST request and reads the response as door_read does. If the server refuses the request
 * with a message that contains `expected`, prints no error and sets *met to true. */
int door_post_expecting(const struct options *o, struct buf *path, struct span body,
                        const char *expected, bool *met, json_t **out);
/* Like door_read, for an optional request: prints no error, and returns NULL on failure. */
json_t *door_try(const struct options *o, const char *method, struct buf *path, struct span body);
/* Like door_read_latest, for an optional request: prints no error, and returns NULL on failure. */
json_t *door_try_latest(const struct options *o, struct buf *path);
/* Sends one GET of a polling loop. Prints no error, and returns NULL on failure. Sets
 * *credential_is_invalid if the server has refused the password or token permanently. */
json_t *door_poll(const struct options *o, struct buf *path, bool *credential_is_invalid);
struct catch_up {
    bool answered, rate_limited;
    const char *why_stale; /* the reason why this region's data may be stale, or NULL */
};
/* Makes later reads wait for all writes that the home region has acknowledged. It reads `route`
 * there only for the session token, which a 403 or 404 carries too. A cluster that is not a region
 * sends no token. The client must have the option `quiet`, and no consistency level. Prints
 * nothing. */
struct catch_up door_catch_up(struct client *c, const char *route, struct arena *arena);
/* Reads the first items of a list whose names have this prefix. */
int door_read_names(const struct options *o, struct buf *path, const char *prefix, int limit,
                    json_t **out);
/* True if a GET request ends with status 404. This region may be behind the home region, so a 404
 * is confirmed by catching up and repeating the request. If the home region is unreachable, the
 * first 404 decides. Prints nothing. */
bool door_is_missing(const struct options *o, struct buf *path);
/* Warns if the named object does not exist, for writes in which the server would accept a mistyped
 * name. `collection` is its REST path up to the final slash. The warning suggests `confman KIND
 * list`. */
void door_warn_if_missing(const struct options *o, const char *collection, const char *kind,
                          const char *name);
/* Says on stderr, once, that the server has filtered a list by permissions. */
void note_filtered_list(void);
/* Appends a numeric query parameter, unless value is 0. */
void path_number(struct buf *b, const char *name, int64_t value);
/* Prints JSON to standard output; with `lines`, indented and with one field per line. */
void door_print(const json_t *value, bool lines);
/* door_file appends a file's contents; "-" is standard input. It prints an error and returns
 * EXIT_USAGE if the file cannot be opened or exceeds this limit. */
enum { DOOR_FILE_MAX = 64 << 20 /* bytes */ };
int door_file(const char *name, struct buf *out);
/* Writes a comma-separated list, such as "a,b", as a JSON array of strings. */
void cli_words(struct jsonw *w, const char *list);
