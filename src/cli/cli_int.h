/* cli_int: what the files of cli share: the options, the connection, the output. */
#pragma once
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include "base/arena.h"
#include "base/buf.h"
#include "base/span.h"
#include "cli/cli.h"
#include "io/terminal/terminal.h"
#include "wire/json/json.h"
#include "wire/protobuf/etcd_pb.h"

enum { EXIT_DONE = 0, EXIT_REFUSED = 1, EXIT_USAGE = 2, EXIT_UNREACHABLE = 3 };

enum { OPTIONS_LIST_MAX = 64, OPTIONS_MAX = 256 };
struct option_list { /* of an option that may be given many times */
    const char *items[OPTIONS_LIST_MAX];
    int n;
};

struct command;

struct rollout_options {
    const char *waves, *bake, *away, *unhealthy, *hours, *query, *min, *max, *reporters;
    struct option_list hook;
    int64_t draft, approvals, errors_max, restarts_percent;
    bool beside, wait;
};

struct options {
    bool quiet;            /* of a request that may be refused: nothing is said */
    bool patient;          /* of one that takes long: it waits for minutes */
    int64_t bump_revision; /* these four: for node_snapshot, which reads them itself */
    bool mark_compacted, skip_hash_check;
    const char *initial_advertise_peer_urls;
    const struct command *of; /* whose they are */
    const char *endpoint, *output, *cacert, *cert, *key;
    const char *range_end, *sort_by, *order;
    const char *peer, *data_dir;
    const char *session, *consistency, *region, *preview, *webhook;
    int64_t regions, confirm_deletions;
    const char *user, *password_file, *token, *new_password_file;
    int64_t max_keys, max_bytes, rate, burst;
    const char *from_endpoint, *from_snapshot, *from_data_dir;
    const char *source_cacert, *source_cert, *source_key;
    const char *source_user, *source_password_file, *source_token;
    const char *source_prefix, *target_prefix, *mark;
    bool overwrite, until_caught_up;
    const char *sink_to, *sink_file;
    const char *source_query;
    bool follow;
    int64_t drain; /* seconds */
    int64_t timeout, limit, revision, lease, nodes, base_port;
    bool insecure_skip_verify, prefix, from_key, keys_only, count_only, serializable;
    bool print_value_only, prev_kv, ignore_value, ignore_lease, progress, physical, once, keys;
    bool no_password;
    bool learner, source_insecure_skip_verify, etcd;
    bool help, json;
    const char *name_space, *version, *versions, *reason, *share_file;
    int64_t shares, threshold;
    const char *from_vault;
    bool renew;
    const char *to_environment, *change_log, *format, *by, *since, *until, *around;
    int64_t minutes;
    int64_t from, to;
    bool dry_run, confirm, force, everything, nested, replace, partial, inherited, all_members;
    const char *args[34];
    int n_args;
    bool stream, own;
    const char *environment, *parent, *type, *verbs, *roles, *kind;
    int64_t key_ttl, grace;
    bool disabled, device;
    const char *client, *state;
    bool flags;
    int64_t ttl;
    struct rollout_options rollout;
    struct option_list label; /* run */
    bool now;
    struct option_list map, file, secret;
    const char *below, *on_change, *cache_file, *run_client, *run_check;
    const char *ns, *service_id, *zone, *tags; /* of services */
    const char *services;                      /* role grant: of which namespace */
    const char *service, *host;                /* run */
    const char *dir, *join_file, *envoy, *health, *status, *otlp, *access_log, *exec; /* sidecar */
    const char *domain, *root_key, *root_key_out, *configs, *secrets;                 /* mesh */
    struct option_list upstream;
    int64_t mesh_port, uses;
    bool only_mesh, mesh_local;
    struct option_list metadata;
    int64_t port;
    bool any;
    bool given[OPTIONS_MAX]; /* by row of the table of options; see options_given */
    char **command;          /* what stands behind "--", ended by NULL; NULL: nothing */
};

struct command {
    const char *name, *arguments, *options; /* options: names, separated by spaces */
    const char *text, *example;
    int args_min, args_max;
    int (*run)(const struct options *o, struct arena *arena);
};

const struct command *cli_command(int i);         /* the table's i-th; NULL: there are no more */
const struct command *cli_find(const char *name); /* NULL: there is none */
int cli_pkcs11(int argc, char **argv);
int cli_complete(int argc, char **argv);
const char *help_summary(const char *command); /* what it does, in some words */
size_t cli_alternative(const char *arguments); /* how long the first of "get KEY|list [KEY|-]" is */
/* The i-th of all options; *name NULL: not one of the command's. False: there are no more. */
bool options_at(int i, const struct command *c, const char **name, const char **value,
                const char **text);
/* Reads options of the command and the words between them. EXIT_DONE or EXIT_USAGE (then told). */
int options_read(const struct command *c, int argc, char **argv, struct options *out);
/* Of whom an import asks: those of `status`. */
int cli_source_options(int argc, char **argv, struct options *out);
bool options_common(int i); /* the i-th is one of every command */
int cli_help(void);
int cli_version(void);
/* All of a command; or, with verb, what it does and the options it takes. */
void help_command(const struct command *c, const char *verb);
bool help_has(const char *command, const char *verb); /* verb NULL: any */
enum { CLI_VERBS_MAX = 16 };
const char *help_verb(const char *command, int i); /* its i-th, alone; NULL: there are no more */
bool help_wants_file(const char *command, const char *verb); /* behind it, not a name */
bool options_number(const char *text, int64_t *out);
bool options_given(const struct options *o, const char *name); /* also as --name=false or 0 */
bool options_listed(const char *list, const char *name); /* list: separated by spaces, or NULL */

/* ---- verb.c ---- */

struct cli_verb { /* a row of verb.def */
    const char *command, *usage, *text;
    const char *takes, *ignores;
};
const struct cli_verb *verb_at(size_t i);                  /* NULL after the last row */
const struct cli_verb *verb_find(const struct options *o); /* NULL if the arguments name none */
bool verb_takes(const struct cli_verb *v, const char *option);
/* Reports and returns EXIT_USAGE if the verb would ignore an option that guards its write. */
int verb_check_option(const struct options *o, const char *option);

/* Tells what the word that stands first wants behind it, or which words there are. EXIT_USAGE. */
int cli_usage(const struct options *o);
void cli_hush(bool hush);         /* nothing is said of what goes wrong, until it ends */
void cli_about(const char *what); /* complaints begin with it from now on; NULL: no longer */
/* The next step after what went wrong, if there is one to tell: a line on standard error. */
void cli_hint(const char *said);
int cli_complain(int status, const char *format, ...) __attribute__((format(printf, 2, 3)));

/* ---- the connection: one call at a time, blocking ---- */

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

/* ---- door.c: the same, with paths and JSON seen to ---- */

/* Appends text as a word of a path or query; those of plain_too stay as they are. */
void path_add(struct buf *b, const char *text, const char *plain_too);
void path_query(struct buf *b, const char *name, const char *value); /* value NULL: nothing */
/* *out: the answer's text, in the arena. path may be used no more. */
int door_text(const struct options *o, const char *method, struct buf *path, struct span body,
              struct arena *arena, struct span *out);
/* *out: the answer, as of jsonr_read_exact, to be given to json_decref; NULL when --output json had
 * it printed, or it is empty. path may be used no more. */
int door_ask(const struct options *o, const char *method, struct buf *path, struct span body,
             json_t **out);
/* The same, whatever --output says. Of a quiet request that is refused, *out is why, if that is
 * JSON. */
int door_read(const struct options *o, const char *method, struct buf *path, struct span body,
              json_t **out);
/* Says on stderr, once, that the server has filtered a list by permissions. */
void note_filtered_list(void);
void path_number(struct buf *b, const char *name, int64_t value); /* 0: nothing */
/* To stdout; lines: for people, each member on a line of its own. */
void door_print(const json_t *value, bool lines);
/* Appends what a file has; "-": standard input. EXIT_USAGE, told. */
enum { DOOR_FILE_MAX = 64 << 20 /* bytes */ };
int door_file(const char *name, struct buf *out);
void print_changes(const json_t *answer); /* its items, as people read them */
/* batch.c: a request that may take more than one transaction: shows how far it is, and what it has
 * changed. */
int change_many(const struct options *o, struct buf *path, struct span body);
/* The same, and shows nothing of it; waits: it may take long though its body is short. *out: what
 * has changed, to be given to json_decref; or NULL. */
int change_request(const struct options *o, struct buf *path, struct span body, bool waits,
                   json_t **out);

struct span client_token(const struct client *c); /* what the login was answered with, or "" */

/* From now on a gRPC refusal with this error is not printed; ERR_OK: all are. Returns whether the
 * one that was expected before has come. */
bool client_expect(struct client *c, enum err e);

/* ---- own_keys.c: the server's own keys ---- */

#define OWN_PREFIX SPAN("confman/")
#define OWN_END SPAN("confman0")

/* Reports and returns EXIT_REFUSED if the range would delete stored keys below confman/ without
 * naming them. */
int own_keys_check(const struct options *o, const struct pb_delete_range_request *m,
                   struct arena *arena);

/* ---- region_keys.c: keys that regions share ---- */

struct http_header;
const char *region_session(const struct options *o); /* the token to send; "": none */
void region_session_hear(const struct options *o, const struct http_header *headers, size_t n);
/* In steps, if the range has too many shared keys for one transaction. */
int delete_range(const struct options *o, const struct pb_delete_range_request *m,
                 struct arena *arena, struct pb_delete_range_response *out);
bool cli_replace_file(const char *path, struct span text); /* atomically, for its owner alone */

/* ---- who we are ---- */

/* The token that `confman login` has kept for the endpoint, appended; false: there is none. */
bool session_token(const struct options *o, struct buf *out);

/* The user and password that the options name, read once; "" no user. EXIT_USAGE: no password can
 * be had (then told). */
int credentials_read(const struct options *o, struct span *user, struct span *password);
/* A password from the first line of a file ("-": standard input), or, without one, asked for on the
 * terminal without being shown, twice if so. EXIT_USAGE, told. */
int credentials_password(const char *file, const char *prompt, bool twice, struct buf *out);

/* Opens, calls, decodes nothing: EXIT_DONE and the response copied into the arena. */
int grpc_once(const struct options *o, const char *path, const struct buf *request,
              struct arena *arena, struct span *response);

/* ---- a command with its configs (run.c) ---- */

struct confman_list;
struct confman;

/* What the command gets: made anew of all there is, and compared. */
struct rendered {
    struct buf variables; /* "NAME=value", each ended by NUL */
    struct buf files;     /* path, NUL, length (8 bytes), value */
    size_t n_variables;
};
void rendered_open(struct rendered *r);
void rendered_close(struct rendered *r); /* wiped */
bool rendered_same(const struct rendered *a, const struct rendered *b);
/* EXIT_USAGE: a value is none for a variable, or a secret in it would stay on a disk; told. c: to
 * ask whether there is a secret; NULL: it is known that there is none. */
int render_configs(const struct options *o, struct confman *c, const struct confman_list *list,
                   struct rendered *r);
int render_secrets(const struct options *o, struct confman *c, struct rendered *r);
/* The last of them. EXIT_USAGE: two would be one variable; told. */
int render_end(const struct rendered *r);
bool decides_code(const char *variable); /* unsafe_env.c: not to be set by who writes a config */
/* Ours and these; in the arena. */
char **rendered_environment(const struct rendered *r, struct arena *arena);
int rendered_write(const struct rendered *r); /* the files */

/* service.c: whether its options go together. EXIT_USAGE, told. */
int served_check(const struct options *o);
struct loop;
struct served;
/* NULL: no service is asked for; the others then do nothing. */
struct served *served_open(const struct options *o, struct confman *client, struct loop *loop);
void served_begin(struct served *s); /* the program has started */
/* Called when its check next passes, and once before that if it takes too long. */
typedef void served_ready(void *context, bool well);
void served_when_ready(struct served *s, served_ready *ready, void *context);
void served_reaped(struct served *s, int id, int status); /* some other process has ended */
/* Before it is stopped, or after its end: deregisters it. True: it was registered. */
bool served_end(struct served *s);
void served_close(struct served *s);

/* ---- output ---- */

extern struct alloc cli_heap;

void write_pair_json(struct jsonw *w, const struct pb_key_value *kv, bool value);
void write_bytes_json(struct jsonw *w, const char *name, struct span bytes);
void write_header_json(struct jsonw *w, const struct pb_response_header *h);
void print_json(struct buf *b); /* with a newline; b is closed */
/* To standard output; false: it cannot be written. */
bool write_bytes(struct span s);
void print_bytes(struct span s);
/* Of a table, or a line of its own: see terminal_escape. print_name: with a line's end. */
void write_name(struct span s);
void print_name(struct span s);
void print_pair(const struct pb_key_value *kv, bool value_only, bool keys_only);

/* The end of the range that the options ask for; "" for one key. *key may be changed. */
struct span range_end_of(const struct options *o, struct span *key, struct arena *arena);

/* ---- commands ---- */

int run_put(const struct options *o, struct arena *arena);
int run_diff(const struct options *o, struct arena *arena);
int run_rollback(const struct options *o, struct arena *arena);
int run_apply(const struct options *o, struct arena *arena);
int run_batch(const struct options *o, struct arena *arena);
int run_export(const struct options *o, struct arena *arena);
int run_draft(const struct options *o, struct arena *arena);
int run_rollout(const struct options *o, struct arena *arena);
/* The member "value" of the words KEY VALUE behind the verb, and "type" if typed. EXIT_USAGE, told.
 */
int cli_value_put(const struct options *o, struct jsonw *w, bool typed, struct arena *arena);
int run_audit(const struct options *o, struct arena *arena);
int run_timeline(const struct options *o, struct arena *arena);
int run_get(const struct options *o, struct arena *arena);
int run_del(const struct options *o, struct arena *arena);
int run_watch(const struct options *o, struct arena *arena);
int run_txn(const struct options *o, struct arena *arena);
int run_lease(const struct options *o, struct arena *arena);
int run_member(const struct options *o, struct arena *arena);
int run_value(const struct options *o, struct arena *arena);
/* Names the regions that did not answer a request about conflicts. */
void region_warn_unreachable(const json_t *answer);
int run_region_review(const struct options *o, bool restore);
int run_region(const struct options *o, struct arena *arena);
int run_cluster(const struct options *o, struct arena *arena);
int run_snapshot(const struct options *o, struct arena *arena);
int run_config(const struct options *o, struct arena *arena);
int run_environment(const struct options *o, struct arena *arena);
/* Before a write to the environment of the options: a name that is nearly one that there is may be
 * a slip. At a terminal it is asked for; elsewhere a line tells. EXIT_USAGE: it is not meant. */
int environment_check(const struct options *o);
int run_run(const struct options *o, struct arena *arena);
void service_print(const json_t *instance); /* one, as a line */
int service_watch(const struct options *o, struct arena *arena);
int run_service(const struct options *o, struct arena *arena);
int run_sidecar(const struct options *o, struct arena *arena);
int run_certificate(const struct options *o, struct arena *arena);
int run_mesh(const struct options *o, struct arena *arena);
int run_secret(const struct options *o, struct arena *arena);
int secret_import(const struct options *o, struct arena *arena);
int run_seal(const struct options *o, struct arena *arena);
int run_schema(const struct options *o, struct arena *arena);
/* Prints the environments and guards that a dry run or a refused change reaches. */
void print_reach(FILE *to, const json_t *answer);
int run_guard(const struct options *o, struct arena *arena);
int run_flag(const struct options *o, struct arena *arena);
/* Of another system's export: flags by name, in our form, into flags, and what they share into
 * *shared (NULL: nothing). How many could not be taken over, each told why; < 0: none, told why. */
int flag_convert(const char *format, const json_t *file, json_t *flags, json_t **shared);
/* Takes out those that need one which is gone, and tells it; how many. */
int flag_heirs(json_t *flags, json_t *gone);
int flag_import(const struct options *o, struct arena *arena);
int run_deliveries(const struct options *o, struct arena *arena);
int run_approle(const struct options *o, struct arena *arena);
int run_quota(const struct options *o, struct arena *arena);
int run_sink(const struct options *o, struct arena *arena);
bool import_is_system(const struct options *o);
int import_system(const struct options *o, struct arena *arena); /* import KIND SOURCE */
int run_mirror(const struct options *o, struct arena *arena);
int run_import(const struct options *o, struct arena *arena);
int run_auth(const struct options *o, struct arena *arena);
int run_user(const struct options *o, struct arena *arena);
int run_role(const struct options *o, struct arena *arena);
int run_account(const struct options *o, struct arena *arena);
void cli_words(struct jsonw *w, const char *list); /* "a,b" as a list of texts */
int cli_grant(const struct options *o);            /* `role grant` and `role revoke` */
int cli_can_i(const struct options *o);
int run_login(const struct options *o, struct arena *arena);
/* method: as GET /v1/login tells of the issuer. *token is in the arena. */
int login_by_issuer(const struct options *o, const json_t *method, struct arena *arena,
                    struct span *token);
int run_logout(const struct options *o, struct arena *arena);
int run_passwd(const struct options *o, struct arena *arena);
int run_whoami(const struct options *o, struct arena *arena);
int run_alarm(const struct options *o, struct arena *arena);
int run_defrag(const struct options *o, struct arena *arena);
int run_hash(const struct options *o, struct arena *arena);
int run_lock(const struct options *o, struct arena *arena);
int run_elect(const struct options *o, struct arena *arena);
int run_status(const struct options *o, struct arena *arena);
int run_completion(const struct options *o, struct arena *arena);
int run_compact(const struct options *o, struct arena *arena);
bool get_request(const struct options *o, struct span key, struct arena *arena,
                 struct pb_range_request *out); /* false: a bad --sort-by or --order, told */
void write_range_json(struct jsonw *w, const struct pb_range_response *r, bool keys_only);
void print_range(const struct options *o, const struct pb_range_response *r);
