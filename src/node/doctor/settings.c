/* Finds members whose settings differ where they should be equal. Every user sees these findings,
 * so they quote no value but numbers and booleans. */
#include "base/format.h"
#include "node/doctor/rules.h"
#include "node/settings/settings.h"

static const struct jdoc *entry_of(const struct doctor_member *m, const struct param *row)
{
    return settings_find_in_report(m->settings, row);
}

/* Returns a member with the most common value. A path is what the others lack, however few have it.
 * Returns NULL for a stored setting: a member without it ignores it, or is about to get it. */
static const struct doctor_member *find_model(const struct doctor_cluster *c,
                                              const struct param *row)
{
    const struct doctor_member *model = NULL;
    bool is_path = param_scope_of(row) == PARAM_PRESENT;
    size_t most = 0;
    FOR_MEMBERS(m, c)
    {
        size_t equal = 0;
        if (span_is(jdoc_get_text(entry_of(m, row), "source"), "cluster"))
            return NULL;
        if (!entry_of(m, row) || (is_path && !jdoc_get_text(entry_of(m, row), "value").len))
            continue;
        FOR_MEMBERS(other, c)
        {
            equal += entry_of(other, row) && !settings_differ(row, m->settings, other->settings);
        }
        model = equal > most ? m : model;
        most = equal > most ? equal : most;
    }
    return model;
}

static const char *append(struct doctor_report *r, const char *list, struct span item)
{
    return arena_format(r->arena, "%s%s%.*s", list ? list : "", list ? ", " : "", SPAN_ARG(item));
}

static void check_differences(struct doctor_report *r, const struct doctor_member *m,
                              const struct doctor_member *const *models)
{
    const char *storable = NULL, *in_file = NULL, *lacking = NULL, *command = "";
    for (const struct param *row = param_table; row < param_table + PARAM_COUNT; row++) {
        const struct doctor_member *model = models[row - param_table];
        if (!model || !settings_differ(row, m->settings, model->settings))
            continue;
        enum param_scope scope = param_scope_of(row);
        const char **list = scope == PARAM_STORED  ? &storable
                            : scope == PARAM_EQUAL ? &in_file
                                                   : &lacking;
        struct span value =
            row->type == PARAM_TEXT ? SPAN("VALUE") : jdoc_get_text(entry_of(model, row), "value");
        *list = append(r, *list, span_text(row->name));
        if (scope == PARAM_STORED)
            command = arena_format(r->arena, "%s %s=%.*s", command, row->name, SPAN_ARG(value));
    }
    if (lacking)
        doctor_add(r, DOCTOR_SETTINGS, DOCTOR_WARNING, m, "%s has no %s, unlike another member",
                   m->name, lacking)
            ->action = "Add it to the member's file, run confman settings check FILE, and restart "
                       "the member; confman settings shows the others' values.";
    if (storable)
        doctor_add(r, DOCTOR_SETTINGS, DOCTOR_WARNING, m, "%s differs from other members in %s",
                   m->name, storable)
            ->action = arena_format(r->arena,
                                    "Compare them with confman settings, and store one value for "
                                    "all: confman settings set%s",
                                    command);
    if (in_file)
        doctor_add(r, DOCTOR_SETTINGS, DOCTOR_WARNING, m,
                   "%s differs from other members in %s, which cannot be stored", m->name, in_file)
            ->action = "Compare them with confman settings, correct the member's file, and restart "
                       "the member.";
}

static void check_ignored(struct doctor_report *r, const struct doctor_member *m)
{
    if (jdoc_get(m->settings, "ignored")->n)
        doctor_add(r, DOCTOR_SETTINGS, DOCTOR_WARNING, m, "%s cannot use a stored setting", m->name)
            ->action = "confman settings says which and why. Correct it with confman settings set "
                       "or unset, or correct the member's file.";
}

void doctor_check_settings(struct doctor_report *r)
{
    const struct doctor_member *models[PARAM_COUNT];
    for (size_t i = 0; i < PARAM_COUNT; i++)
        models[i] = param_scope_of(&param_table[i]) >= PARAM_PRESENT
                        ? find_model(r->cluster, &param_table[i])
                        : NULL;
    FOR_MEMBERS(m, r->cluster)
    {
        if (m->settings) {
            check_differences(r, m, models);
            check_ignored(r, m);
        } else if (m->reported && r->cluster->self->settings) {
            doctor_add_gap(r, 1u << DOCTOR_SETTINGS, m, "its release cannot report its settings");
        }
    }
}
