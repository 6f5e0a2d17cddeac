/* The audit log: formats one JSON line per audited request.
 *
 * A write without an outcome after one second gets two records with one request ID. A forwarded
 * write is logged by the region that makes it, and by the forwarding region only if it is refused.
 * A write that changes nothing is logged too, except for registrations and heartbeats, which
 * clients repeat constantly. */
#include "node/audit/action.h"
#include "node/audit/audit_int.h"
#include "api/rest/rest.h"
#include "api/rest/access/access.h"
#include "api/rest/change/rollout.h"
#include "api/rest/config/export.h"
#include <stdio.h>
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "node/call/pipeline.h"
#include "wire/json/json.h"
#include "wire/protobuf/protobuf.h"

/* A proposal that has no outcome after this long gets a first record with the result "asked". It
 * can still be committed if this member is killed, and would then be in no audit log. */
enum { SLOW_WRITE_MS = 1000 };
enum { NOTE_BYTES = 256 };          /* The buffers of most records never grow beyond this. */
enum { CERTIFIED_NAMES_MAX = 101 }; /* a certificate's common name and all its others */

struct audit_note {
    struct proposal_observer note;
    struct buf text;  /* JSON fields that are known when the request starts */
    struct buf asked; /* JSON fields that are omitted if the request has succeeded */
    struct summary summary;
    struct span user;    /* valid only until the summary is set */
    bool of_keys;        /* the request does nothing but write keys */
    bool is_raw_txn;     /* only the outcome tells which of its keys it changes */
    size_t caller_bytes; /* length of the start of `text` that describes the caller */
    bool nobody;         /* the caller is anonymous */
    bool is_public;      /* the request can succeed without any permission */
    bool is_attempt;     /* if a compare fails, the write is retried or refused */
    bool is_fenced;      /* the call retries the write if its fence or fingerprint is outdated */
    /* The call that made the proposal, or NULL. It is not freed while the proposal is pending. */
    struct call *call;
    int64_t proposed_ms;
    /* Links in the list audit.pending; `link` is NULL if the note is not in that list. */
    struct audit_note *next, **link;
};

/* What the audit log knows about a call. It is in the call's arena, and made at its first use. */
struct call_audit {
    bool vault_login, announced;
    bool logged; /* the current attempt has a record */
    /* The keys that the call writes, as JSON fields; may be NULL. If the write is refused, for
     * example by another region, the record falls back on these keys. */
    const char *keys;
    struct audit_certificate *certificate; /* may be NULL */
};

/* ---- attempts ---- */

static struct call_audit *audit_of(struct call *call)
{
    if (!call->audit)
        call->audit = ARENA_NEW(&call->arena, struct call_audit);
    return call->audit;
}

void audit_begin_attempt(struct call *call)
{
    if (call->audit)
        call->audit->logged = false;
}

void audit_end_attempt(struct call *call)
{
    if (call->node->state.audit)
        audit_of(call)->logged = true;
}

void audit_mark_vault_login(struct call *call)
{
    if (call->node->state.audit)
        audit_of(call)->vault_login = true;
}

void audit_save_certificate(struct call *call, const struct audit_certificate *c)
{
    struct arena *arena = &call->arena;
    if (!call->node->state.audit)
        return;
    size_t n = c->names.n < CERTIFIED_NAMES_MAX ? c->names.n : CERTIFIED_NAMES_MAX;
    struct span *names = ARENA_ARRAY(arena, struct span, n + 1);
    for (size_t i = 0; i < n; i++)
        names[i] = arena_copy(arena, c->names.items[i]);
    struct audit_certificate *copy = ARENA_NEW(arena, struct audit_certificate);
    *copy = (struct audit_certificate){ .revokes = c->revokes,
                                        .store = arena_copy(arena, c->store),
                                        .role = arena_copy(arena, c->role),
                                        .serial = arena_copy(arena, c->serial),
                                        .names = { names, n } };
    audit_of(call)->certificate = copy;
}

bool audit_awaits_outcome(const struct call *call)
{
    return call->node->state.audit && !(call->audit && call->audit->logged);
}

/* ---- lines ---- */

static const char *const member_request_names[] = {
    "member_add",     "member_remove", "member_update",
    "member_promote", "member_cancel", "move_leader",
};

static bool is_member_request(const struct request *r)
{
    return r->type >= REQUEST_MEMBER_ADD && r->type <= REQUEST_MOVE_LEADER;
}

/* Returns the request's name in the audit log, or NULL if the request is not logged. */
static const char *name_of(const struct request *r)
{
    if (is_member_request(r))
        return member_request_names[r->type - REQUEST_MEMBER_ADD];
    if (r->type == REQUEST_SNAPSHOT)
        return "snapshot";
    if (r->type == REQUEST_DEFRAGMENT)
        return "defragment";
    if (r->type == REQUEST_LEASE_RENEW) /* It is never proposed, so only refusals are logged. */
        return "lease_renew";
    return request_writes(r) ? request_name(r->type) : NULL;
}

/* Writes bytes that are not UTF-8 as {"base64": ...}, as the rest of the API does. */
static void write_bytes(struct jsonw *w, struct span s)
{
    if (s.len > AUDIT_KEY_BYTES_MAX)
        s.len = AUDIT_KEY_BYTES_MAX;
    if (pb_utf8(s)) {
        jsonw_text(w, s);
        return;
    }
    struct buf b;
    buf_open(&b, w->out->alloc);
    base64_encode(s, false, &b);
    jsonw_object(w);
    jsonw_put_text(w, "base64", buf_all(&b));
    jsonw_object_end(w);
    buf_close(&b);
}

static void write_named(struct jsonw *w, const char *name, struct span s)
{
    jsonw_name(w, name);
    write_bytes(w, s);
}

static void write_id(struct jsonw *w, const char *name, int64_t id)
{
    char text[20];
    snprintf(text, sizeof(text), "%llx", (unsigned long long)id);
    jsonw_put_string(w, name, text);
}

static void write_auth(struct jsonw *w, const struct auth_request *q)
{
    if (q->user.len)
        write_named(w, "about_user", q->user);
    if (q->role.len)
        write_named(w, "about_role", q->role);
    if (q->permission.key.len)
        write_named(w, "key", q->permission.key);
    if (q->permission.range_end.len)
        write_named(w, "range_end", q->permission.range_end);
}

/* Writes the fields that identify the request's target. */
static void write_subject(struct jsonw *w, const struct request *r)
{
    if (r->goal) {
        write_auth(w, &(struct auth_request){ .user = r->goal->user, .role = r->goal->role });
    } else if (r->type == REQUEST_PUT) {
        write_named(w, "key", r->put.key);
    } else if (r->type == REQUEST_DELETE) {
        write_named(w, "key", r->del.key);
        if (r->del.range_end.len)
            write_named(w, "range_end", r->del.range_end);
    } else if (r->type == REQUEST_COMPACT) {
        jsonw_put_number(w, "compact_revision", r->compact.revision);
    } else if (r->type == REQUEST_LEASE_GRANT || r->type == REQUEST_LEASE_REVOKE ||
               r->type == REQUEST_LEASE_RENEW) {
        write_id(w, "lease", r->lease.id);
    } else if (r->type == REQUEST_LIMIT_SET || r->type == REQUEST_LIMIT_DELETE) {
        write_named(w, r->limit.kind == LIMIT_USER ? "about_user" : "prefix", r->limit.name);
    } else if (is_member_request(r)) {
        write_id(w, "about_member", (int64_t)r->member.id);
    } else if (request_of_auth(r->type)) {
        write_auth(w, &r->auth);
    }
}

static struct audit_note *note_open(struct node *n, const char *protocol, const char *from,
                                    struct span user)
{
    struct jsonw w;
    if (!n->state.audit)
        return NULL;
    struct audit_note *note = mem_zero(&n->alloc, sizeof(*note));
    note->nobody = !user.len;
    note->user = user;
    buf_open(&note->summary.text, &n->alloc);
    buf_open(&note->text, &n->alloc);
    buf_open(&note->asked, &n->alloc);
    buf_grow(&note->summary.text, NOTE_BYTES);
    buf_grow(&note->text, NOTE_BYTES);
    jsonw_open(&w, &note->text);
    jsonw_put_string(&w, "door", protocol);
    jsonw_put_string(&w, "from", from);
    jsonw_put_text(&w, "user", user);
    note->caller_bytes = note->text.len;
    return note;
}

static void note_close(struct node *n, struct audit_note *note)
{
    buf_close(&note->text);
    buf_close(&note->asked);
    buf_close(&note->summary.text);
    mem_free(&n->alloc, note, sizeof(*note));
}

static struct action action_begin(struct node *n, const struct call *call, struct span actor)
{
    bool login = call && call->audit && call->audit->vault_login;
    return (struct action){ n->machine.kv, &n->turn, .actor = actor, .vault_login = login };
}

/* Sets the summary of a request, or of an event if r is NULL. `key` may be empty. */
static void describe(struct node *n, struct audit_note *note, const struct call *call,
                     const char *name, const struct request *r, struct span key, bool proposed)
{
    struct action a = action_begin(n, call, note->user);
    if (r && (r->type == REQUEST_PUT || r->type == REQUEST_DELETE || r->type == REQUEST_TXN))
        action_of_request(&a, call, r, proposed);
    else if (keys_is_reserved(key))
        action_add_key(&a, key, SPAN_NONE, false);
    else
        a.object = key;
    const struct audit_certificate *c = call && call->audit ? call->audit->certificate : NULL;
    if (c && c->serial.len && a.n == 1 && span_contains(a.object, c->serial))
        action_of_certificate(&a, c);
    note->of_keys = a.id && r && !r->goal;
    note->is_raw_txn = r && r->plain && r->type == REQUEST_TXN;
    if (!a.id)
        action_of_name(&a, r && r->type == REQUEST_TXN ? "write" : name, call, r);
    summary_set(&note->summary, &a);
}

static bool is_preview(const struct call *call)
{
    const struct rest_call *rest = call->rest;
    return call->waiter.dry_run ||
           (rest && (rest->dry_run || (rest->change && rest->change->dry_run)));
}

/* A call that is refused early has no protocol yet, but its listener or method may have one. */
static const char *protocol_of(const struct call *call)
{
    const char *own = call->from ? call->from->protocol : NULL;
    if (own && !call->handler.ops->protocol)
        return own;
    return call->method && call->method->api == GRPC_CONFMAN ? "grpc" : call_protocol_name(call);
}

/* Starts a record with the caller, the API and the source address. */
static struct audit_note *note_begin(struct call *call, const struct request *r)
{
    if (!call->node->state.audit)
        return NULL;
    const char *from = call->from ? call->from->peer : "";
    /* A write that the node makes on a user's behalf, such as revoking a token, is attributed to
     * that user. */
    bool for_him = r->auth_revision == REQUEST_BY_NODE && call->caller.who;
    struct audit_note *note = note_open(call->node, protocol_of(call), from,
                                        for_him ? principal_name(call->caller.who) : r->author);
    jsonw_put_text(&(struct jsonw){ .out = &note->text, .comma = true }, "request_id",
                   call_request_id(call));
    if (call->caller.owner)
        jsonw_put_text(&(struct jsonw){ .out = &note->text, .comma = true }, "token_owner",
                       *call->caller.owner);
    note->caller_bytes = note->text.len;
    return note;
}

/* Starts a record for a call whose credential may have been refused. */
static struct audit_note *note_begin_for_caller(struct call *call)
{
    const struct caller *c = &call->caller;
    struct request r = { .author = c->who       ? principal_name(c->who)
                                   : call->from ? buf_all(&call->from->author)
                                                : SPAN_NONE };
    return note_begin(call, &r);
}

static struct proposal_observer *await_outcome(struct audit *a, struct audit_note *note);

/* Writes the keys of the puts and deletes in both branches, including nested transactions. *room is
 * the number of keys that may still be written. */
static void write_txn_keys(struct jsonw *w, const struct kv_txn *t, size_t *room)
{
    for (size_t i = 0; i < t->n_success + t->n_failure && *room; i++) {
        const struct kv_op *op = i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success];
        if (op->type == KV_OP_TXN) {
            write_txn_keys(w, op->txn, room);
        } else if (op->type == KV_OP_PUT || op->type == KV_OP_DELETE) {
            write_bytes(w, op->type == KV_OP_PUT ? op->put.key : op->del.key);
            --*room;
        }
    }
}

/* Lists the keys that a transaction may write. The keys that it actually writes are logged after it
 * is applied. */
static void write_requested_keys(struct jsonw *w, const struct kv_txn *t)
{
    size_t room = AUDIT_KEYS_MAX;
    jsonw_put_array(w, "asked");
    write_txn_keys(w, t, &room);
    jsonw_array_end(w);
}

void audit_log_internal_write(struct node *n, const struct request *r, const char *protocol)
{
    audit_log_internal_write_with_fields(n, r, protocol, NULL, NULL, 0);
}

void audit_log_internal_write_with_fields(struct node *n, const struct request *r,
                                          const char *protocol, const char *const *names,
                                          const struct span *values, size_t count)
{
    struct audit_note *note = note_open(n, protocol, "", r->author);
    if (!note)
        return;
    struct jsonw w = { .out = &note->text, .comma = true };
    jsonw_put_string(&w, "request", request_name(r->type));
    write_subject(&w, r);
    for (size_t i = 0; i < count; i++)
        write_named(&w, names[i], values[i]);
    note->user = SPAN("confman");
    describe(n, note, NULL, request_name(r->type), r, SPAN_NONE, true);
    note->is_attempt = r->type == REQUEST_TXN;
    if (r->type == REQUEST_TXN)
        write_requested_keys(&(struct jsonw){ .out = &note->asked, .comma = true }, &r->txn);
    replica_observe_last_proposal(n, await_outcome(n->state.audit, note));
}

static void write_secret_reason(struct jsonw *w, const struct call *call)
{
    struct span reason = call_reason(call);
    if (reason.len)
        write_named(w, "reason", reason);
    else if (call->rest && call->rest->secret && call->rest->secret->reason.len)
        write_named(w, "reason", call->rest->secret->reason);
}

static struct audit_note *begin_record(struct call *call, const struct request *r, bool proposed)
{
    struct audit_note *note = name_of(r) ? note_begin(call, r) : NULL;
    if (!note)
        return NULL;
    struct jsonw w = { .out = &note->text, .comma = true };
    audit_end_attempt(call);
    jsonw_put_string(&w, "request", name_of(r));
    write_secret_reason(&w, call);
    write_subject(&w, r);
    describe(call->node, note, call, name_of(r), r, SPAN_NONE, proposed);
    note->summary.preview = !proposed && r->type != REQUEST_AUTHENTICATE && is_preview(call);
    if (r->type == REQUEST_TXN) {
        w = (struct jsonw){ .out = &note->asked, .comma = true };
        write_requested_keys(&w, &r->txn);
    }
    return note;
}

/* Lists the keys of the puts or of the deletions in changes. count is the number of changes of that
 * kind. */
static void write_keys(struct jsonw *w, const char *name, const struct kv_change *changes,
                       size_t count, bool deletions)
{
    size_t told = 0;
    if (!count)
        return;
    jsonw_put_array(w, name);
    for (size_t i = 0; told < count && told < AUDIT_KEYS_MAX; i++)
        if (changes[i].now->tombstone == deletions) {
            write_bytes(w, kv_key(changes[i].now));
            told++;
        }
    jsonw_array_end(w);
    if (count > told) {
        jsonw_put_number(w, deletions ? "deleted_more" : "put_more", (int64_t)(count - told));
    }
}

static void write_changes(struct jsonw *w, const struct machine_done *d)
{
    size_t puts = 0;
    for (size_t i = 0; i < d->n_puts; i++)
        puts += !d->puts[i].now->tombstone;
    /* The fence key, which the server appends to a user's write, is not one of its changes. */
    const struct kv_version *last = d->n_puts ? d->puts[d->n_puts - 1].now : NULL;
    bool fence = d->n_changes > 1 && last && !last->tombstone &&
                 span_equal(kv_key(last), keys_prefix(KEYS_FENCE));
    write_keys(w, "put", d->puts, puts - fence, false);
    write_keys(w, "deleted", d->changes, d->n_changes - puts, true);
}

/* Rate-limits the lines that an anonymous caller can cause without any permission. Otherwise any
 * client that can reach the port could rotate older records out of the log. */
static bool is_rate_limited(struct audit *a, const struct audit_note *note, enum err e)
{
    int64_t now = loop_now_ms(a->node->loop);
    if (!note->nobody || (e == ERR_OK && !note->is_public))
        return false;
    if (now - a->nobody_ms >= 1000) {
        a->nobody_ms = now;
        a->nobody_lines = 0;
    }
    return ++a->nobody_lines > AUDIT_NOBODY_MAX;
}

/* Writes the record's line. reply is the result of the applied request and done its changes, if
 * any. If reply is NULL, e is the reason for the failure, or ERR_TIMEOUT or ERR_LEADER_FAILED for
 * an unknown outcome, or ERR_OK to log only that the request was made. */
static void write_line(struct node *n, const struct audit_note *note, enum err e,
                       const struct reply *reply, const struct machine_done *done)
{
    struct audit *a = n->state.audit;
    struct jsonw w;
    CHECK(a != NULL);
    e = reply ? reply->err : e;
    if (is_rate_limited(a, note, e)) {
        n->metrics.audit_nobody_dropped++;
    } else if (a->lines.len >= AUDIT_WAITING_BYTES_MAX) {
        n->metrics.audit_dropped++;
    } else {
        if (a->outlet.syslog)
            buf_text(&a->lines, "<86>confman: "); /* the facility authpriv, at the level info */
        jsonw_open(&w, &a->lines);
        jsonw_object(&w);
        jsonw_put_time(&w, "time", loop_wall_ms(n->loop));
        write_id(&w, "member", (int64_t)n->header.member_id);
        buf_u8(&a->lines, ',');
        buf_span(&a->lines, buf_all(&note->text));
        summary_write(&note->summary, e, reply != NULL, !note->of_keys || (done && done->n_changes),
                      &a->lines);
        if (e != ERR_OK || !reply)
            buf_span(&a->lines, buf_all(&note->asked));
        jsonw_put_string(&w, "result", reply || e != ERR_OK ? err_code(e) : "asked");
        if (reply) {
            jsonw_put_number(&w, "revision", reply->revision);
            if (done)
                write_changes(&w, done);
        }
        jsonw_object_end(&w);
        buf_u8(&a->lines, '\n');
        n->metrics.audit_lines++;
    }
}

/* Like write_line, but also frees the note, which may be NULL. */
static void audit_end(struct node *n, struct audit_note *note, enum err e,
                      const struct reply *reply, const struct machine_done *done)
{
    if (!note)
        return;
    write_line(n, note, e, reply, done);
    note_close(n, note);
}

void audit_log_refused_merge(struct node *n, struct span user, struct span key, enum err e)
{
    struct audit_note *note = note_open(n, "merge", "", user);
    if (!note)
        return;
    struct jsonw w = { .out = &note->text, .comma = true };
    jsonw_put_string(&w, "request", "provisional");
    write_named(&w, "key", key);
    describe(n, note, NULL, "provisional", NULL, key, false);
    audit_end(n, note, e, NULL, NULL);
}

void audit_log_secret_read(struct call *call, const struct secret_ask *a, int64_t version,
                           enum err e)
{
    struct node *n = call->node;
    struct audit_note *note = note_begin_for_caller(call);
    if (!note)
        return;
    struct jsonw w = { .out = &note->text, .comma = true };
    const char *request = a->verb == SECRET_SUBKEYS ? "secret_fields" : "secret_read";
    jsonw_put_string(&w, "request", request);
    write_named(&w, "namespace", a->name_space);
    write_named(&w, "path", a->path);
    jsonw_put_number(&w, "version", version);
    write_named(&w, "reason", a->reason);
    describe(n, note, call, request, NULL, secret_store_key(a->name_space, a->path, &n->turn),
             false);
    if (e == ERR_OK)
        buf_format(&note->summary.text, ", version %lld", (long long)version);
    struct reply reply = { .err = e, .revision = kv_revision(n->machine.kv) };
    audit_end(n, note, e, &reply, NULL);
}

void audit_event(struct call *call, const char *request, const char *const *names,
                 const struct span *values, size_t n, enum err e)
{
    struct audit_note *note = note_begin_for_caller(call);
    if (!note)
        return;
    struct jsonw w = { .out = &note->text, .comma = true };
    if (e != ERR_OK)
        audit_end_attempt(call);
    jsonw_put_string(&w, "request", request);
    note->is_public = strcmp(request, "unseal") == 0;
    struct span object = SPAN_NONE;
    for (size_t i = 0; i < n; i++) {
        write_named(&w, names[i], values[i]);
        if (!object.len && strstr("key name path prefix tool", names[i]))
            object = values[i];
    }
    describe(call->node, note, call, request, NULL, object, false);
    struct reply reply = { .err = e, .revision = kv_revision(call->node->machine.kv) };
    audit_end(call->node, note, e, &reply, NULL);
}

void audit_log_seal_action(struct call *call, bool unseals, enum err e)
{
    audit_end_attempt(call);
    audit_event(call, unseals ? "unseal" : "seal", NULL, NULL, 0, e);
}

enum err audit_log_reference(struct call *call, const struct referenced_secret *s, enum err e)
{
    static const char *const names[] = { "provider", "path" };
    struct secret_ask request = secret_ask_for_reference(s->name_space, s->path);
    if (s->provider.len)
        audit_event(call, "reference_read", names, (const struct span[]){ s->provider, s->path }, 2,
                    e);
    else
        audit_log_secret_read(call, &request, s->version, e);
    bool unwritten = e == ERR_OK && audit_flush(call->node) != ERR_OK;
    return unwritten ? audit_log_reference(call, s, ERR_AUDIT_FAILING) : e;
}

void audit_log_if_export(struct call *call, enum err e)
{
    static const char *const names[] = { "environment", "prefix" };
    struct span of[2];
    if (rest_is_export_request(call->rest, &of[0], &of[1]))
        audit_event(call, "export", names, of, 2, e);
}

void audit_log_failed_login(struct call *call, struct span user, enum err e)
{
    audit_log_request_outcome(
        call, &(struct request){ .type = REQUEST_AUTHENTICATE, .auth.user = user }, e);
}

void audit_log_if_secret_denied(struct call *call, enum err e)
{
    const struct secret_ask *a = call->rest ? call->rest->secret : NULL;
    if (a && (a->verb == SECRET_GET || a->verb == SECRET_SUBKEYS) &&
        (e == ERR_PERMISSION_DENIED || e == ERR_USER_EMPTY || e == ERR_AUTH_TOKEN ||
         e == ERR_AUTH_FAILED || e == ERR_AUTH_OLD_REVISION || e == ERR_REGION_DISTRUST ||
         e == ERR_AUDIT_FAILING)) {
        audit_end_attempt(call);
        audit_log_secret_read(call, a, a->version, e);
    }
}

/* Writes a line for one change of an atomic update, as if it had been requested alone. */
static void log_auth_change(struct node *n, const struct audit_note *update,
                            const struct auth_change *change, const struct reply *reply)
{
    struct request r = request_for_auth_change(change);
    struct audit_note *note = note_open(n, "", "", summary_actor(&update->summary));
    struct jsonw w = { .out = &note->text, .comma = true };
    buf_reset(&note->text);
    buf_put(&note->text, update->text.data, update->caller_bytes);
    jsonw_put_string(&w, "request", request_name(r.type));
    write_subject(&w, &r);
    describe(n, note, NULL, request_name(r.type), &r, SPAN_NONE, true);
    note->summary.step = !update->summary.step && !change->user.len;
    audit_end(n, note, ERR_OK, reply, NULL);
}

static void describe_changes(struct node *n, struct audit_note *note, const struct machine_done *d)
{
    struct action a = action_begin(n, NULL, arena_copy(&n->turn, summary_actor(&note->summary)));
    a.raw = true;
    for (const struct kv_change *c = d->changes; c < d->changes + d->n_changes; c++)
        if (d->n_changes == 1 || !span_equal(kv_key(c->now), keys_prefix(KEYS_FENCE)))
            action_add_key(&a, kv_key(c->now), SPAN_NONE, c->now->tombstone);
    action_of_keys(&a, NULL, true);
    summary_set(&note->summary, &a);
}

/* True if the proposal failed a compare and changed nothing. If the call is still open, its retry
 * or refusal is logged instead. */
static bool is_lost_attempt(const struct audit_note *note, const struct reply *reply,
                            const struct machine_done *done)
{
    if (reply->err != ERR_OK)
        return note->is_fenced && reply->err == ERR_PRECONDITION;
    return note->is_attempt && !reply->txn.succeeded && !done->n_changes;
}

/* True if the proposal's record does not say how the call ends: the write is retried, or its failed
 * compare, which is logged as ok, becomes the refusal of a REST request. */
static bool leaves_outcome_open(const struct audit_note *note, const struct reply *reply)
{
    if (reply->err != ERR_OK)
        return note->is_fenced && reply->err == ERR_PRECONDITION;
    return note->call->rest && reply->type == REQUEST_TXN && !reply->txn.succeeded;
}

static void remove_from_pending(struct audit *a, struct audit_note *note)
{
    if (!note->link)
        return;
    *note->link = note->next;
    if (note->next)
        note->next->link = note->link;
    else
        a->pending_end = note->link;
    note->link = NULL;
}

static void on_outcome(struct node *n, struct proposal_observer *observer, enum err e,
                       const struct reply *reply, const struct machine_done *done)
{
    struct audit_note *note = (struct audit_note *)observer;
    remove_from_pending(n->state.audit, note);
    if (reply && note->call && leaves_outcome_open(note, reply))
        audit_begin_attempt(note->call);
    if (reply && is_lost_attempt(note, reply, done)) {
        if (!note->call)
            audit_end(n, note, ERR_CONFLICT, NULL, NULL);
        else if (note->call->conn && !note->call->ended)
            note_close(n, note);
        else
            audit_end(n, note, ERR_REQUEST_CANCELED, NULL, NULL);
        return;
    }
    if (note->is_raw_txn && reply && reply->err == ERR_OK && done->n_changes)
        describe_changes(n, note, done);
    for (size_t i = 0; reply && i < reply->auth_changes.n; i++)
        log_auth_change(n, note, &reply->auth_changes.items[i], reply);
    audit_end(n, note, e, reply, done);
}

void audit_log_slow_writes(void *context)
{
    struct audit *a = context;
    struct node *n = a->node;
    while (a->pending && loop_now_ms(n->loop) - a->pending->proposed_ms >= SLOW_WRITE_MS) {
        write_line(n, a->pending, ERR_OK, NULL, NULL);
        remove_from_pending(a, a->pending);
    }
    if (a->pending)
        loop_timer_set(n->loop, &a->slow_timer, a->pending->proposed_ms + SLOW_WRITE_MS);
}

/* Makes the note an observer of a proposal. The timer is left running when proposals end, so that
 * it is set only about once a second, however many writes there are. */
static struct proposal_observer *await_outcome(struct audit *a, struct audit_note *note)
{
    note->note.end = on_outcome;
    note->proposed_ms = loop_now_ms(a->node->loop);
    note->link = a->pending_end;
    *note->link = note;
    a->pending_end = &note->next;
    if (!a->slow_timer.place)
        loop_timer_set(a->node->loop, &a->slow_timer, note->proposed_ms + SLOW_WRITE_MS);
    return &note->note;
}

struct proposal_observer *audit_begin_write_record(struct call *call, const struct request *r,
                                                   bool overrides_guard)
{
    struct audit_note *note = begin_record(call, r, true);
    if (!note)
        return NULL;
    if (call->rest && call->rest->consent.now)
        buf_text(&note->text, ",\"now\":true");
    if (overrides_guard)
        buf_text(&note->text, ",\"override\":true");
    /* In etcd's API, a transaction whose compare fails is a success. */
    note->is_attempt = r->type == REQUEST_TXN && !r->goal && (call->rest || !r->plain);
    note->is_fenced = r->fence || (r->goal && r->goal->role_fingerprint);
    note->call = call;
    return await_outcome(call->node->state.audit, note);
}

void audit_log_request_outcome(struct call *call, const struct request *r, enum err e)
{
    audit_end(call->node, begin_record(call, r, false), e, NULL, NULL);
}

static void write_resources(struct jsonw *w, const struct call_resource *resources, size_t count)
{
    jsonw_put_array(w, "asked");
    for (size_t i = 0; i < count && i < AUDIT_KEYS_MAX; i++)
        if (resources[i].verb != CALL_READ && resources[i].key.len)
            write_bytes(w, resources[i].key);
    jsonw_array_end(w);
}

void audit_save_resource_keys(struct call *call, const struct call_resource *resources,
                              size_t count)
{
    struct buf b;
    if (!call->node->state.audit)
        return;
    buf_open(&b, &call->node->alloc);
    write_resources(&(struct jsonw){ .out = &b, .comma = true }, resources, count);
    audit_of(call)->keys = arena_take_text(&call->arena, &b);
}

void audit_save_request_keys(struct call *call, const struct request *r)
{
    struct buf b;
    if (!call->node->state.audit || !request_writes(r))
        return;
    buf_open(&b, &call->node->alloc);
    struct jsonw w = { .out = &b, .comma = true };
    if (r->type == REQUEST_TXN)
        write_requested_keys(&w, &r->txn);
    else if (r->type == REQUEST_PUT || r->type == REQUEST_DELETE)
        write_subject(&w, r);
    audit_of(call)->keys = arena_take_text(&call->arena, &b);
}

/* True if the call is a REST write whose request is still the read from which the write will be
 * planned. That read covers the keys or prefixes that the write would change. */
static bool is_at_initial_read(const struct rest_call *rest)
{
    return (rest->change || rest->secret) &&
           (rest->request.type == REQUEST_RANGE ||
            (rest->request.type == REQUEST_TXN && !request_writes(&rest->request)));
}

static void write_read_keys(struct jsonw *w, const struct request *r)
{
    jsonw_put_array(w, "asked");
    if (r->type == REQUEST_RANGE && r->range.key.len)
        write_bytes(w, r->range.key);
    for (size_t i = 0; r->type == REQUEST_TXN && i < r->txn.n_success && i < AUDIT_KEYS_MAX; i++)
        if (r->txn.success[i].type == KV_OP_RANGE)
            write_bytes(w, r->txn.success[i].range.key);
    jsonw_array_end(w);
}

static void write_change_keys(struct jsonw *w, const struct change_set *c)
{
    jsonw_put_array(w, "asked");
    for (size_t i = 0; i < c->n && i < AUDIT_KEYS_MAX; i++)
        if (c->items[i].key.len)
            write_bytes(w, c->items[i].key);
    jsonw_array_end(w);
}

static void write_unproposed_keys(struct jsonw *w, const struct call *call,
                                  const struct call_resource *resources, size_t count)
{
    const struct rest_call *rest = call->rest;
    const char *saved = call->audit->keys;
    if (rest && rest->rollout && rest->rollout->start.set)
        write_change_keys(w, rest->rollout->start.set);
    else if (count > 1 || (count && (resources->key.len || !saved)))
        write_resources(w, resources, count);
    else if (rest && is_at_initial_read(rest))
        write_read_keys(w, &rest->request);
    else if (rest && rest->request.type == REQUEST_TXN)
        write_requested_keys(w, &rest->request.txn);
    else if (saved)
        buf_text(w->out, saved);
}

/* Consul's legacy ACL routes, such as /v1/acl/destroy/TOKEN, end with a token's secret. */
static struct span without_consul_token(struct span path)
{
    const struct span prefix = SPAN("/v1/acl/");
    if (!span_starts(path, prefix))
        return path;
    struct span rest = span_from(path, prefix.len);
    return span_of(path.data, prefix.len + span_cut(&rest, '/').len);
}

static void describe_unproposed(struct call *call, struct audit_note *note, const char *name,
                                const struct call_resource *resources, size_t count,
                                struct span path)
{
    struct action a = action_begin(call->node, call, note->user);
    const struct request *r = call->rest ? &call->rest->request : NULL;
    /* Vault's API names a request by its path if it has no key. */
    if (call_vault(call) && count && !keys_is_reserved(resources->key))
        path = resources->key, count = 0;
    for (size_t i = 0; i < count && !(call->rest && call->rest->route >= 0); i++)
        if (resources[i].verb != CALL_READ && resources[i].key.len)
            action_add_key(&a, resources[i].key, SPAN_NONE, resources[i].verb == CALL_DELETE);
    if (call->audit && call->audit->certificate)
        action_of_certificate(&a, call->audit->certificate);
    else if (r && call->rest->access && call->rest->route >= ROUTE_USERS)
        action_of_name(
            &a, "auth_update", call,
            &(struct request){ .type = REQUEST_AUTH_UPDATE, .goal = &call->rest->access->goal });
    else
        action_of_request(&a, call, r ? r : &(struct request){ 0 }, false);
    if (!a.id) {
        action_of_name(&a, name, call, NULL);
        a.object = path.len ? ARENA_JOIN(a.arena, call->http.method, SPAN(" "), path) : path;
    }
    a.step = false;
    summary_set(&note->summary, &a);
    note->summary.preview = is_preview(call);
    note->of_keys = true;
}

static struct audit_note *begin_unproposed(struct call *call, const char *request,
                                           const struct call_resource *resources, size_t count)
{
    struct audit_note *note = note_begin_for_caller(call);
    struct jsonw w = { .out = &note->text, .comma = true };
    jsonw_put_string(&w, "request", request);
    write_secret_reason(&w, call);
    if (call->rest && call->rest->secret && call->rest->secret->name_space.len)
        write_named(&w, "namespace", call->rest->secret->name_space);
    /* Some of Vault's paths end with a token. */
    struct span path = call->http.path;
    bool vault = strcmp(protocol_of(call), "vault") == 0 || span_starts(path, SPAN("/v1/auth/")) ||
                 span_starts(path, SPAN("/v1/vault/"));
    if (call->http.path.len && !vault) {
        write_named(&w, "method", call->http.method);
        write_named(&w, "path", without_consul_token(path));
    } else if (call->method) {
        jsonw_put_string(&w, "path", call->method->path);
    }
    write_unproposed_keys(&w, call, resources, count);
    describe_unproposed(call, note, request, resources, count,
                        vault ? SPAN_NONE : without_consul_token(path));
    return note;
}

enum err audit_announce_write(struct call *call, struct span key)
{
    struct node *n = call->node;
    if (n->params.audit_required && n->state.audit && audit_permits_secrets(n) == ERR_OK &&
        !audit_of(call)->announced) {
        struct call_resource written = { CALL_PUT, .key = key };
        struct audit_note *note = begin_unproposed(call, "write", &written, 1);
        note->summary.step = call->audit->announced = true;
        audit_end(n, note, ERR_OK, NULL, NULL);
    }
    return audit_flush(n);
}

static void log_unproposed(struct call *call, const char *request,
                           const struct call_resource *resources, size_t count, enum err e)
{
    if (!audit_awaits_outcome(call) || !call->conn)
        return;
    audit_end_attempt(call);
    struct audit_note *note = begin_unproposed(call, request, resources, count);
    const struct reply unchanged = { .revision = kv_revision(call->node->machine.kv) };
    audit_end(call->node, note, e, e == ERR_OK ? &unchanged : NULL, NULL);
}

void audit_log_rejected_write(struct call *call, const struct call_resource *resources,
                              size_t count, enum err e)
{
    log_unproposed(call, "write", resources, count, e);
}

void audit_log_write_without_change(struct call *call, const struct call_resource *resources,
                                    size_t count)
{
    if (!call->waiter.dry_run)
        log_unproposed(call, "write", resources, count, ERR_OK);
}

void audit_log_oversized(struct call *call, enum err e)
{
    log_unproposed(call, "oversized", NULL, 0, e);
}
