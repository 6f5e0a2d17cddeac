/* param_file: loads the file of --config-file, with confman's settings or with etcd's. */
#pragma once
#include "wire/yaml/yaml.h"

/* Reads a parameter file into *out, a YAML mapping allocated in the arena. On failure, returns
 * ERR_BAD_REQUEST and writes a message that names the file to `why`. */
enum err param_file_load(const char *path, struct arena *arena, struct yaml_item *out, char *why,
                         size_t why_bytes) MUST_CHECK;
