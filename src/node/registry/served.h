/* served: the certificates that instances serve.
 *
 * A sighting is what the last TLS handshake of a health check, or a program's own report, has
 * shown. It has its own key below KEYS_PKI_SEEN, so a change wakes no watcher of services, and it
 * stays in its region. Its texts are printable ASCII. The leader deletes it after its instance or
 * check has gone. A process without an instance is silent once its report has run out. It may still
 * serve, so it is kept until a successor reports, or until a day after the certificate's end. */
#pragma once
#include "node/pki/pki.h"
#include "node/registry/registry.h"

enum {
    SERVED_SOON_DAYS = 14,
    SERVED_CA_SOON_DAYS = 30,
    SERVED_NAMES_MAX = 20,
    SERVED_TEXT_MAX = 256,       /* bytes of a name, an issuer or a serial number */
    SERVED_PROCESSES_MAX = 5000, /* without an instance, in one environment of a project */
    SERVED_LISTED_MAX = 100,     /* who serve one certificate */
};

/* The states from SERVED_EXPIRING on can be problems. */
enum served_state {
    SERVED_CURRENT,
    SERVED_RENEWED,
    SERVED_EXPIRING,
    SERVED_EXPIRED,
    SERVED_REVOKED
};
extern const char *const served_states[];

struct sighting {
    struct span key;
    uint64_t hash; /* see served_hash */
    struct span serial, issuer;
    struct cert_list names;
    struct span record; /* "STORE/ROLE" if a CA for projects has issued the certificate */
    int64_t from_s, until_s;
    int64_t issued_s; /* The start of its lifetime, which from_s may precede. */
    int64_t since_s;
    /* Either an instance serves it, or a process, whose report ends at ends_s. */
    struct catalog_key_parts place;
    struct span project, environment, client, instance;
    int64_t ends_s;
    int64_t seen_s, began_s; /* its last report, and the first of it or of its predecessors */
};

/* Identifies the first certificate of a PEM text, however its lines are broken. */
uint64_t served_hash(struct span pem, struct arena *arena);
/* The key for what a check of the instance sees, or for its own report if `check` is NULL. */
struct span served_key(struct span instance_key, const struct catalog_check *check,
                       struct arena *arena);
struct span served_process_prefix(struct span grant, struct arena *arena);
/* Plans the write of *s, which has only its key and a process's fields, with the certificate `pem`.
 * An empty one ends the sighting. Nothing is written twice. Returns false if it is malformed. */
bool served_plan(struct node *n, struct sighting s, struct span pem, struct txn *t);
/* Proposes that write for the check at index `at`. If it is lost, the next call repeats it. */
void served_note(struct node *n, const struct catalog_instance *i, size_t at, struct span pem);

/* Visits the live sightings in the order of their keys. *s is valid only during the visit. */
void served_each(struct node *n, void (*visit)(void *context, const struct sighting *s),
                 void *context);
/* True within the last `days` and the last third of a lifetime. */
bool served_ends_soon(struct node *n, int64_t start_s, int64_t until_s, int days);
bool served_ca_ends_soon(struct node *n, const struct pki_ca *ca);
enum served_state served_judge(struct node *n, const struct sighting *s, struct arena *arena);
/* A revocation becomes a problem only after a grace, in which `confman run` replaces it. */
bool served_is_problem(struct node *n, const struct sighting *s, struct arena *arena);
bool served_is_silent(const struct node *n, const struct sighting *s);
/* Who serves it, for people. */
struct span served_by(const struct sighting *s, struct arena *arena);
bool served_may_see(const struct call_request *request, const struct sighting *s);
/* Changes within seconds when the set of sightings with a problem does. */
uint64_t served_problems_hash(const struct node *n);

void served_write_facts(struct jsonw *w, const struct sighting *s);
/* `request` is a struct call_request. */
void served_write_of_instance(void *request, struct jsonw *w, const struct catalog_instance *i,
                              const struct catalog_record *r);
void served_handle_rest(struct call *call);
extern const struct subsystem served_subsystem;
