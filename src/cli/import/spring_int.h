/* spring_int: parses the files of a Spring Cloud Config repository as Spring Boot does.
 *
 * A parser appends one object to `documents` for each document of the file. The object maps the
 * names of properties to strings that contain JSON. A YAML list stays one value, because Spring
 * replaces it as a whole. A parser returns NULL, or an error message. */
#pragma once
#include "base/arena.h"
#include "wire/json/json.h"

enum {
    SPRING_FILE_BYTES_MAX = 64 << 20,
    SPRING_VALUE_COST = 64, /* bytes charged for each value, besides its name and text */
};
#define SPRING_FILE_TOO_LARGE "it is larger than 64 MiB with its aliases and names expanded"

/* Parses a YAML file, which must be UTF-8. bytes_max limits the size of the parsed documents,
 * because aliases and repeated names can make them arbitrarily larger than the text. If parsing
 * changes how a value is spelled, such as "010" to 8, a warning is added to the array `warnings`.
 * Only the first few are reported. */
const char *spring_parse_yaml(struct span text, size_t bytes_max, json_t *documents,
                              json_t *warnings, struct arena *arena);
const char *spring_parse_properties(struct span text, size_t bytes_max, json_t *documents,
                                    struct arena *arena);
