/* dns: the DNS server (api/dns), and the map from client networks to regions for GeoDNS. */
#pragma once
#include <stdbool.h>

struct geo;
struct node;
struct subsystem;

extern const struct subsystem dns_subsystem,
    geo_subsystem; /* geo_subsystem must come after registry_subsystem */

/* True if this member refuses all queries, because --dns-user is unset, missing or disabled. */
bool dns_lacks_user(struct node *n);
const struct geo *dns_get_geo_map(const struct node *n); /* NULL without --geo-map */
