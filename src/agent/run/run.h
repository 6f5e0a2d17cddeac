/* run: `confman run`, which starts a program with its configs and supervises it. */
#pragma once
#include "base/buf.h"
#include "base/cert.h"
#include "cli/options.h"
#include "io/cipher/cipher.h"

int run_run(const struct options *o, struct arena *arena);

/* Returns the environment of --cache-file if it holds configs of this project, "" if it holds
 * others, and NULL if there is no intact file. */
const char *run_cached_environment(const struct options *o, const char *project,
                                   struct arena *arena);

/* With --certificate-dir, the cache file is in that folder, so that the program can start with its
 * certificate when no server answers. */
void run_default_cache_file(struct options *o, struct arena *arena);

/* ---- certificate_dir.c, which `confman certificate issue` uses too ---- */

struct certificate_order {
    const char *names; /* separated by commas */
    const char *ca;    /* may be NULL */
    int64_t ttl_s;     /* -1 for that of the grant */
};
enum cert_name_type certificate_name_type(const char *name);
/* Makes a key, and the body of POST /v1/certificates, on any thread. Returns NULL or a message. */
const char *certificate_order_write(const struct certificate_order *order, struct arena *arena,
                                    struct span *key, struct span *body);

enum { CERTIFICATE_CHAIN = 2, CERTIFICATE_FILES = 4 }; /* Those before the chain hold the key. */
extern const char *const certificate_files[CERTIFICATE_FILES];
struct certificate_dir {
    const char *path;
    struct files *files; /* has the modes and owners; may be NULL */
};
/* Creates and locks the folder. Both functions print errors, and return an exit status. */
int certificate_dir_open(const struct certificate_dir *d, struct arena *arena);
/* Replaces all files at once. `issued` is the server's response, and `note` is kept with them. */
int certificate_dir_write(const struct certificate_dir *d, struct span key,
                          const struct json_t *issued, const char *note, struct arena *arena);

/* ---- the rest ---- */

/* What --on-change asks for. ACTION_WRITE, the default without a program, only writes the files. */
struct on_change {
    enum { ACTION_RESTART, ACTION_SIGNAL, ACTION_EXEC, ACTION_NONE, ACTION_WRITE } action;
    int signal;
    const char *command;
};
/* Prints an error and returns EXIT_USAGE if the options are invalid (options.c). */
int run_check_options(const struct options *o, struct on_change *change);

struct confman_answer;
struct confman_copy;
struct confman_list;
struct confman;
struct templates;

/* The environment variables and files that are generated for the child process. They are compared
 * with the previous result to detect a change. */
struct rendered_output {
    struct buf variables; /* "NAME=value", each ended by NUL */
    struct buf files;     /* path, NUL, enum file_kind (1 byte), length (varint), value */
    /* The configs and secrets that templates use, and the files that templates_expand has made of
     * them, in the form of `files`. Keeping the inputs lets any set of values, such as the last
     * good one, be combined with the current service instances. */
    struct buf inputs, expanded;
    size_t n_variables;
    int64_t revision;
    uint64_t configs_hash; /* a hash of the configs that ignores the values of secrets */
    /* Two hashes of all configs below the prefix, including unused ones. values_hash includes the
     * values of the secrets that they refer to, and templates_hash does not. So if only values_hash
     * changes, a secret has changed. */
    uint64_t templates_hash, values_hash;
    bool has_secrets;
    bool unavailable; /* rendering failed because the server is sealed or overloaded */
    /* True if at least one config has its value from a rollout that is still in progress. */
    bool staged;
    /* libconfman's snapshot of the configs, which is saved to --cache-file; may be NULL. */
    struct confman_answer *snapshot;
};
void rendered_open(struct rendered_output *r);
void rendered_close(struct rendered_output *r); /* wipes the buffers, which may hold secrets */
bool rendered_same(const struct rendered_output *a, const struct rendered_output *b);
/* Appends the names of the variables that differ between two buffers like `variables`. If the
 * program has files, only variables that --map or --secret names count: it is taken not to read the
 * others, which exist for every config. */
void list_stale_variables(const struct options *o, bool has_files, struct span before,
                          struct span after, struct buf *out);
/* Sets templates_hash and values_hash. */
void rendered_hash_configs(const struct confman_list *list, struct rendered_output *out);

/* A renderer turns configs into variables and files, and keeps them, so that a change costs only
 * its own configs. Its functions print an error and return an exit status. */
struct renderer *renderer_open(const struct options *o, const struct templates *templates);
void renderer_close(struct renderer *r);
/* These fail if a value is unresolved or invalid for a variable, or if a secret would be stored on
 * disk. renderer_follow renders what has changed in the copy since its last call. */
int renderer_put_all(struct renderer *r, const struct confman_list *list);
int renderer_follow(struct renderer *r, struct confman_copy *copy, bool *unavailable);
/* Fills `out` with the configs and the secrets of --secret, which it reads. Also fails if two
 * variables have the same name. */
int renderer_finish(struct renderer *r, struct confman *c, struct rendered_output *out);

/* True if the variable can decide which code a program runs, so that the author of a config must
 * not be able to set it (unsafe_env.c). */
bool env_var_can_inject_code(const char *variable);
/* Returns this process's environment with r's variables added or replaced. The array is in the
 * arena, and points into r. */
char **rendered_environment(const struct rendered_output *r, struct arena *arena);
/* Replaces a file atomically and syncs its data. Only its owner can read it. */
enum err write_private_file(const char *path, struct span data) MUST_CHECK;
/* Returns a NULL-terminated array of the secrets that --secret names, each as "NAMESPACE/PATH". */
const char *const *secret_names(const struct options *o, struct arena *arena);

/* The cache of the last values with which the program ran successfully (last_good.c). */
struct last_good_cache {
    const struct options *o;
    const struct templates *templates;
    const char *path; /* NULL if there is no cache */
    bool has_key;
    uint8_t key[CIPHER_KEY];
};
/* Initializes the cache, and reads the key in --cache-key-file if that is given. Prints an error
 * and returns EXIT_USAGE on failure. */
int last_good_cache_open(struct last_good_cache *cache, const struct options *o,
                         const struct templates *templates);
void last_good_cache_close(struct last_good_cache *cache);
void last_good_cache_save(const struct last_good_cache *cache, const struct rendered_output *r);
/* Loads the last saved configs and secrets from the encrypted cache file into `out`, which must be
 * empty. Returns false if there are no such saved values. */
bool last_good_cache_load_encrypted(const struct last_good_cache *cache,
                                    struct rendered_output *out);
/* Loads the cached values from whichever file has them. `out` must be empty, and stays empty if
 * this returns false. Without an encrypted file, the secrets of --secret are read from the
 * server. */
bool last_good_cache_load(const struct last_good_cache *cache, struct confman *c,
                          struct rendered_output *out);

/* Records that the program refused the configs with this templates_hash, for its next start. */
void last_good_cache_refuse(const struct last_good_cache *cache, uint64_t templates_hash);
bool last_good_cache_is_refused(const struct last_good_cache *cache, uint64_t templates_hash);
void last_good_cache_forget_refusal(const struct last_good_cache *cache);

/* Validates the options for registering the program as a service (service.c). Prints an error and
 * returns EXIT_USAGE if they are invalid. */
int service_registration_validate_options(const struct options *o);
struct loop;
struct service_registration;
/* Returns NULL without --service. service_registration_start, service_registration_on_child_exit,
 * service_deregister_instance and service_registration_close then do nothing. */
struct service_registration *service_registration_open(const struct options *o,
                                                       struct confman *client, struct loop *loop);
void service_registration_start(
    struct service_registration *s); /* call when the program has started */
/* Called with `well` true when the child process passes its health check after a start. If a
 * restarted process does not pass in time, the callback is also called once with `well` false. The
 * first start has no such timeout, because the normal startup time is not known yet. Setting a NULL
 * callback cancels the wait. */
typedef void served_ready(void *context, bool well);
void service_registration_set_ready_callback(struct service_registration *s, served_ready *ready,
                                             void *context);
/* True if the health check has passed before and fails now. Failures within the program's normal
 * startup time do not count. */
bool service_registration_is_check_failing(const struct service_registration *s);
/* Returns the ID of the registered instance, or NULL. `s` may be NULL. */
const char *service_registration_id(const struct service_registration *s, struct arena *arena);
/* Call when a child process other than the program exits. That child may have been a health
 * check. */
void service_registration_on_child_exit(struct service_registration *s, int pid, int status);
/* Deregisters the instance, before the program is stopped or after it has exited. Returns true if
 * it was registered. */
bool service_deregister_instance(struct service_registration *s);
void service_registration_close(struct service_registration *s);
