/* vault: HashiCorp Vault's HTTP API as pure translation: requests, routes, fields and answers.
 *
 * Which engine a path belongs to depends on the mounts, so the node asks in steps: the request,
 * then the route below the mount, then the fields of that route. Statuses and the error texts that
 * clients match on are those of Vault 2.0.1. What is not offered is refused, never ignored. */
#pragma once
#include "api/http/http.h"
#include "base/format.h"
#include "core/secret/secret.h"

/* In sys/import-records, the fingerprint of an item that was deleted in confman. */
#define VAULT_IMPORT_DELETED "deleted"

enum vault_engine {
    VAULT_ENGINE_NONE,
    VAULT_ENGINE_SYS,
    VAULT_ENGINE_CUBBYHOLE,
    VAULT_ENGINE_KV1,
    VAULT_ENGINE_KV2,
    VAULT_ENGINE_TRANSIT,
    VAULT_ENGINE_DATABASE,
    VAULT_ENGINE_PKI,
    VAULT_ENGINE_TOKEN, /* auth methods, from here on */
    VAULT_ENGINE_APPROLE,
    VAULT_ENGINE_USERPASS,
    VAULT_ENGINE_JWT,
    VAULT_ENGINE_KUBERNETES,
};

/* Root may ask every route, and so may whoever a policy allows it. Who else may: */
enum vault_access {
    VAULT_OPEN = 1 << 0,  /* anybody, without a token */
    VAULT_TOKEN = 1 << 1, /* any valid token */
    VAULT_USER = 1 << 2,  /* any user of confman */
    /* whoever has a role with rights to the key of */
    VAULT_SECRET = 1 << 3,
    VAULT_NAMESPACE = 1 << 4,
    VAULT_SEAL_KEY = 1 << 5,
    VAULT_KEY = 1 << 6,     /* a transit key */
    VAULT_KEY_USE = 1 << 7, /* the same, or a CA's grant; the right to read is enough */
    VAULT_ROLE = 1 << 8,    /* a role or user of an auth method; for reading only */
    /* and besides: */
    VAULT_SUDO = 1 << 9,     /* a policy has to grant "sudo" too */
    VAULT_CREATES = 1 << 10, /* POST takes "create" while that key is absent */
    VAULT_WRITES = 1 << 11,  /* a role needs the right to write, even for GET */
    VAULT_LOCAL = 1 << 12,   /* this member answers without asking the leader */
    VAULT_FOLDS = 1 << 13,   /* the name is taken in lower case */
    /* The route changes no data of the home region, so it works while that region is unreachable */
    VAULT_REGIONAL = 1 << 14,
    /* Exempt from rate limits: status requests, and the renewal or revocation of the caller's own
     * token, like that of a lease. */
    VAULT_UNMETERED = 1 << 15,
    VAULT_LOGIN = 1 << 16, /* counts only against the rate limits that cover logins */
};

#define VAULT_TOKEN_FIELDS                                                                         \
    "token_ttl:d token_max_ttl:d token_explicit_max_ttl:d token_period:d token_num_uses:i "        \
    "token_policies:p token_no_default_policy:b token_bound_cidrs:c alias_metadata:m "             \
    "token_type:s=default|service|batch|default-service|default-batch policies>token_policies "    \
    "period>token_period ttl>token_ttl max_ttl>token_max_ttl num_uses>token_num_uses "             \
    "bound_cidrs>token_bound_cidrs"
#define VAULT_APPROLE_FIELDS                                                                       \
    VAULT_TOKEN_FIELDS " bind_secret_id:b=true local_secret_ids:b secret_id_num_uses:i "           \
                       "secret_id_ttl:d secret_id_bound_cidrs:c=null"
#define VAULT_TUNE_FIELDS                                                                          \
    "description:s default_lease_ttl:t max_lease_ttl:t options:m force_no_cache:b "                \
    "listing_visibility:s=|hidden|unauth token_type:s=default-service|default-batch|service|batch"
/* Fields that are not offered, but that clients expect to read back with their empty values. */
#define VAULT_JWT_CONFIG_UNSET                                                                     \
    "oidc_client_id:s oidc_response_mode:s oidc_response_types:l provider_config:m jwks_pairs:l "  \
    "unsupported_critical_cert_extensions:l"
#define VAULT_JWT_ROLE_UNSET "groups_claim:s max_age:d oidc_scopes:l=null verbose_oidc_logging:b"
#define VAULT_KUBERNETES_CONFIG_UNSET "use_annotations_as_alias_metadata:b"
#define VAULT_KUBERNETES_ROLE_UNSET "bound_service_account_namespace_selector:s"
#define VAULT_TOKEN_ROLE_UNSET "period:d explicit_max_ttl:d allowed_entity_aliases:l=null"

enum vault_op {
#define VAULT(NAME, methods, engine, path, access, handler, fields) VAULT_##NAME,
#include "api/vault/path.def"
#undef VAULT
    VAULT_OPS,
};

enum {
    VAULT_PATH_MAX = 2048,
    VAULT_BATCH_MAX = 1000, /* items of one transit request, or of any list in a field */
};

/* ---- requests ---- */

enum vault_method {
    VAULT_GET,
    VAULT_LIST,
    VAULT_HEAD,
    VAULT_POST,
    VAULT_PATCH,
    VAULT_DEL,
    VAULT_OTHER
};

struct vault_request {
    enum vault_method method;
    char *path;  /* below /v1/, decoded, without a final slash */
    bool native; /* it came to the native address */
    bool folder; /* the path had a final slash */
    bool help;
    int64_t wrap_ttl_s; /* 0: the answer is not wrapped */
    struct span reason; /* for the audit log */
    int64_t confirm_deletions;
};

/* Whether the native address hands the path to this door. */
bool vault_takes(struct span path);
/* ERR_NOT_FOUND, ERR_BAD_REQUEST, ERR_MEDIA_TYPE, with *detail. */
enum err vault_request_read(const struct http_request *http, bool native, struct arena *arena,
                            struct vault_request *out, const char **detail) MUST_CHECK;

struct vault_route {
    enum vault_op op;
    enum vault_engine engine;
    unsigned access;
    const char *methods, *path, *fields;
};
extern const struct vault_route vault_routes[VAULT_OPS];

struct vault_names {
    const char *name, *more; /* the first and second variable of the path, or "" */
    const char *word;        /* which of a|b */
};
/* ERR_NOT_FOUND, ERR_METHOD_NOT_ALLOWED. path: below the mount. */
enum err vault_route_find(enum vault_engine engine, enum vault_method method, const char *path,
                          struct arena *arena, const struct vault_route **out,
                          struct vault_names *names) MUST_CHECK;

/* ---- fields; every json_t that is returned is the caller's ---- */

/* The body as an object; of requests without one, the query parameters that the route knows.
 * Secrets are read with jsonr_read_lossless. NULL: *why. */
json_t *vault_parse_params(const struct http_request *http, enum vault_method method,
                           const struct vault_route *route, struct arena *arena, const char **why);
/* Removes the members that only repeat the mount or the name in the request's path: node-vault
 * sends all arguments of a call in the body too. parameters may be NULL. */
void vault_drop_params_duplicated_in_url(json_t *parameters, const struct vault_route *route,
                                         const char *mount, const char *name);

/* Checks parameters against a list of "name:type", "name:type=default" and "old>name", and returns
 * them in one canonical form, since clients send numbers, lists and truth values as text too.
 *   s string ("=a|b": one of these)   i whole number    b truth value    d duration, as seconds
 *   w duration, or -1                 l list of strings p policy names   c CIDR blocks
 *   m map of strings                  o object          a anything
 *   t duration, or "" to keep it as it is: Vault's Go client sends that for each TTL it leaves out
 * Nulls are left out. An unknown field is refused unless its value asks for nothing. NULL: *why. */
json_t *vault_validate_and_convert_param_types(const char *fields, json_t *parameters,
                                               struct arena *arena, const char **why);
/* If the route updates stored settings, adds to `in` the default of each parameter that
 * vault_validate_and_convert_param_types left out: a null, or "" for a choice. Go clients encode an
 * empty list as null. Durations keep their values, as in Vault. Except in a patch, null resets only
 * fields that grant access: existing clients send it for "unchanged", and must not lose a
 * restriction or data. */
void vault_apply_defaults_for_null_params(const struct vault_route *route, enum vault_method method,
                                          json_t *parameters, json_t *in);
/* Those fields of a record, with defaults for what it lacks. */
json_t *vault_copy_record_fields_with_defaults(const char *fields, json_t *record);
/* As in Vault, a field that was written by its old name is shown by both names from then on. */
void vault_note_deprecated_fields(const char *fields, json_t *parameters, json_t *record);
bool vault_is_empty_value(json_t *value); /* null, false, 0, "", [], [""], {} */

bool vault_has_field(json_t *object, const char *name);
bool vault_field_equals(json_t *object, const char *name, const char *text);
const char *vault_get_string_from_array(json_t *list, size_t i); /* "": no string */
json_t *vault_json_string_from_span(struct span text);
void vault_set_string(json_t *object, const char *name, const char *text);
void vault_set_number(json_t *object, const char *name, int64_t number);
bool vault_list_contains(json_t *list, const char *text);
/* keeps a list sorted and without repeats */
void vault_list_insert_sorted(json_t *list, struct span text);
char *vault_lowercase(char *text); /* in place */
/* A copy of the bytes with a NUL behind them; wipes and closes b. */
struct span vault_move_buf_to_arena(struct arena *arena, struct buf *b);
/* "1h0m0s"; brief: "1h". */
const char *vault_format_duration(int64_t seconds, bool brief, struct arena *arena);

/* ---- key-value secrets ---- */

/* Fills in verb and arguments. Returns NULL, or what is wrong. */
const char *vault_kv_parse_request(enum vault_op op, enum vault_method method, json_t *in,
                                   struct arena *arena, struct secret_ask *out);
/* The "data" of the answer as JSON text; nothing when it has none. */
void vault_kv_encode_data(const struct secret_answer *a, struct arena *arena, struct buf *out);

/* ---- answers ---- */

struct vault_answer {
    int status; /* 0: 200, or 204 when there is nothing to tell */
    json_t *data, *wrap_info, *warnings;
    struct span data_text;  /* instead of data */
    const char *media_type; /* if set, data_text is the whole body, and is not JSON */
    struct span auth;       /* JSON text, or empty */
    const char *request_id, *mount_type;
    const char *lease_id; /* of a renewable lease, or NULL */
    int64_t lease_s;
    bool repeated; /* the members of data stand beside it too, as old routes of sys/ have them */
    bool bare;     /* data is the whole body */
};
void vault_answer_write(const struct vault_answer *a, struct arena *arena, struct http_answer *out);
void vault_error(int status, const char *text, struct arena *arena, struct http_answer *out);
void vault_problem(enum err e, const char *detail, struct arena *arena, struct http_answer *out);

/* Vault's form of an error that its core reports. */
#define VAULT_ONE_ERROR(text) "1 error occurred:\n\t* " text "\n\n"
