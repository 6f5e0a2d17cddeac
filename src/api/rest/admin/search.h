/* search: the request and response of GET /v1/search. */
#pragma once
#include "api/rest/rest.h"
#include "core/catalog/catalog.h"

enum {
    SEARCH_TEXT_MAX = 200, /* bytes in ?q= */
    SEARCH_ITEMS_DEFAULT = 100,
    SEARCH_ITEMS_MAX = 1000,
    SEARCH_TAGS_MAX = 16,   /* tags reported for one service */
    SEARCH_FIELD_MAX = 256, /* a description, owner or tag is truncated to this many bytes */
};

/* The kinds of search result, in the order in which a response lists them. */
enum search_kind { SEARCH_CONFIG, SEARCH_FLAG, SEARCH_SECRET, SEARCH_SERVICE, SEARCH_KINDS };

struct search_query {
    struct span text;  /* empty matches everything */
    struct span scope; /* the environment or namespace; empty for all */
    enum search_kind first, last;
    /* Where the previous page ended; empty for the first page. Results are listed kind by kind
     * (configs, flags, ...), and this position applies only to the first kind on this page. */
    struct span after;
    bool unhealthy; /* only services with an instance that is critical or has a warning */
    int64_t limit;
};

struct search_item {
    enum search_kind kind;
    struct span scope, name;
    int64_t version, updated_ms; /* 0 if there is none */
    struct span by;
    struct span description, owner; /* set only if the item is a feature flag */
    struct span tags[SEARCH_TAGS_MAX];
    size_t n_tags;
    bool more_tags;
    bool deleted;        /* true if the secret's newest version is deleted or destroyed */
    struct span address; /* the instance address that matched the search text, if any */
    size_t instances[CATALOG_STATUSES]; /* a service's instance counts, by status */
};

struct span search_encode_result_item_json(const struct search_item *item, struct arena *arena);
/* Encodes a page of search results from items that are already encoded. If `next_page_cursor` is
 * not empty, the next page begins after it. */
void search_build_json_results_page(const struct span *items, size_t n, enum search_kind kind,
                                    struct span next_page_cursor, struct arena *arena,
                                    struct http_answer *out);
