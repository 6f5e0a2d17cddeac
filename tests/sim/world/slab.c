/* The store's memory comes from its host's heap, which goes with a process that is killed. */
#include "io/slab/slab.h"

void slabs_open(struct slabs *s)
{
    alloc_heap(&s->alloc);
}

void slabs_close(struct slabs *s)
{
    (void)s;
}

void slabs_start_prefaulting(struct slabs *s, struct loop *loop)
{
    (void)s, (void)loop;
}

void slabs_stop_prefaulting(struct slabs *s)
{
    (void)s;
}

bool slabs_release_free_pages(struct slabs *s, size_t most)
{
    (void)s, (void)most;
    return false;
}
