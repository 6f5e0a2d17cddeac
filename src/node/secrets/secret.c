/* Executes requests on secrets, namespace settings and the seal, for both the REST API and the
 * Vault API. */
#include "base/text.h"
#include "core/config/restore/secret_draft.h"
#include "core/project/words.h"
#include "core/region/table/table.h"
#include "node/secrets/secret_int.h"
#include "api/rest/secret/secret.h"
#include "base/siphash.h"
#include "core/region/table/era.h"
#include "wire/json/json.h"

/* What the write under way stores: a missing key, or the change that was requested. */
enum step { STEP_KEYS, STEP_WRITE };

/* State of one request. */
struct secret_work {
    struct call *call;
    const struct secrets_responder *responder; /* NULL for REST */
    enum step step;
    struct secret secret; /* points into the store; valid for one loop iteration */
    struct secret_settings settings;
    int64_t mod_revision; /* revision of the record that was read; 0 if it did not exist */
    struct secret_version added;
    int64_t restored;         /* the version that a rollback copies */
    uint8_t made[CIPHER_KEY]; /* INIT, MIGRATE: the new seal key */
    unsigned polls;           /* waits of seal_check_regions */
};

/* ---- responses ---- */

static void abandon(struct call *call, enum err e)
{
    struct secret_ask *a = call->rest->secret;
    cipher_wipe((void *)(uintptr_t)a->data.data, a->data.len);
    struct span id = call_request_id(call);
    if (e == ERR_CORRUPT || e == ERR_FORMAT)
        slog(SLOG_ERROR, "a secret cannot be opened", "error=%s request_id=\"%.*s\"",
             slog_quote(err_text(e)), SPAN_ARG(id));
}

void secrets_refuse(struct call *call, enum err e, const char *detail)
{
    abandon(call, e);
    if (detail)
        call_refuse_http(call, e, detail);
    else
        call_end(call, e);
}

static void fail_request(const struct secret_work *w, enum err e)
{
    abandon(w->call, e);
    (w->responder ? w->responder->error : call_end)(w->call, e);
}

static void respond_rest(struct call *call, struct secret_answer *a)
{
    struct http_answer out = { 0 };
    rest_respond_secret(a, call->rest->warning, &call->node->turn, &out);
    call_answer_http(call, &out);
    /* The body is in the per-iteration arena, not in the call's arena. */
    cipher_wipe((void *)(uintptr_t)out.body.data, out.body.len);
}

static void respond(const struct secret_work *w, struct secret_answer *a)
{
    a->settings = &w->settings;
    a->ask = w->call->rest->secret;
    a->restored = a->ask->rolls_back ? w->restored : 0;
    a->now_ms = loop_wall_ms(w->call->node->loop);
    (w->responder ? w->responder->result : respond_rest)(w->call, a);
    cipher_wipe((void *)(uintptr_t)a->data.data, a->data.len);
}

static bool may_seal(struct call *call)
{
    return call_authorize(call, call_acl_resource_for_key(CALL_PUT, SPAN(SECRET_SEAL))) == ERR_OK;
}

static void respond_status(const struct secret_work *w)
{
    struct secret_answer a;
    seal_get_status(w->call->node, &a);
    /* A key service's error can quote the output of a program. */
    if (a.sealed && !w->responder && !may_seal(w->call))
        a.waits_for = seal_describe_wait(w->call->node, false);
    respond(w, &a);
}

/* Lists the direct children of the path, or all descendants. Keys arrive sorted, so the duplicates
 * of a child that has several descendants are adjacent. */
static void respond_list(struct call *call, const struct kv_range_result *range)
{
    struct node *n = call->node;
    struct secret_answer a = { .more = range->more, .filtered = call->rest->filter != NULL };
    struct span *names = ARENA_ARRAY(&n->turn, struct span, range->n + 1);
    const struct secret_ask *ask = call->rest->secret;
    size_t skip = secret_store_key(ask->name_space, ask->path, &n->turn).len;
    for (size_t i = 0; i < range->n; i++) {
        struct span rest = span_from(kv_key(range->items[i]), skip);
        const uint8_t *slash = memchr(rest.data, '/', rest.len);
        if (range->more)
            a.next = rest;
        if (slash && !ask->recursive)
            rest.len = (size_t)(slash - rest.data) + 1;
        if (rest.len && (!a.n_names || !span_equal(names[a.n_names - 1], rest)))
            names[a.n_names++] = rest;
    }
    a.names = names;
    a.ask = ask;
    respond_rest(call, &a);
}

/* ---- reading ---- */

enum err secrets_read_settings(struct node *n, struct span name_space, struct secret_settings *out)
{
    const struct kv_version *v = secrets_store_get(n, secret_settings_key(name_space, &n->turn));
    *out = (struct secret_settings){ 0 };
    return v ? secret_settings_read(kv_value(v), out) : ERR_OK;
}

enum err secrets_open_data(struct node *n, const struct secret_ask *a,
                           const struct secret_version *v, const uint8_t *key, struct span *data)
{
    struct buf b;
    buf_open(&b, n->turn.alloc);
    bool opened = cipher_open(
        key, seal_build_aad(n, SECRET_OF_DATA, a->name_space, a->path, v->number), v->sealed, &b);
    if (opened)
        *data = arena_copy(&n->turn, buf_all(&b));
    buf_close_wiped(&b);
    return opened ? ERR_OK : ERR_CORRUPT;
}

enum err secrets_decrypt_version(struct node *n, const struct secret_ask *a,
                                 const struct secret_version *v, struct span *data)
{
    uint8_t inner[CIPHER_KEY];
    struct key_ring ring = ring_of_namespace(n, a->name_space);
    enum err e = ring_unwrap_key(
        n, &ring, v->key, seal_build_aad(n, SECRET_OF_DATA_KEY, a->name_space, a->path, v->number),
        v->wrapped, inner);
    if (e == ERR_OK)
        e = secrets_open_data(n, a, v, inner, data);
    cipher_wipe(inner, sizeof(inner));
    return e;
}

bool secrets_is_readable(struct node *n, const struct secret_version *v)
{
    return v && !v->destroyed && !secret_deleted(v, loop_wall_ms(n->loop));
}

static void get_secret(struct call *call, struct secret_work *w)
{
    struct node *n = call->node;
    const struct secret_ask *ask = call->rest->secret;
    struct secret_version *v = secret_find(&w->secret, ask->version);
    struct secret_answer a = { .secret = &w->secret, .version = v };
    enum err e = w->settings.reason_required && !ask->reason.len ? ERR_REASON_REQUIRED
                 : !secrets_is_readable(n, v)                    ? ERR_SECRET_NOT_FOUND
                 : secrets_is_withheld(n, ask)                   ? ERR_ROTATION_PAUSED
                                               : secrets_decrypt_version(n, ask, v, &a.data);
    audit_log_secret_read(call, ask, v ? v->number : ask->version, e);
    if (e == ERR_OK && (e = audit_flush(n)) != ERR_OK)
        cipher_wipe((void *)(uintptr_t)a.data.data, a.data.len);
    if (e == ERR_SECRET_NOT_FOUND && v && w->responder) {
        respond(w, &a); /* responds with the metadata only */
        return;
    }
    if (e != ERR_OK) {
        fail_request(w, e);
        return;
    }
    n->metrics.secrets_read++;
    respond(w, &a);
}

static enum err read_newest(struct call *call, const struct secret_ask *ask,
                            struct referenced_secret *out)
{
    struct node *n = call->node;
    struct secret *s = ARENA_NEW(&n->turn, struct secret);
    struct span key = secret_store_key(ask->name_space, ask->path, &n->turn);
    enum err e = call_authorize(call, call_acl_resource_for_key(CALL_READ, key));
    const struct kv_version *v = secrets_store_get(n, key);
    struct secret_settings settings;
    if (e == ERR_OK)
        e = audit_permits_secrets(n);
    if (e == ERR_OK)
        e = secrets_read_settings(n, ask->name_space, &settings);
    if (e == ERR_OK && settings.reason_required && !ask->reason.len)
        e = ERR_REASON_REQUIRED;
    if (e == ERR_OK && secrets_is_withheld(n, ask))
        e = ERR_ROTATION_PAUSED;
    if (e == ERR_OK)
        e = v ? secret_read(kv_value(v), s) : ERR_SECRET_NOT_FOUND;
    struct secret_version *newest = e == ERR_OK ? secret_find(s, 0) : NULL;
    if (e == ERR_OK)
        e = secrets_is_readable(n, newest) ? secrets_decrypt_version(n, ask, newest, &out->data)
                                           : ERR_SECRET_NOT_FOUND;
    out->version = newest ? newest->number : 0;
    if (e == ERR_OK) /* the ciphertext differs even if a version number is used again */
        out->fingerprint = siphash((struct siphash_key){ 0 }, newest->sealed, SPAN_NONE);
    if (e == ERR_OK && newest->deleted_ms)
        out->valid_ms = newest->deleted_ms - loop_wall_ms(n->loop);
    n->metrics.secrets_read += e == ERR_OK;
    n->metrics.secrets_refused += e != ERR_OK;
    return e;
}

enum err secrets_read_for_reference(struct call *call, const struct secret_ask *ask,
                                    struct span *data)
{
    struct referenced_secret s = { .name_space = ask->name_space, .path = ask->path };
    enum err e = audit_log_reference(call, &s, read_newest(call, ask, &s));
    if (e == ERR_AUDIT_FAILING)
        cipher_wipe((void *)(uintptr_t)s.data.data, s.data.len);
    *data = s.data;
    return e;
}

enum err secrets_read_for_stream(struct call *call, struct referenced_secret *s)
{
    struct secret_ask ask = secret_ask_for_reference(s->name_space, s->path);
    return read_newest(call, &ask, s);
}

enum err secrets_peek(struct node *n, struct span name_space, struct span path, struct span *data)
{
    struct secret_ask ask = secret_ask_for_reference(name_space, path);
    const struct kv_version *v = secrets_store_get(n, secret_store_key(name_space, path, &n->turn));
    struct secret s;
    enum err e = v ? secret_read(kv_value(v), &s) : ERR_SECRET_NOT_FOUND;
    if (e != ERR_OK)
        return e;
    const struct secret_version *newest = secret_find(&s, 0);
    return secrets_is_readable(n, newest) ? secrets_decrypt_version(n, &ask, newest, data)
                                          : ERR_SECRET_NOT_FOUND;
}

/* ---- writing ---- */

/* Encrypts the version with a fresh data key, which the namespace's newest key wraps. */
enum err secrets_encrypt_version(struct node *n, const struct secret_ask *a, struct span data,
                                 struct secret_version *v)
{
    uint8_t outer[CIPHER_KEY], inner[CIPHER_KEY];
    struct key_ring ring = ring_of_namespace(n, a->name_space);
    enum err e = ring_get_key(n, &ring, &v->key, outer);
    if (e != ERR_OK)
        return e;
    cipher_random(inner, sizeof(inner));
    v->wrapped = seal_encrypt(
        n, outer, seal_build_aad(n, SECRET_OF_DATA_KEY, a->name_space, a->path, v->number),
        span_of(inner, sizeof(inner)));
    v->sealed = seal_encrypt(
        n, inner, seal_build_aad(n, SECRET_OF_DATA, a->name_space, a->path, v->number), data);
    cipher_wipe(outer, sizeof(outer));
    cipher_wipe(inner, sizeof(inner));
    return ERR_OK;
}

static int64_t next_number(struct node *n, const struct secret_ask *a, const struct secret *s)
{
    struct span key = secret_store_key(a->name_space, a->path, &n->turn);
    const struct kv_version *record = kv_get(n->machine.kv, key, 0);
    int64_t era = regions_get_key_version_range_index(n->machine.regions, key);
    int64_t writes = record ? kv_version(record) - era * KV_ERA_VERSIONS : 0;
    return secret_next_number(s, era, writes > 0 ? writes : 0);
}

struct secret_version secrets_next_version(struct node *n, const struct secret_ask *a,
                                           const struct secret *s,
                                           const struct secret_settings *all)
{
    int64_t now_ms = loop_wall_ms(n->loop);
    /* The password in use must not expire. */
    int64_t deleted_ms = secrets_is_rotated(n, a) ? 0 : secret_deleted_then(s, all, now_ms);
    return (struct secret_version){ next_number(n, a, s), now_ms, .deleted_ms = deleted_ms };
}

static enum err add_version(struct node *n, const struct secret_ask *a, struct span data,
                            struct secret_work *w)
{
    if (a->unversioned)
        w->secret.n = 0;
    struct secret_version v = secrets_next_version(n, a, &w->secret, &w->settings);
    enum err e = secrets_encrypt_version(n, a, data, &v);
    if (e != ERR_OK)
        return e;
    w->added = v;
    return secret_add(&w->secret, &w->settings, &v);
}

enum err secrets_plan_version(struct node *n, struct txn *t, const struct secret_ask *a,
                              struct span data, int64_t *number)
{
    struct secret_work *w = ARENA_NEW(&n->turn, struct secret_work);
    struct span key = secret_store_key(a->name_space, a->path, t->arena);
    const struct kv_version *v = secrets_store_get(n, key);
    struct buf b;
    enum err e = secrets_read_settings(n, a->name_space, &w->settings);
    if (e != ERR_OK || (v && (e = secret_read(kv_value(v), &w->secret)) != ERR_OK) ||
        (e = add_version(n, a, data, w)) != ERR_OK)
        return e;
    *number = w->added.number;
    buf_open(&b, &n->alloc);
    secret_write(&w->secret, &b);
    txn_require_unchanged(t, n->machine.kv, key);
    txn_require_unchanged(t, n->machine.kv, secret_seal_key(a->name_space, t->arena));
    txn_put(t, key, &b);
    return ERR_OK;
}

/* Writes the secret. A new version is conditional on the namespace's keys being unchanged, because
 * older keys are deleted once no secret needs them (node/secrets/rewrap.c). So is a new record,
 * which must not outlive its mount: disabling a mount deletes the keys. */
static void write_record(struct call *call, struct secret_work *w)
{
    struct node *n = call->node;
    struct txn t = { .arena = &n->turn };
    struct buf b;
    w->step = STEP_WRITE;
    buf_open(&b, n->turn.alloc);
    secret_write(&w->secret, &b);
    /* Copy the metadata for the response; the store may have freed its bytes by then. */
    w->secret.custom = w->responder ? arena_copy(&call->arena, w->secret.custom) : SPAN_NONE;
    txn_require_mod_revision(&t, call->rest->request.range.key, w->mod_revision);
    if (w->added.number || !w->mod_revision)
        txn_require_unchanged(&t, n->machine.kv,
                              secret_seal_key(call->rest->secret->name_space, &n->turn));
    txn_put(&t, call->rest->request.range.key, &b);
    seal_commit_txn(call, &t, false);
}

/* Returns in *data the result of applying the merge patch to the newest version. */
static enum err apply_patch(struct node *n, const struct secret_ask *a, struct secret_work *w,
                            struct span *data)
{
    struct secret_version *v = secret_find(&w->secret, 0);
    struct span before;
    struct buf b;
    enum err e = secrets_is_readable(n, v) ? secrets_decrypt_version(n, a, v, &before)
                                           : ERR_SECRET_NOT_FOUND;
    if (e != ERR_OK)
        return e;
    buf_open(&b, n->turn.alloc);
    e = jsonr_merge(before, a->data, &b);
    cipher_wipe((void *)(uintptr_t)before.data, before.len);
    if (e == ERR_OK && b.len > SECRET_DATA_MAX)
        e = ERR_BODY_TOO_LARGE;
    if (e == ERR_OK)
        *data = arena_copy(&n->turn, buf_all(&b));
    cipher_wipe(b.data, b.len);
    buf_close(&b);
    return e;
}

/* Adds a version. If keys are missing, the node first creates them and the request then
 * restarts. `data` is the request's, or that of the old version in a rollback. */
static void put_secret(struct call *call, struct secret_work *w, struct span data)
{
    struct node *n = call->node;
    const struct secret_ask *a = call->rest->secret;
    struct key_ring ring = ring_of_namespace(n, a->name_space);
    /* A rollback starts from the stored versions, so it overwrites nothing unseen. */
    enum err e =
        a->rolls_back && !a->has_check ? ERR_OK : secret_check(&w->secret, &w->settings, a);
    w->added = (struct secret_version){ 0 };
    if (e == ERR_OK) {
        w->step = STEP_KEYS;
        if (seal_ensure_root_key(call, &e))
            return;
    }
    if (e == ERR_OK && a->verb == SECRET_PATCH)
        e = apply_patch(n, a, w, &data);
    bool merged = e == ERR_OK && a->verb == SECRET_PATCH;
    bool refused =
        e == ERR_OK && !(secrets_check_rotation(call, data) && secrets_check_fields(call, data));
    if (e == ERR_OK && !refused)
        e = add_version(n, a, data, w);
    if (merged)
        cipher_wipe((void *)(uintptr_t)data.data, data.len);
    if (refused)
        return;
    if (e == ERR_NOT_FOUND) {
        e = ring_add_key(call, &ring, true,
                         w->responder ? w->responder->mount_key(call) : SPAN_NONE);
        if (e == ERR_OK)
            return;
    }
    if (e == ERR_OK)
        write_record(call, w);
    else
        fail_request(w, e);
}

static void roll_back(struct call *call, struct secret_work *w)
{
    const struct secret_ask *a = call->rest->secret;
    struct secret_restore r = { a, &w->secret, .settings = &w->settings,
                                .user = call_get_running_request(call)->user };
    const char *why;
    enum err e = secrets_find_rollback_version(call->node, a, &w->secret, &r.old, &why);
    if (e == ERR_OK && a->has_check)
        e = secret_check(&w->secret, &w->settings, a);
    if (e == ERR_OK)
        e = secrets_read_old_version(call, &r);
    if (e != ERR_OK) {
        secrets_refuse(call, e, why);
        return;
    }
    w->restored = r.old->number;
    if (r.data.len) {
        put_secret(call, w, r.data);
        cipher_wipe((void *)(uintptr_t)r.data.data, r.data.len);
        return;
    }
    call->rest->warning = "the secret has these fields already, so no version was written";
    call_audit_no_op_write(call_get_running_request(call));
    respond(w, &(struct secret_answer){ .version = secret_find(&w->secret, 0) });
}

/* Replaces a->custom with the result of merging it into the secret's custom metadata. */
static enum err patch_custom(struct call *call, const struct secret *s, struct secret_ask *a)
{
    struct buf b;
    buf_open(&b, &call->node->alloc);
    enum err e = jsonr_merge(s->custom.len ? s->custom : SPAN("{}"), a->custom, &b);
    if (e == ERR_OK && b.len > SECRET_CUSTOM_MAX)
        e = ERR_BODY_TOO_LARGE;
    if (e == ERR_OK)
        a->custom = arena_copy(&call->arena, buf_all(&b));
    buf_close(&b);
    return e;
}

/* True if the request removes the newest version, which references in configs resolve to. */
static bool removes_newest(const struct secret *s, const struct secret_ask *a)
{
    bool some = a->verb == SECRET_DELETE || a->verb == SECRET_DESTROY;
    bool newest = a->verb == SECRET_REMOVE || (some && !a->n_numbers);
    for (size_t i = 0; i < a->n_numbers; i++)
        newest = newest || (some && a->numbers[i] == s->current);
    return newest;
}

/* As in Vault, the lifetime starts again for the versions that a request undeletes. */
static void restart_deletion_timers(struct secret_work *w, const struct secret_ask *a)
{
    struct secret *s = &w->secret;
    for (size_t i = 0; i < a->n_numbers; i++) {
        struct secret_version *v = secret_find(s, a->numbers[i]);
        if (v && !v->destroyed &&
            !(v->number == s->current && secrets_is_rotated(w->call->node, a)))
            v->deleted_ms = secret_deleted_then(s, &w->settings, s->updated_ms);
    }
}

static void change_secret(struct call *call, struct secret_work *w)
{
    struct secret_ask now = *call->rest->secret, *a = &now;
    struct txn t = { .arena = &call->node->turn };
    enum err e = a->custom_merges && a->custom.data ? patch_custom(call, &w->secret, a) : ERR_OK;
    if (e != ERR_OK) {
        fail_request(w, e);
        return;
    }
    if (!w->mod_revision && (a->verb != SECRET_CONFIGURE || a->must_exist)) {
        fail_request(w, ERR_SECRET_NOT_FOUND);
    } else if ((!w->responder && !secrets_check_effect(call, &w->secret, &w->settings, a)) ||
               (removes_newest(&w->secret, a) && !secrets_check_deletion(call))) {
        return;
    } else if (a->verb == SECRET_REMOVE) {
        w->step = STEP_WRITE;
        txn_require_mod_revision(&t, call->rest->request.range.key, w->mod_revision);
        txn_delete(&t, call->rest->request.range.key, SPAN_NONE);
        seal_commit_txn(call, &t, false);
    } else {
        secret_change(&w->secret, a, loop_wall_ms(call->node->loop));
        if (a->verb == SECRET_UNDELETE)
            restart_deletion_timers(w, a);
        write_record(call, w);
    }
}

/* ---- namespaces ---- */

static int64_t settings_version(struct call *call)
{
    const struct kv_version *v = secrets_store_get(
        call->node, secret_settings_key(call->rest->secret->name_space, &call->node->turn));
    return v ? kv_version(v) : 0;
}

static void respond_settings(const struct secret_work *w)
{
    struct secret_answer a = { .settings_version = settings_version(w->call) };
    respond(w, &a);
}

static void put_settings(struct call *call, struct secret_work *w)
{
    struct node *n = call->node;
    const struct secret_ask *a = call->rest->secret;
    struct span at = call->rest->request.range.key;
    struct secret_settings *s = &w->settings;
    struct txn t = { .arena = &n->turn };
    struct buf b;
    if (a->has_check && a->check != settings_version(call)) {
        secrets_refuse(call, ERR_PRECONDITION,
                       "the namespace's settings have changed since you read them; read them "
                       "again, then repeat the write");
        return;
    }
    /* A client that sends back the default that it has read does not mean to set it. */
    if (a->versions_max >= 0 &&
        !(a->has_check && !s->versions_max && a->versions_max == SECRET_VERSIONS_DEFAULT))
        s->versions_max = a->versions_max;
    if (a->delete_after_ms >= 0)
        s->delete_after_ms = a->delete_after_ms;
    if (a->check_required >= 0)
        s->check_required = a->check_required > 0;
    if (a->reason_required >= 0)
        s->reason_required = a->reason_required > 0;
    w->step = STEP_WRITE;
    buf_open(&b, n->turn.alloc);
    secret_settings_write(s, &b);
    txn_require_unchanged(&t, n->machine.kv, at);
    txn_put(&t, at, &b);
    seal_commit_txn(call, &t, false);
}

/* ---- the seal ---- */

static void unseal(struct call *call, const struct secret_work *w)
{
    struct secret_ask *a = call->rest->secret;
    bool by_root = w->responder ? a->by_root : may_seal(call);
    enum err e = seal_unseal(call->node, a, by_root);
    cipher_wipe((void *)(uintptr_t)a->data.data, a->data.len);
    cipher_wipe((void *)(uintptr_t)a->proof.data, a->proof.len);
    /* A client without a login sends no share at first, to learn whether one is needed. */
    if (e != ERR_SHARE || a->data.len) {
        call->node->metrics.unseal_refused += e == ERR_SHARE || e == ERR_PERMISSION_DENIED;
        audit_log_seal_action(call, true, e);
    }
    if (e == ERR_PERMISSION_DENIED)
        secrets_refuse(
            call, e,
            a->data.len || a->proof.len
                ? "this is not the key of the seal; give the current key, or log in as root"
                : "an operator has sealed this member; log in as root, or prove that you "
                  "have the key with confman seal unseal --seal-key FILE");
    else if (e == ERR_OK)
        respond_status(w);
    else
        fail_request(w, e);
}

static void seal_node(struct call *call, const struct secret_work *w)
{
    struct node *n = call->node;
    struct request r = { .type = REQUEST_PUT, .put = { .key = SPAN(SECRET_SEAL) } };
    enum err e = call_authorize_kv_request(call, &r);
    audit_log_seal_action(call, false, e);
    if (e != ERR_OK) {
        fail_request(w, e);
        return;
    }
    seal_by_hand(n);
    struct span id = call_request_id(call);
    slog(SLOG_WARN, "this node was told to seal its secrets", "user=%s request_id=\"%.*s\"",
         slog_quote(arena_text(&n->turn, r.author)), SPAN_ARG(id));
    respond_status(w);
}

static void change_seal(struct call *call, struct secret_work *w)
{
    const struct secret_ask *a = call->rest->secret;
    const char *detail = NULL;
    w->step = STEP_WRITE;
    if (!seal_check_regions(call, &w->polls))
        return;
    enum err e = a->verb == SECRET_INIT           ? seal_init(call, a, w->made)
                 : a->verb == SECRET_MIGRATE      ? seal_migrate(call, a, w->made, &detail)
                 : a->verb == SECRET_REWRAP       ? seal_rewrap(call, &detail)
                 : a->verb == SECRET_CONFIRM_COPY ? seal_confirm_copy(call, a->data, &detail)
                                                  : seal_rotate_root_key(call);
    if (e != ERR_OK)
        secrets_refuse(call, e, detail);
}

/* Exports or imports the seal's configuration. Neither needs the seal key. */
static void copy_seal(struct call *call, struct secret_work *w)
{
    const struct secret_ask *a = call->rest->secret;
    struct secret_answer out = { 0 };
    const char *detail = NULL;
    enum err e = seal_authorize_change(call);
    w->step = STEP_WRITE;
    if (e == ERR_OK)
        e = a->verb == SECRET_IMPORT ? seal_import_settings(call, a->data, &detail)
                                     : seal_export_settings(call->node, &out.data, &detail);
    if (a->verb == SECRET_EXPORT)
        audit_event(call, "seal_export", NULL, NULL, 0, e);
    if (a->verb == SECRET_EXPORT && e == ERR_OK && (e = audit_flush(call->node)) != ERR_OK)
        audit_event(call, "seal_export", NULL, NULL, 0, e);
    if (e != ERR_OK)
        secrets_refuse(call, e, detail);
    else if (a->verb == SECRET_EXPORT)
        respond(w, &out);
}

static void rotate(struct call *call, struct secret_work *w)
{
    struct key_ring ring = ring_of_namespace(call->node, call->rest->secret->name_space);
    enum err e;
    if (!secrets_check_namespace(call))
        return;
    /* With regions, this request is also what switches the seal to a new key file. */
    if (key_archive_is_enabled(call->node) && seal_has_new_key_file(call->node) &&
        !seal_check_regions(call, &w->polls))
        return;
    w->step = STEP_KEYS;
    if (seal_ensure_root_key(call, &e))
        return;
    w->step = STEP_WRITE;
    if (e == ERR_OK)
        e = ring_add_key(call, &ring, false, SPAN_NONE);
    if (e != ERR_OK)
        fail_request(w, e);
}

static const char *creation_error(struct call *call)
{
    const struct secret_ask *a = call->rest->secret;
    const char *why = secrets_folder_error(call);
    return why || call_vault(call) ? why : secrets_name_error(call->node, a->name_space, a->path);
}

/* Executes a request on a single secret, whose record has been read into w. */
static void execute_on_secret(struct call *call, struct secret_work *w)
{
    const struct secret_ask *a = call->rest->secret;
    bool gets = a->verb == SECRET_GET || a->verb == SECRET_SUBKEYS;
    struct secret_answer known = { .secret = &w->secret, .version = secret_find(&w->secret, 0) };
    bool deleted = known.version && !secrets_is_readable(call->node, known.version);
    bool creates = !w->mod_revision && (a->verb == SECRET_PUT || a->verb == SECRET_CONFIGURE);
    const char *why = creates ? creation_error(call) : NULL;
    if (why) {
        secrets_refuse(call, ERR_BAD_REQUEST, why);
        return;
    }
    if (!w->mod_revision && (gets || a->verb == SECRET_VERSIONS || a->verb == SECRET_PATCH))
        fail_request(w, ERR_SECRET_NOT_FOUND);
    else if (gets)
        get_secret(call, w);
    else if (a->verb == SECRET_VERSIONS || (a->verb == SECRET_PATCH && w->responder && deleted))
        respond(w, &known);
    else if (a->verb == SECRET_PUT || a->verb == SECRET_PATCH)
        put_secret(call, w, a->data);
    else
        change_secret(call, w);
}

/* Runs the request against the current state: first after the read index arrives, and again after
 * one of its writes is applied and more work remains. */
static void execute_request(struct call *call, struct secret_work *w)
{
    struct node *n = call->node;
    const struct secret_ask *a = call->rest->secret;
    enum err e = secrets_read_settings(n, a->name_space, &w->settings);
    if (e != ERR_OK) {
        fail_request(w, e);
        return;
    }
    if (a->verb == SECRET_ROTATE) {
        rotate(call, w);
    } else if (a->verb == SECRET_INIT || a->verb == SECRET_ROTATE_ROOT ||
               a->verb == SECRET_MIGRATE || a->verb == SECRET_REWRAP ||
               a->verb == SECRET_CONFIRM_COPY) {
        change_seal(call, w);
    } else if (a->verb == SECRET_SEAL_UP) {
        seal_node(call, w);
    } else if (a->verb == SECRET_SETTINGS_GET) {
        respond_settings(w);
    } else if (a->verb == SECRET_SETTINGS_PUT) {
        put_settings(call, w);
    } else {
        const struct kv_version *v = secrets_store_get(n, call->rest->request.range.key);
        w->mod_revision = seal_revision_of(v);
        if (!v)
            w->secret = (struct secret){ 0 };
        e = v ? secret_read(kv_value(v), &w->secret) : ERR_OK;
        if (e == ERR_OK && a->rolls_back && !v)
            e = ERR_SECRET_NOT_FOUND;
        if (e == ERR_OK)
            (a->rolls_back ? roll_back : execute_on_secret)(call, w);
        else
            fail_request(w, e);
    }
}

static void on_written(struct call *call, struct secret_work *w)
{
    struct node *n = call->node;
    struct secret_ask *ask = call->rest->secret;
    struct secret_keys keys;
    struct secret_answer a = { .secret = &w->secret, .version = &w->added, .written = true };
    n->metrics.secrets_written++;
    cipher_wipe((void *)(uintptr_t)ask->data.data, ask->data.len);
    if (ask->verb == SECRET_ROTATE &&
        seal_read_ring(n, call->rest->request.range.key, &keys) == ERR_OK && keys.n)
        a.key = keys.items[keys.n - 1].number;
    if (ask->verb == SECRET_SETTINGS_PUT)
        a.settings_version = settings_version(call);
    if (ask->verb == SECRET_INIT)
        seal_on_initialized(n, ask, w->made, &a);
    if (ask->verb == SECRET_IMPORT)
        seal_forget_replaced_keys(n);
    if (ask->verb == SECRET_MIGRATE)
        seal_on_migrated(n, ask, w->made, &a);
    if (ask->verb == SECRET_ROTATE_ROOT || ask->verb == SECRET_REWRAP ||
        ask->verb == SECRET_IMPORT || ask->verb == SECRET_CONFIRM_COPY)
        seal_get_status(n, &a);
    respond(w, &a);
    for (size_t i = 0; i < a.n_names; i++)
        cipher_wipe((void *)(uintptr_t)a.names[i].data, a.names[i].len);
}

/* The client of a forwarded request cannot know which member is sealed, so the error names it. */
static void refuse_sealed(struct call *call, const struct secret_work *w)
{
    const struct node *n = call->node;
    struct buf text;
    if (!w->responder && !call->from->relayed && seal_is_unconfigured(call->node)) {
        secrets_refuse(
            call, ERR_SEALED,
            "secrets are sealed on this node, because it has no seal key; " SEAL_KEY_ADVICE);
        return;
    }
    if (!call->from->relayed) {
        fail_request(w, ERR_SEALED);
        return;
    }
    buf_open(&text, &call->node->alloc);
    buf_format(&text, "secrets are sealed on member %s of region %.*s; unseal it first",
               n->params.name, SPAN_ARG(regions_local_name(n->machine.regions)));
    secrets_refuse(call, ERR_SEALED, arena_take_text(&call->arena, &text));
}

void secrets_execute_request(struct call *call, const struct secrets_responder *responder,
                             struct secret_work **state)
{
    const struct secret_ask *a = call->rest->secret;
    /* The answer may leave in a later iteration than the request came. */
    conn_mark_sensitive(call->conn);
    if (a->verb != SECRET_GET && !*state)
        *state = ARENA_NEW(&call->arena, struct secret_work);
    /* A read uses the stack, because the call's arena would have to be wiped. */
    struct secret_work of_read, *w = a->verb == SECRET_GET ? &of_read : *state;
    w->call = call;
    w->responder = responder;
    /* The seal stays in reach, so that an operator can still seal or unseal. */
    bool of_secret = a->verb == SECRET_EXPORT || (a->verb > SECRET_LIST && a->verb < SECRET_INIT);
    bool writes =
        (a->verb >= SECRET_PUT && a->verb <= SECRET_PATCH) || a->verb == SECRET_SETTINGS_PUT;
    if ((of_secret && audit_permits_secrets(call->node) != ERR_OK) ||
        (writes && audit_announce_write(call, call->rest->request.range.key) != ERR_OK))
        fail_request(w, ERR_AUDIT_FAILING);
    else if (a->verb == SECRET_STATUS)
        respond_status(w);
    else if (a->verb == SECRET_UNSEAL)
        unseal(call, w);
    else if (a->verb == SECRET_EXPORT || a->verb == SECRET_IMPORT)
        copy_seal(call, w);
    else if (a->verb != SECRET_INIT && !seal_is_unsealed(call->node))
        refuse_sealed(call, w);
    else
        execute_request(call, w);
}

void secrets_on_committed(struct call_request *request, struct secret_work *w)
{
    conn_mark_sensitive(request->call->conn);
    if (w->step == STEP_WRITE)
        on_written(request->call, w);
    else
        call_resume(request);
}

/* ---- REST ---- */

struct rest_secret {
    struct call_request request; /* Must be first, because the request is cast to this struct. */
    struct call_resource resources[2];
    bool readable; /* The caller may read the key, and this member can serve it. */
    struct secret_work *work;
};

static bool is_denied(struct call *call, struct span user)
{
    struct secret_access access = rest_secret_access(call->rest, &call->node->turn);
    return call_policy_denies(call->node, user, &access);
}

/* What keeps the key from being read is reported before a missing permission to write. */
static enum err describe(struct call_request *request)
{
    struct rest_secret *s = (struct rest_secret *)request;
    struct call *call = request->call;
    enum err e = s->readable ? ERR_OK : call_authorize_kv_request(call, &call->rest->request);
    if (e == ERR_OK && !s->readable)
        e = machine_check_read_is_available(&call->node->machine, &call->rest->request);
    s->readable = e == ERR_OK;
    return e == ERR_OK && is_denied(call, request->user) ? ERR_PERMISSION_DENIED : e;
}

static void run(struct call_request *request)
{
    secrets_execute_request(request->call, NULL, &((struct rest_secret *)request)->work);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    (void)reply;
    secrets_on_committed(request, ((struct rest_secret *)request)->work);
}

/* A developer has no permission outside the project's folders, but needs to be told of them. */
static const char *explain_denial(const struct call_request *request)
{
    struct call *call = request->call;
    const struct secret_ask *a = call->rest->secret;
    struct project_role role;
    bool member = a->verb == SECRET_PUT &&
                  project_role_of(call->node->machine.auth, request->user, a->name_space, &role);
    const char *why = member ? secrets_folder_error(call) : NULL;
    if (why || !member || role.kind != PROJECT_DEVELOPER || a->rolls_back)
        return why;
    struct project p;
    const struct project_environment *e = secret_find_environment(
        call->node->machine.kv, call->rest->request.range.key, &call->arena, &p);
    return e && e->reviewed
               ? project_denial_text(role, "change a secret of a reviewed environment",
                                     "this needs a draft (--draft), or an approver", &call->arena)
               : NULL;
}

/* A failed read has the error text of REST in gRPC too, like any other read of the store. */
static void refused(struct call_request *request, enum err e)
{
    const char *why = e == ERR_PERMISSION_DENIED ? explain_denial(request) : NULL;
    if (!why && request->call->admitted && !((struct rest_secret *)request)->readable &&
        e != ERR_NO_LEADER)
        call_fail(request->call, e);
    else
        secrets_refuse(request->call, e, why);
}

/* The permission to write is checked before the request runs, so that nobody else makes the server
 * create keys. */
static void submit(struct call *call)
{
    static const struct call_ops ops = {
        .describe = describe, .run = run, .committed = committed, .refused = refused
    };
    bool writes = !http_method_in_list("GET, HEAD", call->http.method);
    bool removes = call->rest->secret->verb == SECRET_REMOVE;
    struct span key = call->rest->request.range.key;
    struct rest_secret *s = ARENA_NEW(&call->arena, struct rest_secret);
    s->resources[0] = call_acl_resource_for_key(CALL_READ, key);
    s->resources[1] = call_acl_resource_for_key(removes ? CALL_DELETE : CALL_PUT, key);
    s->request = (struct call_request){ .ops = &ops,
                                        .resources = s->resources,
                                        .n_resources = writes ? 2 : 1,
                                        .consistency = CALL_STRICT,
                                        .writes = writes,
                                        .admits_first = true };
    call_submit(call, &s->request);
}

/* Three requests are plain store operations, and read nothing twice. A list is a range read, which
 * the store filters and splits into steps. The status and unsealing must work on a member that the
 * pipeline does not count as ready. */
void secrets_handle_rest(struct call *call)
{
    enum secret_verb verb = call->rest->secret->verb;
    if (verb == SECRET_LIST || verb == SECRET_STATUS || verb == SECRET_UNSEAL)
        call_send_rest_to_store(call);
    else
        submit(call);
}

void secrets_on_rest_reply(struct call *call, const struct reply *reply)
{
    struct secret_work *work = NULL;
    if (reply->err != ERR_OK)
        call_answer_rest(call, reply);
    else if (cluster_is_catching_up_after_join(call->node)) /* A status is read without a state. */
        call_end(call, ERR_UNHEALTHY);
    else if (call->rest->filter && is_denied(call, call->rest->filter->user))
        call_end(call, ERR_PERMISSION_DENIED);        /* A policy denies listing this folder. */
    else if (call->rest->secret->verb == SECRET_LIST) /* Names are not sealed. */
        respond_list(call, &reply->range);
    else
        secrets_execute_request(call, NULL, &work);
}
