/* usage: the evaluation counts that SDKs report. */
#pragma once
#include "api/rest/rest.h"
#include "wire/jdoc/jdoc.h"

enum { FLAG_REPORT_NAMES_MAX = 20000 };

#define FLAG_ENVIRONMENT_RULE                                                                      \
    "an environment's name has 1 to 50 bytes, none of them a blank or slash"
bool flag_is_environment_name(struct span s);

struct flag_report {
    struct span environment;
    const struct jdoc *counts; /* an object of whole numbers, by flag name */
};

void rest_respond_flag_report(size_t counted, struct arena *arena, struct http_answer *out);
