/* Finds the segments that a flag may no longer use. */
#include "core/flagset/withheld.h"
#include "base/check.h"
#include "core/flagset/flagset_int.h"
#include "core/flagset/segment.h"

struct search {
    struct flagset *set;
    struct span flag, found;
};

void flagsets_withhold(struct flagsets *f, flagset_withholds *withholds)
{
    CHECK(!f->first);
    f->withholds = withholds;
}

static void examine(void *context, struct span name)
{
    struct search *x = context;
    struct flagset *s = x->set;
    long i = shared_rules_find(s->rules, name);
    if (i >= (long)s->n_shared && s->all->withholds(s->kv, name, x->flag, &s->all->spare))
        x->found = s->segments[i].name;
}

struct span flagset_find_withheld(struct flagset *s, struct span flag, struct span definition)
{
    struct search x = { s, flag, SPAN_NONE };
    if (s->all->withholds && s->shared.n > s->n_shared)
        segment_visit_references(definition, s->all->alloc, examine, &x);
    return x.found;
}
