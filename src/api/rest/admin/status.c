/* REST API for the node's status, the cluster's members and snapshots. */
#include "api/rest/rest_int.h"
#include "base/text.h"

enum err rest_parse_status_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    struct query q;
    enum err e = rest_parse_query(http, arena, c, &q, detail);
    c->request.type = REQUEST_STATUS;
    return e;
}

enum err rest_parse_snapshot_request(const struct http_request *http, struct arena *arena,
                                     struct rest_call *c, const char **detail)
{
    struct query q;
    enum err e = rest_parse_query(http, arena, c, &q, detail);
    c->request.type = REQUEST_SNAPSHOT;
    return e;
}

enum err rest_parse_upload_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    (void)arena, (void)c;
    *detail = "this route has no parameters and no body";
    return http->query.len || http->body.len ? ERR_BAD_REQUEST : ERR_OK;
}

enum err rest_parse_cluster_request(const struct http_request *http, struct arena *arena,
                                    struct rest_call *c, const char **detail)
{
    struct query q;
    enum err e = rest_parse_query(http, arena, c, &q, detail);
    c->request.type = REQUEST_MEMBERS;
    c->request.serializable = true; /* answer from this member's local state */
    return e;
}

enum err rest_parse_doctor_request(const struct http_request *http, struct arena *arena,
                                   struct rest_call *c, const char **detail)
{
    (void)arena, (void)c;
    *detail = "this route has no parameters";
    return http->query.len ? ERR_BAD_REQUEST : ERR_OK;
}

enum err rest_parse_cluster_change_request(const struct http_request *http, struct arena *arena,
                                           struct rest_call *c, const char **detail)
{
    struct query q;
    enum err e = rest_parse_query(http, arena, c, &q, detail);
    c->request.type = REQUEST_MEMBER_CANCEL;
    /* This route does not support ?dry_run. For other writes the validation step (rest_check)
     * rejects an unsupported dry run, but this request skips that step. */
    if (e == ERR_OK && c->dry_run)
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "this route has no dry_run; use confman member cancel --dry-run");
    return e;
}

/* ---- responses ---- */

void rest_build_status_response(const struct rest_call *call, const struct kv *kv,
                                const struct reply *reply, struct arena *arena,
                                struct http_answer *out)
{
    (void)call, (void)kv;
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_string(w, "etcd_version", reply->status.version);
    jsonw_put_number(w, "revision", reply->revision);
    jsonw_put_number(w, "term", (int64_t)reply->status.term);
    jsonw_put_number(w, "log_index", (int64_t)reply->status.index);
    jsonw_put_number(w, "applied_index", (int64_t)reply->status.applied_index);
    jsonw_put_number(w, "store_bytes", reply->status.size_bytes);
    jsonw_put_number(w, "live_bytes", reply->status.live_bytes);
    jsonw_put_bool(w, "has_leader", reply->status.leader != 0);
    jsonw_put_bool(w, "nospace", reply->status.nospace);
    http_finish_json_response(w, 200, arena, out);
}

void rest_write_id_field(struct jsonw *w, const char *name, uint64_t id)
{
    uint8_t hex[16];
    hex_encode_u64(id, hex);
    jsonw_name(w, name);
    if (id)
        jsonw_text(w, span_of(hex, sizeof(hex)));
    else
        jsonw_raw(w, SPAN("null"));
}

static void member_write(struct jsonw *w, const struct reply *reply, const struct member_info *m)
{
    bool leads = m->id == reply->members.leader, self = m->id == reply->members.self;
    jsonw_object(w);
    rest_write_id_field(w, "id", m->id);
    jsonw_put_text(w, "name", m->name);
    jsonw_put_text(w, "peer", m->peer_url);
    jsonw_put_text(w, "client", m->client_url);
    const char *role = m->learner ? "learner" : "voter";
    jsonw_put_string(w, "role", leads ? "leader" : role);
    jsonw_put_bool(w, "self", self);
    jsonw_put_bool(w, "connected", m->connected || self);
    jsonw_put_number_if_set(w, "version", m->version);
    if (m->tracked) {
        jsonw_put_number(w, "match_index", (int64_t)m->match_index);
        jsonw_put_number(w, "lag", (int64_t)(reply->members.last_index - m->match_index));
        jsonw_put_number(w, "heard_ms_ago", m->heard_ms_ago);
    }
    jsonw_object_end(w);
}

void rest_build_cluster_response(const struct rest_call *call, const struct kv *kv,
                                 const struct reply *reply, struct arena *arena,
                                 struct http_answer *out)
{
    (void)call, (void)kv;
    struct jsonw *w = http_begin_json_response(arena);
    rest_write_id_field(w, "cluster", reply->members.cluster);
    rest_write_id_field(w, "leader", reply->members.leader);
    jsonw_put_number(w, "term", (int64_t)reply->members.term);
    jsonw_put_number(w, "last_index", (int64_t)reply->members.last_index);
    jsonw_put_number(w, "commit_index", (int64_t)reply->members.commit_index);
    jsonw_put_number(w, "applied_index", (int64_t)reply->members.applied_index);
    jsonw_put_number(w, "level", (int64_t)reply->members.level);
    jsonw_put_bool(w, "migrated", reply->members.migrated);
    jsonw_put_array(w, "members");
    for (size_t i = 0; i < reply->members.n; i++)
        member_write(w, reply, &reply->members.items[i]);
    jsonw_array_end(w);
    http_finish_json_response(w, 200, arena, out);
}
