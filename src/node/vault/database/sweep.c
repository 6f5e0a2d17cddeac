/* The leader's task that ends leases and drops their accounts (lease.h). */
#include "base/backoff.h"
#include "base/text.h"
#include "core/region/table/table.h"
#include "node/vault/database/database.h"

enum {
    SCAN_LEASES = 1000, /* per second, of live and of ended leases */
    DROPS_MAX = 2 * DATABASE_JOBS_RUNNING_MAX,
    DROPS_PER_DATABASE = 2, /* so that a database that hangs does not hold up the others */
    RETRY_FIRST_MS = 1000,
    RETRY_MAX_MS = 300000,
    FAILURES_REPORTED = 3,
};

/* One attempt to drop an account. It lasts until its result is committed. */
struct drop {
    struct waiter waiter; /* must be first, because it is cast to this struct */
    struct node *node;
    struct arena arena;
    const char *key; /* NULL if the slot is free */
    int64_t revision;
    json_t *lease;
};

struct vault_sweep {
    struct buf live_at, ended_at; /* the keys at which the scans resume */
    bool has_work;
    struct drop drops[DROPS_MAX];
};

/* ---- records ---- */

json_t *vault_lease_parse(const struct kv_version *v)
{
    char why[JSONR_WHY_MAX];
    json_t *record;
    return v && jsonr_read(kv_value(v), &record, why) == ERR_OK ? record : NULL;
}

struct span vault_lease_region(struct node *n)
{
    return n->machine.regions ? regions_local_name(n->machine.regions) : SPAN_NONE;
}

bool vault_lease_is_local(struct node *n, json_t *lease)
{
    struct span region = jsonr_get_text(lease, "region");
    return !region.len || !n->machine.regions || span_equal(region, vault_lease_region(n));
}

static bool owner_has_ended(struct node *n, json_t *lease)
{
    struct bearer_token t = { .user = jsonr_get_text(lease, "user") };
    struct span token = jsonr_get_text(lease, "token");
    struct buf b;
    if (token.len)
        return client_token_load_if_valid(n, token, &t) != ERR_OK;
    if (!vault_has_field(lease, "credential") || !auth_enabled(n->machine.auth))
        return false;
    if (!auth_who(n->machine.auth, t.user))
        return true;
    buf_open(&b, n->turn.alloc);
    bool decoded = base64_decode(jsonr_get_text(lease, "credential"), false, &b);
    struct span bytes = vault_move_buf_to_arena(&n->turn, &b);
    return !decoded || !bearer_origin_read(&bytes, &t.origin) ||
           bearer_has_ended(credential_expiry_ms(n, &t), loop_wall_ms(n->loop));
}

bool vault_lease_is_over(struct node *n, json_t *lease)
{
    return jsonr_get_integer(lease, "expires_ms") <= loop_wall_ms(n->loop) ||
           (vault_lease_is_local(n, lease) && owner_has_ended(n, lease));
}

const char *vault_lease_why_paused(struct node *n, json_t *lease)
{
    struct database_record d;
    return database_load(n, jsonr_get_text(lease, "database"), &d) ? database_why_inactive(n, &d)
                                                                   : NULL;
}

static void put_record(struct txn *t, const char *key, json_t *lease)
{
    struct buf b;
    buf_open(&b, t->arena->alloc);
    jsonr_write(lease ? lease : json_null(), &b);
    txn_put(t, span_text(key), &b);
}

void vault_lease_end(struct txn *t, const char *id, json_t *lease)
{
    txn_delete(t, span_text(arena_format(t->arena, LEASES_LIVE "%s", id)), SPAN_NONE);
    put_record(t, arena_format(t->arena, LEASES_ENDED "%s", id), lease);
}

static struct span account_key(json_t *lease, struct arena *arena)
{
    return database_account_key(jsonr_get_text(lease, "database"), jsonr_get_text(lease, "account"),
                                arena);
}

void vault_lease_claim_account(struct txn *t, const char *id, json_t *lease)
{
    struct buf b;
    buf_open(&b, t->arena->alloc);
    buf_format(&b, "the lease %s", id);
    txn_put(t, account_key(lease, t->arena), &b);
}

void vault_lease_delete(struct txn *t, const char *key, json_t *lease)
{
    txn_delete(t, span_text(key), SPAN_NONE);
    txn_delete(t, account_key(lease, t->arena), SPAN_NONE);
}

int64_t vault_leases_count(struct node *n, const char *prefix)
{
    return kv_count(n->machine.kv, span_text(prefix), kv_prefix_end(span_text(prefix), &n->turn));
}

/* Returns the leases below the prefix, from the key `at` on if that is not empty. */
static struct kv_page read_page(struct node *n, struct span prefix, struct span at)
{
    struct kv_page page;
    enum err e = kv_page(n->machine.kv, at.len ? at : prefix, kv_prefix_end(prefix, &n->turn),
                         kv_revision(n->machine.kv), SCAN_LEASES, &n->turn, &page);
    return e == ERR_OK ? page : (struct kv_page){ .over = true };
}

static void resume_at(struct buf *at, struct span key)
{
    buf_reset(at);
    buf_span(at, key);
}

/* ---- ending leases ---- */

static void end_expired_leases(struct node *n, struct buf *at)
{
    struct kv_page page = read_page(n, SPAN(LEASES_LIVE), buf_all(at));
    resume_at(at, page.over ? SPAN_NONE : page.next);
    for (size_t i = 0; i < page.n; i++) {
        struct span key = kv_key(page.items[i]);
        json_t *lease = vault_lease_parse(page.items[i]);
        struct span token = jsonr_get_text(lease, "token");
        struct txn t = { .arena = &n->turn };
        if (vault_lease_is_over(n, lease) && !vault_lease_why_paused(n, lease)) {
            /* A renewal of the lease or of its token may be about to commit. */
            txn_require_mod_revision(&t, key, page.items[i]->mod_revision);
            if (token.len && !n->machine.regions)
                txn_require_unchanged(&t, n->machine.kv, arena_copy(&n->turn, token));
            vault_lease_end(&t, arena_text(&n->turn, span_from(key, strlen(LEASES_LIVE))), lease);
        }
        json_decref(lease);
        if (t.n_ops && replica_propose_txn(n, &t) != ERR_OK) {
            resume_at(at, key);
            return;
        }
    }
}

/* ---- dropping accounts ---- */

static void free_drop(struct drop *d)
{
    json_decref(d->lease);
    arena_close(&d->arena);
    d->key = NULL;
}

static void on_result_committed(struct waiter *waiter, const struct reply *reply)
{
    struct drop *d = (struct drop *)waiter;
    d->node->state.vault->sweep->has_work |= reply->err == ERR_OK;
    free_drop(d);
}

/* error is NULL if the account is gone. */
static void finish_drop(struct drop *d, const char *error)
{
    static const struct waiter_ops ops = { .replied = on_result_committed };
    struct node *n = d->node;
    struct txn t = { .arena = &n->turn };
    int64_t failures = jsonr_get_integer(d->lease, "failures");
    txn_require_mod_revision(&t, span_text(d->key), d->revision);
    if (error) {
        n->metrics.vault_lease_drops_failed++;
        vault_set_string(d->lease, "error", error);
        vault_set_number(d->lease, "failures", failures + 1);
        vault_set_number(d->lease, "retry_ms",
                         loop_wall_ms(n->loop) +
                             backoff_nth_delay_ms(failures, RETRY_FIRST_MS, RETRY_MAX_MS));
        put_record(&t, d->key, d->lease);
    } else {
        vault_lease_delete(&t, d->key, d->lease);
    }
    d->waiter = (struct waiter){ .ops = &ops };
    if (replica_propose_txn(n, &t) == ERR_OK)
        replica_await_last_proposal(n, &d->waiter);
    else
        free_drop(d);
}

static void on_dropped(struct node *n, void *context, const struct database_result *result)
{
    (void)n;
    finish_drop(context, result->outcome == DATABASE_OK ? NULL : result->why);
}

/* The role's current statements come first, so that an operator can correct them. */
static void start_drop(struct drop *d)
{
    struct node *n = d->node;
    struct database_job job = { .action = DATABASE_DROP,
                                .account = jsonr_get_text(d->lease, "account") };
    struct database_record database;
    if (!database_load(n, jsonr_get_text(d->lease, "database"), &database)) {
        finish_drop(d, "its database connection no longer exists");
        return;
    }
    json_t *role =
        vault_lease_parse(kv_get(n->machine.kv, jsonr_get_text(d->lease, "role_key"), 0));
    bool current =
        vault_field_equals(role, "db_name", basename(arena_text(&n->turn, database.name)));
    json_t *statements = json_object_get(current ? role : d->lease, "revocation_statements");
    enum err e = vault_sql_start(n, &database, job, statements, on_dropped, d);
    json_decref(role);
    if (e != ERR_OK)
        finish_drop(d, err_text(e));
}

static struct drop *find_drop(struct vault_sweep *s, struct span key)
{
    for (struct drop *d = s->drops; d < s->drops + DROPS_MAX; d++)
        if (d->key ? span_is(key, d->key) : !key.len)
            return d;
    return NULL;
}

static bool is_database_busy(const struct vault_sweep *s, json_t *lease)
{
    int count = 0;
    for (const struct drop *d = s->drops; d < s->drops + DROPS_MAX; d++)
        count +=
            d->key && vault_field_equals(d->lease, "database", jsonr_get_string(lease, "database"));
    return count >= DROPS_PER_DATABASE;
}

/* Returns the part of a lease's key that all leases of its role share. */
static struct span role_folder(struct span key)
{
    while (key.data[key.len - 1] != '/')
        key.len--;
    return key;
}

/* The scan goes round, so that leases that keep failing do not starve the others. */
static void drop_ended_accounts(struct node *n, struct vault_sweep *s)
{
    int64_t now_ms = loop_wall_ms(n->loop);
    struct kv_page page = read_page(n, SPAN(LEASES_ENDED), buf_all(&s->ended_at));
    struct span busy = SPAN_NONE; /* a role whose other leases need not be parsed */
    s->has_work = page.over && s->ended_at.len;
    resume_at(&s->ended_at, page.over ? SPAN_NONE : page.next);
    for (size_t i = 0; i < page.n; i++) {
        struct span key = kv_key(page.items[i]);
        struct drop *d = find_drop(s, SPAN_NONE);
        if (!d) {
            s->has_work = false;
            resume_at(&s->ended_at, key);
            return;
        }
        if (busy.len && span_starts(key, busy))
            continue;
        json_t *lease = vault_lease_parse(page.items[i]);
        busy = is_database_busy(s, lease) ? role_folder(key) : SPAN_NONE;
        if (busy.len || find_drop(s, key) || jsonr_get_integer(lease, "hold_ms") > now_ms ||
            jsonr_get_integer(lease, "retry_ms") > now_ms || vault_lease_why_paused(n, lease)) {
            json_decref(lease);
            continue;
        }
        *d = (struct drop){ .node = n, .revision = page.items[i]->mod_revision, .lease = lease };
        arena_open_small(&d->arena, &n->alloc);
        d->key = arena_text(&d->arena, key);
        start_drop(d);
    }
}

/* ---- the subsystem's callbacks ---- */

static bool may_sweep(struct node *n)
{
    return replica_is_home_region_leader(n) && cluster_can_serve_reads(n) &&
           replica_clock_is_trusted(n);
}

void vault_leases_tick(struct node *n)
{
    struct vault_sweep *s = n->state.vault->sweep;
    s->has_work = true;
    if (may_sweep(n))
        end_expired_leases(n, &s->live_at);
}

bool vault_leases_step(struct node *n)
{
    struct vault_sweep *s = n->state.vault->sweep;
    bool had_work = s->has_work;
    s->has_work = false;
    if (had_work && may_sweep(n))
        drop_ended_accounts(n, s);
    return s->has_work;
}

void vault_leases_changed(struct node *n, struct span key)
{
    n->state.vault->sweep->has_work |= span_starts(key, SPAN(LEASES_ENDED));
}

void vault_leases_open(struct node *n)
{
    struct vault_sweep *s = n->state.vault->sweep = mem_zero(&n->alloc, sizeof(*s));
    buf_open(&s->live_at, &n->alloc);
    buf_open(&s->ended_at, &n->alloc);
}

void vault_leases_close(struct node *n)
{
    struct vault_sweep *s = n->state.vault->sweep;
    for (struct drop *d = s->drops; d < s->drops + DROPS_MAX; d++)
        if (d->key)
            free_drop(d);
    buf_close(&s->live_at);
    buf_close(&s->ended_at);
    mem_free(&n->alloc, s, sizeof(*s));
}

void vault_leases_measure(struct node *n, struct gauges *g)
{
    g->vault_leases = (double)vault_leases_count(n, LEASES_LIVE);
    g->vault_leases_ending = (double)vault_leases_count(n, LEASES_ENDED);
}

bool vault_find_failing_lease(struct node *n, struct arena *arena, struct vault_failing_lease *out)
{
    struct kv_page page = read_page(n, SPAN(LEASES_ENDED), SPAN_NONE);
    *out = (struct vault_failing_lease){ 0 };
    for (size_t i = 0; i < page.n && !out->id; i++) {
        json_t *lease = vault_lease_parse(page.items[i]);
        if (jsonr_get_integer(lease, "failures") >= FAILURES_REPORTED) {
            out->id = arena_text(arena, span_from(kv_key(page.items[i]), strlen(LEASES_ENDED)));
            out->account = arena_text(arena, jsonr_get_text(lease, "account"));
            out->error = arena_text(arena, jsonr_get_text(lease, "error"));
        }
        json_decref(lease);
    }
    return out->id;
}
