/* service_list: a live copy of a service whose instances are listed instead of picked. The library
 * does not export it. */
#pragma once
#include <stdbool.h>
#include "base/buf.h"
#include "libconfman/confman.h"

/* Like confman_service_open, but resolves no host names. `event`, from monitor_event, is signalled
 * after each change of the instances or of the subscription, and must outlive the copy. */
enum confman_code service_list_open(struct confman *c,
                                    const struct confman_service_options *options, int event,
                                    struct confman_service **out, struct confman_error *error);
/* Appends the number of available instances as a varint, and the JSON of each as buf_sized does. A
 * change moves few of them to other places. Returns false if neither a server nor the cache file
 * has supplied them yet. */
bool service_list_read(struct confman_service *s, struct buf *out);

/* Appends the ID that the server gave an instance, or nothing while it is not registered. */
void instance_append_id(struct confman_instance *i, struct buf *out);
