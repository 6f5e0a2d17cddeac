/* usage: the evaluation counts that SDKs report, and those that a list of flags shows. */
#pragma once
#include "api/rest/rest.h"
#include "core/usage/usage.h"
#include "wire/jdoc/jdoc.h"

struct jsonw;

enum { FLAG_REPORT_NAMES_MAX = 20000 };

#define FLAG_ENVIRONMENT_RULE                                                                      \
    "an environment's name has 1 to 50 bytes, none of them a blank or slash"
bool flag_is_environment_name(struct span s);
/* Reads the environment of a report, which is its only query parameter. */
enum err flag_read_report_environment(const struct http_request *http, struct arena *arena,
                                      struct span *out, const char **detail) MUST_CHECK;

struct flag_report {
    struct span environment;
    const struct jdoc *counts; /* an object of whole numbers, by flag name */
};

void rest_respond_flag_report(size_t counted, struct arena *arena, struct http_answer *out);

/* The usage of one page of a list. */
struct flag_usage {
    int64_t unused_for_ms; /* If not 0, the list has only the flags that are unused for so long. */
    struct span environment;
    struct span *names; /* sorted; NULL until rest_name_listed_flags */
    size_t n;
    size_t n_uncounted; /* flags that the filter has left out because of clients without counts */

    /* The node sets the following fields. */
    struct usage_tally *tallies; /* one for each name */
    int64_t now_ms, since_ms;
    int64_t complete_since_ms; /* later than since_ms after a restore */
    const char *incomplete;    /* why evaluations may be missing, or NULL */
};

/* Returns NULL unless the call lists flags with their usage. */
struct flag_usage *rest_flag_usage(const struct rest_call *call);
/* Sets the environment and names of that usage from the store's reply. */
void rest_name_listed_flags(const struct rest_call *call, const struct reply *reply,
                            struct arena *arena);

/* ---- for flag.c; `v` is the flag's definition ---- */

bool flag_usage_passes_filter(struct flag_usage *u, struct span name, const struct kv_version *v);
void flag_usage_write(const struct flag_usage *u, const struct kv *kv, struct span name,
                      const struct kv_version *v, struct jsonw *w);
/* Returns what a reader of the page should know, or NULL. */
const char *flag_usage_warning(const struct flag_usage *u, struct arena *arena);
