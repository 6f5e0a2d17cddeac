/* sys/leases/accounts: describes leases for the command line and the web UI.
 *
 * A lease's ID is enough to renew it, so callers see only their own leases, and those that a policy
 * lets them revoke. */
#include "node/vault/database/database.h"

enum { LEASES_LISTED_MAX = 1000 };

struct listing {
    struct vault_work *w;
    json_t *leases;
    struct span own;    /* the caller's name as it appears in a record; empty if it has no leases */
    struct span folder; /* the role that may_revoke is about */
    bool may_revoke, more;
};

/* Policies are matched once for each role, since the last part of an ID is random. */
static bool policy_allows(struct listing *l, struct span id)
{
    struct span folder = id;
    while (folder.len && folder.data[folder.len - 1] != '/')
        folder.len--;
    if (!span_equal(folder, l->folder)) {
        l->folder = folder;
        l->may_revoke = vault_policies_allow_update(
            l->w, VAULT_TEXT(l->w, "sys/leases/revoke/%.*s", SPAN_ARG(id)));
    }
    return l->may_revoke;
}

static json_t *describe(struct vault_work *w, struct span id, json_t *lease, bool ended)
{
    const char *state = ended || vault_lease_is_over(w->node, lease) ? "revoking"
                        : vault_has_field(lease, "hold_ms")          ? "creating"
                                                                     : "active";
    const char *paused =
        replica_is_in_config_home_region(w->node) ? vault_lease_why_paused(w->node, lease) : NULL;
    const char *error = paused && state[0] == 'r' ? paused : jsonr_get_string(lease, "error");
    return json_pack(
        "{sosssssssssssssbss*}", "id", vault_json_string_from_span(id), "database",
        jsonr_get_string(lease, "database"), "account", jsonr_get_string(lease, "account"), "user",
        jsonr_get_string(lease, "user"), "state", state, "issued",
        vault_format_time(w, jsonr_get_integer(lease, "issued_ms")), "expires",
        vault_format_time(w, jsonr_get_integer(lease, "expires_ms")), "renewable",
        state[0] == 'a' && vault_lease_is_local(w->node, lease), "error", error[0] ? error : NULL);
}

static void add_lease(struct listing *l, const struct kv_version *v, const char *root)
{
    struct span id = span_from(kv_key(v), strlen(root));
    bool allowed = policy_allows(l, id);
    /* Most records need not be parsed. */
    if (!allowed && !(l->own.len && span_contains(kv_value(v), l->own)))
        return;
    json_t *lease = vault_lease_parse(v);
    if (lease && (allowed || span_equal(jsonr_get_text(lease, "user"), l->w->caller.token.user))) {
        l->more = json_array_size(l->leases) == LEASES_LISTED_MAX;
        if (!l->more)
            json_array_append_new(l->leases,
                                  describe(l->w, id, lease, strcmp(root, LEASES_ENDED) == 0));
    }
    json_decref(lease);
}

bool vault_handle_lease_accounts_request(struct vault_work *w)
{
    /* Those that are being revoked come first, because they may need attention. */
    static const char *const roots[] = { LEASES_ENDED, LEASES_LIVE };
    const char *name = w->names.name;
    struct listing l = { .w = w, .leases = vault_autorelease(w, json_array()) };
    if (!w->caller.token.chosen)
        l.own = vault_encode_json(
            w, vault_autorelease(w, vault_json_string_from_span(w->caller.token.user)));
    for (size_t i = 0; i < sizeof(roots) / sizeof(*roots); i++) {
        const struct kv_version *one = vault_store_get(w, VAULT_TEXT(w, "%s%s", roots[i], name));
        struct kv_range_result found = database_list_keys(
            w->node, span_text(VAULT_TEXT(w, "%s%s%s", roots[i], name, name[0] ? "/" : "")));
        if (one)
            add_lease(&l, one, roots[i]);
        for (size_t k = 0; k < found.n && !l.more; k++)
            add_lease(&l, found.items[k], roots[i]);
    }
    return vault_respond_data(w, json_pack("{sOsb}", "leases", l.leases, "more", l.more));
}
