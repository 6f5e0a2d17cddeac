/* rest: REST calls that take more than one step: users, roles, accounts and logins, atomic changes
 * of several keys, and audit log searches. api/rest parses the requests and encodes the
 * responses. */
#pragma once

struct call;
struct subsystem;
struct reply;

/* Users, roles, service accounts and logins. */
void access_handle_rest(struct call *call);
void access_on_rest_reply(struct call *call, const struct reply *reply);

/* Projects, and their members and keys. */
void issuers_handle_rest(struct call *call);
void projects_handle_rest(struct call *call);
void project_metrics_handle_rest(struct call *call);
void shares_handle_rest(struct call *call);
void own_environments_handle_rest(struct call *call);
void apply_handle_rest(struct call *call);
void directories_handle_rest(struct call *call);

/* Builds a transaction from call->rest->change and the current state, and commits it. If the state
 * changes before the commit, retries a limited number of times. */
void transaction_on_rest_reply(struct call *call, const struct reply *reply);

extern const struct subsystem large_subsystem; /* plans large changes in steps */

/* Evaluation counts of flags. */
extern const struct subsystem flag_usage_subsystem;
void flag_usage_handle_report(struct call *call);
void flag_usage_on_list_reply(struct call *call, const struct reply *reply);

extern const struct subsystem own_environments_subsystem; /* removes those that expire */
extern const struct subsystem figures_subsystem;          /* the web UI's time series */
void time_series_handle_rest(struct call *call);

extern const struct subsystem timeline_subsystem; /* the history of changes */
void timeline_handle_rest(struct call *call);

/* Provides the OpenAPI description of the REST API, over HTTP and for `confman docs`. */
void openapi_handle_rest(struct call *call);
void openapi_print_json(void);
void openapi_print_markdown(void);

/* Searches this region's audit logs, once the caller is authorized, and passes the result to
 * `then`. The result is NULL if the query asks for another region. */
struct audit_found;
void audit_log_run_search(struct call *call, const struct reply *reply,
                          void (*then)(struct call *call, const struct audit_found *found));
