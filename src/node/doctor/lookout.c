/* Records the problems that appear and go, and the keys and certificates that expire soon. */
#include "node/doctor/lookout.h"
#include "base/format.h"
#include "base/siphash.h"
#include "base/text.h"
#include "base/time.h"
#include "core/account/account.h"
#include "core/env/own.h"
#include "core/event/event.h"
#include "core/keys/keys.h"
#include "core/notify/notify.h"
#include "core/project/project.h"
#include "core/txn/txn.h"
#include "node/registry/served.h"
#include "node/replica/replica.h"

/* OPEN is followed by the problem's hash. Its value has seven lines; see describe. EXPIRING is
 * followed by the time of the expiry, the days of notice and the object's hash. */
#define OPEN "confman/problem/open/"
#define EXPIRING "confman/problem/expiring/"

enum {
    CHECKS_PER_DELAY = 8,
    /* A finding about load stays for five minutes after one hiccup, and versions are mixed during
     * every upgrade. These must last this many times as long as others. */
    PATIENT_FACTOR = 5,
    /* Every region finds the same problems in these, and only one should tell. */
    SHARED_CHECKS = 1u << DOCTOR_ROTATIONS | 1u << DOCTOR_FLAGS | 1u << DOCTOR_GUARDS,
    /* A served certificate may have only seconds left, so it starts a check, at most this often. */
    NEWS_MS = 3000,
    ACCOUNTS_PER_TICK = 200,
    DAY_MS = 86400000,
};

/* A problem that has appeared or gone, and has not been recorded as such. */
struct change {
    uint64_t id;
    int64_t since_ms;
};

struct lookout {
    struct change changes[2 * LOOKOUT_OPEN_MAX];
    size_t n_changes;
    int64_t checked_ms, scanned_ms; /* 0 before the first */
    uint64_t served;                /* served_problems_hash at the last check */
    struct buf cursor;              /* the next account to look at; empty between two scans */
};

static uint64_t hash_parts(struct span a, struct span b, uint64_t seed)
{
    return siphash((struct siphash_key){ seed, a.len }, a, b);
}

/* An empty project stands for the cluster, whose targets can ask for the projects' events too. */
static bool has_target(struct node *n, struct span project)
{
    return notify_has_target(n->machine.kv, project, &n->turn) ||
           notify_has_target(n->machine.kv, SPAN_NONE, &n->turn);
}

static bool is_due(const struct node *n, int64_t last_ms, int times_per_delay)
{
    return !last_ms ||
           loop_now_ms(n->loop) - last_ms >= n->params.problem_delay_s * 1000 / times_per_delay;
}

static void put(struct txn *t, struct span key, struct span value)
{
    struct buf b;
    buf_open(&b, t->arena->alloc);
    buf_span(&b, value);
    txn_put(t, key, &b);
}

/* Proposes `t`, which changes `key`, with the event, if any. After a failure, the next check tries
 * again. */
static void record(struct node *n, struct txn *t, struct span key, const struct event *e)
{
    const struct kv *kv = n->machine.kv;
    txn_require_unchanged(t, kv, key);
    if (e)
        (void)event_record(
            t, kv, e,
            arena_format_span(t->arena, "%.*s %lld", SPAN_ARG(key), (long long)kv_revision(kv)));
    struct request r = txn_to_request(t, true);
    /* A full store or quota is among the problems to tell. */
    r.reserve = (struct request_reserve){ RESERVE_LOGIN, true };
    if (request_check(&r, t->arena) == ERR_OK && replica_propose(n, &r, NULL, 0) == ERR_OK)
        replica_add_to_metric_on_commit(n, &n->metrics.problems_recorded, 1);
}

/* ---- expiries ---- */

/* Records the event unless it has been told with this much notice. Something that lives for less
 * than twice the notice is meant to be short-lived. Returns true if it has proposed a write. */
static bool note_expiry(struct node *n, struct event e, int64_t end_ms, int64_t lifetime_ms)
{
    int64_t now_ms = loop_wall_ms(n->loop), left_ms = end_ms - now_ms;
    int64_t days = left_ms <= LOOKOUT_EXPIRY_LATE_DAYS * DAY_MS ? LOOKOUT_EXPIRY_LATE_DAYS
                                                                : LOOKOUT_EXPIRY_EARLY_DAYS;
    if (left_ms <= 0 || left_ms > days * DAY_MS || lifetime_ms < 2 * days * DAY_MS ||
        !has_target(n, e.project))
        return false;
    struct span key =
        arena_format_span(&n->turn, EXPIRING "%016llx/%d/%016llx", (unsigned long long)end_ms,
                          (int)days, (unsigned long long)hash_parts(e.object, e.project, 0));
    if (kv_get(n->machine.kv, key, 0))
        return false;
    char end[RFC3339_BYTES];
    struct txn t = { .arena = &n->turn };
    rfc3339_format(end_ms, end);
    e.details = arena_format_span(&n->turn, "on %.10s at %.5s UTC%s%.*s", end, end + 11,
                                  e.details.len ? ". " : "", SPAN_ARG(e.details));
    /* The keys of past expiries go with the next write, so that an idle cluster stays idle. */
    txn_delete(&t, SPAN(EXPIRING),
               arena_format_span(&n->turn, EXPIRING "%016llx", (unsigned long long)now_ms));
    put(&t, key, SPAN_NONE);
    record(n, &t, key, &e);
    return true;
}

/* Names the key as its commands do. */
static struct event describe_key(struct node *n, struct span name, const struct account *a)
{
    struct event e = { .kind = EVENT_KEY_EXPIRES, .object = name };
    struct project_role role = { .environment = a->public_environment };
    struct span command = SPAN("service-account key rotate ");
    if (project_exists(n->machine.kv, project_of_key_account(name)))
        e.project = project_of_key_account(name);
    if (account_is_public(a) ||
        project_key_of(n->machine.auth, account_user(name, &n->turn), &role)) {
        e.environment = role.environment;
        if (e.project.len) {
            e.object = span_from(name, e.project.len + strlen(PROJECT_KEY_SEPARATOR));
            command = ARENA_JOIN(&n->turn, SPAN("project key rotate "), e.project, SPAN(" "));
        }
    }
    e.details = ARENA_JOIN(&n->turn, SPAN("To replace it, run: confman "), command, e.object,
                           SPAN(" --grace 1d"));
    return e;
}

static bool is_preview(struct node *n, struct span environment)
{
    struct own_environment own;
    return environment.len && own_environment_load(n->machine.kv, environment, &n->turn, &own) &&
           own_environment_is_preview(&own);
}

/* Only an account's last key is news, because the others have been replaced. */
static bool note_account(struct node *n, const struct kv_version *v)
{
    struct span name = span_from(kv_key(v), keys_prefix(KEYS_ACCOUNT).len);
    struct account a;
    if (account_read(kv_value(v), &n->turn, &a) != ERR_OK || a.disabled || !a.n)
        return false;
    const struct account_key *last = a.keys;
    for (const struct account_key *k = a.keys; k < a.keys + a.n; k++) {
        if (k->expires_ms <= 0 || k->created_ms < 0)
            return false;
        last = k->expires_ms > last->expires_ms ? k : last;
    }
    struct event e = describe_key(n, name, &a);
    return !is_preview(n, e.environment) &&
           note_expiry(n, e, last->expires_ms, last->expires_ms - last->created_ms);
}

static void scan_accounts(struct node *n, struct lookout *w)
{
    if (!w->cursor.len && !is_due(n, w->scanned_ms, 1))
        return;
    struct kv_range range = { .key =
                                  w->cursor.len ? buf_all(&w->cursor) : keys_prefix(KEYS_ACCOUNT),
                              .range_end = keys_prefix_end(KEYS_ACCOUNT),
                              .limit = ACCOUNTS_PER_TICK + 1,
                              .page = true };
    struct kv_range_result found;
    if (kv_range(n->machine.kv, &range, &n->turn, &found) != ERR_OK)
        return;
    size_t done = 0;
    for (bool wrote = false; !wrote && done < found.n && done < ACCOUNTS_PER_TICK; done++)
        wrote = note_account(n, found.items[done]);
    w->cursor.len = 0;
    if (done < found.n)
        buf_span(&w->cursor, kv_key(found.items[done]));
    w->scanned_ms = loop_now_ms(n->loop);
}

/* ---- problems ---- */

/* What the key of an open problem holds. */
struct problem {
    struct span check, member, topic, title;
    struct span project, environment; /* may be empty */
    struct span mark;                 /* "local", "forecast" or empty; see struct doctor_finding */
};

static struct problem describe(const struct doctor_finding *f, struct arena *arena)
{
    struct span member = f->member && !f->shared ? span_text(f->member->name) : SPAN_NONE;
    return (struct problem){
        .check = span_text(doctor_check_name(f->check)),
        .member = member,
        .topic =
            arena_format_span(arena, "%llx", (unsigned long long)hash_parts(f->subject, member, 0)),
        .title = span_text(f->title),
        .project = f->project,
        .environment = f->n_environments ? f->environments[0] : SPAN_NONE,
        .mark = span_text(f->local      ? "local"
                          : f->forecast ? "forecast"
                                        : ""),
    };
}

static struct span encode(struct problem p, struct arena *arena)
{
    return arena_format_span(arena, "%.*s\n%.*s\n%.*s\n%.*s\n%.*s\n%.*s\n%.*s", SPAN_ARG(p.check),
                             SPAN_ARG(p.member), SPAN_ARG(p.topic), SPAN_ARG(p.mark),
                             SPAN_ARG(p.project), SPAN_ARG(p.environment),
                             SPAN_ARG(utf8_truncate(p.title, EVENT_DETAILS_MAX)));
}

static struct problem decode(struct span value)
{
    struct problem p;
    p.check = span_cut(&value, '\n');
    p.member = span_cut(&value, '\n');
    p.topic = span_cut(&value, '\n');
    p.mark = span_cut(&value, '\n');
    p.project = span_cut(&value, '\n');
    p.environment = span_cut(&value, '\n');
    p.title = value;
    return p;
}

static uint64_t identify(const struct doctor_finding *f, struct arena *arena)
{
    struct problem p = describe(f, arena);
    return hash_parts(ARENA_JOIN(arena, p.check, p.topic), span_text(f->kind), 0);
}

static struct span key_of(uint64_t id, struct arena *arena)
{
    return arena_format_span(arena, OPEN "%016llx", (unsigned long long)id);
}

static bool has_check(unsigned checks, struct span name)
{
    for (enum doctor_check i = 0; i < DOCTOR_CHECKS; i++)
        if (checks & 1u << i && span_is(name, doctor_check_name(i)))
            return true;
    return false;
}

/* A problem is gone only if the report could have shown it, and it has become neither a worse one,
 * nor another one of the same object. */
static bool is_gone(const struct doctor_report *r, uint64_t id, struct problem p)
{
    for (const struct doctor_finding *f = r->findings; f; f = f->next) {
        if (f->untold || !span_is(p.check, doctor_check_name(f->check)))
            continue;
        bool replaces = f->severity <= (f->subject.len ? DOCTOR_WARNING : DOCTOR_ERROR);
        if (identify(f, r->arena) == id ||
            (replaces && span_equal(describe(f, r->arena).topic, p.topic)))
            return false;
    }
    for (const struct doctor_gap *g = r->gaps; g; g = g->next)
        if (has_check(g->checks, p.check) &&
            (!g->member || !p.member.len || span_is(p.member, g->member->name)))
            return false;
    FOR_MEMBERS(m, r->cluster)
    {
        if (span_is(p.mark, "local") && m != r->cluster->self && span_is(p.member, m->name))
            return false;
    }
    return !has_check(r->unnamed, p.check);
}

/* A rotation belongs to its project. The cause can quote the database, so it is left to doctor. */
static struct event event_of_finding(const struct doctor_report *r, const struct doctor_finding *f)
{
    for (size_t i = 0; f->check == DOCTOR_ROTATIONS && i < r->cluster->n_rotations; i++) {
        const struct doctor_rotation *x = &r->cluster->rotations[i];
        struct span problem = span_text(x->problem);
        if (!span_equal(x->name, f->subject) || !x->path.len)
            continue;
        problem = span_cut(&problem, ':');
        return (struct event){
            .kind = EVENT_ROTATION_STUCK,
            .project = x->name_space,
            .object = x->path,
            .details = arena_format_span(r->arena, "it %.*s. For the cause, run confman doctor",
                                         SPAN_ARG(problem)),
        };
    }
    return (struct event){ .kind = EVENT_PROBLEM_FOUND,
                           .project = f->project,
                           .environment = describe(f, r->arena).environment,
                           .details = arena_format_span(r->arena, "%s. %s", f->title, f->action) };
}

/* A finding can name any object, so its event is only for those who may read its key. That of
 * a project names only what all its members may read. */
static void record_problem(struct node *n, struct txn *t, struct span key, struct event e)
{
    if (e.kind != EVENT_ROTATION_STUCK && !e.project.len)
        e.keys = (struct event_keys){ &key, 1 };
    record(n, t, key, &e);
}

/* The changes of one check. Those of the check before that are not among them start anew. */
struct round {
    struct node *node;
    const struct lookout *before;
    struct change *changes;
    size_t n;
};

/* Notes the change, and returns true if it has lasted for long enough. */
static bool has_lasted(struct round *x, uint64_t id, struct span check)
{
    int64_t now_ms = loop_now_ms(x->node->loop), delay_ms = x->node->params.problem_delay_s * 1000;
    struct change c = { id, now_ms };
    for (size_t i = 0; i < x->n; i++)
        if (x->changes[i].id == id)
            return false;
    for (size_t i = 0; i < x->before->n_changes; i++)
        c = x->before->changes[i].id == id ? x->before->changes[i] : c;
    if (x->n == 2 * LOOKOUT_OPEN_MAX)
        return false;
    x->changes[x->n++] = c;
    bool patient = has_check(1u << DOCTOR_LOAD | 1u << DOCTOR_VERSIONS, check);
    return now_ms - c.since_ms >= (patient ? PATIENT_FACTOR : 1) * delay_ms;
}

static void note_finding(struct round *x, const struct doctor_report *r,
                         const struct doctor_finding *f, size_t *room)
{
    struct node *n = x->node;
    struct txn t = { .arena = &n->turn };
    uint64_t id = identify(f, &n->turn);
    struct span key = key_of(id, &n->turn);
    struct problem p = describe(f, &n->turn);
    if (kv_get(n->machine.kv, key, 0) || !*room)
        return;
    if (SHARED_CHECKS & 1u << f->check && !replica_is_in_config_home_region(n))
        return;
    struct event e = event_of_finding(r, f);
    if (!has_target(n, e.project) || !(has_lasted(x, id, p.check) || f->urgent))
        return;
    if (f->expires_ms) {
        e = (struct event){ .kind = EVENT_CERTIFICATE_EXPIRES,
                            .object = f->subject,
                            .details = span_text(f->action) };
        (void)note_expiry(n, e, f->expires_ms, INT64_MAX);
        return;
    }
    --*room;
    put(&t, key, encode(p, &n->turn));
    record_problem(n, &t, key, e);
}

static void note_open(struct round *x, const struct doctor_report *r, const struct kv_version *v)
{
    struct node *n = x->node;
    struct txn t = { .arena = &n->turn };
    struct problem p = decode(kv_value(v));
    uint64_t id;
    /* The complement keeps the time since the problem appeared from counting for its end. */
    if (!hex_parse_u64(span_from(kv_key(v), strlen(OPEN)), &id) || !is_gone(r, id, p) ||
        !has_lasted(x, ~id, SPAN_NONE))
        return;
    txn_delete(&t, kv_key(v), SPAN_NONE);
    if (span_is(p.mark, "forecast"))
        record(n, &t, kv_key(v), NULL);
    else
        record_problem(n, &t, kv_key(v),
                       (struct event){ .kind = EVENT_PROBLEM_GONE,
                                       .project = p.project,
                                       .environment = p.environment,
                                       .details = p.title });
}

void lookout_note_report(struct node *n, struct lookout *w, const struct doctor_report *r)
{
    struct round x = { n, w, ARENA_ARRAY(&n->turn, struct change, 2 * LOOKOUT_OPEN_MAX), 0 };
    struct kv_range range = { .key = SPAN(OPEN),
                              .range_end = kv_prefix_end(SPAN(OPEN), &n->turn),
                              .limit = LOOKOUT_OPEN_MAX };
    struct kv_range_result open;
    if (!r->cluster->quorum_confirmed || kv_range(n->machine.kv, &range, &n->turn, &open) != ERR_OK)
        return;
    size_t room = LOOKOUT_OPEN_MAX - open.n;
    for (size_t i = 0; i < open.n; i++)
        note_open(&x, r, open.items[i]);
    for (const struct doctor_finding *f = r->findings; f; f = f->next)
        if (f->severity != DOCTOR_ADVICE && !f->untold)
            note_finding(&x, r, f, &room);
    memcpy(w->changes, x.changes, x.n * sizeof(*x.changes));
    w->n_changes = x.n;
}

/* ---- when to look ---- */

bool lookout_is_active(const struct node *n)
{
    return !n->subsystems.loading && !n->state.stopping && replica_is_caught_up_leader(n) &&
           !node_is_copy(n) &&
           kv_has_keys(n->machine.kv, keys_prefix(KEYS_TARGET), keys_prefix_end(KEYS_TARGET));
}

bool lookout_tick(struct node *n, struct lookout *w)
{
    if (!lookout_is_active(n)) {
        w->n_changes = 0;
        return false;
    }
    /* Keys are shared between regions, and only one of them should tell. */
    if (replica_clock_is_trusted(n) && replica_is_in_config_home_region(n))
        scan_accounts(n, w);
    bool has_news =
        w->served != served_problems_hash(n) && loop_now_ms(n->loop) - w->checked_ms >= NEWS_MS;
    if (!has_news && !is_due(n, w->checked_ms, CHECKS_PER_DELAY))
        return false;
    w->served = served_problems_hash(n);
    w->checked_ms = loop_now_ms(n->loop);
    return true;
}

struct lookout *lookout_open(struct node *n)
{
    struct lookout *w = mem_zero(&n->alloc, sizeof(*w));
    buf_open(&w->cursor, &n->alloc);
    return w;
}

void lookout_close(struct node *n, struct lookout *w)
{
    buf_close(&w->cursor);
    mem_free(&n->alloc, w, sizeof(*w));
}
