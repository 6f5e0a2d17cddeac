/* running: the state of `confman run`. setup.c sets it up, run.c supervises the program and applies
 * changes of configs, and refresh.c applies changes of service instances. */
#pragma once
#include "agent/run/files.h"
#include "agent/run/instances.h"
#include "agent/run/template.h"
#include "io/loop/loop.h"
#include "io/process/process.h"

struct running {
    const struct options *o;
    struct confman *client;
    struct confman_copy *copy;
    struct loop *loop;
    struct service_registration *served; /* NULL: it is no service */
    struct loop_timer due, stop, drain, settle, rotate, first_reload, reload_timeout, access,
        unready, refresh, token;
    int drained; /* what it is sent when others know that it is not there any more; 0: nothing */
    struct on_change change;
    int signals, child, status;
    int64_t changes, revision, started_ms, gap_ms; /* revision: of what was read last */
    int reload;     /* process ID of the running --on-change command, or 0 */
    bool told_gap;  /* the wait for the next restart has been logged */
    bool overdue;   /* that command has exceeded --reload-timeout */
    bool deferred;  /* a change waits for that command to end */
    bool unproven;  /* the check or the reload command has not succeeded with the current values */
    bool starting;  /* the reload command is verifying the values of the start */
    bool unusable;  /* the latest revision could not be rendered, or was refused */
    bool leaving;   /* an orderly shutdown was announced */
    bool done;      /* the program has exited by itself, with status 0 */
    bool stopping;  /* asked to end so that it can be started again */
    bool ending;    /* asked to end for good */
    bool exited;    /* the program has exited, but processes that it started may remain */
    bool signalled; /* its whole process group has got SIGTERM */
    bool killed;    /* and SIGKILL */
    bool offline;   /* it was started from the cache, and no server has answered yet */
    bool refused;   /* a refusal by the server was reported, and has not ended */
    bool cached;    /* the cache file has usable values */
    bool settling;  /* the timer `settle` is set */
    enum { ROTATION_NONE, ROTATION_WAITING, ROTATION_DUE } rotation; /* of changed secrets */
    bool settled;       /* the program has run well with the current values for a while */
    bool changed;       /* the values have changed since the first start */
    bool reload_failed; /* the reload command has failed with the current values */
    bool aborted;       /* it had crashed when the ending began, or caused it, as by `kill 0` */
    /* While the program is back on earlier values: the refusal_hash of the values that it refused,
     * and why. Otherwise 0. */
    uint64_t refusal;
    char refusal_why[96];
    /* The latest reload or restart is for other instances, and says nothing about the values. */
    bool refreshing;
    bool interrupted; /* the reload command was killed before it had judged the current values */
    int64_t refresh_gap_ms; /* the pause after a failed refresh, which doubles; otherwise 0 */
    bool renewing;          /* That refresh is for a certificate, and not for instances. */
    int64_t notified_ms;
    struct certificate *certificate; /* NULL without --certificate */
    struct files *files;
    struct templates *templates;
    struct renderer *renderer;
    struct instances *instances;
    struct buf started_variables; /* the variables at the program's start */
    struct process_group group;
    struct last_good_cache cache;
    struct rendered_output now;
    struct rendered_output good; /* the last proven values before `now`; revision 0 if none */
};

/* ---- run.c ---- */

/* Both write the first files, and return the exit status. */
int running_supervise(struct running *r);
int running_write_once(struct running *r);
/* Makes the program use the files that have just been written, as --on-change says. */
void running_notify(struct running *r);
/* Notes that a change waits for the reload command, and kills the command if it is overdue. */
void running_defer_change(struct running *r);
/* Reports the current values again, because the state of the certificate has changed. */
void running_report(struct running *r);

/* ---- certificate.c and certificate_proof.c; `c` may be NULL ---- */

/* Reads the options, and sets the program's variables. Returns an exit status. */
int certificate_open(struct running *r, struct arena *arena);
/* Sees to it that the files hold a valid certificate. Returns an exit status. */
int certificate_prepare(struct certificate *c);
void certificate_start(struct certificate *c);
void certificate_stop(struct certificate *c);
void certificate_close(struct certificate *c);
void certificate_on_start(struct certificate *c); /* of the program */
void certificate_on_reload_ended(struct certificate *c, int status);
/* False while nothing is to be reported, as before the first handshake. *problem is a sentence if
 * the program does not serve the current certificate or its renewal is overdue, or NULL. */
bool certificate_is_settled(const struct certificate *c, const char **problem);

/* ---- refresh.c ---- */

/* Notifies the program of other instances or, if `renewing`, of another certificate. */
void running_refresh(struct running *r, bool renewing);
void refresh_start(struct running *r);
void refresh_stop(struct running *r);
/* Call when a reload command ends that was run with `refreshing` set. */
void refresh_on_reload_ended(struct running *r, int status);
