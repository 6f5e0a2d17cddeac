/* eureka: the Netflix Eureka API (api/eureka), served under /eureka on the REST listeners.
 *
 * Lookups are served from this member's state, without contacting the leader. A list is encoded
 * once and reused until something changes. */
#pragma once

struct call;
struct http_request;
struct subsystem;

extern const struct subsystem eureka_subsystem;
void eureka_handle_request(struct call *call, const struct http_request *r);
