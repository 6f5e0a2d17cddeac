/* ring: a circular list. */
#pragma once
#include <stdbool.h>
#include "base/check.h"

/* A link in a circular list. An unlinked element points to itself. */
struct ring {
    struct ring *next, *prev;
    void *owner;
};

static inline void ring_init(struct ring *r, void *owner)
{
    *r = (struct ring){ r, r, owner };
}

static inline bool ring_is_alone(const struct ring *r)
{
    return r->next == r;
}

static inline void ring_remove(struct ring *r)
{
    CHECK(r->prev->next == r && r->next->prev == r);
    r->prev->next = r->next;
    r->next->prev = r->prev;
    ring_init(r, r->owner);
}

static inline void ring_move_to_end(struct ring *list, struct ring *r)
{
    ring_remove(r);
    *r = (struct ring){ list, list->prev, r->owner };
    r->prev->next = list->prev = r;
}
