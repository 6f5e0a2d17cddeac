/* mesh_int: helpers that read JSON values and report every error. A NULL value is an omitted
 * field. */
#pragma once
#include "base/format.h"
#include "core/mesh/mesh.h"
#include "wire/jdoc/jdoc.h"

void mesh_config_parser_report_error(struct mesh_config_parser *r, const struct jdoc *location,
                                     struct span message, bool is_missing_target);
#define MESH_ERROR(r, at, ...)                                                                     \
    mesh_config_parser_report_error(r, at, arena_format_span((r)->arena, __VA_ARGS__), false)
#define MESH_WORDS(...) ((const char *const[]){ __VA_ARGS__, NULL })

const struct jdoc *mesh_parse_json(struct mesh_config_parser *r, struct span text);
void mesh_reject_unknown_fields(struct mesh_config_parser *r, const struct jdoc *v,
                                const char *const *allowed_fields);
/* Returns the number of items in an array or object, or 0 after reporting an error. */
size_t mesh_validate_and_count_json_items(struct mesh_config_parser *r, const struct jdoc *v,
                                          enum jdoc_type type, size_t min, size_t max);
uint32_t mesh_read_json_uint_in_range(struct mesh_config_parser *r, const struct jdoc *v,
                                      uint32_t min, uint32_t max, uint32_t default_value);
unsigned mesh_parse_json_enum(struct mesh_config_parser *r, const struct jdoc *v,
                              const char *const *choices);
/* Returns an empty span on error, or if `v` is NULL. */
struct span mesh_read_string(struct mesh_config_parser *r, const struct jdoc *v);
struct span mesh_parse_http_path_pattern(struct mesh_config_parser *r, const struct jdoc *v);
struct span mesh_to_lower_case(struct span text, struct arena *arena);
bool mesh_path_is_normalized(struct span path);
