/* Chooses the region from which the leader receives a writer's replication records: the writing
 * region itself, or another that relays them. See relay.h. */
#include "core/region/log/relay.h"

enum {
    RELAY_AFTER_MS = 1000, /* how long records may lag before a third region relays them */
    RELAY_MS = 3000,       /* minimum time to stay with a third region once it relays the records */
    RETRY_MS = 1000,       /* delay after a source could not continue the stream */
};

static int find_usable_offer(const struct replication_source_candidates *c, struct span name)
{
    for (int i = 0; i < c->n; i++)
        if (c->offers[i].usable && span_equal(c->offers[i].name, name))
            return i;
    return -1;
}

static int preferred_source(const struct replication_source_candidates *c)
{
    for (const char *at = c->hubs; *at;) {
        struct span name = span_of(at, 0);
        while (*at && *at != ',' && *at != ' ')
            name.len++, at++;
        at += *at != 0;
        if (span_equal(name, c->self))
            break;
        int hub = find_usable_offer(c, name);
        if (hub >= 0 && c->offers[hub].in_contact)
            return hub;
    }
    return find_usable_offer(c, c->writer);
}

/* Returns the index of the region, other than the current source, that has the most replication
 * records that we lack, or -1 if none has any. */
static int furthest_source(const struct replication_source_candidates *c, int source)
{
    uint64_t most = c->received;
    int best = -1;
    for (int i = 0; i < c->n; i++) {
        const struct region_offer *o = &c->offers[i];
        if (o->has > most && i != source && o->usable && o->in_contact) {
            best = i;
            most = o->has;
        }
    }
    return best;
}

static int choose(struct replication_source *r, const struct replication_source_candidates *c,
                  int64_t now_ms)
{
    int source = c->source >= 0 && c->offers[c->source].usable ? c->source : -1;
    if (c->received >= c->last)
        return -1;
    if (now_ms < r->stay_ms)
        return source;
    int first = preferred_source(c), other = furthest_source(c, source);
    if (other < 0 || c->busy)
        r->wanting_ms = 0;
    else if (!r->wanting_ms)
        r->wanting_ms = now_ms;
    if (r->wanting_ms && now_ms - r->wanting_ms >= RELAY_AFTER_MS) {
        r->stay_ms = now_ms + RELAY_MS;
        return other;
    }
    return first >= 0 ? first : source >= 0 ? source : other;
}

int replication_source_choose_region(struct replication_source *r,
                                     const struct replication_source_candidates *c, int64_t now_ms)
{
    int chosen = choose(r, c, now_ms);
    if (chosen != c->source)
        r->wanting_ms = 0;
    return chosen;
}

void replication_source_on_records_received(struct replication_source *r)
{
    r->wanting_ms = 0;
}

void replication_source_on_records_missing(struct replication_source *r, int64_t now_ms)
{
    *r = (struct replication_source){ .stay_ms = now_ms + RETRY_MS };
}
