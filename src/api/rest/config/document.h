/* document: the resolved configs of a prefix as one file, for GET /v1/document and Consul's KV. */
#pragma once
#include "api/http/encoder.h"
#include "api/rest/rest.h"

enum { DOCUMENT_WAIT_MAX_MS = 600000 };

enum document_format { DOCUMENT_JSON, DOCUMENT_YAML, DOCUMENT_PROPERTIES, DOCUMENT_ENV };

/* The options of GET /v1/document. Its prefix, environment, labels and ETag are in struct
 * rest_call. */
struct document_request {
    enum document_format format;
    int64_t wait_ms;
};

struct document_config {
    struct span key, value;
    uint8_t type; /* enum kv_type */
};

struct document {
    enum document_format format;
    struct span prefix; /* empty, or ends with a slash; it is removed from the keys */
    const struct document_config *configs; /* sorted by key */
    size_t n;
};

bool document_parse_format(struct span name, enum document_format *out);
/* Adds a final slash to a prefix that is not empty and has none. */
struct span document_add_trailing_slash(struct span prefix, struct arena *arena);
const char *document_content_type(enum document_format format);
/* Copies the document into the arena, and returns an encoder that writes it as a file. The encoder
 * fails with ERR_CONFLICT if the format cannot represent a config, or with ERR_VIEW_TOO_LARGE. */
struct encoder *document_create_encoder(const struct document *d, struct arena *arena);
