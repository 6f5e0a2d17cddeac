/* client: the blocking connection to a server, one call at a time, and the user's credentials. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"
#include "wire/protobuf/etcd_pb.h"

struct client;

/* Tries the endpoints in order, and prefers a member that answers and has a leader. Prints an error
 * and returns NULL if it cannot connect to any. */
struct client *client_open(const struct options *o);
void client_close(struct client *c);
/* A special endpoint with which a child process reaches the cluster member that started it. The
 * connection is the child's standard input. */
#define CLIENT_PARENT "parent:"
/* True if the server has finished the last call and its stream is closed. */
bool client_answered(const struct client *c);
const char *client_endpoint(const struct client *c); /* the address that c is connected to */
/* Logs in now instead of at the first call. Returns an exit status. */
int client_log_in(struct client *c);

/* Recovers after a member has rejected the stored login token as unknown. A member forgets password
 * logins when it restarts, but the other members keep them. This function therefore reconnects to
 * the next endpoint for which the login is valid, unless the command is about one specific member.
 *
 * Failing that, it logs in again at the same member, if the login can be renewed. Otherwise it
 * returns false and changes nothing. The request functions below call it automatically. */
bool client_try_next_member(struct client *c);
/* Reconnects to another member after a request has failed with `reason` (ERR_NO_LEADER or
 * ERR_UNHEALTHY). It picks the next endpoint that does not report the same problem. Returns false
 * and changes nothing if there is none, or if the command is about one specific member. The request
 * functions below call it when the failed request certainly had no effect. */
bool client_try_healthy_member(struct client *c, enum err reason);

/* Makes a unary gRPC call and returns an exit status. c owns *response, which is valid until the
 * next call. */
int client_call(struct client *c, const char *path, const struct buf *request,
                struct span *response);

/* A gRPC stream: call client_begin, then client_send and client_next any number of times. */
int client_begin(struct client *c, const char *path);
int client_send(struct client *c, const struct buf *message);
/* Begins a stream with a single request. Read the responses with client_next. */
int client_ask(struct client *c, const char *path, const struct buf *request);
/* Waits for the next message, without a timeout if for_ever is set. Returns EXIT_DONE with a NULL
 * message->data if the server ended the stream without an error. */
int client_next(struct client *c, bool for_ever, struct span *message);

/* Sends a GET request, and passes each part of the body to `take` as it arrives. Stops if `take`
 * fails. */
int client_download(struct client *c, const char *path, int (*take)(void *, struct span),
                    void *context);

/* Like client_download, for a stream that may be idle for a long time. */
int client_follow(struct client *c, const char *path, int (*take)(void *, struct span),
                  void *context);

/* Sends a REST request. c owns *answer, the response body, which is valid until the next call. */
int client_http(struct client *c, const char *method, const char *path, struct span body,
                struct span *answer);

/* True if the last client_http call was a write that may still take effect, although it failed with
 * the exit status `status`. */
bool client_write_is_uncertain(const struct client *c, int status);

/* Prints the last error response, which client_http does not print if the option `quiet` is set. */
int client_report_refusal(const struct client *c);

/* Returns the HTTP status of the last response, or 0. */
int client_http_status(const struct client *c);
struct span client_token(const struct client *c); /* the token from the login, or "" */

/* Makes later gRPC calls print no message if they fail with the error `e`. Pass ERR_OK to print all
 * errors again. Returns true if the error given to the previous client_expect call has occurred
 * since then. */
bool client_expect(struct client *c, enum err e);

/* Connects, makes one call and disconnects. On EXIT_DONE, *response is the undecoded message, in
 * the arena. */
int grpc_once(const struct options *o, const char *path, const struct buf *request,
              struct arena *arena, struct span *response);

/* ---- timeout.c ---- */

/* Reports that the server did not answer in time, with the cause if the server knows it. Returns
 * EXIT_UNREACHABLE. */
int cli_report_timeout(const struct options *o, const char *endpoint, bool logging_in);

/* ---- problem.c ---- */

/* Prints an error response and returns EXIT_REFUSED. Vault's API answers an empty list with 404 and
 * no errors; for that, sets *answer to {} and returns EXIT_DONE. */
int cli_print_http_error(const struct options *o, int http_status, const char *request_id,
                         struct span *answer);
/* Makes cli_print_http_error skip an error whose detail contains `text`; NULL ends that. Returns
 * true if an error was skipped since the previous call. */
bool cli_suppress_http_errors_containing(const char *text);
/* Like cli_print_http_error, but returns EXIT_UNREACHABLE if the cluster has no quorum. That
 * matches other reads, which time out in this case and so exit with EXIT_UNREACHABLE. A download
 * instead waits long enough to receive the server's error. */
int cli_print_download_error(const struct options *o, int http_status, const char *request_id,
                             struct span *answer);

/* ---- own_keys.c: the server's own keys ---- */

#define OWN_PREFIX SPAN("confman/")
#define OWN_END SPAN("confman0")

/* Prints an error and returns EXIT_REFUSED if the deletion would include secrets, encryption keys
 * or CAs. A range that lies entirely within their prefix counts as deliberate, and is allowed. */
int cli_reject_delete_if_range_has_secrets(const struct options *o,
                                           const struct pb_delete_range_request *m,
                                           struct arena *arena);

/* Counts the keys in a range. The count is -1 if the caller lacks read permission. */
int count_keys(const struct options *o, struct span key, struct span end, struct arena *arena,
               int64_t *count);
/* Adds the number of keys in the range to the report of a dry run, if the user may read them. */
int dry_run_add_key_count_to_report(const struct options *o,
                                    const struct pb_delete_range_request *m, struct arena *arena);

/* ---- region_keys.c: keys that regions share ---- */

struct http_header;
/* Returns the session token for reads across regions, or "". */
const char *cli_get_session_token(const struct options *o);
void cli_update_session_token(const struct options *o, const struct http_header *headers, size_t n);
/* Forgets the session token, which records the cross-region writes that this command has seen. Does
 * nothing if the user has given --session. Call it after a read, before sending a write that is
 * forwarded to the home region.
 *
 * The token would make the home region wait until it has received all of this region's writes. A
 * home region that has paused replication, for example on a full disk, would then refuse even an
 * emergency write. */
void cli_clear_session_token_unless_user_set(const struct options *o);
/* Deletes a range. Uses several requests if the range has more keys replicated between regions than
 * one transaction can delete. */
int delete_range(const struct options *o, const struct pb_delete_range_request *m,
                 struct arena *arena, struct pb_delete_range_response *out);

/* ---- credentials.c ---- */

/* Gets the user and password that the options specify; both are empty without a user. The password
 * is read only once. Prints an error and returns EXIT_USAGE if it cannot be read. */
int credentials_read(const struct options *o, struct span *user, struct span *password);
/* Reads a password from the first line of a file ("-" is standard input). If file is NULL, prompts
 * on the terminal without echo, and again for confirmation if `twice` is set. Prints an error and
 * returns EXIT_USAGE on failure. */
int credentials_password(const char *file, const char *prompt, bool twice, struct buf *out);
/* Appends the value of an Authorization header for HTTP Basic authentication (RFC 7617). */
void credentials_write_basic(struct span user, struct span password, struct buf *out);
/* True if the token is an Authorization value for HTTP Basic authentication. */
bool credentials_are_basic(struct span token);
