/* Runs the steps of all rotations on the leader of the home region.
 *
 * A password is stored before it is set, so a new leader can finish any rotation. After a leader
 * change or an unanswered statement, the next password waits 30 seconds. The leader also logs in
 * with the published password every five minutes, and replaces it if it is refused. */
#include "base/map.h"
#include "base/format.h"
#include "base/vec.h"
#include "core/event/event.h"
#include "core/region/region.h"
#include "core/region/table/table.h"
#include "node/audit/audit.h"
#include "node/database/database_int.h"
#include "node/database/job.h"

enum {
    /* A leader that was paused for longer must confirm its leadership again before it acts. */
    BARRIER_FRESH_MS = 2000,
    WRITE_WAIT_MS = 2000, /* before a write that has not been applied is planned again */
    JOBS_PER_DATABASE = DATABASE_JOBS_EACH_MAX / 2, /* leaves room for the jobs of requests */
};

/* The leader's state for one rotation. */
struct task {
    int64_t id; /* the revision that created the record */
    struct rotation_memory memory;
    bool listed; /* the last pass has found the record */
    bool busy;   /* a job is running */
    bool has_result, has_new_error;
    enum database_outcome result;
    char error[DATABASE_WHY_MAX + 2 * DATABASE_ACCOUNT_MAX];
    char why[DATABASE_WHY_MAX];
    int slot;
    int64_t written_revision, written_ms; /* the record that the last write was planned from */
    int64_t agreed_revision; /* at which the secret was last found to have the active login */
    int64_t recorded_count;  /* of the last publication that was recorded as an event */
    uint64_t tenure;
};

struct rotations {
    struct map by_id;
    VEC(struct task *) tasks;
    size_t next;
    bool dirty; /* a pass is due */
    uint64_t barrier;
    int64_t barrier_ms;
    /* Counts the periods in which this member acts. Rotations that were created up to the revision
     * `since` may have jobs of another leader. */
    uint64_t tenure, term;
    int64_t since;
    bool acting;
    struct proofs *proofs;
};

static void wipe(struct span s)
{
    cipher_wipe((void *)(uintptr_t)s.data, s.len);
}

/* ---- jobs ---- */

static void on_job_done(struct node *n, void *context, const struct database_result *result)
{
    struct task *t = context;
    struct rotations *all = n->state.rotations;
    all->dirty = true;
    t->busy = false;
    t->has_result = t->tenure == all->tenure;
    t->result = result->outcome;
    snprintf(t->why, sizeof(t->why), "%s", result->why);
}

static void set_statements(struct node *n, struct span all, struct database_job *job)
{
    size_t count = 0;
    for (size_t i = 0; i < all.len; i++)
        count += !all.data[i];
    struct span *items = ARENA_ARRAY(&n->turn, struct span, count + 1);
    for (size_t i = 0; i < count; i++)
        items[i] = span_cut(&all, '\0');
    job->statements = items;
    job->n_statements = count;
}

static enum err start_job(struct node *n, struct task *t, const struct database_record *d,
                          const struct rotation *r, const struct rotation_step *s)
{
    struct database_job job = { .driver = d->driver, .url = d->url, .user = r->accounts[s->slot] };
    enum err e = database_decrypt(n, d->name, r->passwords[s->slot], &job.user_password);
    if (e == ERR_OK && s->action != ROTATION_LOGIN) {
        job.action = s->action == ROTATION_SET ? DATABASE_SET_PASSWORD : DATABASE_END_SESSIONS;
        job.account = job.user;
        job.password = job.user_password;
        job.user = d->user;
        set_statements(n, r->statements, &job);
        e = database_decrypt(n, d->name, d->password, &job.user_password);
    }
    if (e == ERR_OK) {
        t->busy = true;
        t->slot = s->slot;
        database_job_start(n, &job, on_job_done, t);
    }
    wipe(job.password);
    wipe(job.user_password);
    return e;
}

static void take_result(struct node *n, struct task *t, const struct rotation *r)
{
    static const enum rotation_outcome outcomes[] = { [DATABASE_OK] = ROTATION_OK,
                                                      [DATABASE_REFUSED] = ROTATION_FAILED,
                                                      [DATABASE_LOGIN_REFUSED] =
                                                          ROTATION_LOGIN_REFUSED,
                                                      [DATABASE_UNREACHABLE] = ROTATION_UNKNOWN };
    bool sets = t->memory.job == ROTATION_SET;
    t->has_result = false;
    t->has_new_error =
        rotation_on_outcome(r, &t->memory, outcomes[t->result], loop_now_ms(n->loop));
    if (!sets && t->memory.job_verifies && t->memory.repair)
        slog(SLOG_WARN, "the published password was refused, so a new one will replace it",
             "rotation=%s", slog_quote(arena_text(&n->turn, r->name)));
    t->error[0] = 0;
    if (!t->has_new_error || t->result == DATABASE_OK)
        return;
    n->metrics.rotation_failures++;
    snprintf(t->error, sizeof(t->error), "cannot %s %.*s: %s",
             sets                                     ? "set the password of"
             : t->memory.job == ROTATION_END_SESSIONS ? "end the sessions of"
                                                      : "log in as",
             SPAN_ARG(r->accounts[t->slot]), t->why);
}

/* ---- writes ---- */

static enum err plan_publication(struct node *n, struct txn *txn, const struct database_record *d,
                                 struct rotation *next)
{
    struct span name_space, path, password;
    enum err e = ERR_OK;
    if (rotation_is_for_admin(next)) {
        rotation_plan_delete(n, txn, next);
        return database_txn_put_login(n, txn, d, next->passwords[next->active]);
    }
    if (rotation_get_secret(next, &name_space, &path)) {
        e = database_decrypt(n, d->name, next->passwords[next->active], &password);
        if (e == ERR_OK)
            e = secrets_plan_login(n, txn, name_space, path, next->accounts[next->active], password,
                                   &next->version);
        wipe(password);
    }
    rotation_txn_put(n, txn, next);
    return e;
}

static enum err write_step(struct node *n, const struct database_record *d,
                           const struct rotation *r, struct rotation_step *s)
{
    static const char *const fields[] = { "state", "account" };
    struct txn txn = { .arena = &n->turn };
    struct rotation *next = &s->next;
    enum err e = ERR_OK;
    if (s->action == ROTATION_CREATE)
        e = database_encrypt_new_password(n, d->name, &next->passwords[s->slot]);
    if (s->action == ROTATION_PUBLISH)
        e = plan_publication(n, &txn, d, next);
    else
        rotation_txn_put(n, &txn, next);
    if (e != ERR_OK || (e = replica_propose_txn(n, &txn)) != ERR_OK)
        return e;
    if (next->count > r->count && !rotation_is_for_admin(r))
        replica_add_to_metric_on_commit(n, &n->metrics.rotations, 1);
    if (next->phase == r->phase && s->action != ROTATION_PUBLISH)
        return ERR_OK;
    struct request request = txn_to_request(&txn, true);
    struct span values[] = { span_text(rotation_phase_name(next->phase)),
                             next->accounts[next->active] };
    audit_log_internal_write_with_fields(n, &request, "rotation", fields, values, 2);
    return ERR_OK;
}

/* ---- one rotation ---- */

/* No login could repair an administrative password that a failover has lost. So it is set only once
 * all regions have stored it. */
static bool may_be_lost(struct node *n, const struct kv_version *v)
{
    const struct machine *m = &n->machine;
    struct region_key_metadata e = region_get_key_replication_metadata(m->region, kv_key(v));
    uint32_t group = region_get_key_placement(m->regions, kv_key(v)).group;
    return e.number && e.number > version_vector_get(
                                      region_get_stable_version_vector(m->region, group), e.origin);
}

static bool secret_differs(struct node *n, struct task *t, const struct rotation *r,
                           int64_t record_revision)
{
    struct span name_space, path, password;
    if (!r->count || !rotation_get_secret(r, &name_space, &path))
        return false;
    const struct kv_version *v = secrets_store_get(n, secret_store_key(name_space, path, &n->turn));
    if (v && v->mod_revision <= t->agreed_revision && record_revision <= t->agreed_revision)
        return false;
    bool agrees = database_decrypt(n, r->database, r->passwords[r->active], &password) == ERR_OK &&
                  secrets_has_login(n, name_space, path, r->accounts[r->active], password);
    wipe(password);
    t->agreed_revision = agrees ? kv_revision(n->machine.kv) : 0;
    return !agrees;
}

static struct rotation_step choose_step(struct node *n, struct task *t,
                                        const struct database_record *d, const struct rotation *r,
                                        int64_t record_revision)
{
    struct rotation_facts f = { .now_ms = loop_now_ms(n->loop),
                                .wall_ms = loop_wall_ms(n->loop),
                                .clock_is_trusted = replica_clock_is_trusted(n),
                                .proven = !rotation_list_holders(n, r).n,
                                .resumed_ms = d->resumed_ms,
                                .secret_differs = secret_differs(n, t, r, record_revision) };
    if (t->has_result)
        take_result(n, t, r);
    t->has_new_error = t->has_new_error && !span_is(r->error, t->error);
    if (!t->has_new_error)
        return rotation_next_step(r, &f, &t->memory);
    struct rotation_step s = { .action = ROTATION_STORE, .next = *r };
    s.next.error = span_text(t->error);
    return s;
}

/* An event's record is local, so it cannot be a part of the publication, which regions share. */
static void record_publication(struct node *n, struct task *t, const struct rotation *r)
{
    enum { NEWS_MS = 10 * 60 * 1000 }; /* An older one is from before an upgrade or a failover. */
    struct event e = { .kind = EVENT_ROTATION_DONE };
    struct txn txn = { .arena = &n->turn };
    if (r->count == t->recorded_count || !rotation_get_secret(r, &e.project, &e.object) ||
        r->published_ms < loop_wall_ms(n->loop) - NEWS_MS)
        return;
    struct span name =
        arena_format_span(&n->turn, "%lld-%lld", (long long)t->id, (long long)r->count);
    e.details = arena_format_span(&n->turn, "version %lld", (long long)r->version);
    if (!event_record(&txn, n->machine.kv, &e, name) || replica_propose_txn(n, &txn) == ERR_OK)
        t->recorded_count = r->count;
}

static void run_task(struct node *n, struct task *t, const struct kv_version *v)
{
    struct rotation r;
    struct database_record d;
    int64_t now_ms = loop_now_ms(n->loop);
    if (t->busy ||
        (t->written_revision == v->mod_revision && now_ms - t->written_ms < WRITE_WAIT_MS) ||
        !rotation_read(kv_value(v), &r) || !database_load(n, r.database, &d) ||
        database_why_inactive(n, &d) || (rotation_is_for_admin(&r) && may_be_lost(n, v)))
        return;
    record_publication(n, t, &r);
    struct rotation_step s = choose_step(n, t, &d, &r, v->mod_revision);
    enum err e = ERR_OK;
    if (s.action == ROTATION_SET || s.action == ROTATION_LOGIN ||
        s.action == ROTATION_END_SESSIONS) {
        if (database_job_count(n, d.url, on_job_done) < JOBS_PER_DATABASE)
            e = start_job(n, t, &d, &r, &s);
    } else if (s.action != ROTATION_NOTHING) {
        t->written_revision = v->mod_revision;
        t->written_ms = now_ms;
        e = write_step(n, &d, &r, &s);
    }
    if (e == ERR_OK || t->has_new_error)
        return;
    n->metrics.rotation_failures++;
    t->has_new_error = rotation_on_outcome(&r, &t->memory, ROTATION_FAILED, now_ms);
    snprintf(t->error, sizeof(t->error), "cannot %s the password: %s",
             s.action == ROTATION_PUBLISH ? "publish" : "read or store", err_text(e));
}

/* ---- all rotations ---- */

static struct task *task_of(struct node *n, const struct kv_version *v)
{
    struct rotations *all = n->state.rotations;
    int64_t id = kv_create_revision(v);
    struct task *t = map_get(&all->by_id, (uint64_t)id);
    if (!t) {
        t = mem_zero(&n->alloc, sizeof(*t));
        map_set(&all->by_id, (uint64_t)id, t);
        VEC_PUSH(&all->tasks, &n->alloc, t);
    }
    if (t->tenure != all->tenure && !t->busy)
        *t = (struct task){ .id = id,
                            .tenure = all->tenure,
                            .memory = rotation_memory_make(
                                loop_now_ms(n->loop), DATABASE_JOB_SETTLE_MS, id <= all->since) };
    t->listed = true;
    return t;
}

static void drop_unlisted_tasks(struct node *n)
{
    struct rotations *all = n->state.rotations;
    size_t kept = 0;
    for (size_t i = 0; i < all->tasks.n; i++) {
        struct task *t = all->tasks.items[i];
        if (t->listed || t->busy) {
            t->listed = false;
            all->tasks.items[kept++] = t;
        } else {
            map_remove(&all->by_id, (uint64_t)t->id);
            mem_free(&n->alloc, t, sizeof(*t));
        }
    }
    all->tasks.n = kept;
}

/* Each pass starts at another record, so that the rotations of a database take turns. */
static void run_pass(struct node *n)
{
    struct kv_range_result found = database_list_keys(n, SPAN(DATABASE_ROTATIONS));
    size_t first = n->state.rotations->next++;
    for (size_t i = 0; i < found.n; i++) {
        const struct kv_version *v = found.items[(first + i) % found.n];
        run_task(n, task_of(n, v), v);
    }
    drop_unlisted_tasks(n);
}

/* Every pass follows a read barrier, so a deposed leader starts no job. */
static bool on_iteration(struct node *n)
{
    struct rotations *all = n->state.rotations;
    bool acting = replica_is_home_region_leader(n) && replica_is_caught_up_leader(n);
    if (acting && (!all->acting || all->term != n->header.term)) {
        all->tenure++;
        all->term = n->header.term;
        all->since = kv_revision(n->machine.kv);
        all->barrier = 0;
    }
    all->acting = acting;
    if (acting && all->barrier && read_barrier_has_passed(n, all->barrier)) {
        all->barrier = 0;
        if (loop_now_ms(n->loop) - all->barrier_ms > BARRIER_FRESH_MS)
            all->dirty = true;
        else
            run_pass(n);
        return true;
    }
    if (!acting || all->barrier || !all->dirty)
        return false;
    all->dirty = false;
    if (!all->tasks.n && !database_list_keys(n, SPAN(DATABASE_ROTATIONS)).n)
        return false;
    all->barrier = read_barrier_begin(n);
    all->barrier_ms = loop_now_ms(n->loop);
    return true;
}

static void on_keys_changed(struct node *n, const struct machine_done *d)
{
    for (size_t i = 0; i < d->n_changes; i++) {
        struct span key = kv_key(d->changes[i].now);
        n->state.rotations->dirty |=
            span_starts(key, SPAN(DATABASE_ROTATIONS)) || span_starts(key, SPAN(ROTATION_REPORTS));
    }
}

static void on_tick(struct node *n)
{
    n->state.rotations->dirty = true;
    proofs_tick(n, n->state.rotations->proofs);
}

static bool on_frame(struct node *n, uint64_t from, const struct peer_frame *f)
{
    return proofs_handle_frame(n, n->state.rotations->proofs, from, f);
}

static bool on_open(struct node *n)
{
    struct rotations *all = n->state.rotations = mem_zero(&n->alloc, sizeof(*all));
    map_open(&all->by_id, &n->alloc);
    all->proofs = proofs_open(n);
    return true;
}

static void on_close(struct node *n)
{
    struct rotations *all = n->state.rotations;
    if (!all)
        return;
    for (size_t i = 0; i < all->tasks.n; i++)
        mem_free(&n->alloc, all->tasks.items[i], sizeof(struct task));
    VEC_CLOSE(&all->tasks, &n->alloc);
    map_close(&all->by_id);
    proofs_close(n, all->proofs);
    mem_free(&n->alloc, all, sizeof(*all));
    n->state.rotations = NULL;
}

const struct subsystem rotations_subsystem = { .name = "rotations",
                                               .open = on_open,
                                               .close = on_close,
                                               .changed = on_keys_changed,
                                               .ours_alone = true,
                                               .iteration = on_iteration,
                                               .tick = on_tick,
                                               .frame = on_frame,
                                               .series = rotations_write_series };
