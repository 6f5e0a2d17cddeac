/* Encodes the responses about settings. No credential is in them. */
#include <stdlib.h>
#include "base/format.h"
#include "node/settings/settings_int.h"
#include "wire/json/json.h"

#define FOR_SURVEYED(m, s)                                                                         \
    for (const struct surveyed_member *m = (s)->members; m < (s)->members + (s)->n_members; m++)

static void write_record(const struct node *n, const struct kv_version *v, struct arena *arena,
                         struct jsonw *w)
{
    char why[PARAM_WHY_MAX];
    struct setting_record r = setting_read_record(v, arena);
    const struct param *row = param_find((const char *)r.name.data, r.name.len, "settings", why);
    if (r.value)
        jsonw_put_string(w, "value", param_hide_credentials(row, r.value, arena));
    jsonw_put_bool_if_set(w, "malformed", r.is_malformed);
    jsonw_put_number(w, "revision", v->mod_revision);
    if (kv_updated_ms(v))
        jsonw_put_time(w, "time", kv_updated_ms(v));
    jsonw_put_text_if_set(w, "author", kv_author(n->machine.kv, v));
    jsonw_put_text_if_set(w, "reason", r.reason);
}

static void write_members(const struct settings_survey *s, struct jsonw *w)
{
    jsonw_put_array(w, "members");
    FOR_SURVEYED(m, s)
    {
        const struct jdoc *ignored = jdoc_get(m->report, "ignored");
        jsonw_object(w);
        jsonw_put_string(w, "name", m->name);
        jsonw_put_string_if_set(w, "error", m->error);
        if (ignored && ignored->n)
            jsonw_put_raw(w, "ignored", jdoc_serialize(ignored, s->arena));
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

/* ---- the list ---- */

static bool is_same_entry(const struct param *row, const struct surveyed_member *a,
                          const struct surveyed_member *b)
{
    const struct jdoc *x = settings_find_in_report(a->report, row);
    const struct jdoc *y = settings_find_in_report(b->report, row);
    uint64_t steps = 0;
    return x && y && jdoc_compare(x, y, &steps, UINT64_MAX) == 0;
}

/* Members that have the same value from the same source share one item. */
static void write_values(const struct settings_survey *s, const struct param *row, struct jsonw *w)
{
    jsonw_put_array(w, "values");
    FOR_SURVEYED(m, s)
    {
        const struct jdoc *entry = settings_find_in_report(m->report, row);
        const struct surveyed_member *first = s->members;
        while (first < m && !is_same_entry(row, first, m))
            first++;
        if (!entry || first < m)
            continue;
        jsonw_object(w);
        jsonw_put_text(w, "value", jdoc_get_text(entry, "value"));
        jsonw_put_text(w, "source", jdoc_get_text(entry, "source"));
        if (jdoc_get(entry, "overrides"))
            jsonw_put_text(w, "overrides", jdoc_get_text(entry, "overrides"));
        jsonw_put_text_if_set(w, "overrides_source", jdoc_get_text(entry, "overrides_source"));
        jsonw_put_array(w, "members");
        for (; first < s->members + s->n_members; first++)
            if (is_same_entry(row, first, m))
                jsonw_text(w, span_text(first->name));
        jsonw_array_end(w);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void write_setting(const struct settings_survey *s, const struct param *row, bool all,
                          struct jsonw *w)
{
    struct span key = setting_key(span_text(row->name), s->arena);
    const struct kv_version *v = kv_get(s->node->machine.kv, key, 0);
    bool is_stored = v && setting_read_record(v, s->arena).value, is_set = false, differs = false;
    FOR_SURVEYED(m, s)
    {
        struct span source = jdoc_get_text(settings_find_in_report(m->report, row), "source");
        is_set = is_set || (source.len && !span_is(source, "default"));
        for (const struct surveyed_member *other = s->members; other < m; other++)
            differs = differs || settings_differ(row, m->report, other->report);
    }
    if (!all && !is_stored && !is_set && !differs)
        return;
    jsonw_object(w);
    jsonw_put_string(w, "name", row->name);
    jsonw_put_string(w, "description", row->text);
    jsonw_put_string(w, "unit", row->unit);
    jsonw_put_bool(w, "storable", param_scope_of(row) == PARAM_STORED);
    jsonw_put_bool(w, "differs", differs);
    if (is_stored) {
        jsonw_put_object(w, "stored");
        write_record(s->node, v, s->arena, w);
        jsonw_object_end(w);
    }
    write_values(s, row, w);
    jsonw_object_end(w);
}

void settings_write_list(const struct settings_survey *s, bool all, struct span name,
                         struct jsonw *w)
{
    write_members(s, w);
    jsonw_put_array(w, "settings");
    for (const struct param *row = param_table; row < param_table + PARAM_COUNT; row++)
        if (!name.len || span_is(name, row->name))
            write_setting(s, row, all || name.len, w);
    jsonw_array_end(w);
}

/* ---- a change ---- */

void settings_write_outcome(struct settings_survey *s, const struct jdoc *changes, struct jsonw *w)
{
    bool applied = true;
    for (struct surveyed_member *m = s->members; m < s->members + s->n_members; m++) {
        const struct jdoc *ignored = jdoc_get(m->report, "ignored");
        for (size_t i = 0; !m->error && i < ignored->n; i++)
            if (jdoc_member(changes, jdoc_get_text(&ignored->items[i], "name")))
                m->error = arena_text(s->arena, jdoc_get_text(&ignored->items[i], "reason"));
        applied = applied && !m->error;
    }
    jsonw_put_number(w, "revision", s->revision);
    jsonw_put_bool(w, "applied", applied);
    write_members(s, w);
}

/* ---- the history ---- */

static int compare_newest_first(const void *a, const void *b)
{
    const struct kv_version *x = *(const struct kv_version *const *)a;
    const struct kv_version *y = *(const struct kv_version *const *)b;
    if (x->mod_revision != y->mod_revision)
        return x->mod_revision > y->mod_revision ? -1 : 1;
    return span_compare(kv_key(x), kv_key(y));
}

void settings_write_history(const struct node *n, struct span name, struct arena *arena,
                            struct jsonw *w)
{
    enum { KEPT = SETTINGS_HISTORY_MAX + 1 };
    const struct kv_version **all = ARENA_ARRAY(arena, const struct kv_version *, 2 * KEPT);
    size_t count = 0;
    for (const struct param *row = param_table; row < param_table + PARAM_COUNT; row++) {
        struct span key = setting_key(span_text(row->name), arena);
        size_t more = name.len && !span_is(name, row->name)
                          ? 0
                          : kv_versions(n->machine.kv, key, 0, all + count, KEPT);
        if (more)
            qsort(all, count + more, sizeof(*all), compare_newest_first);
        count = count + more < KEPT ? count + more : KEPT;
    }
    jsonw_put_array(w, "changes");
    for (size_t i = 0; i < count && i < SETTINGS_HISTORY_MAX; i++) {
        jsonw_object(w);
        jsonw_put_text(w, "name", span_from(kv_key(all[i]), keys_prefix(KEYS_SETTING).len));
        write_record(n, all[i], arena, w);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_put_bool_if_set(w, "truncated", count > SETTINGS_HISTORY_MAX);
}
