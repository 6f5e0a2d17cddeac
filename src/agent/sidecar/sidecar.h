/* sidecar: `confman service sidecar` and `confman service certificate`.
 *
 * The first process is the supervisor. It does the work that may block: certificates, registration
 * and health checks. Its children are Envoy, the application and the relay. The relay is a local
 * xDS proxy between Envoy and the cluster members, so that Envoy needs only one unix socket and no
 * private key passes through a member. */
#pragma once
#include "agent/run/run.h"
#include "api/xds/message.h"
#include "base/format.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "core/mesh/mesh.h"
#include "io/loop/loop.h"

#define SIDECAR_LOG(...) cli_error(EXIT_DONE, "mesh: " __VA_ARGS__)

int run_sidecar(const struct options *o, struct arena *arena);
int sidecar_run_certificate_command(const struct options *o, struct arena *arena);

/* ---- files.c ---- */

/* Returns the content of the file dir/name, or an empty span if the file is missing. */
struct span sidecar_read_file(const char *dir, const char *name, struct arena *arena);
/* Writes a file atomically and syncs it; only the owner can access it. On failure, prints the
 * reason and returns false. */
bool sidecar_write_file(const char *dir, const char *name, struct span data);
/* Reads a user-supplied text file and trims the surrounding white space. */
int sidecar_read_trimmed_file(const char *path, struct arena *arena, struct span *out);

/* A service's certificate chain, private key, root certificates and revocation list, as stored in
 * the folder "now" of the sidecar's directory. */
struct tls_credentials {
    struct span chain, key, roots, crl;
    /* Incremented at each update; the symlink "now" points to the folder "now.GENERATION". */
    int64_t generation;
    /* `version` is the version of the CA's state from which `roots` was fetched. `epoch` is the
     * step of CA rotation in which the certificate was issued. */
    int64_t version, epoch;
    int64_t from_s, until_s;
    struct span uri;
};
bool sidecar_load_tls_credentials(const char *dir, struct arena *arena,
                                  struct tls_credentials *out);
bool sidecar_store_tls_credentials(const char *dir, const struct tls_credentials *c,
                                   struct arena *arena);

/* ---- the certificate renewer, which also sends the sidecar's other requests to the cluster
 * ---- */

enum { RENEWER_MEMBERS_MAX = 32 };

/* The certificate renewer. It holds the service's credentials and a connection to one cluster
 * member. */
struct cert_renewer {
    const struct options *options;
    struct mesh_name name;
    const char *dir, *chain_file, *key_file; /* absolute paths */
    const char *members[RENEWER_MEMBERS_MAX];
    size_t n_members, member;
    struct file *lock;
    struct options request_options;
    struct client *client;
    /* True if the connection in `client` authenticates with the service's certificate. */
    bool as_service;
    /* True if the connection in `client` was opened without the user's password. */
    bool skipped_login;
    bool away;     /* no member responded to the last request */
    bool busy;     /* the last request was refused because of a rate limit or overload */
    char why[400]; /* the last error message */
    struct alloc wiping;
    /* The arena `memory` holds the current credentials. `scratch` is reset by each call of
     * cert_renewer_refresh_if_due. */
    struct arena memory, scratch;
    struct tls_credentials held;
    /* The new private key and its signing request (CSR). They are kept until a certificate arrives,
     * so that retries are identical. */
    struct span next_key, request;
    int64_t renew_ms, poll_ms, warn_ms;
};

int cert_renewer_open(struct cert_renewer *renewer, const struct options *o, struct arena *arena);
void cert_renewer_close(struct cert_renewer *renewer);
/* True if a certificate is held and has not expired. */
bool cert_renewer_has_valid_cert(const struct cert_renewer *renewer);
/* Fetches new root certificates and revocation lists, and renews the certificate, each when it is
 * due. Returns the exit status of a failed renewal, else EXIT_DONE. */
int cert_renewer_refresh_if_due(struct cert_renewer *renewer);
int cert_renewer_renew_cert(struct cert_renewer *renewer);
/* Sends an HTTP request to the cluster, trying one member after another. It is a POST of body,
 * which this function releases, or a GET if body is NULL. The caller must json_decref *answer. */
int cert_renewer_send_request(struct cert_renewer *renewer, const char *path, json_t *body,
                              json_t **answer);
void cert_renewer_disconnect(struct cert_renewer *renewer);
bool cert_renewer_connects_with_tls(const struct cert_renewer *renewer, const char *member_address);

/* ---- the sidecar ---- */

/* State in memory that is shared between the supervisor process and its xDS relay process. */
struct sidecar_shared {
    _Atomic int64_t generation; /* generation number of the certificate files on disk */
    /* The CA rotation step (epoch) and the expiry time of the certificate that Envoy has
     * acknowledged. */
    _Atomic int64_t epoch, until_s;
    _Atomic int64_t restarts;
    _Atomic bool ready;
};

struct sidecar {
    const struct options *options;
    struct arena *arena;
    struct cert_renewer renewer;
    struct sidecar_shared *shared;
    /* `id` is the service instance's ID. The others are the addresses of the application, of
     * Envoy's inbound and outbound (`proxy`) listeners, and of Envoy's admin API. */
    const char *id, *app, *inbound, *proxy, *admin;
    int mesh_port;
    uint64_t bootstrap_hash;
    struct rendered_output variables;
    /* The supervisor opens these descriptors, so that they stay open when the relay process
     * restarts. */
    int xds_fd, status_fd, callers_fd;

    char instance[2048]; /* registered instance ID; "" if not registered */
    bool healthy, refused;
    int64_t registered_epoch, check_ms, beat_ms;
};

/* Chooses the ports, writes Envoy's bootstrap file and sets the application's environment variables
 * (bootstrap.c). */
int sidecar_write_bootstrap(struct sidecar *s);
int sidecar_write_grpc_bootstrap(const struct cert_renewer *renewer, struct arena *arena);

/* ---- instance.c ---- */
/* Makes a blocking HTTP request and returns the status code, or 0 on failure. If `method` is NULL,
 * only connects. The response's body is appended to `response_body`, unless that is NULL. */
int sidecar_send_http(const char *address, const char *method, const char *path,
                      struct buf *response_body);
/* Checks the application's health, registers the instance and sends a heartbeat, each when it is
 * due. */
void sidecar_heartbeat_if_due(struct sidecar *s, bool envoy_running);
bool sidecar_deregister(struct sidecar *s); /* deregisters; true if the instance was registered */

/* ---- the relay process ---- */

struct caller_count {
    /* The calling service, HTTP method and path, separated by spaces. */
    char what[XDS_NAME_MAX - 64];
    const char *result;
    int64_t count, seen_ms;
};

struct xds_relay {
    struct sidecar *sidecar;
    struct loop *loop;
    /* The arena `turn` is reset at each event loop iteration; `memory` holds the credentials. */
    struct arena turn, memory;
    struct tls_credentials credentials;
    struct link *links;
    struct guest *guests;
    struct loop_timer tick;
    struct buf token, out;
    /* Unix time at which Envoy's configuration was last known to be up to date. */
    int64_t current_s;
    int64_t rejected;
    /* For each xDS resource type, all resources that Envoy has acknowledged, encoded as one xDS
     * response. */
    struct buf cache[XDS_SERVED];
    int64_t save_ms; /* when to save the cache; 0 if the file is up to date */
    struct buf log;  /* The incomplete last line read from Envoy's access log. */
    struct caller_count callers[XDS_CALLERS_MAX];
    size_t n_callers;
    /* When to send the cluster the counts of this service's callers; 0 if they have not changed. */
    int64_t report_ms;
    size_t n_visitors;
};

/* Creates the shared memory and listens on the unix socket dir/xds.sock. */
int xds_relay_open_listeners(struct sidecar *s, const char *dir);
/* Forks the relay process if *pid is 0, and stores its process ID there. */
void xds_relay_ensure_running(struct sidecar *s, int *pid);
void xds_relay_load_cache(struct xds_relay *r);
void xds_relay_save_cache(struct xds_relay *r);
/* Merges an xDS response that Envoy has acknowledged into the cache. `subscribed_names` lists the
 * resources that Envoy subscribes to. */
void xds_relay_merge_into_cache(struct xds_relay *r, const struct xds_response *response,
                                const struct xds_list *subscribed_names);
struct span xds_relay_get_cached_response(struct xds_relay *r, const struct xds_request *request);
void xds_relay_read_envoy_access_log(void *relay, int fd, int events);
struct span xds_relay_encode_inbound_request_counts(struct xds_relay *r);
/* Accepts a connection that asks for readiness or metrics. */
void xds_relay_accept_status_conn(void *relay, int fd, int events);
