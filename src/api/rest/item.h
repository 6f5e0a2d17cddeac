/* item: a config as JSON, and answers that consist of configs. */
#pragma once
#include "api/rest/rest_int.h"

struct config_item {
    struct rollout_mark mark;
    struct span environment; /* the one that was asked for, or none */
    struct span value;
    const char *unresolved; /* why its references are not resolved; NULL: they are */
    int64_t revision, updated_ms, created_ms;
    struct span updated_by, created_by, why;
    uint8_t type;
    bool has_birth;
};

/* view: the one that has served v, or NULL. */
void item_gather(const struct kv *kv, const struct rollout_view *view, const struct kv_version *v,
                 struct span environment, struct config_item *out);
void item_put(struct jsonw *w, const struct config_item *item);
void item_write(struct jsonw *w, const struct kv *kv, const struct rollout_view *view,
                const struct kv_version *v, struct span environment); /* both */

/* The body of an answer: one config, or a page of a list. */
struct config_items {
    struct deferred deferred;
    bool is_page;
    int64_t revision;
    struct span next_page_token;
    size_t bytes_max; /* Writing stops beyond this size; the answer is then refused. */
    size_t n;
    struct config_item items[];
};

/* The caller fills it in; items_answer writes it, or leaves that to a network thread. */
struct config_items *items_open(const struct rest_call *call, size_t n, struct arena *arena);
void items_answer(const struct rest_call *call, struct config_items *x, int status,
                  struct arena *arena, struct http_answer *out);
/* Answers with the body of a list and closes it, or refuses one beyond call->answer_bytes_max. */
void page_answer_within(const struct rest_call *call, struct buf *body, struct arena *arena,
                        struct http_answer *out);
