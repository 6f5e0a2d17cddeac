/* Lists the certificates with those who serve them, and takes a program's report of its own. */
#include "api/rest/admin/region.h"
#include "api/rest/secret/pki.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "core/keys/keys.h"
#include "core/project/plan.h"
#include "core/rollout/rollout.h"
#include "node/call/rest/project_key.h"
#include "node/registry/registry_int.h"
#include "node/registry/served.h"

enum { REPORT_TTL_S = 900, REPORT_TTL_S_MIN = 5, REPORT_TTL_S_MAX = 3600 };

struct query {
    struct call_request request;
    struct call_resource resource;
    struct node *node;
    struct span project, environment; /* each may be empty */
};

/* ---- the list ---- */

/* The sightings of one certificate that the caller may see. */
struct group {
    struct server {
        struct sighting is;
        struct server *next;
    } * servers;
    size_t count;
    bool is_asked_for, has_record;
    struct group *next;
};

struct listing {
    struct query *query;
    struct arena *arena;
    struct project project;    /* that was asked for */
    struct map groups, newest; /* by served_hash, and by lineage_of */
    struct group *first;
    struct rest_page_window *window;
    const struct pki_ca *ca;
    struct span role;   /* of the last record */
    bool is_shown;      /* The caller may see that role's records, and has asked for them. */
    struct jsonw *json; /* NULL in the first of the two passes */
    enum err err;
};

static bool is_asked_for(const struct listing *l, const struct sighting *s)
{
    const struct query *q = l->query;
    if (s->ends_s)
        return (!q->project.len || span_equal(q->project, s->project)) &&
               (!q->environment.len || span_equal(q->environment, s->environment));
    return !q->project.len ||
           (project_has(l->project.services, s->place.service) &&
            (!q->environment.len ||
             span_equal(s->place.ns, project_service_namespace(q->node->machine.kv, &l->project,
                                                               q->environment, l->arena))));
}

static void add_sighting(void *context, const struct sighting *s)
{
    struct listing *l = context;
    if (!served_may_see(&l->query->request, s))
        return;
    struct group *g = map_get(&l->groups, s->hash);
    if (!g) {
        g = ARENA_NEW(l->arena, struct group);
        g->next = l->first;
        map_set(&l->groups, s->hash, l->first = g);
    }
    g->is_asked_for |= is_asked_for(l, s);
    /* An instance whose checks all see one certificate counts once. Its keys are adjacent. */
    if (g->count && !s->ends_s &&
        span_equal(served_by(s, l->arena), served_by(&g->servers->is, l->arena)))
        return;
    struct server *x = ARENA_NEW(l->arena, struct server);
    *x = (struct server){ *s, g->servers };
    struct span *names = ARENA_ARRAY(l->arena, struct span, s->names.n + 1);
    x->is.names.items = memcpy(names, s->names.items, s->names.n * sizeof(*names));
    g->servers = x;
    g->count++;
}

/* Ends the object of a certificate. `g` may be NULL. */
static void write_use(struct listing *l, const struct group *g, enum served_state state)
{
    struct jsonw *w = l->json;
    const struct server *x = g ? g->servers : NULL;
    jsonw_put_string(w, "state", served_states[state]);
    jsonw_put_bool(w, "outdated", g && state != SERVED_CURRENT);
    jsonw_put_number(w, "served_count", g ? (int64_t)g->count : 0);
    jsonw_put_array(w, "served_by");
    for (size_t i = 0; x && i < SERVED_LISTED_MAX; i++, x = x->next) {
        jsonw_object(w);
        jsonw_put_text(w, "name", served_by(&x->is, l->arena));
        jsonw_put_time(w, "since", x->is.since_s * 1000);
        if (served_is_silent(l->query->node, &x->is))
            jsonw_put_time(w, "last_seen", x->is.seen_s * 1000);
        jsonw_put_text_if_set(w, "ns", x->is.place.ns);
        jsonw_put_text_if_set(w, "service", x->is.place.service);
        jsonw_put_text_if_set(w, "id", x->is.place.id);
        jsonw_put_text_if_set(w, "client", x->is.client);
        jsonw_put_text_if_set(w, "instance", x->is.instance);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_object_end(w);
    l->err = call_reserve_response_memory(l->query->request.call, w->out->len);
}

/* In the first pass, offers the ID to the page. In the second, begins its object if it is on it. */
static bool begin_item(struct listing *l, struct span id)
{
    if (!l->json && l->window)
        rest_page_key_range_add_key(l->window, id);
    if (!l->json || l->err || !rest_key_is_within_current_page(l->window, id))
        return false;
    jsonw_object(l->json);
    jsonw_put_text(l->json, "id", id);
    return true;
}

/* A certificate renews those that the same requester has got for the same names. */
static uint64_t lineage_of(const struct pki_certificate *r)
{
    uint64_t hash = hash_bytes(r->user, hash_bytes(r->client, hash_bytes(r->instance, 0)));
    for (size_t i = 0; i < r->names.n; i++)
        hash = hash_bytes(r->names.items[i], hash);
    return hash_bytes(r->project, hash_bytes(r->environment, hash));
}

/* Rises with the time of issue and, within one second, with the record's revision. */
static intptr_t order_of(const struct listing *l, const struct pki_certificate *r)
{
    enum { REVISIONS = 1 << 24 };
    struct span key = ARENA_JOIN(l->arena, keys_prefix(KEYS_PKI_CERT), r->store, SPAN("/"), r->role,
                                 SPAN("/"), r->serial);
    const struct kv_version *v = kv_get(l->query->node->machine.kv, key, 0);
    return (intptr_t)((uint64_t)r->issued_s * REVISIONS +
                      (v ? (uint64_t)v->mod_revision % REVISIONS : 0));
}

static bool list_record(void *context, const struct pki_certificate *r)
{
    struct listing *l = context;
    struct query *q = l->query;
    if (!span_equal(l->role, r->role)) {
        l->role = r->role;
        l->is_shown = pki_may_see(&q->request, r->project, r->environment) &&
                      (!q->environment.len || span_equal(q->environment, r->environment));
    }
    if (!l->is_shown)
        return true;
    struct group *g = l->first ? map_get(&l->groups, served_hash(r->certificate, l->arena)) : NULL;
    intptr_t newest = (intptr_t)map_get(&l->newest, lineage_of(r)), order = order_of(l, r);
    if (g)
        g->has_record = true;
    if (order > newest && !r->revoked_s)
        map_set(&l->newest, lineage_of(r), (void *)order);
    if (!begin_item(l, r->serial))
        return !l->err;
    bool ends = served_ends_soon(q->node, r->issued_s, r->until_s, SERVED_SOON_DAYS);
    /* Without an instance, the newer one may be that of another replica. */
    bool is_renewed = order < newest && !(g && (ends || !r->instance.len));
    pki_write_certificate(l->json, q->node, l->ca->name, r);
    write_use(l, g,
              r->revoked_s ? SERVED_REVOKED
              : is_renewed ? SERVED_RENEWED
              : ends       ? SERVED_EXPIRING
                           : SERVED_CURRENT);
    return true;
}

static void list_all(struct listing *l)
{
    struct query *q = l->query;
    struct span roles = q->project.len
                            ? pki_grant_name(q->node->machine.kv, q->project, SPAN_NONE, l->arena)
                            : SPAN_NONE;
    for (l->ca = NULL; (l->ca = pki_next_ca(q->node, l->ca));)
        pki_each_certificate(q->node, l->ca, roles, list_record, l);
    for (const struct group *g = l->first; g; g = g->next) {
        const struct sighting *s = &g->servers->is;
        if (g->has_record || !g->is_asked_for ||
            !begin_item(l, arena_format_span(l->arena, "%.*s-%016llx", SPAN_ARG(s->serial),
                                             (unsigned long long)s->hash)))
            continue;
        served_write_facts(l->json, s);
        write_use(l, g, served_judge(q->node, s, l->arena));
    }
}

static void list(struct call_request *request)
{
    struct call *call = request->call;
    struct node *n = call->node;
    struct listing l = { .query = request->context,
                         .arena = &n->turn,
                         .window = rest_page_key_range_open(call->rest, &call->arena) };
    struct http_answer a;
    if (!registry_get_catalog_if_ready(n)) {
        call_refuse_http(call, ERR_UNHEALTHY, "the service registry is still loading");
        return;
    }
    if (l.query->project.len && !project_load(n->machine.kv, l.query->project, l.arena, &l.project))
        l.project = (struct project){ 0 };
    map_open(&l.groups, &n->alloc);
    map_open(&l.newest, &n->alloc);
    served_each(n, add_sighting, &l);
    list_all(&l);
    l.json = http_begin_json_response(&call->arena);
    if (n->machine.regions)
        jsonw_put_text(l.json, "served_in", registry_datacenter(n));
    jsonw_put_array(l.json, "certificates");
    list_all(&l);
    jsonw_array_end(l.json);
    http_finish_json_response(l.json, 200, &call->arena, &a);
    map_close(&l.groups);
    map_close(&l.newest);
    if (l.err)
        call_refuse(request, l.err);
    else
        call_answer_http(call, &a);
}

/* ---- a report ---- */

/* Fills in the key and the fields of a process. Returns what is wrong, or NULL. */
static const char *name_process(struct query *q, struct sighting *s, int64_t ttl_s)
{
    struct arena *arena = &q->node->turn;
    const struct kv *kv = q->node->machine.kv;
    struct span labels = q->request.call->rest->labels;
    struct project p;
    *s = (struct sighting){ .project = q->project,
                            .environment = q->environment,
                            .client = rollout_get_label(labels, SPAN("client")),
                            .instance = rollout_get_label(labels, SPAN("instance")),
                            .ends_s = loop_wall_ms(q->node->loop) / 1000 + ttl_s };
    if (!project_load(kv, s->project, arena, &p) ||
        !project_has_environment(kv, &p, s->environment) || !s->instance.len)
        return "give instance_id; or name a project and one of its environments, and an instance "
               "in X-Confman-Client";
    if (ttl_s < REPORT_TTL_S_MIN || ttl_s > REPORT_TTL_S_MAX)
        return "ttl_s must be from 5 to 3600";
    struct span all =
        served_process_prefix(pki_grant_name(kv, s->project, s->environment, arena), arena);
    s->key = ARENA_JOIN(arena, all, s->client, SPAN(";"), s->instance);
    if (!kv_get(kv, s->key, 0) &&
        kv_count(kv, all, kv_prefix_end(all, arena)) >= SERVED_PROCESSES_MAX)
        return "too many processes of this environment report a certificate; register them as "
               "instances of a service";
    return NULL;
}

static void on_reported(struct call_request *request, const struct reply *reply)
{
    (void)reply;
    call_answer_http(request->call, &(struct http_answer){ .status = 204 });
}

static void report(struct call_request *request)
{
    struct query *q = request->context;
    const struct catalog *c = registry_get_catalog_if_ready(q->node);
    const struct jdoc *body = request->call->rest->pki->body;
    struct txn t = { .arena = &q->node->turn };
    struct sighting s = { .ends_s = 0 };
    const char *why = NULL;
    if (!c) {
        call_refuse_http(request->call, ERR_UNHEALTHY, "the cluster is starting");
        return;
    }
    if (!jdoc_get(body, "instance_id")) {
        why = name_process(q, &s, jdoc_get_uint(body, "ttl_s", REPORT_TTL_S));
    } else if (!catalog_parse_key(q->resource.key, CATALOG_SERVICES, &s.place) || !s.place.id.len ||
               !catalog_find_instance_by_key(c, &s.place)) {
        call_refuse(request, ERR_INSTANCE_NOT_FOUND);
        return;
    } else {
        s.key = served_key(q->resource.key, NULL, t.arena);
        why = jdoc_get(body, "ttl_s") ? "ttl_s does not go with instance_id" : NULL;
    }
    if (!why && (!jdoc_get(body, "certificate") ||
                 !served_plan(q->node, s, jdoc_get_text(body, "certificate"), &t)))
        why = "certificate must be a certificate in PEM, or empty if none is served any more";
    struct request write = txn_to_request(&t, true);
    if (why) {
        call_refuse_http(request->call, ERR_BAD_REQUEST, why);
    } else if (t.n_ops) {
        call_commit(request, &write);
    } else {
        call_audit_no_op_write(request);
        on_reported(request, NULL);
    }
}

static enum err describe(struct call_request *request)
{
    struct query *q = request->context;
    struct call *call = request->call;
    const struct pki_rest_request *a = call->rest->pki;
    const struct kv *kv = q->node->machine.kv;
    struct project_role selected = { .project = SPAN_NONE };
    (void)call_selected_project(call, &selected);
    q->project = arena_copy(&call->arena, a->project.len ? a->project : selected.project);
    q->environment =
        arena_copy(&call->arena, own_environment_resolve(kv, q->project, request->user,
                                                         a->environment, &call->arena));
    q->resource = (struct call_resource){ .verb = CALL_USER };
    if (jdoc_get(a->body, "instance_id"))
        q->resource =
            call_acl_resource_for_key(CALL_PUT, ARENA_JOIN(&call->arena, SPAN(CATALOG_SERVICES),
                                                           jdoc_get_text(a->body, "instance_id")));
    else if (request->writes)
        q->resource = pki_permission(kv, q->project, q->environment, &call->arena);
    return ERR_OK;
}

static void refused(struct call_request *request, enum err e)
{
    call_end(request->call, e);
}

void served_handle_rest(struct call *call)
{
    static const struct call_ops ops[] = {
        { .describe = describe, .run = list, .refused = refused },
        { .describe = describe, .run = report, .committed = on_reported, .refused = refused },
    };
    bool writes = rest_request_modifies_state(call->rest, &call->http);
    if (writes && call->rest->route == ROUTE_CERTIFICATES) {
        pki_handle_rest(call);
        return;
    }
    struct query *q = ARENA_NEW(&call->arena, struct query);
    bool strict = writes || call_consistency_needs_read_index(call);
    q->node = call->node;
    q->request = (struct call_request){ .ops = &ops[writes],
                                        .context = q,
                                        .resources = &q->resource,
                                        .n_resources = 1,
                                        .consistency = strict ? CALL_STRICT : CALL_AVAILABLE,
                                        .writes = writes };
    call_submit(call, &q->request);
}
