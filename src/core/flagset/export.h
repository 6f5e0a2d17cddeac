/* export: the file of confman flag export, which flagd reads and confman flag import restores.
 *
 * Its "flags" and "$evaluators" are in flagd's format, and give flagd the server's results. Where
 * that format loses something, such as the rules of a flag that is off, the section "x-confman" has
 * the stored definition under the same name:
 *
 *   "x-confman": {"flags": {NAME: {"definition": ..., "checksum": N}}, "$evaluators": {...}}
 *
 * The checksum is the CRC-32C of the entry that flagd gets, as JSON without spaces. An entry that
 * flagd could not evaluate equally has "left_out", the reason, in its place. */
#pragma once
#include "core/flagset/flagset.h"
#include "wire/jdoc/jdoc.h"

#define FLAGSET_EXPORT_SECTION "x-confman"

/* `stored` is {"flags": {...}, "$evaluators": {...}} with stored definitions. `hash` is that of the
 * flagd that will read the file. */
void flagset_write_export(const struct jdoc *stored, enum flagset_hash hash, struct alloc *alloc,
                          struct buf *out);
/* Replaces an export by the stored definitions that it was made of, and leaves any other file as it
 * is. Returns why that is not possible, or NULL. */
const char *flagset_read_export(const struct jdoc **file, struct arena *arena);
