/* targets: finds the targets of notifications that fail, for `confman doctor`. */
#pragma once
#include "node/doctor/rules.h"
#include "node/host/host.h"

enum { DOCTOR_TARGETS_NAMED_MAX = 20 };

void doctor_check_targets(struct node *n, struct doctor_reader reader, struct doctor_report *r);
