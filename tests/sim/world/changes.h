/* changes: clients that import, promote, roll back and publish many configs and flags, while others
 * write the same ones.
 *
 * changes.c sends the requests. serial.c rebuilds the state at each revision from the watcher of
 * everything. Each revision must then be what one whole request makes of the revision before it. */
#pragma once
#include "http.h"

/* ---- changes.c: without changes_open, the others do nothing ---- */

void changes_open(void);
void changes_close(void);
void changes_stop(void); /* they begin nothing more */
bool changes_idle(void);
void changes_check(void); /* once the watcher has seen everything */

/* ---- serial.c ---- */

/* A slot is a config "app/N", a config "ref/N" that refers to one of those, or a flag. */
enum { ENVIRONMENTS = 2, CONFIGS = 300, REFERENCES = 2, FLAGS = 4 };
enum { FIRST_REFERENCE = CONFIGS, FIRST_FLAG = CONFIGS + REFERENCES, SLOTS = FIRST_FLAG + FLAGS };
extern const char *const environment_names[ENVIRONMENTS];
const char *slot_name(int slot);

/* A slot's value is positive: a config's number, a reference's slot plus 1, or a flag's
 * percentage. */
enum { DELETED = 0, UNTOUCHED = -1 };

enum change_kind {
    CHANGE_IMPORT,
    CHANGE_TRANSACTION,
    CHANGE_PROMOTION, /* from the other environment */
    CHANGE_ROLLBACK,
    CHANGE_PUBLICATION,
    CHANGE_SINGLE,
    CHANGE_SWITCH_OFF,
    CHANGE_SWITCH_ON,
};

struct change_request {
    enum change_kind kind;
    int number, environment;
    int values[SLOTS];  /* what it writes, unless it is a promotion or a rollback */
    int slot;           /* of a single write or a switch */
    bool prunes;        /* a promotion deletes what its source lacks */
    int64_t point;      /* the revision that a rollback restores, or that a draft was proposed at */
    int64_t sent_after; /* a revision that existed when it was sent */
    enum linear_outcome outcome;
    int64_t revision; /* in its answer */
    bool is_empty;    /* its answer says that nothing changed */
    bool is_found;    /* in the history */
};

void serial_open(void);
void serial_close(void);
/* The watcher of everything calls these. It repeats a revision that it did not get to the end. */
void changes_on_event(struct span key, struct span value, bool deleted);
void changes_on_revision(int64_t revision);
/* Returns a request that writes nothing yet, and whose outcome is unknown. */
struct change_request *serial_add_request(enum change_kind kind, int environment);
void serial_add_list(int environment, const struct jdoc *list); /* of the configs "app/" */
void serial_check(void);
