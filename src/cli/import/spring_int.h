/* spring_int: parses the files of a Spring Cloud Config repository as Spring Boot does.
 *
 * A parser appends one object to `documents` for each document of the file. The object maps the
 * names of properties to strings that contain JSON. A YAML list stays one value, because Spring
 * replaces it as a whole. A parser returns NULL, or an error message. */
#pragma once
#include "base/arena.h"
#include "wire/json/json.h"

/* The text must be UTF-8. */
const char *spring_parse_yaml(struct span text, json_t *documents, struct arena *arena);
const char *spring_parse_properties(struct span text, json_t *documents);
