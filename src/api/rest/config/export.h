/* export: exports of configs. One that is longer than a page is sent as it is built. */
#pragma once
#include "api/rest/rest.h"

struct rest_export;
/* Whether that is the reply to one, and there is more. */
bool rest_export_long(const struct rest_call *call, const struct reply *reply, struct arena *arena);
struct span rest_export_type(const struct rest_call *call); /* of its content */
/* As of the revision, unless the call asks for another. In the arena; changes the call. */
struct rest_export *rest_export_open(struct rest_call *call, int64_t revision, struct arena *arena);
void rest_export_close(struct rest_export *x);
/* Appends a page to out; *over: that was the last. What cannot be written is told before anything
 * is: ERR_CONFLICT. Also ERR_COMPACTED. */
enum err rest_export_step(struct rest_export *x, const struct kv *kv, struct arena *arena,
                          struct buf *out, bool *over) MUST_CHECK;
const char *rest_export_detail(const struct rest_export *x); /* of an error; or NULL */

/* Whether what is read leaves as a file of many configs: of which environment and prefix. */
bool rest_exports(const struct rest_call *call, struct span *environment, struct span *prefix);
