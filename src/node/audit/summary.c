/* Names the actions that write no keys, and turns an action into fields and a sentence. */
#include "node/audit/action.h"
#include "api/rest/access/access.h"
#include "api/rest/access/summary.h"
#include "api/rest/admin/region.h"
#include "base/format.h"
#include "base/text.h"
#include "core/project/project.h"
#include "node/call/call.h"

enum { NAMES_SAID = 5 }; /* of a certificate, in the sentence */

/* Returns the word that follows `word` in a list of pairs, or an empty span. */
static struct span look_up(const char *pairs, struct span word)
{
    for (struct span rest = span_text(pairs); rest.len;) {
        struct span value = span_cut(&rest, ' ');
        if (span_equal(span_cut(&value, '='), word))
            return value;
    }
    return SPAN_NONE;
}

/* The action of any other request has the same name, with a dot: lease_grant is lease.grant. */
static const char renamed[] =
    "authenticate=user.log_in user_password=password.change user_grant=role.grant "
    "user_revoke=role.revoke role_grant=permission.grant role_revoke=permission.revoke "
    "compact=history.compact alarm=alarm.change snapshot=backup.download seal=secrets.seal "
    "unseal=secrets.unseal defragment=store.defragment export=configs.export join=cluster.join "
    "move_leader=leader.move tool=tool.call region=region_command.send write=request.send "
    "oversized=request.send certificate=certificate.request provisional=provisional_write.save "
    "transit_decrypt=transit_key.decrypt_with transit_sign=transit_key.sign_with "
    "transit_datakey=data_key.generate transit_export=transit_key.export "
    "transit_backup=transit_key.back_up secret_fields=secret.list_fields_of";
static const char irregular[] =
    "set=set unset=unset log=logged read=read write=wrote send=sent hold=held stop=stopped run=ran";

/* Returns " read, write on shop/ in prod" for the grants that a request gives or revokes. */
static struct span grants_text(struct action *a, const struct auth_goal *g, const struct call *call)
{
    const struct access_request *asked = call && call->rest ? call->rest->access : NULL;
    struct buf b;
    buf_open(&b, a->arena->alloc);
    grants_describe(&b, (struct auth_permissions){ g->permissions, g->n_permissions },
                    asked ? asked->revoked : NULL, a->arena);
    a->id = asked && asked->revoked ? "permission.revoke"
            : g->exact              ? "role.set"
                                    : "permission.grant";
    /* The records of the single changes tell what a partial update takes away. */
    a->step = g->n_taken && !(asked && asked->revoked);
    return arena_take(a->arena, &b);
}

static void describe_auth(struct action *a, const struct call *call, const struct request *r)
{
    static const char *const rights[] = { "read", "write", "read, write" };
    const struct auth_request *q = &r->auth;
    const struct auth_permission *p = &q->permission;
    struct project_role role;
    struct span held = SPAN_NONE;
    a->object = r->goal ? (r->goal->user.len ? r->goal->user : r->goal->role)
                        : (q->role.len ? q->role : q->user);
    if (r->type == REQUEST_AUTHENTICATE) {
        a->actor = q->user;
        a->tail = call && call->caller.exchanged ? SPAN(" through SSO") : SPAN_NONE;
    } else if (r->goal && r->goal->user.len) {
        a->id = "user.change";
        a->step = true;
    } else if (r->goal) {
        held = grants_text(a, r->goal, call);
    } else if (p->key.len) {
        bool grants = r->type == REQUEST_ROLE_GRANT && (unsigned)p->right < AUTH_RIGHTS;
        held =
            ARENA_JOIN(a->arena, span_text(grants ? rights[p->right] : "access"), SPAN(" on key "),
                       p->key, span_text(p->range_end.len ? " up to " : ""), p->range_end);
    } else if (q->user.len && q->role.len) {
        a->tail = ARENA_JOIN(a->arena, span_text(r->type == REQUEST_USER_GRANT ? " to " : " from "),
                             q->user);
        a->project = project_role_parse(q->role, &role) ? role.project : SPAN_NONE;
    }
    if (held.len)
        a->tail = ARENA_JOIN(a->arena, SPAN(": "), held);
}

/* Uses the words of the event: "moved the home of confman/ from a to b, by force". */
static void describe_region(struct action *a, const struct region_rest_request *q)
{
    if (q->verb != REGIONS_HOME && q->verb != REGIONS_REMOVE)
        return;
    a->id = q->verb == REGIONS_HOME ? "home.move" : "region.remove";
    a->object = q->verb == REGIONS_HOME ? q->prefix : q->name;
    if (q->verb == REGIONS_HOME)
        a->tail = ARENA_JOIN(a->arena, span_text(q->from.len ? " from " : ""), q->from,
                             SPAN(" to "), q->name);
    if (q->force)
        a->tail = ARENA_JOIN(a->arena, a->tail, SPAN(", by force"));
}

void action_of_name(struct action *a, const char *name, const struct call *call,
                    const struct request *r)
{
    struct span id = look_up(renamed, span_text(name));
    char *text = arena_text(a->arena, id.len ? id : span_text(name));
    if (!id.len && strchr(text, '_'))
        *strchr(text, '_') = '.';
    a->id = text;
    if (r && request_of_auth(r->type))
        describe_auth(a, call, r);
    else if (r && (r->type == REQUEST_LIMIT_SET || r->type == REQUEST_LIMIT_DELETE))
        a->object = r->limit.name;
    else if (strcmp(name, "region") == 0)
        describe_region(a, call->rest->regions);
}

static bool is_plain(uint8_t c)
{
    return c > ' ' && c < 0x7f && c != '"' && c != '\\';
}

/* Appends a user's text so that it stays valid JSON, and one line on a terminal. `escape` goes
 * before each quotation mark and backslash. */
static void put_text(struct buf *b, struct span s, size_t max, const char *escape)
{
    size_t n, plain = 0;
    s = utf8_truncate(s, max);
    while (plain < s.len && is_plain(s.data[plain]))
        plain++;
    buf_put(b, s.data, plain);
    for (s = span_from(s, plain); s.len; s = span_from(s, n ? n : 1)) {
        uint32_t code = s.data[0];
        n = code < 0x80 ? 1 : utf8_decode(s, &code);
        if (code == '"' || code == '\\')
            buf_text(b, escape);
        if (!n || code < ' ' || (code >= 0x7f && code < 0xa0))
            buf_u8(b, '?');
        else
            buf_put(b, s.data, n);
    }
}

/* Appends a name to the sentence, in quotation marks if it could pass for several words. */
static void put_after(struct buf *b, const char *before, struct span s)
{
    bool quoted = false;
    for (size_t i = 0; i < s.len && !quoted; i++)
        quoted = !is_plain(s.data[i]);
    buf_text(b, s.len ? before : "");
    buf_put(b, "\\\"", quoted ? 2 : 0);
    put_text(b, s, AUDIT_NAME_BYTES_MAX, "\\\\\\");
    buf_put(b, "\\\"", quoted ? 2 : 0);
}

static void put_words(struct buf *b, struct span id)
{
    for (size_t i = 0; i < id.len; i++)
        buf_u8(b, id.data[i] == '_' ? ' ' : id.data[i]);
}

static void put_field(struct buf *b, const char *start, struct span s)
{
    if (!s.len)
        return;
    buf_text(b, start);
    put_text(b, s, AUDIT_NAME_BYTES_MAX, "\\");
    buf_u8(b, '"');
}

static void put_list(struct buf *b, const char *start, const struct span *items, size_t n)
{
    for (size_t i = 0; i < n; i++) {
        buf_text(b, i ? ",\"" : start);
        put_text(b, items[i], AUDIT_NAME_BYTES_MAX, "\\");
        buf_text(b, i + 1 < n ? "\"" : "\"]");
    }
}

/* Appends "config shop/a", "3 configs below shop/", or "shop/a and 2 more objects". */
static void put_objects(struct buf *b, const struct action *a, struct span noun, struct span object)
{
    struct span words = look_up("permission=permissions_of_role password=password_of "
                                "home=the_home_of account_key=a_key_of_account",
                                noun);
    object = a->n > 1 && span_is(noun, "object") ? SPAN_NONE : object;
    bool names_first = a->n > 1 && !object.len;
    put_after(b, " ", names_first ? a->names[0] : SPAN_NONE);
    if (a->n > 1)
        buf_format(b, names_first ? " and %zu more" : " %zu", a->n - names_first);
    buf_u8(b, ' ');
    put_words(b, words.len ? words : noun);
    if (a->n - names_first > 1 || a->range)
        buf_u8(b, 's');
    put_after(b, a->n > 1 ? " below " : a->range ? " starting at " : " ", object);
    put_after(b, " in ", a->environment);
}

static void put_rest(struct buf *b, const struct action *a, struct span noun, struct span object)
{
    int64_t id = span_is(noun, "draft") ? a->draft : span_is(noun, "rollout") ? a->rollout : -1;
    if (id >= 0) {
        buf_format(b, id ? " %.*s %lld" : " a %.*s", SPAN_ARG(noun), (long long)id);
        buf_text(b, a->n ? ":" : "");
        if (a->n)
            put_objects(b, a, span_text(a->kind), object);
    } else if (!span_starts(span_text(a->id), SPAN("user.log_"))) {
        put_objects(b, a, noun, object);
    }
    put_text(b, a->tail, AUDIT_KEY_BYTES_MAX, "\\");
    for (size_t i = 0; i < a->certified.n && i < NAMES_SAID; i++)
        put_after(b, i ? ", " : " for ", a->certified.items[i]);
    if (a->certified.n > NAMES_SAID)
        buf_format(b, " and %zu more", a->certified.n - NAMES_SAID);
    put_after(b, " in an emergency: ", a->emergency);
    put_after(b, ", proposed by ", a->author);
    for (size_t i = 0; i < a->n_approvers; i++)
        put_after(b, i ? " and " : ", approved by ", a->approvers[i]);
}

void summary_set(struct summary *s, const struct action *a)
{
    struct buf *b = &s->text;
    struct span verb = span_text(a->id), noun = span_cut(&verb, '.'), object = a->object;
    while (a->n > 1 && object.len && !strchr("/.", object.data[object.len - 1]))
        object.len--;
    buf_reset(b);
    put_field(b, ",\"action\":\"", span_text(a->id));
    put_field(b, ",\"object\":\"", object);
    if (a->n > 1 && strcmp(a->kind, "key") != 0)
        put_list(b, ",\"objects\":[\"", a->names,
                 a->n < AUDIT_OBJECTS_MAX ? a->n : AUDIT_OBJECTS_MAX);
    if (a->n > AUDIT_OBJECTS_MAX && strcmp(a->kind, "key") != 0)
        put_list(b, ",\"more_objects\":[\"", a->unlisted, 2);
    put_list(b, ",\"names\":[\"", a->certified.items, a->certified.n);
    put_field(b, ",\"environment\":\"", a->environment);
    if (a->project.len && (a->names_project || project_exists(a->kv, a->project)))
        put_field(b, ",\"project\":\"", a->project);
    if (a->draft)
        buf_format(b, ",\"draft\":%lld", (long long)a->draft);
    if (a->rollout)
        buf_format(b, ",\"rollout\":%lld", (long long)a->rollout);
    put_field(b, ",\"emergency\":\"", a->emergency);
    put_field(b, ",\"author\":\"", a->author);
    put_list(b, ",\"approvers\":[\"", a->approvers, a->n_approvers);
    s->actor_at = b->len;
    buf_span(b, a->actor.len ? a->actor : SPAN("anonymous"));
    s->verb_at = b->len;
    buf_span(b, verb.len ? verb : SPAN("send"));
    s->rest_at = b->len;
    put_rest(b, a, noun, object);
    s->step = a->step;
}

struct span summary_actor(const struct summary *s)
{
    return span_of(s->text.data + s->actor_at, s->verb_at - s->actor_at);
}

static void put_past(struct buf *b, struct span verb)
{
    struct span word = span_cut(&verb, '_');
    struct span past = look_up(irregular, word);
    buf_span(b, past.len ? past : word);
    buf_text(b, past.len ? "" : word.data[word.len - 1] == 'e' ? "d" : "ed");
    buf_text(b, verb.len ? " " : "");
    put_words(b, verb);
}

void summary_write(const struct summary *s, enum err e, bool applied, bool changed, struct buf *out)
{
    const uint8_t *text = s->text.data;
    struct span verb = span_of(text + s->verb_at, s->rest_at - s->verb_at);
    bool unknown = e == ERR_TIMEOUT || e == ERR_LEADER_FAILED || e == ERR_HOME_SILENT ||
                   e == ERR_STOPPED || e == ERR_REQUEST_CANCELED;
    bool done = e == ERR_OK && applied && changed && !s->preview;
    buf_put(out, text, s->actor_at);
    buf_text(out, s->preview               ? ",\"dry_run\":true"
                  : s->step && e == ERR_OK ? ",\"step\":true"
                                           : "");
    put_after(out, ",\"summary\":\"", summary_actor(s));
    buf_text(out, done                     ? " "
                  : s->preview             ? " previewed: "
                  : e == ERR_OK || unknown ? " asked to "
                                           : " was refused: ");
    (done ? put_past : put_words)(out, verb);
    buf_span(out, span_from(buf_all(&s->text), s->rest_at));
    if (e != ERR_OK)
        buf_format(out, " (%s%s)", unknown ? "outcome unknown: " : "", err_code(e));
    else if (applied && !changed)
        buf_text(out, " (nothing changed)");
    buf_u8(out, '"');
}
