/* doctor: checks the health of the cluster for GET /v1/doctor, and logs certificates that are about
 * to expire. `confman doctor`, `confman status` and the web UI only display its result.
 *
 * The member that receives the request asks all others for their facts, and applies the rules in
 * rules.c. Nothing is written, so it works without a quorum. A check passes only if it had all the
 * facts that it needs; otherwise the result says what was not checked, and why. */
#pragma once

struct call;
struct subsystem;

extern const struct subsystem doctor_subsystem;

void doctor_handle_rest(struct call *call);
