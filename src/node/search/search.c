/* Executes GET /v1/search; see search.h. */
#include "node/search/search.h"
#include "api/rest/admin/search.h"
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "core/catalog/browse.h"
#include "core/flagset/segment.h"
#include "core/keys/keys.h"
#include "core/secret/secret.h"
#include "core/event/event.h"
#include "node/call/pipeline.h"
#include "node/host/host.h"
#include "node/registry/registry.h"
#include "wire/jdoc/jdoc.h"

enum {
    /* The work budget of one search step. Each key, service or instance costs 1, as does every
     * COST_BYTES bytes of text. */
    STEP_COST = 2000,
    COST_BYTES = 64,
    RESULT_COST = 4,
    KEYS_PER_PAGE = 256,
    PAGE_BYTES_MAX = 1 << 20, /* a page ends early once its results are this large */
    /* To find the author of a secret's newest version, a search examines at most this many past
     * writes of the secret's key. */
    WRITES_MAX = 16,
};

struct search {
    struct call_request request;
    const struct search_query *query;
    struct span text; /* the query's text in lower case */
    struct arena *turn;
    int64_t budget;

    /* The scan continues with the items of type `kind`, after `position`. `position` is
     * "SCOPE/NAME" as in store keys, or empty at the start of each type. */
    enum search_kind kind;
    struct buf position;
    bool inclusive; /* the key at `position` has not been visited yet */

    /* If not 0, the scan has paused inside the service at `position`, and continues with the
     * instance that has this index. */
    uint32_t next_instance;
    struct search_item service;
    bool service_matches;
    uint8_t tag_bytes[SEARCH_TAGS_MAX][SEARCH_FIELD_MAX], address_bytes[SEARCH_FIELD_MAX];

    struct span *results; /* each result, encoded as JSON */
    size_t n_results, result_bytes;
    enum search_kind last_kind; /* kind of the last result */
    struct span last_position;
    bool full; /* the page is full, and at least one more match exists */
};

/* ---- matching ---- */

static void spend_bytes(struct search *s, size_t bytes)
{
    s->budget -= (int64_t)(bytes / COST_BYTES);
}

static bool contains(struct search *s, struct span text)
{
    if (!s->text.len || text.len < s->text.len)
        return !s->text.len;
    text = ascii_lower_copy(text, s->turn);
    spend_bytes(s, text.len);
    return memmem(text.data, text.len, s->text.data, s->text.len) != NULL;
}

/* True if the name contains each word of the query, so that "db pool" finds db/pool. */
static bool name_matches(struct search *s, struct span name)
{
    if (!span_contains(s->text, SPAN(" ")))
        return contains(s, name);
    name = ascii_lower_copy(name, s->turn);
    for (struct span rest = s->text; rest.len;) {
        struct span word = span_cut(&rest, ' ');
        spend_bytes(s, name.len);
        if (word.len && !span_contains(name, word))
            return false;
    }
    return true;
}

static void set_position(struct search *s, struct span position)
{
    buf_reset(&s->position);
    buf_span(&s->position, position);
    s->inclusive = false;
}

static void begin_next_kind(struct search *s)
{
    s->kind++;
    s->next_instance = 0;
    set_position(s, SPAN_NONE);
}

static void add_result(struct search *s, const struct search_item *item, struct span position)
{
    struct arena *arena = &s->request.call->arena;
    s->full = s->n_results == (size_t)s->query->limit || s->result_bytes >= PAGE_BYTES_MAX;
    if (s->full)
        return;
    struct span json = search_encode_result_item_json(item, arena);
    s->results[s->n_results++] = json;
    s->result_bytes += json.len;
    s->last_kind = item->kind;
    s->last_position = arena_copy(arena, position);
    s->budget -= RESULT_COST;
    spend_bytes(s, json.len);
}

/* ---- configs, flags and secrets ---- */

static void read_flag_tags(struct span list, struct search_item *item)
{
    while (list.len && !item->more_tags) {
        struct span tag = span_cut(&list, ',');
        while (tag.len && tag.data[0] == ' ')
            tag = span_from(tag, 1);
        while (tag.len && tag.data[tag.len - 1] == ' ')
            tag.len--;
        item->more_tags = tag.len && item->n_tags == SEARCH_TAGS_MAX;
        if (tag.len && !item->more_tags)
            item->tags[item->n_tags++] = utf8_truncate(tag, SEARCH_FIELD_MAX);
    }
}

/* Reads the flag's description, owner and tags. Returns true if one of them matches. */
static bool read_flag(struct search *s, struct span json, struct search_item *item)
{
    struct jdoc *flag;
    struct jdoc_fault error;
    spend_bytes(s, json.len);
    if (jdoc_read(json, s->turn, &flag, &error) != ERR_OK || !jdoc_is(flag, JDOC_OBJECT))
        return false;
    const struct jdoc *metadata = jdoc_get_typed(flag, "metadata", JDOC_OBJECT);
    struct span tags = jdoc_get_text(metadata, "tags");
    item->description = jdoc_get_text(flag, "description");
    if (!item->description.len)
        item->description = jdoc_get_text(metadata, "description");
    item->owner = jdoc_get_text(metadata, "owner");
    read_flag_tags(tags, item);
    return contains(s, item->description) || contains(s, item->owner) || contains(s, tags);
}

/* Returns the user who created the secret's newest version, or an empty span if unknown. The key's
 * last writer may only have deleted or re-encrypted versions. So this searches the key's history
 * for the write that added `newest`. */
static struct span find_author(struct search *s, struct span key, struct secret_version newest,
                               struct secret *scratch)
{
    const struct kv *kv = s->request.call->node->machine.kv;
    const struct kv_version *writes[WRITES_MAX];
    size_t n = kv_versions(kv, key, 0, writes, WRITES_MAX), i = 1;
    CHECK(n > 0);
    for (; i < n; i++) {
        spend_bytes(s, writes[i]->value_size);
        if (writes[i]->tombstone || secret_read(kv_value(writes[i]), scratch) != ERR_OK ||
            scratch->current != newest.number)
            break;
    }
    const struct kv_version *first = writes[i - 1];
    bool known = i < n || event_is_new_secret_version(kv, first, scratch);
    return known ? kv_author(kv, first) : SPAN_NONE;
}

static void read_secret(struct search *s, const struct kv_version *v, struct secret *record,
                        struct search_item *item)
{
    spend_bytes(s, v->value_size);
    const struct secret_version *newest =
        secret_read(kv_value(v), record) == ERR_OK ? secret_find(record, 0) : NULL;
    if (!newest)
        return;
    item->version = newest->number;
    item->updated_ms = newest->created_ms;
    item->deleted =
        newest->destroyed || secret_deleted(newest, loop_wall_ms(s->request.call->node->loop));
    item->by = find_author(s, kv_key(v), *newest, record);
}

/* True if the query looks like the start of a reference to this secret. References name a secret as
 * "NAMESPACE/PATH". The query must be a prefix of that name, and must include the slash. Otherwise
 * a search for a namespace's name would find all of its secrets. */
static bool matches_secret_reference(struct search *s, struct span position, struct span ns)
{
    return s->kind == SEARCH_SECRET && s->text.len > ns.len && s->text.len <= position.len &&
           contains(s, span_of(position.data, s->text.len));
}

static void visit_key(struct search *s, const struct kv_version *v, struct span position,
                      struct secret *scratch)
{
    struct search_item item = { .kind = s->kind, .name = position };
    item.scope = span_cut(&item.name, '/');
    bool matches = name_matches(s, item.name) || matches_secret_reference(s, position, item.scope);
    if (!item.name.len || segment_is_key(kv_key(v)) || (!matches && s->kind != SEARCH_FLAG) ||
        !call_may_access_list_item(&s->request, call_acl_resource_for_key(CALL_READ, kv_key(v))))
        return;
    if (s->kind == SEARCH_FLAG)
        matches = read_flag(s, kv_value(v), &item) || matches;
    if (s->kind == SEARCH_SECRET) {
        read_secret(s, v, scratch, &item);
    } else {
        item.version = kv_get_cumulative_version_number(v);
        item.updated_ms = kv_updated_ms(v);
        item.by = kv_author(s->request.call->node->machine.kv, v);
    }
    if (matches)
        add_result(s, &item, position);
}

static void scan_keys(struct search *s)
{
    static const enum keys_prefix_id roots[] = {
        [SEARCH_CONFIG] = KEYS_CONFIG, [SEARCH_FLAG] = KEYS_FLAG, [SEARCH_SECRET] = KEYS_SECRET
    };
    const struct kv *kv = s->request.call->node->machine.kv;
    struct span root = keys_prefix(roots[s->kind]), scope = s->query->scope;
    struct span prefix = ARENA_JOIN(s->turn, root, scope, scope.len ? SPAN("/") : SPAN_NONE);
    struct span end = kv_prefix_end(prefix, s->turn);
    struct span from =
        ARENA_JOIN(s->turn, root, buf_all(&s->position), s->inclusive ? SPAN_NONE : SPAN("\0"));
    struct secret *scratch = s->kind == SEARCH_SECRET ? ARENA_NEW(s->turn, struct secret) : NULL;
    struct kv_page page = { .next = span_compare(from, prefix) < 0 ? prefix : from };
    while (!page.over && span_compare(page.next, end) < 0) {
        enum err e = kv_page(kv, page.next, end, kv_revision(kv), KEYS_PER_PAGE, s->turn, &page);
        CHECK(e == ERR_OK);
        for (size_t i = 0; i < page.n; i++) {
            struct span position = span_from(kv_key(page.items[i]), root.len);
            visit_key(s, page.items[i], position, scratch);
            if (--s->budget <= 0 || s->full) {
                set_position(s, position);
                return;
            }
        }
        /* The range read stopped early because it had to skip many deleted keys. Treat this step's
         * budget as spent. */
        if (page.n < KEYS_PER_PAGE && !page.over) {
            s->budget = 0;
            set_position(s, span_from(page.next, root.len));
            s->inclusive = true;
            return;
        }
    }
    begin_next_kind(s);
}

/* ---- services ---- */

static struct span keep(uint8_t to[SEARCH_FIELD_MAX], struct span text)
{
    text = utf8_truncate(text, SEARCH_FIELD_MAX);
    if (text.len)
        memcpy(to, text.data, text.len);
    return span_of(to, text.len);
}

static void add_service_tag(struct search *s, struct span tag)
{
    struct search_item *item = &s->service;
    struct span shown = utf8_truncate(tag, SEARCH_FIELD_MAX);
    bool first_match = !s->service_matches && contains(s, tag);
    s->service_matches = s->service_matches || first_match;
    s->budget--;
    for (size_t i = 0; i < item->n_tags; i++)
        if (span_equal(item->tags[i], shown))
            return;
    item->more_tags = item->n_tags == SEARCH_TAGS_MAX;
    if (item->more_tags && first_match)
        item->n_tags--; /* make room for the tag by which the service was found */
    if (item->n_tags < SEARCH_TAGS_MAX) {
        item->tags[item->n_tags] = keep(s->tag_bytes[item->n_tags], tag);
        item->n_tags++;
    }
}

/* Returns "HOST:PORT", or the host alone if the instance has no port. */
static struct span address_of(struct search *s, const struct catalog_instance *i)
{
    char text[CATALOG_ADDRESS_TEXT];
    struct span host;
    if (i->address.host == CATALOG_HOST_NAME) {
        struct catalog_record r;
        catalog_read_instance_record(i, s->turn, &r);
        spend_bytes(s, i->record->value_size + (i->health ? i->health->value_size : 0));
        host = r.address.len ? r.address : i->agent->text;
    } else {
        host = span_of(text, catalog_format_address(&i->address, text));
    }
    if (!i->port)
        return arena_copy(s->turn, host);
    if (i->address.host == CATALOG_IPV6)
        return arena_format_span(s->turn, "[%.*s]:%u", SPAN_ARG(host), i->port);
    return arena_format_span(s->turn, "%.*s:%u", SPAN_ARG(host), i->port);
}

/* Scans the service's instances, starting at s->next_instance. Returns false if the search must
 * pause before all are scanned.
 *
 * The instance list may change during a pause, so instances could be skipped or counted twice. To
 * make pauses rare, each service gets a full STEP_COST of work, however little of s->budget is
 * left. */
static bool scan_instances(struct search *s, const struct catalog_service *service)
{
    const struct catalog_tags *tags = NULL;
    int64_t stop = s->budget - STEP_COST;
    for (; s->next_instance < service->instances.n; s->next_instance++) {
        const struct catalog_instance *i = service->instances.items[s->next_instance];
        if (s->budget-- < stop)
            return false;
        if (!i->record) /* Skip entries for cluster members, which only Consul's API lists. */
            continue;
        s->service.instances[catalog_instance_status(i)]++;
        for (uint32_t k = 0; i->tags != tags && k < i->tags->n; k++)
            add_service_tag(s, i->tags->items[k]);
        tags = i->tags;
        if (s->service_matches)
            continue;
        struct span address = address_of(s, i);
        s->service_matches = contains(s, address);
        if (s->service_matches)
            s->service.address = keep(s->address_bytes, address);
    }
    s->next_instance = 0;
    return true;
}

static void visit_service(struct search *s, struct span ns, const struct catalog_service *service)
{
    struct search_item *item = &s->service;
    struct span name = catalog_service_name(service, s->turn);
    /* The service's name was parsed from its first instance's record. Charge the record's size to
     * this step's work budget. */
    if (service->instances.items[0]->record)
        spend_bytes(s, service->instances.items[0]->record->value_size);
    if (!s->next_instance) {
        *item = (struct search_item){ .kind = SEARCH_SERVICE };
        s->service_matches = name_matches(s, name);
    }
    if (!scan_instances(s, service) || !s->service_matches)
        return;
    size_t wanted = item->instances[CATALOG_WARNING] + item->instances[CATALOG_CRITICAL];
    if (!s->query->unhealthy)
        wanted += item->instances[CATALOG_PASSING] + item->instances[CATALOG_MAINTENANCE];
    if (!wanted)
        return;
    uint8_t *plain = arena_alloc(s->turn, ns.len + 1);
    item->scope = span_of(plain, percent_decode(ns, plain));
    item->name = name;
    add_result(s, item, buf_all(&s->position));
}

static void scan_services(struct search *s, const struct catalog *c)
{
    struct span only = catalog_escape_name(s->query->scope, s->turn);
    while (s->budget-- > 0 && !s->full) {
        struct span key = buf_all(&s->position), from = span_cut(&key, '/'), ns;
        if (span_compare(from, only) < 0) {
            from = only;
            key = SPAN_NONE;
        }
        const struct catalog_service *service =
            catalog_seek_service(c, from, key, !s->next_instance, &ns);
        if (!service || (only.len && !span_equal(ns, only))) {
            begin_next_kind(s);
            return;
        }
        bool visible =
            service->instances.n && registry_authorize_read(&s->request, ns, service->key);
        if (!visible || !span_equal(ns, from) || !span_equal(service->key, key))
            s->next_instance = 0;
        set_position(s, ARENA_JOIN(s->turn, ns, SPAN("/"), service->key));
        if (visible)
            visit_service(s, ns, service);
    }
}

/* ---- the request ---- */

/* Runs one step, and responds if the page is complete. */
static void run(struct call_request *request)
{
    struct search *s = request->context;
    struct call *call = request->call;
    const struct catalog *catalog = registry_get_catalog_if_ready(call->node);
    if (s->kind != SEARCH_SERVICE && replica_is_stalled(call->node)) {
        call_refuse(request, ERR_UNHEALTHY);
        return;
    }
    request->consistency = CALL_LOCAL; /* only the first step waits for a read index */
    s->budget = STEP_COST;
    while (s->budget > 0 && !s->full && s->kind <= s->query->last) {
        if (s->kind != SEARCH_SERVICE) {
            scan_keys(s);
        } else if (catalog) {
            scan_services(s, catalog);
        } else {
            call_refuse_http(call, ERR_UNHEALTHY, "the service registry is still loading");
            return;
        }
    }
    /* Reserve memory for the results, their positions and the response body. */
    enum err e = call_reserve_response_memory(call, 3 * s->result_bytes);
    if (e != ERR_OK) {
        call_refuse(request, e);
    } else if (!s->full && s->kind <= s->query->last) {
        call_yield(request);
    } else {
        struct http_answer a;
        search_build_json_results_page(s->results, s->n_results, s->last_kind,
                                       s->full ? s->last_position : SPAN_NONE, &call->arena, &a);
        call->reports_age = true;
        call_answer_http(call, &a);
    }
}

static void refused(struct call_request *request, enum err e)
{
    call_refuse_http(request->call, e, NULL);
}

static void gone(struct call_request *request)
{
    struct search *s = request->context;
    buf_close(&s->position);
}

void search_handle_rest(struct call *call)
{
    static const struct call_ops ops = { .run = run, .refused = refused, .gone = gone };
    static const struct call_resource any_user = { .verb = CALL_USER };
    const struct search_query *q = call->rest->search;
    struct search *s = ARENA_NEW(&call->arena, struct search);
    s->query = q;
    s->text = ascii_lower_copy(q->text, &call->arena);
    s->turn = &call->node->turn;
    s->kind = q->first;
    s->results = ARENA_ARRAY(&call->arena, struct span, (size_t)q->limit);
    buf_open(&s->position, &call->node->alloc);
    buf_span(&s->position, q->after);
    s->request = (struct call_request){ .ops = &ops,
                                        .context = s,
                                        .resources = &any_user,
                                        .n_resources = 1,
                                        .consistency = CALL_AVAILABLE };
    call_submit(call, &s->request);
}
