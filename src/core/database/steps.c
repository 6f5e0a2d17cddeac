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

static bool is_resuming(const struct rotation *r, const struct rotation_facts *f)
{
    return r->resumed_ms != f->resumed_ms;
}

/* A password is replaced in the record only when no job that sets it can still run. After a restore
 * the secret is withheld, so nothing waits; the next check finds what a late job has changed. */
static bool is_quiet(const struct rotation *r, const struct rotation_facts *f,
                     const struct rotation_memory *m)
{
    return f->now_ms >= m->quiet_ms || is_resuming(r, f);
}

/* After a restore, the database may have later passwords than the record, and instances may still
 * use them. This step releases the restored password if it still works. It becomes a new version,
 * so that instances are notified and earlier acknowledgements prove nothing. The other account is
 * changed only once all instances run that version, and then a rotation replaces the restored
 * password. */
static struct rotation_step resume(const struct rotation *r, const struct rotation_facts *f)
{
    bool waits = r->count && rotation_has_two_accounts(r);
    struct rotation_step s =
        enter(r, r->count ? ROTATION_PUBLISH : ROTATION_STORE, waits ? ROTATION_WAITING : r->phase);
    s.next.resumed_ms = f->resumed_ms;
    s.next.requested = s.next.phase != ROTATION_PREPARING;
    if (waits)
        s.next.published_ms = f->wall_ms;
    return s;
}

static struct rotation_step publish_new(const struct rotation *r, const struct rotation_facts *f,
                                        int slot)
{
    struct rotation_step s =
        enter(r, ROTATION_PUBLISH, rotation_has_two_accounts(r) ? ROTATION_WAITING : ROTATION_IDLE);
    s.next.active = slot;
    s.next.count++;
    s.next.published_ms = f->wall_ms;
    s.next.resumed_ms = f->resumed_ms;
    return s;
}

/* Gives the active account a new password, for when instances may be using the other account. Its
 * old password is then gone, so the new one is published without a login. */
static struct rotation_step
repair_in_place(const struct rotation *r, const struct rotation_facts *f, struct rotation_memory *m)
{
    if (m->repair == REPAIR_STORED)
        return job(m, ROTATION_SET, r->active, true);
    if (m->repair == REPAIR_SET) {
        struct rotation_step s = publish_new(r, f, r->active);
        s.next.confirmed = r->confirmed;
        s.next.requested = r->requested || r->phase == ROTATION_PREPARING;
        return s;
    }
    if (!is_quiet(r, f, m))
        return (struct rotation_step){ .action = ROTATION_NOTHING };
    m->repair = REPAIR_STORING;
    return (struct rotation_step){ ROTATION_CREATE, r->active, *r };
}

static struct rotation_step prepare(const struct rotation *r, const struct rotation_facts *f,
                                    struct rotation_memory *m)
{
    bool two = rotation_has_two_accounts(r);
    /* Once a single account has its new password, holding that back would help no client. */
    int needed = two || rotation_is_for_admin(r) ? 2 : 1;
    if (m->progress < needed)
        return job(m, m->progress ? ROTATION_LOGIN : ROTATION_SET, !r->active, false);
    if (two) {
        m->active_works = true;
        m->has_repaired = false;
    }
    return publish_new(r, f, !r->active);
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

/* Only `rotation confirm` ends sessions, so pools survive a schedule and Vault's rotate-role. It
 * also tries before the password is set, because a session can lock its own account. */
static struct rotation_step retire(const struct rotation *r, struct rotation_memory *m)
{
    struct span name_space, path;
    if (r->confirmed && rotation_get_secret(r, &name_space, &path) && !m->has_ended)
        return job(m, ROTATION_END_SESSIONS, !r->active, false);
    return m->progress ? enter(r, ROTATION_STORE, ROTATION_IDLE)
                       : job(m, ROTATION_SET, !r->active, false);
}

static struct rotation_step advance(const struct rotation *r, const struct rotation_facts *f,
                                    struct rotation_memory *m)
{
    bool quiet = is_quiet(r, f, m);
    bool due = r->requested || m->repair || (r->period_ms && has_passed(r, f, r->period_ms));
    bool unused = r->confirmed || (f->proven && has_passed(r, f, r->grace_ms));
    if (m->is_spent && (r->phase == ROTATION_PREPARING || r->phase == ROTATION_RETIRING))
        return (struct rotation_step){ quiet ? ROTATION_CREATE : ROTATION_NOTHING, !r->active, *r };
    if (r->phase == ROTATION_PREPARING)
        return prepare(r, f, m);
    if (r->phase == ROTATION_RETIRING)
        return retire(r, m);
    if (r->phase == ROTATION_WAITING && unused && quiet && m->active_works)
        return enter(r, ROTATION_CREATE, ROTATION_RETIRING);
    if (r->phase == ROTATION_IDLE && due && quiet)
        return enter(r, rotation_has_two_accounts(r) ? ROTATION_STORE : ROTATION_CREATE,
                     ROTATION_PREPARING);
    return (struct rotation_step){ .action = ROTATION_NOTHING };
}

/* Brings the memory up to date with the record. */
static void follow(const struct rotation *r, const struct rotation_facts *f,
                   struct rotation_memory *m)
{
    uint64_t idle = hash_bytes(r->passwords[!r->active], r->phase);
    uint64_t active = hash_bytes(r->passwords[r->active], (uint64_t)r->count);
    bool asked = r->phase == ROTATION_WAITING && (r->requested || r->confirmed) && !r->error.len;
    if (idle != m->idle_stamp) {
        bool is_new = m->is_spent;
        m->has_ended = false;
        /* A database with a password history would refuse the same password a second time. */
        m->progress = m->was_set_before =
            !is_new && r->phase == ROTATION_PREPARING && r->count && rotation_has_two_accounts(r);
        /* The original cluster may have published the next password of a backup. */
        m->is_spent = !is_new && is_resuming(r, f) && !rotation_is_for_admin(r);
    }
    /* An operator may be reacting to a leak, and may have changed the password already. Each
     * request clears the error, and allows one more repair. */
    if (asked && !m->was_asked && !m->repair) {
        m->verify_ms = 0;
        m->has_repaired = false;
    }
    if (active != m->active_stamp)
        m->repair = m->repair == REPAIR_STORING ? REPAIR_STORED : REPAIR_NONE;
    m->idle_stamp = idle;
    m->active_stamp = active;
    m->was_asked = asked;
    m->job = ROTATION_NOTHING;
    m->job_verifies = false;
}

static bool must_repair_in_place(const struct rotation *r, const struct rotation_facts *f,
                                 const struct rotation_memory *m)
{
    bool other_is_in_use =
        r->phase == ROTATION_WAITING || r->confirmed || is_resuming(r, f) || f->secret_differs;
    return m->repair > REPAIR_NEEDED ||
           (m->repair && rotation_has_two_accounts(r) && other_is_in_use);
}

struct rotation_step rotation_next_step(const struct rotation *r, const struct rotation_facts *f,
                                        struct rotation_memory *m)
{
    follow(r, f, m);
    /* A single account has no login to check while its password is being replaced. */
    bool has_login =
        r->count && !m->repair && (r->phase != ROTATION_PREPARING || rotation_has_two_accounts(r));
    /* A request clears the error, and so ends the wait. */
    if (r->error.len && f->now_ms < m->retry_ms)
        return (struct rotation_step){ .action = ROTATION_NOTHING };
    if (is_resuming(r, f) && (!r->count || (has_login && m->active_works)))
        return resume(r, f);
    if (must_repair_in_place(r, f, m))
        return repair_in_place(r, f, m);
    if (has_login && (is_resuming(r, f) || f->now_ms >= m->verify_ms))
        return job(m, ROTATION_LOGIN, r->active, true);
    return has_login && f->secret_differs ? publish_again(r, f, m) : advance(r, f, m);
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
    m->active_works = outcome == ROTATION_OK;
    /* If a new password was refused too, the account is locked or this member may not log in.
     * Further passwords would only disturb the applications. */
    if (outcome == ROTATION_LOGIN_REFUSED && !m->has_repaired) {
        m->repair = REPAIR_NEEDED;
        m->has_repaired = true;
        return false; /* only a failed repair is an error */
    }
    if (m->active_works) {
        m->has_repaired = false;
        m->verify_ms = now_ms < m->quiet_ms ? m->quiet_ms : now_ms + ROTATION_VERIFY_MS;
        m->backoff_ms = 0;
        return r->phase == ROTATION_IDLE || r->phase == ROTATION_WAITING;
    }
    /* Other steps get their turn first, because a rotation may replace a broken account. */
    back_off(m, now_ms);
    m->verify_ms = m->retry_ms + m->backoff_ms;
    return true;
}

static bool on_repaired(struct rotation_memory *m, enum rotation_outcome outcome, int64_t now_ms)
{
    if (outcome == ROTATION_OK) {
        m->repair = REPAIR_SET;
        return false;
    }
    if (outcome == ROTATION_FAILED)
        m->repair = REPAIR_NEEDED;
    return back_off(m, now_ms);
}

bool rotation_on_outcome(const struct rotation *r, struct rotation_memory *m,
                         enum rotation_outcome outcome, int64_t now_ms)
{
    bool sets = m->job == ROTATION_SET;
    if (sets && outcome == ROTATION_UNKNOWN)
        m->quiet_ms = now_ms + m->settle_ms;
    m->has_ended &= !sets;
    if (m->job == ROTATION_END_SESSIONS) {
        m->has_ended = outcome == ROTATION_OK || !m->progress; /* the first try may fail */
        return !m->has_ended && back_off(m, now_ms);
    }
    if (m->job_verifies)
        return sets ? on_repaired(m, outcome, now_ms) : on_verified(r, m, outcome, now_ms);
    /* The administrator's old password is refused if an earlier job has already replaced it. */
    if (outcome == ROTATION_OK ||
        (sets && outcome == ROTATION_LOGIN_REFUSED && rotation_is_for_admin(r))) {
        m->progress++;
        return false;
    }
    /* An administrator has changed the idle password since the retirement. */
    if (outcome == ROTATION_LOGIN_REFUSED && m->was_set_before) {
        m->is_spent = true;
        return false;
    }
    /* A job of unknown outcome may have put the password into the account's history. */
    m->is_spent |= sets && outcome == ROTATION_FAILED && !rotation_is_for_admin(r);
    if (outcome == ROTATION_LOGIN_REFUSED)
        m->progress = 0;
    return back_off(m, now_ms);
}
