/* database: the records of databases and of password rotations, and the steps of a rotation.
 *
 * A rotation's record holds two passwords. With two accounts, each belongs to one account: the
 * active one is published, and the other is either still valid for slow clients or not yet
 * published. With one account, they are its current and its next password.
 *
 * Invariants: a password is stored before it is set, and is published only after it has logged in.
 * Every job may therefore run again, also on another leader. The old password is retired by setting
 * the one that the account will publish next, so a late job does no harm for a whole rotation.
 *
 * Passwords in these records are encrypted (node/database). Pure. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include "base/arena.h"
#include "base/buf.h"
#include "base/err.h"
#include "base/span.h"

#define DATABASE_RECORDS "confman/database/server/"
#define DATABASE_ROTATIONS "confman/database/rotation/"
/* One key for each account that confman manages, whose value names what manages it. */
#define DATABASE_ACCOUNTS "confman/database/account/"

enum {
    DATABASE_NAME_MAX = 256,   /* bytes */
    DATABASE_ACCOUNT_MAX = 63, /* bytes of an account's name; PostgreSQL cuts longer ones */
    DATABASE_RECORD_MAX = 64 << 10,
    DATABASES_MAX = 1000,
    ROTATIONS_MAX = 1000,
    ROTATION_PERIOD_MIN_MS = 5000,
};

struct database_record {
    struct span name;
    struct span driver;         /* "postgres" or "mysql" */
    struct span url;            /* without credentials */
    struct span user, password; /* the administrative login */
    struct span allowed;        /* "PROJECT=ACCOUNT\n" for each account that a project may rotate */
    struct span extra;          /* settings of Vault's API, which the engine does not read */
    int64_t resumed_ms;         /* A restore after this time pauses all work on the database. */
};

/* Stored: append only. */
enum rotation_phase {
    ROTATION_IDLE,
    ROTATION_PREPARING, /* setting and checking the next password, before it is published */
    ROTATION_WAITING,   /* the old password is valid until no client needs it */
    ROTATION_RETIRING,  /* replacing the old password */
    ROTATION_PHASES
};

struct rotation {
    /* "secret/NAMESPACE/PATH" publishes to that secret, and "admin/DATABASE" changes the
     * administrative password once. Any other name publishes only in this record. */
    struct span name;

    /* Settings. */
    struct span database;
    struct span accounts[2]; /* the same name twice for a single account */
    int64_t period_ms;       /* 0: only on request */
    int64_t grace_ms;        /* the least time for which the old password stays valid */
    struct span statements;  /* SQL templates that set the password, each ended by a NUL; or none */
    struct span extra;       /* as in struct database_record */

    /* State. */
    enum rotation_phase phase;
    int active;               /* index of the published account and password */
    struct span passwords[2]; /* passwords[active] is empty before the first rotation */
    bool requested;           /* the next rotation starts as soon as it can */
    bool confirmed;           /* an operator has allowed the retirement without proof */
    int64_t count;            /* passwords published so far */
    int64_t published_ms;     /* when the last one was published, or the rotation was resumed */
    int64_t version;          /* the secret's version that has it */
    int64_t resumed_ms;       /* the database's resumed_ms that this record has taken account of */
    struct span error;        /* why the last step failed; empty after a success or a request */
};

/* ---- record.c ---- */

struct span database_record_key(struct span name, struct arena *arena);
struct span rotation_record_key(struct span name, struct arena *arena);
/* With an empty account, returns the prefix of all the database's account keys. */
struct span database_account_key(struct span database, struct span account, struct arena *arena);

void database_record_write(const struct database_record *d, struct buf *out);
void rotation_write(const struct rotation *r, struct buf *out);
/* Spans point into the bytes. Both return false for a damaged record or a later format. */
bool database_record_read(struct span bytes, struct database_record *out);
bool rotation_read(struct span bytes, struct rotation *out);

struct span rotation_name_for_secret(struct span name_space, struct span path, struct arena *arena);
struct span rotation_name_for_admin(struct span database, struct arena *arena);
/* Returns false if the rotation publishes to no secret. */
bool rotation_get_secret(const struct rotation *r, struct span *name_space, struct span *path);
bool rotation_is_for_admin(const struct rotation *r);
bool rotation_has_two_accounts(const struct rotation *r);
bool database_allows(const struct database_record *d, struct span project, struct span account);
/* Each returns what is wrong with the settings, or NULL. */
const char *database_record_error(const struct database_record *d);
const char *rotation_settings_error(const struct rotation *r);
