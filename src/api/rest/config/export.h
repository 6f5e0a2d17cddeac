/* export: exports configs as a file. An export of more than one page is streamed. */
#pragma once
#include "api/http/encoder.h"
#include "api/rest/rest.h"

struct rest_export;
/* True if the export is too large for one page, so it must be streamed. */
bool rest_export_needs_streaming(const struct rest_call *call, const struct reply *reply,
                                 struct arena *arena);
/* Returns the Content-Type of the export's file format. */
struct span rest_export_content_type(const struct rest_call *call);
/*
 * Starts an export of the configs at `revision`, unless the call names its own revision.
 * The export is allocated in the arena, and updates the call's revision and page cursor.
 * A `streamed` export validates all configs before it produces any output.
 */
struct rest_export *rest_export_open(struct rest_call *call, int64_t revision, bool streamed,
                                     struct arena *arena);
void rest_export_close(struct rest_export *x);
/*
 * Appends the next page of the export to `out`, and sets *over after the last page. Configs that
 * the file format cannot represent cause ERR_CONFLICT before any output is written. May also return
 * ERR_COMPACTED.
 */
enum err rest_export_write_page(struct rest_export *x, const struct kv *kv, struct arena *arena,
                                struct buf *out, bool *over) MUST_CHECK;
/* Like rest_export_write_page, for an export that is collected in the buffer `file` instead of
 * being streamed. May also return ERR_ANSWER_TOO_LARGE. */
enum err rest_export_append_page(struct rest_export *x, const struct kv *kv, struct arena *arena,
                                 struct buf *file, bool *over) MUST_CHECK;
/* A page of an export ends early at a value that is expensive to encode. This function returns the
 * encoder for that value, or NULL if the last page did not end early. The caller must run the
 * encoder, and pass its output to rest_export_add_encoded, before it requests the next page. */
struct encoder *rest_export_take_encoder(struct rest_export *x);
void rest_export_add_encoded(struct rest_export *x, struct span text);
/* True if the export has been cheap so far: it has processed less than one page of bytes, and no
 * expensive value is waiting to be encoded. */
bool rest_export_is_small(const struct rest_export *x);
/* Returns the message for the export's last error, or NULL. */
const char *rest_export_error_message(const struct rest_export *x);

/* True if the call exports configs as a file. Sets the exported environment and key prefix. */
bool rest_is_export_request(const struct rest_call *call, struct span *environment,
                            struct span *prefix);
