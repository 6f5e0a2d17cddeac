/* item: encodes configs as JSON, and builds the responses that consist of configs. */
#pragma once
#include "api/rest/rest_int.h"

struct config_item {
    const struct kv_version *version;
    struct rollout_version_info mark;
    struct span environment; /* the requested environment, or empty */
    struct span value;
    bool secret; /* true if resolving the config's references read a secret */
    /* A hash of the config's text before secrets are substituted into it. It is set only in a list
     * response, for a config that refers to a secret; otherwise NULL. */
    const char *template_hash;
    const char *unresolved; /* why resolving its references failed, or NULL */
    bool is_text;           /* see struct resolve_context */
    const char *warning;    /* about the write that is answered, or NULL */
    int64_t revision, updated_ms, created_ms;
    struct span updated_by, created_by, why;
    uint8_t type;
    bool has_birth;
};

/* Collects a config's value and metadata. `view` describes the rollouts that apply to the caller,
 * and was used to select version v. It may be NULL. */
void config_item_load(const struct kv *kv, const struct rollout_view *view,
                      const struct kv_version *v, struct span environment, struct config_item *out);
/* The two steps of config_item_load. The first loads the value, and the second adds the author,
 * creation time and change log. */
void config_item_load_value(const struct rollout_view *view, const struct kv_version *v,
                            struct span environment, struct config_item *out);
void config_item_load_author_and_change_log(const struct kv *kv, struct config_item *item);
/* Resolves the references in a loaded config's value. On error, the value is left unchanged, and
 * item->unresolved holds the reason. */
enum err config_item_resolve_references(struct resolve_context *r,
                                        struct config_item *item) MUST_CHECK;
void config_item_write_json(struct jsonw *w, const struct config_item *item);
/* The same without the braces. The fields must be the first of their object. */
void config_item_write_fields(struct jsonw *w, const struct config_item *i);
/* Calls config_item_load and then config_item_write_json. */
void config_item_load_and_encode_json(struct jsonw *w, const struct kv *kv,
                                      const struct rollout_view *view, const struct kv_version *v,
                                      struct span environment);

/* The body of a response: one config, or a page of a list. */
struct config_items {
    struct deferred deferred;
    bool is_page, filtered;
    int64_t revision;
    struct span next_page_token;
    size_t bytes_max; /* encoding stops beyond this size, and the request then fails */
    size_t n;
    struct config_item items[];
};

/* config_items_alloc allocates a response for n configs, which the caller fills in.
 * config_items_build_http_response encodes them, or defers the encoding to a network thread. */
struct config_items *config_items_alloc(const struct rest_call *call, size_t n,
                                        struct arena *arena);
void config_items_build_http_response(const struct rest_call *call, struct config_items *items,
                                      int status, struct arena *arena, struct http_answer *out);
/* Responds with a list's body, or with an error if it exceeds call->answer_bytes_max. Closes
 * body. */
void rest_respond_list_page(const struct rest_call *call, struct buf *body, struct arena *arena,
                            struct http_answer *out);

/* ---- list_tag.c: these need a call whose `world` has list_tags ---- */

uint64_t config_list_compute_etag(const struct rest_call *call, const struct config_items *page);
struct span config_list_format_etag(uint64_t etag, struct arena *arena);
/* Responds with 304 and returns true if If-None-Match has this ETag. */
bool config_list_respond_if_not_modified(const struct rest_call *call, uint64_t etag,
                                         struct arena *arena, struct http_answer *out);
/* Returns the cache key of a list request: a hash of the request, its caller and the current state.
 * Returns 0 if the request must not be cached. */
uint64_t config_list_cache_key(const struct rest_call *call);
void config_list_cache_put_etag(const struct rest_call *call, uint64_t cache_key,
                                const struct config_items *page, uint64_t etag);
bool config_list_cache_get_etag(const struct rest_call *call, uint64_t cache_key, uint64_t *etag);
/* These two functions store and serve the cached body of a config list. The cache must already have
 * an ETag for `cache_key`, that is, config_list_cache_get_etag must have returned true. */
void config_list_cache_put_body(const struct rest_call *call, uint64_t cache_key,
                                const struct http_answer *answer);
bool config_list_respond_from_cache(const struct rest_call *call, uint64_t cache_key,
                                    int64_t revision, struct arena *arena, struct http_answer *out);

/* A page of configs or keys ends once its values have this size, even if it is not full. */
enum { PAGE_VALUES_BYTES = 16 << 20 };

/* Reads the field change_log of a write's body into *why. ERR_BAD_REQUEST. */
enum err value_read_reason(const struct jdoc *body, struct span *why, struct config_errors *faults,
                           struct arena *arena, const char **detail) MUST_CHECK;
