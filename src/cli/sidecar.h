/* sidecar: `confman service sidecar` and `confman service certificate`.
 *
 * The first process is the supervisor. It does the work that may block: certificates, registration
 * and health checks. Its children are Envoy, the application and the relay. The relay is an event
 * loop between Envoy and the cluster members, so that Envoy needs only one unix socket and no
 * private key passes through a member. */
#pragma once
#include "base/format.h"
#include "api/xds/message.h"
#include "cli/cli_int.h"
#include "core/mesh/mesh.h"
#include "io/loop/loop.h"

#define SIDECAR_LOG(...) cli_complain(EXIT_DONE, "mesh: " __VA_ARGS__)

/* ---- sidecar_files.c ---- */

/* Empty if the file is missing. */
struct span sidecar_read_file(const char *dir, const char *name, struct arena *arena);
/* Writes a file atomically and syncs it; only the owner can access it. On failure, prints the
 * reason and returns false. */
bool sidecar_write_file(const char *dir, const char *name, struct span data);
/* Reads a user-supplied text file and trims the surrounding white space. */
int sidecar_read_text(const char *path, struct arena *arena, struct span *out);

/* The certificate, key, roots and CRL stored in DIR/now. */
struct credentials {
    struct span chain, key, roots, crl;
    int64_t generation; /* DIR/now is a symlink to the folder "now.GENERATION" */
    /* The CA's version when the roots were fetched; its epoch when the certificate was issued. */
    int64_t version, epoch;
    int64_t from_s, until_s;
    struct span uri;
};
bool credentials_load(const char *dir, struct arena *arena, struct credentials *out);
bool credentials_store(const char *dir, const struct credentials *c, struct arena *arena);

/* ---- the certificate renewer, which also sends the requests to the members ---- */

enum { RENEWER_MEMBERS_MAX = 32 };

/* The certificate renewer: holds the credentials, and the connection to a member. */
struct keeper {
    const struct options *options;
    struct mesh_name name;
    const char *dir, *chain_file, *key_file; /* absolute paths */
    const char *members[RENEWER_MEMBERS_MAX];
    size_t n_members, member;
    struct file *lock;
    struct options asking;
    struct client *client;
    bool as_service; /* `client` authenticates with the service's certificate */
    bool away;       /* no member responded to the last request */
    char why[400];   /* the last error message */
    struct alloc wiping;
    struct arena memory, scratch; /* memory backs `held`; scratch is reset at each step */
    struct credentials held;
    /* Key and CSR, kept until a certificate arrives so that retries are identical. */
    struct span next_key, request;
    int64_t renew_ms, poll_ms, warn_ms;
};

int renewer_open(struct keeper *k, const struct options *o, struct arena *arena);
void renewer_close(struct keeper *k);
/* True if a certificate is held and has not expired. */
bool renewer_has_valid_cert(const struct keeper *k);
/* Polls the trust bundle and renews the certificate when due. Returns the exit status of a failed
 * renewal, else EXIT_DONE. */
int renewer_step(struct keeper *k);
int renewer_renew(struct keeper *k);
/* Sends a request, trying one member after another. Releases body; if it is NULL, the request is a
 * GET. The caller must json_decref *answer. */
int renewer_request(struct keeper *k, const char *path, json_t *body, json_t **answer);
void renewer_disconnect(struct keeper *k);
bool renewer_uses_tls(const struct keeper *k, const char *member);

/* ---- the sidecar ---- */

/* State in memory shared between the supervisor and the relay. */
struct sidecar_shared {
    _Atomic int64_t generation; /* generation of the credentials on disk */
    /* The epoch and expiry time of the certificate that Envoy has acknowledged. */
    _Atomic int64_t epoch, until_s;
    _Atomic int64_t restarts;
    _Atomic bool ready;
};

struct sidecar {
    const struct options *options;
    struct arena *arena;
    struct keeper keeper;
    struct sidecar_shared *shared;
    const char *id, *app, *inbound, *proxy, *admin; /* all except id are addresses */
    int mesh_port;
    uint64_t bootstrap_hash;
    struct rendered variables;
    /* Opened by the supervisor, so they survive a restart of the relay. */
    int xds_fd, status_fd, callers_fd;

    char instance[2048]; /* registered instance ID; "" if not registered */
    bool healthy, refused;
    int64_t told_epoch, check_ms, beat_ms;
};

/* Chooses the ports, writes Envoy's bootstrap file and sets the application's environment variables
 * (sidecar_bootstrap.c). */
int sidecar_prepare(struct sidecar *s);
int sidecar_grpc_bootstrap(const struct keeper *k, struct arena *arena);

/* ---- sidecar_instance.c ---- */
/* Makes a blocking HTTP request and returns the status code, or 0 on failure. If method is NULL,
 * only connects. If body is not NULL, the response body is appended to it. */
int sidecar_http(const char *address, const char *method, const char *path, struct buf *body);
/* Checks health, registers the instance and sends a heartbeat, each when due. */
void sidecar_report_health(struct sidecar *s, bool envoy_runs);
bool sidecar_deregister(struct sidecar *s); /* deregisters; true if the instance was registered */

/* ---- the relay process ---- */

struct caller_count {
    char what[XDS_NAME_MAX - 64]; /* "CALLER METHOD PATH" */
    const char *result;
    int64_t count, seen_ms;
};

struct relay {
    struct sidecar *sidecar;
    struct loop *loop;
    struct arena turn, memory; /* turn is reset at each loop iteration; memory backs credentials */
    struct credentials credentials;
    struct link *links;
    struct guest *guests;
    struct loop_timer tick;
    struct buf token, out;
    int64_t current_s; /* Unix time at which the configuration was last known to be current */
    int64_t rejected;
    /* Per type, a response with all resources that Envoy acknowledged. */
    struct buf cache[XDS_SERVED];
    int64_t save_ms; /* when to save the cache; 0 if the file is up to date */
    struct buf log;  /* an incomplete line of the callers' log */
    struct caller_count callers[XDS_CALLERS_MAX];
    size_t n_callers;
    int64_t report_ms; /* when to report the callers; 0 if nothing has changed */
    size_t n_visitors;
};

int relay_prepare(struct sidecar *s, const char *dir);      /* listens at DIR/xds.sock */
void relay_ensure_running(struct sidecar *s, int *process); /* starts the relay if *process is 0 */
void relay_cache_load(struct relay *r);
void relay_cache_save(struct relay *r);
/* Merges an acknowledged response into the cache. `names` are the resources that Envoy subscribes
 * to. */
void relay_cache_merge(struct relay *r, const struct xds_response *news,
                       const struct xds_list *names);
struct span relay_cache_response(struct relay *r, const struct xds_request *request);
void relay_callers_read(void *relay, int fd, int events);
struct span relay_callers_report(struct relay *r);
void relay_status_accept(void *relay, int fd, int events);
