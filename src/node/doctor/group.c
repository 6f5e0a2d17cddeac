/* Groups the findings that differ only in the member, so that one cause is shown once. Each member
 * keeps its own finding, because scripts select findings by their member. */
#include <string.h>
#include "base/format.h"
#include "node/doctor/rules.h"

/* True if the titles are equal, apart from the names of the two members at one place. */
static bool is_same_title(const struct doctor_finding *f, const struct doctor_finding *g)
{
    size_t f_len = strlen(f->member->name), g_len = strlen(g->member->name);
    for (const char *x = f->title, *y = g->title;; x++, y++) {
        if (strncmp(x, f->member->name, f_len) == 0 && strncmp(y, g->member->name, g_len) == 0 &&
            strcmp(x + f_len, y + g_len) == 0)
            return true;
        if (*x != *y || !*x)
            return *x == *y;
    }
}

static bool is_same_problem(const struct doctor_finding *f, const struct doctor_finding *g)
{
    return f->member && g->member && f->check == g->check && f->severity == g->severity &&
           f->since_ms == g->since_ms && strcmp(f->action, g->action) == 0 && is_same_title(f, g);
}

void doctor_group_findings(struct doctor_report *r)
{
    for (struct doctor_finding *f = r->findings; f; f = f->next) {
        const char *names = NULL;
        for (struct doctor_finding *g = f->next; g && !f->repeats; g = g->next) {
            if (g->repeats || !is_same_problem(f, g))
                continue;
            g->repeats = true;
            if (strcmp(f->title, g->title) != 0)
                names = names ? arena_format(r->arena, "%s, %s", names, g->member->name)
                              : g->member->name;
        }
        if (names)
            f->title = arena_format(r->arena, "%s (also %s)", f->title, names);
    }
}
