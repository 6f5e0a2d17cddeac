/* request: sends the REST request that a verb's row describes, and prints the response.
 *
 *     { "drain NAME [WHY]", VERB_WRITES, .method = "POST", .path = "/v1/regions/$1:drain?force",
 *       .body = "{why=$2}", .says = "{name} is drained", .options = { &opt_force } }
 *
 * In the path, $1 is args[1], $1* is the same but keeps its slashes, and #1 is a numeric ID.
 *
 * Query parameters are separated by "&", and the fields of the body by ", ". If a "?" follows the
 * body, it is sent only if it has a field. Parameters and fields are written alike:
 *
 *     change_log         the option --change-log
 *     ttl_s=--ttl        the option --ttl
 *     why=$2             args[2]; $2... is an array of that argument and the following ones
 *     action=rotate      a constant; one that starts with a digit is a number
 *     limit|1000         the option --limit, or else this default
 *
 * A value that is not given is omitted. So is an option that is false or 0, unless it has
 * cli_option.sends_zero. A field has the JSON type of its option, and is an array if the option's
 * help shows a list such as NAME,... */
#pragma once
#include "cli/door.h"

struct cli_request {
    struct buf path, body;
    struct arena *arena;
};

/* Runs a verb that has no function of its own: sends its request, and prints the response. */
int request_run(const struct options *o, struct arena *arena);
/* Like request_run, but also returns the response, as door_ask does. */
int request_ask(const struct options *o, struct arena *arena, json_t **out);
/* Like request_ask, but prints only errors, as door_read does. */
int request_read(const struct options *o, struct arena *arena, json_t **out);

/* The steps of request_ask, for a verb that does something in between. request_open builds the
 * request, and calls cli_verb.prepare. Call request_close even if it fails. `out` may be NULL. */
int request_open(const struct options *o, struct arena *arena, struct cli_request *r);
int request_send(const struct options *o, struct cli_request *r, json_t **out);
void request_close(struct cli_request *r);

/* Like door_ask for a GET, but in a project it drops the items that verb_names.keeps rejects. */
int request_list(const struct options *o, struct buf *path, json_t **out);

/* Prints text in which {name} stands for a field of the object. Some values come from clients, so
 * they are escaped for the terminal. */
void print_template(const char *text, const json_t *object);
