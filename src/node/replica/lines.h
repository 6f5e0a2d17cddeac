/* lines: connections with members of other regions, at the addresses for members and with their
 * certificates.
 *
 * Each carries frames of link/region, both ways. One that we have called is called again when it
 * breaks, as other members are, until it is closed; one that has called us goes when it breaks. All
 * of the loop's thread. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include "base/span.h"

struct link;
struct node;
struct peer_out;

struct line {
    void *owner; /* the room's that uses lines; NULL for one that has just called us */
    struct link *link;
    struct peer_out *out; /* NULL: it has called us */
};

struct lines_events {
    void (*up)(struct node *n, struct line *l); /* we have called it, and are to speak first */
    void (*frame)(struct node *n, struct line *l, struct span frame);
    /* It broke, or could not be reached. One that has called us is gone afterwards. */
    void (*down)(struct node *n, struct line *l, const char *why);
};

/* Who hears of lines; NULL: nobody any more, and callers are sent away. */
void lines_use(struct node *n, const struct lines_events *events);
bool lines_possible(const struct node *n); /* this member has an address for others */

/* NULL: url is no address. */
struct line *line_open(struct node *n, const char *url, void *owner);
/* From the next call on it is called there. False: url is no address. */
bool line_move(struct line *l, const char *url);
void line_close(struct line *l); /* nothing is heard of it any more */
/* It may stay, and say more than a greeting. */
void line_accept(struct line *l);
void line_send(struct line *l,
               struct span frame); /* goes at the next line_flush, or with it full */
void line_flush(struct line *l);
size_t line_queued(const struct line *l);
bool line_receiving(const struct line *l); /* a long frame is arriving, and holds up the others */
void line_break(struct line *l, const char *why); /* why must stay */
int64_t line_round_trip_us(const struct line *l); /* -1: not known */
