/* Finds the databases of one server, and keeps the administrative login that they share. */
#include "io/sql/sql.h"
#include "node/database/database_int.h"

static void wipe(struct span s)
{
    cipher_wipe((void *)(uintptr_t)s.data, s.len);
}

struct databases database_list_neighbours(struct node *n, const struct database_record *d)
{
    struct kv_range_result found = database_list_keys(n, SPAN(DATABASE_RECORDS));
    struct databases all = { ARENA_ARRAY(&n->turn, struct database_record, found.n + 1), 0 };
    for (size_t i = 0; i < found.n; i++) {
        struct database_record *other = &all.items[all.n];
        all.n += database_record_read(kv_value(found.items[i]), other) &&
                 !span_equal(other->name, d->name) && span_equal(other->driver, d->driver) &&
                 database_is_same_server(d->driver, d->url, other->url);
    }
    return all;
}

/* The user's name alone is not enough: whoever may write a connection of Vault's API can give it
 * any name, and would then get that user's next password. */
static bool has_same_login(struct node *n, const struct database_record *a,
                           const struct database_record *b)
{
    struct span x = SPAN_NONE, y = SPAN_NONE;
    bool same = span_equal(a->user, b->user) &&
                database_decrypt(n, a->name, a->password, &x) == ERR_OK &&
                database_decrypt(n, b->name, b->password, &y) == ERR_OK && span_equal(x, y);
    wipe(x);
    wipe(y);
    return same;
}

struct databases database_list_sharers(struct node *n, const struct database_record *d)
{
    struct databases all = database_list_neighbours(n, d);
    size_t kept = 0;
    for (size_t i = 0; i < all.n; i++)
        if (has_same_login(n, d, &all.items[i]))
            all.items[kept++] = all.items[i];
    all.n = kept;
    return all;
}

/* A ciphertext is bound to the name of its database. */
static enum err copy_password(struct node *n, struct span from, struct span ciphertext,
                              struct database_record *to)
{
    struct span password;
    enum err e = database_decrypt(n, from, ciphertext, &password);
    if (e == ERR_OK)
        e = database_encrypt(n, to->name, password, &to->password);
    wipe(password);
    return e;
}

enum err database_borrow_login(struct node *n, struct database_record *d)
{
    struct databases all = database_list_neighbours(n, d);
    const struct database_record *newest = NULL;
    int64_t newest_revision = 0;
    for (const struct database_record *x = all.items; x < all.items + all.n; x++) {
        int64_t revision =
            kv_get(n->machine.kv, database_record_key(x->name, &n->turn), 0)->mod_revision;
        if ((!d->user.len || span_equal(x->user, d->user)) && revision > newest_revision) {
            newest = x;
            newest_revision = revision;
        }
    }
    if (!newest)
        return ERR_NOT_FOUND;
    d->user = newest->user;
    return copy_password(n, newest->name, newest->password, d);
}

/* Sharers beyond the limit were added during the rotation. They can borrow the login later. */
enum err database_txn_put_login(struct node *n, struct txn *t, const struct database_record *d,
                                struct span password)
{
    struct databases sharers = database_list_sharers(n, d);
    struct database_record next = *d;
    next.password = password;
    database_txn_put(n, t, &next);
    txn_require_no_put_in_prefix(t, n->machine.kv, SPAN(DATABASE_RECORDS));
    for (size_t i = 0; i < sharers.n && i < DATABASE_SHARERS_MAX; i++) {
        enum err e = copy_password(n, d->name, password, &sharers.items[i]);
        if (e != ERR_OK)
            return e;
        database_txn_put(n, t, &sharers.items[i]);
    }
    return ERR_OK;
}
