/* element: what answers are made of: nodes, instances, checks, written as members of a JSON text.
 * Elements that the request's filter does not fit are taken back. */
#pragma once
#include "api/consul/consul_int.h"
#include "wire/json/json.h"

struct telling {
    const struct consul_call *call;
    const struct consul_view *view;
    struct arena *arena;
    struct arena record, own, parse; /* of one instance, short-lived, of one filter */
    /* The record of the agent that was read last. Its instances are listed one after another. */
    const struct catalog_agent *node;
    struct catalog_record node_record;
    struct arena node_arena;
    struct filter_run run;
    enum err err; /* The answer budget has refused more. */
    struct jsonw w;
    struct http_answer *out;
    bool named;        /* checks are members of an object, by ID */
    bool filters;      /* checks are what the filter is about */
    bool untyped;      /* "Type" is "", as in agent/health */
    struct span state; /* only checks with this status; empty: any */
};

struct mark {
    size_t at;
    bool comma;
};

/* An instance with what is known of it. */
struct shown {
    const struct catalog_instance *instance; /* NULL: none: what follows is of the agent */
    const struct catalog_agent *agent;
    struct catalog_record record;
    struct span id;
    int64_t created, modified;
};

/* False when the answer is too large or its filter too expensive: the caller stops its loop. */
bool telling_goes_on(struct telling *t);

/* ---- parts ---- */

void tell_text(struct telling *t, const char *name, struct span value);
void tell_number(struct telling *t, const char *name, int64_t value);
void tell_indexes(struct telling *t, int64_t create, int64_t modify);
/* As in keys; "": checks of agents themselves. */
bool telling_may_read(const struct telling *t, struct span service);
void tell_node_id(struct telling *t, const char *name, struct span address);
void tell_nothing(struct telling *t, const char *name);
/* Whether it has the metadata that are asked for. */
bool node_fits(struct telling *t, const struct catalog_agent *a);
void tell_node_facts(struct telling *t, const struct catalog_agent *a, const char *meta);
void tell_node(struct telling *t, const struct catalog_agent *a);
/* What is written between these is one element, or named: a member of an object. False: it did not
 * fit, and nothing of it is left. */
struct mark element_begin(const struct telling *t);
bool element_end(struct telling *t, struct mark mark, bool named);
/* Its record stays until the next one is shown. */
void show(struct telling *t, const struct catalog_instance *i, struct shown *out);
void tell_tags(struct telling *t, const char *name, const struct catalog_record *r);
void tell_meta(struct telling *t, const char *name, const struct catalog_record *r);
void tell_tagged(struct telling *t, const char *name, const struct catalog_record *r);
void tell_weights(struct telling *t, const char *name, const struct catalog_record *r);
void tell_service_members(struct telling *t, const struct shown *s, bool registered);
/* registered: as the client told it, which compares; else the address is always there. */
void tell_service(struct telling *t, const struct shown *s, bool registered);
/* Those that it was registered with, and its maintenance. */
void tell_own_checks(struct telling *t, const struct shown *s);
/* Those of its host, which count for all that runs there; serf: that it is reachable, too. */
void tell_agent_checks(struct telling *t, const struct catalog_agent *a, bool serf);
/* Both, as "Checks". */
void tell_checks(struct telling *t, const struct shown *s, bool serf);
