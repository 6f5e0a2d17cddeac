/* Tracks one stream's subscriptions, and the responses that its client has acknowledged or
 * rejected. */
#include "api/xds/xds_int.h"
#include "base/number.h"
#include "base/text.h"

struct xds_session *xds_session_open(struct xds *x, bool delta, uint64_t seed,
                                     const struct xds_session_ops *ops, void *context)
{
    struct xds_session *s = mem_zero(x->alloc, sizeof(*s));
    *s = (struct xds_session){
        .xds = x, .ops = ops, .context = context, .delta = delta, .nonce = seed
    };
    arena_open_small(&s->memory, x->alloc);
    map_open(&s->use_of, x->alloc);
    buf_open(&s->callers, x->alloc);
    for (int type = 0; type < XDS_SERVED; type++) {
        s->watches[type].entries.type = &xds_by_name;
        buf_open(&s->watches[type].reason, x->alloc);
    }
    return s;
}

void xds_free_service_reference(struct xds_session *s, struct xds_service_reference *reference)
{
    map_remove(&s->use_of, (uintptr_t)reference->service);
    xds_release_cached_service(s->xds, reference->service);
    mem_free(s->xds->alloc, reference, sizeof(*reference));
    s->xds->facts++;
}

void xds_session_close(struct xds_session *s)
{
    struct alloc *alloc = s->xds->alloc;
    for (struct xds_watch *w = s->watches; w < s->watches + XDS_SERVED; w++) {
        while (w->entries.root)
            xds_tree_remove_and_free(&w->entries, (void *)w->entries.root,
                                     sizeof(struct xds_session_resource), alloc);
        buf_close(&w->reason);
    }
    for (size_t i = 0; i < s->uses.n; i++)
        xds_free_service_reference(s, s->uses.items[i]);
    VEC_CLOSE(&s->uses, alloc);
    map_close(&s->use_of);
    buf_close(&s->callers);
    arena_close(&s->memory);
    mem_free(alloc, s, sizeof(*s));
}

struct xds_session_resource *xds_find_or_add_resource(struct xds_session *s, enum xds_type type,
                                                      struct span name)
{
    struct xds_watch *w = &s->watches[type];
    struct xds_session_resource *e = (void *)tree_find(&w->entries, &name);
    w->n += !e;
    return e ? e : xds_tree_insert_new_node(&w->entries, name, sizeof(*e), s->xds->alloc);
}

/* Forgets the resources that the client neither subscribes to nor has a copy of. */
void xds_prune_unused_resources(struct xds_session *s, enum xds_type type)
{
    struct xds_watch *w = &s->watches[type];
    struct xds_list gone = { 0 };
    struct xds_session_resource *e;
    struct tree_path path;
    XDS_EACH (e, path, w) {
        if (!e->subscribed && !e->implied && !e->hash && !e->owed)
            xds_list_append(&s->xds->scratch, &gone, e->named.name);
    }
    for (size_t i = 0; i < gone.n; i++)
        xds_tree_remove_and_free(&w->entries, (void *)tree_find(&w->entries, &gone.items[i]),
                                 sizeof(*e), s->xds->alloc);
    w->n -= gone.n;
}

/* ---- requests ---- */

static void subscribe(struct xds_watch *w, struct xds_session_resource *e, bool wanted)
{
    e->subscribed = wanted;
    /* Unsubscribing from a name also needs a response if the client has a wildcard subscription.
     * The wildcard may still cover that resource, and only the response tells the client whether it
     * does. */
    e->owed = wanted || w->wildcard;
    if (!e->owed)
        e->hash = 0;
    w->dirty = true;
}

/* Updates the subscriptions in state-of-the-world mode, where each request lists all names. */
static void set_subscriptions(struct xds_session *s, const struct xds_request *r)
{
    struct xds_watch *w = &s->watches[r->type];
    struct xds_session_resource *e;
    struct tree_path path;
    w->named |= r->names.n > 0;
    bool wildcard = !w->named;
    for (size_t i = 0; i < r->names.n; i++)
        if (span_is(r->names.items[i], "*"))
            wildcard = true;
        else
            xds_find_or_add_resource(s, r->type, r->names.items[i])->listed = true;
    wildcard &= xds_type_requires_full_state(r->type);
    w->dirty |= wildcard != w->wildcard;
    w->wildcard = wildcard;
    XDS_EACH (e, path, w) {
        if (e->listed != e->subscribed)
            subscribe(w, e, e->listed);
        e->listed = false;
    }
}

static void update_subscriptions(struct xds_session *s, enum xds_type type,
                                 const struct xds_list *names, bool wanted)
{
    struct xds_watch *w = &s->watches[type];
    for (size_t i = 0; i < names->n; i++) {
        w->dirty = true;
        if (span_is(names->items[i], "*"))
            w->wildcard = wanted && xds_type_requires_full_state(type);
        else
            subscribe(w, xds_find_or_add_resource(s, type, names->items[i]), wanted);
    }
}

/* Updates the subscriptions in delta mode. Versions are content hashes, so a client that moves from
 * another member receives only what has changed. */
static void apply_delta_request(struct xds_session *s, const struct xds_request *r)
{
    struct xds_watch *w = &s->watches[r->type];
    if (!w->requested && !r->names.n)
        w->wildcard = xds_type_requires_full_state(r->type);
    update_subscriptions(s, r->type, &r->dropped, false);
    update_subscriptions(s, r->type, &r->names, true);
    for (size_t i = 0; i < r->initial.n && !w->requested; i++) {
        struct xds_session_resource *e = xds_find_or_add_resource(
            s, r->type, xds_find_protobuf_bytes_field(r->initial.items[i], 1));
        if (!number_digits(xds_find_protobuf_bytes_field(r->initial.items[i], 2), &e->hash) ||
            !e->hash)
            e->hash = 1;
        /* Resend endpoints even if the reconnecting client has the current version. Envoy does not
         * use a new or changed cluster until it receives the endpoints ("warming"), and the
         * previous stream may have broken during that wait. */
        e->owed = r->type == XDS_ENDPOINTS;
    }
}

static bool is_name_byte(uint8_t c)
{
    c = ascii_lower(c);
    return (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9') || c == '-' || c == '_';
}

/* True if the NACK's text contains the resource's name as a whole word. For example, "web-api" does
 * not mention "web". */
static bool reason_mentions(struct span reason, const struct xds_session_resource *e)
{
    struct span name = e->named.name;
    for (size_t from = 0; from < reason.len && name.len > strlen(XDS_APP);) {
        const uint8_t *at = memmem(reason.data + from, reason.len - from, name.data, name.len);
        if (!at)
            break;
        size_t start = (size_t)(at - reason.data);
        from = start + name.len;
        size_t next = from + (from < reason.len && reason.data[from] == '.');
        if ((!start || !is_name_byte(at[-1])) &&
            (next == reason.len || !is_name_byte(reason.data[next])))
            return true;
    }
    return false;
}

/* Handles an ACK or NACK. A NACK rejects a whole response, so the resources at fault must be
 * inferred. They are those that its error text names or, if it names none, all those that the
 * response changed. */
static void on_ack_or_nack(struct xds_session *s, const struct xds_request *r)
{
    struct xds_watch *w = &s->watches[r->type];
    struct span reason =
        span_of(r->reason.data, r->reason.len < XDS_REASON_MAX ? r->reason.len : XDS_REASON_MAX);
    struct xds_session_resource *e;
    struct tree_path path;
    bool named = false, all = !s->delta && xds_type_requires_full_state(r->type);
    w->in_flight = false;
    if (r->rejects) {
        buf_reset(&w->reason);
        buf_span(&w->reason, reason);
        XDS_EACH (e, path, w) {
            named |= (e->in_flight || all) && reason_mentions(reason, e);
        }
    }
    XDS_EACH (e, path, w) {
        bool was = e->rejected;
        if (e->in_flight || all)
            e->rejected = r->rejects && (named ? reason_mentions(reason, e) : e->in_flight || was);
        /* The client rejected (NACKed) the response that contained `e`, but blamed another
         * resource. Resend `e`, because the client may have dropped the whole response. */
        if (e->in_flight && r->rejects && !e->rejected && !all)
            e->owed = w->dirty = true;
        s->xds->facts += was || e->rejected;
        e->in_flight = false;
    }
}

static void save_callers(struct xds_session *s, const struct xds_list *lines)
{
    buf_reset(&s->callers);
    for (size_t i = 0; i < lines->n && i < XDS_CALLERS_MAX; i++)
        buf_sized(&s->callers, lines->items[i]);
    s->xds->facts++;
}

static const char *handle_request(struct xds_session *s, const struct xds_request *r,
                                  enum xds_type *rejected)
{
    const char *why = s->known ? NULL : xds_parse_client_node(r->node, &s->memory, &s->client);
    s->known = true;
    if (r->type == XDS_CALLERS)
        save_callers(s, &r->names);
    /* Send no response for a resource type that this server does not serve, as the xDS protocol
     * expects. */
    if (why || r->type >= XDS_SECRET)
        return why;
    struct xds_watch *w = &s->watches[r->type];
    bool current = span_is(r->nonce, w->nonce);
    if (current && w->in_flight) {
        on_ack_or_nack(s, r);
        *rejected = r->rejects ? r->type : XDS_TYPES;
    }
    if (!r->nonce.len && !s->delta)
        /* A request without a nonce means that the client has dropped its state for this type and
         * starts over. */
        w->in_flight = false;
    if (s->delta)
        apply_delta_request(s, r);
    else
        set_subscriptions(s, r);
    w->dirty |= !w->requested;
    w->requested = true;
    if (w->dirty)
        xds_prune_unused_resources(s, r->type);
    return w->n > XDS_NAMES_MAX ? "a stream subscribes to at most 8192 resources of a type" : NULL;
}

const char *xds_session_on_request(struct xds_session *s, struct span message,
                                   enum xds_type *rejected)
{
    struct xds_request r;
    *rejected = XDS_TYPES;
    const char *why =
        xds_decode_request(message, s->delta, &s->xds->scratch, &r)
            ? handle_request(s, &r, rejected)
            : "the request is malformed, or has over 8192 names or a name over 512 bytes";
    arena_reset(&s->xds->scratch);
    return why;
}

/* ---- status reporting ---- */

const struct xds_client *xds_session_client(const struct xds_session *s)
{
    return &s->client;
}

struct span xds_session_nack_reason(const struct xds_session *s, enum xds_type type)
{
    return buf_all(&s->watches[type].reason);
}

static void visit_rejected(const struct xds_session *s, const struct xds_watch *w, xds_visit *visit,
                           void *context)
{
    struct xds_session_resource *e;
    struct tree_path path;
    XDS_EACH (e, path, w) {
        if (!e->rejected || !e->use || !e->use->permitted)
            continue;
        bool rules = w == &s->watches[XDS_ROUTES] && span_is(e->named.name, XDS_INBOUND);
        struct xds_fact f = { .kind = XDS_REJECTED,
                              .service = e->use->service->name,
                              .text = buf_all(&w->reason) };
        f.source.key = mesh_format_namespaced_service_name(rules ? MESH_CALLERS : MESH_TRAFFIC,
                                                           f.service, &s->xds->scratch);
        f.source.version = e->config_version;
        visit(context, &s->client, &f);
    }
}

void xds_session_visit_usage(const struct xds_session *s, xds_visit *visit, void *context)
{
    for (size_t i = 0; i < s->uses.n; i++) {
        const struct xds_service_reference *u = s->uses.items[i];
        struct xds_fact f = { .kind = u->permitted ? XDS_USES : XDS_DENIED,
                              .service = u->service->name };
        if (u->calls)
            visit(context, &s->client, &f);
        f.kind = XDS_CALLED;
        for (struct span rest = buf_all(&s->callers);
             u->permitted_rules && span_sized(&rest, XDS_NAME_MAX, &f.text);)
            visit(context, &s->client, &f);
    }
    for (int type = 0; type < XDS_SERVED; type++)
        visit_rejected(s, &s->watches[type], visit, context);
    arena_reset(&s->xds->scratch);
}
