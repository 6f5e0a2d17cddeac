/* database: the records of databases and of password rotations, and the steps of a rotation.
 *
 * A rotation's record holds two passwords. With two accounts, each belongs to one account: the
 * active one is published, and the other is either still valid for slow clients or not yet
 * published. With one account, they are its current and its next password.
 *
 * Invariants: a password is stored before it is set, and is published only after it has logged in.
 * Every job may therefore run again, also on another leader. The old password is retired by setting
 * the one that the account will publish next, so a late job does no harm for a whole rotation.
 * A password that has been published is never set again, because an administrator may have changed
 * it after a leak. If it stops working, a new one replaces it.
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
/* The leases of dynamic accounts (node/vault/database/lease.h). */
#define DATABASE_LEASES "confman/database/lease/"
#define DATABASE_LEASES_ENDED DATABASE_LEASES "ended/"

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
    struct span allowed;        /* "FOLDER=ACCOUNT\n" for each account that secrets may rotate */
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
    bool confirmed;           /* an operator wants the retirement now, without proof */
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
const char *rotation_phase_name(enum rotation_phase phase);
bool database_is_account(struct span name);
bool database_allows(const struct database_record *d, struct span folder, struct span account);
/* Each returns what is wrong with the settings, or NULL. */
const char *database_record_error(const struct database_record *d);
const char *rotation_settings_error(const struct rotation *r);

/* ---- steps.c ---- */

enum {
    ROTATION_VERIFY_MS = 5 * 60 * 1000, /* between checks that the published password works */
    ROTATION_RETRY_MAX_MS = 30000,
};

enum rotation_action {
    ROTATION_NOTHING,
    ROTATION_SET,     /* set passwords[slot] on accounts[slot] */
    ROTATION_LOGIN,   /* log in with them */
    ROTATION_STORE,   /* store `next` */
    ROTATION_CREATE,  /* store `next` with a new password in passwords[slot] */
    ROTATION_PUBLISH, /* store `next`, and publish its active password in the same transaction */
    ROTATION_END_SESSIONS, /* of accounts[slot] */
};

struct rotation_step {
    enum rotation_action action;
    int slot;
    struct rotation next;
};

struct rotation_facts {
    int64_t now_ms, wall_ms; /* monotonic, and since 1970 */
    bool clock_is_trusted;
    bool proven;        /* every subscribed instance runs the published version */
    int64_t resumed_ms; /* of the database */
    /* The secret lacks the active login. This happens when two homes have written, and the secret
     * and the record have been kept from different ones. */
    bool secret_differs;
};

enum rotation_outcome { ROTATION_OK, ROTATION_FAILED, ROTATION_LOGIN_REFUSED, ROTATION_UNKNOWN };

/* How far the replacement of a refused active password has come. */
enum rotation_repair { REPAIR_NONE, REPAIR_NEEDED, REPAIR_STORING, REPAIR_STORED, REPAIR_SET };

/* What one leader knows beyond the record. It may be lost at any time. Times are monotonic. */
struct rotation_memory {
    int64_t settle_ms; /* how long after its start a job can take effect */
    int64_t quiet_ms;  /* until then, a job of unknown outcome may still take effect */
    int64_t retry_ms, backoff_ms, verify_ms;
    uint64_t idle_stamp;   /* identifies the phase and password that the next three are about */
    int progress;          /* 1 once the idle password is set, and 2 once it has logged in */
    bool was_set_before;   /* the retirement has set it */
    bool is_spent;         /* it must not be set, so a new one takes its place */
    uint64_t active_stamp; /* identifies the publication and password that `repair` is about */
    enum rotation_repair repair;
    bool has_repaired; /* and no login has worked since */
    bool active_works; /* as of the last check */
    bool was_asked;    /* an operator had acted on the waiting rotation at the last step */
    bool has_ended;    /* the old account's sessions, since the last job that set its password */
    enum rotation_action job;
    bool job_verifies;
};

/* `inherited` is true if an earlier leader may have started jobs for the rotation. */
struct rotation_memory rotation_memory_make(int64_t now_ms, int64_t settle_ms, bool inherited);
/* Decides on the next step. After a job, call rotation_on_outcome before calling this again. */
struct rotation_step rotation_next_step(const struct rotation *r, const struct rotation_facts *f,
                                        struct rotation_memory *m);
/* Takes the outcome of the last step; a write reports only a failure. Returns true if the outcome
 * replaces the record's error. */
bool rotation_on_outcome(const struct rotation *r, struct rotation_memory *m,
                         enum rotation_outcome outcome, int64_t now_ms);

/* ---- report.c: which instances keep the old password in use ---- */

/* Each region reports below its own name, with one key for each rotation of a secret. */
#define ROTATION_REPORTS "confman/database-seen/"

enum { ROTATION_REPORT_MAX = 64 << 10, ROTATION_ANSWER_MAX = 2 << 20 /* bytes */ };

/* Stored, and sent between members: append only. States from HOLDER_BEHIND on delay the
 * retirement. */
enum holder_state {
    HOLDER_LEFT, /* it has shut down */
    HOLDER_RUNS,
    HOLDER_BEHIND,
    HOLDER_SILENT,
    HOLDER_NEEDS_RESTART,
    HOLDER_FAILED,
    HOLDER_OLD_SDK,
    HOLDER_GONE,
    /* These name a member or a region, whose instances are not known. */
    HOLDER_NO_ANSWER,
    HOLDER_STARTING,
    HOLDER_TOO_MANY,
    HOLDER_ASKED, /* the first report about a new password is on its way */
    HOLDER_STATES
};

/* An instance that uses the secret. */
struct holder {
    struct span name, user; /* the name is CLIENT/INSTANCE */
    enum holder_state state;
    int64_t seen_ms; /* when its connection ended; INT64_MAX while it is connected */
};

struct holders {
    struct holder *items;
    size_t n;
};

struct span rotation_report_key(struct span region, struct span rotation, struct arena *arena);
void holder_write(const struct holder *h, struct buf *out);
bool holders_read(struct span bytes, struct arena *arena, struct holders *out);
/* Returns the words that follow the name, such as "is behind". */
const char *holder_state_text(enum holder_state state);

/* Merges the members' answers into a report about the password of published_ms. If `forgetful`, a
 * member may have lost its list, so an instance of the `previous` report that no answer has is not
 * forgotten. */
void rotation_report_write(int64_t published_ms, struct holders answers, struct span previous,
                           bool forgetful, struct arena *arena, struct buf *out);
/* Lists the holders that delay the retirement. Returns false if the report is about another
 * password. */
bool rotation_report_read(struct span report, int64_t published_ms, struct arena *arena,
                          struct holders *out);
