/* capacity: measures the use of the limits that fill up, and keeps their trends in memory. */
#pragma once
#include "node/doctor/rules.h"
#include "node/host/host.h"

struct capacity *capacity_open(struct node *n);
void capacity_close(struct node *n, struct capacity *c);
void capacity_tick(struct node *n, struct capacity *c);
/* Measures the limits that each member has for itself. */
void capacity_measure_member(struct node *n, const struct capacity *c,
                             struct peer_use out[DOCTOR_MEMBER_LIMITS]);
/* Sets the cluster's `uses`, in the per-iteration arena. Its members must have their facts. */
void capacity_list_uses(struct node *n, const struct capacity *c, struct doctor_reader reader,
                        struct doctor_cluster *cluster);
size_t capacity_count_full_quotas(const struct node *n);
