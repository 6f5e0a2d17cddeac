/* consul_int: declarations shared by the modules of `confman import consul --to`. Each module
 * compares one kind of data in Consul with the cluster, and plans writes. Nothing is written until
 * all modules have finished planning. */
#pragma once
#include "api/consul/definition.h"
#include "base/format.h"
#include "base/vec.h"
#include "cli/client.h"
#include "cli/import/import_int.h"
#include "wire/jdoc/jdoc.h"

/* The name of the sessions with which the import holds the locks that are held in Consul. */
#define MIGRATION_SESSION "held in Consul"

enum migration_api { MOVE_CONSUL, MOVE_REST, MOVE_RAW };

struct migration_write {
    /* These fields describe the write in the import's report. It is not listed if `action` is
     * NULL. */
    const char *action, *kind, *name;
    enum migration_api api;
    const char *method, *path; /* for MOVE_RAW, the path is the key to put */
    struct span body;
    /* The record that remembers the item, or NULL. `fingerprint` is its value after the write; if
     * that is NULL, the item is forgotten. */
    const char *record, *fingerprint;
    bool locks; /* The key is to be locked by a new session named MIGRATION_SESSION. */
};

struct move_connection {
    struct options options;
    struct client *client;
    int64_t used_ms;
};

struct migration {
    struct import_session *source; /* after an error, every read returns JSON null */
    struct arena *arena;
    struct move_connection rest, consul;
    int status;           /* exit status of the first failed request to the cluster */
    bool sees_everything; /* Consul hides nothing from the source's token. */
    bool overwrites;      /* Changes that were made here are not spared. */
    bool remembers_acls;  /* An earlier import has left a record of an account or a role. */
    /* These map records to fingerprints: as they were at the start, and as they have yet to be
     * stored. */
    json_t *remembered, *unsaved;
    VEC(struct migration_write) writes;
    json_t *left_out; /* maps "KIND NAME" to the reason why that item is not imported */
    VEC(const char *) warnings;
    const struct jdoc *datacenters; /* the cluster's datacenters, the local one first */
    struct catalog *members; /* a catalog that holds only the nodes of the cluster's members */
};

bool migration_has_failed(const struct migration *m);
/* Returns the client for one of confman's APIs, or NULL once the import has failed. */
struct client *migration_client_for(struct migration *m, enum migration_api api);
/* Reads from Consul. The result has the given type, unless it is JSON null. */
__attribute__((format(printf, 3, 4))) const struct jdoc *
migration_fetch_from_source(struct migration *m, enum jdoc_type type, const char *format, ...);
/* Reads from the cluster. Returns JSON null if the path is not found, or after an error. */
__attribute__((format(printf, 3, 4))) const struct jdoc *
migration_fetch_from_confman_cluster(struct migration *m, enum migration_api api,
                                     const char *format, ...);
/* Returns the array in the field `name` of a JSON object, or an empty array if there is none. */
const struct jdoc *migration_get_json_array(const struct jdoc *object, const char *name);
/* Returns a field's text for the report, with NUL bytes escaped by import_printable_name. */
const char *migration_format_field_for_display(struct migration *m, const struct jdoc *object,
                                               const char *name);
/* Percent-encodes text for one segment of a URL path. */
const char *migration_url_escape(struct migration *m, struct span text);
bool migration_json_equal(const struct jdoc *a, const struct jdoc *b);
/* Adds a write to the plan. If confman's Consul API would reject it, skips it and reports the API's
 * reason. */
void migration_add_write_to_plan(struct migration *m, struct migration_write w);
/* Parses a planned Consul API write with the server's own parser. If that fails, excludes the item
 * from the import and returns false. */
bool migration_parse_planned_consul_write(struct migration *m, const struct migration_write *w,
                                          struct consul_call *out);
__attribute__((format(printf, 2, 3))) void migration_warn(struct migration *m, const char *format,
                                                          ...);
/* True if confman maps this node name to an IP address, as it does with a member's name. Sets
 * *ip. */
bool migration_node_name_to_address(struct migration *m, struct span node,
                                    struct catalog_address *ip);
void migration_skip_item(struct migration *m, const char *kind, const char *name, const char *why);

/* ---- memory.c; a fingerprint of NULL stands for an item that does not exist ---- */

void migration_read_memory(struct migration *m);
const char *migration_fingerprint(struct migration *m, struct span contents);
const char *migration_record_of(struct migration *m, const char *kind, struct span id);
/* True if the item, whose fingerprint in the cluster is `here`, is as the last import left it. */
bool migration_is_unchanged_here(const struct migration *m, const char *record, const char *here);
/* True if the write is needed, and undoes no change that was made here. If it would, reports the
 * item as left out. If the item already is as the write would leave it, remembers that. */
bool migration_may_change(struct migration *m, const struct migration_write *w, const char *here);
void migration_remember(struct migration *m, const char *record, const char *fingerprint);
/* Stores what migration_remember has collected: all of it, or else only full transactions. */
int migration_save_memory(struct migration *m, bool all);
/* Carries out a write of the kind MOVE_RAW, in one transaction with its record. */
int migration_put_with_record(struct migration *m, const struct migration_write *w);

/* ---- acls.c, keys.c, services.c ---- */

void migration_add_acls_to_plan(struct migration *m);
void migration_add_keys_to_plan(struct migration *m);
void migration_add_services_to_plan(struct migration *m);
