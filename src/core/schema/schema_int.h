/* schema_int: what the files of core/schema share. */
#pragma once
#include "base/tree.h"
#include "base/vec.h"
#include "core/pattern/pattern.h"
#include "core/schema/schema.h"

_Static_assert((int)SCHEMA_STEPS_MAX == (int)PATTERN_STEPS_MAX, "they count the same steps");

enum keyword {
#define KEYWORD(NAME, text, first, last, vocabulary, shape) KEYWORD_##NAME,
#include "core/schema/keyword.def"
#undef KEYWORD
    KEYWORD_COUNT
};

enum shape {
    SHAPE_REF,
    SHAPE_SCHEMA,
    SHAPE_SCHEMAS, /* at least one */
    SHAPE_SCHEMA_MAP,
    SHAPE_PATTERN_MAP,  /* schemas by pattern */
    SHAPE_ITEMS,        /* a schema or several */
    SHAPE_DEPENDENCIES, /* schemas or names, by name */
    SHAPE_NAMES_MAP,
    SHAPE_NAMES,
    SHAPE_TYPES,
    SHAPE_VALUES,
    SHAPE_VALUE,
    SHAPE_NUMBER,
    SHAPE_DIVISOR,
    SHAPE_COUNT,
    SHAPE_BOOL,
    SHAPE_PATTERN,
    SHAPE_FORMAT,
    SHAPE_ONES
};

enum vocabulary {
    VOCABULARY_CORE = 1,
    VOCABULARY_APPLICATOR = 2,
    VOCABULARY_UNEVALUATED = 4,
    VOCABULARY_VALIDATION = 8,
    VOCABULARY_FORMAT = 16,
    VOCABULARY_ASSERTION = 32, /* "format" asserts */
    VOCABULARY_USUAL = 31,
};

struct keyword_info {
    const char *text;
    uint8_t first, last; /* enum schema_draft */
    uint8_t vocabulary, shape;
};
extern const struct keyword_info keyword_infos[KEYWORD_COUNT];

struct anchor {
    struct span name;
    bool dynamic;
    struct node *node;
    struct anchor *next;
};

/* A schema with a URI of its own: the base of the references in it. */
struct resource {
    struct span uri; /* absolute, without a fragment; may be empty for the first */
    struct jdoc *root;
    enum schema_draft draft;
    uint8_t vocabularies;
    bool recursive; /* $recursiveAnchor (2019-09) */
    struct anchor *anchors;
    struct resource_index *index; /* Valid only during compilation. */
};

struct rule {
    enum keyword keyword;
    const struct jdoc *value;
    union {
        struct node *node;   /* REF, SCHEMA */
        struct node **nodes; /* of value's children; DEPENDENCIES: NULL for names */
        struct jdoc_decimal number;
        int64_t count;
        unsigned types;                   /* bits of enum jdoc_type, and TYPES_WHOLE */
        bool (*format)(struct span text); /* NULL: an annotation */
    };
    union {
        struct pattern *pattern;
        struct pattern **patterns; /* PATTERN_MAP, as nodes */
        struct span anchor; /* DYNAMIC_REF: to be looked for in the scope; empty: it is static */
    };
};

enum { TYPES_WHOLE = 1 << 8 }; /* "integer" */

struct node {
    const struct jdoc *value; /* true, false, or an object */
    struct resource *resource;
    struct rule *rules; /* in order of keyword.def */
    uint32_t n;
    bool unevaluated; /* it has such a rule */
};

/* The caller's allocator, counted for one schema. */
struct schema_memory {
    struct alloc alloc;
    struct alloc *below;
};

struct address {
    struct span uri;
    struct resource *resource;
};

struct schema {
    struct schema_memory memory;
    struct arena arena;
    VEC(struct node *) nodes; /* jdoc.mark - 1 */
    VEC(struct address) resources;
    struct jdoc *root;
    bool patterns; /* it has some */
};

struct compiling {
    struct schema *schema;
    const struct schema_options *options;
    struct schema_report *report;
    pcre2_general_context *patterns;
    struct arena scratch;  /* Holds the indexes, which do not count toward SCHEMA_MEMORY_MAX. */
    struct tree resources; /* by URI */
    enum err err;
};

/* What is wrong at a place of the schema's text. */
__attribute__((format(printf, 3, 4))) void schema_wrong(struct compiling *c, const struct jdoc *at,
                                                        const char *format, ...);
/* The schema that a reference leads to; NULL: nowhere. *anchor: by that dynamic anchor, or
 * empty. */
struct node *schema_follow(struct compiling *c, struct resource *from, struct span reference,
                           struct span *anchor);
/* KEYWORD_COUNT: it is none of this resource's draft and vocabularies. */
enum keyword schema_keyword(struct span name, const struct resource *r);
void schema_rules(struct compiling *c, struct node *node);
bool schema_too_large(struct compiling *c);

const struct rule *rule_of(const struct node *node, enum keyword keyword); /* or NULL */

/* ---- texts of the meta-schemas ---- */
bool meta_text(struct span uri, struct span *text);
/* Its draft, when it is one of the drafts' own. */
bool meta_draft(struct span uri, enum schema_draft *out);

/* ---- URIs (RFC 3986 5.2): the reference against the base, cut at its '#' ---- */
struct uri {
    struct span whole;    /* without the fragment */
    struct span fragment; /* decoded of percent signs */
};
struct uri_parts {
    struct span whole, scheme, authority, path, query;
    bool has_authority, has_query;
};
struct uri_parts uri_split(struct span s);
/* The base must be empty or the result of an earlier call, which has removed its dot segments. */
struct uri uri_resolve(const struct uri_parts *base, struct span reference, struct arena *arena);

/* ---- formats ---- */
typedef bool format_check(struct span text);
format_check *format_of(struct span name); /* NULL: not known */
