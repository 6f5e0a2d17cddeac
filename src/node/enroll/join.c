/* Admits new members in two steps. First, a join request exchanges a join token for a certificate
 * and the seal key. It also stores a pending join, a record that allows the machine's peer address
 * to join. Second, the machine's server starts and contacts a member, which then adds it to the
 * cluster. A machine that is never started therefore never affects the quorum. */
#include <stdio.h>
#include "io/cipher/cipher.h"
#include "node/enroll/enroll_int.h"
#include "node/secrets/check.h"
#include "node/settings/settings.h"

bool enroll_decode_unexpired_pending_join(const struct node *n, const struct kv_version *v,
                                          struct enroll_pending_join *out)
{
    return v && enroll_decode_pending_join(kv_value(v), out) && enroll_now_s(n) < out->until_s &&
           out->cluster == n->header.cluster_id;
}

struct span enroll_get_pending_join_peer_address(const struct kv_version *pending_join)
{
    return span_from(kv_key(pending_join), keys_prefix(KEYS_CLUSTER_JOIN).len);
}

static bool is_running(const struct node *n, uint64_t id)
{
    return id == n->header.member_id || replica_is_member_responsive(n, id);
}

/* True if the member has this peer address. A member that was added through etcd's API has
 * "https://" in front of its address, so that prefix is ignored. */
static bool has_address(const struct member *m, struct span peer)
{
    struct span url = m->info.peer_url;
    return span_equal(span_starts(url, SPAN("https://")) ? span_from(url, 8) : url, peer);
}

/* ---- the join request ---- */

static enum err find_replaced(struct enroll_call *c, uint64_t *out)
{
    const struct cluster *cluster = replica_members(c->node);
    struct span wanted = c->args->replace;
    uint64_t id = 0;
    size_t matches = 0;
    if (!wanted.len)
        return ERR_OK;
    bool is_id = hex_parse_u64(wanted, &id) && cluster_find_member(c->node, id);
    for (const struct member *m = cluster->members; m < cluster->members + cluster->n; m++) {
        if (is_id ? m->id == id : span_equal(m->info.name, wanted)) {
            *out = m->id;
            matches++;
        }
    }
    if (matches != 1)
        return enroll_refuse(c, ERR_JOIN_CONFLICT,
                             "%s member is named %.*s; give a name or an ID from confman member "
                             "list",
                             matches ? "more than one" : "no", SPAN_ARG(wanted));
    if (is_running(c->node, *out))
        return enroll_refuse(c, ERR_JOIN_CONFLICT,
                             "member %.*s is running; stop it before you replace it",
                             SPAN_ARG(wanted));
    return ERR_OK;
}

/* Refuses the join if the running voters would no longer be a majority once another voter is added.
 * A member that is still joining counts as running, because machines may join in parallel.
 *
 * The leader makes the same check when the new server starts. It is made here too, so that a
 * refusal does not use up the join token. */
static enum err check_quorum(struct enroll_call *c, uint64_t replaced)
{
    const struct cluster *cluster = replica_members(c->node);
    const struct member *down = NULL;
    size_t voters = 1, up = 0; /* the new member is a voter that is not up yet */
    for (const struct member *m = cluster->members; m < cluster->members + cluster->n; m++) {
        if (!m->votes || m->id == replaced)
            continue;
        voters++;
        if (m->id == c->node->header.member_id || !(m->votes & RAFT_VOTER) ||
            peers_connected(c->node, m->id))
            up++;
        else
            down = m;
    }
    if (!down || up > voters / 2)
        return ERR_OK;
    return enroll_refuse(c, ERR_UNHEALTHY,
                         "member %.*s is down, so another voter would endanger the quorum; start "
                         "it, or if it is gone for good, add --replace %llx",
                         SPAN_ARG(down->info.name), (unsigned long long)down->id);
}

static enum err check_members(struct enroll_call *c, struct span peer, uint64_t replaced)
{
    const struct cluster *cluster = replica_members(c->node);
    bool reachable = false;
    for (const struct member *m = cluster->members; m < cluster->members + cluster->n; m++) {
        bool same_address = has_address(m, peer);
        reachable = reachable || (m->id != replaced && m->info.peer_url.len);
        if (m->id != replaced && (same_address || span_equal(m->info.name, c->args->name)))
            return enroll_refuse(c, ERR_JOIN_CONFLICT,
                                 "member %.*s at %.*s already has this %s; choose another, or if "
                                 "that member is gone for good, add --replace %llx",
                                 SPAN_ARG(m->info.name), SPAN_ARG(m->info.peer_url),
                                 same_address ? "address" : "name", (unsigned long long)m->id);
    }
    if (!reachable || !c->node->params.listen_peers[0])
        return enroll_refuse(c, ERR_JOIN_CONFLICT,
                             "the cluster has no peer address that a new member could reach; "
                             "restart its member with --advertise-peer HOST:PORT");
    if (cluster->n == RAFT_MEMBERS_MAX && !replaced)
        return enroll_refuse(c, ERR_JOIN_CONFLICT, "the cluster has %d members, which is the limit",
                             RAFT_MEMBERS_MAX);
    return check_quorum(c, replaced);
}

static enum err check_region(struct enroll_call *c, struct span region, struct span peer)
{
    const struct cluster *cluster = replica_members(c->node);
    if (c->args->replace.len)
        return enroll_refuse(c, ERR_JOIN_CONFLICT,
                             "the token starts the region %.*s, so it cannot replace a member",
                             SPAN_ARG(region));
    for (const struct member *m = cluster->members; m < cluster->members + cluster->n; m++)
        if (has_address(m, peer))
            return enroll_refuse(c, ERR_JOIN_CONFLICT,
                                 "member %.*s already has the address %.*s; choose another",
                                 SPAN_ARG(m->info.name), SPAN_ARG(peer));
    return enroll_check_region_can_be_added(c, region, peer);
}

/* Refuses a join if another machine has a pending join under the same member or region name. A
 * pending join at the same address is not a conflict, because the new join replaces it.
 *
 * Sets *repeated if this machine has already used the same join token, at any address. */
static enum err check_pending_joins(struct enroll_call *c, const struct enroll_pending_join *own,
                                    struct span key, struct txn *t, bool *repeated)
{
    struct kv_range_result found = enroll_list_kv_entries_with_prefix(c->node, KEYS_CLUSTER_JOIN);
    struct enroll_pending_join a;
    for (size_t i = 0; i < found.n; i++) {
        if (!enroll_decode_unexpired_pending_join(c->node, found.items[i], &a))
            continue;
        bool same_address = span_equal(kv_key(found.items[i]), key);
        bool same_machine = span_equal(a.request_hash, own->request_hash);
        *repeated = *repeated || (same_machine && span_equal(a.token_id, own->token_id));
        if (same_machine && !same_address && t->n_ops < TXN_MAX - 2)
            txn_delete(t, kv_key(found.items[i]), SPAN_NONE);
        if (same_machine || same_address || !span_equal(a.region, own->region))
            continue;
        if (a.region.len)
            return enroll_refuse(c, ERR_JOIN_CONFLICT,
                                 "another machine has joined as the region %.*s and has not "
                                 "started; start it, or run confman join-token revoke %.*s",
                                 SPAN_ARG(a.region), SPAN_ARG(a.token_id));
        if (span_equal(a.name, own->name))
            return enroll_refuse(c, ERR_JOIN_CONFLICT,
                                 "another machine has joined as %.*s and has not started; choose "
                                 "another name, or run confman join-token revoke %.*s",
                                 SPAN_ARG(a.name), SPAN_ARG(a.token_id));
    }
    return ERR_OK;
}

static void write_setting(void *context, const char *name, const char *value)
{
    jsonw_put_string(context, name, value);
}

/* Settings can hold credentials, so they need the same consent as the seal key. Paths below the
 * member's directory, which holds managed-tls-dir, are moved to the new member's. */
static void write_settings(struct enroll_call *c, struct param_sharing with)
{
    const struct params *p = &c->node->params;
    const char *slash = strrchr(p->managed_tls_dir, '/');
    if (!p->managed_tls_dir[0])
        return;
    if (slash)
        jsonw_put_text(&c->w, "settings_dir",
                       span_of(p->managed_tls_dir, (size_t)(slash - p->managed_tls_dir)));
    jsonw_put_object(&c->w, "settings");
    /* A member of this cluster gets the stored values from the store, and loses them when they are
     * unset. Another region does not, so it starts with them in its file. */
    param_list_shared(with.other_region ? p : settings_copy_local(c->node, &c->node->turn), with,
                      write_setting, &c->w);
    jsonw_object_end(&c->w);
}

static enum err write_seal_and_settings(struct enroll_call *c, bool other_region)
{
    static const char *const obstacles[] = {
        [SEAL_SOURCE_EXTERNAL] = "the cluster's seal is a transit server or a KMS, whose settings "
                                 "a member without --managed-tls-dir does not send; give them to "
                                 "confman join with --set seal-...=VALUE",
        [SEAL_SOURCE_REPLACED_FILE] = "the cluster's seal key is being replaced; complete that "
                                      "with confman secret rotate, and try again",
    };
    uint8_t *key = arena_alloc(&c->arena, CIPHER_KEY);
    char *digits = arena_zero(&c->arena, 2 * CIPHER_KEY + 1);
    enum seal_source source = seal_export_key_for_join(c->node, key);
    bool copies_seal =
        !c->args->own_seal && source == SEAL_SOURCE_EXTERNAL && c->node->params.managed_tls_dir[0];
    write_settings(c, (struct param_sharing){ other_region, copies_seal });
    if (c->args->own_seal || copies_seal) {
        jsonw_put_text(&c->w, "seal", seal_encode_for_join(c->node));
        return ERR_OK;
    }
    if (source == SEAL_SOURCE_SHARES)
        return ERR_OK;
    if (source != SEAL_SOURCE_FILE)
        return enroll_refuse(c, ERR_JOIN_CONFLICT, "%s", obstacles[source]);
    /* Send the seal key only if the operator has opted in by starting this member with
     * --managed-tls-dir. Otherwise an administrator with only API access could create a CA and a
     * join token, and use them to obtain the seal key. */
    if (!c->node->params.managed_tls_dir[0])
        return enroll_refuse(c, ERR_JOIN_CONFLICT,
                             "a member without --managed-tls-dir does not send its seal key; copy "
                             "the key, and give confman join --set seal-key-file=FILE");
    hex_encode(span_of(key, CIPHER_KEY), digits);
    jsonw_put_string(&c->w, "seal_key", digits);
    return ERR_OK;
}

static void write_members(struct enroll_call *c, uint64_t replaced)
{
    const struct cluster *cluster = replica_members(c->node);
    if (node_is_copy(c->node))
        jsonw_put_bool(&c->w, "copy", true);
    jsonw_put_string(
        &c->w, "cluster",
        arena_format(&c->arena, "%016llx", (unsigned long long)c->node->header.cluster_id));
    jsonw_put_array(&c->w, "members");
    for (const struct member *m = cluster->members; m < cluster->members + cluster->n; m++) {
        if (m->id == replaced)
            continue;
        jsonw_object(&c->w);
        jsonw_put_text(&c->w, "peer", m->info.peer_url);
        jsonw_put_text(&c->w, "client", m->info.client_url);
        jsonw_object_end(&c->w);
    }
    jsonw_array_end(&c->w);
}

/* Adds the fields of a join response that only a new region needs. A new member receives the seal's
 * settings with the cluster's store, but a new region starts with a store of its own. */
static void write_region(struct enroll_call *c, struct span name)
{
    struct span config;
    const char *unused;
    jsonw_put_text(&c->w, "region", name);
    if (seal_export_settings(c->node, &config, &unused) == ERR_OK)
        jsonw_put_text(&c->w, "seal_config", config);
}

static enum err write_response(struct enroll_call *c, const struct enroll_pending_join *a)
{
    const char *hosts = arena_format(&c->arena, "%.*s", SPAN_ARG(c->args->host));
    struct enroll_ca ca;
    struct span certificate;
    enum err e = enroll_read_ca(c->node, &ca);
    if (e == ERR_OK)
        e = enroll_issue_member_cert(c->node, &ca, c->args->csr, hosts, &c->arena, &certificate);
    if (e == ERR_BAD_REQUEST)
        return enroll_refuse(c, e, "csr must be a signing request for a P-256 key, and host valid");
    if (e == ERR_OK)
        e = enroll_check_ca_permits_host(c, &ca, hosts);
    if (e != ERR_OK)
        return e;
    jsonw_put_text(&c->w, "certificate", ARENA_JOIN(&c->arena, certificate, enroll_ca_chain(&ca)));
    struct span peer_cas =
        enroll_read_file_at_path(c->node->params.peer_trusted_ca_file, &c->arena);
    if (peer_cas.len)
        jsonw_put_text(&c->w, "peer_trusted", x509_extract_certs(peer_cas, &c->arena));
    jsonw_put_text(&c->w, "trusted", enroll_build_trusted_ca_bundle(&ca, &c->arena));
    if (a->region.len)
        write_region(c, a->region);
    else
        write_members(c, a->replaces);
    return write_seal_and_settings(c, a->region.len != 0);
}

enum err enroll_handle_join(struct enroll_call *c)
{
    struct node *n = c->node;
    const struct enroll_request *r = c->args;
    struct txn t = { .arena = &n->turn };
    struct enroll_stored_token token;
    struct buf b;
    uint8_t hash[CIPHER_HASH];
    bool repeated = false, v6 = memchr(r->host.data, ':', r->host.len) != NULL;
    if (!c->request.call->from || !c->request.call->from->tls)
        return enroll_refuse(c, ERR_BAD_REQUEST, "a machine can join only over TLS");
    enum err e = enroll_verify_join_token(c, &token);
    if (e != ERR_OK)
        return e;
    cipher_hash(r->csr, hash);
    struct span peer = arena_format_span(&n->turn, v6 ? "[%.*s]:%d" : "%.*s:%d", SPAN_ARG(r->host),
                                         (int)r->peer_port);
    struct span key = enroll_build_store_key(n, KEYS_CLUSTER_JOIN, peer);
    struct span token_key = enroll_build_store_key(n, KEYS_CLUSTER_TOKEN, c->token_id);
    struct enroll_pending_join pending_join = { r->name,
                                                c->token_id,
                                                span_of(hash, sizeof(hash)),
                                                0,
                                                enroll_now_s(n) + ENROLL_PENDING_JOIN_TTL_S,
                                                n->header.cluster_id,
                                                token.region,
                                                token.founder };
    e = check_pending_joins(c, &pending_join, key, &t, &repeated);
    if (!repeated && token.used >= token.uses)
        return enroll_refuse(c, ERR_JOIN_TOKEN,
                             "the join token has already been used; get a new one with confman "
                             "join-token create");
    /* Refuse the join while a region is being added at the same address. Join records are keyed by
     * address, so this join would overwrite the region's record. The leader needs that record if it
     * has to cancel adding the region. */
    if (e == ERR_OK && enroll_is_region_add_pending(n, peer))
        return enroll_refuse(c, ERR_JOIN_CONFLICT,
                             "a region is being added at %.*s; choose another address, or run "
                             "confman region withdraw",
                             SPAN_ARG(peer));
    if (e == ERR_OK && !token.region.len)
        e = find_replaced(c, &pending_join.replaces);
    if (e == ERR_OK)
        e = token.region.len ? check_region(c, token.region, peer)
                             : check_members(c, peer, pending_join.replaces);
    if (e == ERR_OK)
        e = write_response(c, &pending_join);
    if (e != ERR_OK)
        return e;
    token.used += !repeated;
    txn_require_unchanged(&t, n->machine.kv, keys_prefix(KEYS_CLUSTER_CA));
    txn_require_unchanged(&t, n->machine.kv, token_key);
    txn_require_no_put_in_prefix(&t, n->machine.kv, keys_prefix(KEYS_CLUSTER_JOIN));
    buf_open(&b, &n->alloc);
    enroll_encode_stored_join_token(&token, &b);
    txn_put(&t, token_key, &b);
    buf_open(&b, &n->alloc);
    enroll_encode_pending_join(&pending_join, &b);
    txn_put(&t, key, &b);
    return enroll_commit_and_respond(c, &t);
}

/* ---- the first start of an admitted machine ---- */

/* Deletes the record that allowed this address to join, so that the member cannot use it to rejoin
 * after being removed. If this write is lost, the record is deleted when the member first reports
 * its certificate. */
static void delete_pending_join(struct node *n, const char *peer_url)
{
    struct txn t = { .arena = &n->turn };
    struct span key = enroll_build_store_key(n, KEYS_CLUSTER_JOIN, span_text(peer_url));
    txn_require_unchanged(&t, n->machine.kv, key);
    txn_delete(&t, key, SPAN_NONE);
    if (replica_propose_txn(n, &t) == ERR_OK)
        node_schedule_immediate_loop_iteration(n);
}

static void on_membership_changed(void *context, const struct reconfigured *r)
{
    struct node *n = context;
    struct enroll *s = n->state.enroll;
    s->change = NULL;
    if (r->err == ERR_OK && r->type == REQUEST_MEMBER_ADD)
        delete_pending_join(n, s->change_peer);
    if (r->err == ERR_OK)
        slog(SLOG_INFO,
             r->type == REQUEST_MEMBER_ADD ? "added a member that joined with a token"
                                           : "removed a member that is being replaced",
             "member=%llx new_peer=%s", (unsigned long long)r->member, slog_quote(s->change_peer));
}

/* Runs on the leader. Returns the reason why the membership change `r` cannot be made now, or NULL
 * if it can. */
static const char *leader_refusal(struct node *n, const struct request *r)
{
    if (r->type == REQUEST_MEMBER_REMOVE &&
        (is_running(n, r->member.id) || replica_is_follower_recently_active(n, r->member.id)))
        return "the member that this one is to replace has just answered the leader; stop it if "
               "it is running";
    enum err e = reconfigure_validate(n, r);
    if (e == ERR_OK)
        return NULL;
    const char *why = reconfigure_explain_refusal(n, r, e, &n->turn);
    return arena_format(&n->turn, "this member keeps asking, but cannot be added yet: %.400s",
                        why ? why : err_text(e));
}

static const char *refer_to_leader(struct node *n)
{
    const struct member *leader = cluster_find_member(n, replica_leader_id(n));
    if (!leader)
        return "the cluster has no leader; start a majority of its members";
    return arena_format(&n->turn,
                        "the leader decides when this member is added; if it does not answer, "
                        "check that %.*s is reachable and is in the setting join",
                        SPAN_ARG(leader->info.peer_url));
}

/* Starts the next membership change that a joining machine needs: removing the member that it
 * replaces, or adding the machine. The machine repeats its request until it is a member. Several
 * members may try to add it at once; the leader accepts only the first attempt.
 *
 * Only the leader starts the removal. A follower cannot tell whether the old member is down or just
 * unreachable from that follower. */
const char *enroll_start_membership_change_for_join(struct node *n, struct span peer_url)
{
    struct enroll *s = n->state.enroll;
    const struct cluster *cluster = replica_members(n);
    struct request r = { .author = SPAN("join"), .auth_revision = REQUEST_BY_NODE };
    struct enroll_pending_join a;
    if (n->state.stopping || transfer_is_loading_snapshot(n))
        return NULL;
    const struct kv_version *stored =
        kv_get(n->machine.kv, enroll_build_store_key(n, KEYS_CLUSTER_JOIN, peer_url), 0);
    if (!enroll_decode_unexpired_pending_join(n, stored, &a) || a.region.len)
        return NULL;
    for (const struct member *m = cluster->members; m < cluster->members + cluster->n; m++)
        if (m->id != a.replaces && has_address(m, peer_url))
            return NULL;
    bool removes = a.replaces && cluster_find_member(n, a.replaces);
    bool leads = replica_is_caught_up_leader(n);
    r.type = removes ? REQUEST_MEMBER_REMOVE : REQUEST_MEMBER_ADD;
    r.member.id = removes ? a.replaces : 0;
    r.member.name = a.name;
    r.member.peer_url = removes ? SPAN_NONE : peer_url;
    const char *refusal = leads ? leader_refusal(n, &r) : NULL;
    if (refusal)
        return refusal;
    if (!s->change && (leads || !removes)) {
        snprintf(s->change_peer, sizeof(s->change_peer), "%.*s", SPAN_ARG(peer_url));
        s->change = reconfigure_start_member_change(n, &r, on_membership_changed, n);
        /* Make the change depend on the stored join record, because the join can still be
         * revoked. */
        reconfigure_add_precondition(s->change, stored);
        node_schedule_immediate_loop_iteration(n);
    }
    return leads ? "the cluster is adding this member; it starts in a moment" : refer_to_leader(n);
}
