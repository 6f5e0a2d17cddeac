/* dns: the DNS server (api/dns), and the map from client networks to regions for GeoDNS. */
#pragma once

struct geo;
struct node;
struct part;

extern const struct part dns_part, geo_part; /* must be listed after registry_part */

const struct geo *dns_geo_map(const struct node *n); /* NULL without --geo-map */
