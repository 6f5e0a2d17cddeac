/* What the rules share to build a report. */
#include "base/format.h"
#include "node/doctor/rules.h"

struct doctor_finding *doctor_add(struct doctor_report *r, enum doctor_check check,
                                  enum doctor_severity severity, const struct doctor_member *m,
                                  const char *title, ...)
{
    struct doctor_finding *f = ARENA_NEW(r->arena, struct doctor_finding), **at = &r->findings;
    va_list args;
    va_start(args, title);
    *f =
        (struct doctor_finding){ .check = check, .severity = severity, .member = m, .kind = title };
    f->title = (const char *)arena_vformat(r->arena, title, args).data;
    va_end(args);
    while (*at && (*at)->severity <= severity)
        at = &(*at)->next;
    f->next = *at;
    return *at = f;
}

struct doctor_finding *doctor_about(struct span subject, struct doctor_finding *f)
{
    f->subject = subject;
    return f;
}

void doctor_add_gap(struct doctor_report *r, unsigned checks, const struct doctor_member *m,
                    const char *reason)
{
    struct doctor_gap **at = &r->gaps;
    while (*at)
        at = &(*at)->next;
    *at = ARENA_NEW(r->arena, struct doctor_gap);
    **at = (struct doctor_gap){ .checks = checks, .member = m, .reason = reason };
}

void doctor_block_writes(struct doctor_report *r, const struct doctor_finding *f)
{
    if (!r->unwritable || r->local_keys_writable)
        r->unwritable = f->title;
    r->local_keys_writable = false;
}

const char *doctor_format_duration(const struct doctor_report *r, int64_t ms)
{
    static const struct {
        const char *name;
        int64_t ms;
    } units[] = { { "days", 86400000 }, { "hours", 3600000 }, { "minutes", 60000 } };
    for (size_t i = 0; i < sizeof(units) / sizeof(*units); i++)
        if (ms >= 2 * units[i].ms)
            return arena_format(r->arena, "%.0f %s", (double)ms / (double)units[i].ms,
                                units[i].name);
    return arena_format(r->arena, "%.1f seconds", (double)ms / 1000);
}

const char *doctor_format_size(const struct doctor_report *r, uint64_t bytes)
{
    bool large = bytes >= 1 << 30;
    if (bytes < 1 << 10)
        return arena_format(r->arena, "%u B", (unsigned)bytes);
    if (bytes < 1 << 20)
        return arena_format(r->arena, "%.1f KiB", (double)bytes / (1 << 10));
    return arena_format(r->arena, "%.1f %s", (double)bytes / (large ? 1 << 30 : 1 << 20),
                        large ? "GiB" : "MiB");
}

const struct doctor_member *doctor_find_member(const struct doctor_cluster *c, uint64_t id)
{
    FOR_MEMBERS(m, c)
    {
        if (m->id == id)
            return m;
    }
    return NULL;
}
