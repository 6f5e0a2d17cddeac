/* instances: follows the services that templates use, and presents their instances as data.
 *
 * Whoever registers an instance must not be able to add syntax to another program's configuration.
 * So a text of an instance is withheld unless it has only letters, digits and
 * INSTANCE_PUNCTUATION. */
#pragma once
#include "agent/run/run.h"
#include "wire/json/json.h"

#define INSTANCE_PUNCTUATION "-_.:/=@+,"

struct instances;

/* `services` ends with NULL. The arena must outlive the result. */
struct instances *instances_open(const char *const *services, struct arena *arena);
/* Subscribes, and puts the first instances in use. They come from files beside `cache_path`, which
 * may be NULL, if no server answers. Prints an error and returns an exit status on failure. */
int instances_follow(struct instances *s, const struct options *o, struct confman *client,
                     const char *cache_path, bool offline);
void instances_close(struct instances *s); /* before the client */
/* An eventfd that is readable after a change, or -1 if no service is followed. */
int instances_fd(const struct instances *s);

/* These return an object that has a list of instances for each service. */
json_t *instances_in_use(const struct instances *s);
json_t *instances_read_latest(struct instances *s); /* a new reference */
/* Takes over the reference. instances_undo returns to those that were in use before. */
void instances_use(struct instances *s, json_t *latest);
void instances_undo(struct instances *s);
/* Names an instance of these lists in a message. */
const char *instance_describe(const json_t *instance);
