/* Dynamic accounts: their roles, their creation and the renewal of their leases (lease.h).
 *
 * If the database is down, an ended lease remains until the leader has checked that no account was
 * created. A lease ends with its token, even a batch token whose TTL is below lease_duration. */
#include <ctype.h>
#include "base/text.h"
#include "node/vault/database/database.h"

enum {
    START_MS_MAX = 5000, /* from the planning of a lease's record to the start of its job */
    /* An account's own expiration is this much later than its lease's, as in Vault. */
    EXPIRATION_SLACK_MS = 5000,
    /* If a role has this many ended leases, its database is probably down. */
    BACKLOG_LEASES = 16,
    MYSQL_ACCOUNT_MAX = 32,
};

bool vault_handle_db_role_request(struct vault_work *w)
{
    static const char *const lists[] = { "creation_statements", "renew_statements",
                                         "revocation_statements" };
    json_t *role = vault_handle_record_crud(
        w, "db_name:s default_ttl:d max_ttl:d credential_type:s=password creation_statements:l "
           "renew_statements:l revocation_statements:l rollback_statements:l");
    if (!role)
        return false;
    for (size_t i = 0; i < sizeof(lists) / sizeof(*lists); i++)
        if (!vault_sql_read_statements(w, lists[i], role))
            return false;
    if (!jsonr_get_text(role, "db_name").len)
        return VAULT_BAD(w, "database name is required");
    if (vault_store_get(
            w, vault_database_record_key(w, &w->mount, VAULT_DB_STATIC_ROLE, w->names.name)))
        return VAULT_BAD(w, "Role and Static Role names must be unique");
    return vault_save_record(w, w->key, role);
}

void vault_audit_credentials(struct vault_work *w, struct span account, enum err e)
{
    static const char *const names[] = { "path", "account" };
    const struct span values[] = { span_text(w->request.path), account };
    audit_event(w->call, "database_read", names, values, account.len ? 2 : 1, e);
}

/* ---- time to live ---- */

struct grant {
    int64_t wanted_s, max_s, ttl_s, expires_ms;
};

static struct grant grant_ttl(struct vault_work *w, const struct vault_mount *m, json_t *role,
                              int64_t wanted_s, int64_t issued_ms)
{
    int64_t now_ms = vault_now_ms(w), default_s = jsonr_get_integer(role, "default_ttl");
    struct grant g = { .wanted_s = wanted_s    ? wanted_s
                                   : default_s ? default_s
                                               : vault_mount_ttl_s(m, false),
                       .max_s = bearer_sooner(jsonr_get_integer(role, "max_ttl"),
                                              vault_mount_ttl_s(m, true)) };
    g.expires_ms = bearer_sooner(now_ms + g.wanted_s * 1000, issued_ms + g.max_s * 1000);
    g.ttl_s = (g.expires_ms - now_ms + 500) / 1000;
    return g;
}

static void respond_lease(struct vault_work *w, const char *id, const struct grant *g)
{
    w->out.lease_id = id;
    w->out.lease_s = g->ttl_s;
    if (g->ttl_s < g->wanted_s)
        vault_warn(w, VAULT_TEXT(w,
                                 "TTL of \"%s\" exceeded the effective max_ttl of \"%s\"; TTL "
                                 "value is capped accordingly",
                                 vault_format_duration(g->wanted_s, true, w->arena),
                                 vault_format_duration(g->ttl_s, true, w->arena)));
}

/* ---- creation ---- */

struct creation {
    struct vault_sql sql; /* must be first, because it is cast to this struct */
    struct vault_sql probe;
    bool recorded;
    const char *id;
    struct span record, password;
    int64_t planned_ms; /* monotonic */
    struct grant grant;
};

static const char *random_letters(struct vault_work *w, size_t n)
{
    static const char alphabet[] = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789";
    struct span random = vault_random_bytes(w, n);
    char *text = arena_zero(w->arena, n + 1);
    for (size_t i = 0; i < n; i++)
        text[i] = alphabet[random.data[i] % (sizeof(alphabet) - 1)];
    return text;
}

/* Has Vault's form. A display name is chosen by the client, and templates put the account's name
 * into SQL, so only letters, digits, hyphens and underscores are kept. */
static const char *make_account_name(struct vault_work *w, const struct database_record *d)
{
    char *name =
        VAULT_TEXT(w, "v-%.8s-%.8s-%s-%lld", arena_text(w->arena, w->caller.token.display),
                   w->names.name, random_letters(w, 20), (long long)(vault_now_ms(w) / 1000));
    for (char *c = name; *c; c++)
        if (!isalnum((unsigned char)*c) && *c != '-')
            *c = '_';
    if (span_is(d->driver, "mysql"))
        name[MYSQL_ACCOUNT_MAX] = '\0';
    return name;
}

static void set_owner(struct vault_work *w, json_t *lease)
{
    struct buf b;
    json_object_set_new(lease, "region", vault_json_string_from_span(vault_lease_region(w->node)));
    json_object_set_new(lease, "user", vault_json_string_from_span(w->caller.token.user));
    if (w->caller.key.len)
        vault_set_string(lease, "token", arena_text(w->arena, w->caller.key));
    if (w->caller.key.len || !auth_enabled(w->node->machine.auth))
        return;
    buf_open(&b, w->arena->alloc);
    bearer_origin_write(&w->caller.token.origin, &b);
    vault_set_string(lease, "credential",
                     vault_encode_base64(w, vault_move_buf_to_arena(w->arena, &b), false));
}

static bool record_lease(struct vault_work *w, struct creation *c, const struct database_record *d,
                         json_t *role, const char *role_key)
{
    struct node *n = w->node;
    json_t *lease = vault_copy_json(w, NULL);
    int64_t now_ms = vault_now_ms(w), hold_ms = now_ms + START_MS_MAX + DATABASE_JOB_SETTLE_MS;
    if (vault_leases_count(n, LEASES) >= n->params.vault_leases_max) {
        n->metrics.vault_leases_full++;
        return VAULT_FAIL(w, 503,
                          "there are already %lld leases; revoke some, shorten their TTLs or raise "
                          "--vault-leases-max",
                          (long long)n->params.vault_leases_max);
    }
    c->id = VAULT_TEXT(w, "%s/creds/%s/%s", w->mount.path, w->names.name, random_letters(w, 24));
    c->planned_ms = loop_now_ms(n->loop);
    c->grant = grant_ttl(w, &w->mount, role, 0, now_ms);
    vault_set_string(lease, "database", arena_text(w->arena, d->name));
    vault_set_string(lease, "role_key", role_key);
    vault_set_string(lease, "account", make_account_name(w, d));
    json_object_set(lease, "revocation_statements", json_object_get(role, "revocation_statements"));
    vault_set_number(lease, "issued_ms", now_ms);
    vault_set_number(lease, "expires_ms", hold_ms);
    vault_set_number(lease, "hold_ms", hold_ms);
    set_owner(w, lease);
    if (vault_lease_is_over(n, lease))
        return VAULT_BAD(w, "no account was created, because this request has used up its token, "
                            "and a lease ends with its token");
    c->record = vault_encode_json(w, lease);
    txn_require_unchanged(w->txn, n->machine.kv, database_record_key(d->name, w->arena));
    vault_txn_require_mount_enabled(w, &w->mount);
    vault_txn_put(w, VAULT_TEXT(w, LEASES_LIVE "%s", c->id), c->record);
    vault_lease_claim_account(w->txn, c->id, lease);
    return vault_write_and_rerun(w, &c->recorded);
}

/* Hands the account to the leader for dropping. The write has no compare, so it also restores a
 * record that was deleted while a late creation was still under way. If it is lost, the lease ends
 * at "hold_ms". */
static void abandon_creation(struct vault_sql *sql)
{
    const struct creation *c = (const struct creation *)sql;
    struct node *n = sql->work->node;
    struct txn t = { .arena = &n->turn };
    char why[JSONR_WHY_MAX];
    json_t *lease;
    if (jsonr_read(c->record, &lease, why) != ERR_OK)
        return;
    if (sql->outcome != DATABASE_UNREACHABLE)
        json_object_del(lease, "hold_ms");
    vault_lease_end(&t, c->id, lease);
    vault_lease_claim_account(&t, c->id, lease);
    json_decref(lease);
    if (replica_propose_txn(n, &t) != ERR_OK)
        n->metrics.vault_lease_drops_failed++;
}

static bool start_creation(struct vault_work *w, struct creation *c,
                           const struct database_record *d, json_t *role)
{
    struct span password = database_make_password(w->node);
    c->password = arena_copy(w->arena, password);
    cipher_wipe((void *)(uintptr_t)password.data, password.len);
    if (loop_now_ms(w->node->loop) - c->planned_ms > START_MS_MAX)
        return VAULT_FAIL(w, 503, "recording the lease took too long; try again");
    c->sql.abandon = abandon_creation;
    struct database_job job = { .action = DATABASE_CREATE,
                                .account =
                                    jsonr_get_text(vault_parse_json(w, c->record), "account"),
                                .password = c->password,
                                .expiration_ms = c->grant.expires_ms + EXPIRATION_SLACK_MS };
    return vault_sql_run(w, &c->sql, d, job, json_object_get(role, "creation_statements"));
}

static bool confirm_creation(struct vault_work *w, struct creation *c)
{
    const char *key = VAULT_TEXT(w, LEASES_LIVE "%s", c->id);
    json_t *lease = vault_autorelease(w, vault_lease_parse(vault_store_get(w, key)));
    if (c->sql.outcome != DATABASE_OK)
        return VAULT_FAIL(w, 500, VAULT_ONE_ERROR("failed to create the account: %s"), c->sql.why);
    if (!lease) {
        abandon_creation(&c->sql);
        return VAULT_FAIL(w, 503, "the lease ended while its account was being created; try again");
    }
    json_object_del(lease, "hold_ms");
    vault_set_number(lease, "expires_ms", c->grant.expires_ms);
    vault_txn_put(w, key, vault_encode_json(w, lease));
    respond_lease(w, c->id, &c->grant);
    vault_audit_credentials(w, jsonr_get_text(lease, "account"), ERR_OK);
    return vault_respond_data(w, json_pack("{sOso}", "username", json_object_get(lease, "account"),
                                           "password", vault_json_string_from_span(c->password)));
}

/* A creation that cannot reach the database leaves a record until the database is back. Clients
 * that retry would use up all leases during an outage, so a role with a backlog logs in first. */
static bool check_reachable(struct vault_work *w, struct creation *c,
                            const struct database_record *d)
{
    const char *ended = VAULT_TEXT(w, LEASES_ENDED "%s/creds/%s/", w->mount.path, w->names.name);
    if (c->probe.done)
        return c->probe.outcome == DATABASE_OK ||
               VAULT_FAIL(w, 500, VAULT_ONE_ERROR("failed to create the account: %s"),
                          c->probe.why);
    return vault_leases_count(w->node, ended) < BACKLOG_LEASES ||
           vault_sql_run(w, &c->probe, d, (struct database_job){ .action = DATABASE_LOGIN }, NULL);
}

/* True if the statements name a MySQL account of a host other than '%'. The built-in revocation may
 * be unable to find it, and would then report that it is gone. */
static bool names_other_host(json_t *statements)
{
    for (size_t i = 0; i < json_array_size(statements); i++)
        for (const char *at = vault_get_string_from_array(statements, i);
             (at = strstr(at, "}}"));) {
            at += strspn(at, "}'\"`");
            if (at[0] == '@' && !(at[1] && at[2] == '%' && at[3] == at[1]))
                return true;
        }
    return false;
}

bool vault_handle_db_creds_request(struct vault_work *w)
{
    struct creation *c = w->state = w->state ? w->state : ARENA_NEW(w->arena, struct creation);
    const char *role_key = vault_database_record_key(w, &w->mount, VAULT_DB_ROLE, w->names.name);
    json_t *role = vault_read_record(w, role_key);
    struct database_record d;
    if (c->sql.done)
        return confirm_creation(w, c);
    if (!role)
        return VAULT_BAD(w, "unknown role: %s", w->names.name);
    struct span database =
        c->recorded ? jsonr_get_text(vault_parse_json(w, c->record), "database")
                    : vault_database_name(w, w->mount.store, jsonr_get_string(role, "db_name"));
    if (!vault_open_database(w, database, &d) || !vault_check_role_is_allowed(w, &d, w->names.name))
        return false;
    if (!json_array_size(json_object_get(role, "creation_statements")))
        return VAULT_FAIL(w, 500, VAULT_ONE_ERROR("empty creation statements"));
    if (span_is(d.driver, "mysql") &&
        !json_array_size(json_object_get(role, "revocation_statements")) &&
        names_other_host(json_object_get(role, "creation_statements")))
        return VAULT_BAD(
            w,
            "the role's accounts have a host other than '%%', so it needs revocation_statements");
    if (c->recorded)
        return start_creation(w, c, &d, role);
    return check_reachable(w, c, &d) && record_lease(w, c, &d, role, role_key);
}

/* ---- renewal ---- */

struct renewal {
    struct vault_sql sql;
    struct grant grant;
    int64_t revision; /* of the lease when the job started */
};

bool vault_handle_lease_renew_request(struct vault_work *w)
{
    struct renewal *r = w->state = w->state ? w->state : ARENA_NEW(w->arena, struct renewal);
    const char *id = vault_requested_lease_id(w);
    json_t *lease = id ? vault_find_live_lease(w, id) : NULL;
    struct database_record d;
    struct vault_mount m;
    if (!lease)
        return VAULT_BAD(w, "lease not found");
    if (!vault_lease_is_local(w->node, lease))
        return VAULT_BAD(w, "lease is not renewable: its token belongs to another region");
    const char *key = VAULT_TEXT(w, LEASES_LIVE "%s", id);
    int64_t revision = vault_store_get(w, key)->mod_revision;
    if (r->sql.done && r->sql.outcome != DATABASE_OK)
        return VAULT_BAD(w, "failed to renew entry: %s", r->sql.why);
    /* After a concurrent renewal the job runs again, because the account has that one's time. */
    if (r->sql.done && r->revision == revision) {
        vault_set_number(lease, "expires_ms", r->grant.expires_ms);
        vault_set_number(lease, "renewed_ms", vault_now_ms(w));
        vault_txn_put(w, key, vault_encode_json(w, lease));
        respond_lease(w, id, &r->grant);
        return true;
    }
    json_t *role = vault_read_record(w, jsonr_get_string(lease, "role_key"));
    if (!role)
        return VAULT_BAD(w, "failed to renew entry: the lease's role was deleted");
    vault_mount_find(w, id, &m);
    r->revision = revision;
    r->grant = grant_ttl(w, &m, role, jsonr_get_integer(w->in, "increment"),
                         jsonr_get_integer(lease, "issued_ms"));
    if (r->grant.expires_ms <= vault_now_ms(w))
        return VAULT_BAD(w, "failed to renew entry: past the max TTL, cannot renew");
    struct database_job job = { .action = DATABASE_RENEW,
                                .account = jsonr_get_text(lease, "account"),
                                .expiration_ms = r->grant.expires_ms + EXPIRATION_SLACK_MS };
    return vault_open_database(w, jsonr_get_text(lease, "database"), &d) &&
           vault_sql_run(w, &r->sql, &d, job, json_object_get(role, "renew_statements"));
}
