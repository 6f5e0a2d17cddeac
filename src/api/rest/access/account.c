/* Service accounts over REST: what a body says, and what is told of them: never what their secrets
 * are remembered by. */
#include "api/rest/rest_int.h"
#include "api/rest/access/access.h"
#include "base/check.h"

static bool seconds(const json_t *body, const char *name, int64_t *out)
{
    const json_t *v = json_object_get(body, name);
    *out = json_integer_value(v);
    return !v || (json_is_integer(v) && *out >= 0 && *out <= REST_KEY_TTL_MAX_S);
}

/* Skipping a field would leave an account enabled, a key without expiry, or a password unset. */
static enum err check_fields(const json_t *body, enum access_verb verb, const char **detail)
{
    static const struct {
        enum access_verb verb;
        const char *names[7], *refusal;
    } bodies[] = {
        { ACCESS_ACCOUNT_KEY,
          { "ttl_s", "grace_s" },
          "unknown field; the body of a key has ttl_s and grace_s" },
        { ACCESS_ACCOUNT_SET,
          { "roles", "disabled", "name", "user", "keys", "version" },
          "unknown field; the body of an account has roles, disabled and version" },
        { ACCESS_USER_SET,
          { "roles", "disabled", "name", "version" },
          "unknown field; the body of a user has roles, disabled and version. Set a password with "
          "POST "
          "/v1/users/NAME?action=password" },
        { ACCESS_USER_PASSWORD,
          { "password" },
          "unknown field; the body has password, and old_password to change your own" },
        { ACCESS_USER_OWN_PASSWORD,
          { "password", "old_password" },
          "unknown field; the body has password and old_password" },
    };
    for (size_t i = 0; i < sizeof(bodies) / sizeof(bodies[0]); i++)
        if (bodies[i].verb == verb && !access_has_only_fields(body, bodies[i].names))
            return http_refuse(detail, ERR_BAD_REQUEST, bodies[i].refusal);
    return ERR_OK;
}

enum err account_body(const json_t *body, struct access_request *a, const char **detail)
{
    const json_t *disabled = json_object_get(body, "disabled");
    a->disabled = json_is_true(disabled);
    a->has_ttl = json_object_get(body, "ttl_s") != NULL;
    *detail = "ttl_s and grace_s are seconds, ten years at most; disabled is true or false";
    if (!seconds(body, "ttl_s", &a->ttl_s) || !seconds(body, "grace_s", &a->grace_s) ||
        (disabled && !json_is_boolean(disabled)))
        return ERR_BAD_REQUEST;
    if (a->key_id.len)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "only DELETE takes ?key=; a rotation ends all keys of the account");
    if (a->grace_s && !a->rotates)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "grace_s needs ?action=rotate; ?action=key ends no other key");
    *detail = NULL;
    return a->partial ? ERR_OK : check_fields(body, a->verb, detail);
}

void account_request(const struct access_request *a, struct arena *arena, struct request *out)
{
    bool all = a->verb == ACCESS_ACCOUNTS;
    struct span key = all ? SPAN(ACCOUNT_ROOT) : account_place(a->name, arena);
    out->range = (struct kv_range){ .key = key };
    if (all)
        out->range.range_end = kv_prefix_end(key, arena);
}

static struct span name_of(const struct kv_version *v)
{
    return span_from(kv_key(v), sizeof(ACCOUNT_ROOT) - 1);
}

static void write_account(struct jsonw *w, const struct kv_version *v, const struct machine *m,
                          struct arena *arena)
{
    struct account a;
    struct auth_names roles = { NULL, 0 };
    struct span name = name_of(v);
    struct span user = account_user(name, arena);
    bool good = account_read(kv_value(v), arena, &a) == ERR_OK;
    bool known = auth_user_roles(m->auth, user, arena, &roles) == ERR_OK;
    if (good)
        account_recover_holders(m->kv, m->journal, v, arena, &a);
    jsonw_object(w);
    jsonw_put_text(w, "name", name);
    jsonw_put_text(w, "user", user);
    jsonw_put_number_if_set(w, "version", access_version(m, user, false, arena));
    jsonw_put_bool(w, "disabled", !good || a.disabled);
    jsonw_put_array(w, "roles");
    for (size_t i = 0; known && i < roles.n; i++)
        jsonw_text(w, roles.items[i]);
    jsonw_array_end(w);
    jsonw_put_array(w, "keys");
    for (size_t i = 0; good && i < a.n; i++) {
        jsonw_object(w);
        jsonw_put_text(w, "id", span_of(a.keys[i].id, ACCOUNT_ID));
        jsonw_put_number(w, "created_at_ms", a.keys[i].created_ms);
        jsonw_put_number_if_set(w, "expires_at_ms", a.keys[i].expires_ms);
        jsonw_put_texts(w, "holders", a.keys[i].holders.items, a.keys[i].holders.n);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_object_end(w);
}

void rest_respond_accounts(const struct rest_call *call, const struct kv_range_result *found,
                           struct arena *arena, struct http_answer *out)
{
    bool one = call->access->verb == ACCESS_ACCOUNT;
    struct buf b;
    struct jsonw w;
    if (one && !found->n) {
        http_build_error(ERR_NOT_FOUND, "there is no such service account", arena, out);
        return;
    }
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    if (one) {
        write_account(&w, found->items[0], call->world->machine, arena);
    } else {
        struct rest_page_window *window = rest_page_key_range_open(call, arena);
        for (size_t i = 0; window && i < found->n; i++)
            rest_page_key_range_add_key(window, name_of(found->items[i]));
        jsonw_object(&w);
        jsonw_put_array(&w, "service_accounts");
        for (size_t i = 0; i < found->n; i++)
            if (rest_key_is_within_current_page(window, name_of(found->items[i])))
                write_account(&w, found->items[i], call->world->machine, arena);
        jsonw_array_end(&w);
        jsonw_object_end(&w);
    }
    http_answer_set_body(out, 200, "application/json", &b, arena);
}
