/* Runs rotations against a model database, with crashes, lost writes and late jobs. */
#include "base/prng.h"
#include "base/test.h"
#include "core/database/database.h"

enum { SETTLE_MS = 3000, GRACE_MS = 500, LATE_MAX = 64, PASSWORDS = 1 << 16, STEPS = 3000 };

struct world {
    struct prng prng;
    struct rotation r;
    struct rotation_memory m;
    struct rotation_facts f;
    uint32_t names[PASSWORDS], made; /* Password i is the bytes of names[i], which is i. */
    uint32_t database[2];            /* the password of each account */
    struct login {
        int account;
        uint32_t password;
    } published, in_use;
    struct late_job {
        int64_t at_ms;
        struct login set;
    } late[LATE_MAX];
    int faults;       /* percent of the steps */
    bool has_history; /* the database refuses a password that it has had */
    bool is_locked;   /* it refuses every login of the accounts */
    bool was_set[PASSWORDS], was_published[PASSWORDS];
    int failures, published_set_again;
    int endings; /* attempts to end the sessions of a retired account */
    bool may_not_end;
    bool session_holds_lock; /* on the idle account */
};

static struct world w;

static struct span make_password(void)
{
    w.made++;
    w.names[w.made] = w.made;
    return span_of(&w.names[w.made], sizeof(uint32_t));
}

static struct login login_of(const struct rotation *r, int slot)
{
    struct login l = { rotation_has_two_accounts(r) ? slot : 0, 0 };
    if (r->passwords[slot].len)
        memcpy(&l.password, r->passwords[slot].data, sizeof(l.password));
    return l;
}

static bool works(struct login l)
{
    return w.database[l.account] == l.password;
}

static bool chance(int percent)
{
    return prng_below(&w.prng, 100) < (uint64_t)percent;
}

static void begin(uint64_t seed, const char *name, bool two)
{
    w = (struct world){ .prng = { seed }, .f = { 1, 1, true, false, 0, false } };
    w.has_history = seed / 2 % 2;
    w.r = (struct rotation){ .name = span_text(name),
                             .accounts = { SPAN("a"), two ? SPAN("b") : SPAN("a") },
                             .period_ms = 1000,
                             .grace_ms = GRACE_MS,
                             .phase = ROTATION_PREPARING,
                             .active = 1 };
    w.r.passwords[0] = make_password();
    w.published = w.in_use = login_of(&w.r, 1);
    w.m = rotation_memory_make(w.f.now_ms, SETTLE_MS, false);
}

static void crash(void)
{
    w.m = rotation_memory_make(w.f.now_ms, SETTLE_MS, true);
}

static bool set(struct login l)
{
    if (w.has_history && w.was_set[l.password])
        return false;
    w.was_set[l.password] = true;
    w.database[l.account] = l.password;
    return true;
}

/* A job that fails may still take effect at any time within SETTLE_MS. */
static enum rotation_outcome run_job(const struct rotation_step *s, bool faulty)
{
    struct login l = login_of(&w.r, s->slot);
    bool sets = s->action == ROTATION_SET, admin = rotation_is_for_admin(&w.r);
    if (sets && admin && !works(w.published))
        return ROTATION_LOGIN_REFUSED;
    w.published_set_again += sets && w.was_published[l.password];
    for (int i = 0; faulty && sets && i < LATE_MAX; i++)
        if (!w.late[i].at_ms) {
            w.late[i] =
                (struct late_job){ w.f.now_ms + (int64_t)prng_below(&w.prng, SETTLE_MS), l };
            break;
        }
    if (faulty)
        return ROTATION_UNKNOWN;
    if (s->action == ROTATION_END_SESSIONS) {
        w.endings += works(l) && s->slot != w.r.active;
        w.session_holds_lock &= w.may_not_end;
        return w.may_not_end ? ROTATION_FAILED : ROTATION_OK;
    }
    if (sets && w.session_holds_lock)
        return ROTATION_UNKNOWN;
    if (sets)
        return set(l) ? ROTATION_OK : ROTATION_FAILED;
    return works(l) && !w.is_locked ? ROTATION_OK : ROTATION_LOGIN_REFUSED;
}

static void step(void)
{
    w.f.now_ms = w.f.wall_ms += 100;
    for (struct late_job *j = w.late; j < w.late + LATE_MAX; j++)
        if (j->at_ms && j->at_ms <= w.f.now_ms) {
            set(j->set);
            j->at_ms = 0;
        }
    if (chance(20))
        w.in_use = w.published;
    w.f.proven = w.in_use.password == w.published.password;
    w.f.secret_differs = w.published.password != login_of(&w.r, w.r.active).password;
    struct rotation_step s = rotation_next_step(&w.r, &w.f, &w.m);
    bool faulty = s.action != ROTATION_NOTHING && chance(w.faults), crashes = faulty && chance(50);
    if (s.action == ROTATION_SET || s.action == ROTATION_LOGIN ||
        s.action == ROTATION_END_SESSIONS) {
        enum rotation_outcome outcome = run_job(&s, faulty);
        w.failures += outcome != ROTATION_OK;
        if (rotation_on_outcome(&w.r, &w.m, outcome, w.f.now_ms))
            w.r.error = outcome == ROTATION_OK ? SPAN_NONE : SPAN("failed");
    } else if (s.action != ROTATION_NOTHING && (!faulty || chance(50))) {
        if (s.action == ROTATION_CREATE)
            s.next.passwords[s.slot] = make_password();
        if (s.action == ROTATION_PUBLISH)
            w.published = login_of(&s.next, s.next.active);
        w.was_published[w.published.password] = true;
        w.r = s.next;
    }
    if (crashes)
        crash();
}

TEST(rotation_keeps_the_passwords_in_use_through_any_crash)
{
    for (uint64_t seed = 1; seed <= 100; seed++) {
        begin(seed, "secret/n/p", true);
        w.faults = 30;
        for (int i = 0; i < STEPS; i++) {
            struct login old = login_of(&w.r, !w.r.active);
            bool in_grace = w.r.count && w.f.wall_ms + 100 - w.r.published_ms < GRACE_MS;
            step();
            EXPECT(works(w.published) && works(w.in_use) && (!in_grace || works(old)));
        }
        EXPECT(w.r.count > 10 && !w.published_set_again);
    }
}

TEST(rotation_retires_the_old_password_only_with_proof_or_confirmation)
{
    begin(1, "secret/n/p", true);
    while (w.r.phase != ROTATION_WAITING)
        step();
    w.f.proven = false;
    w.f.wall_ms += 1000000;
    w.r.requested = true;
    EXPECT(rotation_next_step(&w.r, &w.f, &w.m).action == ROTATION_LOGIN);
    EXPECT(rotation_on_outcome(&w.r, &w.m, ROTATION_OK, w.f.now_ms));
    EXPECT(rotation_next_step(&w.r, &w.f, &w.m).action == ROTATION_NOTHING);
    w.r.confirmed = true;
    while (w.r.phase != ROTATION_IDLE)
        step();
    EXPECT(!works((struct login){ 1, 0 }) && !w.r.confirmed);
}

static void run_until(enum rotation_phase phase)
{
    for (int i = 0; i < STEPS && w.r.phase != phase; i++)
        step();
}

TEST(rotation_ends_sessions_only_when_a_secret_is_confirmed)
{
    for (int i = 0; i < 4; i++) {
        bool confirmed = i & 1, has_secret = i & 2;
        begin(1, has_secret ? "secret/n/p" : "vault/d/r", true);
        run_until(ROTATION_WAITING);
        w.r.confirmed = confirmed;
        run_until(ROTATION_IDLE);
        EXPECT(w.r.phase == ROTATION_IDLE && w.endings == (confirmed && has_secret));
    }
}

TEST(rotation_does_not_publish_an_account_whose_sessions_it_could_not_end)
{
    begin(1, "secret/n/p", true);
    w.r.period_ms = 0;
    run_until(ROTATION_WAITING);
    w.r.confirmed = w.may_not_end = true;
    run_until(ROTATION_IDLE);
    EXPECT(w.r.phase == ROTATION_RETIRING && w.r.error.len && !works((struct login){ 1, 0 }));
    w.r.requested = true;
    run_until(ROTATION_WAITING);
    EXPECT(w.r.count == 1 && w.r.phase == ROTATION_RETIRING && w.r.error.len);
    /* The active account is still repaired. */
    w.database[0] = PASSWORDS;
    for (int i = 0; i < 2 * ROTATION_VERIFY_MS / 100; i++)
        step();
    EXPECT(w.r.count == 2 && !w.r.active && works(w.published) && w.r.confirmed);
    w.may_not_end = false;
    run_until(ROTATION_IDLE);
    EXPECT(w.r.phase == ROTATION_IDLE && !w.r.active);
}

TEST(rotation_ends_a_session_that_holds_up_a_confirmed_retirement)
{
    begin(1, "secret/n/p", true);
    run_until(ROTATION_WAITING);
    w.session_holds_lock = true;
    run_until(ROTATION_IDLE);
    EXPECT(w.r.phase == ROTATION_RETIRING && w.session_holds_lock);
    w.r.confirmed = true;
    run_until(ROTATION_IDLE);
    EXPECT(w.r.phase == ROTATION_IDLE && w.endings == 1);
}

TEST(rotation_of_one_account_always_has_the_password_in_its_record)
{
    for (uint64_t seed = 1; seed <= 200; seed++) {
        bool admin = seed % 2;
        begin(seed, admin ? "admin/d" : "vault/d/r", false);
        w.faults = 30;
        for (int i = 0; i < STEPS && !(admin && w.r.count); i++) {
            step();
            /* The manager can replace a password that a history has refused, except its own. */
            EXPECT(works(w.published) ||
                   (w.r.phase == ROTATION_PREPARING &&
                    (works(login_of(&w.r, !w.r.active)) || (w.has_history && !admin))));
        }
        EXPECT(w.r.count >= (admin ? 1 : 10));
    }
}

static void run(int steps)
{
    while (steps--)
        step();
}

TEST(rotation_never_fails_on_a_password_history)
{
    for (int two = 0; two <= 1; two++) {
        begin(2, "secret/n/p", two);
        run(STEPS);
        EXPECT(w.has_history && w.r.count > 10 && !w.failures);
    }
}

/* An administrator changes one or both passwords at any moment, or a restore brings back a record
 * whose passwords the database no longer has. */
TEST(rotation_replaces_a_changed_password_and_never_sets_it_again)
{
    for (uint64_t seed = 1; seed <= 400; seed++) {
        bool two = seed % 2, restored = seed / 4 % 2, both = seed / 8 % 2;
        begin(seed, "secret/n/p", two);
        run(20 + (int)prng_below(&w.prng, 50));
        struct login leaked = w.published;
        w.r.period_ms = 0;
        w.database[leaked.account] = w.database[both ? !leaked.account : leaked.account] =
            PASSWORDS;
        w.f.resumed_ms = restored;
        if (restored)
            crash();
        w.faults = seed / 16 % 2 * 30;
        for (int i = 0; i < 2 * ROTATION_VERIFY_MS / 100; i++) {
            struct login other = w.in_use;
            bool worked = two && other.account != leaked.account && works(other);
            step();
            EXPECT(!works(leaked) &&
                   (!worked || w.in_use.password != other.password || works(other)));
            /* A resumption does not wait for the late jobs of a crashed leader. */
            EXPECT(!w.r.resumed_ms || w.faults || works(w.published) ||
                   w.r.phase == ROTATION_PREPARING);
        }
        EXPECT(works(w.published) && w.r.phase == ROTATION_IDLE && !w.r.error.len);
        EXPECT(w.r.resumed_ms == restored && !w.published_set_again);
    }
}

TEST(rotation_replaces_the_password_of_a_locked_account_only_once)
{
    for (int two = 0; two <= 1; two++) {
        begin(1, "secret/n/p", two);
        w.r.period_ms = 0;
        w.r.grace_ms = INT64_MAX;
        run(10);
        w.is_locked = true;
        run(10 * ROTATION_VERIFY_MS / 100);
        EXPECT(w.r.count == 2 && w.r.error.len && works(w.published));
        w.is_locked = false;
        run(STEPS);
        EXPECT(w.r.count == 2 && !w.r.error.len);
    }
}

TEST(rotation_keeps_a_request_through_a_repair_and_repairs_once_for_each)
{
    begin(1, "secret/n/p", true);
    w.r.period_ms = 0;
    w.r.grace_ms = INT64_MAX;
    run(10);
    w.database[0] = PASSWORDS;
    w.r.requested = true;
    for (int i = 0; i < STEPS; i++) {
        step();
        EXPECT(w.r.requested && !w.r.error.len);
    }
    EXPECT(w.r.count == 2 && works(w.published));
    w.is_locked = true;
    for (int count = 3; count <= 4; count++) {
        w.r.error = SPAN_NONE;
        run(3 * STEPS);
        EXPECT(w.r.count == count && w.r.requested && w.r.error.len);
    }
    w.is_locked = false;
    w.r.confirmed = true;
    run(STEPS);
    EXPECT(w.r.count == 5 && w.r.active == 1 && !w.r.requested);
}

/* After two homes have written, the secret can be one rotation ahead of the record. */
TEST(rotation_keeps_a_password_that_only_the_secret_has)
{
    for (uint64_t seed = 1; seed <= 100; seed++) {
        begin(seed, "secret/n/p", true);
        while (w.r.phase != ROTATION_WAITING)
            step();
        struct rotation earlier = w.r;
        while (w.r.count < 2 || w.in_use.password != w.published.password)
            step();
        w.r = earlier;
        w.faults = 30;
        crash();
        for (int i = 0; i < STEPS; i++) {
            step();
            EXPECT(works(w.published) && works(w.in_use));
        }
        EXPECT(w.r.count > 10);
    }
}

static size_t count_awaited(struct buf *report, struct holders answers, int64_t published_ms,
                            bool forgetful, struct arena *arena)
{
    struct span previous = arena_copy(arena, buf_all(report));
    struct holders awaited = { 0 };
    buf_reset(report);
    rotation_report_write(published_ms, answers, previous, forgetful, arena, report);
    return rotation_report_read(buf_all(report), published_ms, arena, &awaited) ? awaited.n
                                                                                : SIZE_MAX;
}

TEST(rotation_report_follows_moved_instances_and_remembers_lost_ones)
{
    struct holder moved[] = { { SPAN("a"), SPAN("u"), HOLDER_GONE, 5 },
                              { SPAN("a"), SPAN("u"), HOLDER_RUNS, INT64_MAX },
                              { SPAN("a"), SPAN("u"), HOLDER_BEHIND, INT64_MAX } };
    struct holders none = { 0 };
    struct alloc heap;
    struct arena arena;
    struct buf report;
    alloc_heap(&heap);
    arena_open(&arena, &heap);
    buf_open(&report, &heap);
    EXPECT(count_awaited(&report, (struct holders){ moved, 3 }, 1, false, &arena) == 1);
    EXPECT(count_awaited(&report, (struct holders){ moved, 2 }, 1, false, &arena) == 0);
    EXPECT(!rotation_report_read(buf_all(&report), 2, &arena, &none));
    EXPECT(count_awaited(&report, none, 1, true, &arena) == 0);
    EXPECT(count_awaited(&report, none, 2, true, &arena) == 1);
    EXPECT(count_awaited(&report, none, 2, false, &arena) == 0);
    buf_close(&report);
    arena_close(&arena);
}
