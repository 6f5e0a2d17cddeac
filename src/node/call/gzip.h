/* gzip: compression of HTTP response bodies. */
#pragma once
#include "base/buf.h"

/* Appends `in`, in gzip format, to `out`. */
void gzip_compress(struct span in, struct buf *out);
