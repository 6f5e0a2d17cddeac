/* fetch_int: what the files of fetch share. */
#pragma once
#include "io/fetch/fetch.h"

/* Like fetch_do, but sends the request only once. */
enum err fetch_attempt(struct fetch *f) MUST_CHECK;
