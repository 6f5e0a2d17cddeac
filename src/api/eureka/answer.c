/* Writes Eureka's responses: applications and instances, in JSON or XML, full or as a delta.
 *
 * A delta has the changes of the last 3 minutes, removals first, or all instances if the member is
 * younger. It does not show the effect of changed permissions. Clients notice that only if their
 * counts differ from apps__hashcode.
 *
 * Unlike in Eureka, versions__delta is a hash of the content, and lastRenewalTimestamp is the time
 * of the last change. An instance without an instanceId gets its host name. A single instance in
 * XML keeps the status OUT_OF_SERVICE, which Eureka shows there as DOWN. A Java client rejects the
 * whole list if it cannot decode one instance, so values that it would refuse are replaced or
 * omitted. */
#include "api/eureka/eureka_int.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "wire/json/json.h"
#include "wire/xml/xml.h"

/* Records that a service owns a VIP address (a name by which Eureka clients look up instances). A
 * service owns the VIP address "pay" if both of these hold:
 * - One of its instances lists "pay".
 * - The user who registered that instance is allowed to register a service named "pay". */
struct vip_owner {
    struct span vip; /* the VIP address, escaped and lower-cased by catalog_escape_name */
    const struct catalog_service *service;
    struct vip_owner *next;
};

/* A copy of one instance of a large response, which another thread encodes later; see struct
 * eureka_remainder. */
struct eureka_listed_instance {
    struct eureka_instance_snapshot copy;
    /* An array of two strings: the instance's vipAddress and secureVipAddress. Addresses that the
     * instance is not allowed to use have been removed from them. If NULL, the registered values
     * are used. */
    const struct span *vips;
    bool deleted;
    bool begins_app; /* true for the first instance of an application element */
    struct eureka_listed_instance *next;
};

struct response_writer {
    const struct eureka_call *call;
    const struct eureka_view *view;
    struct arena *arena;
    struct arena scratch; /* reset for each instance */
    struct buf *b;
    struct jsonw w;
    /* Number of instances per status, for apps__hashcode. A full response counts the instances that
     * it lists; a delta counts all that exist. */
    size_t counts[EUREKA_STATUSES];
    bool open; /* an application element is open */
    bool owners_found;
    /* Set once the response has grown large. The remaining instances are then copied here, for
     * another thread to encode. */
    struct eureka_remainder *remainder;
    /* Maps the hash of a VIP address to a list of struct vip_owner. Filled on first use. */
    struct map owners;
    /* For a delta: the set of instances and hosts with recent provisional writes, by id_hash. */
    struct map provisional;
    /* For a delta: the set of deregistrations that it already lists, by deletion_hash. */
    struct map deleted;
};

/* ---- writing either JSON or XML ---- */

static void tag(struct response_writer *t, const char *name, bool end)
{
    buf_text(t->b, end ? "</" : "<");
    buf_text(t->b, name);
    buf_u8(t->b, '>');
}

static void object(struct response_writer *t, const char *name)
{
    if (t->call->json)
        jsonw_put_object(&t->w, name);
    else
        tag(t, name, false);
}

/* Starts a list item: an object in JSON, or the element `name` in XML, where a list is just a
 * series of sibling elements. */
static void item(struct response_writer *t, const char *name)
{
    if (t->call->json)
        jsonw_object(&t->w);
    else
        tag(t, name, false);
}

static void object_end(struct response_writer *t, const char *name)
{
    if (t->call->json)
        jsonw_object_end(&t->w);
    else
        tag(t, name, true);
}

static void list(struct response_writer *t, const char *name)
{
    if (t->call->json)
        jsonw_put_array(&t->w, name);
}

static void list_end(struct response_writer *t)
{
    if (t->call->json)
        jsonw_array_end(&t->w);
}

static void text(struct response_writer *t, const char *name, struct span value)
{
    if (t->call->json) {
        jsonw_put_text(&t->w, name, value);
        return;
    }
    tag(t, name, false);
    xml_write_text(value, t->b);
    tag(t, name, true);
}

static struct span decimal(struct response_writer *t, int64_t value)
{
    char out[24];
    int n = snprintf(out, sizeof(out), "%lld", (long long)value);
    return arena_copy(&t->scratch, span_of(out, (size_t)n));
}

static void number(struct response_writer *t, const char *name, int64_t value)
{
    if (t->call->json)
        jsonw_put_number(&t->w, name, value);
    else
        text(t, name, decimal(t, value));
}

static void port(struct response_writer *t, const char *name, uint16_t value, bool on)
{
    const char *enabled = on ? "true" : "false";
    if (!t->call->json) {
        buf_format(t->b, "<%s enabled=\"%s\">%u</%s>", name, enabled, value, name);
        return;
    }
    jsonw_put_object(&t->w, name);
    jsonw_put_number(&t->w, "$", value);
    jsonw_put_string(&t->w, "@enabled", enabled);
    jsonw_object_end(&t->w);
}

/* Starts an object that names the Java class into which clients decode it. */
static void object_with_class(struct response_writer *t, const char *name, const char *class)
{
    if (!t->call->json) {
        buf_format(t->b, "<%s class=\"%s\">", name, class);
        return;
    }
    object(t, name);
    text(t, "@class", span_text(class));
}

static void write_metadata(struct response_writer *t, const struct catalog_pair *list_of, size_t n)
{
    if (n)
        object(t, "metadata");
    else
        object_with_class(t, "metadata", "java.util.Collections$EmptyMap");
    for (size_t i = 0; i < n; i++) {
        if (list_of[i].name.len > EUREKA_META_NAME_MAX)
            continue;
        if (t->call->json) {
            jsonw_key(&t->w, list_of[i].name);
            jsonw_text(&t->w, list_of[i].value);
            continue;
        }
        buf_u8(t->b, '<');
        xml_write_name(list_of[i].name, t->b);
        buf_u8(t->b, '>');
        xml_write_text(list_of[i].value, t->b);
        buf_text(t->b, "</");
        xml_write_name(list_of[i].name, t->b);
        buf_u8(t->b, '>');
    }
    object_end(t, "metadata");
}

/* ---- an instance ---- */

static void write_data_center(struct response_writer *t, const struct eureka_info *info)
{
    bool amazon = span_is(info->center, "Amazon");
    object_with_class(t, "dataCenterInfo",
                      amazon ? "com.netflix.appinfo.AmazonInfo"
                             : "com.netflix.appinfo.InstanceInfo$DefaultDataCenterInfo");
    text(t, "name", info->center);
    if (amazon)
        write_metadata(t, info->center_meta, info->n_center_meta);
    object_end(t, "dataCenterInfo");
}

static void write_lease(struct response_writer *t, const struct eureka_info *info)
{
    object(t, "leaseInfo");
    number(t, "renewalIntervalInSecs", info->renew_s);
    number(t, "durationInSecs", info->ttl_s);
    number(t, "registrationTimestamp", info->registered_ms);
    number(t, "lastRenewalTimestamp", info->updated_ms);
    number(t, "evictionTimestamp", 0);
    number(t, "serviceUpTimestamp", info->up_ms);
    object_end(t, "leaseInfo");
}

static void texts(struct response_writer *t, const struct eureka_info *info, int from, int to)
{
    for (int i = from; i <= to; i++)
        if (info->texts[i].len)
            text(t, eureka_text_names[i], info->texts[i]);
}

/* Writes the form requested by "X-Eureka-Accept: compact". */
static void write_compact(struct response_writer *t, const struct eureka_info *info)
{
    texts(t, info, EUREKA_ID, EUREKA_IP);
    text(t, "status", span_text(eureka_status_text(info->status)));
    texts(t, info, EUREKA_VIP_NAME, EUREKA_SVIP_NAME);
    port(t, "port", info->port, info->port_on);
    port(t, "securePort", info->secure_port, info->secure_on);
    write_data_center(t, info);
    number(t, "lastUpdatedTimestamp", info->updated_ms);
    text(t, "actionType", span_text(info->action));
}

static void write_full(struct response_writer *t, const struct eureka_info *info)
{
    texts(t, info, EUREKA_ID, EUREKA_SID);
    text(t, "status", span_text(eureka_status_text(info->status)));
    text(t, t->call->json ? "overriddenStatus" : "overriddenstatus",
         span_text(eureka_status_text(info->overridden)));
    port(t, "port", info->port, info->port_on);
    port(t, "securePort", info->secure_port, info->secure_on);
    number(t, "countryId", info->country);
    write_data_center(t, info);
    write_lease(t, info);
    write_metadata(t, info->meta, info->n_meta);
    texts(t, info, EUREKA_GROUP, EUREKA_COORDINATES);
    text(t, "lastUpdatedTimestamp", decimal(t, info->updated_ms));
    text(t, "lastDirtyTimestamp", decimal(t, info->dirty_ms));
    text(t, "actionType", span_text(info->action));
    texts(t, info, EUREKA_ASG, EUREKA_ASG);
}

/* Writes an instance's fields, in the compact form if the client asked for it. A request for a
 * single instance always gets the full form, as in Eureka. */
static void write_fields(struct response_writer *t, const struct eureka_info *info)
{
    if (t->call->compact && t->call->op != EUREKA_INSTANCE && t->call->op != EUREKA_ANY_APP)
        write_compact(t, info);
    else
        write_full(t, info);
}

/* ---- applications ---- */

static void begin_app(struct response_writer *t, struct span name)
{
    if (t->open)
        return;
    text(t, "name", name);
    list(t, "instance");
    t->open = true;
}

static void add_owner(struct response_writer *t, const struct catalog_instance *i, struct span vip)
{
    uint64_t hash = hash_bytes(vip, 0);
    struct vip_owner *first = map_get(&t->owners, hash);
    /* Skip the service if it is already listed as an owner of this VIP address, or if it is not
     * allowed to use the address. Instances are visited service by service, so a duplicate can only
     * be at the head of the list. */
    if ((first && first->service == i->service && span_equal(first->vip, vip)) ||
        !t->view->may_join(t->view->context, i, vip))
        return;
    struct vip_owner *added = ARENA_NEW(t->arena, struct vip_owner);
    *added = (struct vip_owner){ arena_copy(t->arena, vip), i->service, first };
    map_set(&t->owners, hash, added);
}

static void add_owners(struct response_writer *t, const struct catalog_instance *i,
                       struct arena *scratch)
{
    struct eureka_info info;
    eureka_info_from_instance(i, scratch, &info);
    struct span all =
        ARENA_JOIN(scratch, info.texts[EUREKA_VIP_NAME], SPAN(","), info.texts[EUREKA_SVIP_NAME]);
    for (struct span vip; eureka_next_vip(&all, &vip);)
        if (vip.len)
            add_owner(t, i, catalog_escape_name(vip, scratch));
}

static void find_owners(struct response_writer *t)
{
    const struct catalog_service *s;
    struct catalog_iterator walk;
    struct arena scratch;
    t->owners_found = true;
    arena_open(&scratch, t->arena->alloc);
    catalog_iterate_services(t->view->catalog, eureka_namespace(t->call), &walk);
    while ((s = catalog_next_service(&walk)) != NULL)
        for (uint32_t k = 0; k < s->instances.n; k++) {
            if (s->instances.items[k]->record)
                add_owners(t, s->instances.items[k], &scratch);
            arena_reset(&scratch);
        }
    arena_close(&scratch);
}

/* True if the VIP address belongs to another service, and the user who registered instance `i` is
 * not allowed to register that service.
 *
 * An address such as "pay" has two kinds of owner:
 * - the service named "pay"
 * - any service that lists the address and has permission to do so (struct vip_owner)
 *
 * Finding the second kind requires reading every registration, so a request for a single
 * application checks only the first. */
static bool is_foreign_vip(struct response_writer *t, const struct catalog_instance *i,
                           struct span vip)
{
    const struct eureka_view *view = t->view;
    struct span key = catalog_escape_name(vip, &t->scratch);
    if (!vip.len || span_equal(key, i->service->key) || view->may_join(view->context, i, key))
        return false;
    if (catalog_find_service(view->catalog, eureka_namespace(t->call), vip))
        return true;
    if (!t->owners_found && t->call->op != EUREKA_APP)
        find_owners(t);
    for (const struct vip_owner *o = map_get(&t->owners, hash_bytes(key, 0)); o; o = o->next)
        if (span_equal(o->vip, key) && !view->may_join(view->context, i, o->service->key))
            return true;
    return false;
}

/* True if the instance's VIP addresses must be checked against the permissions of the user who
 * registered it. An instance that was registered before authentication was enabled has no such
 * user, and keeps all its VIP addresses. */
static bool needs_vip_check(const struct response_writer *t, const struct catalog_instance *i)
{
    return t->view->may_join && !i->has_only_service_name && kv_author(t->view->kv, i->record).len;
}

static bool is_lookup_by_vip(const struct eureka_call *c)
{
    return c->op == EUREKA_VIP || c->op == EUREKA_SVIP;
}

/* Returns `list`, an instance's VIP addresses, without those that belong to another service. They
 * are filtered on each read instead of at registration, because the other service may register
 * later.
 *
 * Even the list of all applications needs this filter, because Java clients resolve VIP addresses
 * from that list. */
static struct span without_foreign_vips(struct response_writer *t, const struct catalog_instance *i,
                                        struct span list)
{
    bool removed = false;
    struct buf kept;
    if (!needs_vip_check(t, i))
        return list;
    buf_open(&kept, t->scratch.alloc);
    for (struct span rest = list, vip; eureka_next_vip(&rest, &vip);) {
        if (is_foreign_vip(t, i, vip)) {
            removed = true;
            continue;
        }
        buf_text(&kept, kept.len ? "," : "");
        buf_span(&kept, vip);
    }
    if (removed)
        list = arena_copy(&t->scratch, buf_all(&kept));
    buf_close(&kept);
    return list;
}

/* True if the value of a JSON field is a string that lists only VIP addresses which instance `i`
 * may use. `text` is raw JSON without escapes, and starts at the colon after the field's name. The
 * string's opening quote must directly follow the colon, or else the result is false. */
static bool field_has_allowed_vips(struct response_writer *t, const struct catalog_instance *i,
                                   struct span text)
{
    if (!span_starts(text, SPAN(":\"")))
        return false;
    text = span_from(text, 2);
    for (struct span list = span_cut(&text, '"'), vip; eureka_next_vip(&list, &vip);)
        if (is_foreign_vip(t, i, vip))
            return false;
    return true;
}

/* True if the instance might list a VIP address that belongs to another service; false if it
 * certainly does not. This function searches the record's raw JSON, which is much faster than
 * parsing it.
 *
 * It examines every field named "vipAddress" or "secureVipAddress". It also examines "name", the
 * service name. That name serves as the VIP address of an instance that was not registered through
 * Eureka's API. */
static bool might_have_foreign_vip(struct response_writer *t, const struct catalog_instance *i)
{
    struct span rest = kv_value(i->record), name = SPAN("{\"name\""), suffix = SPAN("ipAddress\"");
    if (!span_starts(rest, name) || memchr(rest.data, '\\', rest.len) ||
        !field_has_allowed_vips(t, i, span_from(rest, name.len)))
        return true;
    for (const uint8_t *at; (at = memmem(rest.data, rest.len, suffix.data, suffix.len)) != NULL;) {
        rest = span_from(rest, (size_t)(at - rest.data) + suffix.len);
        if (!field_has_allowed_vips(t, i, rest))
            return true;
    }
    return false;
}

/* Reads an instance's info. Returns false if it lacks the VIP address that the request asks for. */
static bool read_info(struct response_writer *t, const struct catalog_instance *i,
                      struct eureka_info *out)
{
    const struct eureka_call *c = t->call;
    bool by_vip = is_lookup_by_vip(c);
    struct span *plain = &out->texts[EUREKA_VIP_NAME], *secure = &out->texts[EUREKA_SVIP_NAME];
    if (by_vip && (eureka_instance_certainly_lacks_vip(i, c->id) ||
                   !eureka_instance_might_have_vip(i, c->id)))
        return false;
    eureka_info_from_instance(i, &t->scratch, out);
    *plain = without_foreign_vips(t, i, *plain);
    *secure = without_foreign_vips(t, i, *secure);
    return !by_vip || eureka_vip_list_contains(c->op == EUREKA_VIP ? *plain : *secure, c->id);
}

static int64_t last_revision(const struct catalog_instance *i)
{
    const struct catalog_instance *host = i->agent->itself;
    const struct kv_version *all[] = { i->record,
                                       i->health,
                                       i->maintenance,
                                       host ? host->record : NULL,
                                       host ? host->health : NULL,
                                       host ? host->maintenance : NULL };
    int64_t last = 0;
    for (size_t k = 0; k < sizeof(all) / sizeof(all[0]); k++)
        if (all[k] && all[k]->mod_revision > last)
            last = all[k]->mod_revision;
    return last;
}

/* Hashes an instance's host (`agent`) and ID. An empty `id` stands for the host itself. */
static uint64_t id_hash(struct span agent, struct span id)
{
    return hash_bytes(id, hash_bytes(agent, 0));
}

static bool changed_recently(const struct response_writer *t, const struct catalog_instance *i)
{
    int64_t since = t->view->since;
    if (last_revision(i) > since ||
        (i->service->revision > since &&
         catalog_host_deletion_revision(t->view->catalog, i->agent) > since))
        return true;
    return t->provisional.n &&
           (map_get(&t->provisional, id_hash(i->agent->text, catalog_instance_id(i))) ||
            map_get(&t->provisional, id_hash(i->agent->text, SPAN(""))));
}

static bool within_budget(const struct response_writer *t)
{
    size_t copied = t->remainder ? t->remainder->bytes : 0;
    return !t->view->charge || t->view->charge(t->view->context, t->b->len + copied);
}

/* Writes one service instance into a Eureka list response. For an application's first instance, it
 * also opens the enclosing "application" element. */
static void write_listed(struct response_writer *t, struct eureka_info *info, bool deleted)
{
    if (deleted)
        info->action = "DELETED";
    if (!t->open && t->call->op != EUREKA_APP)
        item(t, "application");
    begin_app(t, info->texts[EUREKA_APP_NAME]);
    item(t, "instance");
    write_fields(t, info);
    object_end(t, "instance");
}

/* Copies an instance into t->remainder, so that another thread can encode it later. `info` is the
 * instance's parsed registration, or NULL if it has not been parsed. */
static void copy_listed(struct response_writer *t, const struct catalog_instance *i,
                        const struct eureka_info *info, bool deleted)
{
    struct eureka_remainder *r = t->remainder;
    struct eureka_listed_instance *x = ARENA_NEW(t->arena, struct eureka_listed_instance);
    *x = (struct eureka_listed_instance){ .deleted = deleted, .begins_app = !t->open };
    eureka_take_instance_snapshot(i, t->arena, &x->copy);
    r->bytes += sizeof(*x) + x->copy.record.len + x->copy.service.len + x->copy.id.len +
                x->copy.maintenance_reason.len;
    if (info) {
        struct span *vips = ARENA_ARRAY(t->arena, struct span, 2);
        vips[0] = arena_copy(t->arena, info->texts[EUREKA_VIP_NAME]);
        vips[1] = arena_copy(t->arena, info->texts[EUREKA_SVIP_NAME]);
        x->vips = vips;
        r->bytes += vips[0].len + vips[1].len;
    }
    *(r->last ? &r->last->next : &r->first) = x;
    r->last = x;
    t->open = true;
}

/* Stops encoding instances on this thread once the response body is large. The remaining instances
 * are then copied into view->remainder, for another thread to encode. Does nothing if
 * view->remainder is NULL. */
static void begin_remainder_if_large(struct response_writer *t)
{
    struct eureka_remainder *r = t->view->remainder;
    if (!r || t->remainder || t->call->op == EUREKA_APP || t->b->len <= r->after_bytes)
        return;
    t->remainder = r;
    r->open = t->open;
    r->comma = t->w.comma;
}

/* Adds an instance to the response if it matches the request. Once the response is large, the
 * instance is only copied, to be encoded later on a worker thread. */
static void write_instance(struct response_writer *t, const struct catalog_instance *i,
                           bool deleted)
{
    struct eureka_info info;
    enum eureka_status status;
    if (!within_budget(t))
        return;
    arena_reset(&t->scratch);
    bool there = eureka_get_effective_status(i, &t->scratch, &status);
    bool delta = t->call->op == EUREKA_DELTA;
    if (delta && there && !deleted)
        t->counts[status]++;
    if (!i->record || there == deleted || (delta && !changed_recently(t, i)))
        return;
    bool parsed = !t->remainder || is_lookup_by_vip(t->call) ||
                  (needs_vip_check(t, i) && might_have_foreign_vip(t, i));
    if (parsed && !read_info(t, i, &info))
        return;
    if (!delta)
        t->counts[status]++;
    begin_remainder_if_large(t);
    if (t->remainder)
        copy_listed(t, i, parsed ? &info : NULL, deleted);
    else
        write_listed(t, &info, deleted);
}

static void end_app(struct response_writer *t)
{
    if (t->open && !t->remainder) {
        list_end(t);
        object_end(t, "application");
    }
    t->open = false;
}

/* Writes a service's instances. A delta response has two "application" elements for the service:
 * first the deleted instances, then the live ones.
 *
 * They are separate because a Java client that does not know the application yet copies the whole
 * element, including any deleted instances. Deletions come first because the npm clients identify
 * instances by host and port, so a later deletion could remove a new instance at the same
 * address. */
static void write_service(struct response_writer *t, const struct catalog_service *s)
{
    if (t->call->op == EUREKA_DELTA && (s->revision > t->view->since || t->provisional.n)) {
        for (uint32_t i = 0; i < s->instances.n; i++)
            write_instance(t, s->instances.items[i], true);
        for (uint32_t i = 0; i < s->hidden.n; i++)
            write_instance(t, s->hidden.items[i], true);
        end_app(t);
    }
    for (uint32_t i = 0; i < s->instances.n; i++)
        write_instance(t, s->instances.items[i], false);
}

/* ---- deregistered instances ---- */

/* Returns a hash that identifies a deleted instance, so that a delta response does not list the
 * same deletion twice. The hash covers not just the instance ID but also the host, port and VIP
 * address, because some clients use those to find the instance to delete. */
static uint64_t deletion_hash(const struct eureka_info *info)
{
    static const int fields[] = { EUREKA_APP_NAME, EUREKA_ID, EUREKA_HOST, EUREKA_VIP_NAME };
    uint64_t hash = info->port;
    for (size_t i = 0; i < sizeof(fields) / sizeof(*fields); i++)
        hash = hash_bytes(info->texts[fields[i]], hash);
    return hash;
}

static void write_deleted(struct response_writer *t, struct eureka_info *info)
{
    enum eureka_status status;
    struct catalog_record r;
    const struct catalog_instance *i = eureka_find_instance(
        t->view->catalog, eureka_namespace(t->call), info->texts[EUREKA_APP_NAME],
        info->texts[EUREKA_ID], SPAN_NONE, &t->scratch, &r);
    if (i && eureka_get_effective_status(i, &t->scratch, &status))
        return; /* Report no deletion, because another host has registered the instance again. */
    uint64_t hash = deletion_hash(info);
    if (map_get(&t->deleted, hash))
        return;
    map_set(&t->deleted, hash, t);
    info->action = "DELETED";
    item(t, "application");
    begin_app(t, info->texts[EUREKA_APP_NAME]);
    item(t, "instance");
    write_fields(t, info);
    object_end(t, "instance");
    end_app(t);
}

/* Reports a deleted instance of which only the store key is left, because its record was compacted.
 * Up to three Eureka instance IDs map to the same store key, so a deletion is written for each.
 * Clients ignore the IDs that they do not know. */
static void write_deleted_from_key(struct response_writer *t, const struct catalog_key_parts *p)
{
    struct catalog_record plain = { .name = p->service };
    struct eureka_info info;
    size_t front = p->service.len + 1;
    if (http_decode(p->service, false, &t->scratch, &plain.name) != ERR_OK)
        return;
    eureka_info_from_record(&plain, p->service, p->agent, p->id, &t->scratch, &info);
    write_deleted(t, &info);
    info.texts[EUREKA_ID] = p->id;
    write_deleted(t, &info);
    if (span_starts(p->id, p->service) && p->id.len > front && p->id.data[front - 1] == ':') {
        info.texts[EUREKA_ID] = span_from(p->id, front);
        write_deleted(t, &info);
    }
}

static void visit_tombstone(void *context, const struct catalog_key_parts *p,
                            const struct kv_version *tombstone)
{
    struct response_writer *t = context;
    struct catalog_record last;
    struct eureka_info info;
    if (!within_budget(t) ||
        (t->view->may_read && !t->view->may_read(t->view->context, p->ns, p->service)))
        return;
    arena_reset(&t->scratch);
    const struct kv_version *before =
        kv_get(t->view->kv, kv_key(tombstone), tombstone->mod_revision - 1);
    if (!before || !catalog_decode_record(kv_value(before), &t->scratch, &last)) {
        write_deleted_from_key(t, p);
        return;
    }
    eureka_info_from_record(&last, p->service, p->agent, p->id, &t->scratch, &info);
    info.updated_ms = kv_updated_ms(tombstone);
    write_deleted(t, &info);
}

/* Notes that an instance has a recent provisional write. If the instance no longer exists, adds it
 * to the delta response as deleted, along with its details. The details come from `record`, or from
 * the committed record if `record` is a provisional deregistration, which has none. */
static void visit_provisional(void *context, const struct catalog_key_parts *p,
                              const struct kv_version *record)
{
    struct response_writer *t = context;
    struct catalog_record last;
    struct eureka_info info;
    if (!span_equal(p->ns, eureka_namespace(t->call)))
        return;
    map_set(&t->provisional, id_hash(p->agent, p->id), t);
    if (!record || !p->id.len || catalog_find_instance_by_key(t->view->catalog, p) ||
        !within_budget(t) ||
        (t->view->may_read && !t->view->may_read(t->view->context, p->ns, p->service)))
        return;
    arena_reset(&t->scratch);
    const struct kv_version *stored = kv_get(t->view->kv, kv_key(record), 0);
    if (!catalog_decode_record(kv_value(record), &t->scratch, &last) &&
        !(stored && catalog_decode_record(kv_value(stored), &t->scratch, &last)))
        return;
    eureka_info_from_record(&last, p->service, p->agent, p->id, &t->scratch, &info);
    info.updated_ms = kv_updated_ms(record);
    write_deleted(t, &info);
}

/* ---- responses ---- */

static bool may_read(const struct response_writer *t, const struct catalog_service *s)
{
    return !t->view->may_read ||
           t->view->may_read(t->view->context, eureka_namespace(t->call), s->key);
}

/* Writes Eureka's field versions__delta: 1 for a full list, and a hash of the content for a delta.
 * The hash is never 1, and fits the 32-bit integer into which some clients parse it.
 *
 * A hash is used because different deltas need different versions, even if they come from different
 * members. py_eureka_client skips a delta whose version and apps__hashcode are the same as last
 * time. */
static void write_version(struct response_writer *t)
{
    uint64_t version = 1;
    if (t->call->op == EUREKA_DELTA)
        version = 2 + hash_bytes(buf_all(t->b), 0) % (INT32_MAX - 1);
    text(t, "versions__delta", decimal(t, (int64_t)version));
}

/* Writes apps__hashcode, such as "DOWN_1_UP_3_", by which clients detect a missed change. */
static void write_hashcode(struct response_writer *t)
{
    struct buf b;
    buf_open(&b, t->scratch.alloc);
    for (int i = 0; i < EUREKA_STATUSES; i++)
        if (t->counts[i])
            buf_format(&b, "%s_%zu_", eureka_status_text((enum eureka_status)i), t->counts[i]);
    text(t, "apps__hashcode", buf_all(&b));
    buf_close(&b);
}

static void end_apps(struct response_writer *t)
{
    end_app(t);
    list_end(t);
    write_version(t);
    write_hashcode(t);
    object_end(t, "applications");
}

static void write_apps(struct response_writer *t)
{
    const struct catalog_service *s;
    struct catalog_iterator walk;
    object(t, "applications");
    list(t, "application");
    if (t->call->op == EUREKA_DELTA) {
        catalog_visit_deregistered_since(t->view->catalog, eureka_namespace(t->call),
                                         t->view->since, visit_tombstone, t);
        catalog_visit_provisional_value_history(t->view->catalog, visit_provisional, t);
    }
    catalog_iterate_services(t->view->catalog, eureka_namespace(t->call), &walk);
    while ((s = catalog_next_service_including_empty(&walk)) != NULL)
        if ((s->instances.n || (s->hidden.n && t->call->op == EUREKA_DELTA)) && may_read(t, s)) {
            write_service(t, s);
            end_app(t);
        }
    if (t->remainder)
        memcpy(t->remainder->counts, t->counts, sizeof(t->counts));
    else
        end_apps(t);
}

static bool write_app(struct response_writer *t)
{
    const struct catalog_service *s =
        catalog_find_service(t->view->catalog, eureka_namespace(t->call), t->call->app);
    size_t n = 0;
    object(t, "application");
    if (s)
        write_service(t, s);
    end_app(t);
    for (int i = 0; i < EUREKA_STATUSES; i++)
        n += t->counts[i];
    return n > 0;
}

static const struct catalog_instance *find_anywhere(const struct response_writer *t)
{
    const struct catalog_service *s;
    const struct catalog_instance *i = NULL;
    struct catalog_record r;
    struct catalog_iterator walk;
    catalog_iterate_services(t->view->catalog, eureka_namespace(t->call), &walk);
    while (!i && (s = catalog_next_service(&walk)) != NULL)
        if (may_read(t, s))
            i = eureka_find_instance(t->view->catalog, eureka_namespace(t->call),
                                     catalog_service_name(s, t->arena), t->call->id, SPAN_NONE,
                                     t->arena, &r);
    return i;
}

static bool write_single_instance(struct response_writer *t)
{
    const struct eureka_call *c = t->call;
    struct catalog_record r;
    const struct catalog_instance *i =
        c->op == EUREKA_ANY_APP ? find_anywhere(t)
                                : eureka_find_instance(t->view->catalog, eureka_namespace(t->call),
                                                       c->app, c->id, t->view->agent, t->arena, &r);
    struct eureka_info info;
    enum eureka_status status;
    if (!i || !eureka_get_effective_status(i, t->arena, &status))
        return false;
    eureka_info_from_instance(i, t->arena, &info);
    object(t, "instance");
    write_fields(t, &info);
    object_end(t, "instance");
    return true;
}

bool eureka_build_read_response(const struct eureka_call *c, const struct eureka_view *view,
                                struct arena *arena, struct buf *body)
{
    struct response_writer t = { .call = c, .view = view, .arena = arena, .b = body };
    bool found = true;
    arena_open(&t.scratch, arena->alloc);
    map_open(&t.owners, arena->alloc);
    map_open(&t.provisional, arena->alloc);
    map_open(&t.deleted, arena->alloc);
    jsonw_open(&t.w, body);
    if (c->json)
        jsonw_object(&t.w);
    if (c->op == EUREKA_APP)
        found = write_app(&t);
    else if (c->op == EUREKA_INSTANCE || c->op == EUREKA_ANY_APP)
        found = write_single_instance(&t);
    else
        write_apps(&t);
    if (c->json && found && !t.remainder)
        jsonw_object_end(&t.w);
    map_close(&t.deleted);
    map_close(&t.provisional);
    map_close(&t.owners);
    arena_close(&t.scratch);
    return found;
}

bool eureka_finish_application_list(const struct eureka_call *c,
                                    const struct eureka_remainder *remainder, size_t bytes_max,
                                    struct buf *body)
{
    struct response_writer t = { .call = c,
                                 .b = body,
                                 .w = { .out = body, .comma = remainder->comma },
                                 .open = remainder->open };
    struct eureka_info info;
    memcpy(t.counts, remainder->counts, sizeof(t.counts));
    arena_open(&t.scratch, body->alloc);
    for (const struct eureka_listed_instance *x = remainder->first; x && body->len <= bytes_max;
         x = x->next) {
        arena_reset(&t.scratch);
        eureka_info_from_snapshot(&x->copy, &t.scratch, &info);
        if (x->vips) {
            info.texts[EUREKA_VIP_NAME] = x->vips[0];
            info.texts[EUREKA_SVIP_NAME] = x->vips[1];
        }
        if (x->begins_app)
            end_app(&t);
        write_listed(&t, &info, x->deleted);
    }
    end_apps(&t);
    if (c->json)
        jsonw_object_end(&t.w);
    arena_close(&t.scratch);
    return body->len <= bytes_max;
}
