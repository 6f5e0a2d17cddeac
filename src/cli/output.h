/* output: prints keys, values and JSON on standard output, and computes the key range that a
 * command's options select. */
#pragma once
#include <stdio.h>
#include "base/buf.h"
#include "cli/options.h"
#include "io/terminal/terminal.h"
#include "wire/json/json.h"
#include "wire/protobuf/etcd_pb.h"

extern struct alloc cli_heap;

void write_pair_json(struct jsonw *w, const struct pb_key_value *kv, bool value);
void write_bytes_json(struct jsonw *w, const char *name, struct span bytes);
void write_header_json(struct jsonw *w, const struct pb_response_header *h);
void print_json(struct buf *b); /* prints b and a newline, and closes b */
/* Writes to standard output. Returns false if that fails. */
bool write_bytes(struct span s);
void print_bytes(struct span s);
/* These two functions print a name with its control characters escaped (see
 * terminal_escape_single_line). print_name also adds a newline. */
void write_name(struct span s);
void print_name(struct span s);
void print_pair(const struct pb_key_value *kv, bool value_only, bool keys_only);

/* From now on, output has the short names of this project's own environments. `record` is the
 * project's, or NULL; both arguments must stay valid. */
void cli_shorten_environments_of(const char *project, const json_t *record);
struct span cli_short_environment(struct span name);
/* Returns the item's field "environment", shortened. */
const char *cli_environment_of(const json_t *item);

/* Returns the end of the range that the options select, or "" for a single key. May change *key. */
struct span range_end_of(const struct options *o, struct span *key, struct arena *arena);
/* Returns the end of the range of all keys that start with *key. An empty *key is changed to "\0",
 * the lowest key. */
struct span prefix_end_of(struct span *key, struct arena *arena);
