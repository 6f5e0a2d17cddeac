/* export_int: the writers of export.c that document.c uses too. */
#pragma once
#include "api/rest/rest_int.h"

/* Appends a JSON object as a YAML file. */
void export_write_yaml_object(const struct jdoc *object, struct buf *out);
/* Returns the name of the environment variable for a key. */
struct span export_env_name(struct span key, struct arena *arena);
