/* template: the templates of `confman run --template`, and the data that they see. */
#pragma once
#include "agent/run/run.h"
#include "wire/json/json.h"

/* The first part of a name in a template. */
enum template_root { ROOT_CONFIG, ROOT_SECRET, ROOT_ENV, ROOT_SERVICE, ROOT_COUNT };

/* A config or a secret. */
struct template_input {
    enum template_root root;
    struct span name; /* a key without the prefix, or the variable of --secret */
    struct span value;
    bool json, secret;
};

/* Reads and checks the templates. Prints an error and returns EXIT_USAGE if one is invalid. */
int templates_load(const struct options *o, struct arena *arena, struct templates **out);
/* Returns the NULL-terminated names of the services that the templates use. */
const char *const *templates_services(const struct templates *t);
/* Returns a hash of the templates' texts, or 0 if there are none. */
uint64_t templates_text_hash(const struct templates *t);
/* True if a template names the input, a field of it, or has a section over one of its folders. */
bool templates_use(const struct templates *t, const struct template_input *input);
/* Appends to a list such as rendered_output.inputs. */
void template_input_add(struct buf *list, const struct template_input *input);
/* Replaces `out` with the files of all templates. `services` is as from instances_in_use. Prints an
 * error and returns EXIT_USAGE if a template cannot be rendered. */
int templates_expand(struct templates *t, struct span inputs, json_t *services, struct buf *out);
