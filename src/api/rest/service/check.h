/* check: parses one health check of a REST service registration. */
#pragma once
#include "core/catalog/catalog.h"
#include "wire/jdoc/jdoc.h"

/* Parses one health check of a registration into *c. Returns an error message, or NULL on
 * success. */
const char *service_parse_health_check(const struct jdoc *v, struct arena *arena,
                                       struct catalog_check *c);
