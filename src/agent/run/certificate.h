/* certificate: the state of `confman run --certificate`. certificate.c keeps the certificate
 * fresh, and certificate_proof.c makes the program load it, and checks that it has. */
#pragma once
#include "agent/run/running.h"
#include "io/dial/dial.h"
#include "io/thread/thread.h"

enum { SERIAL_TEXT = 129, CA_NAME_TEXT = 129, PROBLEM_TEXT = 400 };

enum certificate_proof { PROOF_STARTING, PROOF_AWAITED, PROOF_OVERDUE, PROOF_GIVEN };

struct certificate {
    struct running *r;
    struct certificate_order order;
    struct certificate_dir dir;
    const char *asked; /* the options that a kept certificate must have been issued for */

    /* Of the certificate in the files. Times are of this machine's wall clock, so that a suspension
     * counts, but only the lifetime is the server's, so that the clock need not be right. */
    char serial[SERIAL_TEXT], ca[CA_NAME_TEXT];
    int64_t issued_ms, until_ms, renew_ms;
    struct buf trust;
    bool is_revoked;
    char unrenewed[PROBLEM_TEXT]; /* why an overdue renewal fails; otherwise empty */
    int64_t check_ms, retry_gap_ms;
    struct worker *worker;
    struct visit *visit; /* the requests that are under way, or their result; otherwise NULL */
    struct loop_timer tick;

    /* The proof. Its times are monotonic. */
    int64_t port; /* 0 if nothing is proved */
    const char *server_name;
    struct tls_context *tls;
    struct dial *dial;
    struct loop_timer probe;
    bool is_ipv6;
    enum certificate_proof proof;
    int64_t awaited_ms;               /* since when */
    int64_t remind_ms, remind_gap_ms; /* when the program is notified again; 0 for never */
    char seen[SERIAL_TEXT];
    char problem[PROBLEM_TEXT];
    bool is_reported;
    int64_t report_ms;   /* when the same sighting is reported again */
    struct buf sighting; /* the body of a report that has not been sent yet */
};

/* How often the CRL, the trust bundle and a proven program are checked. */
int64_t certificate_check_gap_ms(const struct certificate *c);
void certificate_wake(struct certificate *c);

void certificate_proof_open(struct certificate *c);
void certificate_proof_close(struct certificate *c);
/* True while the program may be reading its files, or must not be notified. */
bool certificate_program_is_busy(const struct certificate *c);
void certificate_on_written(struct certificate *c);
void certificate_remind_if_due(struct certificate *c);
