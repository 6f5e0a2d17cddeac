/* Builds the cluster-wide view of what xDS clients report: which services they depend on, which
 * configs they have rejected, and who calls them. Each member stores a summary for its own clients
 * in one key, as lines of JSON, and writes the key only when the summary changes. */
#include "base/format.h"
#include "base/hash.h"
#include "base/number.h"
#include "base/text.h"
#include "node/mesh/mesh_int.h"

enum {
    SEEN_BYTES_MAX = 256 << 10,
    /* Limits the rate at which this member writes the summary of its xDS clients through Raft. For
     * example, after writing a summary of 4,000 bytes, it pauses for 1,000 ms. */
    SEEN_BYTES_PER_MS = 4,
};

static const char *const lists[] = { [XDS_USES] = "dependencies",
                                     [XDS_DENIED] = "denied",
                                     [XDS_REJECTED] = "rejections",
                                     [XDS_CALLED] = "callers" };

/* One line of a summary, stored as "KIND COUNT NS/SERVICE JSON" and a newline. */
struct seen_line {
    struct tree_node node;
    int64_t kind, count;
    struct span text; /* the line without its KIND and COUNT fields */
};

struct summary {
    struct arena *arena;
    struct tree lines;
    /* Hashes of the xDS client reports already added, used to skip duplicates. */
    struct map known;
    struct buf text;
};

/* Orders the lines about rejected xDS configs before those about service dependencies, so that
 * dependencies are dropped first if the summary is too large. */
static int compare(const void *key, const struct tree_node *node)
{
    const struct seen_line *a = key, *b = (const struct seen_line *)node;
    return a->kind != b->kind ? (a->kind < b->kind ? 1 : -1) : span_compare(a->text, b->text);
}

static const struct tree_type by_text = { .compare = compare };

static void add(struct summary *s, struct seen_line line)
{
    struct seen_line *same = (void *)tree_find(&s->lines, &line);
    if (same) {
        same->count += same->count < INT32_MAX ? line.count : 0;
        return;
    }
    same = ARENA_NEW(s->arena, struct seen_line);
    *same = line;
    same->text = arena_copy(s->arena, line.text);
    tree_insert(&s->lines, same, &same->node);
}

static bool is_known(struct summary *s, const struct xds_client *client, const struct xds_fact *f)
{
    const struct span parts[] = { client->name.ns, client->name.service, f->service.ns,
                                  f->service.service, f->text };
    uint64_t hash = f->kind;
    for (size_t i = 0; i < sizeof(parts) / sizeof(*parts); i++)
        hash = hash_bytes(parts[i], hash);
    bool known = map_get(&s->known, hash) != NULL;
    map_set(&s->known, hash, s);
    return known;
}

static void add_fact(void *context, const struct xds_client *client, const struct xds_fact *f)
{
    struct summary *s = context;
    struct seen_line line = { .kind = f->kind };
    struct span rest = f->text;
    struct jsonw w;
    if (f->kind != XDS_CALLED && is_known(s, client, f))
        return;
    buf_reset(&s->text);
    buf_format(&s->text, "%.*s/%.*s ", SPAN_ARG(f->service.ns), SPAN_ARG(f->service.service));
    jsonw_open(&w, &s->text);
    jsonw_object(&w);
    if (f->kind == XDS_CALLED) {
        jsonw_put_text(&w, "result", span_cut(&rest, ' '));
        if (!number_read(span_cut(&rest, ' '), &line.count))
            return;
        jsonw_put_text(&w, "from", span_cut(&rest, ' '));
        jsonw_put_text(&w, "method", span_cut(&rest, ' '));
        jsonw_put_text(&w, "path", rest);
    } else {
        jsonw_put_text(&w, "from", mesh_format_namespaced_service_name("", client->name, s->arena));
    }
    if (f->kind == XDS_REJECTED) {
        jsonw_put_text(&w, "client", client->id);
        jsonw_put_text(&w, "agent", client->agent);
        jsonw_put_text(&w, "config", f->source.key);
        jsonw_put_number(&w, "version", f->source.version);
        jsonw_put_text(&w, "reason", f->text);
    }
    jsonw_object_end(&w);
    line.text = buf_all(&s->text);
    add(s, line);
}

static void summarize_own(struct node *n, struct summary *s)
{
    *s = (struct summary){ .arena = &n->turn, .lines.type = &by_text };
    map_open(&s->known, &n->alloc);
    buf_open(&s->text, &n->alloc);
    mesh_visit_xds_client_status(n, add_fact, s);
    buf_close(&s->text);
    map_close(&s->known);
}

static struct span key_of(struct node *n, uint64_t member)
{
    struct span prefix = keys_prefix(KEYS_MESH_SEEN);
    return arena_format_span(&n->turn, "%.*s%016llx", SPAN_ARG(prefix), (unsigned long long)member);
}

/* Stores the summary of this member's xDS clients. The write is repeated until the stored key
 * matches, because a proposal can be lost in a leader change. */
void mesh_store_summary_of_local_xds_clients(struct node *n)
{
    struct mesh *m = n->state.mesh;
    struct txn t = { .arena = &n->turn };
    struct tree_path path;
    struct summary s;
    struct buf b;
    if (m->seen_version == xds_get_client_status_change_counter(m->xds) ||
        loop_now_ms(n->loop) < m->seen_ms || replica_members(n)->alone ||
        !(replica_is_leader(n) || forward_can_reach_leader(n)))
        return;
    struct span key = key_of(n, n->header.member_id);
    const struct kv_version *v = kv_get(n->machine.kv, key, 0);
    summarize_own(n, &s);
    buf_open(&b, &n->alloc);
    tree_path_open(&s.lines, &path);
    for (struct seen_line *l;
         b.len < SEEN_BYTES_MAX && (l = (void *)tree_path_next(&path)) != NULL;)
        buf_format(&b, "%lld %lld %.*s\n", (long long)l->kind, (long long)l->count,
                   SPAN_ARG(l->text));
    bool same = span_equal(buf_all(&b), v ? kv_value(v) : SPAN_NONE);
    int64_t pause_ms = (int64_t)b.len / SEEN_BYTES_PER_MS;
    txn_put(&t, key, &b);
    if (same)
        m->seen_version = xds_get_client_status_change_counter(m->xds);
    else if (replica_propose_txn(n, &t) == ERR_OK)
        m->seen_ms = loop_now_ms(n->loop) + pause_ms;
}

/* ---- reading ---- */

static void add_stored(struct summary *s, struct span value)
{
    while (value.len) {
        struct seen_line line = { .text = span_cut(&value, '\n') };
        if (number_read(span_cut(&line.text, ' '), &line.kind) &&
            number_read(span_cut(&line.text, ' '), &line.count))
            add(s, line);
    }
}

static void write_line(const struct call_request *request, const struct seen_line *l,
                       struct jsonw *w)
{
    struct node *n = request->call->node;
    struct span json = l->text, service = span_cut(&json, ' ');
    struct mesh_name name;
    struct jdoc *object;
    struct jdoc_fault error;
    if (!mesh_parse_service_name(service, SPAN_NONE, &n->turn, &name) ||
        !mesh_may_read_service(request, name) ||
        jdoc_read(json, &n->turn, &object, &error) != ERR_OK || object->type != JDOC_OBJECT)
        return;
    if (l->kind == XDS_CALLED &&
        !mesh_may_read_config(request, mesh_build_allowed_callers_key(name, 0, &n->turn)))
        return;
    jsonw_object(w);
    jsonw_put_text(w, "service", service);
    for (uint32_t i = 0; i < object->n; i++) {
        jsonw_key(w, object->items[i].name);
        config_write_jdoc_as_json(w, &object->items[i]);
    }
    if (l->count)
        jsonw_put_number(w, "count", l->count);
    jsonw_object_end(w);
}

void mesh_write_xds_client_summary_json(const struct call_request *request, struct jsonw *w)
{
    struct node *n = request->call->node;
    const struct cluster *cluster = replica_members(n);
    struct tree_path path;
    struct summary s;
    summarize_own(n, &s);
    for (size_t i = 0; i < cluster->n; i++) {
        const struct kv_version *v = kv_get(n->machine.kv, key_of(n, cluster->members[i].id), 0);
        if (v && cluster->members[i].id != n->header.member_id)
            add_stored(&s, kv_value(v));
    }
    for (size_t kind = 0; kind < sizeof(lists) / sizeof(*lists); kind++) {
        jsonw_put_array(w, lists[kind]);
        tree_path_open(&s.lines, &path);
        for (struct seen_line *l; (l = (void *)tree_path_next(&path)) != NULL;)
            if (l->kind == (int64_t)kind)
                write_line(request, l, w);
        jsonw_array_end(w);
    }
}
