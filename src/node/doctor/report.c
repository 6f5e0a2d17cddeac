/* Encodes the response of GET /v1/doctor. */
#include "base/format.h"
#include "node/doctor/rules.h"

static const char *const check_names[DOCTOR_CHECKS] = {
    [DOCTOR_QUORUM] = "quorum",
    [DOCTOR_MEMBERS] = "members",
    [DOCTOR_LAG] = "lag",
    [DOCTOR_VERSIONS] = "versions",
    [DOCTOR_INTEGRITY] = "integrity",
    [DOCTOR_SPACE] = "space",
    [DOCTOR_CERTIFICATES] = "certificates",
    [DOCTOR_CLOCKS] = "clocks",
    [DOCTOR_LOAD] = "load",
    [DOCTOR_SEAL] = "seal",
    [DOCTOR_COMPACTION] = "compaction",
    [DOCTOR_BACKUPS] = "backups",
    [DOCTOR_AUTHENTICATION] = "authentication",
    [DOCTOR_SINKS] = "sinks",
    [DOCTOR_REGIONS] = "regions",
    [DOCTOR_GUARDS] = "guards",
    [DOCTOR_FLAGS] = "flags",
    [DOCTOR_ROTATIONS] = "rotations",
    [DOCTOR_LIMITS] = "limits",
    [DOCTOR_SERVICES] = "services",
    [DOCTOR_NOTIFICATIONS] = "notifications",
    [DOCTOR_SETTINGS] = "settings",
};

const char *doctor_check_name(enum doctor_check check)
{
    return check_names[check];
}

static void write_checks(struct jsonw *w, const char *name, unsigned checks)
{
    jsonw_put_array(w, name);
    for (int i = 0; i < DOCTOR_CHECKS; i++)
        if (checks & 1u << i)
            jsonw_text(w, span_text(check_names[i]));
    jsonw_array_end(w);
}

static void write_member(const struct doctor_report *r, const struct doctor_member *m,
                         struct jsonw *w)
{
    static const char *const states[] = {
        [DOCTOR_UP] = "up", [DOCTOR_DOWN] = "down", [DOCTOR_UNSTARTED] = "unstarted"
    };
    const char *role = m->voter ? "voter" : "learner";
    int64_t lag = doctor_member_lag(r->cluster, m);
    jsonw_object(w);
    jsonw_put_string(w, "id", arena_format(r->arena, "%016llx", (unsigned long long)m->id));
    jsonw_put_string(w, "name", m->name);
    jsonw_put_string(w, "role", m->id == r->cluster->leader ? "leader" : role);
    jsonw_put_string(w, "state", states[m->state]);
    jsonw_put_bool_if_set(w, "stalled", m->stalled);
    jsonw_put_bool_if_set(w, "sealed", m->facts.sealed);
    jsonw_put_bool(w, "self", m == r->cluster->self);
    jsonw_put_string(w, "peer", m->peer);
    jsonw_put_string(w, "client", m->client);
    if (lag >= 0)
        jsonw_put_number(w, "lag", lag);
    /* This is the version in use. An upgraded member supports a higher one before it rises. */
    jsonw_put_number_if_set(w, "version",
                            m->version < r->cluster->version ? m->version : r->cluster->version);
    if (m->reported) {
        jsonw_put_text(w, "release", m->facts.release);
        jsonw_put_number(w, "disk_free_bytes", (int64_t)m->facts.disk_free_bytes);
        jsonw_put_number(w, "store_bytes", (int64_t)m->facts.store_bytes);
    }
    jsonw_object_end(w);
}

static void write_finding(const struct doctor_finding *f, struct jsonw *w)
{
    static const char *const severities[DOCTOR_SEVERITIES] = { "error", "warning", "advice" };
    jsonw_object(w);
    jsonw_put_string(w, "check", check_names[f->check]);
    jsonw_put_string(w, "severity", severities[f->severity]);
    if (f->member)
        jsonw_put_string(w, "member", f->member->name);
    if (f->workload)
        jsonw_put_string(w, "scope", "workload");
    jsonw_put_text_if_set(w, "service", f->service);
    jsonw_put_text_if_set(w, "namespace", f->name_space);
    jsonw_put_texts_if_set(w, "environments", f->environments, f->n_environments);
    jsonw_put_bool_if_set(w, "repeats", f->repeats);
    jsonw_put_string(w, "title", f->title);
    jsonw_put_string(w, "action", f->action);
    if (f->since_ms)
        jsonw_put_time(w, "since", f->since_ms);
    jsonw_object_end(w);
}

/* Returns what follows the word "writes". */
static const char *describe_writes(const struct doctor_report *r)
{
    if (r->local_keys_writable)
        return "of local keys work, but some or all shared keys cannot be written here";
    if (r->unwritable)
        return "through this member fail";
    return r->cluster->some_quota_is_full ? "work, except where a quota is full" : "work";
}

/* Returns the heading of a report without problems. */
static const char *summarize(const struct doctor_report *r)
{
    if (r->empty_services)
        return arena_format(r->arena, "%zu service%s no instance", r->empty_services,
                            r->empty_services == 1 ? " has" : "s have");
    return r->gaps || !r->cluster->for_root ? "No problems in what you can see" : "All is well";
}

/* The command line and the web UI show these words, and draw no conclusions of their own. */
static void write_verdict(const struct doctor_report *r, struct jsonw *w)
{
    const char *writes = describe_writes(r), *summary = summarize(r);
    const char *verdict = "The cluster is healthy.";
    size_t problems = 0;
    bool unhealthy = r->unwritable;
    for (const struct doctor_finding *f = r->findings; f; f = f->next) {
        problems += f->severity != DOCTOR_ADVICE && !f->repeats;
        unhealthy = unhealthy || (f->severity != DOCTOR_ADVICE && !f->workload);
    }
    if (problems) {
        summary = arena_format(r->arena, "%zu problem%s", problems, problems == 1 ? "" : "s");
        verdict = arena_format(r->arena, "%s%s. Writes %s.", summary,
                               unhealthy ? "" : ", but none with the cluster itself", writes);
    } else if (r->empty_services) {
        verdict = arena_format(r->arena, "No problems found, but %s.", summary);
    } else if (r->gaps) {
        verdict = "No problems found, but some checks could not be made.";
    }
    jsonw_put_string(w, "status", unhealthy ? "problems" : r->gaps ? "incomplete" : "healthy");
    jsonw_put_string(w, "summary", summary);
    jsonw_put_string(w, "verdict", verdict);
    jsonw_put_string(
        w, "writes",
        arena_format(r->arena, "%s %s.", r->unwritable ? "Writes" : "Reads and writes", writes));
}

void doctor_write_report_json(const struct doctor_report *r, struct jsonw *w)
{
    unsigned passed = (1u << DOCTOR_CHECKS) - 1;
    write_verdict(r, w);
    jsonw_put_bool(w, "cluster_ca", r->cluster->has_ca);
    jsonw_put_bool(w, "writable", !r->unwritable);
    if (r->unwritable)
        jsonw_put_string(w, "unwritable_reason", r->unwritable);
    jsonw_put_bool_if_set(w, "local_keys_writable", r->local_keys_writable);
    jsonw_put_number_if_set(w, "held_version", r->cluster->held ? r->cluster->version : 0);
    jsonw_put_bool_if_set(w, "copy", r->cluster->copy);
    jsonw_put_number(w, "revision", r->cluster->revision);
    jsonw_put_array(w, "members");
    for (size_t i = 0; i < r->cluster->n_members; i++)
        write_member(r, &r->cluster->members[i], w);
    jsonw_array_end(w);
    doctor_write_limits_json(r, w);
    jsonw_put_array(w, "findings");
    for (const struct doctor_finding *f = r->findings; f; f = f->next) {
        write_finding(f, w);
        passed &= ~(1u << f->check);
    }
    jsonw_array_end(w);
    jsonw_put_array(w, "not_checked");
    for (const struct doctor_gap *g = r->gaps; g; g = g->next) {
        jsonw_object(w);
        write_checks(w, "checks", g->checks);
        if (g->member)
            jsonw_put_string(w, "member", g->member->name);
        jsonw_put_string(w, "reason", g->reason);
        jsonw_object_end(w);
        passed &= ~g->checks;
    }
    jsonw_array_end(w);
    write_checks(w, "passed", passed);
}
