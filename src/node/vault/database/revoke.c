/* sys/leases: lookup, listing and revocation. Renewal is in account.c. */
#include "node/vault/database/database.h"

enum { ENDED_PER_WRITE = TXN_MAX / 2 };

json_t *vault_find_live_lease(struct vault_work *w, const char *id)
{
    json_t *lease = vault_autorelease(
        w, vault_lease_parse(vault_store_get(w, VAULT_TEXT(w, LEASES_LIVE "%s", id))));
    return lease && !vault_has_field(lease, "hold_ms") && !vault_lease_is_over(w->node, lease)
               ? lease
               : NULL;
}

const char *vault_requested_lease_id(struct vault_work *w)
{
    const char *id = jsonr_get_string(w->in, "lease_id");
    id = VAULT_TEXT(w, "%s", id[0] ? id : w->names.name);
    if (!id[0])
        vault_fail(w, 400, "lease_id must be specified");
    else if (w->names.name[0] && strcmp(id, w->names.name) != 0) /* A policy sees only the path. */
        vault_fail(w, 400, "lease_id and the path name different leases");
    return w->err == ERR_OK ? id : NULL;
}

/* Lists the leases that are being revoked too, as Vault does. */
bool vault_handle_leases_request(struct vault_work *w)
{
    const char *folder = VAULT_TEXT(w, "%s%s", w->names.name, w->names.name[0] ? "/" : "");
    json_t *names = vault_list_key_names(w, VAULT_TEXT(w, LEASES_LIVE "%s", folder), false);
    json_t *ended = vault_list_key_names(w, VAULT_TEXT(w, LEASES_ENDED "%s", folder), false);
    for (size_t i = 0; i < json_array_size(ended); i++)
        vault_list_insert_sorted(names, span_text(vault_get_string_from_array(ended, i)));
    return vault_respond_keys(w, names);
}

static json_t *time_or_null(struct vault_work *w, int64_t ms)
{
    return ms ? json_string(vault_format_time(w, ms)) : json_null();
}

bool vault_handle_lease_lookup_request(struct vault_work *w)
{
    const char *id = vault_requested_lease_id(w);
    json_t *lease = id ? vault_find_live_lease(w, id) : NULL;
    if (!lease)
        return VAULT_BAD(w, "invalid lease");
    int64_t expires_ms = jsonr_get_integer(lease, "expires_ms");
    return vault_respond_data(w,
                              json_pack("{sssosososbsI}", "id", id, "issue_time",
                                        time_or_null(w, jsonr_get_integer(lease, "issued_ms")),
                                        "expire_time", time_or_null(w, expires_ms), "last_renewal",
                                        time_or_null(w, jsonr_get_integer(lease, "renewed_ms")),
                                        "renewable", vault_lease_is_local(w->node, lease), "ttl",
                                        (json_int_t)(expires_ms - vault_now_ms(w) + 500) / 1000));
}

/* ---- revocation ---- */

/* Returns some of the records below `root` whose ID is `id`, or lies in the folder of that name.
 * The search begins at the key `from`, unless that is empty. */
static struct kv_page find_leases(struct vault_work *w, const char *root, const char *id,
                                  bool is_folder, struct span from)
{
    const struct kv *kv = w->node->machine.kv;
    struct span key = span_text(VAULT_TEXT(w, "%s%s", root, id)),
                end = span_of(key.data, key.len + 1);
    struct kv_page page;
    if (is_folder) {
        key = span_text(VAULT_TEXT(w, "%s%s/", root, id));
        end = kv_prefix_end(key, w->arena);
    }
    enum err e =
        kv_page(kv, from.len ? from : key, end, kv_revision(kv), ENDED_PER_WRITE, w->arena, &page);
    return vault_check_err(w, e) ? page : (struct kv_page){ .over = true };
}

/* Ends the leases. One that has ended before loses its delay and its last error, so that the leader
 * tries it again at once. */
static bool end_leases(struct vault_work *w, const char *root, const struct kv_page *page)
{
    for (size_t i = 0; i < page->n; i++) {
        const char *key = arena_text(w->arena, kv_key(page->items[i]));
        json_t *lease = vault_autorelease(w, vault_lease_parse(page->items[i]));
        json_object_del(lease, "retry_ms");
        json_object_del(lease, "error");
        vault_txn_require_unchanged(w, key);
        vault_lease_end(w->txn, key + strlen(root), lease);
    }
    return vault_write_and_rerun(w, NULL);
}

struct revocation {
    struct span from, next; /* the ended leases before `from` have been queued again */
    bool written, queued;
    int64_t deadline_ms;
};

/* Waits until the leader has dropped the account. With `force`, one that it cannot drop is
 * forgotten. */
static bool await_drop(struct vault_work *w, struct revocation *r, const struct kv_version *v,
                       bool force)
{
    const char *key = arena_text(w->arena, kv_key(v)), *id = key + strlen(LEASES_ENDED);
    json_t *lease = vault_autorelease(w, vault_lease_parse(v));
    const char *error = jsonr_get_string(lease, "error");
    const char *paused =
        replica_is_in_config_home_region(w->node) ? vault_lease_why_paused(w->node, lease) : NULL;
    if (force && (error[0] || paused)) {
        vault_txn_require_unchanged(w, key);
        vault_lease_delete(w->txn, key, lease);
        return vault_write_and_rerun(w, NULL);
    }
    if (paused)
        return VAULT_FAIL(w, 503, "the revocation is queued, but %s", paused);
    if (error[0])
        return VAULT_BAD(w, "failed to revoke \"%s\": %s; the leader keeps trying", id, error);
    return vault_wait_has_timed_out(w, &r->deadline_ms) &&
           VAULT_FAIL(w, 503, "the leader is still revoking \"%s\"; ask again later", id);
}

enum revoke_mode { REVOKE_QUEUE, REVOKE_WAIT, REVOKE_FORCE };

static bool revoke(struct vault_work *w, const char *id, bool is_folder, enum revoke_mode mode)
{
    struct revocation *r = w->state = w->state ? w->state : ARENA_NEW(w->arena, struct revocation);
    if (r->written) {
        r->from = r->next;
        r->queued = !r->next.len;
        r->written = false;
    }
    struct kv_page page = find_leases(w, LEASES_ENDED, id, is_folder, r->from);
    if (!r->queued && page.n) {
        r->next = page.over ? SPAN_NONE : page.next;
        end_leases(w, LEASES_ENDED, &page);
        return vault_write_and_rerun(w, &r->written);
    }
    r->queued = true;
    r->from = SPAN_NONE;
    page = find_leases(w, LEASES_LIVE, id, is_folder, SPAN_NONE);
    if (page.n)
        return end_leases(w, LEASES_LIVE, &page);
    page = find_leases(w, LEASES_ENDED, id, is_folder, SPAN_NONE);
    return mode == REVOKE_QUEUE || !page.n || await_drop(w, r, page.items[0], mode == REVOKE_FORCE);
}

bool vault_revoke_leases_of_mount(struct vault_work *w, const struct vault_mount *m)
{
    const char *folder = VAULT_TEXT(w, "%s/creds", m->path);
    if (!revoke(w, folder, true, REVOKE_WAIT))
        return false;
    txn_require_no_put_in_prefix(w->txn, w->node->machine.kv,
                                 span_text(VAULT_TEXT(w, LEASES_LIVE "%s/", folder)));
    return true;
}

static bool is_stored(struct vault_work *w, const char *id)
{
    return vault_store_get(w, VAULT_TEXT(w, LEASES_LIVE "%s", id)) ||
           vault_store_get(w, VAULT_TEXT(w, LEASES_ENDED "%s", id));
}

/* Without a policy for the route, a user may revoke only the user's own leases. */
static bool may_revoke(struct vault_work *w, const char *id)
{
    json_t *lease = vault_autorelease(
        w, vault_lease_parse(vault_store_get(w, VAULT_TEXT(w, LEASES_LIVE "%s", id))));
    return w->by_policy || !lease ||
           span_equal(jsonr_get_text(lease, "user"), w->caller.token.user) ||
           vault_deny(w, ERR_PERMISSION_DENIED);
}

bool vault_handle_lease_revoke_request(struct vault_work *w)
{
    bool one = w->route->op == VAULT_LEASE_REVOKE || w->route->op == VAULT_OLD_REVOKE;
    bool waits = json_object_get(w->in, "sync") != json_false();
    const char *id = one ? vault_requested_lease_id(w) : w->names.name;
    struct vault_mount m;
    if (!id)
        return false;
    /* This region may not have received the lease yet. */
    vault_mount_find(w, id, &m);
    if ((m.engine == VAULT_ENGINE_DATABASE && !vault_catch_up_with_home(w)) ||
        (one && !may_revoke(w, id)))
        return false;
    /* Vault would revoke the tokens of such a prefix. */
    if (!one && (mount_is_auth_path(id) || strcmp(id, "auth") == 0))
        return VAULT_FAIL(w, 404,
                          "tokens cannot be revoked by prefix: revoke them by accessor, or "
                          "disable the auth method");
    enum revoke_mode mode = strcmp(w->names.word, "revoke-force") == 0 ? REVOKE_FORCE
                            : waits                                    ? REVOKE_WAIT
                                                                       : REVOKE_QUEUE;
    w->out.status = mode == REVOKE_QUEUE && (!one || w->begun) ? 202 : 0;
    return revoke(w, id, !one && !is_stored(w, id), mode);
}
