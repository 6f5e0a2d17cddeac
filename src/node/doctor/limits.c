/* The rules of `confman doctor` about limits and quotas, and the texts that show their use. */
#include <stdlib.h>
#include "base/format.h"
#include "base/text.h"
#include "node/doctor/rules.h"

enum {
    NOTABLE_PERCENT = 50, /* From here on, a use is shown without being asked for. */
    FULL_SOON_S = 7 * 86400,
};

static int percent_of(const struct doctor_use *u)
{
    double percent = u->limit > 0 ? 100 * (double)u->used / (double)u->limit : 0;
    return percent < 0 ? 0 : percent > 100 ? 100 : (int)percent;
}

static int64_t forecast_s(const struct doctor_use *u)
{
    return u->full ? -1 : trend_forecast_s(u->trend, u->limit - u->used);
}

static const char *format_amount(const struct doctor_report *r, const struct doctor_use *u,
                                 int64_t amount)
{
    return u->bytes ? doctor_format_size(r, (uint64_t)amount)
                    : arena_format(r->arena, "%lld", (long long)amount);
}

static const char *format_use(const struct doctor_report *r, const struct doctor_use *u)
{
    if (u->kind == DOCTOR_USE_DISK)
        return arena_format(r->arena, "%s free", format_amount(r, u, -u->used));
    return arena_format(r->arena, "%s of %s%s", format_amount(r, u, u->used),
                        format_amount(r, u, u->limit),
                        u->kind == DOCTOR_USE_QUOTA && !u->bytes ? " keys" : "");
}

static const char *format_trend(const struct doctor_report *r, const struct doctor_use *u)
{
    const char *period = doctor_format_duration(r, u->trend.period_s * 1000);
    if (!u->trend.period_s)
        return "not known yet";
    if (!u->trend.change)
        return arena_format(r->arena, "no change in %s", period);
    const char *text = arena_format(
        r->arena, "%s %s%s in %s", format_amount(r, u, llabs(u->trend.change)),
        u->trend.change > 0 ? "more" : "less", u->kind == DOCTOR_USE_DISK ? " used" : "", period);
    return forecast_s(u) < 0 ? text
                             : arena_format(r->arena, "%s; full in about %s", text,
                                            doctor_format_duration(r, forecast_s(u) * 1000));
}

static const char *format_name(const struct doctor_report *r, const struct doctor_use *u)
{
    struct buf b;
    if (u->kind != DOCTOR_USE_QUOTA)
        return u->name;
    buf_open(&b, r->arena->alloc);
    buf_text(&b, u->prefix.len ? "quota of " : "quota of all keys");
    if (utf8_valid(u->prefix) && !ascii_has_control_char(u->prefix))
        buf_span(&b, u->prefix);
    else
        percent_encode(u->prefix, "/", &b);
    return arena_take_text(r->arena, &b);
}

/* ---- the rules ---- */

static const char *advise(const struct doctor_use *u)
{
    if (u->kind == DOCTOR_USE_STORE)
        return "Find out what grows, or raise store-bytes-max or quota-backend-bytes with "
               "confman settings set.";
    if (u->kind == DOCTOR_USE_DISK)
        return "Free space on the disk of its data directory, or enlarge it.";
    if (u->kind == DOCTOR_USE_QUOTA)
        return "At the limit, writes that add to it are refused. Delete what is no longer needed, "
               "or have root raise it: confman quota set";
    return "At the limit, further ones are refused or must wait. Reduce the use, or see whether a "
           "setting raises the limit: docs/reference/limits.md";
}

/* A limit of a member threatens the cluster. The others only refuse more of one kind of object. */
static void check_use(struct doctor_report *r, const struct doctor_use *u)
{
    bool is_space = u->kind == DOCTOR_USE_STORE || u->kind == DOCTOR_USE_DISK;
    bool blocks = u->full && u->kind == DOCTOR_USE_QUOTA && !u->prefix.len;
    const char *what = format_name(r, u);
    struct doctor_finding *f;
    if (u->kind != DOCTOR_USE_QUOTA)
        what = arena_format(r->arena, "%s%s%s%s", is_space ? "" : "limit on ", what,
                            u->member ? " of " : "", u->member ? u->member->name : "");
    enum doctor_severity severity = u->member || u->full ? DOCTOR_WARNING : DOCTOR_ADVICE;
    /* check_space reports a store or a disk that is short of room already. */
    bool is_short = !is_space && (u->full || percent_of(u) >= DOCTOR_FULL_PERCENT);
    if (is_short)
        f = doctor_add(r, DOCTOR_LIMITS, blocks ? DOCTOR_ERROR : severity, u->member,
                       u->full ? "The %s is full: %s" : "The %s is nearly full: %s", what,
                       format_use(r, u));
    else if (forecast_s(u) >= 0 && forecast_s(u) < FULL_SOON_S)
        f = doctor_add(r, DOCTOR_LIMITS, severity, u->member, "The %s will be full in about %s",
                       what, doctor_format_duration(r, forecast_s(u) * 1000));
    else
        return;
    f->action = advise(u);
    f->subject = ARENA_JOIN(r->arena, span_text(u->name), u->prefix);
    f->workload = !u->member;
    f->project = u->project;
    f->forecast = !is_short;
    /* The fullest member stands for all, and may be another one at the next check. */
    f->shared = true;
    if (blocks)
        doctor_block_writes(r, f);
}

void doctor_check_limits(struct doctor_report *r)
{
    for (size_t i = 0; i < r->cluster->n_uses; i++)
        check_use(r, &r->cluster->uses[i]);
}

/* ---- the report ---- */

static void write_use(const struct doctor_report *r, const struct doctor_use *u, struct jsonw *w)
{
    jsonw_object(w);
    jsonw_put_string(w, "name", format_name(r, u));
    if (u->member && r->cluster->n_members > 1)
        jsonw_put_string(w, "member", u->member->name);
    jsonw_put_string(w, "unit", u->bytes ? "bytes" : "count");
    if (u->kind != DOCTOR_USE_DISK) {
        jsonw_put_number(w, "used", u->used);
        jsonw_put_number(w, "limit", u->limit);
        jsonw_put_number(w, "percent", percent_of(u));
    }
    jsonw_put_number(w, "free", u->limit > u->used ? u->limit - u->used : 0);
    jsonw_put_bool_if_set(w, "full", u->full);
    if (u->trend.period_s) {
        jsonw_put_number(w, "change", u->trend.change);
        jsonw_put_number(w, "period_seconds", u->trend.period_s);
    }
    if (forecast_s(u) >= 0)
        jsonw_put_number(w, "full_in_seconds", forecast_s(u));
    jsonw_put_bool(w, "notable",
                   u->kind <= DOCTOR_USE_CONNECTIONS || u->full || forecast_s(u) >= 0 ||
                       percent_of(u) >= NOTABLE_PERCENT);
    jsonw_put_string(w, "use", format_use(r, u));
    jsonw_put_string(w, "trend", format_trend(r, u));
    jsonw_object_end(w);
}

void doctor_write_limits_json(const struct doctor_report *r, struct jsonw *w)
{
    jsonw_put_array(w, "limits");
    for (size_t i = 0; i < r->cluster->n_uses; i++)
        write_use(r, &r->cluster->uses[i], w);
    jsonw_array_end(w);
}
