/* Seals the secrets that a transaction or a project's rollback writes together with other keys. */
#include "api/rest/change/transaction.h"
#include "core/config/change/draft_approvals.h"
#include "core/config/restore/secret_draft.h"
#include "node/secrets/secret_int.h"

/* A dry run must not create a namespace's first key, so it encrypts with this one. Its records are
 * validated, but never proposed. */
static const uint8_t dry_run_key[SECRET_WRAPPED_BYTES];

struct sealing {
    struct call *call;
    struct change_set *set;
    const struct secret_change *change;
    struct secret_ask ask;
    struct secret secret;
    struct secret_settings settings;
    struct span user;
    bool writes; /* False if a rollback leaves the secret as it is. */
    const char *why;
};

static struct secret_ask ask_for_key(struct span key)
{
    struct secret_ask a = { .verb = SECRET_PUT, .path = span_from(key, strlen(SECRET_ROOT)) };
    a.name_space = span_cut(&a.path, '/');
    return a;
}

static enum err refuse(struct sealing *s, enum err e, const char *why)
{
    s->why = why;
    return e;
}

/* As with a single write, the caller must be able to read the secret too. The permission to propose
 * is checked with the draft's other changes. */
static enum err authorize(struct sealing *s, struct span key)
{
    struct request put = { .type = REQUEST_PUT, .put.key = key };
    struct secret_access access = { s->ask.verb, .key = key };
    enum err e = config_authorize_read(s->set->world, key, SPAN_NONE);
    if (e == ERR_OK)
        e = config_authorize(s->set->world, &put);
    if (s->change->op == SECRET_CHANGE_PROPOSE) {
        put.author = draft_caller(s->set->world);
        e = ERR_OK;
    }
    s->user = put.author;
    if (e == ERR_OK && call_policy_denies(s->call->node, put.author, &access))
        e = ERR_PERMISSION_DENIED;
    if (e == ERR_PERMISSION_DENIED)
        s->why = "you may not change it, so nothing was changed; confman can-i says why";
    return e;
}

/* Older keys are deleted once no secret needs them (rewrap.c), and all of them with their mount. */
static void require_same_keys(struct sealing *s)
{
    struct change_set *c = s->set;
    struct span key = secret_seal_key(s->ask.name_space, &s->call->node->turn);
    size_t i = 0;
    while (i < c->n_guards && !span_equal(c->guards[i].key, key))
        i++;
    CHECK(i < CHANGE_GUARDS_MAX);
    if (i == c->n_guards)
        c->guards[c->n_guards++] = (struct kv_compare){ .key = arena_copy(&s->call->arena, key),
                                                        .target = KV_IF_MOD,
                                                        .result = KV_IF_EQUAL };
    c->guards[i].number = seal_revision_of(secrets_store_get(s->call->node, key));
}

static enum err add_version(struct sealing *s, struct span data)
{
    struct node *n = s->call->node;
    const struct secret_ask *a = &s->ask;
    if (!s->secret.created_ms && (s->why = secrets_path_error(n, a->name_space, a->path, &n->turn)))
        return ERR_BAD_REQUEST;
    if (data.len > SECRET_DATA_MAX)
        return refuse(s, ERR_BODY_TOO_LARGE, "the data of one version are 65536 bytes at most");
    if (!secrets_keeps_login(n, a, data))
        return refuse(s, ERR_DATABASE_CONFLICT, SECRET_IS_ROTATED);
    struct secret_version v = secrets_next_version(n, a, &s->secret, &s->settings);
    enum err e = secrets_encrypt_version(n, a, data, &v);
    if (e == ERR_NOT_FOUND && s->set->dry_run) {
        v.wrapped = span_of(dry_run_key, sizeof(dry_run_key));
        v.sealed =
            seal_encrypt(n, dry_run_key,
                         seal_build_aad(n, SECRET_OF_DATA, a->name_space, a->path, v.number), data);
    } else if (e != ERR_OK) {
        return e == ERR_NOT_FOUND ? refuse(s, ERR_CONFLICT, "its namespace was deleted meanwhile")
                                  : e;
    }
    require_same_keys(s);
    s->writes = true;
    return secret_add(&s->secret, &s->settings, &v);
}

static enum err seal_put(struct sealing *s)
{
    struct buf data;
    if (secret_check(&s->secret, &s->settings, &s->ask) != ERR_OK)
        return refuse(s, ERR_SECRET_VERSION, "it can be written only with if_version");
    buf_open(&data, &s->call->node->alloc);
    jdoc_write(s->change->data, &data);
    enum err e = add_version(s, buf_all(&data));
    buf_close_wiped(&data);
    return e;
}

/* The draft holds a record with only the new version. Whether a login is that of a rotated secret
 * must not be told to somebody who may not reveal it. */
static enum err seal_proposal(struct sealing *s)
{
    struct node *n = s->call->node;
    struct buf data;
    if (secrets_is_rotated(n, &s->ask))
        return refuse(s, ERR_DATABASE_CONFLICT, SECRET_IS_ROTATED);
    s->secret = (struct secret){ .created_ms = s->secret.created_ms };
    s->settings = (struct secret_settings){ 0 };
    buf_open(&data, &n->alloc);
    jdoc_write(s->change->data, &data);
    enum err e = add_version(s, buf_all(&data));
    if (e == ERR_OK)
        change_set_warn(s->set, secrets_describe_drops(n, &s->ask, buf_all(&data)));
    buf_close_wiped(&data);
    return e;
}

static enum err peek_record(void *context, struct span key, struct span record, struct span *data)
{
    struct node *n = ((struct call *)context)->node;
    struct secret_ask a = ask_for_key(key);
    struct secret s;
    enum err e = secret_read(record, &s);
    const struct secret_version *v = secret_find(&s, 0);
    if (e != ERR_OK || !secrets_is_readable(n, v))
        return e != ERR_OK ? e : ERR_SECRET_NOT_FOUND;
    return v->key ? secrets_decrypt_version(n, &a, v, data)
                  : secrets_open_data(n, &a, v, dry_run_key, data);
}

static enum err seal_held(struct sealing *s)
{
    struct node *n = s->call->node;
    struct span data, key = secret_store_key(s->ask.name_space, s->ask.path, &n->turn);
    enum err e = peek_record(s->call, key, s->change->held, &data);
    if (e != ERR_OK)
        return e;
    e = add_version(s, data);
    cipher_wipe((void *)(uintptr_t)data.data, data.len);
    return e;
}

static enum err seal_deletion(struct sealing *s)
{
    struct node *n = s->call->node;
    if (!secrets_is_readable(n, secret_find(&s->secret, 0)))
        return refuse(s, ERR_PRECONDITION, "it cannot be deleted, because it does not exist");
    if (secrets_is_rotated(n, &s->ask))
        return refuse(s, ERR_DATABASE_CONFLICT, SECRET_IS_ROTATED);
    secret_change(&s->secret, &s->ask, loop_wall_ms(n->loop));
    s->writes = true;
    return ERR_OK;
}

static enum err seal_old_version(struct sealing *s)
{
    struct secret_restore r = {
        &s->ask,        &s->secret, &s->settings, &s->change->old, .backup = s->set->secrets,
        .user = s->user
    };
    enum err e = secrets_read_old_version(s->call, &r);
    if (e == ERR_REASON_REQUIRED)
        return refuse(s, e, "its namespace requires a reason; give a change log");
    if ((e == ERR_CORRUPT || e == ERR_NOT_FOUND) && r.old->sealed.len)
        return refuse(s, ERR_BAD_REQUEST,
                      "the backup's copy is damaged, or was made with another seal key; use "
                      "another backup, or leave out the secrets");
    if (e == ERR_OK && r.data.len)
        e = add_version(s, r.data);
    cipher_wipe((void *)(uintptr_t)r.data.data, r.data.len);
    return e;
}

/* A new version would start the lifetime again, which only a request for this very secret may. */
static bool has_expired(const struct sealing *s, const struct secret_version *v)
{
    return secret_deleted(v, loop_wall_ms(s->call->node->loop)) &&
           v->deleted_ms == secret_deleted_then(&s->secret, &s->settings, v->created_ms);
}

/* A restore or a draft's publication brings a name that was accepted before. */
static const char *new_name_error(const struct sealing *s)
{
    bool is_given = s->change->op == SECRET_CHANGE_PROPOSE || s->change->op == SECRET_CHANGE_PUT;
    return is_given && !s->secret.created_ms
               ? secrets_name_error(s->call->node, s->ask.name_space, s->ask.path)
               : NULL;
}

static enum err change_record(struct sealing *s)
{
    struct node *n = s->call->node;
    const struct secret_change *x = s->change;
    const struct secret_version *newest = secret_find(&s->secret, 0);
    if (x->has_check && x->check != s->secret.current)
        return refuse(s, ERR_PRECONDITION,
                      arena_format(&n->turn, "it has version %lld, and not that of if_version",
                                   (long long)s->secret.current));
    if ((s->why = new_name_error(s)))
        return ERR_BAD_REQUEST;
    if (x->op == SECRET_CHANGE_PROPOSE || x->op == SECRET_CHANGE_PUBLISH)
        return x->op == SECRET_CHANGE_PROPOSE ? seal_proposal(s) : seal_held(s);
    if (x->op != SECRET_CHANGE_RESTORE)
        return x->op == SECRET_CHANGE_PUT ? seal_put(s) : seal_deletion(s);
    if (secrets_is_readable(n, newest)
            ? x->old.number == newest->number && x->old.created_ms == newest->created_ms
            : !x->old.number)
        return ERR_OK;
    if (x->old.number || secrets_is_rotated(n, &s->ask))
        s->why = secrets_why_not_restored(n, &s->ask, &s->secret, &x->old);
    if (!s->why && has_expired(s, &x->old))
        s->why = "the version to restore has expired";
    return s->why ? ERR_OK : x->old.number ? seal_old_version(s) : seal_deletion(s);
}

static enum err seal(void *context, struct change_set *c, const struct secret_change *change,
                     struct change *x, struct arena *arena, const char **why)
{
    struct sealing s = { context, c, change, .ask = ask_for_key(x->key) };
    struct node *n = s.call->node;
    const struct kv_version *stored = secrets_store_get(n, x->key);
    s.ask.verb =
        change->data || change->old.number || change->held.len ? SECRET_PUT : SECRET_DELETE;
    s.ask.reason = c->log;
    s.ask.has_check = change->has_check;
    s.ask.check = change->check;
    enum err e = authorize(&s, x->key);
    if (e == ERR_OK)
        e = secrets_read_settings(n, s.ask.name_space, &s.settings);
    if (e == ERR_OK && stored)
        e = secret_read(kv_value(stored), &s.secret);
    if (e == ERR_OK)
        e = change_record(&s);
    if (e == ERR_OK && s.writes && !c->dry_run && change->op != SECRET_CHANGE_PROPOSE)
        e = audit_announce_write(s.call, x->key);
    *why = s.why;
    if (e != ERR_OK || !s.writes)
        return e;
    struct buf b;
    buf_open(&b, arena->alloc);
    secret_write(&s.secret, &b);
    x->value = arena_take(arena, &b);
    x->restores = change->old.number;
    return ERR_OK;
}

/* ---- before the change is planned ---- */

struct preparation {
    struct call_request request; /* Must be first, because the request is cast to this struct. */
    void (*resume)(struct call *call, const struct reply *reply);
};

/* Returns true if it has started the write of an encryption key. Only a caller who may write or
 * propose the secret makes the server create one. */
static bool creates_key(struct call *call, struct span secret, enum err *e)
{
    struct key_ring ring = ring_of_namespace(call->node, ask_for_key(secret).name_space);
    const struct change_set *c = call->rest->change;
    struct request put = { .type = REQUEST_PUT, .put.key = secret };
    bool proposes = c->draft || (c->as == CHANGE_AS_DRAFT && c->list);
    if (c->dry_run || (c->as && !proposes) || c->in_parts || secrets_store_get(call->node, ring.at))
        return false;
    if (config_authorize(call->rest->world, &put) != ERR_OK &&
        !(proposes && secret_draft_member_may(call->rest->world, SPAN_NONE, secret, true)))
        return false;
    if (seal_ensure_root_key(call, e))
        return true;
    return *e == ERR_OK && (*e = ring_add_key(call, &ring, true, SPAN_NONE)) == ERR_OK;
}

static void prepare(struct call_request *request)
{
    struct call *call = request->call;
    struct node *n = call->node;
    const struct change_set *c = call->rest->change;
    if (c->n_faults) { /* A malformed request creates no keys, and so could not be sealed. */
        struct change_outcome invalid = { .kind = OUTCOME_INVALID, .set = c };
        struct http_answer a;
        rest_respond_unwritten_change(call->rest, &invalid, n->machine.kv, &call->arena, &a);
        call_answer_http(call, &a);
        return;
    }
    enum err e = !seal_is_unsealed(n) ? ERR_SEALED : audit_permits_secrets(n);
    for (size_t i = 0; c->secrets && i < c->secrets->n_namespaces && e == ERR_OK; i++)
        if (creates_key(call, c->secrets->first_keys[i], &e))
            return;
    if (e != ERR_OK) {
        call_refuse(request, e);
        return;
    }
    struct config_callbacks *world = ARENA_NEW(&call->arena, struct config_callbacks);
    *world = *call->rest->world;
    world->seal_secret = seal;
    world->peek_record = peek_record;
    call->rest->world = world;
    call_detach_request_without_response(request);
    ((struct preparation *)request)->resume(call, &(struct reply){ .type = REQUEST_TXN });
}

static void key_created(struct call_request *request, const struct reply *reply)
{
    (void)reply;
    call_resume(request);
}

/* True if the request needs the values that a stored draft holds. */
static bool uses_held_secrets(struct call *call)
{
    const struct change_set *c = call->rest->change;
    int64_t id = c->draft && c->draft->verb == DRAFT_PUBLISH ? c->draft->id : c->adds_to;
    return id && draft_holds_secrets(call->node->machine.kv, id, &call->arena);
}

void secrets_prepare_change(struct call *call, const struct reply *reply,
                            void (*resume)(struct call *call, const struct reply *reply))
{
    static const struct call_ops ops = { .run = prepare, .committed = key_created };
    if (reply->err != ERR_OK || !(call->rest->change->secrets || uses_held_secrets(call))) {
        resume(call, reply);
        return;
    }
    struct preparation *p = ARENA_NEW(&call->arena, struct preparation);
    *p = (struct preparation){ { .ops = &ops, .consistency = CALL_LOCAL }, resume };
    call_submit(call, &p->request);
}
