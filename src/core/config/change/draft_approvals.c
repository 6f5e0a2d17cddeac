/* Counts the approvals of drafts; see draft_approvals.h. */
#include "core/config/change/draft_approvals.h"
#include "base/format.h"
#include "base/text.h"
#include "core/account/account.h"
#include "core/bearer/bearer.h"
#include "core/config/change/draft_conflicts.h"
#include "core/config/change/draft_int.h"
#include "core/config/change/segments.h"
#include "core/config/guard/impact.h"
#include "core/project/share.h"
#include "core/rollout/rollout.h"

/* ---- users ---- */

struct span draft_caller(const struct config_callbacks *callbacks)
{
    struct request who = { .type = REQUEST_TXN };
    (void)!config_authorize(callbacks, &who); /* It names the author, whatever the result is. */
    return who.author;
}

static bool was_disabled_since(const struct kv *kv, struct span user, const struct kv_version *act)
{
    const struct kv_version *record = disabled_user_load(kv, user).record;
    return record && draft_key_is_newer(record, act);
}

/* This marker is written when a disabled service account is enabled again. */
static bool account_was_disabled_since(const struct kv *kv, struct span user,
                                       const struct kv_version *act)
{
    struct span markers = SPAN(BEARER_ACCOUNT_MARKERS);
    uint8_t key[sizeof(BEARER_ACCOUNT_MARKERS) + sizeof(ACCOUNT_USER_PREFIX) + ACCOUNT_NAME_MAX];
    if (!span_starts(user, SPAN(ACCOUNT_USER_PREFIX)) || markers.len + user.len > sizeof(key))
        return false;
    memcpy(key, markers.data, markers.len);
    memcpy(key + markers.len, user.data, user.len);
    const struct kv_version *marker = kv_get(kv, span_of(key, markers.len + user.len), 0);
    return marker && draft_key_is_newer(marker, act);
}

/* A deletion writes the record of a disabled user, but did not in release 0.4. The journal has
 * those deletions too, as far back as it reaches. */
static bool journal_has_deletion(const struct journal *journal, struct span user, int64_t revision)
{
    for (size_t i = journal_count(journal); i-- > 0;) {
        struct journal_entry line = journal_get_entry(journal, i);
        if (line.revision < revision)
            break;
        if (line.what == JOURNAL_USER_DELETE && span_equal(line.name, user))
            return true;
    }
    return false;
}

bool draft_user_has_ended_since(const struct config_callbacks *callbacks, const struct kv *kv,
                                struct span user, const struct kv_version *act)
{
    const struct machine *m = callbacks->machine;
    return was_disabled_since(kv, user, act) || account_was_disabled_since(kv, user, act) ||
           (m && journal_has_deletion(m->journal, user, act->mod_revision));
}

enum draft_state draft_effective_state(const struct config_callbacks *callbacks,
                                       const struct kv *kv, const struct draft *d)
{
    bool ended =
        d->state == DRAFT_SCHEDULED &&
        draft_user_has_ended_since(callbacks, kv, kv_author(kv, d->state_key), d->state_key);
    return ended ? DRAFT_FAILED : d->state;
}

/* ---- authors ---- */

void draft_write_earlier_authors_json(struct jsonw *w, const struct draft *d,
                                      struct span extra_author)
{
    const struct jdoc *list = d->earlier_authors;
    uint32_t n = jdoc_is(list, JDOC_ARRAY) ? list->n : 0;
    if (!n && !extra_author.len)
        return;
    jsonw_put_array(w, "earlier_authors");
    for (uint32_t i = 0; i < n; i++)
        if (list->items[i].type == JDOC_STRING)
            jsonw_text(w, list->items[i].text);
    if (extra_author.len && !draft_json_array_contains(list, extra_author))
        jsonw_text(w, extra_author);
    jsonw_array_end(w);
}

/* True if `user` wrote any edit of the draft. Earlier authors count, because a later edit can keep
 * any part of what they wrote. */
static bool is_author(const struct kv *kv, const struct draft *d, struct span user)
{
    return span_equal(user, draft_author(kv, d->record)) ||
           draft_json_array_contains(d->earlier_authors, user);
}

void draft_add_key_holders(const struct change_set *c, const struct kv *kv, struct span user,
                           struct arena *arena, struct auth_names *out)
{
    const struct machine *m = c->world->machine;
    if (m)
        account_add_holders(kv, m->journal, user, 0, c->now_ms, arena, out);
}

/* A draft records the holders, because keys are rotated. One from release 0.4 does not. */
struct auth_names draft_key_holders(const struct config_callbacks *callbacks, const struct kv *kv,
                                    const struct draft *d, struct arena *arena)
{
    const struct jdoc *earlier = d->earlier_authors;
    struct auth_names out = { NULL, 0 };
    bool recorded = jdoc_is(d->key_holders, JDOC_ARRAY);
    for (uint32_t i = 0; recorded && i < d->key_holders->n; i++)
        account_add_holder(&out, d->key_holders->items[i].text, arena);
    if (recorded || !callbacks->machine)
        return out;
    const struct journal *journal = callbacks->machine->journal;
    int64_t revision = d->record->mod_revision, at_ms = kv_updated_ms(d->record);
    account_add_holders(kv, journal, kv_author(kv, d->record), revision, at_ms, arena, &out);
    for (uint32_t i = 0; jdoc_is(earlier, JDOC_ARRAY) && i < earlier->n; i++)
        account_add_holders(kv, journal, earlier->items[i].text, revision, 0, arena, &out);
    return out;
}

/* ---- drafts ---- */

static struct guard_requirements find_demands(const struct change_set *c, const struct kv *kv,
                                              const struct draft *d)
{
    struct draft_cache *cache = d->cache;
    if (!cache->demands) {
        cache->demands = ARENA_NEW(cache->arena, struct guard_requirements);
        *cache->demands = guard_find_demands(c, kv, GUARD_APPROVALS, cache->arena);
    }
    return *cache->demands;
}

struct draft_required_approvals draft_needed_approvals(const struct change_set *c,
                                                       const struct kv *kv, const struct draft *d)
{
    struct guard_requirements all = find_demands(c, kv, d);
    return (struct draft_required_approvals){ all.approvals, all.author_too, all.over };
}

struct judge {
    const struct kv *kv;
    const struct draft *draft;
    struct guard_requirements demands;
    bool include_author;
    struct auth_names key_holders;
};

static struct judge open_judge(const struct change_set *c, const struct kv *kv,
                               const struct draft *d, struct arena *arena)
{
    return (struct judge){ .kv = kv,
                           .draft = d,
                           .demands = find_demands(c, kv, d),
                           .key_holders = draft_key_holders(c->world, kv, d, arena) };
}

/* Returns why no approval of this user counts, or NULL. `as` is the user's name, or empty for the
 * caller. */
static const char *judge_user(const struct judge *j, struct span user, struct span as)
{
    if (j->demands.over)
        return IMPACT_OVER_MESSAGE;
    if (!j->include_author && is_author(j->kv, j->draft, user))
        return "authors cannot approve their own draft";
    if (!j->include_author && span_list_contains(j->key_holders.items, j->key_holders.n, user))
        return "whoever created or rotated the key that proposed a draft is one of its authors, "
               "and cannot approve it";
    if (draft_authorize_review_for_a_guard(&j->demands, as) != ERR_OK)
        return "an approval counts only from a user who may approve in every environment that one "
               "of the draft's reviews covers";
    return NULL;
}

/* True if the approval is for the draft's current edit, the only one for which it can count.
 * Comparing edit numbers is not enough, because they restart at 1 if the draft's key is deleted and
 * recreated through another API. So the approval must also be newer than the draft's record. */
static bool is_for_current_edit(const struct draft_event *v, const struct draft *d)
{
    return v->edit == kv_version(d->record) && draft_key_is_newer(v->stands, d->record);
}

static const char *judge_approval(const struct judge *j, const struct config_callbacks *callbacks,
                                  const struct draft_event *v)
{
    if (!is_for_current_edit(v, j->draft))
        return "the draft was edited afterwards";
    if (v->outdated)
        return "the draft now reaches other guarded values, or a value that it refers to or "
               "inherits has changed since";
    if (draft_user_has_ended_since(callbacks, j->kv, v->by, v->stands))
        return "the user has been deleted or disabled since";
    return judge_user(j, v->by, v->by);
}

size_t draft_judge_approvals(const struct change_set *c, const struct kv *kv, const struct draft *d,
                             bool include_author, const struct draft_event **out, const char **why,
                             struct arena *arena)
{
    if (!d->n_events)
        return 0;
    struct judge j = open_judge(c, kv, d, arena);
    size_t n = 0;
    j.include_author = include_author;
    if (!j.demands.over)
        (void)draft_mark_outdated_approvals(c, kv, d, arena);
    for (size_t i = 0; i < d->n_events; i++) {
        const struct draft_event *v = &d->events[i];
        bool counts = span_is(v->type, "approve");
        why[i] = counts ? judge_approval(&j, c->world, v) : NULL;
        for (size_t k = 0; k < n && counts; k++)
            counts = !span_equal(out[k]->by, v->by);
        if (counts && !why[i])
            out[n++] = v;
    }
    return n;
}

size_t draft_collect_approvals(const struct change_set *c, const struct kv *kv,
                               const struct draft *d, bool include_author,
                               const struct draft_event **out, struct arena *arena)
{
    const char *unused[DRAFT_EVENTS_MAX];
    return draft_judge_approvals(c, kv, d, include_author, out, unused, arena);
}

struct draft_tally draft_tally_approvals(const struct change_set *c, const struct kv *kv,
                                         const struct draft *d,
                                         const struct draft_event *const *given, size_t n,
                                         struct arena *arena)
{
    struct guard_requirements demands = find_demands(c, kv, d);
    struct draft_tally tally = { .needed = demands.approvals };
    struct draft_missing **last = &tally.missing;
    int64_t of_projects = 0, of_others = 0;
    for (const struct guard_review *r = demands.reviews; r; r = r->next) {
        int64_t lacks = r->approvals;
        for (size_t i = 0; i < n && lacks; i++)
            lacks -= draft_authorize_review_of_all_keys(&r->keys, given[i]->by) == ERR_OK;
        tally.has_several |= r != demands.reviews;
        if (!lacks)
            continue;
        *last = ARENA_NEW(arena, struct draft_missing);
        **last = (struct draft_missing){ r->project, r->name, r->visible, lacks, NULL };
        last = &(*last)->next;
        if (r->project.len)
            of_projects += lacks;
        else if (lacks > of_others)
            of_others = lacks;
    }
    if (tally.missing)
        tally.needed = (int64_t)n + (of_projects > of_others ? of_projects : of_others);
    return tally;
}

const char *draft_describe_missing(const struct draft_missing *m, struct arena *arena)
{
    long long count = m->count;
    if (m->project.len)
        return arena_format(arena, "%lld from an approver or owner of project %.*s", count,
                            SPAN_ARG(m->project));
    if (!m->visible)
        return arena_format(arena, "%lld for a guard of values that you cannot read", count);
    return arena_format(arena, "%lld for the guard \"%.*s\"", count, SPAN_ARG(m->guard));
}

const char *draft_describe_tally(const struct draft_tally *tally, size_t given, struct arena *arena)
{
    enum { NAMED_MAX = 5 };
    struct buf b;
    size_t n = 0;
    buf_open(&b, arena->alloc);
    buf_format(&b, "it has %zu of %lld approvals", given, (long long)tally->needed);
    for (const struct draft_missing *m = tally->missing; m && n <= NAMED_MAX; m = m->next, n++)
        buf_format(&b, "%s%s", n ? " and " : ", and lacks ",
                   n < NAMED_MAX ? draft_describe_missing(m, arena) : "more");
    return arena_take_text(arena, &b);
}

/* Spares the analysis for another project's change, unless that touches what it shares. */
static bool may_reach(const struct change_set *c, const struct kv *kv, struct span project,
                      struct arena *arena)
{
    for (const struct change *x = c->items; x < c->items + c->n; x++) {
        struct change_subject s = change_subject_of(x->key);
        struct share share = { project_name_of(s.name), project,
                               share_kind_parse(span_text(s.kind)), s.name, false };
        if (!project_exists(kv, share.owner) ||
            (share.kind < SHARE_KINDS && share_is_live(kv, share, arena)))
            return true;
    }
    return false;
}

struct span *draft_list_reviewing_projects(const struct change_set *set, const struct kv *kv,
                                           const struct draft *d, struct arena *arena, size_t *n)
{
    *n = 0;
    if (d->changes->n > TXN_CHANGES_MAX)
        return NULL;
    struct change_set c = draft_stored_changes(set, d, arena);
    c.ignores_values |= d->state == DRAFT_PUBLISHED; /* Its values are the stored ones by now. */
    const struct guard_review *all = guard_find_demands(&c, kv, GUARD_APPROVALS, arena).reviews;
    size_t room = 1;
    for (const struct guard_review *r = all; r; r = r->next)
        room++;
    struct span *projects = ARENA_ARRAY(arena, struct span, room);
    for (const struct guard_review *r = all; r; r = r->next)
        if (r->project.len)
            projects[(*n)++] = r->project;
    return projects;
}

bool draft_needs_review_of_project(const struct change_set *set, const struct kv *kv,
                                   const struct draft *d, struct span project, struct arena *arena)
{
    if (d->changes->n > TXN_CHANGES_MAX || !kv_get(kv, project_guard_key(project, arena), 0))
        return false;
    struct change_set c = draft_stored_changes(set, d, arena);
    if (!may_reach(&c, kv, project, arena))
        return false;
    size_t n;
    const struct span *projects = draft_list_reviewing_projects(set, kv, d, arena, &n);
    return span_list_contains(projects, n, project);
}

const char *draft_why_caller_cannot_approve(const struct change_set *c, const struct kv *kv,
                                            const struct draft *d, struct arena *arena)
{
    struct judge j = open_judge(c, kv, d, arena);
    struct span caller = draft_caller(c->world);
    j.include_author = j.demands.author_too || !j.demands.approvals;
    const char *why = judge_user(&j, caller.len ? caller : SPAN("anonymous"), SPAN_NONE);
    if (!why)
        return NULL;
    const struct guard_review *r = j.demands.reviews;
    if (r && !r->next && r->project.len &&
        draft_authorize_review_of_all_keys(&r->keys, SPAN_NONE) != ERR_OK)
        return arena_format(arena,
                            "permission denied: the draft needs the review of project %.*s; ask "
                            "an approver or owner there",
                            SPAN_ARG(r->project));
    return caller.len ? arena_format(arena, "permission denied: %s; ask another reviewer", why)
                      : "without authentication everybody is the author, so no approval counts; "
                        "enable it with confman auth enable";
}

struct span *draft_list_approvers(const struct kv *kv, struct draft *d, int64_t published_ms,
                                  struct arena *arena, size_t *n)
{
    draft_load_events(kv, d, arena);
    struct span *names = ARENA_ARRAY(arena, struct span, d->n_events + 1);
    *n = 0;
    for (const struct draft_event *v = d->events; v < d->events + d->n_events; v++)
        if (span_is(v->type, "approve") && is_for_current_edit(v, d) &&
            (!was_disabled_since(kv, v->by, v->stands) ||
             disabled_user_load(kv, v->by).disabled_ms >= published_ms) &&
            (v->author_too || !is_author(kv, d, v->by)) && !span_list_contains(names, *n, v->by))
            names[(*n)++] = v->by;
    return names;
}

/* ---- waves ---- */

bool draft_user_holds_key_of_rollout(const struct config_callbacks *callbacks, const struct kv *kv,
                                     const struct rollout *r, struct auth_names recorded,
                                     struct span user, struct arena *arena)
{
    if (!recorded.n && callbacks->machine) /* A plan from release 0.4 records none. */
        account_add_holders(kv, callbacks->machine->journal, r->author, r->plan_revision,
                            r->started_ms, arena, &recorded);
    return span_list_contains(recorded.items, recorded.n, user);
}

bool draft_wave_approval_has_ended(const struct config_callbacks *callbacks, const struct kv *kv,
                                   const struct rollout *r, struct span user, struct arena *arena)
{
    const struct kv_version *state =
        kv_get(kv, rollout_build_store_key(KEYS_ROLLOUT_STATE, r->id, "", arena), 0);
    return state && draft_user_has_ended_since(callbacks, kv, user, state);
}
