/* The subsystem callbacks of the identity module. */
#include "core/txn/txn.h"
#include "node/identity/deleted_users.h"
#include "node/identity/issuer/issuer_int.h"
#include "node/identity/login_int.h"
#include "node/identity/oidc.h"
#include "node/identity/people/people.h"
#include "node/identity/revoke.h"

static bool open(struct node *n)
{
    char why[KEY_WHY_MAX];
    struct identity *i = n->state.identity = mem_zero(&n->alloc, sizeof(*i));
    buf_open(&i->revoked_swept, &n->alloc);
    buf_open(&i->clients_swept, &n->alloc);
    map_open(&i->withdrawn_keys, &n->alloc);
    map_open(&i->deleted_users, &n->alloc);
    if (login_open(n, why) && oidc_open(n, why))
        return true;
    slog(SLOG_ERROR, "authentication cannot be set up", "error=%s", slog_quote(why));
    return false;
}

/* True if the journal is certain to contain every auth change made within the last token TTL.
 *
 * Recent entries can be missing for two reasons:
 * - The journal drops entries when it is full.
 * - The journal drops entries that are JOURNAL_DAYS_MAX older than its newest entry. If a wrong
 *   clock dated that entry far in the future, even recent entries are dropped. */
static bool journal_covers_token_lifetime(const struct node *n)
{
    const struct journal *j = n->machine.journal;
    int64_t oldest_token_ms = loop_wall_ms(n->loop) - n->state.identity->logins.session_ms;
    for (size_t i = 0; i < journal_count(j); i++)
        if (journal_get_entry(j, i).at_ms - JOURNAL_DAYS_MAX * INT64_C(86400000) > oldest_token_ms)
            return false;
    return journal_count(j) < JOURNAL_LINES_MAX;
}

/* Returns an upper bound on the auth revision at which authentication was last disabled, or 0 if it
 * has not been disabled.
 *
 * The journal of auth changes does not store auth revisions. So this function starts at the current
 * revision, walks the journal backwards, and subtracts 1 for each change that is certain to have
 * raised the revision. Granting a role is not such a change, because the user may have had the role
 * already. That is why the result can be too high. */
static uint64_t find_disabled_revision(const struct node *n)
{
    uint64_t revision = auth_revision(n->machine.auth);
    for (size_t i = journal_count(n->machine.journal); i > 0 && revision; i--) {
        uint8_t what = journal_get_entry(n->machine.journal, i - 1).what;
        if (what == JOURNAL_AUTH_DISABLE)
            return revision;
        if (what >= JOURNAL_USER_ADD && what <= JOURNAL_ROLE_REVOKE && what != JOURNAL_USER_GRANT)
            revision--;
    }
    return journal_covers_token_lifetime(n) ? 0 : revision;
}

static bool begin(struct node *n)
{
    password_revisions_reset(&n->state.identity->logins.ages, auth_revision(n->machine.auth));
    n->state.identity->logins.disabled_revision = find_disabled_revision(n);
    deleted_users_load_from_journal(n);
    disabled_users_reload(n);
    issuers_reload(n);
    stored_logins_reload(n);
    replica_set_author_check(n, login_check_forwarded_author);
    return initial_root_load_password_file(n);
}

static void end(struct node *n)
{
    login_close(n);
    oidc_close(n);
}

static void close(struct node *n)
{
    struct identity *i = n->state.identity;
    buf_close(&i->revoked_swept);
    buf_close(&i->clients_swept);
    map_close(&i->withdrawn_keys);
    map_close(&i->deleted_users);
    mem_free(&n->alloc, i, sizeof(*i));
}

static void authorized(struct node *n, const struct reply *reply)
{
    deleted_users_on_user_deleted_or_added(n, reply);
    oidc_follow_groups(n);
    login_on_auth_applied(n, reply);
}

static void installed(struct node *n)
{
    deleted_users_load_from_journal(n);
    disabled_users_reload(n);
    login_clear_caches(n);
    n->state.identity->logins.disabled_revision = find_disabled_revision(n);
    issuers_reload(n);
    stored_logins_reload(n);
}

static void on_keys_changed(struct node *n, const struct machine_done *d)
{
    revocations_on_keys_changed(n, d->own, d->n_own);
    disabled_users_on_keys_changed(n, d->own, d->n_own);
    issuers_on_keys_changed(n, d->own, d->n_own);
    stored_logins_on_keys_changed(n, d->own, d->n_own);
    login_on_keys_changed(n, d->own, d->n_own);
}

static bool on_iteration(struct node *n)
{
    if (!n->state.identity->logins.caught_up_ms)
        login_update_last_caught_up_time(n);
    initial_root_user_setup_step(n);
    return login_resume_waiting_calls(n);
}

static void on_tick(struct node *n)
{
    n->state.identity->initial_root.paused = false;
    login_update_last_caught_up_time(n);
    login_tick(n);
    revocations_tick(n);
    oidc_expire_roles(n);
    client_tokens_delete_expired(n);
    stored_logins_delete_expired(n);
}

static void measure(struct node *n, struct gauges *g)
{
    const struct tokens *simple = &n->state.identity->logins.simple;
    g->revoked = (double)revocations_count(n);
    g->tokens = (double)simple->n;
    g->tokens_dropped = (double)simple->dropped;
}

const struct subsystem identity_subsystem = { .name = "identity",
                                              .open = open,
                                              .begin = begin,
                                              .end = end,
                                              .close = close,
                                              .check_settings = oidc_check_settings,
                                              .settings = oidc_on_settings_changed,
                                              .authorized = authorized,
                                              .changed = on_keys_changed,
                                              .ours_alone = true,
                                              .installed = installed,
                                              .iteration = on_iteration,
                                              .tick = on_tick,
                                              .migrate[FEATURE_0_5] = accounts_migrate,
                                              .frame = token_on_peer_usage_report,
                                              .measure = measure };

int64_t login_token_ttl_ms(const struct node *n)
{
    return n->state.identity->logins.ttl_ms;
}

int64_t login_lifetime_ms(const struct call *call)
{
    const struct logins *l = &call->node->state.identity->logins;
    const struct caller *c = &call->caller;
    if (!c->by_login)
        return c->wants_session ? l->session_ms : l->ttl_ms;
    /* Other systems can verify a signed token, and do not know when the issuer's session ends. */
    int64_t left_ms = c->session_ms - loop_wall_ms(call->node->loop);
    return !l->key || left_ms > l->session_ms ? l->session_ms
           : left_ms > l->ttl_ms              ? left_ms
                                              : l->ttl_ms;
}

int64_t login_session_record_end_ms(const struct node *n, int64_t ends_ms)
{
    return ends_ms + n->state.identity->logins.session_ms + OIDC_SKEW_S * 1000;
}

bool login_is_oidc_token(const struct node *n, struct span token)
{
    return oidc_token_looks_like_jwt(n, token);
}
