/* client: the blocking connection to a server, one call at a time, and the user's credentials. */
#pragma once
#include "base/buf.h"
#include "cli/options.h"
#include "wire/protobuf/etcd_pb.h"

struct client;

/* Tries the endpoints in turn. NULL: none answers; then it was told on standard error. */
struct client *client_open(const struct options *o);
void client_close(struct client *c);
/* The endpoint of a process that a member started: its standard input is the connection. */
#define CLIENT_PARENT "parent:"
bool client_answered(const struct client *c); /* the server ended the last call */

/* The exit status; response (in c's memory until the next call) is the answer's message. */
int client_call(struct client *c, const char *path, const struct buf *request,
                struct span *response);

/* A stream: begin, send any number of messages, take what comes. */
int client_begin(struct client *c, const char *path);
int client_send(struct client *c, const struct buf *message);
/* The same for one message that all is asked with; answers by client_next. */
int client_ask(struct client *c, const char *path, const struct buf *request);
/* Waits for the next message, also beyond the time-out when for_ever. EXIT_DONE with an empty
 * *message.data: the server ended the stream well. */
int client_next(struct client *c, bool for_ever, struct span *message);

/* GET path; what comes is given away as it comes, until take fails. */
int client_download(struct client *c, const char *path, int (*take)(void *, struct span),
                    void *context);

/* The same of what may be silent for long. */
int client_follow(struct client *c, const char *path, int (*take)(void *, struct span),
                  void *context);

/* A request of the REST door, and the answer's body (in c's memory until the next call). */
int client_http(struct client *c, const char *method, const char *path, struct span body,
                struct span *answer);

struct span client_token(const struct client *c); /* what the login was answered with, or "" */

/* From now on a gRPC refusal with this error is not printed; ERR_OK: all are. Returns whether the
 * one that was expected before has come. */
bool client_expect(struct client *c, enum err e);

/* Opens, calls, decodes nothing: EXIT_DONE and the response copied into the arena. */
int grpc_once(const struct options *o, const char *path, const struct buf *request,
              struct arena *arena, struct span *response);

/* ---- timeout.c ---- */

/* Reports that the server did not answer in time, with the cause if the server knows it. Returns
 * EXIT_UNREACHABLE. */
int timeout_explain(const struct options *o, const char *endpoint, bool logging_in);

/* ---- own_keys.c: the server's own keys ---- */

#define OWN_PREFIX SPAN("confman/")
#define OWN_END SPAN("confman0")

/* Reports and returns EXIT_REFUSED if the range would delete stored keys below confman/ without
 * naming them. */
int own_keys_check(const struct options *o, const struct pb_delete_range_request *m,
                   struct arena *arena);

/* Adds the number of keys in the range to the report of a dry run, if the user may read them. */
int report_key_count(const struct options *o, const struct pb_delete_range_request *m,
                     struct arena *arena);

/* ---- region_keys.c: keys that regions share ---- */

struct http_header;
const char *region_session(const struct options *o); /* the token to send; "": none */
void region_session_hear(const struct options *o, const struct http_header *headers, size_t n);
/* In steps, if the range has too many shared keys for one transaction. */
int delete_range(const struct options *o, const struct pb_delete_range_request *m,
                 struct arena *arena, struct pb_delete_range_response *out);

/* ---- who we are ---- */

/* The user and password that the options name, read once; "" no user. EXIT_USAGE: no password can
 * be had (then told). */
int credentials_read(const struct options *o, struct span *user, struct span *password);
/* A password from the first line of a file ("-": standard input), or, without one, asked for on the
 * terminal without being shown, twice if so. EXIT_USAGE, told. */
int credentials_password(const char *file, const char *prompt, bool twice, struct buf *out);
