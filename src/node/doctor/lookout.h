/* lookout: turns what the leader's own health checks find into events, for notification targets.
 *
 * A key below KEYS_PROBLEM says that something has been told, and is written together with the
 * event. So a new leader repeats nothing. Nothing is checked or written unless a target exists. */
#pragma once
#include "node/doctor/rules.h"
#include "node/host/host.h"

enum {
    LOOKOUT_OPEN_MAX = 200,         /* problems that have been told and are not gone */
    LOOKOUT_EXPIRY_EARLY_DAYS = 14, /* An expiry is told twice. */
    LOOKOUT_EXPIRY_LATE_DAYS = 3,
};

struct lookout *lookout_open(struct node *n);
void lookout_close(struct node *n, struct lookout *w);
/* Call it every second. Returns true if the cluster should be checked now. */
bool lookout_tick(struct node *n, struct lookout *w);
bool lookout_is_active(const struct node *n);
void lookout_note_report(struct node *n, struct lookout *w, const struct doctor_report *r);
