/* change: what the routes that write more than one key share: what is asked, and the answers.
 *
 * First the keys are read (struct rest_call's request), so that the state is new enough and who
 * asks may read them; then rest_prepare_change makes of that state either an answer or a
 * transaction (core/config). When that finds another version it is made anew
 * (node/rest/transaction.c).
 */
#pragma once
#include "api/rest/service/service.h"
#include "api/rest/rest_int.h"
#include "core/diff/diff.h"

enum {
    CHANGES_TOLD_MAX = 1000,           /* of one answer */
    CHANGE_OPS_TOLD_MAX = 1000,        /* operations of all diffs in one answer */
    CHANGE_ANSWER_BYTES_MAX = 4 << 20, /* beyond it, values and diffs are left out of an answer */
};

enum rest_format {
    FORMAT_JSON,
    FORMAT_YAML,
    FORMAT_ENV,
    FORMAT_COUNT, /* of exports */
};

/* ---- change.c ---- */

struct change_set *change_begin(struct rest_call *call, struct arena *arena);
/* The answer to a dry run. */
void change_plan_answer(const struct rest_call *call, const struct change_set *c,
                        const struct kv *kv, struct arena *arena, struct http_answer *out);
/* What would be changed, as the members of an object that is open. */
void change_write(struct jsonw *w, const struct change_set *c, const struct kv *kv,
                  struct arena *arena);
/* Writes one page of a draft's "items", each with its values. Returns the index after the last.
 * `earlier` is the result of draft_find_earlier_changes, or NULL. */
size_t change_write_page(struct jsonw *w, const struct change_set *c, size_t first,
                         const struct change_set *earlier, const struct kv *kv,
                         struct arena *arena);
void change_write_counts(struct jsonw *w, const struct change_set *c);
/* Writes the field "warning" if the request has one, or if a rollout keeps clients from getting
 * the requested values. */
void change_write_warning(struct jsonw *w, const struct change_set *c, struct arena *arena);
/* Writes the warning `text`, which may be NULL, and the warnings of an import or a promotion. */
void change_write_notes(struct jsonw *w, const struct change_set *c, const char *text);
/* problem+json of the first fault, and all of them one by one as "errors". */
void change_problem(const struct change_set *c, struct arena *arena, struct http_answer *out);

/* ---- way.c ---- */

/* These recognize and read the query parameters of a way, such as "as" and "if_plan". */
bool change_is_way_parameter(struct span name);
enum err change_read_way(struct change_set *c, struct span name, struct span value,
                         const char **detail) MUST_CHECK;
/* Returns why the request cannot take effect in the way that it asks for, or NULL. */
const char *change_check_way(const struct rest_call *call);
/* Returns why the planned rollback `c` must wait for an active rollout, or NULL. */
const char *change_check_rollback(const struct rest_call *call, const struct change_set *c,
                                  struct arena *arena);
/* Turns the request into the proposal of a draft (a new call->change), or the start of a rollout
 * (call->rollout), with the planned changes of call->change. */
enum err change_convert_request(struct rest_call *call, struct arena *arena,
                                const char **detail) MUST_CHECK;
/* Makes a transaction the proposal of its own list. Its secrets cannot be planned first, because
 * the caller may be unable to write them. */
void change_propose_list(struct rest_call *call, struct arena *arena);

/* ---- service/change.c ---- */

/* Changes of services among those of a transaction, as c->services. */
void service_parse_change_set(struct change_set *c, struct arena *arena);
/* "services": [...] of an object that is open, when there are some. */
void service_write_changes_json(struct jsonw *w, const struct change_set *c, struct arena *arena);
/* service.c: one of them; its member "kind" is passed over. */
struct service_request *service_parse_txn_item(const struct jdoc *item, enum service_verb verb,
                                               struct arena *arena, struct config_errors *faults);

/* ---- difference.c ---- */

/* "diff": [...], "text": "...", "truncated": true, of an object that is open; either value may be
 * missing (NULL). Charges the budget. */
struct change_side {
    struct span value;
    uint8_t type;
    bool there;
};
void change_encode_diff_json(struct jsonw *w, const struct change_side *from,
                             const struct change_side *to, struct diff_budget *budget,
                             struct arena *arena);
/* What a key is: "kind", "environment", "key". */
void change_encode_key_json_fields(struct jsonw *w, struct span key);

/* ---- effective.c ---- */

struct effective {
    struct change_side side; /* the environment's own value of the store key */
    struct span key;
    int64_t revision;               /* 0 for the current one */
    const struct change_set *after; /* Its sorted changes count as applied. May be NULL. */
    int64_t draft;                  /* the scheduled draft that will write `side`, or 0 */
};
/* Writes "value" and "type", and for a flag "audience". */
void change_write_value(struct jsonw *w, struct span key, struct change_side s,
                        struct arena *arena);
/* Writes the field "effective" if a value is inherited, or the old one is yet to be written. */
void change_write_effective(struct jsonw *w, const struct config_callbacks *world,
                            const struct kv *kv, struct effective sides[2],
                            struct diff_budget *budget, struct arena *arena);

/* ---- promote.c ---- */

void promote_write(struct jsonw *w, const struct promotion *p);

/* ---- rollout_write.c ---- */

/* Writes a text that may end with a client's error, which not every caller may see. */
void rollout_write_redacted_reason(struct jsonw *w, const struct rest_call *call, const char *name,
                                   struct span text, struct arena *arena);

/* ---- change_read.c: what is asked for ---- */

/* Begins call->change with the query: environment, dry_run, confirm, force, wait, as and title. */
enum err change_parse_query(const struct http_request *http, struct arena *arena,
                            struct rest_call *call, const char **detail) MUST_CHECK;
/* A body that is JSON. */
enum err change_body(struct span body, struct arena *arena, struct jdoc **out,
                     const char **detail) MUST_CHECK;
/* Members of an object by name: any other is refused, and said to be. names: ended by NULL. */
enum err change_members(const struct jdoc *object, const char *const *names, struct arena *arena,
                        const char **detail) MUST_CHECK;
/* A text, a yes or no, a whole number from 0 on: ERR_BAD_REQUEST when it is there and is none. */
enum err change_text(const struct jdoc *object, const char *name, size_t max, struct arena *arena,
                     struct span *out, const char **detail) MUST_CHECK;
enum err change_yes(const struct jdoc *object, const char *name, struct arena *arena, bool *out,
                    const char **detail) MUST_CHECK;
enum err change_count(const struct jdoc *object, const char *name, struct arena *arena,
                      int64_t *out, const char **detail) MUST_CHECK;
/* Asks whether all keys of the items may be read, and waits for the state to be new enough. */
void change_read_first(struct rest_call *call, struct arena *arena);
/* True if the item of a transaction is an update of a segment. */
bool segment_is_update(const struct jdoc *item);
/* Appends the write that it amounts to, to a JSON array. Without `kv`, that is a placeholder. */
enum err segment_append_update(const struct rest_call *call, const struct kv *kv,
                               const struct jdoc *item, struct arena *arena, struct buf *b,
                               const char **detail) MUST_CHECK;
/* Sets call->flag_switch if the transaction switches or updates flags. */
enum err flag_parse_kill_switch(struct rest_call *call, struct arena *arena,
                                const char **detail) MUST_CHECK;
/* Warns of planned writes of flags that may not do what the caller expects. */
void flag_warn_of_changes(struct rest_call *call, const struct kv *kv, struct arena *arena);
/* Says what writing `definition` would drop from the flag that is in effect, or returns NULL. */
const char *flag_replacement_warning(const struct rest_call *call, const struct kv *kv,
                                     struct span key, struct span definition, struct arena *arena);
/* Builds the changes from the stored flags. Returns false with an error response in *out. */
bool flag_plan_kill_switch(struct rest_call *call, const struct kv *kv, struct arena *arena,
                           struct http_answer *out);

enum err undo_call(const struct jdoc *body, struct arena *arena, struct rest_call *call,
                   const char **detail) MUST_CHECK;
enum err rollback_call(const struct http_request *http, struct arena *arena, struct rest_call *call,
                       const char **detail) MUST_CHECK;

/* ---- draft_read.c, draft_write.c ---- */

enum err draft_call(const struct http_request *http, struct arena *arena, struct rest_call *call,
                    const char **detail) MUST_CHECK;
/* Responds to a request that reads one draft. */
void draft_told(const struct rest_call *call, const struct kv *kv, struct arena *arena,
                struct http_answer *out);
/* The answer to one that was written. */
void draft_changed(const struct rest_call *call, const struct kv *kv, struct arena *arena,
                   struct http_answer *out);

/* ---- import.c, export.c ---- */

enum {
    EXPORT_PAGE_KEYS = 200,
    DRAFT_PAGE_BYTES = 4 << 20, /* of records that one page of a list has looked into */
};
bool format_read(struct span name, enum rest_format *out);

/* ?dry_run= of a transaction, rollback or import: true, false, or draft, which judges the change
 * as if it were proposed. */
enum err change_dry_run_read(struct rest_call *call, struct span value,
                             const char **detail) MUST_CHECK;

/* Empties c->environment unless the query names one. A stored draft has its own. */
enum err change_clear_implicit_environment(const struct http_request *http, struct change_set *c,
                                           struct arena *arena);

/* ---- emergency.c ---- */

enum err emergency_read_reason(struct change_set *c, struct span value,
                               const char **detail) MUST_CHECK;
/* Returns why the request's other options do not fit an emergency, or NULL. */
const char *emergency_check_way(const struct change_set *c);
/* Adjusts the request before it is planned, if it is an emergency. */
void emergency_begin(struct rest_call *call, struct arena *arena);
/* Checks the planned emergency, and adds its record to c->txn. Returns false if it is refused. */
bool emergency_prepare(struct change_set *c, const struct kv *kv, struct arena *arena,
                       struct http_answer *refusal);
/* True if the caller could repeat the refused rollback `c` as an emergency. */
bool emergency_would_work(const struct rest_call *call, const struct change_set *c,
                          const struct kv *kv, struct arena *arena);
