/* settings: the requests about the cluster's settings. node/settings knows names and values. */
#pragma once
#include "api/rest/rest.h"

enum { SETTINGS_CHANGES_MAX = 30 };

struct settings_request {
    bool all;         /* also list the settings that have their default */
    struct span name; /* the only setting to read, or empty */
    /* An object from names to strings, numbers or booleans, or to null to unset. NULL in a read. */
    const struct jdoc *changes;
    struct span reason;
};
