/* Plans the writes with which requests change databases and rotations. */
#include "node/database/database_int.h"

#define TEXT(n, ...) arena_format(&(n)->turn, __VA_ARGS__)
#define OWNED_BY_ROTATION "the rotation of "

static void put(struct node *n, struct txn *t, struct span key, struct buf *value)
{
    key = arena_copy(t->arena, key);
    txn_require_unchanged(t, n->machine.kv, key);
    txn_put(t, key, value);
}

void database_txn_put(struct node *n, struct txn *t, const struct database_record *d)
{
    struct buf b;
    buf_open(&b, &n->alloc);
    database_record_write(d, &b);
    put(n, t, database_record_key(d->name, &n->turn), &b);
}

void rotation_txn_put(struct node *n, struct txn *t, const struct rotation *r)
{
    struct buf b;
    buf_open(&b, &n->alloc);
    rotation_write(r, &b);
    put(n, t, rotation_record_key(r->name, &n->turn), &b);
}

static const char *no_database(struct node *n, struct span name)
{
    return TEXT(n,
                "there is no database %.*s; an administrator adds it with `confman database set`",
                SPAN_ARG(name));
}

static const char *already_managed(struct node *n, struct span database, struct span account)
{
    const struct kv_version *v =
        kv_get(n->machine.kv, database_account_key(database, account, &n->turn), 0);
    return v ? TEXT(n, "the password of account %.*s is already managed by %.*s", SPAN_ARG(account),
                    SPAN_ARG(kv_value(v)))
             : NULL;
}

/* Returns why the server's other databases rule out this use of the account, or NULL. */
static const char *check_neighbours(struct node *n, struct databases neighbours,
                                    struct span account, bool as_admin)
{
    const char *why = NULL;
    for (size_t i = 0; i < neighbours.n && !why; i++) {
        const struct database_record *d = &neighbours.items[i];
        why = !as_admin && span_equal(account, d->user)
                  ? TEXT(n, "%.*s is the administrative account of database %.*s; use another one",
                         SPAN_ARG(account), SPAN_ARG(d->name))
                  : already_managed(n, d->name, account);
    }
    return why ? TEXT(n, "%s (all databases of a server have the same accounts)", why) : NULL;
}

/* A database that is new on a server brings its administrative account and its rotations along. */
static const char *check_arrival(struct node *n, struct txn *t, const struct database_record *d)
{
    struct databases neighbours = database_list_neighbours(n, d);
    struct span prefix = database_account_key(d->name, SPAN_NONE, &n->turn);
    struct kv_range_result managed = database_list_keys(n, prefix);
    const char *why = check_neighbours(n, neighbours, d->user, true);
    for (size_t i = 0; i < managed.n && !why; i++)
        if (span_starts(kv_value(managed.items[i]), SPAN(OWNED_BY_ROTATION)))
            why = check_neighbours(n, neighbours, span_from(kv_key(managed.items[i]), prefix.len),
                                   false);
    if (neighbours.n)
        txn_require_no_put_in_prefix(t, n->machine.kv, SPAN(DATABASE_ROTATIONS));
    return why;
}

static bool allows_below(const struct database_record *d, struct span secret, struct span account)
{
    for (size_t i = 1; i <= secret.len; i++)
        if ((i == secret.len || secret.data[i] == '/') &&
            database_allows(d, span_of(secret.data, i), account))
            return true;
    return false;
}

/* A rotation would go on publishing passwords after the withdrawal of what allowed it. */
static const char *check_withdrawals(struct node *n, struct txn *t,
                                     const struct database_record *before,
                                     const struct database_record *after)
{
    struct kv_range_result found = database_list_keys(n, SPAN(DATABASE_ROTATIONS));
    struct span name_space, path;
    struct rotation r;
    for (size_t i = 0; i < found.n; i++) {
        if (!rotation_read(kv_value(found.items[i]), &r) || !span_equal(r.database, after->name) ||
            !rotation_get_secret(&r, &name_space, &path))
            continue;
        struct span secret = ARENA_JOIN(&n->turn, name_space, SPAN("/"), path);
        for (int k = 0; k < 2; k++)
            if (allows_below(before, secret, r.accounts[k]) &&
                !allows_below(after, secret, r.accounts[k]))
                return TEXT(n,
                            "the rotation of secret %.*s uses account %.*s; keep it in --allow, "
                            "or run confman rotation stop first",
                            SPAN_ARG(secret), SPAN_ARG(r.accounts[k]));
    }
    txn_require_no_put_in_prefix(t, n->machine.kv, SPAN(DATABASE_ROTATIONS));
    return NULL;
}

const char *database_plan_put(struct node *n, struct txn *t, const struct database_record *d)
{
    struct database_record next = *d, before;
    struct rotation admin;
    bool exists = database_load(n, d->name, &before);
    const char *why = database_record_error(d);
    if (why || (why = already_managed(n, d->name, d->user)))
        return why;
    if (!exists && database_list_keys(n, SPAN(DATABASE_RECORDS)).n >= DATABASES_MAX)
        return "a cluster has at most 1,000 databases; delete one first";
    if (!(exists && span_equal(before.url, d->url) && span_equal(before.user, d->user)) &&
        (why = check_arrival(n, t, d)))
        return why;
    if (exists && !span_equal(before.allowed, d->allowed) &&
        (why = check_withdrawals(n, t, &before, d)))
        return why;
    /* A new login takes the place of an unfinished rotation of the old one. */
    if (exists && !(span_equal(before.password, d->password) && span_equal(before.user, d->user)) &&
        rotation_load(n, rotation_name_for_admin(d->name, &n->turn), &admin))
        rotation_plan_delete(n, t, &admin);
    next.resumed_ms = exists ? before.resumed_ms : loop_wall_ms(n->loop);
    database_txn_put(n, t, &next);
    return NULL;
}

const char *database_plan_delete(struct node *n, struct txn *t, struct span name)
{
    struct span accounts = database_account_key(name, SPAN_NONE, t->arena);
    struct span key = database_record_key(name, t->arena);
    struct kv_range_result managed = database_list_keys(n, accounts);
    if (managed.n)
        return TEXT(n, "database %.*s is still used by %.*s; stop that first", SPAN_ARG(name),
                    SPAN_ARG(kv_value(managed.items[0])));
    struct database_record d;
    struct rotation admin;
    /* Only that rotation's record may have the password that the other databases need. */
    if (rotation_load(n, rotation_name_for_admin(name, &n->turn), &admin) &&
        database_load(n, name, &d) && database_list_sharers(n, &d).n)
        return TEXT(n,
                    "the password of %.*s, which other databases share, is being changed; wait for "
                    "that, or give this database another login with confman database set",
                    SPAN_ARG(d.user));
    txn_require_no_put_in_prefix(t, n->machine.kv, accounts);
    txn_delete(t, key, SPAN_NONE);
    txn_delete(t, rotation_record_key(rotation_name_for_admin(name, &n->turn), t->arena),
               SPAN_NONE);
    return NULL;
}

/* Stores a rotation that is about to publish its first password. */
static const char *start(struct node *n, struct txn *t, const struct database_record *d,
                         struct rotation *r)
{
    const char *why = database_why_inactive(n, d);
    if (why)
        return why;
    enum err e = database_encrypt_new_password(n, d->name, &r->passwords[!r->active]);
    if (e != ERR_OK)
        return err_text(e);
    r->phase = ROTATION_PREPARING;
    r->resumed_ms = d->resumed_ms;
    txn_require_unchanged(t, n->machine.kv, database_record_key(d->name, t->arena));
    rotation_txn_put(n, t, r);
    return NULL;
}

const char *database_plan_admin_rotation(struct node *n, struct txn *t, struct span name)
{
    struct database_record d;
    if (!database_load(n, name, &d))
        return no_database(n, name);
    struct rotation r = { .name = rotation_name_for_admin(name, &n->turn),
                          .database = name,
                          .accounts = { d.user, d.user } },
                    unfinished;
    if (rotation_load(n, r.name, &unfinished))
        return rotation_plan_request(n, t, &unfinished);
    struct databases sharers = database_list_sharers(n, &d);
    if (sharers.n > DATABASE_SHARERS_MAX)
        return TEXT(n,
                    "more than %d databases share the account %.*s, so its password cannot change; "
                    "give some of them another one",
                    DATABASE_SHARERS_MAX + 1, SPAN_ARG(d.user));
    for (size_t i = 0; i < sharers.n; i++)
        if (rotation_load(n, rotation_name_for_admin(sharers.items[i].name, &n->turn), &unfinished))
            return TEXT(n, "the password of %.*s is already being changed through database %.*s",
                        SPAN_ARG(d.user), SPAN_ARG(sharers.items[i].name));
    txn_require_no_put_in_prefix(
        t, n->machine.kv,
        rotation_record_key(rotation_name_for_admin(SPAN_NONE, &n->turn), t->arena));
    return start(n, t, &d, &r);
}

static const char *claim_accounts(struct node *n, struct txn *t, const struct database_record *d,
                                  const struct rotation *r)
{
    struct databases neighbours = database_list_neighbours(n, d);
    if (neighbours.n) {
        txn_require_no_put_in_prefix(t, n->machine.kv, SPAN(DATABASE_RECORDS));
        txn_require_no_put_in_prefix(t, n->machine.kv, SPAN(DATABASE_ROTATIONS));
    }
    for (int i = 0; i <= rotation_has_two_accounts(r); i++) {
        const char *why = already_managed(n, d->name, r->accounts[i]);
        struct buf owner;
        if (why || (why = check_neighbours(n, neighbours, r->accounts[i], false)))
            return why;
        if (span_equal(r->accounts[i], d->user))
            return TEXT(n, "%.*s is the administrative account of the database; use another one",
                        SPAN_ARG(d->user));
        buf_open(&owner, &n->alloc);
        buf_format(&owner, OWNED_BY_ROTATION "%.*s", SPAN_ARG(r->name));
        put(n, t, database_account_key(d->name, r->accounts[i], &n->turn), &owner);
    }
    return NULL;
}

static bool has_same_accounts(const struct rotation *a, const struct rotation *b)
{
    int swap = !span_equal(a->accounts[0], b->accounts[0]);
    return span_equal(a->database, b->database) && span_equal(a->accounts[0], b->accounts[swap]) &&
           span_equal(a->accounts[1], b->accounts[!swap]);
}

const char *rotation_plan_put(struct node *n, struct txn *t, const struct rotation *settings)
{
    struct database_record d;
    struct rotation r = { .name = settings->name,
                          .database = settings->database,
                          .accounts = { settings->accounts[0], settings->accounts[1] },
                          .active = 1 };
    const char *why = rotation_settings_error(settings);
    if (why)
        return why;
    if (!database_load(n, settings->database, &d))
        return no_database(n, settings->database);
    bool exists = rotation_load(n, settings->name, &r);
    if (!has_same_accounts(&r, settings))
        return "the database and the accounts of a rotation cannot change; stop it first";
    r.period_ms = settings->period_ms;
    r.grace_ms = settings->grace_ms;
    r.statements = settings->statements;
    r.extra = settings->extra;
    if (exists) {
        rotation_txn_put(n, t, &r);
        return NULL;
    }
    if (database_list_keys(n, SPAN(DATABASE_ROTATIONS)).n >= ROTATIONS_MAX)
        return "a cluster has at most 1,000 rotations; stop one first";
    why = claim_accounts(n, t, &d, &r);
    return why ? why : start(n, t, &d, &r);
}

void rotation_plan_delete(struct node *n, struct txn *t, const struct rotation *r)
{
    struct span key = rotation_record_key(r->name, t->arena);
    txn_require_unchanged(t, n->machine.kv, key);
    txn_delete(t, key, SPAN_NONE);
    for (int i = 0; !rotation_is_for_admin(r) && i <= rotation_has_two_accounts(r); i++)
        txn_delete(t, database_account_key(r->database, r->accounts[i], t->arena), SPAN_NONE);
}

const char *rotation_plan_request(struct node *n, struct txn *t, const struct rotation *r)
{
    struct database_record d;
    struct rotation next = *r;
    const char *why = database_load(n, r->database, &d) ? database_why_inactive(n, &d)
                                                        : no_database(n, r->database);
    next.requested = r->phase != ROTATION_PREPARING;
    next.error = SPAN_NONE;
    if (!why)
        rotation_txn_put(n, t, &next);
    return why;
}
