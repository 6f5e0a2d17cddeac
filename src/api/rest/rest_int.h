/* rest_int: what the files of api/rest share. */
#pragma once
#include "api/rest/push/push.h"
#include "api/rest/access/access.h"
#include "api/rest/rest.h"
#include "base/number.h"
#include "core/catalog/regions.h"
#include "core/rollout/rollout.h"
#include "core/schema/schema.h"
#include "wire/json/json.h"

/* The functions that the rows name. Errors of reading: as rest_parse_request, of planning: as
 * rest_plan_store_request. */
#define ROUTE(NAME, methods, path, options, handler, read, plan, answer)                           \
    enum err rest_parse_##read##_request(const struct http_request *http, struct arena *arena,     \
                                         struct rest_call *call, const char **detail) MUST_CHECK;  \
    enum err rest_plan_##plan(struct rest_call *call, const struct kv *kv, struct arena *arena,    \
                              const char **detail) MUST_CHECK;                                     \
    void rest_build_##answer##_response(const struct rest_call *call, const struct kv *kv,         \
                                        const struct reply *reply, struct arena *arena,            \
                                        struct http_answer *out);
#include "api/rest/route.def"
#undef ROUTE

/* ---- query.c ---- */

/* What most routes take in their query; the rest of it goes straight into the call. */
struct query {
    struct span prefix, key, page_token, lease; /* lease: of a plain key */
    bool has_prefix, has_key, has_revision;
    int64_t revision, limit; /* limit 0: not given */
};
/* ERR_BAD_REQUEST. */
enum err rest_parse_query(const struct http_request *http, struct arena *arena,
                          struct rest_call *call, struct query *out,
                          const char **detail) MUST_CHECK;
/* The same of a route whose bodies are JSON: also ERR_MEDIA_TYPE. */
enum err rest_parse_query_and_require_json_body(const struct http_request *http,
                                                struct arena *arena, struct rest_call *call,
                                                struct query *out, const char **detail) MUST_CHECK;
/* Parse a parameter's value: a number from low to high, or "true" or "false". Both return
 * ERR_BAD_REQUEST for anything else, and leave the error message to the caller. */
enum err query_parse_int(struct span value, int64_t low, int64_t high, int64_t *out) MUST_CHECK;
enum err query_parse_bool(struct span value, bool *out) MUST_CHECK;
/* Reads "REVISION" or "REGION:REVISION". */
bool watch_parse_resume_token(struct span text, struct span *region, int64_t *revision);
/* The variable part of the path, decoded. ERR_BAD_REQUEST. */
enum err rest_decode_path_param(const struct rest_call *call, struct arena *arena, struct span *out,
                                const char **detail) MUST_CHECK;
/* Of a write: if-match, if-none-match. ERR_BAD_REQUEST. */
enum err rest_parse_preconditions(const struct http_request *http, struct rest_call *call,
                                  const char **detail) MUST_CHECK;
/* If <conditions> Then <write, get, and the reason if there is one> Else get. */
void rest_build_conditional_txn(struct rest_call *call, struct span key, struct kv_op write,
                                struct arena *arena);

/* ---- list.c ---- */

/* Returns how many items a route must list at most: one more than ?page_size=, which shows that
 * another page follows. Returns SIZE_MAX for a request without paging parameters. */
size_t rest_max_items_to_list_for_page(const struct rest_call *call);
/* Replaces page_size and page_token in the query of a list with the route's own parameters, and
 * sets call->page. ERR_BAD_REQUEST. */
enum err rest_convert_paging_params(struct http_request *http, struct arena *arena,
                                    struct rest_call *call, const char **detail) MUST_CHECK;

/* ---- filter.c: lists of which the caller may read only a part ---- */

/* True if the request has an X-Confman-Client header, as every request of every release of the
 * client library has. Such a caller loads its configuration from the lists of configs and flags,
 * and relies on a refusal if it may not read all of it. */
bool rest_is_client_library_request(const struct http_request *http);
/* True if the list is not filtered, or if the caller may read this store key. */
bool rest_caller_may_read_listed_key(const struct rest_call *call, struct span key);
/* The same for the config or flag (`kind`) that a name stands for in the environments of
 * call->chain. An inherited value is not listed if an unreadable one overrides it. */
bool rest_list_may_read_effective(const struct rest_call *call, const struct kv *kv,
                                  const struct rollout_view *view, enum keys_prefix_id kind,
                                  struct span name, struct alloc *alloc);
/* Writes "filtered": true if the list is filtered. */
void rest_mark_list_if_acl_filtered(struct jsonw *w, const struct rest_call *call);

/* ---- rollout_read.c ---- */

/* X-Confman-Client, into call->labels. ERR_BAD_REQUEST. */
enum err rest_parse_client_labels(const struct http_request *http, struct arena *arena,
                                  struct rest_call *call, const char **detail) MUST_CHECK;
/* What rollouts give this caller, until the next change; NULL: none is under way. */
const struct rollout_view *rest_get_active_rollouts_for_caller(const struct rest_call *call,
                                                               const struct kv *kv,
                                                               struct arena *arena);

/* ---- config.c, configs.c ---- */

/* The config that the path names. ERR_BAD_REQUEST. */
enum err rest_parse_config_key(struct rest_call *call, struct arena *arena,
                               const char **detail) MUST_CHECK;
/* The environments that are looked through, into call->chain; how many. */
size_t rest_load_environment_chain(struct rest_call *call, const struct kv *kv,
                                   struct arena *arena);
/* Merges sorted lists, the nearest environment first: its configs hide those of its parents. */
void configs_merge_inherited(const struct kv_txn_result *t, size_t limit, struct arena *arena,
                             struct kv_range_result *out);
/* What was found by the ranges of the call's transaction, as the view has it. */
struct kv_txn_result configs_apply_rollout_view(const struct rest_call *call,
                                                const struct rollout_view *view,
                                                const struct kv_txn_result *found,
                                                struct arena *arena);
/* The configs that a list's reply has, those of several environments merged. */
const struct kv_range_result *config_list_from_reply(const struct rest_call *call,
                                                     const struct reply *reply,
                                                     struct arena *arena);

/* The body of a PUT: the bytes to store, their type, and why. ERR_BODY_NOT_JSON, ERR_BAD_REQUEST;
 * then call->faults has all that is wrong. */
enum err value_read(struct span body, struct arena *arena, struct span *value, uint8_t *type,
                    struct rest_call *call, const char **detail) MUST_CHECK;

/* ---- trial.c: POST of a schema: {"schema", "value", "type"}, judged and forgotten ---- */

struct trial;
/* ERR_BODY_NOT_JSON, ERR_BAD_REQUEST; then *detail says what. */
enum err trial_read(struct span body, struct arena *arena, struct rest_call *call,
                    const char **detail) MUST_CHECK;
/* 200, or 422 with all that is wrong. */
void trial_answer(const struct rest_call *call, struct arena *arena, struct http_answer *out);

/* ---- change/dry_run.c ---- */

/* What a write that was judged well would do, by the state as it is. */
void dry_answer(const struct rest_call *call, const struct kv *kv, struct arena *arena,
                struct http_answer *out);

/* ---- check.c ---- */

/* The member "values" of the answer to a new schema: how many configs that stand already are not
 * as it asks, and some of them. */
void schema_report_write(const struct rest_call *call, const struct kv *kv, struct span text,
                         struct arena *arena, struct jsonw *w);

/* One of a body's member; the first is also told in *detail. ERR_BAD_REQUEST. */
enum err member_fault(struct config_errors *faults, const char *member, const char *why,
                      struct arena *arena, const char **detail);
/* problem+json that tells all of them. */
void faults_answer(enum err e, const char *detail, const struct config_errors *faults,
                   struct arena *arena, struct http_answer *out);

/* What OFREP's providers look for in a refusal; false: that is not what it is. */
bool flag_refusal(const struct flag_call *f, enum err e, const char *detail, struct arena *arena,
                  struct http_answer *out);
struct span flag_refetch(int64_t revision, struct arena *arena);

/* The detail of ERR_PRECONDITION that comes with a version. */
#define VERSION_NOW "the field \"version\" has the current version, or 0 if there is none"
/* Returns the version that REST shows for a plain key; 0 if v is NULL. */
int64_t rest_key_version(const struct rest_call *c, const struct kv_version *v);
/* An ETag; from: the environment that it is inherited from, or none. */
struct span version_tag(int64_t version, struct span from, struct arena *arena);
/* The same of what a view has served: "3/212" for the new value of a rollout. */
struct span served_tag(struct rollout_version_info mark, struct span from, struct arena *arena);
#define STAGED_TAG "if-match has the ETag of a rollout's new value; read it with stable=true"
/* The members version, rollout and staged. */
void rest_write_rollout_fields(struct jsonw *w, struct rollout_version_info mark);
/* That something is deleted now. */
void deletion_answer(struct span key, int64_t revision, struct arena *arena,
                     struct http_answer *out);
/* Subscriptions and deliveries: ERR_BAD_REQUEST. */
enum { PUSH_SAY_MAX = 4096 }; /* bytes of one message, as over a WebSocket */
#define PUSH_TOPICS "must be drafts, deliveries, services or flags"
bool push_topic(struct span word, struct push_message *out); /* false: there is none so named */
/* Of a subscription with so many of key, prefix and flags: NULL, or what is wrong with it. */
const char *push_wants(struct push_message *m, size_t wants);
/* The members version, revision, updated_at, updated_by and definition. */
void flag_definition_write(struct jsonw *w, const struct kv *kv, const struct rollout_view *view,
                           const struct kv_version *v);
/* The fields local_override and warning, if the call has written a local override. */
void rest_add_flag_override_warning(struct jsonw *w, const struct rest_call *call,
                                    struct arena *arena);
void rest_write_id_field(struct jsonw *w, const char *name, uint64_t id); /* hexadecimal; 0: null */

/* ---- flag/result.c ---- */

struct flag_result;
/* OFREP's members; the native answers have the same ones and more. */
void flag_result_write_json_fields(struct jsonw *w, struct span name, const struct flag_result *r);
/* OFREP's answer, for a network thread to write. False: the caller has to. */
bool flag_result_defer_encoding(const struct rest_call *call, struct span name,
                                const struct flag_result *r, struct http_answer *out);

/* ---- account.c ---- */

/* The body of a PUT or POST; ERR_BAD_REQUEST. */
enum err account_body(const json_t *body, struct access_request *a, const char **detail) MUST_CHECK;
void account_request(const struct access_request *a, struct arena *arena, struct request *out);

/* ---- service/answer.c ---- */

/* The members of an instance, as GET /v1/services/NAME has them; the object is the caller's. */
void service_write_instance_json(struct jsonw *w, const struct catalog_instance *i,
                                 struct span region, struct arena *arena); /* region "": this one */
/* What the IDs of a region's instances begin with: "eu:", or nothing for this region. */
const char *service_region_id_prefix(struct span region, struct arena *arena);

/* ---- grant.c: rights as people say them ---- */

enum grant_of { GRANT_CONFIGS, GRANT_SECRETS, GRANT_SERVICES };
struct grant {
    enum grant_of of; /* CONFIGS: place is an environment, else a namespace */
    struct span place, prefix;
    unsigned verbs;
};
struct grants {
    struct auth_permission items[REST_GRANTS_MAX];
    size_t n, own; /* own: behind these stand those that several grants share */
};
#define GRANTS_RULE "a role's grants come to more than 256 ranges of keys"
/* NULL: added; else what is wrong. */
const char *grant_verb(struct grant *g, const char *word);
/* False: there are too many. Rights over the same range come together. */
bool grants_add(struct grants *list, struct auth_permission p);
bool grant_expand(const struct grant *g, struct arena *arena, struct grants *out);
/* True if every field of the object is one of `names`, which ends with NULL. */
bool access_has_only_fields(const json_t *object, const char *const *names);
/* The grant that a permission is the main part of; nothing, if it is none's. */
void grant_write(struct jsonw *w, const struct auth_permission *p, struct arena *arena);

struct span page_token(int64_t revision, struct span last_key, struct arena *arena);
/* Returns false if the token is malformed, or if *revision is set and differs from the token's. */
bool page_token_read(struct span token, struct arena *arena, int64_t *revision, struct span *last);
