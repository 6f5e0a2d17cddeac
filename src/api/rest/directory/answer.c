/* Writes a plan, its errors and an export as JSON. */
#include "api/rest/directory/directory_int.h"

static void begin_object(struct jsonw *w, const struct object_kind *kind, struct span name)
{
    jsonw_object(w);
    if (!kind)
        return;
    jsonw_put_string(w, "kind", kind->section);
    jsonw_put_text(w, "name", name);
}

void directory_write_faults(struct jsonw *w, const struct directory *d)
{
    jsonw_put_array(w, "faults");
    for (size_t i = 0; i < d->n_faults && i < DIRECTORY_ERRORS_MAX; i++) {
        begin_object(w, d->faults[i].kind, d->faults[i].name);
        jsonw_put_text_if_set(w, "pointer", d->faults[i].error.pointer);
        jsonw_put_string(w, "detail", d->faults[i].error.message);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_put_bool_if_set(w, "more", d->n_faults > DIRECTORY_ERRORS_MAX);
}

static void write_reaches(struct jsonw *w, const struct reaches *list)
{
    jsonw_put_array(w, "reaches");
    for (size_t i = 0; i < list->n; i++) {
        const struct plan_reach *x = &list->items[i];
        jsonw_object(w);
        if (x->guarded) {
            if (!x->hidden)
                jsonw_put_text(w, "name", x->guard);
            jsonw_put_number(w, "approvals", x->approvals);
            jsonw_put_bool(w, "rollout", x->rollout);
            jsonw_object_end(w);
        } else {
            jsonw_put_text(w, "environment", x->environment);
            jsonw_put_array(w, "guards");
        }
        if (i + 1 == list->n || !x[1].guarded) {
            jsonw_array_end(w);
            jsonw_object_end(w);
        }
    }
    jsonw_array_end(w);
}

void directory_write_change(struct jsonw *w, const struct managed_object *x)
{
    begin_object(w, x->kind, x->name);
    jsonw_put_string(w, "change", !x->before.len ? "added" : x->after.len ? "changed" : "removed");
    if (x->before.len && utf8_valid(x->before))
        jsonw_put_raw(w, "from", x->before);
    if (x->after.len)
        jsonw_put_raw(w, "to", x->after);
    jsonw_put_number(w, "step", (int64_t)x->step);
    if (x->reaches.n)
        write_reaches(w, &x->reaches);
    jsonw_object_end(w);
}

static void write_counts(struct jsonw *w, const struct directory *d)
{
    int64_t added = 0, removed = 0, steps = (int64_t)d->steps.n + (d->writes.n > 0);
    for (size_t i = 0; i < d->changes.n; i++) {
        added += !d->changes.items[i]->before.len;
        removed += !d->changes.items[i]->after.len;
    }
    jsonw_put_number(w, "added", added);
    jsonw_put_number(w, "changed", (int64_t)d->changes.n - added - removed);
    jsonw_put_number(w, "removed", removed);
    jsonw_put_number(w, "steps", steps);
    jsonw_put_bool(w, "atomic", steps <= 1);
}

void directory_write_plan(struct jsonw *w, struct directory *d)
{
    jsonw_put_array(w, "warnings");
    for (size_t i = 0; i < d->warnings.n; i++)
        jsonw_text(w, span_text(d->warnings.items[i]));
    jsonw_array_end(w);
    write_counts(w, d);
    jsonw_put_text_if_set(w, "project", d->project);
    jsonw_put_bool_if_set(w, "needs_force", d->needs_force);
    jsonw_put_bool_if_set(w, "prune", d->options->prune);
    jsonw_put_text(w, "digest", directory_digest_text(d->digest, &d->scratch));
    jsonw_put_text(w, "cluster_digest", directory_digest_text(d->state_digest, &d->scratch));
    jsonw_put_string_if_set(w, "no_draft", directory_find_obstacle(d, false));
    jsonw_put_string_if_set(w, "no_rollout", directory_find_obstacle(d, true));
    write_reaches(w, &d->reaches);
    jsonw_put_array(w, "rollouts");
    for (size_t i = 0; i < d->rolling.n; i++) {
        begin_object(w, d->rolling.items[i].kind, d->rolling.items[i].name);
        jsonw_put_number(w, "id", d->rolling.items[i].rollout);
        jsonw_put_bool_if_set(w, "unplanned", !d->rolling.items[i].changes);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    if (d->options->change.if_plan.len)
        return;
    jsonw_put_array(w, "changes");
    for (size_t i = 0; i < d->changes.n; i++)
        directory_write_change(w, d->changes.items[i]);
    jsonw_array_end(w);
}

void directory_write_export(struct jsonw *w, struct directory *d)
{
    const struct managed_object *x = d->absent.items;
    size_t left = d->absent.n;
    jsonw_put_number(w, "revision", d->revision);
    jsonw_put_text_if_set(w, "project", d->project);
    jsonw_put_object(w, "owns");
    for (int kind = 0; kind < KIND_COUNT; kind++)
        jsonw_put_texts_if_set(w, directory_kinds[kind].section, &d->selection[kind],
                               d->selection[kind].len > 0);
    jsonw_object_end(w);
    jsonw_put_object(w, "objects");
    while (left) {
        jsonw_put_object(w, x->kind->section);
        for (const struct object_kind *kind = x->kind; left && x->kind == kind; x++, left--) {
            jsonw_key(w, x->name);
            jsonw_raw(w, x->before);
        }
        jsonw_object_end(w);
    }
    jsonw_object_end(w);
}
