/* variables: libconfman reads the CONFMAN_ variables, but the waits need the timeout too. */
#pragma once
#include <confman.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

static inline struct confman_options options_from_variables(void)
{
    struct confman_options o = CONFMAN_OPTIONS;
    const char *timeout_s = getenv("CONFMAN_TIMEOUT");
    o.timeout_ms = timeout_s ? atoll(timeout_s) * 1000 : 5000;
    return o;
}
