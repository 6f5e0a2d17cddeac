/* /v1/conflicts: writes that lost against a concurrent write of another region. A caller can list
 * the conflicts of keys that it may read, and restore or discard those of keys that it may
 * write.
 *
 * Each region records a conflict against the value that it held when the other write arrived. A
 * home key is restored by the home region's record, so that can succeed without force although
 * another region lists the conflict as superseded. A conflict is hidden while its key has the lost
 * value. */
#include "base/format.h"
#include "core/flagset/switch.h"
#include "core/keys/keys.h"
#include "core/mount/mount.h"
#include "core/region/outage.h"
#include "core/secret/secret.h"
#include "core/txn/txn.h"
#include "node/mesh/mesh.h"
#include "node/routing/routing_int.h"
#include "node/secrets/check.h"
#include "node/secrets/secrets.h"
#include "wire/jdoc/jdoc.h"

enum {
    SCAN_MAX = 2000,     /* conflicts examined for one page */
    KEYS_WAIT_MS = 3000, /* how long a restore waits for encryption keys */
};

struct conflict {
    struct work work;
    struct span name; /* store key of the conflict record */
    struct region_conflict of;
    /* The HLC time of the write that restored the conflict, as decimal text; may be empty. */
    struct span stamp;
    bool has_kept; /* the value that the restore replaces */
};

static struct span name_of(struct call *call, struct span id)
{
    struct span prefix = keys_prefix(KEYS_CONFLICT);
    uint8_t *name = arena_zero(&call->arena, prefix.len + id.len);
    memcpy(name, prefix.data, prefix.len);
    if (id.len)
        memcpy(name + prefix.len, id.data, id.len);
    return span_of(name, prefix.len + id.len);
}

/* Checks the caller's permission on a conflict. A conflict exposes the key's raw stored value. So
 * if the key is hidden from raw reads, the caller also needs permission to read all reserved
 * keys. */
static enum err authorize(struct call *call, const struct region_conflict *c, bool writes)
{
    enum call_verb verb = writes ? CALL_PUT : CALL_READ;
    if (c->space != REGION_KEY)
        return call_authorize(call, call_acl_resource_for_key(CALL_ADMIN, c->key));
    enum err e = ERR_OK;
    if (keys_get_range_protection_level(c->key, SPAN_NONE) == KEYS_RAW_HIDDEN)
        e = call_authorize(call,
                           call_acl_resource_for_prefix(CALL_READ, KEYS_RESERVED, &call->arena));
    return e == ERR_OK ? call_authorize(call, call_acl_resource_for_key(verb, c->key)) : e;
}

/* Sends this region's response, or combines it with the responses of the other regions. */
static void respond(struct call *call, struct json_response *a)
{
    if (call->rest->regions->scope == CONFLICTS_HERE) {
        json_response_send(call, a);
        return;
    }
    jsonw_object_end(&a->w);
    conflicts_fan_out(call, arena_take(&call->arena, &a->body));
}

/* When a prefix rule changes, the prefix's entries are replicated again as copies. Returns true if
 * the key holds such a copy of the write that won conflict `c`. The copy is recognized by its time
 * and author, because this region may never have received the original write. */
static bool holds_copy_of_winner(const struct machine *m, const struct region_conflict *c)
{
    const struct region_table *t = regions_current_table(m->regions);
    struct span prefix = region_get_key_placement(m->regions, c->key).rule;
    const struct region_prefix_rule *rule = t ? region_get_prefix_rule(t, prefix) : NULL;
    const struct kv_version *first;
    struct kv_stamp stamp;
    return rule && rule->previous_group && !c->won.deleted && c->won.hlc <= rule->since &&
           kv_distinct_versions(m->kv, c->key, 0, &first, 1) && kv_stamp_of(first, &stamp) &&
           (stamp.hlc == c->won.hlc || stamp.hlc == rule->since + 1) &&
           kv_updated_ms(first) == c->won.time_ms &&
           span_equal(kv_author(m->kv, first), c->won.author);
}

/* True if a write to the key is an operation such as {"add": 1}, and does not replace its value. */
static bool takes_operations(const struct regions *regions, struct span key)
{
    const struct region_table *t = regions ? regions_current_table(regions) : NULL;
    const struct region_prefix_rule *rule =
        t ? region_get_prefix_rule(t, region_get_key_placement(regions, key).rule) : NULL;
    return rule && (rule->type == REGION_TYPE_COUNTER || rule->type == REGION_TYPE_BOUNDED ||
                    rule->type == REGION_TYPE_SET);
}

/* True if the conflict is restored as a writer's total in a counter, which is always safe. */
static bool restores_total(const struct machine *m, const struct region_conflict *c)
{
    return c->total.serial && takes_operations(m->regions, c->key);
}

/* True if the key still holds the write that won the conflict. If the winner was a deletion, its
 * tombstone need not exist, because tombstones are eventually dropped.
 *
 * After a disk rollback, a region replicates its writes again under a new writer id. A write with
 * another writer id is therefore still the winner if its region and timestamp match. */
static bool winner_is_current(const struct machine *m, const struct region_conflict *c)
{
    struct region_key_metadata now = region_get_key_replication_metadata(m->region, c->key);
    if (restores_total(m, c))
        return true;
    if (!now.version)
        return c->won.deleted || !c->won.number;
    if (holds_copy_of_winner(m, c))
        return true;
    if (now.origin == c->won.origin)
        return now.number == c->won.number;
    const struct region_table *t = regions_current_table(m->regions);
    return t && now.hlc == c->won.hlc &&
           span_equal(region_name_for_writer_id(t, now.origin), c->won.region);
}

/* ---- reading ---- */

static void write_writer(struct jsonw *w, const char *name, const struct region_writer *x)
{
    jsonw_put_object(w, name);
    jsonw_put_text(w, "region", x->region);
    jsonw_put_text(w, "author", x->author.len ? x->author : SPAN("anonymous"));
    jsonw_put_time(w, "time", x->time_ms ? x->time_ms : region_hlc_ms(x->hlc));
    jsonw_put_bool(w, "deleted", x->deleted);
    jsonw_object_end(w);
}

/* Returns which of a conflict's two writes would have been kept under the conflict policy that the
 * request names. Under the "home" policy, only the home region's write would be kept, because a
 * region that cannot reach the home is not allowed to write. */
static const char *would_keep(const struct region_rest_request *a, const struct region_conflict *c)
{
    if (a->preview == POLICY_SIBLINGS)
        return "both";
    if (a->preview == POLICY_FIRST_WRITER)
        return !c->won.number || c->lost.hlc <= c->won.hlc ? "lost" : "won";
    return span_equal(c->won.region, a->name)    ? "won"
           : span_equal(c->lost.region, a->name) ? "lost"
                                                 : "neither";
}

/* Writes a "summary" field that describes a binary value in words, for the person who reviews the
 * conflict. */
static void write_summary(struct call *call, struct jsonw *w, struct span key, struct span value)
{
    if (span_starts(key, keys_prefix(KEYS_TRANSIT))) {
        jsonw_put_text(w, "summary", SPAN("an encrypted transit key"));
        return;
    }
    if (store_key_holds_archived_transit_key(key))
        jsonw_put_text(w, "summary", SPAN("archived versions of an encrypted transit key"));
    if (span_is(key, SECRET_SEAL))
        jsonw_put_text(w, "summary", SPAN("the encrypted root keys"));
    if (span_equal(key, keys_prefix(KEYS_CLUSTER_CA)))
        jsonw_put_text(w, "summary", SPAN("the cluster CA, with its encrypted key"));
    if (span_starts(key, SPAN(SECRET_SEAL "/")))
        jsonw_put_text(w, "summary", SPAN("the encrypted keys of a namespace"));
    if (span_starts(key, keys_prefix(KEYS_MESH_CA)) ||
        span_starts(key, keys_prefix(KEYS_CLUSTER_REGION)))
        jsonw_put_text(w, "summary", SPAN("a region's internal record of its certificates"));
    if (!span_starts(key, keys_prefix(KEYS_SECRET)))
        return;
    struct secret s;
    if (secret_read(value, &s) != ERR_OK)
        return;
    struct buf text;
    buf_open(&text, &call->node->alloc);
    buf_text(&text, s.n ? "an encrypted secret with the versions" : "a secret without versions");
    for (const struct secret_version *v = s.versions; v < s.versions + s.n; v++) {
        buf_format(&text, "%s %lld", v == s.versions ? "" : ",", (long long)v->number);
        if (v->destroyed)
            buf_text(&text, " (destroyed)");
        else if (secret_deleted(v, loop_wall_ms(call->node->loop)))
            buf_text(&text, " (deleted)");
    }
    jsonw_put_text(w, "summary", buf_all(&text));
    buf_close(&text);
}

/* True if all that the losing write did was to switch a flag off, and the flag is off. Only the new
 * home can tell, because it has the flag as it was before the old home's lost writes. */
static bool is_switch_in_effect(struct call *call, const struct region_conflict *c)
{
    enum { SEARCHED = 100 };
    const struct machine *m = &call->node->machine;
    const struct kv_version *v[SEARCHED];
    if (c->space != REGION_KEY || !span_starts(c->key, keys_prefix(KEYS_FLAG)) ||
        !span_is(c->why, "moved") || !replica_is_in_config_home_region(call->node) ||
        !span_equal(c->won.region, regions_local_name(m->regions)))
        return false;
    size_t n = kv_versions(m->kv, c->key, 0, v, SEARCHED), base = 0;
    uint64_t moved = region_hlc(region_home_moved_ms(m->regions, KEYS_RESERVED));
    struct kv_stamp stamp;
    while (base < n && !v[base]->tombstone && kv_stamp_of(v[base], &stamp) && stamp.hlc >= moved)
        base++;
    return base < n && flagset_switch_of(kv_value(v[0]), &call->arena) != FLAG_IS_ON &&
           flagset_change_is_kill_switch(kv_value(v[base]), c->value, &call->arena);
}

static void write_stamps(struct call *call, struct jsonw *w, const struct region_conflict *c)
{
    unsigned long long lost = c->lost.hlc;
    unsigned long long now =
        region_get_key_replication_metadata(call->node->machine.region, c->key).hlc;
    jsonw_put_string(w, "stamp", arena_format(&call->arena, "%llu", lost));
    jsonw_put_string(w, "newest_stamp",
                     arena_format(&call->arena, "%llu", now > lost ? now : lost));
}

static void write_conflict(struct call *call, struct jsonw *w, const struct conflict *x)
{
    static const char *const spaces[REGION_SPACES] = { "key", "user", "role" };
    const struct region_conflict *c = &x->of;
    bool is_key = c->space == REGION_KEY;
    jsonw_put_text(w, "id", span_from(x->name, keys_prefix(KEYS_CONFLICT).len));
    jsonw_put_text(w, "kind", span_text(spaces[c->space]));
    jsonw_put_text(w, "key", c->key);
    jsonw_put_text(w, "why", c->why);
    jsonw_put_bool(w, "deleted", c->lost.deleted);
    if (is_key && !c->lost.deleted) {
        config_write_value_and_type_json(w, c->value, c->type);
        write_summary(call, w, c->key, c->value);
    }
    if (c->merged)
        jsonw_put_string(w, "summary", "nothing: merged with the other region's change");
    jsonw_put_bool(w, "superseded", is_key && !winner_is_current(&call->node->machine, c));
    if (region_conflict_is_internal(call->node->machine.kv, c, &call->arena))
        jsonw_put_bool(w, "internal", true);
    if (is_switch_in_effect(call, c))
        jsonw_put_bool(w, "in_effect", true);
    write_stamps(call, w, c);
    if (region_restore_may_unrevoke(c))
        jsonw_put_bool(w, "may_undo_revocation", true);
    const struct kv_version *now = is_key ? kv_get(call->node->machine.kv, c->key, 0) : NULL;
    if (now) {
        jsonw_put_object(w, "current");
        config_write_value_and_type_json(w, kv_value(now), now->type);
        write_summary(call, w, c->key, kv_value(now));
        jsonw_object_end(w);
    }
    write_writer(w, "lost", &c->lost);
    if (c->won.number && !span_is(c->why, "replaced"))
        write_writer(w, "won", &c->won);
    if (call->rest->regions->preview)
        jsonw_put_text(w, "would_keep", span_text(would_keep(call->rest->regions, c)));
}

static void list(struct call *call)
{
    const struct region_rest_request *request = call->rest->regions;
    const struct kv *kv = call->node->machine.kv;
    struct span prefix = keys_prefix(KEYS_CONFLICT), end = kv_prefix_end(prefix, &call->arena);
    struct span from = name_of(call, request->after);
    struct json_response a;
    struct kv_page page;
    size_t i = 0;
    CHECK(kv_page(kv, from, end, kv_revision(kv), SCAN_MAX, &call->arena, &page) == ERR_OK);
    struct jsonw *w = json_response_begin(call, &a);
    jsonw_put_array(w, "items");
    for (int64_t n_listed = 0; i < page.n; i++) {
        struct conflict c = { .name = kv_key(page.items[i]) };
        if (region_conflict_decode(kv_value(page.items[i]), &call->arena, &c.of) != ERR_OK ||
            !span_starts(c.of.key, request->prefix) || authorize(call, &c.of, false) != ERR_OK)
            continue;
        /* End the page only here, after the permission check. The ID of the conflict at which we
         * stop becomes the page token, so it must be a conflict that the caller may read. */
        if (n_listed >= request->limit || a.body.len >= CONFLICTS_PAGE_BYTES_MAX)
            break;
        jsonw_object(w);
        write_conflict(call, w, &c);
        jsonw_object_end(w);
        n_listed++;
    }
    jsonw_array_end(w);
    struct span next = i < page.n ? kv_key(page.items[i]) : page.over ? SPAN_NONE : page.next;
    if (span_starts(next, prefix))
        jsonw_put_text(w, "next_page_token", span_from(next, prefix.len));
    respond(call, &a);
}

/* ---- restoring and discarding ---- */

static enum err authorize_discard(struct call_request *request)
{
    const struct conflict *c = request->context;
    return authorize(request->call, &c->of, true);
}

/* True if the conflict is on a transit key that has since been deleted and created again. The new
 * key must not inherit the versions in the conflict. */
static bool is_of_replaced_transit_key(const struct kv *kv, const struct conflict *c)
{
    const struct kv_version *now = kv_get(kv, c->of.key, 0), *stored = kv_get(kv, c->name, 0);
    return store_key_holds_vault_transit_key(c->of.key) && c->of.won.number && now && stored &&
           kv_create_revision(now) > kv_create_revision(stored);
}

static void run_discard(struct call_request *request)
{
    const struct conflict *c = request->context;
    struct txn t = { .arena = &request->call->arena };
    if (!is_of_replaced_transit_key(request->call->node->machine.kv, c) &&
        !conflict_add_key_backup(request->call, &c->of, &t))
        return;
    txn_delete(&t, c->name, SPAN_NONE);
    struct request r = txn_to_request(&t, true);
    call_commit(request, &r);
}

static struct span remote_writer(const struct node *n, struct span key);

static void on_discarded(struct call_request *request, const struct reply *reply)
{
    const struct conflict *c = request->context;
    struct json_response a;
    call_detach_request_without_response(request);
    struct call *call = request->call;
    /* `has_result` is true if this region has the value that resolved the conflict. If another
     * region forwarded the discard request, assume that we do not have it. That region may have
     * restored the losing write, and the restored value may not have been replicated here yet. */
    bool has_result = call->rest->regions->verb == REGIONS_DISCARD
                          ? !call->from->relayed
                          : !remote_writer(call->node, c->of.key).len;
    region_replicate_conflict_resolution(call->node, c->name, &c->of, has_result);
    struct jsonw *w = json_response_begin(request->call, &a);
    jsonw_put_text(w, "key", c->of.key);
    jsonw_put_number(w, "revision", reply->revision);
    if (c->stamp.len)
        jsonw_put_text(w, "stamp", c->stamp);
    respond(request->call, &a);
}

/* Deletes a conflict record. The write runs with the server's permissions, so the state machine
 * does not authorize the caller again, and the check on this member is the only one. The request is
 * therefore CALL_STRICT: a follower must have applied all revocations of access before it makes
 * that check. */
static void discard(struct call *call, struct conflict *c)
{
    static const struct call_ops ops = { .describe = authorize_discard,
                                         .run = run_discard,
                                         .committed = on_discarded };
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request = (struct call_request){
        .ops = &ops, .context = c, .consistency = CALL_STRICT, .writes = true, .keeps_author = true
    };
    call_submit(call, request);
}

static void refuse_superseded(struct call *call)
{
    struct span key = call->regional->restoring->of.key;
    const char *why = "the key has changed since the conflict, or its value at that time is "
                      "unknown; use force to overwrite it";
    if (takes_operations(call->node->machine.regions, key))
        why = "this operation may have been repeated since the conflict; check the current value, "
              "and use force to apply the operation to it";
    call_refuse_http(call, ERR_PRECONDITION, why);
}

static void on_restored(struct call *call, const struct reply *reply)
{
    struct conflict *c = (struct conflict *)call->work;
    uint64_t hlc = region_get_key_replication_metadata(call->node->machine.region, c->of.key).hlc;
    if (hlc)
        c->stamp = arena_format_span(&call->arena, "%llu", (unsigned long long)hlc);
    if (reply->err != ERR_OK)
        call_end(call, reply->err);
    else if (!reply->txn.succeeded)
        refuse_superseded(call);
    else
        discard(call, c);
}

static const struct work_ops restoring = { .replied = on_restored };

static void on_restored_at_home(struct routing_call_state *x)
{
    if (!x->answer || x->answer->status != 200) {
        forward_send_response_to_client(x);
        return;
    }
    struct conflict *c = (struct conflict *)x->call->work;
    struct jdoc *body;
    struct jdoc_fault error;
    if (jdoc_read(x->answer->body, &x->call->arena, &body, &error) == ERR_OK)
        c->stamp = arena_copy(&x->call->arena, jdoc_get_text(body, "stamp"));
    x->answerer = SPAN_NONE;
    discard(x->call, c);
}

/* True if restoring `lost` would discard a version of the current secret `now`. `lost` is the
 * secret as the losing side of a conflict wrote it. A restore replaces all versions of the secret
 * with those in `lost`, and a discarded version can never be read again. */
static bool drops_versions(const struct secret *now, struct secret *lost)
{
    for (const struct secret_version *v = now->versions; v < now->versions + now->n; v++) {
        const struct secret_version *same = secret_find(lost, v->number), *oldest = lost->versions;
        bool trimmed = lost->n && v->number < oldest->number && v->created_ms <= oldest->created_ms;
        if (!v->destroyed && !trimmed && !(same && same->created_ms == v->created_ms))
            return true;
    }
    return false;
}

static bool undeletes_versions(const struct secret *now, struct secret *lost, int64_t now_ms)
{
    for (const struct secret_version *v = now->versions; v < now->versions + now->n; v++) {
        const struct secret_version *same = secret_find(lost, v->number);
        if (same && !v->destroyed && v->deleted_ms &&
            (!same->deleted_ms || (secret_deleted(v, now_ms) && !secret_deleted(same, now_ms))))
            return true;
    }
    return false;
}

/* Returns why restoring the losing write of a secret needs --force, or NULL if it does not. Force
 * is needed if the restore would silently undo a change or deletion by the winning region. The
 * losing write may be a user's change, or only an automatic re-encryption after a key rotation. */
static const char *secret_restore_objection(struct call *call, const struct region_conflict *c)
{
    static const char drops[] = "restoring this write would remove versions of the secret that "
                                "another home added; read them first, and use force to restore it";
    if (!span_starts(c->key, keys_prefix(KEYS_SECRET)))
        return NULL;
    const struct kv_version *stored = kv_get(call->node->machine.kv, c->key, 0);
    /* A losing write by the author "server" was an automatic re-encryption. The author "server for
     * USER" means that it re-encrypted a secret that USER had changed. We cannot tell whether the
     * winning region received USER's change, so that change may be lost too. */
    bool for_user = !c->lost.deleted && span_starts(c->lost.author, SPAN("server for "));
    bool reencrypted = for_user || (!c->lost.deleted && span_is(c->lost.author, "server"));
    if (!stored && for_user)
        return "this secret does not exist now: either a user's write was lost, or the other home "
               "removed the secret; review it, and use force to restore it";
    if (!stored)
        return reencrypted ? "this write re-encrypted a secret that does not exist now, and that "
                             "may have been removed on purpose; use force to restore it"
                           : NULL;
    struct secret *now = ARENA_NEW(&call->arena, struct secret);
    struct secret *lost = ARENA_NEW(&call->arena, struct secret);
    if (secret_read(kv_value(stored), now) != ERR_OK)
        return NULL;
    if ((!c->lost.deleted && secret_read(c->value, lost) != ERR_OK) || drops_versions(now, lost))
        return drops;
    if (undeletes_versions(now, lost, loop_wall_ms(call->node->loop)))
        return "restoring this write would bring back a deleted version of the secret; review it, "
               "and use force to restore it";
    if (reencrypted && !secret_has_same_settings(now, lost))
        return "this write re-encrypted a secret that has other settings now; review them, and use "
               "force to restore it";
    return secrets_record_breaks_reference(call->node, c->key,
                                           c->lost.deleted ? SPAN_NONE : c->value)
               ? "restoring this write would remove a secret or field that a config refers to; "
                 "change the config first, or use force to restore it"
               : NULL;
}

/* True if the losing write of `c` removed a secret, and a later conflict shows that the same region
 * then created the secret again. Restoring the removal would erase the versions of the new
 * secret. */
static bool secret_was_recreated(const struct kv *kv, const struct conflict *c, struct arena *arena)
{
    enum { PAGE = 1000, HASH_DIGITS = 16 };
    struct kv_page page = { .next = c->name };
    struct region_conflict later;
    if (!c->of.lost.deleted || !span_starts(c->of.key, keys_prefix(KEYS_SECRET)))
        return false;
    struct span hash = span_from(c->name, c->name.len - HASH_DIGITS);
    while (!page.over && kv_page(kv, page.next, keys_prefix_end(KEYS_CONFLICT), kv_revision(kv),
                                 PAGE, arena, &page) == ERR_OK)
        for (size_t i = 0; i < page.n; i++)
            if (span_equal(span_from(kv_key(page.items[i]), kv_key(page.items[i]).len - hash.len),
                           hash) &&
                region_conflict_decode(kv_value(page.items[i]), arena, &later) == ERR_OK &&
                !later.lost.deleted && later.lost.origin == c->of.lost.origin)
                return true;
    return false;
}

static bool is_mount_record(const struct region_conflict *c)
{
    return c->space == REGION_KEY && span_starts(c->key, SPAN(MOUNT_RECORDS));
}

/* Returns why a write cannot be restored even with force, or NULL. */
static const char *restore_refusal(struct call *call, const struct region_conflict *c)
{
    if (!is_mount_record(c))
        return secrets_why_rotation_forbids(call->node, c->key);
    struct mount_table table = mount_table_read(call->node->machine.kv, &call->arena);
    const struct mount *lost = mount_decode(c->key, c->value, &call->arena);
    const struct mount *other = c->lost.deleted ? mount_find_by_path(&table, span_text(lost->path))
                                                : mount_find_conflict_with_new_mount(&table, lost);
    return other ? arena_format(&call->arena,
                                "restoring this write would displace the mount %s/: make the "
                                "change with Vault's API if you want it, and discard the conflict",
                                mount_name(other, &call->arena))
                 : NULL;
}

/* Returns the reason why restoring a Vault mount's record needs --force, or NULL if it does not.
 * Force is needed if the restore would change the mount's KV API version or its UUID, from which
 * its accessor is derived. */
static const char *mount_restore_objection(struct call *call, const struct region_conflict *c)
{
    const struct kv_version *v = kv_get(call->node->machine.kv, c->key, 0);
    struct jdoc *now, *lost;
    struct jdoc_fault error;
    if (!v || jdoc_read(kv_value(v), &call->arena, &now, &error) != ERR_OK ||
        jdoc_read(c->value, &call->arena, &lost, &error) != ERR_OK ||
        !span_equal(jdoc_get_text(now, "store"), jdoc_get_text(lost, "store")))
        return NULL;
    bool same = span_equal(jdoc_get_text(now, "uuid"), jdoc_get_text(lost, "uuid")) &&
                span_equal(jdoc_get_text(jdoc_get(now, "options"), "version"),
                           jdoc_get_text(jdoc_get(lost, "options"), "version"));
    return same ? NULL
                : "restoring this write would change the accessor or the KV version of a mount; "
                  "review it, and use force to restore it";
}

/* Adds the bookkeeping writes that must accompany every change to a Vault mount's record. */
static void add_mount_bookkeeping(struct call *call, const struct region_conflict *c, struct txn *t)
{
    const struct mount *m = mount_decode(c->key, c->value, &call->arena);
    struct span store = ARENA_JOIN(&call->arena, SPAN(MOUNT_STORES), span_text(m->store));
    txn_require_unchanged(t, call->node->machine.kv, SPAN(MOUNT_TABLE_VERSION));
    t->ops[t->n_ops++] =
        (struct kv_op){ .type = KV_OP_PUT,
                        .put = { .key = SPAN(MOUNT_TABLE_VERSION), .value = c->key } };
    t->ops[t->n_ops++] =
        (struct kv_op){ .type = KV_OP_PUT, .put = { .key = store, .value = span_text(m->path) } };
    /* Restore an auth method's accessor key, without which its tokens are invalid. */
    if (mount_is_auth_path(m->path))
        t->ops[t->n_ops++] =
            (struct kv_op){ .type = KV_OP_PUT,
                            .put = { .key = mount_build_accessor_index_key(m, &call->arena),
                                     .value = span_text(m->store) } };
}

/* True if restoring another conflict covers `c`. That holds for a counter's total that is already
 * counted, and for existing entries of the index of auth methods, which come with their mount. */
static bool is_restored_otherwise(struct call *call, const struct region_conflict *c)
{
    const struct machine *m = &call->node->machine;
    if (restores_total(m, c))
        return region_counter_has_total(m->region, c->key, c->total, &call->arena);
    return mount_is_accessor_index_key(c->key) && !c->lost.deleted && kv_get(m->kv, c->key, 0);
}

static struct span value_to_restore(const struct machine *m, const struct conflict *c,
                                    struct arena *arena)
{
    const struct kv_version *stored = kv_get(m->kv, c->name, 0), *now = kv_get(m->kv, c->of.key, 0);
    const struct region_total *t = &c->of.total;
    if (restores_total(m, &c->of))
        return arena_format_span(arena, "{\"restore\":[\"%016llx\",%llu,%lld]}",
                                 (unsigned long long)t->writer, (unsigned long long)t->serial,
                                 (long long)t->amount);
    /* The write's author did not know that the flag is off now. */
    if (now && span_starts(c->of.key, keys_prefix(KEYS_FLAG)) &&
        flagset_switch_of(kv_value(now), arena) != FLAG_IS_ON)
        return flagset_keep_off(kv_value(now), c->of.value, true, arena);
    return region_conflict_restore_value(m->region, &c->of,
                                         stored ? kv_create_revision(stored) : INT64_MAX, arena);
}

static void write_loser(struct call *call, const struct region_conflict *c)
{
    const struct kv *kv = call->node->machine.kv;
    struct span value = conflict_cap_min_version(
        call, c, value_to_restore(&call->node->machine, call->regional->restoring, &call->arena));
    struct txn *t = ARENA_NEW(&call->arena, struct txn);
    t->arena = &call->arena;
    /* An operation such as {"add": 5} must not be applied twice, so its record goes with it. */
    struct span record = call->regional->restoring->name;
    bool is_operation = !c->lost.deleted && takes_operations(call->node->machine.regions, c->key);
    if (is_operation && kv_get(kv, record, 0)) {
        txn_require_unchanged(t, kv, record);
        txn_delete(t, record, SPAN_NONE);
    }
    if (!is_operation || !(call->rest->regions->force || restores_total(&call->node->machine, c)))
        txn_require_unchanged(t, kv, c->key);
    conflict_back_up_keyring_before_restore(call, c, t);
    if (c->lost.deleted)
        txn_delete(t, c->key, SPAN_NONE);
    else
        t->ops[t->n_ops++] =
            (struct kv_op){ .type = KV_OP_PUT,
                            .put = { .key = c->key, .value = value, .type = c->type } };
    if (is_mount_record(c) && !c->lost.deleted)
        add_mount_bookkeeping(call, c, t);
    /* Submit the restore as an ordinary write, so that schemas and guards are checked. */
    call->rest->request = txn_to_request(t, false);
    call_dispatch(call, &call->rest->request, SPAN_NONE);
}

/* Returns the region to which a write of `key` must be forwarded, or an empty span if there is
 * none. Normally that is the key's home region. If this region does not store the key's prefix, it
 * is the region with the most recent heartbeat among those that do. */
static struct span remote_writer(const struct node *n, struct span key)
{
    const struct region_table *t = regions_current_table(n->machine.regions);
    struct region_key_placement place = region_get_key_placement(n->machine.regions, key);
    struct span best = SPAN_NONE;
    if (place.may != REGION_ABSENT || regions_local_region_removal_reason(n->machine.regions))
        return place.may == REGION_ELSEWHERE ? place.home : SPAN_NONE;
    for (const struct region_info *x = t->regions; x < t->regions + t->n_regions; x++)
        if (region_is_in_replication_group(t, x->name, place.group) &&
            (!best.len ||
             region_ms_since_heartbeat(n, x->name) < region_ms_since_heartbeat(n, best)))
            best = x->name;
    return best;
}

/* True if restoring the conflict would overwrite the cluster CA. Only a CA rotation may replace the
 * CA, because a rotation keeps the old CA trusted. */
static bool would_replace_cluster_ca(const struct machine *m, const struct region_conflict *c)
{
    return span_equal(c->key, keys_prefix(KEYS_CLUSTER_CA)) && kv_get(m->kv, c->key, 0);
}

/* True if this region has the encryption keys for the value to restore, and has already written
 * those keys to its replication stream (core/secret/keyring.h). Other regions apply records in
 * causal order. They will therefore have the keys when the restored value arrives, and can decrypt
 * it. */
static bool has_encryption_keys(struct routing_call_state *x)
{
    struct node *n = x->call->node;
    const struct region_conflict *c = &x->restoring->of;
    struct span key = conflict_get_keyring_store_key(c, &n->turn);
    bool is_ca = span_equal(key, keys_prefix(KEYS_MESH_ROOT));
    if (c->lost.deleted ||
        !(is_ca || store_key_holds_keyring(key) || span_starts(key, SPAN(SECRET_ROOT)) ||
          span_starts(key, SPAN(SECRET_TRANSIT))))
        return true;
    if (!cluster_can_serve_reads(n) ||
        (regions_current_table(n->machine.regions) &&
         kv_count(n->machine.kv, SPAN(KEYRING_NEW), keys_prefix_end(KEYS_KEYRING_NEW))))
        return false;
    struct span value = value_to_restore(&n->machine, x->restoring, &n->turn);
    return is_ca ? mesh_can_decrypt_ca_private_keys(n, value)
                 : secrets_can_decrypt_record(n, key, value);
}

static void restore(struct call *call, const struct region_conflict *c);

static void on_keys_awaited(struct routing_call_state *x)
{
    if (has_encryption_keys(x))
        restore(x->call, &x->restoring->of);
    else
        call_refuse_http(x->call, ERR_REGION_JOINING,
                         "the encryption keys for this value have not arrived; try again. If this "
                         "lasts, check confman seal status, and restore the conflicts of "
                         "confman/seal first. Without any root key, run confman secret rotate");
}

/* Returns the key under which the value that the restore replaces has yet to be kept, or an empty
 * span. Configs and flags have their history, and merged values lose nothing. */
static struct span find_unkept_value(struct call *call, const struct region_conflict *c,
                                     struct span *record)
{
    const struct machine *m = &call->node->machine;
    const struct kv_version *now = kv_get(m->kv, c->key, 0);
    const struct region_table *t = regions_current_table(m->regions);
    const struct region_prefix_rule *rule =
        t ? region_get_prefix_rule(t, region_get_key_placement(m->regions, c->key).rule) : NULL;
    if (!t || !now || (rule && rule->type) ||
        (keys_is_reserved(c->key) && !span_starts(c->key, keys_prefix(KEYS_SECRET))) ||
        (!c->lost.deleted && span_equal(kv_value(now), c->value)))
        return SPAN_NONE;
    struct span key = region_conflict_of_present_value(
        m->region, c->key, loop_wall_ms(call->node->loop), &call->arena, record);
    return kv_get(m->kv, key, 0) ? SPAN_NONE : key;
}

static void on_kept(struct call_request *request, const struct reply *reply)
{
    const struct conflict *c = request->context;
    (void)reply;
    call_detach_request_without_response(request);
    restore(request->call, &c->of);
}

static void run_keep(struct call_request *request)
{
    const struct conflict *c = request->context;
    struct txn t = { .arena = &request->call->arena };
    struct kv_put put = { 0 };
    put.key = find_unkept_value(request->call, &c->of, &put.value);
    if (!put.key.len) {
        on_kept(request, NULL);
        return;
    }
    t.ops[t.n_ops++] = (struct kv_op){ .type = KV_OP_PUT, .put = put };
    struct request r = txn_to_request(&t, true);
    call_commit(request, &r);
}

/* The caller may not write conflicts, so the server keeps the present value in a write of its own.
 * The restore then starts again, and is refused if the key has changed meanwhile. */
static void keep_and_write_loser(struct call *call)
{
    static const struct call_ops ops = { .describe = authorize_discard,
                                         .run = run_keep,
                                         .committed = on_kept };
    struct conflict *c = (struct conflict *)call->work;
    struct span record;
    if (!find_unkept_value(call, &c->of, &record).len) {
        write_loser(call, &c->of);
        return;
    }
    if (c->has_kept) {
        call_refuse_http(call, ERR_PRECONDITION,
                         "the key has changed during the restore; look at it, and try again");
        return;
    }
    c->has_kept = true;
    struct call_request *request = ARENA_NEW(&call->arena, struct call_request);
    *request = (struct call_request){
        .ops = &ops, .context = c, .consistency = CALL_STRICT, .writes = true, .keeps_author = true
    };
    call_submit(call, request);
}

static void write_loser_when_decryptable(struct routing_call_state *x)
{
    if (has_encryption_keys(x))
        keep_and_write_loser(x->call);
    else if (!seal_is_unsealed(x->call->node))
        call_end(x->call, ERR_SEALED);
    else
        routing_wait_until(x, has_encryption_keys, KEYS_WAIT_MS, on_keys_awaited);
}

/* True if the value was replaced or deleted after the timestamp in ?unchanged_since=.
 *
 * The last write may be only the server's re-encryption of a secret. That is no change in itself,
 * but it can hide an earlier change by a user. So a re-encryption counts as a change only if
 * restoring the conflict would undo a version of the secret. */
static bool changed_since(struct call *call, const struct region_conflict *c)
{
    const struct machine *m = &call->node->machine;
    uint64_t since = (uint64_t)call->rest->regions->unchanged_since;
    struct region_key_metadata now = region_get_key_replication_metadata(m->region, c->key);
    if (!since || now.hlc <= since || takes_operations(m->regions, c->key))
        return false;
    struct span author = now.version ? kv_author(m->kv, now.version) : SPAN_NONE;
    bool reencrypted = span_starts(c->key, keys_prefix(KEYS_SECRET)) &&
                       (span_is(author, "server") || span_starts(author, SPAN("server for ")));
    return !reencrypted || secret_restore_objection(call, c);
}

static void restore(struct call *call, const struct region_conflict *c)
{
    const struct machine *m = &call->node->machine;
    struct span writer = remote_writer(call->node, c->key);
    const char *refusal = restore_refusal(call, c);
    const char *objection = call->rest->regions->force ? NULL
                            : is_mount_record(c)       ? mount_restore_objection(call, c)
                                                       : secret_restore_objection(call, c);
    if (c->space != REGION_KEY) {
        call_refuse_http(call, ERR_BAD_REQUEST,
                         "users and roles cannot be restored from a conflict: change them again");
    } else if (region_conflict_is_internal(m->kv, c, &call->arena)) {
        call_refuse_http(call, ERR_PRECONDITION,
                         "this is an internal record of the server, which is never restored: "
                         "discard the conflict");
    } else if (would_replace_cluster_ca(m, c)) {
        call_refuse_http(call, ERR_PRECONDITION,
                         "restoring this write would replace the cluster CA, and lock out members "
                         "and clients: discard the conflict, and use confman ca rotate if needed");
    } else if (secret_was_recreated(m->kv, call->regional->restoring, &call->arena)) {
        call_refuse_http(call, ERR_PRECONDITION,
                         "restoring this removal would erase the recreated secret in a later "
                         "conflict: discard the conflict that you do not want");
    } else if (is_restored_otherwise(call, c)) {
        discard(call, (struct conflict *)call->work);
    } else if (!call->rest->regions->force && region_restore_may_unrevoke(c)) {
        call_refuse_http(call, ERR_PRECONDITION,
                         "restoring this write may bring back a credential, permission or key that "
                         "was revoked or destroyed; review it, and use force to restore it");
    } else if (is_of_replaced_transit_key(m->kv, call->regional->restoring) &&
               conflict_overwrites_keyring(call, c)) {
        call_refuse_http(call, ERR_PRECONDITION,
                         "this transit key has been deleted and created again since the conflict; "
                         "discard the conflict");
    } else if (writer.len) {
        session_record_access_to_key_range(routing_get_call_state(call), c->key, SPAN_NONE);
        forward_call_to_region(routing_get_call_state(call), writer, FORWARD_MS,
                               on_restored_at_home);
    } else if (conflict_overwrites_keyring(call, c)) {
        if (conflict_require_only_keys_lost(call, c))
            discard(call, (struct conflict *)call->work);
    } else if (refusal) {
        call_refuse_http(call, ERR_PRECONDITION, refusal);
    } else if (!call->rest->regions->force && !winner_is_current(m, c)) {
        refuse_superseded(call);
    } else if (changed_since(call, c)) {
        call_refuse_http(call, ERR_PRECONDITION,
                         "the key has changed; look at its newer value, and then restore this "
                         "conflict by its ID");
    } else if (objection) {
        call_refuse_http(call, ERR_PRECONDITION, objection);
    } else {
        write_loser_when_decryptable(call->regional);
    }
}

void region_conflicts_handle_rest(struct call *call)
{
    const struct region_rest_request *request = call->rest->regions;
    struct conflict *c = ARENA_NEW(&call->arena, struct conflict);
    struct json_response a;
    if (request->verb == REGIONS_CONFLICTS) {
        list(call);
        return;
    }
    c->name = name_of(call, request->name);
    const struct kv_version *v = kv_get(call->node->machine.kv, c->name, 0);
    struct span sent = call->regional ? call->regional->conflict : SPAN_NONE;
    struct span bytes = v ? arena_copy(&call->arena, kv_value(v)) : sent;
    if (!bytes.len && request->scope != CONFLICTS_HERE) {
        if (call->waiter.dry_run && call->node->machine.regions)
            call_answer_dry_run(call, "whether another region has the conflict; this one has not",
                                NULL);
        else
            conflicts_fan_out(call, SPAN_NONE);
        return;
    }
    if (!bytes.len || region_conflict_decode(bytes, &call->arena, &c->of) != ERR_OK) {
        call_refuse_http(call, ERR_NOT_FOUND, "this region has no conflict with that id");
        return;
    }
    enum err e = authorize(call, &c->of, request->verb != REGIONS_CONFLICT);
    call_push_work_item(call, &c->work, &restoring);
    if (e != ERR_OK) {
        call_end(call, e);
    } else if (call->waiter.dry_run) {
        call_answer_dry_run(call, "the present value of the key, and the other regions", NULL);
    } else if (request->verb == REGIONS_RESTORE) {
        /* Remove the "region" query parameter, in case the restore is forwarded to the home region.
         * That region only has to write the value, and an older release may not know the
         * parameter. */
        query_remove_params_by_name(&call->http.query, SPAN("region"), &call->arena);
        routing_get_call_state(call)->conflict = bytes;
        call->regional->restoring = c;
        restore(call, &c->of);
    } else if (request->verb == REGIONS_DISCARD) {
        discard(call, c);
    } else {
        write_conflict(call, json_response_begin(call, &a), c);
        respond(call, &a);
    }
}
