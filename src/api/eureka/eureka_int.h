/* eureka_int: internal declarations shared by the files of this folder. */
#pragma once
#include "api/eureka/eureka.h"
#include "base/map.h"

extern const char *const eureka_text_names[EUREKA_TEXTS]; /* such as "instanceId" */

/* ---- info.c ---- */

/* Parses the body of a registration. */
enum err eureka_parse_instance_info(const struct http_request *http, struct arena *arena,
                                    struct eureka_info *out, const char **detail) MUST_CHECK;
bool eureka_equal_ignoring_case(struct span a, struct span b);
/* Fills in an InstanceInfo from a record registered through any API, except for the status and
 * timestamps. The strings point into the record. */
void eureka_info_from_record(const struct catalog_record *r, struct span agent, struct span id,
                             struct arena *arena, struct eureka_info *out);

/* Serves the many lookups by Eureka ID that one response can need. The first ones scan the service.
 * Later ones index it, so that the time is linear in lookups plus instances. The caller opens and
 * closes both maps, and the catalog must not change in between. */
struct eureka_id_index {
    struct arena *arena;
    struct map services; /* the indexed services, by address */
    struct map ids;      /* chains of struct indexed_id, by the hash of service and ID */
    size_t scans;
};
enum { EUREKA_SCANS_MAX = 64 };
/* Finds the same instance as eureka_find_instance without an agent. */
const struct catalog_instance *eureka_find_indexed(struct eureka_id_index *index,
                                                   const struct catalog *c, struct span app,
                                                   struct span id, struct arena *scratch);
