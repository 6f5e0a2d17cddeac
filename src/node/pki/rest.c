#include "node/pki/pki.h"
const struct subsystem pki_subsystem = { .name = "pki" };
void pki_handle_rest(struct call *call)
{
    call_refuse_http(call, ERR_NOT_BUILT, NULL);
}
