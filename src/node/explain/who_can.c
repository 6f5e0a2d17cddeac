/* Handles GET /v1/who-can. In steps, it asks can-i's question about every user, group, Vault login
 * role and Vault token. Subjects with the same roles or policies share one decision. */
#include "base/hash.h"
#include "core/account/account.h"
#include "node/explain/explain_int.h"
#include "node/identity/holders.h"
#include "node/vault/explain.h"

enum { STEP_US = 2000, TOKENS_PER_PAGE = 32, DECISION_BUCKETS = 4096 };

struct decision {
    struct span inputs; /* everything about a subject on which the result depends */
    const struct can_i_result *result;
    struct decision *next;
};

/* The state of one request, in the call's arena. */
struct search {
    struct call *call;
    struct arena scratch; /* open during a step, and reset for each subject */
    struct auth_names users, login_roles;
    struct oidc_mappings groups;
    size_t at;              /* counts through the users, the groups and the login roles */
    struct span next_token; /* the key at which the scan of tokens continues; empty at its end */
    struct decision *decisions[DECISION_BUCKETS];
    struct who_can_subject *last[WHO_CAN_TYPES];
    size_t n_found;
    struct who_can_result found;
};

static struct can_i_evaluation *new_evaluation(struct search *s, struct span user)
{
    struct can_i_query *q = ARENA_NEW(&s->scratch, struct can_i_query);
    struct can_i_evaluation *x = ARENA_NEW(&s->scratch, struct can_i_evaluation);
    *q = *s->call->rest->can_i;
    q->user = user;
    *x = (struct can_i_evaluation){ .node = s->call->node,
                                    .arena = &s->scratch,
                                    .query = q,
                                    .caller = s->call->rest->world,
                                    .only_yes = true,
                                    .machine = &s->call->node->machine };
    return x;
}

/* Returns a copy that lives as long as the call, or NULL if no role or policy allows the action. */
static const struct can_i_result *keep(struct search *s, const struct can_i_result *r)
{
    struct arena *arena = &s->call->arena;
    if (!r->allowed && !can_i_is_guarded(r))
        return NULL;
    struct can_i_result *copy = ARENA_NEW(arena, struct can_i_result);
    struct span *names = ARENA_ARRAY(arena, struct span, r->n_names + 1);
    for (size_t i = 0; i < r->n_names; i++)
        names[i] = arena_copy(arena, r->names[i]);
    *copy = *r;
    copy->names = names;
    copy->reason = arena_text(arena, span_text(r->reason));
    copy->remedy = r->remedy ? arena_text(arena, span_text(r->remedy)) : NULL;
    return copy;
}

static const struct can_i_result *decide(struct search *s, struct can_i_evaluation *x)
{
    const char *unused; /* The question was validated at the start. */
    return explain_decide(x, &unused) == ERR_OK ? keep(s, &x->result) : NULL;
}

static void add_input(struct buf *b, struct span text)
{
    buf_format(b, "%zu:", text.len);
    buf_span(b, text);
}

static struct span inputs_of(const struct can_i_evaluation *x)
{
    const struct auth *auth = x->machine->auth;
    const struct bearer_token *t = x->token;
    struct auth_names roles = auth_roles_of(auth, x->query->user);
    struct project_role key;
    struct buf b;
    buf_open(&b, x->arena->alloc);
    buf_format(&b, "%d%d%d%d%d", x->vault_only, project_key_of(auth, x->query->user, &key),
               t != NULL, t && t->chosen, t && t->within_user);
    if (t) {
        const struct span parts[] = { t->policies,   t->unknown_names,
                                      t->user_roles, t->mount,
                                      t->alias,      t->alias_meta,
                                      t->creators,   bearer_parent(t, x->arena) };
        for (size_t i = 0; i < sizeof(parts) / sizeof(parts[0]); i++)
            add_input(&b, parts[i]);
    }
    for (size_t i = 0; i < roles.n; i++)
        add_input(&b, roles.items[i]);
    return arena_take(x->arena, &b);
}

static const struct can_i_result *decide_once(struct search *s, struct can_i_evaluation *x)
{
    enum { CHAIN_MAX = 4 }; /* This bounds the time and memory if all subjects differ. */
    struct span inputs = inputs_of(x);
    struct decision **at = &s->decisions[hash_bytes(inputs, 0) % DECISION_BUCKETS];
    for (int i = 0; *at; at = &(*at)->next) {
        if (span_equal((*at)->inputs, inputs))
            return (*at)->result;
        if (++i == CHAIN_MAX)
            return decide(s, x);
    }
    *at = ARENA_NEW(&s->call->arena, struct decision);
    **at = (struct decision){ arena_copy(&s->call->arena, inputs), decide(s, x), NULL };
    return (*at)->result;
}

static void add(struct search *s, enum who_can_type type, struct span name, struct span detail,
                const struct can_i_result *result)
{
    struct arena *arena = &s->call->arena;
    s->found.truncated |= result && s->n_found == WHO_CAN_SUBJECTS_MAX;
    if (!result || s->found.truncated)
        return;
    struct who_can_subject *subject = ARENA_NEW(arena, struct who_can_subject);
    *subject = (struct who_can_subject){ arena_copy(arena, name), arena_copy(arena, detail), result,
                                         NULL };
    *(s->last[type] ? &s->last[type]->next : &s->found.first[type]) = subject;
    s->last[type] = subject;
    s->n_found++;
}

static bool is_active(const struct search *s, struct span user)
{
    struct node *n = s->call->node;
    return auth_who(n->machine.auth, user) && !user_is_disabled(n, user);
}

static void visit_user(struct search *s, struct span user)
{
    struct project_role key;
    if (!is_active(s, user) || account_user_has_no_credential(s->call->node, user))
        return;
    struct can_i_evaluation *x = new_evaluation(s, user);
    const struct can_i_result *result = decide_once(s, x);
    if (!result) {
        explain_try_userpass(x);
        result = keep(s, &x->result);
    }
    enum who_can_type type = project_key_of(x->machine->auth, user, &key)   ? WHO_CAN_KEY
                             : span_starts(user, SPAN(ACCOUNT_USER_PREFIX)) ? WHO_CAN_ACCOUNT
                             : auth_is_group(user)                          ? WHO_CAN_GROUP
                                                                            : WHO_CAN_USER;
    add(s, type, user, SPAN_NONE, result);
}

/* The members of a group are unknown, so the question is about a user who has only its role. */
static void visit_group(struct search *s, const struct oidc_mapping *group)
{
    struct can_i_evaluation *x = new_evaluation(s, SPAN("oidc:"));
    struct machine *lone =
        explain_open_lone_role(x->machine, x->query->user, group->role, x->arena);
    struct bearer_token token = { .chosen = true, .policies = group->role };
    if (span_equal(group->role, AUTH_ROOT))
        token = (struct bearer_token){ .user = AUTH_ROOT };
    else if (project_owns_role(lone->kv, group->role, x->arena))
        token.policies = SPAN_NONE; /* A policy with the name of such a role grants nothing. */
    x->machine = lone;
    x->token = &token;
    if (auth_has_role(lone->auth, x->query->user, group->role))
        add(s, WHO_CAN_GROUP, group->condition, group->issuer, decide(s, x));
    auth_close(lone->auth);
}

static const struct can_i_result *decide_token(struct search *s, const struct bearer_token *t,
                                               bool vault_only)
{
    if (t->wrapping || (!t->chosen && !is_active(s, t->user)))
        return NULL;
    struct can_i_evaluation *x = new_evaluation(s, t->user);
    x->token = t;
    x->vault_only = vault_only;
    return decide_once(s, x);
}

static void visit_login_role(struct search *s, struct span name)
{
    struct bearer_token t;
    if (vault_preview_login(s->call->node, name, &s->scratch, &t))
        add(s, WHO_CAN_LOGIN_ROLE, name, t.user, decide_token(s, &t, t.chosen));
}

static void visit_token(struct search *s, struct span key)
{
    struct node *n = s->call->node;
    struct bearer_token t;
    bool vault_only = !client_token_works_outside_vault(n, key, &t);
    if (vault_only && client_token_load_if_valid(n, key, &t) != ERR_OK)
        return;
    struct span detail =
        t.user.len ? ARENA_JOIN(&s->scratch, t.display, SPAN(" of "), t.user) : t.display;
    add(s, WHO_CAN_TOKEN, t.accessor.len ? t.accessor : t.display, detail,
        decide_token(s, &t, vault_only));
}

static void visit_tokens(struct search *s)
{
    const struct kv *kv = s->call->node->machine.kv;
    struct kv_page page;
    enum err e = kv_page(kv, s->next_token, keys_prefix_end(KEYS_TOKEN), kv_revision(kv),
                         TOKENS_PER_PAGE, &s->scratch, &page);
    CHECK(e == ERR_OK);
    for (size_t i = 0; i < page.n; i++)
        visit_token(s, kv_key(page.items[i]));
    s->next_token = page.over ? SPAN_NONE : arena_copy(&s->call->arena, page.next);
}

/* Returns false if no subject is left. */
static bool visit_next(struct search *s)
{
    size_t i = s->at++;
    arena_reset(&s->scratch);
    if (i < s->users.n)
        visit_user(s, s->users.items[i]);
    else if ((i -= s->users.n) < s->groups.n)
        visit_group(s, &s->groups.items[i]);
    else if ((i -= s->groups.n) < s->login_roles.n)
        visit_login_role(s, s->login_roles.items[i]);
    else
        visit_tokens(s);
    return s->next_token.len && !s->found.truncated;
}

/* Copies the names of the subjects, because they can change between the steps. */
static struct search *open_search(struct call *call)
{
    struct search *s = ARENA_NEW(&call->arena, struct search);
    s->call = call;
    auth_users(call->node->machine.auth, &call->arena, &s->users);
    for (size_t i = 0; i < s->users.n; i++)
        s->users.items[i] = arena_copy(&call->arena, s->users.items[i]);
    s->groups = oidc_list_mappings(call->node, &call->arena);
    s->login_roles = vault_list_login_roles(call->node, &call->arena);
    s->next_token = keys_prefix(KEYS_TOKEN);
    return s;
}

/* Asks the question about root, which fails if it is invalid. */
static enum err validate(struct search *s, const char **detail)
{
    struct can_i_evaluation *x = new_evaluation(s, AUTH_ROOT);
    const struct can_i_query *q = x->query;
    if (q->kind == CAN_I_VAULT)
        return vault_explain_access(x->node, q, true, x->arena, &x->result, detail);
    return explain_decide(x, detail);
}

static void run(struct call_request *request)
{
    struct call *call = request->call;
    struct http_answer answer;
    const char *detail;
    if (!explain_caller_may_ask(request, PROJECT_APPROVER)) {
        call_refuse_http(call, ERR_PERMISSION_DENIED,
                         "only the role root can ask who has access, or a project's owners, "
                         "approvers and auditors about what the project owns; of Vault's paths, "
                         "that is reading and writing PROJECT/data/...");
        return;
    }
    call_prepare_rest(call);
    bool first = !request->context;
    struct search *s = request->context = first ? open_search(call) : request->context;
    arena_open(&s->scratch, call->arena.alloc);
    enum err e = first ? validate(s, &detail) : ERR_OK;
    s->found.everyone = !request->auth_enabled;
    bool more = e == ERR_OK && !s->found.everyone;
    for (int64_t end_us = loop_clock_us() + STEP_US; more && loop_clock_us() < end_us;)
        more = visit_next(s);
    if (more) {
        call_yield(request);
    } else if (e != ERR_OK) {
        call_refuse_http(call, e, detail);
    } else {
        who_can_encode_response(call->rest->can_i, &s->found, &call->arena, &answer);
        call_answer_http(call, &answer);
    }
    arena_close(&s->scratch);
}

const struct call_ops who_can_ops = { .run = run };
