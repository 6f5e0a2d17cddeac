/* copy_mark: identifies a test copy of a cluster, made by restoring a backup with --copy.
 *
 * The low 32 bits of such a copy's cluster ID are COPY_MARK. Both servers and sinks check for that
 * value. */
#pragma once

enum { COPY_MARK = 0x434f5059 }; /* "COPY" */
