/* services: finds the services that are down or degraded, for `confman doctor`. */
#pragma once
#include "node/doctor/rules.h"
#include "node/host/host.h"

struct call_request;

enum {
    DOCTOR_SERVICES_NAMED_MAX = 20,
    DOCTOR_SERVED_NAMED_MAX = 100, /* instances that serve a bad certificate */
    DOCTOR_SERVED_EACH_MAX = 10,   /* those of one project, or of a service without one */
};

/* Adds findings about the services that the reader may read. It names the worst ones, and counts
 * the rest. */
void doctor_check_services(struct node *n, struct doctor_reader reader, struct doctor_report *r);
/* Adds findings about served certificates and the CAs for projects. No request stands for root. */
void doctor_check_served(struct node *n, const struct call_request *request,
                         struct doctor_report *r);
