/* docfile_int: the state and the tree that the readers of the formats share. */
#pragma once
#include "base/tree.h"
#include "wire/docfile/docfile.h"

/* Maximum length of a name or number that is quoted in a message. */
enum { DOCFILE_QUOTED_BYTES_MAX = 60 };

struct docfile_reader {
    struct docfile_options options;
    struct docfile *out;
    struct arena *arena;  /* holds the result */
    struct arena scratch; /* holds the tree's nodes */
    struct span text;     /* UTF-8 */
    bool combined;        /* the result is made of the documents of a YAML file */
    size_t n_nodes;
    size_t n_omitted; /* warnings beyond DOCFILE_WARNINGS_MAX */
};

enum docfile_kind { NODE_OBJECT, NODE_ARRAY, NODE_STRING, NODE_JSON };

/* A value in the file's tree. Unlike with struct jdoc, children can be added at any time. */
struct docfile_node {
    struct tree_node link; /* node in the parent's `names` tree */
    struct span name, text;
    struct tree names;
    struct docfile_node *first, *last, *next;
    uint8_t kind, depth;
    uint8_t origin; /* how the node was defined; only the TOML parser uses it (enum origin) */
};

/* Records the first error, at a position in r->text, or NULL for the whole file. Returns false. */
__attribute__((format(printf, 3, 4))) bool docfile_fail(struct docfile_reader *r, const uint8_t *at,
                                                        const char *format, ...);
/* Adds a warning, with a position as above. One about the whole file is never omitted for one with
 * a position. */
__attribute__((format(printf, 3, 4))) void docfile_warn(struct docfile_reader *r, const uint8_t *at,
                                                        const char *format, ...);
/* Decides whether to store a number as a string, to preserve how the file spells it. `source_text`
 * is that spelling, and `json` is the number's JSON form. If the JSON form loses the spelling, this
 * returns true when the option numbers_as_text is set, and otherwise adds a warning and returns
 * false. */
bool docfile_should_stringify_number(struct docfile_reader *r, const uint8_t *position,
                                     struct span source_text, struct span json);

struct docfile_node docfile_new_root(void);
struct docfile_node *docfile_find_child(const struct docfile_node *object, struct span name);
/* Adds an empty object to `parent`, with a copy of `name`. Records an error and returns NULL if the
 * parent object already has a child with this name, or a limit is exceeded. */
struct docfile_node *docfile_add_child(struct docfile_reader *r, struct docfile_node *parent,
                                       struct span name, const uint8_t *position);
/* Makes `node` a list of its value, unless it is a list, and adds an item as docfile_add_child. */
struct docfile_node *docfile_repeat(struct docfile_reader *r, struct docfile_node *node,
                                    const uint8_t *position);
void docfile_write_node(const struct docfile_node *node, struct buf *json);
void docfile_set_value(struct docfile_reader *r, struct docfile_node *node, enum docfile_kind kind,
                       struct span text);

/* True if the raw, undecoded file has an XML declaration with the encoding ISO 8859-1. */
bool docfile_xml_declares_latin1(struct span file);

/* Each of these functions parses r->text into the tree `root`, and returns false on error. */
bool docfile_read_toml(struct docfile_reader *r, struct docfile_node *root);
bool docfile_read_xml(struct docfile_reader *r, struct docfile_node *root);
bool docfile_read_ini(struct docfile_reader *r, struct docfile_node *root);
/* Makes the tree `root` of `all`, the list of a YAML file's documents. */
bool docfile_combine_documents(struct docfile_reader *r, const struct jdoc *all,
                               struct docfile_node *root);
