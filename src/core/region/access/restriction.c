/* Finds the changes that reduce a Vault record's access, and reapplies them to concurrent versions
 * of the record (restriction.h).
 *
 * Each field has a repeat_* function. Given a change and a value, it applies only the
 * access-reducing part of the change to that value. The same function also detects whether a write
 * reduces access: it is run on the field's old value, and if that value changes, the write is a
 * restriction.
 *
 * These functions are part of the state machine, so changing the table of fields requires a new
 * cluster version.
 *
 * A merged role can be invalid, as with batch tokens and token_num_uses; logins then fail with an
 * explanation. If two AppRoles got the same role_id, only one can log in. Password policies grant
 * no access, so they are not merged. */
#include "core/region/access/restriction.h"
#include "base/format.h"
#include "base/siphash.h"
#include "base/text.h"
#include "core/bearer/role_json.h"
#include "core/mount/mount.h"
#include "core/policy/edit.h"
#include "core/secret/keyring.h"
#include "wire/json/json.h"

#define NO_ADDRESS "0.0.0.0/32"
/* The name of a JSON field in a revocation marker. The field lists the policies with a "deny" rule
 * that a write added to token_policies. */
#define DENYING "denying_policies"

enum record_kind { LOGIN, MOUNT, TRANSIT, POLICY, OTHER };

struct field;

/* The change of one field. A missing value is NULL. */
struct change {
    const struct field *field;
    /* The concurrently written Vault record, to which this change is applied again. */
    json_t *record;
    json_t *old, *new;
};

/* Reapplies `c`, an edit that tightened a Vault setting, to `current`, a concurrently written value
 * of that setting. Returns a new reference to the result, or NULL to remove the setting. */
typedef json_t *rule(const struct change *c, json_t *current);

struct field {
    const char *name;
    rule *repeat;
    /* Set for an allowlist that allows everything when it is empty. If a merge removes all items of
     * such a list, it inserts this placeholder, which matches nothing. An example is "(none)". */
    const char *nothing;
    /* A role's allowed policies are split over two fields, "allowed_policies" and
     * "allowed_policies_glob". For either one, this is the name of the other. */
    const char *partner;
    /* For a numeric field of a Vault record: the effective value if the field is 0 or missing. */
    int64_t zero;
    const char *strict; /* for a field with fixed choices: the stricter value */
    const char *unset;  /* for a field with fixed choices: the default value */
    enum record_kind of;
};

/* ---- lists ---- */

/* Equal values have equal hashes, whatever the order of an object's fields. */
static uint64_t hash_value(json_t *value)
{
    struct siphash_key key = { json_typeof(value), (uint64_t)json_integer_value(value) };
    double real = json_real_value(value) == 0 ? 0 : json_real_value(value); /* -0 equals 0 */
    const char *name;
    json_t *field;
    for (size_t i = 0; i < json_array_size(value); i++)
        key.high = siphash(key, span_of(&(uint64_t){ hash_value(json_array_get(value, i)) }, 8),
                           SPAN_NONE);
    json_object_foreach(value, name, field)
    {
        key.high +=
            siphash((struct siphash_key){ hash_value(field), 0 }, span_text(name), SPAN_NONE);
    }
    return siphash(key, span_of(json_string_value(value), json_string_length(value)),
                   span_of(&real, sizeof(real)));
}

/* True if the set contains the item. A set is a JSON object that maps a hash to the items with that
 * hash. Sets are used to compare lists of claims, which can have tens of thousands of items.
 * Comparing every item of one list with every item of the other would stall the state machine. */
static bool set_has(json_t *set, json_t *item)
{
    uint64_t hash = hash_value(item);
    json_t *bucket = json_object_getn(set, (const char *)&hash, sizeof(hash));
    for (size_t i = 0; i < json_array_size(bucket); i++)
        if (json_equal(json_array_get(bucket, i), item))
            return true;
    return false;
}

/* Adds the item to the set. Returns false if the set already has it. */
static bool set_add(json_t *set, json_t *item)
{
    if (set_has(set, item))
        return false;
    uint64_t hash = hash_value(item);
    json_t *bucket = json_object_getn(set, (const char *)&hash, sizeof(hash));
    if (!bucket)
        json_object_setn_new_nocheck(set, (const char *)&hash, sizeof(hash), bucket = json_array());
    json_array_append(bucket, item);
    return true;
}

static json_t *set_of(json_t *list)
{
    json_t *set = json_object();
    for (size_t i = 0; i < json_array_size(list); i++)
        set_add(set, json_array_get(list, i));
    return set;
}

/* Returns a copy of the JSON array `list`, without the items that are in c->old but no longer in
 * c->new. */
static json_t *without_removed(const struct change *c, json_t *list)
{
    json_t *kept = json_array(), *old = set_of(c->old), *new = set_of(c->new);
    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *item = json_array_get(list, i);
        if (!set_has(old, item) || set_has(new, item))
            json_array_append(kept, item);
    }
    json_decref(old);
    json_decref(new);
    return kept;
}

static void append_added(const struct change *c, json_t *list)
{
    json_t *old = set_of(c->old), *listed = set_of(list);
    for (size_t i = 0; i < json_array_size(c->new); i++) {
        json_t *item = json_array_get(c->new, i);
        if (!set_has(old, item) && set_add(listed, item))
            json_array_append(list, item);
    }
    json_decref(old);
    json_decref(listed);
}

/* Repeats the edit `c` of a login allowlist on `current`, a concurrently written version of that
 * list. Items that the edit removed are removed from `current` too. The edit's new items are added
 * only if at least one item was removed from `current`. For example, an edit from [a] to [b] turns
 * [a, x] into [x, b], but leaves [x] unchanged. */
static json_t *repeat_allowed(const struct change *c, json_t *current)
{
    if (c->field->nothing && !json_array_size(current))
        return json_incref(json_array_size(c->new) ? c->new : current);
    json_t *kept = without_removed(c, current);
    if (json_array_size(kept) == json_array_size(current)) {
        json_decref(kept);
        return json_incref(current);
    }
    append_added(c, kept);
    if (c->field->nothing && !json_array_size(kept))
        json_array_append_new(kept, json_string(c->field->nothing));
    return kept;
}

/* `current` is an allowlist such as token_bound_cidrs, and `c` is a concurrent edit of that list.
 * Applies the access-reducing part of the edit to `current`. An empty list allows everything, so an
 * edit that empties the list restricts nothing and is ignored. */
static json_t *repeat_bound(const struct change *c, json_t *current)
{
    return json_array_size(c->new) ? repeat_allowed(c, current) : json_incref(current);
}

/* `current` is a token role's list of allowed policies, and `c` is a concurrent edit of that list.
 * Returns `current` without the policies that the edit removed. Policies that the edit added are
 * ignored, because they would grant access. If no policy remains, adds "default", because an empty
 * list would allow all of the caller's policies. */
static json_t *repeat_policies(const struct change *c, json_t *current)
{
    json_t *kept = without_removed(c, current);
    bool alone = !json_array_size(json_object_get(c->record, c->field->partner));
    if (alone && !json_array_size(kept) && (json_array_size(current) || json_array_size(c->new)))
        json_array_append_new(kept, json_string("default"));
    if (json_array_size(kept) || json_array_size(current))
        return kept;
    json_decref(kept);
    return json_incref(current);
}

static json_t *repeat_disallowed(const struct change *c, json_t *current)
{
    json_t *all = json_array();
    json_array_extend(all, current);
    append_added(c, all);
    if (json_array_size(all))
        return all;
    json_decref(all);
    return json_incref(current);
}

/* ---- objects ---- */

static json_t *as_list(json_t *value)
{
    return json_is_array(value) ? json_incref(value) : json_pack("[O*]", value);
}

static json_t *repeat_claim(const struct change *c, const char *name, json_t *current)
{
    struct change claim = { c->field, c->record, as_list(json_object_get(c->old, name)),
                            as_list(json_object_get(c->new, name)) };
    json_t *list = as_list(current), *result = repeat_allowed(&claim, list);
    json_t *out = json_incref(result == list ? current : result);
    json_decref(result);
    json_decref(list);
    json_decref(claim.old);
    json_decref(claim.new);
    return out;
}

/* Merges two concurrent edits of a Vault role's bound claims, the claim values that a JWT needs to
 * log in. Applies the change from c->old to c->new on top of `current`, the result of the other
 * edit.
 *
 * A claim that the role does not list may have any value. A claim that is listed with no allowed
 * values rejects every JWT. */
static json_t *repeat_claims(const struct change *c, json_t *current)
{
    json_t *all = json_is_object(current) ? json_copy(current) : json_object(), *wanted;
    const char *name;
    json_object_foreach(c->new, name, wanted)
    {
        json_t *bound = json_object_get(current, name);
        if (!json_equal(wanted, json_object_get(c->old, name)))
            json_object_set_new(all, name,
                                bound ? repeat_claim(c, name, bound) : json_incref(wanted));
    }
    if (json_object_size(all))
        return all;
    json_decref(all);
    return json_incref(current);
}

/* `c` is an edit of a JSON object in which each field grants access. `current` is a concurrently
 * written version of that object. Returns a copy of `current` that also has the access reductions
 * of `c`:
 * - a field that `c` removed is removed;
 * - a field that `c` changed gets the new value, if `current` still has the old one;
 * - a field that `c` added is not copied. */
static json_t *repeat_members(const struct change *c, json_t *current)
{
    json_t *all = json_copy(current), *old;
    const char *name;
    json_object_foreach(c->old, name, old)
    {
        json_t *new = json_object_get(c->new, name);
        if (!new)
            json_object_del(all, name);
        else if (json_equal(old, json_object_get(all, name)))
            json_object_set(all, name, new);
    }
    return all;
}

/* ---- single values ---- */

/* Merges two concurrent writes of a text field that restricts logins: the edit `c` and the value
 * `current`. An empty field allows every login, so an edit that empties the field always loses. Any
 * other edit wins if `current` is empty or still equals the value before the edit. */
static json_t *repeat_text(const struct change *c, json_t *current)
{
    bool replaced = !json_string_length(current) || json_equal(current, c->old);
    return json_incref(replaced && json_string_length(c->new) ? c->new : current);
}

static bool is_unset(json_t *value)
{
    return !value || json_is_false(value) || (json_is_string(value) && !json_string_length(value));
}

static bool means_the_same(json_t *a, json_t *b)
{
    return json_equal(a, b) || (is_unset(a) && is_unset(b));
}

/* Repeats the change `c` of a Vault setting on `current`, the value that another region wrote
 * concurrently.
 *
 * This function is for settings where no value is stricter than another. Any change of such a
 * setting counts as revoking its old value. So if the other region has kept the old value (c->old),
 * returns c->new. Otherwise returns `current`. */
static json_t *repeat_replaced(const struct change *c, json_t *current)
{
    bool revoked = means_the_same(current, c->old) && !means_the_same(current, c->new);
    return json_incref(revoked ? c->new : current);
}

static int64_t effective_number(const struct field *f, json_t *value)
{
    return json_integer_value(value) ? json_integer_value(value) : f->zero;
}

static json_t *repeat_limit(const struct change *c, json_t *current)
{
    bool lower = effective_number(c->field, c->new) < effective_number(c->field, current);
    return json_incref(lower ? c->new : current);
}

static json_t *repeat_minimum(const struct change *c, json_t *current)
{
    bool higher = effective_number(c->field, c->new) > effective_number(c->field, current);
    return json_incref(higher ? c->new : current);
}

/* If the change `c` lowered a Vault default TTL, applies the lower limit to `current`, the TTL in a
 * concurrently written version of the record. A change to 0 is ignored, because 0 means the mount's
 * default, which is unknown here. */
static json_t *repeat_default_ttl(const struct change *c, json_t *current)
{
    return json_integer_value(c->new) ? repeat_limit(c, current) : json_incref(current);
}

static bool is_strict(const struct field *f, json_t *value)
{
    const char *text = json_is_string(value)     ? json_string_value(value)
                       : !json_is_boolean(value) ? f->unset
                       : json_is_true(value)     ? "true"
                                                 : "false";
    return strcmp(text, f->strict) == 0;
}

static json_t *repeat_choice(const struct change *c, json_t *current)
{
    bool stricter = is_strict(c->field, c->new) && !is_strict(c->field, current);
    return json_incref(stricter ? c->new : current);
}

/* The fields of api/vault/path.def that affect access. "token_policies" and the password are
 * handled in grant.c instead. */
static const struct field fields[] = {
    { "token_bound_cidrs", repeat_bound, .nothing = NO_ADDRESS },
    { "token_ttl", repeat_default_ttl, .zero = 0 },
    { "token_max_ttl", repeat_limit, .zero = INT64_MAX },
    { "token_explicit_max_ttl", repeat_limit, .zero = INT64_MAX },
    { "token_num_uses", repeat_limit, .zero = INT64_MAX },
    /* For token_period, 0 is the strictest value, and does not mean "unlimited". A token with a
     * period can be renewed forever, whereas 0 means that tokens have no period. */
    { "token_period", repeat_limit, .zero = 0 },
    { "token_no_default_policy", repeat_choice, .strict = "true", .unset = "false" },
    { "alias_metadata", .repeat = repeat_members },

    { "allowed_policies", repeat_policies, .partner = "allowed_policies_glob" },
    { "allowed_policies_glob", repeat_policies, .partner = "allowed_policies" },
    { "disallowed_policies", .repeat = repeat_disallowed },
    { "disallowed_policies_glob", .repeat = repeat_disallowed },
    { "orphan", repeat_choice, .strict = "false", .unset = "false" },
    { "renewable", repeat_choice, .strict = "false", .unset = "true" },

    { "role_id", .repeat = repeat_text },
    { "as_user", repeat_choice, .strict = "false", .unset = "false" },
    { "bind_secret_id", repeat_choice, .strict = "true", .unset = "true" },
    { "secret_id_bound_cidrs", repeat_bound, .nothing = NO_ADDRESS },
    { "secret_id_num_uses", repeat_limit, .zero = INT64_MAX },
    { "secret_id_ttl", repeat_limit, .zero = INT64_MAX },
    { "secret_ids", .repeat = repeat_members },

    { "bound_subject", .repeat = repeat_text },
    { "bound_audiences", repeat_allowed, .nothing = "(none)" },
    { "bound_claims", .repeat = repeat_claims },
    { "bound_claims_type", repeat_choice, .strict = "string", .unset = "string" },
    { "claim_mappings", .repeat = repeat_members },
    { "clock_skew_leeway", repeat_limit, .zero = 60 },
    { "expiration_leeway", repeat_limit, .zero = 150 },
    { "not_before_leeway", repeat_limit, .zero = 150 },
    { "bound_issuer", .repeat = repeat_text },
    { "jwt_validation_pubkeys", .repeat = repeat_allowed },
    { "jwt_supported_algs", repeat_bound, .nothing = "(none)" },

    { "bound_service_account_names", .repeat = repeat_allowed },
    { "bound_service_account_namespaces", .repeat = repeat_allowed },
    { "audience", .repeat = repeat_text },
    { "issuer", .repeat = repeat_text },
    { "disable_iss_validation", repeat_choice, .strict = "false", .unset = "true" },
    { "pem_keys", repeat_bound, .nothing = "(none)" },

    /* Restrictions of the following fields are tracked only from cluster version 18 on. */
    { "token_type", .repeat = repeat_replaced },
    { "path_suffix", .repeat = repeat_replaced },
    { "user_claim", .repeat = repeat_replaced },
    { "user_claim_json_pointer", .repeat = repeat_replaced },
    { "alias_name_source", .repeat = repeat_replaced },
    { "default_role", .repeat = repeat_replaced },
    { "jwks_url", .repeat = repeat_replaced },
    { "jwks_ca_pem", .repeat = repeat_replaced },
    { "oidc_discovery_url", .repeat = repeat_replaced },
    { "oidc_discovery_ca_pem", .repeat = repeat_replaced },
    { "kubernetes_host", .repeat = repeat_replaced },
    { "kubernetes_ca_cert", .repeat = repeat_replaced },
    { "disable_local_ca_jwt", .repeat = repeat_replaced },
    { "no_reviewer", repeat_choice, .strict = "true", .unset = "false" },

    { "default_lease_ttl", repeat_limit, .zero = BEARER_TTL_DEFAULT_S, .of = MOUNT },
    { "max_lease_ttl", repeat_limit, .zero = BEARER_TTL_DEFAULT_S, .of = MOUNT },

    { "min_decryption_version", repeat_minimum, .zero = 1, .of = TRANSIT },
    { "min_encryption_version", repeat_minimum, .zero = 1, .of = TRANSIT },
    { "auto_rotate_period", repeat_limit, .zero = INT64_MAX, .of = TRANSIT },
    { "deletion_allowed", repeat_choice, .strict = "false", .unset = "false", .of = TRANSIT },
};
enum { FIELDS = sizeof(fields) / sizeof(*fields), FIELDS_BELOW_18 = 38 };

static const struct field *fields_end(const struct region_state *s)
{
    return fields + (s->features.failover ? FIELDS : FIELDS_BELOW_18);
}

/* ---- records ---- */

static enum record_kind kind_of(const struct region_state *s, const struct region_entry *e)
{
    if (e->space != REGION_KEY)
        return OTHER;
    if (span_starts(e->key, keys_prefix(KEYS_APPROLE)) ||
        span_starts(e->key, SPAN("confman/vault/data/")))
        return LOGIN;
    if (!s->features.failover)
        return OTHER;
    if (span_starts(e->key, keys_prefix(KEYS_POLICY)))
        return POLICY;
    if (span_starts(e->key, SPAN(MOUNT_RECORDS)))
        return MOUNT;
    return store_key_holds_vault_transit_key(e->key) ? TRANSIT : OTHER;
}

bool acl_key_can_have_restrictions(const struct region_state *s, struct span key)
{
    return kind_of(s, &(struct region_entry){ .key = key }) != OTHER;
}

static json_t *read_object(struct span text)
{
    char why[JSONR_WHY_MAX];
    json_t *object;
    return span_starts(text, SPAN("{")) && jsonr_read(text, &object, why) == ERR_OK ? object : NULL;
}

static json_t *read_settings(struct span ring, struct arena *arena)
{
    struct secret_keys keys;
    if (secret_keys_read(ring, arena, &keys) != ERR_OK)
        return NULL;
    return keys.settings.len
               ? read_object(keys.settings)
               : json_pack("{sssb}", "type", "aes256-gcm96", "deletion_allowed", keys.deletable);
}

static json_t *read_record(const struct region_state *s, const struct region_entry *e,
                           struct arena *arena)
{
    enum record_kind kind = kind_of(s, e);
    struct bearer_role role;
    if (kind == OTHER || e->there != THERE_VALUE)
        return NULL;
    if (kind == POLICY)
        return policy_parse_to_canonical_json(e->value);
    if (kind == TRANSIT)
        return read_settings(e->value, arena);
    if (s->features.failover && span_starts(e->key, keys_prefix(KEYS_APPROLE)) &&
        bearer_role_read(e->value, &role) == ERR_OK)
        return bearer_role_to_json(&role);
    return read_object(e->value);
}

/* Returns the settings that a Vault object has before it is first written: the built-in rules for
 * the policy "default", NULL for an auth method's login records, and otherwise an empty object. */
static json_t *default_record(const struct region_state *s, const struct region_entry *e)
{
    if (span_is(e->key, RESTRICTION_DEFAULT_POLICY))
        return policy_parse_to_canonical_json(span_text(policy_default));
    return kind_of(s, e) == LOGIN ? NULL : json_object();
}

static struct span encode(json_t *object, struct arena *arena)
{
    struct buf b;
    buf_open(&b, arena->alloc);
    jsonr_write(object, &b);
    return arena_take(arena, &b);
}

static void write_restricted(const struct region_state *s, struct region_entry *e, json_t *record,
                             struct arena *arena)
{
    struct span value = encode(record, arena);
    struct secret_keys keys;
    struct buf b;
    if (kind_of(s, e) == TRANSIT && secret_keys_read(e->value, arena, &keys) == ERR_OK) {
        keys.settings = value;
        buf_open(&b, arena->alloc);
        secret_keys_write(&keys, &b);
        value = arena_take(arena, &b);
    }
    e->value = value;
}

static bool is_same(json_t *a, json_t *b)
{
    return a == b || json_equal(a, b);
}

/* Reapplies a concurrent edit of one field to c->record. Returns true if the record changed. */
static bool repeat(const struct change *c)
{
    json_t *current = json_object_get(c->record, c->field->name);
    json_t *next = c->field->repeat(c, current);
    bool changed = !is_same(current, next);
    if (changed && next)
        json_object_set(c->record, c->field->name, next);
    else if (changed)
        json_object_del(c->record, c->field->name);
    json_decref(next);
    return changed;
}

static bool policy_denies(const struct region_state *s, const char *name, struct arena *arena)
{
    char why[POLICY_WHY_MAX], *lower = arena_text(arena, span_text(name));
    for (char *c = lower; *c; c++)
        *c = (char)ascii_lower((uint8_t)*c);
    const struct kv_version *v =
        kv_get(s->kv, ARENA_JOIN(arena, keys_prefix(KEYS_POLICY), span_text(lower)), 0);
    json_t *rules = v ? policy_parse_acl(kv_value(v), why) : NULL;
    bool denies = policy_has_deny(rules);
    json_decref(rules);
    return denies;
}

static void find_denying_policies(const struct region_state *s, json_t *was, json_t *is,
                                  struct arena *arena, json_t *changes)
{
    json_t *old = set_of(json_object_get(was, "token_policies")), *added = json_array();
    json_t *new = json_object_get(is, "token_policies");
    for (size_t i = 0; i < json_array_size(new); i++) {
        json_t *name = json_array_get(new, i);
        if (json_is_string(name) && set_add(old, name) &&
            policy_denies(s, json_string_value(name), arena))
            json_array_append(added, name);
    }
    if (json_array_size(added))
        json_object_set(changes, DENYING, added);
    json_decref(added);
    json_decref(old);
}

/* Blocks all logins of a Vault role or user (`record`) if it lacks one of the policies in `names`.
 * These are policies with deny rules, which a concurrent write added to the role or user. Logins
 * are blocked by setting token_bound_cidrs to match no address. Returns true if the record changed.
 *
 * Simply adding the missing policy would be unsafe. The policy may also grant access, and the write
 * that created it may have been discarded. */
static bool require_policies(json_t *record, json_t *names)
{
    json_t *listed = set_of(json_object_get(record, "token_policies"));
    json_t *nowhere = json_pack("[s]", NO_ADDRESS);
    bool lacks = false;
    for (size_t i = 0; i < json_array_size(names); i++)
        lacks = lacks || !set_has(listed, json_array_get(names, i));
    bool changed = lacks && !json_equal(json_object_get(record, "token_bound_cidrs"), nowhere);
    if (changed)
        json_object_set(record, "token_bound_cidrs", nowhere);
    json_decref(nowhere);
    json_decref(listed);
    return changed;
}

static json_t *find_changes(const struct region_state *s, enum record_kind kind, json_t *was,
                            json_t *is, struct arena *arena)
{
    if (kind == POLICY)
        return policy_diff(was, is);
    json_t *found = json_object();
    for (const struct field *f = fields; was && f < fields_end(s); f++) {
        struct change c = { f, NULL, json_object_get(was, f->name), json_object_get(is, f->name) };
        if (f->of != kind || is_same(c.old, c.new))
            continue;
        c.record = json_copy(was);
        if (repeat(&c))
            json_object_set_new(found, f->name, json_pack("{sO*sO*}", "old", c.old, "new", c.new));
        json_decref(c.record);
    }
    if (was && s->features.failover)
        find_denying_policies(s, was, is, arena, found);
    return found;
}

static bool repeat_changes(const struct region_state *s, enum record_kind kind, json_t *record,
                           json_t *changes)
{
    bool changed = false;
    if (kind == POLICY)
        return policy_remove_access_revoked_by_edit(record, changes);
    for (const struct field *f = fields; f < fields_end(s); f++) {
        json_t *one = json_object_get(changes, f->name);
        struct change c = { f, record, json_object_get(one, "old"), json_object_get(one, "new") };
        changed = (one && repeat(&c)) || changed;
    }
    return (s->features.failover && require_policies(record, json_object_get(changes, DENYING))) ||
           changed;
}

struct span acl_encode_restriction_made_by_write(const struct region_state *s,
                                                 const struct region_entry *before,
                                                 const struct region_entry *after,
                                                 struct arena *arena)
{
    json_t *is = read_record(s, after, arena);
    if (!is)
        return SPAN_NONE;
    json_t *was =
        before->there == THERE_VALUE ? read_record(s, before, arena) : default_record(s, after);
    json_t *found = find_changes(s, kind_of(s, after), was, is, arena);
    struct span restriction = json_object_size(found) ? encode(found, arena) : SPAN_NONE;
    json_decref(found);
    json_decref(was);
    json_decref(is);
    return restriction;
}

bool revocation_marker_tightens(const struct region_state *s, const struct region_entry *e,
                                struct span key_suffix)
{
    return kind_of(s, e) != OTHER && span_starts(key_suffix, SPAN("{"));
}

bool acl_restriction_apply_to_entry(const struct region_state *s, struct region_entry *e,
                                    struct span restriction, struct arena *arena)
{
    json_t *record = read_record(s, e, arena), *changes = record ? read_object(restriction) : NULL;
    bool changed = changes && repeat_changes(s, kind_of(s, e), record, changes);
    if (changed)
        write_restricted(s, e, record, arena);
    json_decref(changes);
    json_decref(record);
    return changed;
}

static bool policy_violates(struct acl_restriction_checker *c, struct span restriction)
{
    if (!c->policy)
        c->policy = policy_parse_to_canonical_json(c->entry->value);
    if (!c->policy)
        return false;
    json_t *edit = read_object(restriction),
           *narrowed = policy_find_paths_restricted_by_edit(c->policy, edit);
    bool violates = json_object_size(narrowed) > 0;
    json_decref(narrowed);
    json_decref(edit);
    return violates;
}

void acl_restriction_checker_clear_cache(struct acl_restriction_checker *c)
{
    json_decref(c->policy);
    c->policy = NULL;
}

bool acl_restriction_is_violated_by_entry(const struct region_state *s,
                                          struct acl_restriction_checker *c,
                                          struct span restriction)
{
    if (c->entry->there == THERE_VALUE && kind_of(s, c->entry) == POLICY)
        return policy_violates(c, restriction);
    struct region_entry copy = *c->entry;
    struct arena arena;
    arena_open_small(&arena, s->alloc);
    bool violated = acl_restriction_apply_to_entry(s, &copy, restriction, &arena);
    arena_close(&arena);
    return violated;
}
