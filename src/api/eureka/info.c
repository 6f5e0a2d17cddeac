/* Converts between Eureka's InstanceInfo and a catalog record. */
#include "api/eureka/eureka_int.h"
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"

static const char *const statuses[EUREKA_STATUSES] = { "DOWN", "OUT_OF_SERVICE", "STARTING",
                                                       "UNKNOWN", "UP" };

const char *eureka_status_text(enum eureka_status s)
{
    CHECK(s < EUREKA_STATUSES);
    return statuses[s];
}

bool eureka_equal_ignoring_case(struct span a, struct span b)
{
    bool same = a.len == b.len;
    for (size_t i = 0; same && i < a.len; i++)
        same = http_lower(a.data[i]) == http_lower(b.data[i]);
    return same;
}

bool eureka_parse_status(struct span text, enum eureka_status *out)
{
    for (int i = 0; i < EUREKA_STATUSES; i++)
        if (eureka_equal_ignoring_case(text, span_text(statuses[i]))) {
            *out = (enum eureka_status)i;
            return true;
        }
    return false;
}

struct span eureka_parse_data_center(struct span name)
{
    static const char *const names[] = { "MyOwn", "Netflix", "Amazon" };
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++)
        if (eureka_equal_ignoring_case(name, span_text(names[i])))
            return span_text(names[i]);
    return SPAN_NONE;
}

static struct span to_upper_case(struct span s, struct arena *arena)
{
    uint8_t *out = arena_alloc(arena, s.len + 1);
    for (size_t i = 0; i < s.len; i++)
        out[i] = s.data[i] >= 'a' && s.data[i] <= 'z' ? (uint8_t)(s.data[i] - 32) : s.data[i];
    return span_of(out, s.len);
}

static struct span joined(struct span a, struct span b, struct arena *arena)
{
    return ARENA_JOIN(arena, a, SPAN(":"), b);
}

/* ---- instance IDs, which are unique per host in the catalog, but only per app in Eureka ---- */

/* True if a colon-separated component of the ID is the app's name, as in Spring's
 * "host:app:port". */
static bool names_app(struct span id, struct span app)
{
    for (size_t from = 0, i = 0; i <= id.len; i++) {
        if (i < id.len && id.data[i] != ':')
            continue;
        if (eureka_equal_ignoring_case(span_of(id.data + from, i - from), app))
            return true;
        from = i + 1;
    }
    return false;
}

static struct span catalog_id_of(struct span app, struct span id, struct arena *arena)
{
    return names_app(id, app) ? id : joined(catalog_escape_name(app, arena), id, arena);
}

/* ---- Eureka fields that the catalog lacks, stored in the record's extra pairs ---- */

enum { MORE_MAX = EUREKA_TEXTS + 16 };

struct pair_list {
    struct catalog_pair *pairs;
    size_t n;
    struct arena *arena;
};

static void save(struct pair_list *s, const char *name, struct span value)
{
    if (value.len)
        s->pairs[s->n++] = (struct catalog_pair){ span_text(name), value };
}

static void save_number(struct pair_list *s, const char *name, int64_t value, int64_t usual)
{
    if (value != usual)
        save(s, name, arena_format_span(s->arena, "%lld", (long long)value));
}

#define CENTER_META "dataCenter."

static void save_center(struct pair_list *s, const struct eureka_info *info)
{
    for (size_t i = 0; i < info->n_center_meta; i++) {
        s->pairs[s->n++] = (struct catalog_pair){ ARENA_JOIN(s->arena, span_text(CENTER_META),
                                                             info->center_meta[i].name),
                                                  info->center_meta[i].value };
    }
}

/* Some of Eureka's fields have no counterpart in a catalog record. This function stores them as
 * extra name-value pairs of the record. `id` is the catalog's ID for the instance, and `client_id`
 * is the ID that the client gave. */
static void save_more(const struct eureka_info *info, struct span id, struct span client_id,
                      struct arena *arena, struct catalog_record *out)
{
    struct pair_list s = { .arena = arena };
    s.pairs = ARENA_ARRAY(arena, struct catalog_pair, MORE_MAX + info->n_center_meta);
    for (int i = 0; i < EUREKA_TEXTS; i++)
        if (i != EUREKA_ID && i != EUREKA_APP_NAME && i != EUREKA_IP &&
            !(i == EUREKA_COORDINATES && span_is(info->texts[i], "false")))
            save(&s, eureka_text_names[i], info->texts[i]);
    if (!span_equal(client_id, id))
        save(&s, eureka_text_names[EUREKA_ID], client_id);
    save_number(&s, "port", info->port_on ? -1 : info->port, -1);
    save_number(&s, "securePort", info->secure_port, 0);
    save(&s, "secure", info->secure_on ? SPAN("true") : SPAN_NONE);
    save_number(&s, "countryId", info->country, 1);
    save_number(&s, "renewalIntervalInSecs", info->renew_s, EUREKA_RENEW_S);
    save_number(&s, "lastDirtyTimestamp", info->dirty_ms, 0);
    save(&s, "dataCenter", span_is(info->center, "MyOwn") ? SPAN_NONE : info->center);
    if (info->status != EUREKA_UP)
        save(&s, "status", span_text(statuses[info->status]));
    if (info->overridden == EUREKA_UP)
        save(&s, "overriddenStatus", SPAN("UP"));
    save_center(&s, info);
    CHECK(s.n <= MORE_MAX + info->n_center_meta);
    out->more = s.pairs;
    out->n_more = s.n;
}

/* ---- from registration to record ---- */

static struct span find_pair(const struct catalog_pair *pairs, size_t n, const char *name)
{
    for (size_t i = 0; i < n; i++)
        if (span_is(pairs[i].name, name))
            return pairs[i].value;
    return SPAN_NONE;
}

/* Creates the heartbeat check. If the client reports a status other than UP, also creates a check
 * that is critical. */
static void make_checks(const struct eureka_info *info, struct span id, struct arena *arena,
                        struct catalog_record *out)
{
    struct catalog_check *c = ARENA_ARRAY(arena, struct catalog_check, 2);
    c[0] = (struct catalog_check){ .id = joined(SPAN("service"), id, arena),
                                   .name = SPAN("Eureka's heartbeat"),
                                   .type = SPAN("ttl"),
                                   .ttl_ms = info->ttl_s * 1000,
                                   .initial = CATALOG_PASSING };
    c[1] = (struct catalog_check){ .id = joined(c[0].id, SPAN("2"), arena),
                                   .name = SPAN("what the client says of itself"),
                                   .type = SPAN("status"),
                                   .initial = CATALOG_CRITICAL,
                                   .status = CATALOG_CRITICAL,
                                   .output = span_text(statuses[info->status]) };
    bool up = info->status == EUREKA_UP || info->forced_up ||
              (info->status == EUREKA_OUT_OF_SERVICE && info->overridden == EUREKA_UP);
    out->checks = c;
    out->n_checks = up ? 1 : 2;
}

static const char *validate_record(const struct eureka_info *info, const struct catalog_record *r,
                                   struct span id)
{
    struct catalog_record plain = *r;
    struct span host = info->texts[EUREKA_IP];
    struct catalog_address a;
    plain.n_meta = 0; /* Skip metadata validation: Java clients use dotted names and long values. */
    for (size_t i = 0; i < host.len && !catalog_parse_address(host, &a); i++)
        if (host.data[i] <= ' ' || strchr(":/@\x7f", host.data[i]))
            return "ipAddr must be an IP address, or a host name";
    return catalog_validate_record(&plain, id);
}

struct span eureka_instance_id(const struct eureka_info *info)
{
    struct span amazon = find_pair(info->center_meta, info->n_center_meta, "instance-id");
    if (info->texts[EUREKA_ID].len)
        return info->texts[EUREKA_ID];
    return amazon.len ? amazon : info->texts[EUREKA_HOST];
}

const char *eureka_info_to_catalog_record(const struct eureka_info *info, struct arena *arena,
                                          struct catalog_record *out, struct span *id)
{
    struct span app = info->texts[EUREKA_APP_NAME], vip = info->texts[EUREKA_VIP_NAME];
    struct span client_id = eureka_instance_id(info);
    *id = catalog_id_of(app, client_id, arena);
    *out = (struct catalog_record){ .name = eureka_equal_ignoring_case(app, vip) ? vip : app,
                                    .address = info->texts[EUREKA_IP],
                                    .port = info->port_on     ? info->port
                                            : info->secure_on ? info->secure_port
                                                              : 0,
                                    .zone = find_pair(info->meta, info->n_meta, "zone"),
                                    .passing = 1,
                                    .warning = 1,
                                    .meta = info->meta,
                                    .n_meta = info->n_meta };
    save_more(info, *id, client_id, arena, out);
    make_checks(info, *id, arena, out);
    return validate_record(info, out, *id);
}

/* ---- from record to InstanceInfo ---- */

/* Reads the Eureka-specific field `name` of a catalog record as a number from 0 to `max`. Returns
 * `absent` if the field is missing or invalid. */
static int64_t load_number(const struct catalog_record *r, const char *name, int64_t max,
                           int64_t absent)
{
    struct span s = find_pair(r->more, r->n_more, name);
    uint64_t n;
    return s.len && number_digits(s, &n) == s.len && n <= (uint64_t)max ? (int64_t)n : absent;
}

static void load_center(const struct catalog_record *r, struct arena *arena,
                        struct eureka_info *out)
{
    struct catalog_pair *pairs = ARENA_ARRAY(arena, struct catalog_pair, r->n_more + 1);
    struct span front = SPAN(CENTER_META);
    for (size_t i = 0; i < r->n_more; i++)
        if (span_starts(r->more[i].name, front))
            pairs[out->n_center_meta++] =
                (struct catalog_pair){ span_from(r->more[i].name, front.len), r->more[i].value };
    out->center_meta = pairs;
    struct span name = eureka_parse_data_center(find_pair(r->more, r->n_more, "dataCenter"));
    out->center = name.len ? name : SPAN("MyOwn");
}

static void load_more(const struct catalog_record *r, struct arena *arena, struct eureka_info *out)
{
    for (int i = 0; i < EUREKA_TEXTS; i++)
        if (i != EUREKA_ID && i != EUREKA_APP_NAME && i != EUREKA_IP)
            out->texts[i] = find_pair(r->more, r->n_more, eureka_text_names[i]);
    out->port_on = !find_pair(r->more, r->n_more, "port").len;
    out->port = (uint16_t)load_number(r, "port", UINT16_MAX, r->port);
    out->secure_port = (uint16_t)load_number(r, "securePort", UINT16_MAX, 0);
    out->secure_on = find_pair(r->more, r->n_more, "secure").len > 0;
    out->country = load_number(r, "countryId", INT32_MAX, 1);
    out->renew_s = load_number(r, "renewalIntervalInSecs", INT32_MAX, EUREKA_RENEW_S);
    out->dirty_ms = load_number(r, "lastDirtyTimestamp", INT64_MAX, 0);
    load_center(r, arena, out);
}

/* Fills in defaults for an instance that was registered through another API. */
static void load_plain(const struct catalog_record *r, struct eureka_info *out)
{
    out->texts[EUREKA_HOST] = out->texts[EUREKA_IP];
    out->texts[EUREKA_VIP_NAME] = out->texts[EUREKA_SVIP_NAME] = r->name;
    out->port = r->port;
    out->port_on = r->port > 0;
    out->secure_port = 443;
    out->country = 1;
    out->center = SPAN("MyOwn");
    out->renew_s = EUREKA_RENEW_S;
}

static bool registered_via_eureka(const struct catalog_record *r)
{
    return find_pair(r->more, r->n_more, "hostName").len > 0;
}

/* Returns the instance ID that Eureka clients see. For an instance registered through another API,
 * the host's address is prepended to make the ID unique. Consul clients, for example, often use the
 * service name as the ID on every host. */
static struct span name_of(const struct catalog_record *r, struct span agent, struct span id,
                           struct arena *arena)
{
    struct span client_id = find_pair(r->more, r->n_more, eureka_text_names[EUREKA_ID]);
    if (!registered_via_eureka(r))
        return joined(agent, id, arena);
    return client_id.len ? client_id : id;
}

void eureka_take_instance_snapshot(const struct catalog_instance *i, struct arena *arena,
                                   struct eureka_instance_snapshot *out)
{
    const struct kv_version *all[] = { i->record, i->health, i->maintenance }, *last = i->record;
    struct span reason;
    for (int k = 0; k < 3; k++)
        if (all[k] && all[k]->mod_revision > last->mod_revision)
            last = all[k];
    bool in_maintenance = catalog_instance_is_in_maintenance(i, arena, &reason);
    *out = (struct eureka_instance_snapshot){ .record = arena_copy(arena, kv_value(i->record)),
                                              .service = arena_copy(arena, i->service->key),
                                              .agent = arena_copy(arena, i->agent->text),
                                              .id = arena_copy(arena, catalog_instance_id(i)),
                                              .maintenance_reason = arena_copy(arena, reason),
                                              .registered_ms = kv_updated_ms(i->record),
                                              .updated_ms = kv_updated_ms(last),
                                              .health = catalog_instance_status(i),
                                              .in_maintenance = in_maintenance,
                                              .modified = last != i->record };
}

/* Copies the instance's stored record into the arena and parses it, so that *out stays valid after
 * the store frees the original. Check results are not filled in. */
static void read_record_copy(const struct catalog_instance *i, struct arena *arena,
                             struct catalog_record *out)
{
    CHECK(catalog_decode_record(arena_copy(arena, kv_value(i->record)), arena, out));
}

/* Returns the status override that an operator or a client has set, or UNKNOWN if there is none. */
static enum eureka_status overridden(const struct eureka_instance_snapshot *i,
                                     const struct catalog_record *r)
{
    enum eureka_status s = EUREKA_OUT_OF_SERVICE;
    if (i->in_maintenance) {
        (void)eureka_parse_status(i->maintenance_reason, &s);
        return s;
    }
    return find_pair(r->more, r->n_more, "overriddenStatus").len ? EUREKA_UP : EUREKA_UNKNOWN;
}

/* True if the instance is hidden or its heartbeat is overdue. Eureka would have evicted such an
 * instance. */
static bool is_evicted(const struct catalog_instance *i)
{
    for (unsigned k = 0; k < i->n_checks; k++)
        if (i->ttls >> k & 1 && catalog_get_check_status(i, k) == CATALOG_CRITICAL)
            return true;
    return i->hidden;
}

/* True if the record has a check of the type "status". This critical check is added when a Eureka
 * client reports a status other than UP. It is removed if an operator overrides the status with
 * UP. */
static bool has_status_check(const struct catalog_record *r)
{
    for (size_t k = 0; k < r->n_checks; k++)
        if (span_is(r->checks[k].type, "status"))
            return true;
    return false;
}

/* Returns the status that Eureka clients see. It is the first of these that applies:
 * - a status such as DOWN or STARTING that the instance reported (Eureka's DownOrStartingRule);
 * - a status override (OverrideExistsRule);
 * - the instance's health in the catalog. */
static enum eureka_status status_of(const struct eureka_instance_snapshot *i,
                                    const struct catalog_record *r)
{
    enum eureka_status own = EUREKA_UP, over = overridden(i, r);
    (void)eureka_parse_status(find_pair(r->more, r->n_more, "status"), &own);
    if (own != EUREKA_UP && own != EUREKA_OUT_OF_SERVICE && has_status_check(r))
        return own;
    if (i->in_maintenance)
        return over;
    if (i->health == CATALOG_MAINTENANCE) /* the host is in maintenance */
        return EUREKA_OUT_OF_SERVICE;
    if (i->health <= CATALOG_WARNING)
        return EUREKA_UP;
    return own != EUREKA_OUT_OF_SERVICE || over == EUREKA_UP ? EUREKA_DOWN : own;
}

bool eureka_get_effective_status(const struct catalog_instance *i, struct arena *arena,
                                 enum eureka_status *out)
{
    struct eureka_instance_snapshot copy;
    struct catalog_record r;
    *out = EUREKA_UP;
    if (!i->record || is_evicted(i))
        return false;
    if (catalog_instance_status(i) <= CATALOG_WARNING)
        return true; /* a healthy instance is UP, so its record need not be parsed */
    eureka_take_instance_snapshot(i, arena, &copy);
    CHECK(catalog_decode_record(copy.record, arena, &r));
    *out = status_of(&copy, &r);
    return true;
}

void eureka_info_from_record(const struct catalog_record *r, struct span service, struct span agent,
                             struct span id, struct arena *arena, struct eureka_info *out)
{
    *out = (struct eureka_info){ .meta = r->meta, .n_meta = r->n_meta, .ttl_s = EUREKA_TTL_S };
    out->texts[EUREKA_IP] = r->address.len ? r->address : arena_copy(arena, agent);
    if (registered_via_eureka(r))
        load_more(r, arena, out);
    else
        load_plain(r, out);
    bool coordinates = eureka_equal_ignoring_case(out->texts[EUREKA_COORDINATES], SPAN("true"));
    out->texts[EUREKA_COORDINATES] = coordinates ? SPAN("true") : SPAN("false");
    out->texts[EUREKA_ID] = arena_copy(arena, name_of(r, agent, id, arena));
    out->texts[EUREKA_APP_NAME] = to_upper_case(r->name.len ? r->name : service, arena);
    for (size_t k = 0; k < r->n_checks; k++)
        if (r->checks[k].ttl_ms)
            out->ttl_s = r->checks[k].ttl_ms / 1000;
    if (out->ttl_s > INT32_MAX)
        out->ttl_s = INT32_MAX;
}

void eureka_info_from_snapshot(const struct eureka_instance_snapshot *snapshot, struct arena *arena,
                               struct eureka_info *out)
{
    struct catalog_record r;
    CHECK(catalog_decode_record(snapshot->record, arena, &r));
    eureka_info_from_record(&r, snapshot->service, snapshot->agent, snapshot->id, arena, out);
    out->status = status_of(snapshot, &r);
    out->overridden = overridden(snapshot, &r);
    out->registered_ms = snapshot->registered_ms;
    out->updated_ms = snapshot->updated_ms;
    out->up_ms = out->status == EUREKA_STARTING ? 0 : out->registered_ms;
    if (!out->dirty_ms)
        out->dirty_ms = out->registered_ms;
    out->action = snapshot->modified ? "MODIFIED" : "ADDED";
}

void eureka_info_from_instance(const struct catalog_instance *i, struct arena *arena,
                               struct eureka_info *out)
{
    struct eureka_instance_snapshot copy;
    eureka_take_instance_snapshot(i, arena, &copy);
    eureka_info_from_snapshot(&copy, arena, out);
}

/* ---- operations on a registered instance ---- */

enum eureka_status eureka_status_reported_by_instance(const struct catalog_instance *i,
                                                      struct arena *arena)
{
    enum eureka_status s = EUREKA_UP;
    struct catalog_record r;
    catalog_read_instance_record(i, arena, &r);
    (void)eureka_parse_status(find_pair(r.more, r.n_more, "status"), &s);
    return s;
}

bool eureka_stored_status_override_is_up(const struct catalog_instance *i, struct arena *arena)
{
    struct catalog_record r;
    catalog_read_instance_record(i, arena, &r);
    return find_pair(r.more, r.n_more, "overriddenStatus").len > 0;
}

bool eureka_registration_is_up_to_date(const struct catalog_record *r, int64_t last_dirty_ms,
                                       struct arena *arena, struct span *check_id)
{
    *check_id = SPAN_NONE;
    for (size_t k = 0; k < r->n_checks && !check_id->len; k++)
        if (r->checks[k].ttl_ms)
            *check_id = arena_copy(arena, r->checks[k].id);
    return !registered_via_eureka(r) ||
           last_dirty_ms <= load_number(r, "lastDirtyTimestamp", INT64_MAX, 0);
}

const char *eureka_merge_metadata(const struct catalog_instance *i, const struct eureka_call *c,
                                  struct arena *arena, struct catalog_record *out)
{
    read_record_copy(i, arena, out);
    struct catalog_pair *all = ARENA_ARRAY(arena, struct catalog_pair, out->n_meta + c->n_pairs);
    size_t n = out->n_meta;
    if (n)
        memcpy(all, out->meta, n * sizeof(*all));
    for (size_t k = 0; k < c->n_pairs; k++) {
        size_t at = 0;
        while (at < n && !span_equal(all[at].name, c->pairs[k].name))
            at++;
        all[at] = c->pairs[k];
        n += at == n;
        if (span_is(c->pairs[k].name, "zone"))
            out->zone = c->pairs[k].value;
    }
    out->meta = all;
    out->n_meta = n;
    return n > EUREKA_META_MAX ? "metadata must be an object of up to 256 strings" : NULL;
}

/* ---- ID conflicts ---- */

/* True if `i` is a Eureka instance other than the one that the record `r` describes, that is, if
 * its application or its Eureka ID differs. `id` is the catalog ID of `r`. */
static bool is_other_eureka_instance(const struct catalog_instance *i, struct span id,
                                     const struct catalog_record *r, struct arena *arena)
{
    struct catalog_record old;
    if (!i || !i->record || !i->service)
        return false;
    catalog_read_instance_record(i, arena, &old);
    return registered_via_eureka(&old) &&
           (!span_equal(i->service->key, catalog_escape_name(r->name, arena)) ||
            !span_equal(name_of(&old, i->agent->text, catalog_instance_id(i), arena),
                        name_of(r, i->agent->text, id, arena)));
}

void eureka_avoid_check_id_collision(const struct catalog *c, struct span ns, struct span agent,
                                     struct span id, struct catalog_record *r, struct arena *arena)
{
    const struct catalog_agent *a = catalog_find_agent(c, ns, agent);
    if (!a || r->n_checks < 2)
        return;
    const struct catalog_instance *other = catalog_find_instance(a, joined(id, SPAN("2"), arena));
    if (other && other->record)
        r->checks[1].id = joined(SPAN("status"), id, arena);
}

const char *eureka_find_id_conflict(const struct catalog *c, struct span ns, struct span agent,
                                    struct span id, const struct catalog_record *r,
                                    struct arena *arena)
{
    const struct catalog_agent *a = catalog_find_agent(c, ns, agent);
    if (!a)
        return NULL;
    const struct catalog_instance *i = catalog_find_instance(a, id);
    struct span taken =
        is_other_eureka_instance(i, id, r, arena) && !is_evicted(i) ? id : SPAN_NONE;
    /* The ID of an evicted instance may be reused, but the IDs of its checks may not. An instance
     * counts as evicted because its heartbeat check has failed. If the new instance took that check
     * away, the evicted instance would look alive again. */
    for (size_t k = 0, at; k < r->n_checks && !taken.len; k++) {
        i = catalog_find_instance_by_check_id(c, a, r->checks[k].id, &at, arena);
        if (i && !span_equal(catalog_instance_id(i), id) &&
            is_other_eureka_instance(i, id, r, arena))
            taken = r->checks[k].id;
    }
    if (!taken.len)
        return NULL;
    return arena_format(arena,
                        "this instance needs the registry ID \"%.*s\", which another Eureka "
                        "instance on the same host uses; change instanceId, or deregister the "
                        "other instance",
                        SPAN_ARG(taken));
}

/* ---- lookup by Eureka ID ---- */

/* True if Eureka clients know the instance by this ID. Sets *r to its record. */
static bool has_name(const struct catalog_instance *i, struct span id, struct arena *arena,
                     struct catalog_record *r)
{
    if (!i->record)
        return false;
    catalog_read_instance_record(i, arena, r);
    return span_equal(name_of(r, i->agent->text, catalog_instance_id(i), arena), id);
}

/* Searches the list for this Eureka ID, and updates *best and its record. Several instances match
 * if the instance has moved between hosts; the newest visible registration then wins. */
static void find_in_list(struct catalog_list l, struct span id, struct arena *arena,
                         const struct catalog_instance **best, struct catalog_record *out)
{
    struct catalog_record r;
    for (uint32_t k = 0; k < l.n; k++) {
        const struct catalog_instance *i = l.items[k];
        if (!has_name(i, id, arena, &r))
            continue;
        if (*best && (i->hidden == (*best)->hidden
                          ? catalog_instance_mod_revision(*best) > catalog_instance_mod_revision(i)
                          : i->hidden))
            continue;
        *best = i;
        *out = r;
    }
}

const struct catalog_instance *eureka_find_instance(const struct catalog *c, struct span ns,
                                                    struct span app, struct span id,
                                                    struct span agent, struct arena *arena,
                                                    struct catalog_record *record)
{
    struct span key = catalog_escape_name(app, arena);
    const struct catalog_agent *a = agent.len ? catalog_find_agent(c, ns, agent) : NULL;
    const struct catalog_instance *i =
        a ? catalog_find_instance(a, catalog_id_of(app, id, arena)) : NULL;
    if (i && i->record && span_equal(i->service->key, key) && has_name(i, id, arena, record))
        return i;
    const struct catalog_service *s = catalog_find_service(c, ns, app);
    if (!s)
        return NULL;
    /* Eureka's instance ID may differ from the catalog's ID. Search the catalog for:
     * - `id` itself;
     * - "APP:" followed by `id`;
     * - the instance X on the host H, if `id` has the form "H:X". */
    i = NULL;
    find_in_list(catalog_service_instances_with_id(s, id, SPAN_NONE), id, arena, &i, record);
    find_in_list(catalog_service_instances_with_id(s, joined(key, id, arena), SPAN_NONE), id, arena,
                 &i, record);
    for (size_t k = 1; k < id.len; k++)
        if (id.data[k] == ':')
            find_in_list(
                catalog_service_instances_with_id(s, span_from(id, k + 1), span_of(id.data, k)), id,
                arena, &i, record);
    return i;
}
