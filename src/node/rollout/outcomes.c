/* POST /v1/outcomes. */
#include "node/rollout/rollout_int.h"

void outcomes_handle_report(struct call *call)
{
    call_end(call, ERR_UNHEALTHY);
}
