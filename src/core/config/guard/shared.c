/* Decides whose review governs a change of something that one project shares with another.
 *
 * The owner's does. If the reader's review applied too, a reader could block the owner by adding a
 * reference. It does apply where the owner has none, because otherwise one person could change a
 * reviewed value through a share. */
#include "core/config/change/segments.h"
#include "core/config/guard/impact.h"
#include "core/flagset/segment.h"
#include "core/project/share.h"

enum { DEPTH_MAX = 2 * RESOLVE_DEPTH_MAX };

bool impact_value_as_share(const struct impact_value *v, struct share *out)
{
    *out = (struct share){ .owner = project_name_of(v->name), .name = v->name };
    out->kind = v->kind == LINK_CONFIG ? SHARE_CONFIG : SHARE_SEGMENT;
    return out->owner.len &&
           (v->kind == LINK_CONFIG || (v->kind == LINK_FLAG && segment_strip_suffix(&out->name)));
}

static bool changes_through_shares(struct impact *m, const struct impact_value *v,
                                   struct span project, unsigned depth, struct arena *scratch);

/* True if the guard of v's own project yields. */
static bool yields(struct impact *m, struct impact_value *v, unsigned depth, struct arena *scratch)
{
    if (!v->through_shares) {
        v->through_shares = THROUGH_SHARES_NO; /* This ends a cycle. */
        if (changes_through_shares(m, v, project_name_of(v->name), depth, scratch))
            v->through_shares = THROUGH_SHARES_YES;
    }
    return v->through_shares == THROUGH_SHARES_YES;
}

static bool owner_decides(struct impact *m, struct impact_value *v, struct span reader,
                          unsigned depth, struct arena *scratch)
{
    struct share s;
    if (!impact_value_as_share(v, &s))
        return false;
    s.reader = reader;
    impact_analysis_consume_cpu_budget(m, IMPACT_LOOKUP_COST);
    if (m->over || !share_load(m->kv, &s, scratch))
        return false;
    if (s.ended) /* What refers to it fails, whatever its value is. */
        return true;
    /* An owner that only passes a value on does not review it, so the reader looks further. */
    if (yields(m, v, depth, scratch))
        return changes_through_shares(m, v, reader, depth, scratch);
    struct change_subject written = change_subject_of(v->cause);
    return guard_of_project_applies(m, s.owner, v->environment->name, scratch) ||
           (span_equal(project_name_of(written.name), s.owner) &&
            guard_of_project_applies(m, s.owner, written.environment, scratch));
}

static bool keeps_own_definition(const struct impact *m, const struct impact_value *v)
{
    struct span source = v->source[IMPACT_AFTER];
    struct typed_value any;
    bool written = false;
    if (v->direct || v->spring || !source.len || !span_equal(source, v->source[IMPACT_BEFORE]))
        return false;
    (void)config_lookup_after_txn(m->kv, m->txn, NULL, source, 0, &written, &any);
    return !written;
}

/* True if all that changes `v` is what others share with the project, and decide. */
static bool changes_through_shares(struct impact *m, const struct impact_value *v,
                                   struct span project, unsigned depth, struct arena *scratch)
{
    if (!v->dependencies || v->hidden_dependencies || depth == DEPTH_MAX ||
        !keeps_own_definition(m, v))
        return false;
    for (const struct impact_dependency *d = v->dependencies; d; d = d->next) {
        struct impact_value *x = d->value;
        bool own = span_equal(project_name_of(x->name), project);
        if (own ? !yields(m, x, depth + 1, scratch)
                : !owner_decides(m, x, project, depth + 1, scratch))
            return false;
    }
    return true;
}

bool guard_yields_to_owner(struct impact *m, const struct impact_value *v, struct arena *scratch)
{
    return changes_through_shares(m, v, project_name_of(v->name), 0, scratch);
}
