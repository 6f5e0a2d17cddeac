/* eureka_int: internal declarations shared by the files of this folder. */
#pragma once
#include "api/eureka/eureka.h"
#include "base/map.h"

extern const char *const eureka_text_names[EUREKA_TEXTS]; /* such as "instanceId" */

/* ---- info.c ---- */

/* A copy of all the data about one instance that is needed to build Eureka's InstanceInfo. It has
 * no pointers into the store or the catalog. */
struct eureka_instance_snapshot {
    struct span record, service, agent, id;
    struct span maintenance_reason;
    int64_t registered_ms, updated_ms;
    enum catalog_status health;
    bool in_maintenance;
    bool modified; /* true if the health or maintenance has changed since the registration */
};

void eureka_take_instance_snapshot(const struct catalog_instance *i, struct arena *arena,
                                   struct eureka_instance_snapshot *out);
void eureka_info_from_snapshot(const struct eureka_instance_snapshot *snapshot, struct arena *arena,
                               struct eureka_info *out);

/* Parses the body of a registration. */
enum err eureka_parse_instance_info(const struct http_request *http, struct arena *arena,
                                    struct eureka_info *out, const char **detail) MUST_CHECK;
bool eureka_equal_ignoring_case(struct span a, struct span b);
/* Returns the value of Java's enum DataCenterInfo.Name that equals `name`, ignoring case, or an
 * empty span. */
struct span eureka_parse_data_center(struct span name);
/* Fills in an InstanceInfo from a record registered through any API, except for the status and
 * timestamps. `service`, `agent` and `id` come from its key. The strings point into the record. */
void eureka_info_from_record(const struct catalog_record *r, struct span service, struct span agent,
                             struct span id, struct arena *arena, struct eureka_info *out);
