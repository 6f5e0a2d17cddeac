/* vault_int: what the files of `confman secret import` share.
 *
 * secret_import.c copies mounts and data, and vault_records.c remembers what was copied.
 * vault_logins.c copies ACL policies and the roles of auth
 * methods, and leaves a role behind if it could do more here than in Vault. vault_rules.c compares
 * policy rules for it, without I/O. */
#pragma once
#include "base/format.h"
#include "cli/client.h"
#include "cli/options.h"
#include "io/fetch/fetch.h"
#include "wire/json/json.h"

struct import {
    /* A copy of the options with `quiet` set, because errors go into the final report instead of
     * stderr. */
    struct options options;
    const char *url; /* base URL of the source Vault's API */
    struct arena *arena;
    struct client *client;
    struct fetch source;
    struct buf answer;
    /* Error of the last request that returned NULL; "" if the path was not found. */
    const char *why;
    int status; /* anything but EXIT_DONE aborts the import, e.g. if a server is unreachable */
    json_t *counts, *left, *left_by_mount;
    /* Paths of the items that were updated because they still had confman's default values. */
    json_t *replaced_defaults;
    const char *mount; /* the mount being copied, with its trailing slash */
    json_t *records;   /* the fingerprints of the items that imports have written, by path */
    json_t *batch;
    size_t batch_bytes;

    /* The mounts, secrets and transit keys that are copies of Vault's, by path. */
    json_t *copied;
    json_t *unserved;   /* paths of Vault's mounts that confman has no engine for */
    json_t *role_names; /* confman's roles by their lower-case names; NULL if unreadable */
    /* Maps a policy's name to its rules, or to the reason why no role may have it. */
    json_t *policies;
    /* What confman has that did not come from Vault, as {MOUNT: {NAME: [PATH, ...]}}. Each PATH is
     * a request that reaches the item. NULL until a role needs it. */
    json_t *foreign;
    /* Both have the keys "auth/" (every login), MOUNT, and MOUNT followed by a role ID. `blocked`
     * holds the reason why these logins cannot move. `entity_rules` holds the rules that Vault's
     * entities and groups add to them. */
    json_t *blocked, *entity_rules;
};

#define TEXT(im, ...) arena_format((im)->arena, __VA_ARGS__)

/* ---- secret_import.c ---- */

/* Both return the "data" of the response, which the caller must json_decref. On failure, they
 * return NULL with the reason in im->why. */
json_t *import_ask_vault(struct import *im, const char *path, const char *query);
json_t *import_ask_confman(struct import *im, const char *method, const char *path,
                           const json_t *body);
void import_skip(struct import *im, const char *what, const char *why);
json_t *import_read_or_skip(struct import *im, const char *path);
/* Reads a path that may be missing in Vault. Any other failure is added to the report. */
json_t *import_read_optional(struct import *im, const char *path, const char *query);
/* Sets *here to confman's copy of an item, or to NULL if there is none. Returns false if the read
 * failed; the failure is added to the report. */
bool import_read_target(struct import *im, const char *path, json_t **here);
/* Lists a Vault folder and calls `each` with the path of every entry. */
void import_each_in(struct import *im, const char *folder,
                    void (*each)(struct import *im, const char *path));
bool import_settings_differ(json_t *here, json_t *there);
/* Writes `there` to confman, unless import_may_replace forbids it. Returns true if confman then has
 * Vault's settings. */
bool import_sync(struct import *im, const char *kind, const char *path, json_t *here,
                 json_t *there);
/* The same for settings that exist with their mount. It releases `there`. */
void import_sync_settings(struct import *im, const char *kind, const char *path, json_t *there);
const char *import_kind_of_mount(const json_t *mount);

/* ---- vault_pki.c ---- */

/* Reports a CA at im->mount in confman that is not Vault's. `mount_path` is "sys/mounts/NAME". */
bool import_is_foreign_ca(struct import *im, const char *mount_path);
/* Copies the URLs, and says how to move the CA unless confman has an issuer. */
void import_pki_config(struct import *im);
void import_pki_role(struct import *im, const char *path);

/* ---- vault_records.c: `here` is confman's copy of the item at `path`, or NULL ---- */

void import_read_records(struct import *im);
/* True if an import has written the item, and it has not changed in confman since. */
bool import_is_unedited(struct import *im, const char *path, const json_t *here);
/* Returns true if the item may be written. Otherwise it is added to the report. An item that no
 * import has written may be replaced only if it `has_defaults`. */
bool import_may_replace(struct import *im, const char *path, const json_t *here, bool has_defaults);
/* Remembers that `here` is a copy of Vault's item. */
void import_record(struct import *im, const char *path, const json_t *here);
/* Reports the imported policies and roles that only confman still has. */
void import_report_deleted_in_vault(struct import *im);

/* ---- vault_logins.c ---- */

/* Reads an item in confman, with the role ID if it is an AppRole. Returns NULL on failure. */
json_t *import_read_copy(struct import *im, const char *path);

void import_acl_policies(struct import *im);
/* Finds the logins that Vault restricts by other means than their roles. */
void import_find_login_restrictions(struct import *im);
/* Leaves behind the roles that `logins`, a key of im->blocked, stands for. */
void import_block_logins(struct import *im, const char *logins, const char *why);
void import_role(struct import *im, const char *path);
void import_approle(struct import *im, const char *path);

/* ---- vault_rules.c: `rules` is a result of policy_parse_acl ---- */

/* Returns why confman would allow a request that these rules refuse in Vault, or NULL. */
const char *import_rules_widen(struct import *im, json_t *rules);
/* Adds to `out` the rules with a template that has another value, or none, in confman. */
void import_rules_with_templates(struct import *im, json_t *rules, json_t *out);
/* Returns the pattern of a rule in `dropped` that may restrict one of `kept`, or NULL. */
const char *import_rules_find_override(struct import *im, json_t *dropped, json_t *kept);
/* Returns the capabilities that the rules grant on the path. */
unsigned import_rules_grant(json_t *rules, const char *path);
/* Returns the name of an item in im->foreign on which `rules` grant more than `before`, or NULL.
 * `before` may be NULL. */
const char *import_rules_find_foreign(struct import *im, json_t *rules, json_t *before);
/* True if the rules let their holder change policies, mounts or roles, and so gain any access. */
bool import_rules_administer(json_t *rules);
