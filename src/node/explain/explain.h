/* explain: tells whether a user is allowed to do something, and which role, policy or guard
 * decides. It has no rules of its own: it builds the request that the user would send, and passes
 * it to the functions that authorize real requests. */
#pragma once

struct call;

void can_i_handle_permission_check_request(struct call *call); /* GET /v1/can-i */
