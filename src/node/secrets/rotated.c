/* The secrets whose fields "username" and "password" a rotation writes (node/database). */
#include "core/database/database.h"
#include "node/secrets/secret_int.h"
#include "wire/jdoc/jdoc.h"

static void wipe(struct span s)
{
    cipher_wipe((void *)(uintptr_t)s.data, s.len);
}

static const struct jdoc *parse(struct node *n, struct span data)
{
    struct jdoc *doc;
    struct jdoc_fault fault;
    return jdoc_read(data, &n->turn, &doc, &fault) == ERR_OK ? doc : NULL;
}

bool secrets_is_rotated(struct node *n, const struct secret_ask *a)
{
    struct span name = rotation_name_for_secret(a->name_space, a->path, &n->turn);
    return secrets_store_get(n, rotation_record_key(name, &n->turn)) != NULL;
}

bool secrets_check_rotation(struct call *call, struct span data)
{
    struct node *n = call->node;
    const struct secret_ask *a = call->rest->secret;
    struct span stored = SPAN_NONE;
    if (!secrets_is_rotated(n, a))
        return true;
    bool keeps = data.len && secrets_peek(n, a->name_space, a->path, &stored) == ERR_OK;
    const struct jdoc *before = parse(n, stored), *after = parse(n, data);
    keeps = keeps &&
            span_equal(jdoc_get_text(before, "username"), jdoc_get_text(after, "username")) &&
            span_equal(jdoc_get_text(before, "password"), jdoc_get_text(after, "password"));
    wipe(stored);
    if (!keeps)
        secrets_refuse(call, ERR_DATABASE_CONFLICT,
                       "a rotation manages the username and password of this secret; change other "
                       "fields with confman secret patch, or run confman rotation stop first");
    return keeps;
}

bool secrets_peek_username(struct node *n, struct span name_space, struct span path,
                           struct span *out)
{
    struct span data;
    *out = SPAN_NONE;
    if (secrets_peek(n, name_space, path, &data) != ERR_OK)
        return true;
    const struct jdoc *doc = parse(n, data);
    bool has_password = jdoc_get(doc, "password") != NULL;
    *out = arena_copy(&n->turn, jdoc_get_text(doc, "username"));
    wipe(data);
    return out->len || !has_password;
}

enum err secrets_plan_login(struct node *n, struct txn *t, struct span name_space, struct span path,
                            struct span user, struct span password, int64_t *version)
{
    struct secret_ask a = { .name_space = name_space, .path = path };
    struct span before = SPAN_NONE;
    struct buf patch, data;
    struct jsonw w;
    enum err e = secrets_peek(n, name_space, path, &before);
    if (e != ERR_OK && e != ERR_SECRET_NOT_FOUND)
        return e;
    buf_open(&patch, &n->alloc);
    buf_open(&data, &n->alloc);
    jsonw_open(&w, &patch);
    jsonw_object(&w);
    jsonw_put_text(&w, "username", user);
    jsonw_put_text(&w, "password", password);
    jsonw_object_end(&w);
    e = jsonr_merge(before.len ? before : SPAN("{}"), buf_all(&patch), &data);
    if (e == ERR_OK)
        e = data.len > SECRET_DATA_MAX ? ERR_BODY_TOO_LARGE
                                       : secrets_plan_version(n, t, &a, buf_all(&data), version);
    wipe(before);
    buf_close_wiped(&patch);
    buf_close_wiped(&data);
    return e;
}
