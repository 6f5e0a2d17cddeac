/* fetch_int: what the files of fetch share. */
#pragma once
#define CURL_DISABLE_TYPECHECK /* Its macros cannot call through a function pointer. */
#include <curl/curl.h>
#include "io/fetch/fetch.h"
#include "io/library/library.h"

/* clang-format off */
#define LIBCURL_FUNCTIONS(X)                                                              \
    X(curl_global_init_mem) X(curl_easy_init) X(curl_easy_setopt) X(curl_easy_perform)    \
    X(curl_easy_getinfo) X(curl_easy_reset) X(curl_easy_cleanup) X(curl_easy_strerror)    \
    X(curl_slist_append) X(curl_slist_free_all) X(curl_url) X(curl_url_set)               \
    X(curl_url_get) X(curl_url_cleanup) X(curl_free)
/* clang-format on */
extern struct libcurl {
    LIBCURL_FUNCTIONS(LIBRARY_POINTER)
} libcurl;

/* Like fetch_do, but sends the request only once. */
enum err fetch_attempt(struct fetch *f) MUST_CHECK;

/* Turns the request into a mail, and returns a list that the caller frees. `unsent` must live until
 * the request has ended. */
struct curl_slist *smtp_set_up(CURL *c, struct fetch *f, bool is_near, struct span *unsent);
/* If it was the mail server that made the request fail, sets `why` and returns true. */
bool smtp_explain_refusal(struct fetch *f, CURLcode e);
