#include "core/machine/long.h"
#include "core/region/state.h"

void machine_open(struct machine *m, struct alloc *alloc)
{
    *m = (struct machine){ .kv = kv_open(alloc),
                           .lease = lease_open(alloc),
                           .auth = auth_open(alloc),
                           .limit = limit_open(alloc),
                           .journal = journal_open(alloc),
                           .usage = usage_open(alloc),
                           .level = MACHINE_LEVEL_FIRST,
                           .alloc = alloc };
    buf_open(&m->members, alloc);
}

void machine_close(struct machine *m)
{
    machine_free_bulk_delete_state(m);
    region_state_close(m->region);
    kv_close(m->kv);
    lease_close(m->lease);
    auth_close(m->auth);
    limit_close(m->limit);
    journal_close(m->journal);
    usage_close(m->usage);
    buf_close(&m->members);
    *m = (struct machine){ 0 };
}

void machine_reset(struct machine *m)
{
    struct alloc *alloc = m->alloc;
    size_t long_keys = m->long_keys;
    machine_close(m);
    machine_open(m, alloc);
    m->long_keys = long_keys;
}
