/* export_int: what export.c and document.c share for writing .env files. */
#pragma once
#include "api/rest/rest_int.h"

/* Returns the name of the environment variable for a key. */
struct span export_env_name(struct span key, struct arena *arena);
