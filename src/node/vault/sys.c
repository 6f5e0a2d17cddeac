/* Handlers for sys/: the seal, cluster status and tools.
 *
 * The status routes describe confman's own seal and members, so they report no standby members,
 * build date, count of encryptions or root token. Routes about Vault's process, such as
 * sys/host-info, do not exist. --audit-log is not an audit device: the list of devices is empty,
 * and disabling one has no effect. */
#include "base/number.h"
#include "base/version.h"
#include "io/tcp/tcp.h"
#include "node/replication/replication.h"
#include "node/vault/vault_int.h"

/* The version reported to Vault clients. It starts with a Vault version number, because some
 * clients choose their requests by that number. Below 1.14, Terraform's provider does not read a
 * connection's password_authentication, and so plans a change for ever. */
#define VERSION "1.14.0+confman." CONFMAN_VERSION

enum { RANDOM_BYTES_MAX = 128 << 10 };

/* Starts a status response. `constants` lists the response's fields that always have their default
 * value. See vault_copy_record_fields_with_defaults for the syntax of the list. */
static json_t *respond_server_status(struct vault_work *w, const struct secret_answer *s,
                                     const char *constants)
{
    json_t *out = vault_copy_record_fields_with_defaults(constants, NULL);
    json_object_set_new(out, "initialized", json_boolean(s->initialized));
    json_object_set_new(out, "sealed", json_boolean(s->sealed));
    vault_set_string(out, "version", VERSION);
    if (!s->sealed) {
        vault_set_string(out, "cluster_name", "confman");
        vault_set_string(out, "cluster_id",
                         VAULT_TEXT(w, "%llx", (unsigned long long)w->node->header.cluster_id));
    }
    w->out.bare = vault_respond_data(w, out);
    return out;
}

/* Sets the HTTP status of sys/health, which the client can override with the named query
 * parameter. */
static bool set_health_status(struct vault_work *w, const char *parameter, int status)
{
    int64_t chosen = jsonr_get_integer(w->in, parameter);
    w->out.status = chosen ? (int)chosen : status;
    return true;
}

/* Handles sys/health. Every member serves all requests, so a healthy member never reports itself as
 * a standby in Vault's sense. But a member that is not ready, or whose cluster is not an active
 * region, responds like a Vault standby that cannot reach the active node. */
bool vault_handle_health_request(struct vault_work *w)
{
    struct secret_answer s;
    const char *name;
    json_t *code;
    w->call->refusal_counted = true;
    json_object_foreach(w->in, name, code)
    {
        if (json_integer_value(code) < 200 || json_integer_value(code) > 599)
            return VAULT_BAD(w, "%s must be a status from 200 to 599", name);
    }
    seal_get_status(w->node, &s);
    json_t *out =
        respond_server_status(w, &s,
                              "standby:b performance_standby:b enterprise:b clock_skew_ms:i "
                              "replication_performance_mode:s=disabled echo_duration_ms:i "
                              "replication_dr_mode:s=disabled replication_primary_canary_age_ms:i");
    vault_set_number(out, "server_time_utc", vault_now_ms(w) / 1000);
    if (!s.initialized)
        return set_health_status(w, "uninitcode", 501);
    if (s.sealed)
        return set_health_status(w, "sealedcode", 503);
    if (status_is_ready_or_electing(w->node) && !region_explain_unusable_keys(w->node))
        return set_health_status(w, "activecode", 200);
    json_object_set_new(out, "standby", json_true());
    json_object_set_new(out, "ha_connection_healthy", json_false());
    return set_health_status(w, "haunhealthycode", 474);
}

bool vault_handle_seal_status_request(struct vault_work *w)
{
    struct secret_answer s;
    seal_get_status(w->node, &s);
    w->out.bare = true;
    if (w->route->op == VAULT_INIT_STATUS)
        return vault_respond_data(w, json_pack("{sb}", "initialized", s.initialized));
    json_t *out = respond_server_status(
        w, &s, "nonce:s build_date:s migration:b recovery_seal:b storage_type:s=confman");
    vault_set_string(out, "type", s.seal_type);
    vault_set_number(out, "t", s.threshold);
    vault_set_number(out, "n", s.shares);
    vault_set_number(out, "progress", s.progress);
    return true;
}

bool vault_handle_seal_request(struct vault_work *w)
{
    struct secret_ask *a = ARENA_NEW(w->arena, struct secret_ask);
    enum vault_op op = w->route->op;
    a->verb = op == VAULT_INIT     ? SECRET_INIT
              : op == VAULT_UNSEAL ? SECRET_UNSEAL
              : op == VAULT_SEAL   ? SECRET_SEAL_UP
                                   : SECRET_ROTATE_ROOT;
    a->name_space = SPAN(SECRET_NAMESPACE);
    a->shares = jsonr_get_integer(w->in, "secret_shares");
    a->threshold = jsonr_get_integer(w->in, "secret_threshold");
    a->data = arena_copy(w->arena, span_text(jsonr_get_string(w->in, "key")));
    a->reset = jsonr_get_bool(w->in, "reset");
    a->by_root = op == VAULT_UNSEAL && vault_sender_is_root(w);
    if (op == VAULT_INIT && (a->shares > SECRET_SHARES_MAX || !secret_shares_good(a)))
        return VAULT_BAD(w, "secret_threshold must be from 2 to secret_shares, which can be at "
                            "most 64, unless both are 1");
    return (op != VAULT_ROTATE || vault_ensure_root_key(w)) && vault_dispatch_to_secret_store(w, a);
}

/* Responds to a seal operation. Unlike in Vault, initialization returns no root token: in confman,
 * root is a user and gets a token by logging in. */
bool vault_respond_to_seal_operation(struct vault_work *w, const struct secret_answer *a)
{
    w->request.wrap_ttl_s = 0;
    if (a->ask->verb == SECRET_UNSEAL)
        return vault_handle_seal_status_request(w);
    if (a->ask->verb != SECRET_INIT)
        return true;
    json_t *hex = json_array(), *base64 = json_array();
    for (size_t i = 0; i < a->n_names; i++) {
        json_array_append_new(hex, vault_json_string_from_span(a->names[i]));
        json_array_append_new(
            base64, json_string(vault_encode_base64(w, vault_decode_hex(w, a->names[i]), false)));
    }
    w->out.bare = true;
    return vault_respond_data(
        w, json_pack("{sososs}", "keys", hex, "keys_base64", base64, "root_token", ""));
}

bool vault_handle_key_status_request(struct vault_work *w)
{
    struct secret_keys roots;
    if (!vault_ensure_root_key(w) ||
        !vault_check_err(w, seal_read_ring(w->node, SPAN(SECRET_SEAL), &roots)))
        return false;
    const struct secret_key *newest = &roots.items[roots.n - 1];
    w->out.repeated = true;
    return vault_respond_data(w,
                              json_pack("{sIss}", "term", (json_int_t)newest->number,
                                        "install_time", vault_format_time(w, newest->created_ms)));
}

/* Members publish only their REST address, so this assumes that they all serve Vault's API on the
 * same port. On one host they cannot, and the address is then this member's, which serves too. */
static json_t *api_address(struct vault_work *w, struct span client_urls)
{
    struct span own = span_text(w->node->params.vault_listen);
    struct span listen = span_cut(&own, ',');
    struct tcp_address member, vault;
    bool tls = false;
    if (tcp_parse(arena_text(w->arena, span_cut(&client_urls, ',')), &member, &tls) != ERR_OK ||
        tcp_parse(arena_text(w->arena, listen), &vault, NULL) != ERR_OK || !member.port[0] ||
        !vault.port[0])
        return json_string("");
    tls = span_starts(listen, SPAN("https://")) || (tls && !span_starts(listen, SPAN("http://")));
    return json_sprintf(strchr(member.host, ':') ? "%s://[%s]:%s" : "%s://%s:%s",
                        tls ? "https" : "http", member.host, vault.port);
}

bool vault_handle_leader_request(struct vault_work *w)
{
    const struct member *leader = cluster_find_member(w->node, replica_leader_id(w->node));
    w->out.bare = true;
    return vault_respond_data(
        w, json_pack("{sbsbsosssb}", "ha_enabled", 1, "is_self", replica_is_leader(w->node),
                     "leader_address", api_address(w, leader ? leader->info.client_url : SPAN("")),
                     "leader_cluster_address", "", "performance_standby", 0));
}

bool vault_handle_ha_status_request(struct vault_work *w)
{
    const struct cluster *cluster = replica_members(w->node);
    json_t *nodes = json_array();
    for (size_t i = 0; i < cluster->n; i++) {
        const struct peer_info *m = &cluster->members[i].info;
        json_array_append_new(
            nodes,
            json_pack("{sosososbsnss}", "hostname", vault_json_string_from_span(m->name),
                      "api_address", api_address(w, m->client_url), "cluster_address",
                      vault_json_string_from_span(m->peer_url), "active_node",
                      cluster->members[i].id == replica_leader_id(w->node), "last_echo", "version",
                      cluster->members[i].id == w->node->header.member_id ? VERSION : ""));
    }
    w->out.repeated = true;
    return vault_respond_data(w, json_pack("{so}", "nodes", nodes));
}

/* Handles Vault features that confman does not have. Lists are empty, and a write returns an error
 * that names the alternative. */
bool vault_handle_unsupported_request(struct vault_work *w)
{
    enum vault_op op = w->route->op;
    if (op == VAULT_REPLICATION) {
        w->out.mount_type = "";
        return vault_respond_data(w, json_pack("{ss}", "mode", "disabled"));
    }
    if (op == VAULT_TRANSIT_CACHE)
        return vault_respond_data(w, json_pack("{si}", "size", 0));
    if (op == VAULT_AUDIT_HASH)
        return VAULT_BAD(w, "unknown audit backend \"%s/\"", w->names.name);
    if (op == VAULT_REKEY)
        return VAULT_BAD(w,
                         "%s is not offered here: `confman seal` makes new shares, and the user "
                         "root logs in at auth/userpass",
                         w->names.word);
    if (w->request.method == VAULT_POST)
        return VAULT_BAD(w,
                         "audit devices are not offered here: start the server with --audit-log");
    return w->request.method == VAULT_DEL || vault_respond_data(w, json_object());
}

bool vault_handle_tidy_request(struct vault_work *w)
{
    w->out.status = 202;
    vault_warn(
        w, "There is nothing to start: expired tokens and secret IDs are removed all the time.");
    return true;
}

/* ---- tools ---- */

bool vault_handle_random_request(struct vault_work *w)
{
    bool source = !strcmp(w->names.name, "platform") || !strcmp(w->names.name, "all");
    const char *given = source ? w->names.more : w->names.name;
    int64_t n = vault_has_field(w->in, "bytes") ? jsonr_get_integer(w->in, "bytes") : 32;
    if ((given[0] && !number_read(span_text(given), &n)) || n < 1 || n > RANDOM_BYTES_MAX)
        return VAULT_BAD(w, "\"bytes\" must be a number from 1 to %d", RANDOM_BYTES_MAX);
    struct span bytes = vault_random_bytes(w, (size_t)n);
    return vault_respond_data(w, json_pack("{ss}", "random_bytes",
                                           vault_field_equals(w->in, "format", "hex")
                                               ? vault_encode_hex(w, bytes)
                                               : vault_encode_base64(w, bytes, false)));
}

bool vault_handle_hash_request(struct vault_work *w)
{
    const char *name = w->names.name[0] ? w->names.name : jsonr_get_string(w->in, "algorithm");
    const char *digest = crypto_get_openssl_digest_name(name[0] ? name : "sha2-256");
    struct span input;
    struct buf b;
    const char *why = vault_decode_base64(w, jsonr_get_string(w->in, "input"), &input);
    if (!digest)
        return VAULT_BAD(w, "unsupported algorithm %.100s", name);
    if (why || !vault_has_field(w->in, "input"))
        return VAULT_BAD(w, "unable to decode input as base64: %s", why ? why : "input missing");
    buf_open(&b, w->arena->alloc);
    crypto_digest(digest, input, &b);
    struct span sum = vault_move_buf_to_arena(w->arena, &b);
    return vault_respond_data(w, json_pack("{ss}", "sum",
                                           vault_field_equals(w->in, "format", "base64")
                                               ? vault_encode_base64(w, sum, false)
                                               : vault_encode_hex(w, sum)));
}
