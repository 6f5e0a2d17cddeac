/* Splits the draft of a project's directory, so that an environment without a review does not wait
 * for one that has it. */
#include "api/rest/directory/directory_int.h"
#include "core/config/change/segments.h"
#include "core/project/review.h"

struct splitter {
    struct directory *d;
    struct project project;
    struct project_scope scope;
    bool writes_for_git;
    struct span last; /* The keys are sorted, so most have the environment of the one before. */
    bool last_waits;
};

/* Returns the environment of one of the project's configs, flags or segments, or an empty span. */
static struct span environment_of(const struct splitter *s, struct span key)
{
    struct change_subject subject = change_subject_of(key);
    return span_equal(project_name_of(subject.name), s->project.name) ? subject.environment
                                                                      : SPAN_NONE;
}

static bool waits_for_draft(struct splitter *s, struct span key)
{
    struct span environment = environment_of(s, key);
    if (!environment.len)
        return !(s->writes_for_git && span_starts(key, keys_prefix(KEYS_SCHEMA)));
    if (span_equal(environment, s->last))
        return s->last_waits;
    const struct project_environment *e = project_scope_find(s->scope, environment);
    s->last = environment;
    s->last_waits =
        !e ||
        (e->reviewed && !(s->writes_for_git &&
                          project_git_governs(s->d->kv, &s->project, environment, &s->d->scratch)));
    return s->last_waits;
}

/* A deletion uncovers the inherited value, so it waits if a change of that value does. */
static bool uncovers_waiting_value(struct splitter *s, const struct change *x)
{
    struct span environment = environment_of(s, x->key), sources[ENVIRONMENT_LEVELS_MAX + 1];
    struct span rest = span_from(x->key, KEYS_RESERVED.len), kind = span_cut(&rest, '/');
    struct arena *arena = &s->d->scratch;
    size_t n =
        x->deletes && environment.len ? project_sources(s->d->kv, environment, arena, sources) : 0;
    for (size_t i = 1; i < n; i++) {
        struct span key = ARENA_JOIN(arena, KEYS_RESERVED, kind, SPAN("/"), sources[i],
                                     span_from(rest, environment.len));
        if (change_set_find(&s->d->writes, key) && waits_for_draft(s, key))
            return true;
    }
    return false;
}

/* Who asks for a draft of a directory without any reviewed value wants all of it reviewed. */
static bool has_reviewed_value(struct splitter *s, const struct change_set *keys)
{
    for (const struct change *x = keys->items; x && x < keys->items + keys->n; x++)
        if (environment_of(s, x->key).len && waits_for_draft(s, x->key))
            return true;
    return false;
}

bool directory_split(struct directory *d, struct directory_split *out)
{
    struct splitter s = { .d = d };
    *out = (struct directory_split){ .whole = d->writes };
    if (d->options->change.as != CHANGE_AS_DRAFT ||
        !project_load(d->kv, d->project, &d->scratch, &s.project))
        return false;
    s.scope = project_scope(d->kv, &s.project, &d->scratch);
    s.writes_for_git =
        d->user.len && span_equal(d->user, project_git_user(&s.project, &d->scratch));
    if (!has_reviewed_value(&s, &d->writes) && !has_reviewed_value(&s, &d->record.defined))
        return false;
    out->environments = ARENA_ARRAY(&d->arena, struct span, s.scope.n + 1);
    for (size_t i = 0; i < d->writes.n; i++) {
        const struct change *x = &d->writes.items[i];
        bool waits = waits_for_draft(&s, x->key) || uncovers_waiting_value(&s, x);
        struct span environment = environment_of(&s, x->key);
        environment = environment.len ? environment : SPAN("the schemas");
        *change_set_add_item(waits ? &out->rest : &out->direct, &d->arena) = *x;
        if (!waits && !span_list_contains(out->environments, out->n_environments, environment))
            out->environments[out->n_environments++] = environment;
    }
    return out->direct.n > 0;
}

void directory_keep_rest(struct directory *d, const struct directory_split *s, int64_t revision)
{
    struct change_set *pending = &d->record.changes;
    size_t kept = 0;
    d->writes = s->rest;
    for (size_t i = 0; i < pending->n; i++)
        if (!change_set_find(&s->direct, pending->items[i].key))
            pending->items[kept++] = pending->items[i];
    pending->n = kept;
    if (!revision)
        return;
    /* Its own writes must not outdate the comparison. The rest still requires its versions. */
    d->seen = (struct kv_cursor){ .revision = revision + 1 };
    d->record.newest_revision = revision;
}

void directory_join(struct directory *d, struct directory_split *s)
{
    d->writes = s->whole;
    s->n_environments = 0;
    directory_warn(d, "the changes that need no review cannot be made on their own, so the draft "
                      "has them too");
}
