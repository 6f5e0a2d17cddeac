/* param_file: loads the file of --config-file, with confman's settings or with etcd's. */
#pragma once
#include "wire/yaml/yaml.h"

/* *out is a mapping in the arena. Returns ERR_BAD_REQUEST with a message that names the file. */
enum err param_file_load(const char *path, struct arena *arena, struct yaml_item *out, char *why,
                         size_t why_bytes) MUST_CHECK;
