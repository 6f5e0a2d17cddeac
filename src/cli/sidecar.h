/* sidecar: `confman service sidecar` and `confman service certificate`.
 *
 * The first process supervises. It does what may block: certificates, registration, health checks.
 * Its children are Envoy, the program, and the relay: an event loop that stands between Envoy and
 * the members, so that Envoy knows one unix socket and no key passes through a member. */
#pragma once
#include "base/format.h"
#include "api/xds/message.h"
#include "cli/cli_int.h"
#include "core/mesh/mesh.h"
#include "io/loop/loop.h"

#define SIDECAR_SAY(...) cli_complain(EXIT_DONE, "mesh: " __VA_ARGS__)

/* ---- sidecar_files.c ---- */

struct span sidecar_read(const char *dir, const char *name, struct arena *arena); /* empty: none */
/* Whole or not at all, synced, and for the owner alone. False: the reason is printed. */
bool sidecar_write(const char *dir, const char *name, struct span data);
/* A file that the user names, without white space around it. */
int sidecar_read_text(const char *path, struct arena *arena, struct span *out);

/* What DIR/now holds. */
struct credentials {
    struct span chain, key, roots, crl;
    int64_t generation;     /* now is a link to the folder "now.GENERATION" */
    int64_t version, epoch; /* of the authority: as of the roots; as of the certificate */
    int64_t from_s, until_s;
    struct span uri;
};
bool credentials_load(const char *dir, struct arena *arena, struct credentials *out);
bool credentials_store(const char *dir, const struct credentials *c, struct arena *arena);

/* ---- sidecar_keeper.c: keeps the credentials fresh, and asks the members ---- */

enum { KEEPER_MEMBERS_MAX = 32 };

struct keeper {
    const struct options *options;
    struct mesh_name name;
    const char *dir, *chain_file, *key_file; /* absolute */
    const char *members[KEEPER_MEMBERS_MAX];
    size_t n_members, member;
    struct file *lock;
    struct options asking;
    struct client *client;
    bool as_service; /* of client */
    bool away;       /* no member answered the last request */
    char why[400];   /* the last refusal */
    struct alloc wiping;
    struct arena memory, scratch; /* of held; of one step */
    struct credentials held;
    struct span next_key, request; /* kept until a certificate comes, so a retry is the same */
    int64_t renew_ms, poll_ms, warn_ms;
};

int keeper_open(struct keeper *k, const struct options *o, struct arena *arena);
void keeper_close(struct keeper *k);
bool keeper_valid(const struct keeper *k);
/* Does what is due. Returns the exit status of a renewal that failed. */
int keeper_step(struct keeper *k);
int keeper_renew(struct keeper *k);
/* Asks the members in turn. Takes body; NULL: a GET. *answer is to be given to json_decref. */
int keeper_ask(struct keeper *k, const char *path, json_t *body, json_t **answer);
void keeper_disconnect(struct keeper *k);
bool keeper_uses_tls(const struct keeper *k, const char *member);

/* ---- the sidecar ---- */

/* In memory that the supervisor and the relay share. */
struct sidecar_shared {
    _Atomic int64_t generation;     /* of the credentials on disk */
    _Atomic int64_t epoch, until_s; /* of those that Envoy has acknowledged */
    _Atomic int64_t restarts;
    _Atomic bool ready;
};

struct sidecar {
    const struct options *options;
    struct arena *arena;
    struct keeper keeper;
    struct sidecar_shared *shared;
    const char *id, *app, *inbound, *proxy, *admin; /* all but id are addresses */
    int mesh_port;
    uint64_t bootstrap_hash;
    struct rendered variables;
    int xds_fd, status_fd, callers_fd; /* opened before the relay, and kept when it restarts */

    char instance[2048]; /* as registered; "": it is not */
    bool healthy, refused;
    int64_t told_epoch, check_ms, beat_ms;
};

/* sidecar_bootstrap.c: ports, Envoy's bootstrap and the program's variables. */
int sidecar_prepare(struct sidecar *s);
int sidecar_grpc_bootstrap(const struct keeper *k, struct arena *arena);

/* sidecar_instance.c */
/* Returns the status, or 0. method NULL: only connects. body: NULL, or gets the answer's. */
int sidecar_http(const char *address, const char *method, const char *path, struct buf *body);
void sidecar_announce(struct sidecar *s, bool envoy_runs);
bool sidecar_withdraw(struct sidecar *s); /* true: it was registered */

/* ---- the relay's process ---- */

struct caller_count {
    char what[XDS_NAME_MAX - 64]; /* "CALLER METHOD PATH" */
    const char *result;
    int64_t count, seen_ms;
};

struct relay {
    struct sidecar *sidecar;
    struct loop *loop;
    struct arena turn, memory; /* memory: of credentials */
    struct credentials credentials;
    struct link *links;
    struct guest *guests;
    struct loop_timer tick;
    struct buf token, out;
    int64_t current_s; /* when the configuration was last known to be current; since 1970 */
    int64_t rejected;
    struct buf cache[XDS_SERVED]; /* responses with all that Envoy has acknowledged */
    int64_t save_ms;              /* 0: the file is up to date */
    struct buf log;               /* an incomplete line of the callers' log */
    struct caller_count callers[XDS_CALLERS_MAX];
    size_t n_callers;
    int64_t report_ms; /* 0: there is no news */
    size_t n_visitors;
};

int relay_prepare(struct sidecar *s, const char *dir);    /* listens at DIR/xds.sock */
void relay_keep_running(struct sidecar *s, int *process); /* starts it if *process is 0 */
void relay_cache_load(struct relay *r);
void relay_cache_save(struct relay *r);
/* Merges an acknowledged response into the cache; names: what Envoy subscribes to. */
void relay_cache_keep(struct relay *r, const struct xds_response *news,
                      const struct xds_list *names);
struct span relay_cache_answer(struct relay *r, const struct xds_request *request);
void relay_callers_read(void *relay, int fd, int events);
struct span relay_callers_report(struct relay *r);
void relay_status_accept(void *relay, int fd, int events);
