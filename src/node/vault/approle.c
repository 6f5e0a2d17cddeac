/* The AppRole auth method: roles, their secret IDs, and login.
 *
 * A role is a JSON record. Each secret ID is a separate key, named by the ID's hash. Below cluster
 * version 8, a role is stored as a struct bearer_role that embeds its secret IDs. When such a role
 * is converted to JSON, those secret IDs stay in its "secret_ids" field.
 *
 * Unlike in Vault, a login without role_id gets 400 instead of 500. A login does not use up its
 * secret ID if there is no space for its token. It does if the space runs out or the leader fails
 * during the login. */
#include "base/hash.h"
#include "core/bearer/role_json.h"
#include "core/region/region.h"
#include "node/vault/vault_int.h"

#define NO_ACCESSOR "failed to find accessor entry for secret_id_accessor: \"%.100s\""

enum { ROLE_ID_MAX = 1024, EXPIRY_SCAN_KEYS = 200, ACCESSOR_HEX_DIGITS = 32 };

struct role {
    const char *name, *key;
    json_t *record; /* NULL if the role does not exist */
};

/* ---- roles in the store ---- */

static json_t *from_binary(struct vault_work *w, struct span bytes)
{
    struct bearer_role r;
    if (!vault_check_err(w, bearer_role_read(bytes, &r)))
        return NULL;
    bearer_role_prune(&r, vault_now_ms(w));
    return vault_autorelease(w, bearer_role_to_json(&r));
}

/* True if the role ID has the form "RANDOM.NAME". A login then finds the role by name, so the ID
 * needs no index entry. */
static bool id_names_role(const char *id, const char *name)
{
    return strcspn(id, ".") == BEARER_ROLE_RANDOM && id[BEARER_ROLE_RANDOM] &&
           strcmp(id + BEARER_ROLE_RANDOM + 1, name) == 0;
}

static struct role load_role(struct vault_work *w, const char *name)
{
    struct role r = { name, VAULT_TEXT(w, "%s%s", vault_mount_store_key_prefix(w, &w->mount), name),
                      NULL };
    const struct kv_version *v = vault_store_get(w, r.key);
    if (v)
        r.record = span_starts(kv_value(v), SPAN("{")) ? vault_read_record(w, r.key)
                                                       : from_binary(w, kv_value(v));
    return r;
}

struct spelling_search {
    struct span prefix;
    bool has_prefix;
};

static bool visit_first(void *context, struct span key, const struct kv_version *v)
{
    struct spelling_search *s = context;
    bool inside = span_starts(key, s->prefix);
    s->has_prefix = inside && v;
    return inside && !v;
}

/* Counts the stored keys that equal `key` if case is ignored from the offset `at` on, and sets
 * *found to one of them. It follows only the prefixes that exist, so it scans no other roles. */
static size_t count_spellings(struct vault_work *w, char *key, size_t at, const char **found)
{
    struct spelling_search s = { span_of(key, at), false };
    kv_scan(w->node->machine.kv, s.prefix, 0, visit_first, &s);
    while (key[at] && ((key[at] | 0x20) < 'a' || (key[at] | 0x20) > 'z'))
        at++;
    if (!s.has_prefix || (!key[at] && !vault_store_get(w, key)))
        return 0;
    if (!key[at]) {
        *found = VAULT_TEXT(w, "%s", key);
        return 1;
    }
    size_t n = count_spellings(w, key, at + 1, found);
    key[at] ^= 0x20;
    return n > 1 ? n : n + count_spellings(w, key, at + 1, found);
}

const char *vault_approle_stored_name(struct vault_work *w, const struct vault_mount *m,
                                      const char *name)
{
    const char *prefix = vault_mount_store_key_prefix(w, m), *found = NULL;
    char *key = VAULT_TEXT(w, "%s%s", prefix, name);
    /* An AppRole can stand for the user of its name, and users' names are case-sensitive. */
    if (!name[0] || strlen(name) > BEARER_NAME_MAX || vault_store_get(w, key) ||
        (!strcmp(prefix, BEARER_ROLES) && auth_who(w->node->machine.auth, span_text(name))))
        return name;
    return count_spellings(w, key, strlen(prefix), &found) == 1 ? found + strlen(prefix) : name;
}

static bool load_named(struct vault_work *w, struct role *out)
{
    *out = load_role(w, w->names.name);
    return out->record || VAULT_FAIL(w, 404, "role \"%s\" does not exist", w->names.name);
}

static bool save_role(struct vault_work *w, const struct role *r)
{
    return vault_save_record(w, r->key, r->record);
}

static struct role load_if_has_id(struct vault_work *w, const char *name, const char *id)
{
    struct role r = load_role(w, name);
    if (!crypto_equal(span_text(jsonr_get_string(r.record, "role_id")), span_text(id)))
        r.record = NULL;
    return r;
}

struct role_search {
    struct vault_work *work;
    const char *id;
    /* `prefix` is the key prefix of the mount's roles. `member` is the JSON text to search for:
     * "role_id":"ID". Roles without this text are skipped unparsed. */
    struct span prefix, member;
    struct role found;
};

static bool visit_role(void *context, struct span key, const struct kv_version *v)
{
    struct role_search *s = context;
    if (!span_starts(key, s->prefix))
        return false;
    if (v && v->value_size &&
        memmem(kv_value(v).data, v->value_size, s->member.data, s->member.len))
        s->found = load_if_has_id(s->work,
                                  arena_text(s->work->arena, span_from(key, s->prefix.len)), s->id);
    return !s->found.record;
}

struct filter_scan {
    struct vault_state *state;
    struct span prefix;
    uint64_t seed;
};

/* Hashes a role ID inside JSON text. `text` starts just after the ID's opening quote, and is hashed
 * up to the next quote. */
static uint64_t hash_role_id(struct span text, uint64_t seed)
{
    const uint8_t *quote = memchr(text.data, '"', text.len);
    return hash_bytes(span_of(text.data, quote ? (size_t)(quote - text.data) : text.len), seed);
}

static bool add_to_filter(void *context, struct span key, const struct kv_version *v)
{
    const struct filter_scan *s = context;
    const struct span start = SPAN("\"role_id\":\"");
    if (!span_starts(key, s->prefix))
        return false;
    struct span rest = v ? kv_value(v) : SPAN_NONE;
    for (const uint8_t *at;
         rest.len && (at = memmem(rest.data, rest.len, start.data, start.len));) {
        rest = span_from(rest, (size_t)(at - rest.data) + start.len);
        map_set(&s->state->role_ids, hash_role_id(rest, s->seed), s->state);
    }
    return true;
}

/* True if a role under `prefix` may have the role ID `id`, which is given as a JSON string. False
 * means that none has it. The check uses a set of ID hashes, which is rebuilt after each change to
 * the roles. Without this filter, any unauthenticated client could cause a scan of all roles by
 * sending a wrong ID. */
static bool filter_has(struct vault_state *state, const struct kv *kv, struct span prefix,
                       struct span id)
{
    struct filter_scan s = { state, prefix, hash_bytes(prefix, state->role_ids_seed) };
    if (!map_get(&state->role_ids, s.seed)) {
        kv_scan(kv, prefix, 0, add_to_filter, &s);
        map_set(&state->role_ids, s.seed, state);
    }
    return id.len && map_get(&state->role_ids, hash_role_id(span_from(id, 1), s.seed));
}

/* Finds a role through the role ID index, or else by a scan. The index is only a hint: a role and
 * its index entry are separate keys, so a conflict between two home regions can keep one and
 * discard the other. */
static struct role find_by_id(struct vault_work *w, const char *id)
{
    const struct kv_version *v = vault_store_get(w, vault_build_record_key(w, "role-id", id));
    const char *dot = strchr(id, '.');
    const char *name = v ? arena_text(w->arena, kv_value(v)) : dot ? dot + 1 : "";
    struct role_search s = { w, id, .found = load_if_has_id(w, name, id) };
    if (s.found.record || !id[0] || !w->node->machine.regions)
        return s.found;
    struct span text =
        vault_encode_json(w, vault_autorelease(w, vault_json_string_from_span(span_text(id))));
    s.member = ARENA_JOIN(w->arena, SPAN("\"role_id\":"), text);
    s.prefix = span_text(vault_mount_store_key_prefix(w, &w->mount));
    /* Scan all roles for the role ID. A login first checks a cached set of role ID hashes, and
     * skips the scan if the ID is not in the set. A role update always scans. Building the set for
     * it would be wasted, because the update's own write invalidates the set. */
    if (w->route->op != VAULT_APPROLE_LOGIN ||
        filter_has(vault_state(w->node), w->node->machine.kv, s.prefix, text))
        kv_scan(w->node->machine.kv, s.prefix, 0, visit_role, &s);
    return s.found;
}

/* ---- secret IDs in the store ---- */

static const char *id_key(struct vault_work *w, const struct role *r, const char *hash)
{
    return VAULT_TEXT(w, KEYS_SECRET_IDS "%s/%s/%s", w->mount.store, r->name, hash);
}

static bool has_expired(json_t *id, int64_t now_ms)
{
    return jsonr_get_integer(id, "expires_ms") && jsonr_get_integer(id, "expires_ms") <= now_ms;
}

static json_t *id_get(struct vault_work *w, const struct role *r, const char *hash)
{
    json_t *id = json_object_get(json_object_get(r->record, "secret_ids"), hash);
    id = id ? id : vault_read_record(w, id_key(w, r, hash));
    return has_expired(id, vault_now_ms(w)) ? NULL : id;
}

/* Stores a secret ID, or removes it if id is NULL. */
static bool id_put(struct vault_work *w, const struct role *r, const char *hash, json_t *id)
{
    if (!vault_has_field(json_object_get(r->record, "secret_ids"), hash)) {
        vault_txn_require_unchanged(w, r->key);
        if (!id)
            vault_txn_delete(w, id_key(w, r, hash));
        return !id || vault_save_record(w, id_key(w, r, hash), id);
    }
    struct role changed = { r->name, r->key, vault_copy_json(w, r->record) };
    json_t *ids = json_object_get(changed.record, "secret_ids");
    json_object_del(ids, hash);
    json_object_set(ids, hash, id);
    return save_role(w, &changed);
}

/* Parses only the end of a secret ID's record, which has its accessor and expiry. The metadata and
 * address lists before them can be large. Returns NULL if the record has another layout. */
static json_t *parse_record_tail(struct vault_work *w, struct span record)
{
    enum { TAIL_BYTES_MAX = 256 };
    for (size_t n = 1; n <= TAIL_BYTES_MAX && n <= record.len; n++) {
        struct span tail = span_from(record, record.len - n);
        if (!span_starts(tail, SPAN(",\"secret_id_accessor\":")))
            continue;
        json_t *id = vault_parse_json(w, ARENA_JOIN(w->arena, SPAN("{"), span_from(tail, 1)));
        return vault_has_field(id, "expires_ms") ? id : NULL;
    }
    return NULL;
}

/* Returns an object that maps the accessor of each of the role's secret IDs to its hash. */
static json_t *id_list(struct vault_work *w, const struct role *r)
{
    json_t *hashes = vault_list_key_names(w, id_key(w, r, ""), true),
           *out = vault_copy_json(w, NULL), *id;
    const char *hash;
    json_object_foreach(json_object_get(r->record, "secret_ids"), hash, id)
    {
        json_array_append_new(hashes, json_string(hash));
    }
    for (size_t i = 0; i < json_array_size(hashes); i++) {
        hash = vault_get_string_from_array(hashes, i);
        const struct kv_version *v = vault_store_get(w, id_key(w, r, hash));
        id = v ? parse_record_tail(w, kv_value(v)) : NULL;
        id = id ? id : id_get(w, r, hash);
        if (id && !has_expired(id, vault_now_ms(w)))
            vault_set_string(out, jsonr_get_string(id, "secret_id_accessor"), hash);
    }
    return out;
}

/* Finds an AppRole secret ID by its accessor, and returns the secret ID's hash, or NULL. This works
 * for secret IDs that the server has generated. Their accessor is the first half of their hash, so
 * they can be looked up without a scan. */
static const char *find_by_hash_prefix(struct vault_work *w, const struct role *r,
                                       const char *accessor)
{
    char digits[ACCESSOR_HEX_DIGITS + 1];
    size_t n = 0;
    for (const char *c = accessor; *c && n < ACCESSOR_HEX_DIGITS; c++)
        if (*c != '-')
            digits[n++] = *c;
    digits[n] = 0;
    json_t *rests =
        n == ACCESSOR_HEX_DIGITS ? vault_list_key_names(w, id_key(w, r, digits), true) : NULL;
    for (size_t i = 0; i < json_array_size(rests); i++) {
        const char *hash = VAULT_TEXT(w, "%s%s", digits, vault_get_string_from_array(rests, i));
        if (strcmp(jsonr_get_string(id_get(w, r, hash), "secret_id_accessor"), accessor) == 0)
            return hash;
    }
    return NULL;
}

/* Returns the hash of the secret ID with this accessor, or "". Custom secret IDs and those from
 * older releases are found by a scan. */
static const char *find_by_accessor(struct vault_work *w, const struct role *r,
                                    const char *accessor)
{
    const char *hash = find_by_hash_prefix(w, r, accessor);
    return hash ? hash : jsonr_get_string(id_list(w, r), accessor);
}

static bool any_role_has_accessor(struct vault_work *w, const char *accessor)
{
    json_t *names = vault_list_key_names(w, vault_mount_store_key_prefix(w, &w->mount), true);
    for (size_t i = 0; i < json_array_size(names); i++) {
        struct role r = { .name = vault_get_string_from_array(names, i) };
        if (find_by_hash_prefix(w, &r, accessor))
            return true;
    }
    return false;
}

/* Counts the replicated keys that the transaction writes, apart from its deletion of all keys under
 * `prefix`. */
static struct region_verdict count_other_writes(struct vault_work *w, struct span prefix)
{
    struct txn others = { .arena = w->txn->arena };
    struct region_verdict verdict;
    for (size_t i = 0; i < w->txn->n_ops; i++)
        if (w->txn->ops[i].type != KV_OP_DELETE || !span_equal(w->txn->ops[i].del.key, prefix))
            others.ops[others.n_ops++] = w->txn->ops[i];
    struct request write = txn_to_request(&others, true);
    /* Only the counts in `verdict` are needed. Any error is reported later, when the write is
     * proposed. */
    (void)!machine_check_region_allows(&w->node->machine, &write, &verdict);
    return verdict;
}

/* Refuses to delete `count` keys if that exceeds the mass-deletion limit and the client has not
 * confirmed it. Secret IDs are deleted in batches before the request's final write. So this check
 * must run before the first batch, or a refused request would already have destroyed some of
 * them. */
static bool check_deletions_confirmed(struct vault_work *w, size_t count)
{
    int64_t confirmed = w->node->subsystems.hooks->regions->confirmed_deletions(w->call);
    if (count <= REGION_DELETIONS_FREE || (int64_t)count <= confirmed)
        return true;
    w->node->metrics.region_deletions_refused++;
    w->detail = VAULT_TEXT(w, "%s (repeat it with confirm_deletions=%zu)",
                           err_text(ERR_REGION_DELETIONS), count);
    return vault_check_err(w, ERR_REGION_DELETIONS);
}

bool vault_delete_many_secret_ids(struct vault_work *w, const char *prefix)
{
    enum { STEP = REGION_OPS_MAX / 10 * 9 };
    if (!w->node->machine.regions)
        return true;
    struct region_verdict others = count_other_writes(w, span_text(prefix));
    /* In two cases, return without deleting any secret IDs ahead of the request's main transaction:
     * - The main transaction is too large even without the deletions. It will be refused, so the
     *   secret IDs must stay intact.
     * - The main transaction can include the deletions and still fit in one replication record. */
    if (others.ops >= REGION_OPS_MAX ||
        others.ops + (size_t)vault_count_store_keys_with_prefix(w, prefix) <= REGION_OPS_MAX)
        return true;
    struct arena *turn = &w->node->turn;
    struct kv_range range = { .key = span_text(prefix),
                              .range_end = kv_prefix_end(span_text(prefix), turn),
                              .limit = STEP + 1 };
    struct kv_range_result found;
    if (!check_deletions_confirmed(w, others.deletions) ||
        !vault_check_err(w, kv_range(w->node->machine.kv, &range, turn, &found)))
        return false;
    w->txn->n_ops = 0;
    txn_delete(w->txn, range.key, found.n > STEP ? kv_key(found.items[STEP]) : range.range_end);
    return vault_write_and_rerun(w, NULL);
}

void vault_expire_secret_ids(struct node *n)
{
    struct span root = SPAN(KEYS_SECRET_IDS), end = kv_prefix_end(root, &n->turn);
    const struct kv *kv = n->machine.kv;
    struct kv_page page;
    if (!replica_is_home_region_leader(n) || !cluster_can_serve_reads(n) ||
        !replica_clock_is_trusted(n) || !kv_count(kv, root, end))
        return;
    struct buf *at = &vault_state(n)->swept;
    if (kv_page(kv, at->len ? buf_all(at) : root, end, kv_revision(kv), EXPIRY_SCAN_KEYS, &n->turn,
                &page) != ERR_OK)
        return;
    for (size_t i = 0; i < page.n; i++) {
        char why[JSONR_WHY_MAX];
        json_t *id = NULL;
        bool expired = jsonr_read(kv_value(page.items[i]), &id, why) == ERR_OK &&
                       has_expired(id, loop_wall_ms(n->loop));
        json_decref(id);
        if (!expired)
            continue;
        struct txn t = { .arena = &n->turn };
        txn_require_mod_revision(&t, kv_key(page.items[i]), page.items[i]->mod_revision);
        txn_delete(&t, kv_key(page.items[i]), SPAN_NONE);
        if (replica_propose_txn(n, &t) != ERR_OK)
            return;
    }
    buf_reset(at);
    if (!page.over)
        buf_span(at, page.next);
}

/* ---- roles ---- */

static bool needs_secret_id(json_t *role)
{
    return json_object_get(role, "bind_secret_id") != json_false();
}

static bool update_role_id(struct vault_work *w, const struct role *r, const char *before)
{
    const char *id = jsonr_get_string(r->record, "role_id");
    if (!id[0] || strlen(id) > ROLE_ID_MAX)
        return VAULT_BAD(w, "a role_id has 1 to %d bytes", ROLE_ID_MAX);
    const char *index_key = vault_build_record_key(w, "role-id", id);
    bool same = strcmp(id, before) == 0;
    if (same && vault_store_get(w, index_key))
        return true;
    if (!same && find_by_id(w, id).record)
        return VAULT_BAD(w, "role_id already in use");
    if (!same && before[0])
        vault_txn_delete(w, vault_build_record_key(w, "role-id", before));
    if (!id_names_role(id, r->name))
        vault_txn_put(w, index_key, span_text(r->name));
    return true;
}

/* Creates or updates an AppRole.
 *
 * If root creates an AppRole on the built-in mount and gives it no policies, the AppRole stands for
 * the confman user of the same name: a client that logs in with it acts as that user. */
static bool update_role(struct vault_work *w, struct role r, json_t *fields)
{
    const char *before = jsonr_get_string(r.record, "role_id");
    bool built_in = !w->mount.record || w->request.native;
    r.record = vault_copy_json(w, r.record);
    if (!before[0]) {
        /* Delete any secret IDs left from an earlier role of this name, so that they cannot log in
         * to the new role. Such IDs can remain if one region issued them while another region
         * deleted the role, because older releases do not clean them up. */
        if (vault_count_store_keys_with_prefix(w, id_key(w, &r, "")))
            vault_txn_delete_prefix(w, id_key(w, &r, ""));
        vault_set_string(
            r.record, "role_id",
            w->mount.record
                ? vault_make_uuid(w, NULL)
                : VAULT_TEXT(w, "%s.%s",
                             vault_encode_base64(
                                 w, vault_random_bytes(w, BEARER_ROLE_RANDOM / 4 * 3), true),
                             r.name));
        json_object_set_new(
            r.record, "as_user",
            json_boolean(built_in && vault_token_has_root_access(w, &w->caller.token)));
    }
    json_object_update(r.record, fields);
    vault_note_deprecated_fields(w->route->fields, w->given, r.record);
    /* "as_user" makes an AppRole log in as the confman user of the same name. Clear it if the
     * AppRole has its own policies, or if it is being imported. An import is recognized as a
     * request on the native API that sets "role_id". */
    if (json_array_size(json_object_get(r.record, "token_policies")) ||
        (w->request.native && vault_has_field(fields, "role_id")))
        json_object_del(r.record, "as_user");
    if (!needs_secret_id(r.record) &&
        !json_array_size(json_object_get(r.record, "token_bound_cidrs")) &&
        !json_array_size(json_object_get(r.record, "secret_id_bound_cidrs")))
        return VAULT_BAD(w, "at least one constraint should be enabled on the role");
    if (jsonr_get_bool(fields, "local_secret_ids"))
        return VAULT_BAD(w, "local_secret_ids is not supported: secret IDs go to all regions");
    return vault_validate_role_token_settings(w, r.record) && update_role_id(w, &r, before) &&
           save_role(w, &r);
}

bool vault_handle_approle_request(struct vault_work *w)
{
    struct role r = load_role(w, w->names.name);
    bool whole = w->route->op == VAULT_APPROLE;
    if (!vault_validate_name_syntax(w, r.name))
        return false;
    if (w->request.method == VAULT_DEL) {
        vault_txn_delete(w, r.key);
        vault_txn_delete(
            w, vault_build_record_key(w, "role-id", jsonr_get_string(r.record, "role_id")));
        vault_txn_delete_prefix(w, id_key(w, &r, ""));
        return vault_delete_many_secret_ids(w, id_key(w, &r, ""));
    }
    if (w->request.method == VAULT_POST)
        return (whole || load_named(w, &r)) && update_role(w, r, w->in);
    if (!r.record)
        return w->request.native ? VAULT_FAIL(w, 404, "there is no AppRole of this name")
                                 : vault_fail_not_found(w);
    return vault_respond_data(w, vault_copy_record_fields_with_defaults(
                                     whole ? VAULT_APPROLE_FIELDS : "role_id:s", r.record));
}

/* Handles role/NAME/token-ttl and similar paths, which address a single field. DELETE resets the
 * field to its default. */
bool vault_handle_approle_field_request(struct vault_work *w)
{
    char *field = VAULT_TEXT(w, "%s%s", strchr(w->names.word, '-') ? "" : "token_", w->names.word);
    struct role r;
    for (char *dash = field; (dash = strchr(dash, '-'));)
        *dash = '_';
    if (!load_named(w, &r))
        return false;
    if (w->request.method == VAULT_POST)
        return json_object_size(w->in) == 1 && vault_has_field(w->in, field)
                   ? update_role(w, r, w->in)
                   : VAULT_BAD(w, "this path takes %s and nothing else", field);
    bool reads = w->request.method == VAULT_GET;
    json_t *all = vault_autorelease(
        w, vault_copy_record_fields_with_defaults(VAULT_APPROLE_FIELDS, reads ? r.record : NULL));
    json_t *one = json_pack("{sO}", field, json_object_get(all, field));
    /* "policies" and "period" are Vault's old names for token_policies and token_period. A read of
     * one of these two paths returns the value under both the old and the new name. We recognize
     * the two paths by their lack of a dash, which the paths of all other fields have. */
    if (reads && !strchr(w->names.word, '-'))
        json_object_set(one, w->names.word, json_object_get(all, w->names.word));
    return reads ? vault_respond_data(w, one) : update_role(w, r, vault_autorelease(w, one));
}

/* ---- secret IDs ---- */

/* Reads a numeric limit of a new secret ID. The request may ask for a stricter limit than the
 * AppRole's, but not for a looser one. 0 means no limit. */
static bool narrow_number(struct vault_work *w, json_t *role, const char *own, const char *of_role,
                          int64_t *out)
{
    int64_t limit = jsonr_get_integer(role, of_role);
    *out = json_object_get(w->in, own) ? jsonr_get_integer(w->in, own) : limit;
    return !limit || (*out && *out <= limit) ||
           VAULT_BAD(w, "%s cannot be higher than the role's %s", own, of_role);
}

static bool narrow_networks(struct vault_work *w, json_t *role, const char *own,
                            const char *of_role)
{
    struct span limit = vault_join_strings_with_commas(w, json_object_get(role, of_role));
    json_t *blocks = json_object_get(w->in, own);
    for (size_t i = 0; limit.len && i < json_array_size(blocks); i++)
        if (!bearer_networks_have(limit, span_text(vault_get_string_from_array(blocks, i))))
            return VAULT_BAD(w, "%s must be a subset of the role's %s", own, of_role);
    return true;
}

static bool list_accessors(struct vault_work *w, const struct role *r)
{
    json_t *all = id_list(w, r), *names = vault_autorelease(w, json_array()), *hash;
    const char *accessor;
    json_object_foreach(all, accessor, hash)
    {
        json_array_append_new(names, json_string(accessor));
    }
    return vault_respond_keys(w, names);
}

bool vault_handle_secret_id_create_request(struct vault_work *w)
{
    bool custom = w->route->op == VAULT_APPROLE_CUSTOM_ID;
    const char *secret = custom ? jsonr_get_string(w->in, "secret_id") : vault_make_uuid(w, NULL);
    const char *hash = vault_sha256_hex(w, secret);
    int64_t ttl_s, uses, now_ms = vault_now_ms(w);
    struct role r;
    if (!load_named(w, &r))
        return false;
    if (w->request.method == VAULT_LIST)
        return list_accessors(w, &r);
    if (!needs_secret_id(r.record))
        return VAULT_BAD(w, "bind_secret_id is not set on the role");
    if (!secret[0] || id_get(w, &r, hash))
        return VAULT_BAD(w, "%s",
                         secret[0] ? "SecretID is already registered" : "missing secret_id");
    if (vault_count_store_keys_with_prefix(w, id_key(w, &r, "")) >= VAULT_SECRET_IDS_MAX)
        return VAULT_BAD(w, "an AppRole has at most %d secret IDs", VAULT_SECRET_IDS_MAX);
    if (!narrow_number(w, r.record, "ttl", "secret_id_ttl", &ttl_s) ||
        !narrow_number(w, r.record, "num_uses", "secret_id_num_uses", &uses) ||
        !narrow_networks(w, r.record, "cidr_list", "secret_id_bound_cidrs") ||
        !narrow_networks(w, r.record, "token_bound_cidrs", "token_bound_cidrs"))
        return false;
    if (ttl_s)
        ttl_s = bearer_sooner(ttl_s, jsonr_get_integer(w->mount.record, "max_lease_ttl"));
    json_t *id = vault_autorelease(w, vault_copy_record_fields_with_defaults(
                                          "metadata:m cidr_list:c token_bound_cidrs:c", w->in));
    /* The accessor normally contains part of the secret ID's hash. A custom secret ID gets a random
     * accessor instead, because a weak ID could be guessed from that hash. */
    w->wrapped_accessor = vault_make_uuid(w, custom ? NULL : hash);
    vault_set_string(id, "secret_id_accessor", w->wrapped_accessor);
    vault_set_number(id, "secret_id_num_uses", uses);
    vault_set_number(id, "created_ms", now_ms);
    vault_set_number(id, "expires_ms", ttl_s ? now_ms + ttl_s * 1000 : 0);
    vault_respond_data(
        w, vault_copy_record_fields_with_defaults("secret_id_accessor:s secret_id_num_uses:i", id));
    vault_set_string(w->out.data, "secret_id", secret);
    vault_set_number(w->out.data, "secret_id_ttl", ttl_s);
    return id_put(w, &r, hash, id);
}

static bool respond_secret_id(struct vault_work *w, json_t *id)
{
    int64_t created = jsonr_get_integer(id, "created_ms"),
            expires = jsonr_get_integer(id, "expires_ms");
    json_t *out = vault_copy_record_fields_with_defaults(
        "metadata:m cidr_list:c token_bound_cidrs:c secret_id_accessor:s "
        "secret_id_num_uses:i",
        id);
    vault_set_string(out, "creation_time", vault_format_time(w, created));
    vault_set_string(out, "last_updated_time",
                     vault_format_time(w, vault_has_field(id, "used_ms")
                                              ? jsonr_get_integer(id, "used_ms")
                                              : created));
    vault_set_string(out, "expiration_time",
                     expires ? vault_format_time(w, expires) : "0001-01-01T00:00:00Z");
    vault_set_number(out, "secret_id_ttl", expires ? (expires - created) / 1000 : 0);
    return vault_respond_data(w, out);
}

bool vault_handle_secret_id_request(struct vault_work *w)
{
    bool by_accessor = w->route->op == VAULT_APPROLE_BY_ACCESSOR;
    bool destroys = strcmp(w->names.word, "destroy") == 0;
    const char *field = by_accessor ? "secret_id_accessor" : "secret_id";
    const char *given = jsonr_get_string(w->in, field);
    struct role r;
    if (!load_named(w, &r) || !given[0])
        return VAULT_BAD(w, "missing %s", field);
    const char *hash = by_accessor ? find_by_accessor(w, &r, given) : vault_sha256_hex(w, given);
    json_t *id = id_get(w, &r, hash);
    /* Destroying an unknown accessor is normally an error. On the built-in mount it succeeds,
     * because existing clients rely on being able to destroy a secret ID twice. Even there, it is
     * an error if the accessor belongs to another role. */
    if (!id && by_accessor && destroys && (w->mount.record || any_role_has_accessor(w, given)))
        return VAULT_FAIL(w, 500, VAULT_ONE_ERROR(NO_ACCESSOR), given);
    if (!id)
        return !by_accessor || destroys || VAULT_FAIL(w, 404, NO_ACCESSOR, given);
    return destroys ? id_put(w, &r, hash, NULL) : respond_secret_id(w, id);
}

/* ---- login ---- */

static bool refuse_login(struct vault_work *w, const char *why)
{
    return VAULT_BAD(w, "%s", why);
}

/* Refuses a login with an unknown secret ID, but only after this region has caught up with the home
 * region. Another region may have just issued the ID.
 *
 * In contrast, a login with an unknown role ID is refused at once. Otherwise anyone could trigger
 * requests to the home region by making up role IDs. */
static bool refuse_unknown_secret_id(struct vault_work *w, const char *secret)
{
    if (!secret[0])
        return refuse_login(w, "missing secret_id");
    return vault_catch_up_for_login(w) && refuse_login(w, "invalid role or secret ID");
}

static bool check_source_address(struct vault_work *w, json_t *blocks, const char *whose)
{
    return !json_array_size(blocks) ||
           bearer_networks_have(vault_join_strings_with_commas(w, blocks),
                                span_text(vault_client_address(w))) ||
           refuse_login(w, VAULT_TEXT(w, "source address \"%s\" unauthorized %s",
                                      vault_client_address(w), whose));
}

struct consumed_use {
    struct span id; /* the secret ID's record before this use */
    const char *role;
    bool written;
};

/* Consumes one use of a secret ID. This needs its own write, separate from the one that creates the
 * login token, because secret IDs are replicated between regions and tokens are not. */
static bool consume_use(struct vault_work *w, const struct role *r, const char *hash, json_t *id)
{
    struct consumed_use *s = w->state = ARENA_NEW(w->arena, struct consumed_use);
    int64_t left = jsonr_get_integer(id, "secret_id_num_uses") - 1;
    s->id = vault_encode_json(w, id);
    s->role = VAULT_TEXT(w, "%s", r->name);
    id = vault_copy_json(w, id);
    vault_set_number(id, "secret_id_num_uses", left);
    vault_set_number(id, "used_ms", vault_now_ms(w));
    return id_put(w, r, hash, left ? id : NULL) && vault_write_and_rerun(w, &s->written);
}

static struct vault_login describe_login(struct vault_work *w, const struct role *r, json_t *id)
{
    struct vault_login l = { .role = r->record,
                             .role_key = r->key,
                             .meta = vault_copy_json(w, json_object_get(id, "metadata")),
                             .alias = jsonr_get_string(r->record, "role_id"),
                             .user = jsonr_get_bool(r->record, "as_user") ? r->name : NULL,
                             .networks = json_object_get(id, "token_bound_cidrs") };
    vault_set_string(l.meta, "role_name", r->name);
    if (l.user)
        vault_set_string(l.meta, "username", l.user);
    return l;
}

static bool log_in(struct vault_work *w, const struct role *r, json_t *id)
{
    struct vault_login l = describe_login(w, r, id);
    return vault_login(w, &l);
}

/* Does a dry run of the login, and refuses the login if storing its token would fail. This runs
 * first, so that such a login does not spend one of the secret ID's limited uses. */
static bool check_token_fits(struct vault_work *w, const struct role *r, json_t *id)
{
    struct vault_login l = describe_login(w, r, id);
    l.dry_run = true;
    CHECK(!w->txn->n_compares && !w->txn->n_ops);
    if (!vault_login(w, &l))
        return false;
    struct request write = txn_to_request(w->txn, true);
    enum err e = replica_dry_run(w->node, &write);
    w->txn->n_compares = w->txn->n_ops = 0;
    return vault_check_err(w, e);
}

bool vault_preview_approle_token(struct vault_work *w, const char *name, struct bearer_token *t)
{
    struct role r = load_role(w, name);
    if (!r.record)
        return false;
    struct vault_login l = describe_login(w, &r, NULL);
    vault_preview_login_token(w, &l, t);
    return true;
}

bool vault_handle_approle_login_request(struct vault_work *w)
{
    const struct auth *auth = w->node->machine.auth;
    const char *role_id = jsonr_get_string(w->in, "role_id"),
               *secret = jsonr_get_string(w->in, "secret_id");
    const char *hash = vault_sha256_hex(w, secret);
    const struct consumed_use *spent = w->state;
    struct role r = find_by_id(w, role_id);
    if (!r.record)
        return refuse_login(w, role_id[0] ? "invalid role or secret ID" : "missing role_id");
    if (spent && spent->written && strcmp(spent->role, r.name) == 0)
        return log_in(w, &r, vault_parse_json(w, spent->id));
    json_t *id = needs_secret_id(r.record) ? id_get(w, &r, hash) : NULL;
    if (needs_secret_id(r.record) && !id)
        return refuse_unknown_secret_id(w, secret);
    if (!check_source_address(w, json_object_get(id, "cidr_list"),
                              "through CIDR restrictions on the secret ID") ||
        !check_source_address(w, json_object_get(r.record, "secret_id_bound_cidrs"),
                              "by CIDR restrictions on the role"))
        return false;
    if (jsonr_get_bool(r.record, "as_user") && auth_enabled(auth) &&
        !auth_who(auth, span_text(r.name)))
        return refuse_login(w, "there is no user of the role's name");
    if (!jsonr_get_integer(id, "secret_id_num_uses"))
        return log_in(w, &r, id);
    return check_token_fits(w, &r, id) && consume_use(w, &r, hash, id);
}
