/* services: finds the services that are down or degraded, for `confman doctor`. */
#pragma once
#include "node/doctor/rules.h"
#include "node/host/host.h"

enum { DOCTOR_SERVICES_NAMED_MAX = 20 };

/* Adds findings about the services that the reader may read. It names the worst ones, and counts
 * the rest. */
void doctor_check_services(struct node *n, struct doctor_reader reader, struct doctor_report *r);
