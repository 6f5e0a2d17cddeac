/* export_int: helpers for writing YAML and .env files, shared by export.c, document.c and
 * spring_file.c. */
#pragma once
#include "api/rest/rest_int.h"

/* Appends a JSON object as a YAML file. */
void export_write_yaml_object(const struct jdoc *object, struct buf *out);
/* Appends the colon after a YAML key. The key begins at offset `start` of `out`, and is indented by
 * `spaces` spaces. A key that is too long for "key:" becomes "? key", with the colon on the next
 * line. */
void export_end_yaml_key(struct buf *out, size_t start, int spaces);
/* Appends a JSON number or boolean as YAML. A number such as 1e5 is written as 1.0e+5, because YAML
 * 1.1 parsers such as PyYAML would read 1e5 as a string. Other values are unchanged. */
void export_write_yaml_literal(struct span text, struct buf *out);
/* Rewrites each number in the JSON tree for YAML 1.1 readers, as export_write_yaml_literal does. */
void export_respell_exponents(struct jdoc *v, struct arena *arena);
/* Returns the name of the environment variable for a key. */
struct span export_env_name(struct span key, struct arena *arena);
