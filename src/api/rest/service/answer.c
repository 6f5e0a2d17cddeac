/* Encodes REST responses about services: names, instances, health explanations and Prometheus
 * targets. */
#include "api/http/encoder.h"
#include "api/rest/rest_int.h"
#include "api/rest/service/service.h"
#include "base/check.h"
#include "base/format.h"
#include "base/redact.h"

/* If an unpaginated lookup finds a service with more instances than this, they are copied and
 * encoded on a worker thread. */
enum { INLINE_INSTANCES_MAX = 4096 };

/* The fields of an instance in a response that do not come from its registration record. */
struct instance_summary {
    struct span agent, id, region, notice;
    int64_t age_ms, weight;
    uint16_t port;
    enum catalog_status status;
    bool provisional;
};

/* A copy of an instance, which a worker thread can encode. */
struct instance_copy {
    struct instance_summary summary;
    struct span record, ns;
    struct instance_copy *next;
};

struct copy_list {
    struct encoder encoder;
    struct instance_copy *first, **end;
    bool as_targets;
    size_t bytes_max;
};

struct response_writer {
    const struct service_request *request;
    const struct service_view *view;
    struct arena *arena;
    /* The region being listed; its name is empty for the local region. */
    struct catalog_region from;
    struct jsonw w;
    struct copy_list *copies; /* NULL unless the instances are copied for a worker thread */
    /* A paginated request visits the catalog twice. In the first pass, `selecting` is set, nothing
     * is written, and `window` collects the keys of the items on the page. `window` is NULL if the
     * request is not paginated. */
    struct rest_page_window *window;
    bool selecting;
    struct arena scratch; /* holds the sort key of one list item */
    size_t item_start, largest_item_bytes;
    bool too_large; /* The response would exceed view->bytes_max, so nothing more is written. */
};

/* ---- filtering ---- */

/* True if the instance matches the query. Instances without a registration record never match. They
 * stand for confman's own cluster members, which only the Consul API lists. */
static bool matches_query(const struct service_request *a, const struct catalog_instance *i)
{
    bool yes = i->record && (a->any || a->verb != SERVICE_INSTANCES ||
                             catalog_instance_status(i) <= CATALOG_WARNING);
    for (size_t k = 0; k < a->n_tags && yes; k++)
        yes = catalog_instance_has_tag(i, a->tags[k]);
    return yes;
}

static bool may_read(const struct response_writer *t, const struct catalog_service *s)
{
    struct span ns = catalog_escape_name(t->request->ns, t->arena);
    return !t->view->may_read || t->view->may_read(t->view->context, ns, s->key);
}

/* True if the list item with this sort key is on the requested page and must be written. During the
 * first pass over the catalog (t->selecting), it only records the key and returns false. */
static bool is_on_page(struct response_writer *t, struct span key)
{
    if (t->selecting)
        rest_page_key_range_add_key(t->window, key);
    bool yes = !t->selecting && rest_key_is_within_current_page(t->window, key);
    arena_reset(&t->scratch);
    return yes;
}

/* Called after each list item is written. Sets t->too_large if the response exceeds its size limit.
 *
 * A paginated list is written with one extra item, which is dropped later and must not count toward
 * the limit. Any item could be the extra one, so the largest item's size is subtracted. */
static void check_size(struct response_writer *t)
{
    size_t bytes = t->w.out->len;
    if (t->window && bytes - t->item_start > t->largest_item_bytes)
        t->largest_item_bytes = bytes - t->item_start;
    t->item_start = bytes;
    t->too_large = bytes - t->largest_item_bytes > t->view->bytes_max;
}

/* ---- instances ---- */

const char *service_region_id_prefix(struct span region, struct arena *arena)
{
    return region.len ? arena_format(arena, "%.*s:", SPAN_ARG(region)) : "";
}

static struct span id_of(const struct catalog_instance *i, struct span region, struct arena *arena)
{
    return catalog_build_instance_store_key(service_region_id_prefix(region, arena),
                                            catalog_agent_namespace(i->agent), i->service->key,
                                            i->agent->text, span_of(i->id, i->id_len), arena);
}

/* Returns the registered address or, if there is none, the host that registered the instance. */
static struct span host_of(const struct instance_summary *i, const struct catalog_record *r)
{
    return r->address.len ? r->address : i->agent;
}

static void write_pairs(struct jsonw *w, const char *name, const struct catalog_pair *pairs,
                        size_t n)
{
    jsonw_put_object(w, name);
    for (size_t i = 0; i < n; i++) {
        jsonw_key(w, pairs[i].name);
        jsonw_text(w, pairs[i].value);
    }
    jsonw_object_end(w);
}

/* Describes checks whose status is about to change, such as "service:web:1: 1 of 3 failed". */
static struct span notice_of(const struct catalog_instance *i, const struct catalog_record *r,
                             struct arena *arena)
{
    struct buf b;
    if (!i->open && !i->held)
        return SPAN_NONE;
    buf_open(&b, arena->alloc);
    for (size_t k = 0; k < r->n_checks; k++) {
        const struct catalog_check *c = &r->checks[k];
        bool counts = c->failed && c->failures > 1;
        if (!counts && !c->held)
            continue;
        buf_text(&b, b.len ? "; " : "");
        buf_span(&b, c->id);
        if (counts)
            buf_format(&b, ": %u of %u failed", c->failed, c->failures);
        if (c->held == CATALOG_UNCONFIRMED)
            buf_text(&b, ": silent, but so are other instances, so it stays listed until the "
                         "failure is confirmed");
        else if (c->held)
            buf_text(&b, ": it passes again, but has been flapping, so it must pass for longer");
    }
    return arena_take(arena, &b);
}

/* Builds the summary of an instance. `r`, its registration record, is read only if one of its
 * checks is about to change status. */
static struct instance_summary summarize(const struct catalog_instance *i,
                                         const struct catalog_record *r,
                                         const struct catalog_region *from, struct arena *arena)
{
    return (struct instance_summary){ .agent = i->agent->text,
                                      .id = id_of(i, from->name, arena),
                                      .region = from->name,
                                      .notice = notice_of(i, r, arena),
                                      .age_ms = from->age_ms,
                                      .weight = catalog_instance_weight(i),
                                      .port = i->port,
                                      .status = catalog_instance_status(i),
                                      .provisional = catalog_instance_has_uncommitted_writes(i) };
}

static void write_instance(struct jsonw *w, struct instance_summary i,
                           const struct catalog_record *r)
{
    jsonw_put_text(w, "id", i.id);
    jsonw_put_text_if_set(w, "region", i.region);
    if (i.age_ms > CATALOG_AWAY_MS)
        jsonw_put_number(w, "age_ms", i.age_ms);
    jsonw_put_text(w, "host", host_of(&i, r));
    jsonw_put_number(w, "port", i.port);
    jsonw_put_string(w, "health", catalog_status_text(i.status));
    jsonw_put_number(w, "weight", i.weight);
    jsonw_put_texts(w, "tags", r->tags, r->n_tags);
    write_pairs(w, "metadata", r->meta, r->n_meta);
    jsonw_put_text(w, "zone", r->zone);
    jsonw_put_bool_if_set(w, "provisional", i.provisional);
    jsonw_put_text_if_set(w, "notice", i.notice);
    jsonw_put_text_if_set(w, "client", r->client);
    jsonw_put_text_if_set(w, "instance", r->instance);
}

void service_write_instance_json(struct jsonw *w, const struct catalog_instance *i,
                                 struct span region, struct arena *arena)
{
    struct catalog_record r;
    catalog_read_instance_record(i, arena, &r);
    write_instance(w, summarize(i, &r, &(struct catalog_region){ .name = region }, arena), &r);
}

/* ---- explaining health ---- */

static void write_check(struct jsonw *w, const struct catalog_check *c, bool of_host,
                        struct arena *arena)
{
    jsonw_object(w);
    jsonw_put_text(w, "id", c->id);
    jsonw_put_text(w, "name", c->name);
    jsonw_put_text(w, "type", c->type);
    jsonw_put_string(w, "status", catalog_status_text(c->status));
    jsonw_put_text_if_set(w, "output", c->output);
    if (c->since_ms)
        jsonw_put_time(w, "since", c->since_ms);
    if (c->ttl_ms)
        jsonw_put_number(w, "ttl_s", c->ttl_ms / 1000);
    if (c->target.len) {
        jsonw_put_string(w, "target", redact_url_if_sensitive(c->target, arena));
        jsonw_put_number(w, "interval_s", c->interval_ms / 1000);
        jsonw_put_number(w, "failed", c->failed);
        jsonw_put_number(w, "failures", c->failures ? c->failures : 1);
    }
    if (c->held)
        jsonw_put_string(w, "held", catalog_status_delay_reason_name(c->held));
    jsonw_put_bool_if_set(w, "of_host", of_host);
    jsonw_object_end(w);
}

static const struct catalog_check *worst_check(const struct catalog_record *r,
                                               const struct catalog_check *found)
{
    for (size_t i = 0; i < r->n_checks; i++)
        if (r->checks[i].status > (found ? found->status : CATALOG_PASSING))
            found = &r->checks[i];
    return found;
}

/* Returns one sentence that explains whether the instance gets traffic, and why. The sentence
 * starts with "in" if it does, and with "out" if it does not. */
static struct span explanation(struct response_writer *t, const struct catalog_instance *i,
                               const struct catalog_record *r, const struct catalog_record *host)
{
    const struct catalog_instance *itself = i->agent->itself;
    const struct catalog_check *bad = worst_check(host, worst_check(r, NULL));
    struct span reason;
    struct buf b;
    buf_open(&b, t->arena->alloc);
    if (catalog_instance_is_in_maintenance(i, t->arena, &reason)) {
        buf_text(&b, "out: it is in maintenance");
    } else if (itself && catalog_instance_is_in_maintenance(itself, t->arena, &reason)) {
        buf_text(&b, "out: its host is in maintenance");
    } else if (bad) {
        buf_text(&b, i->hidden                        ? "out, and hidden until its next heartbeat: "
                     : bad->status == CATALOG_WARNING ? "in, with a warning: "
                                                      : "out: ");
        buf_format(&b, "the check %.*s is %s", SPAN_ARG(bad->id), catalog_status_text(bad->status));
        reason = bad->output;
    } else {
        buf_text(&b, r->n_checks ? "in: all its checks pass" : "in: it has no checks");
        reason = notice_of(i, r, t->arena);
    }
    if (reason.len) {
        buf_text(&b, ": ");
        buf_span(&b, reason);
    }
    if (catalog_instance_has_uncommitted_writes(i))
        buf_text(&b, " (provisional: not committed yet, so other members may differ)");
    return arena_take(t->arena, &b);
}

/* Writes the earlier states of the instance's checks, oldest first. The current states are in the
 * JSON field "checks". */
static void write_changes(struct response_writer *t, const struct catalog_instance *i)
{
    struct jsonw *w = &t->w;
    const struct catalog_past_status *changes;
    size_t n = catalog_get_status_history(i, t->arena, &changes);
    jsonw_put_array(w, "changes");
    for (size_t k = 0; k < n; k++) {
        jsonw_object(w);
        jsonw_put_text(w, "check", changes[k].check);
        jsonw_put_string(w, "status", catalog_status_text(changes[k].status));
        jsonw_put_text(w, "output", changes[k].output);
        jsonw_put_time(w, "since",
                       changes[k].since_ms ? changes[k].since_ms : kv_updated_ms(i->record));
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
}

static void explain(struct response_writer *t, const struct catalog_instance *i)
{
    const struct catalog_instance *itself = i->agent->itself;
    struct catalog_record r, host = { .n_checks = 0 };
    struct jsonw *w = &t->w;
    catalog_read_instance_record(i, t->arena, &r);
    if (itself)
        catalog_read_instance_record(itself, t->arena, &host);
    jsonw_object(w);
    write_instance(w, summarize(i, &r, &t->from, t->arena), &r);
    char node[CATALOG_NODE_NAME];
    jsonw_put_text(w, "node", catalog_node_name(i->agent, node));
    jsonw_put_text(w, "why", explanation(t, i, &r, &host));
    jsonw_put_bool(w, "hidden", i->hidden);
    jsonw_put_number(w, "registered_revision", catalog_instance_mod_revision(i));
    jsonw_put_array(w, "checks");
    for (size_t k = 0; k < r.n_checks; k++)
        write_check(w, &r.checks[k], false, t->arena);
    for (size_t k = 0; k < host.n_checks; k++)
        write_check(w, &host.checks[k], true, t->arena);
    jsonw_array_end(w);
    write_changes(t, i);
    if (t->view->write_certificates && !t->from.name.len)
        t->view->write_certificates(t->view->context, w, i, &r);
    jsonw_object_end(w);
}

/* ---- responses ---- */

static void write_instance_list(struct response_writer *t, const struct catalog_list *list)
{
    for (uint32_t i = 0; i < list->n && !t->too_large; i++) {
        const struct catalog_instance *one = list->items[i];
        if (!matches_query(t->request, one) ||
            (t->window && !is_on_page(t, id_of(one, t->from.name, &t->scratch))))
            continue;
        if (t->request->verb == SERVICE_EXPLAIN) {
            explain(t, one);
        } else {
            struct catalog_record r;
            catalog_read_instance_record(one, t->arena, &r);
            jsonw_object(&t->w);
            write_instance(&t->w, summarize(one, &r, &t->from, t->arena), &r);
            jsonw_object_end(&t->w);
        }
        check_size(t);
    }
}

static void write_instances(struct response_writer *t, const struct catalog_service *s)
{
    if (s)
        write_instance_list(t, &s->instances);
    if (s && t->request->verb == SERVICE_EXPLAIN)
        write_instance_list(t, &s->hidden);
}

static bool has_match(const struct response_writer *t, const struct catalog_service *s)
{
    for (uint32_t i = 0; s && i < s->instances.n; i++)
        if (matches_query(t->request, s->instances.items[i]))
            return true;
    return false;
}

/* True if a region that was listed earlier has a service with this name. A list of all regions'
 * services uses this to show each name only once. */
static bool listed_before(const struct response_writer *t, struct span name)
{
    const struct catalog *c = t->view->catalog;
    bool lists_all = t->view->regions && span_is(t->request->region, "*");
    for (size_t i = 0; lists_all && c != t->from.catalog; i++) {
        if (has_match(t, catalog_find_service(c, t->request->ns, name)))
            return true;
        c = t->view->regions->items[i].catalog;
    }
    return false;
}

static void write_counts(struct response_writer *t, const struct catalog_service *s,
                         struct span name)
{
    size_t by_health[CATALOG_STATUSES] = { 0 }, n = 0;
    for (uint32_t i = 0; i < s->instances.n; i++) {
        if (!matches_query(t->request, s->instances.items[i]))
            continue;
        by_health[catalog_instance_status(s->instances.items[i])]++;
        n++;
    }
    jsonw_object(&t->w);
    jsonw_put_text(&t->w, "name", name);
    jsonw_put_text_if_set(&t->w, "region", t->from.name);
    jsonw_put_number(&t->w, "instances", (int64_t)n);
    for (int i = 0; i < CATALOG_STATUSES; i++)
        jsonw_put_number(&t->w, catalog_status_text((enum catalog_status)i), (int64_t)by_health[i]);
    jsonw_object_end(&t->w);
}

static void write_name(struct response_writer *t, const struct catalog_service *s)
{
    bool counts = t->request->counts;
    if (!has_match(t, s))
        return;
    struct span name = catalog_service_name(s, t->arena);
    if (!counts && listed_before(t, name))
        return;
    if (t->window &&
        !is_on_page(t, counts ? ARENA_JOIN(&t->scratch, name, SPAN("\0"), t->from.name) : name))
        return;
    if (counts)
        write_counts(t, s, name);
    else
        jsonw_text(&t->w, name);
    check_size(t);
}

/* ---- Prometheus service discovery: one target per instance, with labels for relabeling ---- */

static bool is_alphanumeric(uint8_t c)
{
    return (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9');
}

/* Writes a metadata pair as the Prometheus label __meta_confman_metadata_NAME. Characters that are
 * not valid in a label name become underscores. */
static void pair_label(struct response_writer *t, const struct catalog_pair *p)
{
    struct buf b;
    buf_open(&b, t->arena->alloc);
    buf_text(&b, "__meta_confman_metadata_");
    for (size_t i = 0; i < p->name.len; i++)
        buf_u8(&b, is_alphanumeric(p->name.data[i]) ? p->name.data[i] : '_');
    jsonw_key(&t->w, buf_all(&b));
    jsonw_text(&t->w, p->value);
    buf_close(&b);
}

/* Joins the tags as ",a,b,", so that a regex can match ",a,". */
static void tags_label(struct response_writer *t, const struct catalog_record *r)
{
    struct buf b;
    buf_open(&b, t->arena->alloc);
    for (size_t i = 0; i < r->n_tags; i++) {
        buf_text(&b, ",");
        buf_span(&b, r->tags[i]);
    }
    buf_text(&b, r->n_tags ? "," : "");
    jsonw_put_text_if_set(&t->w, "__meta_confman_tags", buf_all(&b));
    buf_close(&b);
}

static void write_target(struct response_writer *t, const struct instance_copy *copy,
                         const struct catalog_record *r)
{
    struct jsonw *w = &t->w;
    const struct instance_summary *target = &copy->summary;
    struct span host = host_of(target, r);
    bool v6 = memchr(host.data, ':', host.len) != NULL;
    struct span address =
        arena_format_span(t->arena, v6 ? "[%.*s]:%u" : "%.*s:%u", SPAN_ARG(host), target->port);
    jsonw_put_texts(w, "targets", &address, 1);
    jsonw_put_object(w, "labels");
    jsonw_put_text(w, "__meta_confman_service", r->name);
    jsonw_put_text(w, "__meta_confman_ns", copy->ns);
    jsonw_put_text(w, "__meta_confman_id", target->id);
    jsonw_put_string(w, "__meta_confman_health", catalog_status_text(target->status));
    jsonw_put_text_if_set(w, "__meta_confman_zone", r->zone);
    jsonw_put_text_if_set(w, "__meta_confman_region", target->region);
    tags_label(t, r);
    for (size_t k = 0; k < r->n_meta; k++)
        pair_label(t, &r->meta[k]);
    jsonw_object_end(w);
}

/* ---- encoding on a worker thread ---- */

/* Encodes the copied instances. `budget` is ignored, because the output is not much larger than the
 * input. */
static struct encoded encode_copies(const struct encoder *e, size_t budget, struct arena *arena)
{
    const struct copy_list *list = (const struct copy_list *)e;
    struct arena scratch;
    struct response_writer t = { .arena = &scratch };
    struct buf b;
    (void)budget;
    arena_open(&scratch, arena->alloc);
    buf_open(&b, arena->alloc);
    jsonw_open(&t.w, &b);
    jsonw_array(&t.w);
    for (const struct instance_copy *x = list->first; x && b.len <= list->bytes_max; x = x->next) {
        struct catalog_record r;
        CHECK(catalog_decode_record(x->record, &scratch, &r));
        jsonw_object(&t.w);
        if (list->as_targets)
            write_target(&t, x, &r);
        else
            write_instance(&t.w, x->summary, &r);
        jsonw_object_end(&t.w);
        arena_reset(&scratch);
    }
    jsonw_array_end(&t.w);
    arena_close(&scratch);
    enum err err = b.len > list->bytes_max ? ERR_ANSWER_TOO_LARGE : ERR_OK;
    return (struct encoded){ .err = err, .body = arena_take(arena, &b) };
}

static void copy_instances(struct response_writer *t, const struct catalog_service *s)
{
    for (uint32_t k = 0; s && k < s->instances.n; k++) {
        const struct catalog_instance *i = catalog_list_read_ahead(&s->instances, k);
        if ((t->copies->as_targets && !i->port) || !matches_query(t->request, i))
            continue;
        struct catalog_record r = { .n_checks = 0 };
        if (!t->copies->as_targets && (i->open || i->held))
            catalog_read_instance_record(i, t->arena, &r);
        struct instance_copy *x = ARENA_NEW(t->arena, struct instance_copy);
        *x =
            (struct instance_copy){ .summary = summarize(i, &r, &t->from, t->arena),
                                    .record = arena_copy(t->arena, kv_value(i->record)),
                                    .ns = arena_copy(t->arena, catalog_agent_namespace(i->agent)) };
        x->summary.agent = arena_copy(t->arena, x->summary.agent);
        x->summary.region = arena_copy(t->arena, x->summary.region);
        t->copies->encoder.input_bytes += sizeof(*x) + x->record.len + x->summary.id.len;
        *t->copies->end = x;
        t->copies->end = &x->next;
    }
}

/* True if the service has so many instances that the response should be encoded on a worker thread.
 *
 * The exception is a service with very large registration records. The worker needs a copy of each
 * record, which can be much larger than the instance's JSON in the response. The request could then
 * be refused just because of the copies. So the result is false if the copies would take more than
 * half of the response size limit. */
static bool is_large_lookup(const struct response_writer *t)
{
    const struct catalog_service *s =
        catalog_find_service(t->from.catalog, t->request->ns, t->request->name);
    size_t bytes = 0;
    if (!s || s->instances.n <= INLINE_INSTANCES_MAX)
        return false;
    for (uint32_t k = 0; k < s->instances.n; k++) {
        const struct kv_version *record = s->instances.items[k]->record;
        bytes += sizeof(struct instance_copy) + (record ? record->value_size : 0);
    }
    return bytes <= t->view->bytes_max / 2;
}

/* ---- all services ---- */

static void write_services(struct response_writer *t,
                           void (*write_service)(struct response_writer *t,
                                                 const struct catalog_service *s))
{
    const struct catalog_service *s;
    struct catalog_iterator walk;
    if (t->request->name.len) {
        write_service(t, catalog_find_service(t->from.catalog, t->request->ns, t->request->name));
        return;
    }
    catalog_iterate_services(t->from.catalog, t->request->ns, &walk);
    while (!t->too_large && (s = catalog_next_service(&walk)) != NULL)
        if (may_read(t, s))
            write_service(t, s);
}

/* Selects the region to list. Returns false if the requested region does not exist. */
static bool choose_region(struct response_writer *t)
{
    const struct service_request *a = t->request;
    const struct catalog_regions *all = t->view->regions;
    const struct catalog_region *other = catalog_find_region(all, a->region);
    if (!a->region.len && a->verb == SERVICE_INSTANCES && !a->any)
        other =
            catalog_find_failover_region(t->view->catalog, all, a->ns, a->name, a->tags, a->n_tags);
    t->from = other ? *other : (struct catalog_region){ .catalog = t->view->catalog };
    return other || !a->region.len || span_is(a->region, "*") ||
           span_equal(a->region, t->view->own_region);
}

/* Writes the services of the region t->from. If the request is for all regions ("*"), also writes
 * those of the other regions. */
static void write_regions(struct response_writer *t)
{
    const struct catalog_region first = t->from;
    const struct catalog_regions *all = t->view->regions;
    size_t others = all && span_is(t->request->region, "*") ? all->n : 0;
    for (size_t i = 0; i <= others; i++) {
        if (i)
            t->from = all->items[i - 1];
        write_services(t, t->request->verb == SERVICE_NAMES ? write_name
                          : t->copies                       ? copy_instances
                                                            : write_instances);
    }
    t->from = first;
}

/* Returns the name of a region that the lookup needs, and whose catalog copy is older than the
 * caller allows. Returns an empty span if there is none. */
static struct span find_stale_region(const struct response_writer *t)
{
    const struct service_view *v = t->view;
    for (size_t i = 0; v->is_too_stale && v->regions && i < v->regions->n; i++) {
        struct span name = v->regions->items[i].name;
        if ((span_is(t->request->region, "*") || span_equal(name, t->from.name)) &&
            v->is_too_stale(v->context, name))
            return name;
    }
    return SPAN_NONE;
}

void rest_respond_services(const struct rest_call *call, const struct service_view *view,
                           struct arena *arena, struct http_answer *out)
{
    const struct service_request *request = call->service;
    struct response_writer t = { .request = request, .view = view, .arena = arena };
    struct buf b;
    if (!choose_region(&t)) {
        http_build_error(ERR_REGION_UNKNOWN, NULL, arena, out);
        return;
    }
    struct span stale = find_stale_region(&t);
    if (stale.len) {
        const char *detail =
            arena_format(arena, "the instances of region %.*s may be older than max_staleness_ms",
                         SPAN_ARG(stale));
        http_build_error(ERR_REGION_STALE, detail, arena, out);
        return;
    }
    bool as_targets = request->verb == SERVICE_TARGETS;
    if (as_targets || (request->verb == SERVICE_INSTANCES && !call->page && is_large_lookup(&t))) {
        t.copies = ARENA_NEW(arena, struct copy_list);
        *t.copies = (struct copy_list){ .encoder = { .encode = encode_copies },
                                        .end = &t.copies->first,
                                        .as_targets = as_targets,
                                        .bytes_max = view->bytes_max };
    }
    buf_open(&b, arena->alloc);
    jsonw_open(&t.w, &b);
    jsonw_array(&t.w);
    arena_open(&t.scratch, arena->alloc);
    t.window = rest_page_key_range_open(call, arena);
    if (t.window) {
        t.selecting = true;
        write_regions(&t);
        t.selecting = false;
    }
    write_regions(&t);
    arena_close(&t.scratch);
    if (t.too_large) {
        buf_close(&b);
        http_build_error(ERR_ANSWER_TOO_LARGE, NULL, arena, out);
        return;
    }
    jsonw_array_end(&t.w);
    http_answer_set_body(out, 200, "application/json", &b, arena);
    out->encoder = t.copies ? &t.copies->encoder : NULL;
}

void rest_respond_service_registered(const struct service_request *request, struct arena *arena,
                                     struct http_answer *out)
{
    struct span id = rest_format_instance_id(request, arena);
    struct jsonw *w = http_begin_json_response(arena);
    jsonw_put_text(w, "instance_id", id);
    jsonw_put_text(w, "lease_id", id);
    jsonw_put_number(w, "ttl_s", request->check.ttl_ms / 1000);
    http_finish_json_response(w, 200, arena, out);
}
