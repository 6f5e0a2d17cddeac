/* The default options of AddressSanitizer, in builds that have it. */
#include "base/poison.h"

#if POISON_ENABLED
/* UBSan's checks end in a trap instruction (see the Makefile); this reports it with a backtrace. */
const char *__asan_default_options(void)
{
    return "handle_sigill=1:handle_sigtrap=1";
}
#endif
