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
/* Like client_open and client_close, for a few requests. client_release keeps the connection if the
 * member has served the last request, and the next client for that member takes it over.
 * client_borrow also stays with that member, and reuses the last login with the same password. Use
 * client_open to check the endpoints and to log in again, as for a stream that lasts. */
struct client *client_borrow(const struct options *o);
void client_release(struct client *c);
void client_release_probe(struct client *c); /* does not replace a connection that is kept */
void client_close_idle(void);                /* forgets the kept connection and the login */
/* A special endpoint with which a child process reaches the cluster member that started it. The
 * connection is the child's standard input. */
#define CLIENT_PARENT "parent:"
/* True if the server has finished the last call and its stream is closed. */
bool client_answered(const struct client *c);
/* True if a server has sent valid HTTP/2, so the port and the TLS options are right. */
bool client_reached_server(const struct client *c);
/* True if the last gRPC call was refused because of a rate limit or overload. */
bool client_server_was_busy(const struct client *c);
/* True if a long-running command should reconnect after its last gRPC call was refused: the server
 * was busy, or the token has expired and a new connection will log in again. */
bool client_refusal_is_temporary(const struct client *c);
/* Records why the server cancelled a watch. client_server_was_busy and client_refusal_is_temporary
 * use this reason. */
void client_record_watch_refusal(struct client *c, struct span reason, bool at_creation);
/* Call this after a failed REST request. True if the server has permanently refused the credential,
 * which is either a password or a token that cannot be renewed.
 *
 * A refusal is permanent only if the member is ready, because a member that is starting may not
 * know the credential yet. For a token, all other members must be ready too, because a member that
 * is down might still know the token. */
bool client_credential_is_invalid(const struct client *c);
const char *client_endpoint(const struct client *c); /* the address that c is connected to */
/* Logs in now instead of at the first call. Returns an exit status. */
int client_log_in(struct client *c);

/* Reconnects after a member has rejected the stored login token as unknown. That happens after the
 * member restarts, because it forgets password logins; the other members still know them. The
 * request functions below call this automatically.
 *
 * This function tries two things, in order:
 * 1. Switch to the next endpoint for which the login is valid. This is skipped if the command is
 *    about one specific member.
 * 2. Log in again at the same member, if the login can be renewed.
 *
 * If both fail, it returns false and changes nothing. */
bool client_try_next_member(struct client *c);
/* Switches to the next member that does not report the error `reason` (ERR_NO_LEADER or
 * ERR_UNHEALTHY). Returns false and keeps the connection if no such member exists, or if the
 * command is about one specific member. The request functions below call this after a failure that
 * certainly had no effect. */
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
bool client_failed_write_may_still_commit(const struct client *c, int status);

/* Prints the last error response, which client_http does not print if the option `quiet` is set. */
int client_print_last_error_response(const struct client *c);

/* Returns the HTTP status of the last response, or 0. */
int client_http_status(const struct client *c);
struct span client_token(const struct client *c); /* the token from the login, or "" */

/* Suppresses the message for the error `e` in later gRPC calls. ERR_OK ends the suppression.
 * Returns true if an error was suppressed since the last call of this function. */
bool client_expect(struct client *c, enum err e);
bool client_was_denied(const struct client *c); /* in the last gRPC call */

/* Makes one call with a borrowed client. On EXIT_DONE, *response is the undecoded message, in
 * the arena. */
int grpc_once(const struct options *o, const char *path, const struct buf *request,
              struct arena *arena, struct span *response);

/* ---- leader.c ---- */

/* Reports that the server did not answer in time, with the cause if the server knows it. Returns
 * EXIT_UNREACHABLE. */
int cli_report_timeout(const struct options *o, const char *endpoint, bool logging_in);

/* ---- problem.c ---- */

/* Prints an error response and returns its exit status. Vault's API answers an empty list with 404
 * and no errors; for that, sets *answer to {} and returns EXIT_DONE. */
int cli_print_http_error(const struct options *o, int http_status, const char *request_id,
                         struct span *answer);
/* Suppresses the messages of later HTTP errors whose detail contains `text`. NULL ends the
 * suppression. Returns true if an error was suppressed since the last call of this function. */
bool cli_suppress_http_errors_containing(const char *text);
/* Returns the exit status for an error response: EXIT_REFUSED or EXIT_UNREACHABLE. With the option
 * `quiet`, client_http returns EXIT_REFUSED for every error response instead. */
int cli_map_http_error_to_exit_status(const struct options *o, int http_status, struct span answer);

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
/* Makes the next few REST requests that exceed a rate limit wait a second and try again. */
void client_enable_rate_limit_retries(void);
/* Warns if a response says that the write is provisional, or that it was forwarded to the home
 * region and has not been replicated back to this region yet. Warns at most once. */
void cli_warn_if_write_is_pending(const struct http_header *headers, size_t n);
/* Forgets the session token, unless the user gave one with --session. Call this between a read and
 * a write that is forwarded to the home region.
 *
 * If the write carried the read's token, the home region would first wait until it has received
 * this region's writes. While replication is paused, for example by a full disk, it would then
 * refuse even an emergency write. */
void cli_clear_session_token_unless_user_set(const struct options *o);
/* Deletes a range. Uses several requests if the range has more keys replicated between regions than
 * one transaction can delete. */
int delete_range(const struct options *o, const struct pb_delete_range_request *m,
                 struct arena *arena, struct pb_delete_range_response *out);

/* ---- credentials.c ---- */

/* Gets the user and password that the options specify; both are empty without a user. The password
 * is read only once. Prints an error and returns EXIT_USAGE if it cannot be read. */
int credentials_read(const struct options *o, struct span *user, struct span *password);
/* These functions remember for a while that a member has refused a password, so that it is not sent
 * to that member again. A command that retries could otherwise lock its user out.
 *
 * A command may also read from a second cluster, where a user has the same name but another
 * password. Users are therefore compared by pointer, not by name. Pass the pointer from the options
 * or the context, not a copy. */
void credentials_record_refusal(const char *user, const char *endpoint);
bool credentials_were_refused(const char *user, const char *endpoint);
/* Reads a password from the first line of a file ("-" is standard input). If file is NULL, prompts
 * on the terminal without echo, and again for confirmation if `twice` is set. Prints an error and
 * returns EXIT_USAGE on failure. */
int credentials_password(const char *file, const char *prompt, bool twice, struct buf *out);
/* Returns the project that the token names if it looks like a project's key, or an empty span. */
struct span credentials_key_project(const struct options *o);
/* Appends the value of an Authorization header for HTTP Basic authentication (RFC 7617). */
void credentials_write_basic(struct span user, struct span password, struct buf *out);
/* True if the token is an Authorization value for HTTP Basic authentication. */
bool credentials_are_basic(struct span token);

/* Returns a server's message with the verb's options in place of query parameters, as in --force
 * for force=true. */
const char *cli_name_options(const struct options *o, const char *text, struct arena *arena);

/* These set o->token to the token in a file, or to the output of a shell command. They print an
 * error and return EXIT_USAGE on failure. */
int credentials_use_token_file(struct options *o, const char *path);
int credentials_use_token_command(struct options *o, const char *command);
/* Returns the file in which o->token may be renewed, or NULL. */
const char *credentials_token_file(const struct options *o);
/* True if credentials_token may return another token later. */
bool credentials_token_is_renewed(const struct options *o);
/* Returns o->token, after reading its file again, or running its command if that is due. */
const char *credentials_token(const struct options *o);
/* Returns the project that a JWT's audience seems to name, or an empty span. */
struct span credentials_audience_project(const char *token);
