/* The default options of AddressSanitizer, in builds that have it. */
#include "base/poison.h"

#if POISON_ENABLED
/* Makes AddressSanitizer print a backtrace for a trap instruction, which is how a failed UBSan
 * check ends (see the Makefile). */
const char *__asan_default_options(void)
{
    return "handle_sigill=1:handle_sigtrap=1";
}
#endif
