/* copy_mark: the low half of the cluster ID of a test copy, which servers and sinks both check. */
#pragma once

enum { COPY_MARK = 0x434f5059 }; /* "COPY" */
