/* The secrets whose fields "username" and "password" a rotation writes (node/database). */
#include "core/database/database.h"
#include "core/machine/restored.h"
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

/* A test copy is never resumed. Nor is a region that is not the home, whose records replace its
 * own. */
bool secrets_withholds_login(const struct node *n, const struct rotation *r)
{
    return node_was_restored_after(n, r->resumed_ms) &&
           node_was_restored_after(n, r->published_ms) && !node_is_copy(n) &&
           replica_is_in_config_home_region(n) &&
           !machine_has_caught_up(&n->machine, n->header.cluster_id);
}

static struct kv_range_result list(struct node *n, struct span prefix)
{
    struct kv_range range = { .key = prefix, .range_end = kv_prefix_end(prefix, &n->turn) };
    struct kv_range_result found;
    enum err e = kv_range(n->machine.kv, &range, &n->turn, &found);
    CHECK(e == ERR_OK);
    return found;
}

bool secrets_has_live_passwords(struct node *n)
{
    struct kv_range_result databases = list(n, SPAN(DATABASE_RECORDS));
    struct kv_range_result rotations = list(n, SPAN(DATABASE_ROTATIONS));
    struct database_record d;
    struct rotation r;
    for (size_t i = 0; i < databases.n; i++)
        if (database_record_read(kv_value(databases.items[i]), &d) &&
            node_was_restored_after(n, d.resumed_ms) &&
            !machine_has_caught_up(&n->machine, n->header.cluster_id))
            return false;
    for (size_t i = 0; i < rotations.n; i++)
        if (rotation_read(kv_value(rotations.items[i]), &r) && secrets_withholds_login(n, &r))
            return false;
    return databases.n > 0;
}

bool secrets_is_withheld(struct node *n, const struct secret_ask *a)
{
    struct rotation r;
    if (!node_was_restored_after(n, 0))
        return false;
    struct span name = rotation_name_for_secret(a->name_space, a->path, &n->turn);
    const struct kv_version *v = secrets_store_get(n, rotation_record_key(name, &n->turn));
    return v && rotation_read(kv_value(v), &r) && secrets_withholds_login(n, &r);
}

const char *secrets_why_rotation_forbids(struct node *n, struct span key)
{
    if (!span_starts(key, SPAN(SECRET_ROOT)))
        return NULL;
    struct span path = span_from(key, strlen(SECRET_ROOT)), name_space = span_cut(&path, '/');
    struct span at =
        rotation_record_key(rotation_name_for_secret(name_space, path, &n->turn), &n->turn);
    bool rotated = path.len ? secrets_store_get(n, at) != NULL
                            : kv_count(n->machine.kv, at, kv_prefix_end(at, &n->turn)) > 0;
    return !rotated   ? NULL
           : path.len ? "a rotation manages this secret; run confman rotation stop first"
                      : "a rotation manages a secret of this mount; find it with confman rotation "
                        "list, and stop it first";
}

bool secrets_has_login(struct node *n, struct span name_space, struct span path, struct span user,
                       struct span password)
{
    struct span data;
    if (secrets_peek(n, name_space, path, &data) != ERR_OK)
        return false;
    const struct jdoc *doc = parse(n, data);
    bool has = span_equal(jdoc_get_text(doc, "username"), user) &&
               span_equal(jdoc_get_text(doc, "password"), password);
    wipe(data);
    return has;
}

bool secrets_keeps_login(struct node *n, const struct secret_ask *a, struct span data)
{
    if (!secrets_is_rotated(n, a))
        return true;
    const struct jdoc *doc = parse(n, data);
    return doc && secrets_has_login(n, a->name_space, a->path, jdoc_get_text(doc, "username"),
                                    jdoc_get_text(doc, "password"));
}

bool secrets_check_rotation(struct call *call, struct span data)
{
    if (secrets_keeps_login(call->node, call->rest->secret, data))
        return true;
    secrets_refuse(call, ERR_DATABASE_CONFLICT, SECRET_IS_ROTATED);
    return false;
}

bool secrets_peek_username(struct node *n, struct span name_space, struct span path,
                           struct span *out)
{
    struct span data;
    *out = SPAN_NONE;
    if (secrets_peek(n, name_space, path, &data) != ERR_OK)
        return true;
    *out = arena_copy(&n->turn, jdoc_get_text(parse(n, data), "username"));
    wipe(data);
    return out->len > 0;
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
