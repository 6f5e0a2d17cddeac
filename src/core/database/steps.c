/* Decides on the next step of a rotation. */
#include "core/database/database.h"
#include "base/hash.h"

enum { RETRY_MIN_MS = 500 };

struct rotation_memory rotation_memory_make(int64_t now_ms, int64_t settle_ms, bool inherited)
{
    return (struct rotation_memory){ .settle_ms = settle_ms,
                                     .quiet_ms = inherited ? now_ms + settle_ms : 0 };
}

static struct rotation_step job(struct rotation_memory *m, enum rotation_action action, int slot,
                                bool verifies)
{
    m->job = action;
    m->job_verifies = verifies;
    return (struct rotation_step){ .action = action, .slot = slot };
}

static struct rotation_step enter(const struct rotation *r, enum rotation_action action,
                                  enum rotation_phase phase)
{
    struct rotation_step s = { action, !r->active, *r };
    s.next.phase = phase;
    s.next.error = SPAN_NONE;
    s.next.confirmed = r->confirmed && phase == ROTATION_RETIRING;
    s.next.requested = r->requested && phase != ROTATION_PREPARING;
    return s;
}

/* After a restore, the database has later passwords than the record, and instances may still use
 * them. The check of the active password sets it again, and only then does this step release it.
 * It becomes a new version, so that instances are notified and earlier acknowledgements prove
 * nothing. The other account is changed only once all instances run that version, and then a
 * rotation replaces the restored password. */
static struct rotation_step resume(const struct rotation *r, const struct rotation_facts *f,
                                   bool has_login)
{
    bool waits = r->count && rotation_has_two_accounts(r);
    struct rotation_step s = enter(r, has_login ? ROTATION_PUBLISH : ROTATION_STORE,
                                   waits ? ROTATION_WAITING : r->phase);
    s.next.resumed_ms = f->resumed_ms;
    s.next.requested = s.next.phase != ROTATION_PREPARING;
    if (waits)
        s.next.published_ms = f->wall_ms;
    return s;
}

static struct rotation_step prepare(const struct rotation *r, const struct rotation_facts *f,
                                    struct rotation_memory *m)
{
    bool two = rotation_has_two_accounts(r);
    /* Once a single account has its new password, holding that back would help no client. */
    int needed = two || rotation_is_for_admin(r) ? 2 : 1;
    if (m->progress < needed)
        return job(m, m->progress ? ROTATION_LOGIN : ROTATION_SET, !r->active, false);
    struct rotation_step s = enter(r, ROTATION_PUBLISH, two ? ROTATION_WAITING : ROTATION_IDLE);
    s.next.active = !r->active;
    s.next.count++;
    s.next.published_ms = f->wall_ms;
    return s;
}

/* Instances may be using the other account, so its password stays until they have moved. */
static struct rotation_step publish_again(const struct rotation *r, const struct rotation_facts *f,
                                          struct rotation_memory *m)
{
    if (!m->active_works)
        return (struct rotation_step){ .action = ROTATION_NOTHING };
    struct rotation_step s =
        enter(r, ROTATION_PUBLISH, rotation_has_two_accounts(r) ? ROTATION_WAITING : ROTATION_IDLE);
    s.next.requested = r->requested || r->phase == ROTATION_PREPARING;
    s.next.published_ms = f->wall_ms;
    m->verify_ms = 0;
    return s;
}

static bool has_passed(const struct rotation *r, const struct rotation_facts *f, int64_t ms)
{
    return f->clock_is_trusted && f->wall_ms - r->published_ms >= ms;
}

/* Only `rotation confirm` ends sessions, so pools survive a schedule and Vault's rotate-role. A
 * manager that may not end them does not hold up the next password. */
static struct rotation_step finish_retirement(const struct rotation *r, struct rotation_memory *m,
                                              bool due)
{
    struct span name_space, path;
    if (r->confirmed && rotation_get_secret(r, &name_space, &path) &&
        m->sessions != SESSIONS_ENDED && !(due && m->sessions == SESSIONS_REFUSED))
        return job(m, ROTATION_END_SESSIONS, !r->active, false);
    return enter(r, ROTATION_STORE, ROTATION_IDLE);
}

static struct rotation_step advance(const struct rotation *r, const struct rotation_facts *f,
                                    struct rotation_memory *m)
{
    /* A password is replaced in the record only when no job that sets it can still run. */
    bool quiet = f->now_ms >= m->quiet_ms;
    bool due = r->requested || (r->period_ms && has_passed(r, f, r->period_ms));
    bool unused = r->confirmed || (f->proven && has_passed(r, f, r->grace_ms));
    if (r->phase == ROTATION_PREPARING)
        return prepare(r, f, m);
    if (r->phase == ROTATION_RETIRING)
        return m->progress ? finish_retirement(r, m, due) : job(m, ROTATION_SET, !r->active, false);
    if (r->phase == ROTATION_WAITING && unused && quiet && m->active_works)
        return enter(r, ROTATION_CREATE, ROTATION_RETIRING);
    if (r->phase == ROTATION_IDLE && due && quiet)
        return enter(r, rotation_has_two_accounts(r) ? ROTATION_STORE : ROTATION_CREATE,
                     ROTATION_PREPARING);
    return (struct rotation_step){ .action = ROTATION_NOTHING };
}

struct rotation_step rotation_next_step(const struct rotation *r, const struct rotation_facts *f,
                                        struct rotation_memory *m)
{
    uint64_t stamp = hash_bytes(r->passwords[!r->active], r->phase);
    /* A single account has no login to check while its password is being replaced. */
    bool has_login = r->count && (r->phase != ROTATION_PREPARING || rotation_has_two_accounts(r));
    bool resuming = r->resumed_ms != f->resumed_ms;
    m->job = ROTATION_NOTHING;
    m->job_verifies = false;
    if (stamp != m->stamp) {
        m->stamp = stamp;
        m->sessions = SESSIONS_OPEN;
        m->progress = m->repair = 0;
    }
    /* A request clears the error, and so ends the wait. */
    if (r->error.len && f->now_ms < m->retry_ms)
        return (struct rotation_step){ .action = ROTATION_NOTHING };
    if (resuming && (!has_login || m->active_works))
        return resume(r, f, has_login);
    if (resuming || (has_login && f->now_ms >= m->verify_ms))
        return job(m, m->repair == 1 ? ROTATION_SET : ROTATION_LOGIN, r->active, true);
    if (has_login && f->secret_differs)
        return publish_again(r, f, m);
    struct rotation_step s = advance(r, f, m);
    if (s.action == ROTATION_PUBLISH && rotation_has_two_accounts(r))
        m->active_works = true;
    return s;
}

static bool back_off(struct rotation_memory *m, int64_t now_ms)
{
    m->backoff_ms = m->backoff_ms ? 2 * m->backoff_ms : RETRY_MIN_MS;
    if (m->backoff_ms > ROTATION_RETRY_MAX_MS)
        m->backoff_ms = ROTATION_RETRY_MAX_MS;
    m->retry_ms = now_ms + m->backoff_ms;
    return true;
}

static bool on_verified(const struct rotation *r, struct rotation_memory *m,
                        enum rotation_outcome outcome, int64_t now_ms)
{
    bool login = m->job == ROTATION_LOGIN;
    m->active_works = login && outcome == ROTATION_OK;
    if (login ? outcome == ROTATION_LOGIN_REFUSED && !m->repair : outcome == ROTATION_OK) {
        m->repair++;
        return false;
    }
    m->repair = 0;
    if (m->active_works) {
        m->verify_ms = now_ms < m->quiet_ms ? m->quiet_ms : now_ms + ROTATION_VERIFY_MS;
        m->backoff_ms = 0;
        return r->phase == ROTATION_IDLE || r->phase == ROTATION_WAITING;
    }
    /* Other steps get their turn first, because a rotation may replace a broken account. */
    back_off(m, now_ms);
    m->verify_ms = m->retry_ms + m->backoff_ms;
    return true;
}

static bool on_sessions_ended(struct rotation_memory *m, enum rotation_outcome outcome,
                              int64_t now_ms)
{
    m->sessions = outcome == ROTATION_OK       ? SESSIONS_ENDED
                  : outcome == ROTATION_FAILED ? SESSIONS_REFUSED
                                               : SESSIONS_OPEN;
    return outcome != ROTATION_OK && back_off(m, now_ms);
}

bool rotation_on_outcome(const struct rotation *r, struct rotation_memory *m,
                         enum rotation_outcome outcome, int64_t now_ms)
{
    bool sets = m->job == ROTATION_SET;
    if (sets && outcome == ROTATION_UNKNOWN)
        m->quiet_ms = now_ms + m->settle_ms;
    if (m->job == ROTATION_END_SESSIONS)
        return on_sessions_ended(m, outcome, now_ms);
    if (m->job_verifies)
        return on_verified(r, m, outcome, now_ms);
    /* The administrator's old password is refused if an earlier job has already replaced it. */
    if (outcome == ROTATION_OK ||
        (sets && outcome == ROTATION_LOGIN_REFUSED && rotation_is_for_admin(r))) {
        m->progress++;
        return false;
    }
    m->progress = 0;
    return back_off(m, now_ms);
}
