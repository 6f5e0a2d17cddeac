/* Parses and writes an agent's service and check definitions, with the same field decoders as the
 * HTTP API. During parsing, the `mark` of each JSON value holds its offset in the input, or 0 if
 * that is unknown. */
#include "api/consul/definition.h"
#include <stdio.h>
#include "api/consul/check.h"
#include "base/check.h"
#include "base/format.h"
#include "base/number.h"
#include "wire/hcl/hcl.h"
#include "wire/text/text.h"

struct source {
    struct consul_request_parser r;
    struct consul_call call;
    struct http_answer refusal;
    struct span text, token;
    enum consul_source kind;
    struct consul_definitions *out;
    size_t place; /* where the current definition starts in the input text */
};

/* A string field that the parser adds to a service or check definition. */
struct extra {
    const char *name;
    struct span value;
};

static void open_source(struct source *s, struct arena *arena)
{
    *s = (struct source){ .call = { .op = CONSUL_SERVICE_REGISTER } };
    s->r = (struct consul_request_parser){
        .arena = arena, .call = &s->call, .refusal = &s->refusal, .for_agent = true
    };
}

static bool is_named(const struct jdoc *v, const char *one, const char *other)
{
    return consul_field_name_matches(v->name, one) ||
           (other && consul_field_name_matches(v->name, other));
}

/* Returns the value of the string field that has either of the two names. If several fields match,
 * the last one is used, as in Go's decoder. */
static struct span text_of(const struct jdoc *object, const char *one, const char *other)
{
    struct span text = SPAN_NONE;
    for (uint32_t i = 0; i < object->n; i++)
        if (is_named(&object->items[i], one, other) && object->items[i].type == JDOC_STRING)
            text = object->items[i].text;
    return text;
}

bool consul_token_is_valid_header_value(struct span text)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] <= ' ' || text.data[i] >= 127)
            return false;
    return true;
}

/* ---- one definition ---- */

static bool decode_check(struct consul_request_parser *r, const struct jdoc *v,
                         struct consul_definition *out)
{
    struct parsed_check c;
    if (!consul_decode_check_fields(r, v, &c))
        return false;
    if (!c.name.len)
        return consul_reject_request(r, 400, "Missing check name");
    if (!consul_is_valid_check_status(c.status))
        return consul_reject_request(r, 400, "Bad check status");
    if (c.id.len > CATALOG_ID_MAX)
        return consul_reject_request(r, 400, "Invalid check: an ID has at most %d bytes",
                                     CATALOG_ID_MAX);
    if (span_is(c.id, CONSUL_HOST_CHECK) || span_is(c.id, "_node_maintenance") ||
        span_starts(c.id, SPAN("_service_maintenance:")))
        return consul_reject_request(r, 400, "Invalid check: the ID \"%.*s\" is reserved",
                                     SPAN_ARG(c.id));
    if (c.ttl_ms < 0 || c.interval_ms < 0 || c.timeout_ms < 0 || c.hide_after_ms < 0)
        return consul_reject_request(r, 400, "Invalid check: a time of a check is negative");
    if (c.args.n && (!c.script.len || !span_equal(c.script, c.args.items[0])))
        return consul_reject_request(
            r, 400, "Invalid check: Args must name a program, and excludes Script");
    if (!consul_validate_check(r, &c))
        return false;
    out->check = consul_convert_to_catalog_check(&c);
    out->id = c.id;
    out->service_id = c.service_id;
    out->args = c.args.items;
    out->n_args = c.args.n;
    return true;
}

static bool decode(struct consul_request_parser *r, const struct jdoc *v,
                   struct consul_definition *out)
{
    out->token = text_of(v, "Token", NULL);
    if (!consul_token_is_valid_header_value(out->token))
        return consul_reject_request(r, 400,
                                     "Invalid Token: it must be printable ASCII without spaces");
    if (out->kind == CONSUL_IS_CHECK)
        return decode_check(r, v, out);
    if (out->kind == CONSUL_IS_MAINTENANCE) {
        out->service_id = text_of(v, "ServiceID", NULL);
        out->check.notes = text_of(v, "Reason", NULL);
        /* jdoc_get would not work here, because `v` is a copy without an index of field names. */
        for (uint32_t i = 0; i < v->n; i++)
            if (is_named(&v->items[i], "Provisional", NULL) && v->items[i].type == JDOC_BOOL)
                out->provisional = v->items[i].truth;
        out->id = out->service_id.len
                      ? ARENA_JOIN(r->arena, SPAN("_service_maintenance:"), out->service_id)
                      : SPAN("_node_maintenance");
        return true;
    }
    if (!consul_decode_service_registration(r, v))
        return false;
    out->id = r->call->id;
    out->service = r->call->record;
    return true;
}

void consul_copy_definition(const struct consul_definition *d, struct arena *arena,
                            struct consul_definition *out)
{
    struct source s;
    struct jdoc *v;
    struct jdoc_fault error;
    open_source(&s, arena);
    *out = (struct consul_definition){ .kind = d->kind, .json = arena_copy(arena, d->json) };
    CHECK(jdoc_read_large(out->json, arena, &v, &error) == ERR_OK);
    CHECK(decode(&s.r, v, out));
}

void consul_disable_check_redirects(struct consul_definition *d, struct arena *arena)
{
    struct jdoc *v, copy = { .type = JDOC_OBJECT };
    struct jdoc_fault error;
    CHECK(jdoc_read_large(d->json, arena, &v, &error) == ERR_OK);
    copy.items = ARENA_ARRAY(arena, struct jdoc, v->n + 1);
    for (uint32_t i = 0; i < v->n; i++)
        if (!is_named(&v->items[i], "DisableRedirects", NULL))
            copy.items[copy.n++] = v->items[i];
    copy.items[copy.n++] =
        (struct jdoc){ .type = JDOC_BOOL, .name = SPAN("DisableRedirects"), .truth = true };
    struct consul_definition changed = { .kind = d->kind, .json = jdoc_serialize(&copy, arena) };
    consul_copy_definition(&changed, arena, d);
}

static void write_maintenance(struct jsonw *w, const struct consul_definition *d)
{
    jsonw_object(w);
    jsonw_put_text(w, "ServiceID", d->service_id);
    jsonw_put_text(w, "Reason", d->check.notes);
    jsonw_put_text(w, "Token", d->token);
    jsonw_put_bool_if_set(w, "Provisional", d->provisional);
    jsonw_object_end(w);
}

void consul_build_maintenance_definition(struct span service_id, struct span reason,
                                         struct span token, struct arena *arena,
                                         struct consul_definition *out)
{
    struct buf b;
    struct jsonw w;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    struct consul_definition d = { .service_id = service_id, .token = token };
    d.check.notes = reason;
    write_maintenance(&w, &d);
    consul_copy_definition(
        &(struct consul_definition){ .kind = CONSUL_IS_MAINTENANCE, .json = buf_all(&b) }, arena,
        out);
    buf_close(&b);
}

/* ---- splitting a text into definitions ---- */

static size_t line_at(struct span text, size_t place)
{
    size_t line = 1;
    for (size_t i = 0; i < place && i < text.len; i++)
        line += text.data[i] == '\n';
    return line;
}

static bool is_users_file(const struct source *s)
{
    return s->kind == CONSUL_JSON_FILE || s->kind == CONSUL_HCL_FILE;
}

static bool is_replaced(const struct jdoc *field, const struct extra *extras, size_t n)
{
    /* Decide whether to drop this field from the definition:
     * - "Token" is dropped whatever its type, because that type is never validated.
     * - A field that is also in `extras` is dropped if it is a string or null. Any other type is
     *   invalid, and the field is then kept so that the decoder reports the error. */
    if (is_named(field, "Token", NULL))
        return true;
    for (size_t i = 0; i < n; i++)
        if ((field->type == JDOC_STRING || field->type == JDOC_NULL) &&
            is_named(field, extras[i].name, NULL))
            return true;
    return false;
}

/* Sets each missing service weight to 1, which is the default in Consul's configuration files.
 * Consul's HTTP API would treat a missing weight as 0. */
static void add_default_weights(struct jdoc *weights, struct arena *arena)
{
    static const char *const names[] = { "Passing", "Warning" };
    struct jdoc all = { .type = JDOC_OBJECT, .name = weights->name, .mark = weights->mark };
    all.items = ARENA_ARRAY(arena, struct jdoc, weights->n + 2);
    for (uint32_t i = 0; i < weights->n; i++)
        if (weights->items[i].type != JDOC_NULL)
            all.items[all.n++] = weights->items[i];
    for (size_t k = 0; k < 2; k++) {
        bool given = false;
        for (uint32_t i = 0; i < all.n; i++)
            given = given || is_named(&all.items[i], names[k], NULL);
        if (!given)
            all.items[all.n++] = (struct jdoc){ .type = JDOC_NUMBER,
                                                .name = span_text(names[k]),
                                                .text = SPAN("1") };
    }
    *weights = all;
}

/* Decodes the JSON object `v` as a service or check definition, and appends it to s->out.
 *
 * It decodes a copy of `v` with two changes:
 * - The `n` fields in `extras` are added.
 * - A service's "Check" and "Checks" are removed, because they become separate definitions.
 *
 * The copy has no index of field names, so jdoc_get does not work on it. */
static bool add(struct source *s, enum consul_definition_kind kind, const struct jdoc *v,
                const struct extra *extras, size_t n)
{
    struct consul_definitions *out = s->out;
    struct jdoc copy = { .type = JDOC_OBJECT };
    copy.items = ARENA_ARRAY(s->r.arena, struct jdoc, v->n + n);
    for (uint32_t i = 0; i < v->n; i++)
        if (!is_replaced(&v->items[i], extras, n) &&
            !(kind == CONSUL_IS_SERVICE && is_named(&v->items[i], "Check", "Checks")))
            copy.items[copy.n++] = v->items[i];
    for (uint32_t i = 0; i < copy.n; i++)
        if (is_users_file(s) && copy.items[i].type == JDOC_OBJECT &&
            is_named(&copy.items[i], "Weights", NULL))
            add_default_weights(&copy.items[i], s->r.arena);
    for (size_t i = 0; i < n; i++) {
        copy.items[copy.n++] = (struct jdoc){ .type = JDOC_STRING,
                                              .name = span_text(extras[i].name),
                                              .text = extras[i].value };
    }
    if (out->n == CONSUL_DEFINITIONS_MAX)
        return consul_reject_request(&s->r, 400, "a host has at most %d services and checks",
                                     CONSUL_DEFINITIONS_MAX);
    if (out->n == out->cap) {
        const struct consul_definition *old = out->items;
        out->cap = 2 * out->cap + 4;
        out->items = ARENA_ARRAY(s->r.arena, struct consul_definition, out->cap);
        if (old)
            memcpy(out->items, old, out->n * sizeof(*old));
    }
    struct consul_definition *d = &out->items[out->n];
    *d = (struct consul_definition){ .kind = kind, .line = line_at(s->text, s->place) };
    if (!decode(&s->r, &copy, d))
        return false;
    d->json = jdoc_serialize(&copy, s->r.arena);
    out->n++;
    return true;
}

static bool begin_definition(struct source *s, const struct jdoc *v, const char *name)
{
    s->place = v->mark ? v->mark : s->place;
    return v->type == JDOC_OBJECT || consul_reject_wrong_json_type(&s->r, v, name, "object");
}

static struct span first_set(struct span one, struct span other)
{
    return one.len ? one : other;
}

static struct span token_of(const struct source *s, const struct jdoc *v)
{
    return s->kind >= CONSUL_SERVICE_BODY ? s->token : text_of(v, "Token", NULL);
}

/* Adds a check that belongs to `service`, or a standalone check if `service` is NULL. */
static bool add_check(struct source *s, const struct jdoc *v,
                      const struct consul_definition *service, struct span default_id)
{
    if (!begin_definition(s, v, "Check"))
        return false;
    struct span id = text_of(v, "CheckID", "ID"), name = text_of(v, "Name", NULL);
    struct span of = text_of(v, "ServiceID", NULL), token = token_of(s, v);
    if (service) {
        name = first_set(name, ARENA_JOIN(s->r.arena, SPAN("Service '"), service->service.name,
                                          SPAN("' check")));
        of = service->id;
        token = first_set(token, service->token);
    } else if (s->kind != CONSUL_CHECK_BODY) {
        /* In a file, a check's name defaults to its ID, as in Consul. */
        name = first_set(name, id);
    }
    const struct extra extras[] = { { "CheckID", first_set(id, first_set(default_id, name)) },
                                    { "Name", name },
                                    { "ServiceID", of },
                                    { "Token", token } };
    return add(s, CONSUL_IS_CHECK, v, extras, sizeof(extras) / sizeof(extras[0]));
}

/* Returns the number of objects in a list. A single object counts as a list of one. */
static uint32_t count_of(const struct jdoc *v)
{
    return v->type == JDOC_ARRAY ? v->n : v->type != JDOC_NULL;
}

static const struct jdoc *item_of(const struct jdoc *v, uint32_t i)
{
    return v->type == JDOC_ARRAY ? &v->items[i] : v;
}

/* Collects a service's checks in the order in which Consul numbers them. The field "Check" comes
 * before "Checks" in an HTTP request, and after it in a definition file.
 *
 * "Check": {} is skipped, because clients send it to mean no check. "Checks": [{}] is kept, and
 * later rejected as invalid, as in Consul. */
static size_t collect_checks(const struct source *s, const struct jdoc *service,
                             const struct jdoc **out, size_t max)
{
    size_t n = 0;
    for (int pass = 0; pass < 2; pass++)
        for (uint32_t i = 0; i < service->n; i++) {
            const struct jdoc *field = &service->items[i];
            bool single = pass == (is_users_file(s) ? 1 : 0);
            if (!is_named(field, single ? "Check" : "Checks", NULL))
                continue;
            for (uint32_t k = 0; k < count_of(field) && n < max; k++)
                if (!consul_json_is_empty_or_default(item_of(field, k)) ||
                    (!single && field->type == JDOC_ARRAY))
                    out[n++] = item_of(field, k);
        }
    return n;
}

static bool add_service(struct source *s, const struct jdoc *v)
{
    const struct jdoc *checks[CATALOG_CHECKS_MAX + 1];
    if (!begin_definition(s, v, "service") ||
        !add(s, CONSUL_IS_SERVICE, v, &(struct extra){ "Token", token_of(s, v) }, 1))
        return false;
    struct consul_definition service = s->out->items[s->out->n - 1];
    size_t n = collect_checks(s, v, checks, CATALOG_CHECKS_MAX + 1);
    if (n > CATALOG_CHECKS_MAX)
        return consul_reject_request(&s->r, 400, "Invalid check: a service has at most %d checks",
                                     CATALOG_CHECKS_MAX);
    for (size_t i = 0; i < n; i++)
        if (!add_check(
                s, checks[i], &service,
                ARENA_JOIN(s->r.arena, SPAN("service:"), service.id,
                           n > 1 ? arena_format_span(s->r.arena, ":%zu", i + 1) : SPAN_NONE)))
            return false;
    return true;
}

static bool add_setting(struct source *s, const struct jdoc *field)
{
    bool services = is_named(field, "service", "services");
    bool checks = is_named(field, "check", "checks");
    bool ok = true;
    s->place = field->mark;
    if (!services && !checks &&
        !(s->kind == CONSUL_SAVED_FILE && is_named(field, "maintenance", NULL)))
        return consul_reject_request(
            &s->r, 400,
            "\"%.*s\" is not supported: the files may have only service, services, "
            "check and checks, and the agent's settings are options%s",
            SPAN_ARG(field->name),
            is_named(field, "acl", NULL) ? ". Give acl.tokens.default with --default-token-file, "
                                           "and acl.tokens.agent with --token-file"
                                         : "");
    for (uint32_t i = 0; ok && i < count_of(field); i++) {
        const struct jdoc *v = item_of(field, i);
        ok = services ? add_service(s, v)
             : checks ? add_check(s, v, NULL, SPAN_NONE)
                      : begin_definition(s, v, "maintenance") &&
                            add(s, CONSUL_IS_MAINTENANCE, v,
                                &(struct extra){ "Token", token_of(s, v) }, 1);
    }
    return ok;
}

/* ---- files ---- */

/* Sets the `mark` of each JSON field to its offset in `text`. The offset is derived from the
 * field's name, which points into `text` unless it contains escapes. */
static void mark_json(struct jdoc *v, struct span text)
{
    uintptr_t place = (uintptr_t)v->name.data - (uintptr_t)text.data;
    v->mark = place < text.len ? (uint32_t)place : 0;
    for (uint32_t i = 0; i < v->n; i++)
        mark_json(&v->items[i], text);
    if (!v->mark && v->n)
        v->mark = v->items[0].mark;
}

static void mark_hcl(struct jdoc *v, const json_t *same, const json_t *places, struct arena *arena)
{
    if (!v->mark)
        v->mark = (uint32_t)hcl_find_source_offset(places, same, "");
    for (uint32_t i = 0; i < v->n; i++) {
        const char *name = arena_text(arena, v->items[i].name);
        bool named = v->type == JDOC_OBJECT;
        v->items[i].mark = named ? (uint32_t)hcl_find_source_offset(places, same, name) : 0;
        mark_hcl(&v->items[i], named ? json_object_get(same, name) : json_array_get(same, i),
                 places, arena);
    }
}

/* Replaces a list of one object with that object. An HCL block such as `meta { ... }` is parsed as
 * such a list, and Consul accepts the same form in JSON. */
static void unwrap_blocks(struct jdoc *v)
{
    if (v->type == JDOC_ARRAY && v->n == 1 && v->items[0].type == JDOC_OBJECT) {
        struct span name = v->name;
        *v = v->items[0];
        v->name = name;
    }
    for (uint32_t i = 0; i < v->n; i++)
        unwrap_blocks(&v->items[i]);
}

static bool parse_json(struct source *s, struct span text, struct jdoc **out)
{
    struct jdoc_fault error = { .why = "the text is too large" };
    if (jdoc_read(text, s->r.arena, out, &error) == ERR_OK)
        return true;
    s->place = text.data == s->text.data ? error.place : 0;
    return consul_reject_request(&s->r, 400, "Request decode failed: %s", error.why);
}

static bool parse_hcl(struct source *s, struct jdoc **out)
{
    char why[HCL_WHY_MAX];
    json_t *places = json_object(),
           *root = hcl_parse_with_source_offsets(s->text, places, s->r.arena, why);
    struct buf b;
    int skip = 0;
    bool ok = root != NULL;
    if (ok) {
        buf_open(&b, s->r.arena->alloc);
        jsonr_write(root, &b);
        ok = parse_json(s, arena_take(s->r.arena, &b), out);
    } else {
        uint64_t line = 0;
        if (span_starts(span_text(why), SPAN("line ")))
            skip = 5 + (int)number_digits(span_text(why + 5), &line);
        skip = skip && strncmp(why + skip, ": ", 2) == 0 ? skip + 2 : 0;
        s->out->line = (size_t)line;
        consul_reject_request(&s->r, 400, "%s", why + skip);
    }
    if (ok)
        mark_hcl(*out, root, places, s->r.arena);
    json_decref(root);
    json_decref(places);
    return ok;
}

static bool is_blank(struct span text)
{
    for (size_t i = 0; i < text.len; i++)
        if (!memchr(" \t\r\n", text.data[i], 4))
            return false;
    return true;
}

static bool read_source(struct source *s)
{
    struct jdoc *root = NULL;
    if (is_users_file(s) && is_blank(s->text))
        return true;
    if (s->kind == CONSUL_HCL_FILE ? !parse_hcl(s, &root) : !parse_json(s, s->text, &root))
        return false;
    if (s->kind == CONSUL_SERVICE_BODY)
        return add_service(s, root);
    if (s->kind == CONSUL_CHECK_BODY)
        return add_check(s, root, NULL, SPAN_NONE);
    if (s->kind != CONSUL_HCL_FILE)
        mark_json(root, s->text);
    if (root->type != JDOC_OBJECT)
        return consul_reject_request(&s->r, 400,
                                     "the file must be an object such as {\"service\": {...}}");
    unwrap_blocks(root);
    for (uint32_t i = 0; i < root->n; i++)
        if (!add_setting(s, &root->items[i]))
            return false;
    return true;
}

static struct span without_prefix(struct span text, struct span prefix)
{
    return span_from(text, span_starts(text, prefix) ? prefix.len : 0);
}

bool consul_parse_definitions(struct span text, enum consul_source source, struct span token,
                              struct arena *arena, struct consul_definitions *out)
{
    struct source s;
    open_source(&s, arena);
    s.text = text_without_mark(text);
    s.token = token;
    s.kind = source;
    s.out = out;
    *out = (struct consul_definitions){ .n = 0 };
    if (read_source(&s))
        return true;
    out->why = s.refusal.body;
    if (source < CONSUL_SERVICE_BODY)
        out->why = without_prefix(without_prefix(out->why, SPAN("Request decode failed: ")),
                                  SPAN("json: "));
    if (!out->line)
        out->line = line_at(s.text, s.r.field && s.r.field->mark ? s.r.field->mark : s.place);
    return false;
}

void consul_write_agent_definitions_json(const struct consul_definition *const *list, size_t n,
                                         struct buf *out)
{
    static const char *const names[] = { "services", "checks", "maintenance" };
    struct jsonw w;
    jsonw_open(&w, out);
    jsonw_object(&w);
    for (unsigned kind = 0; kind <= CONSUL_IS_MAINTENANCE; kind++) {
        jsonw_put_array(&w, names[kind]);
        for (size_t i = 0; i < n; i++)
            if (list[i]->kind == kind && kind == CONSUL_IS_MAINTENANCE)
                write_maintenance(&w, list[i]);
            else if (list[i]->kind == kind)
                jsonw_raw(&w, list[i]->json);
        jsonw_array_end(&w);
    }
    jsonw_object_end(&w);
}

/* ---- building the requests that register services and checks at a member ---- */

void consul_write_definition_fields(struct jsonw *w, const struct consul_definition *d,
                                    struct span node_address)
{
    const struct catalog_record *r = &d->service;
    jsonw_put_text(w, "ID", d->id);
    jsonw_put_text(w, "Name", r->name);
    jsonw_put_text(w, "Kind", r->kind);
    jsonw_put_text(w, "Address", first_set(r->address, node_address));
    jsonw_put_number(w, "Port", r->port);
    jsonw_put_texts(w, "Tags", r->tags, r->n_tags);
    jsonw_put_bool(w, "EnableTagOverride", r->tag_override);
    jsonw_put_object(w, "Weights");
    jsonw_put_number(w, "Passing", r->passing);
    jsonw_put_number(w, "Warning", r->warning);
    jsonw_object_end(w);
    jsonw_put_object(w, "Meta");
    for (size_t i = 0; i < r->n_meta; i++) {
        jsonw_key(w, r->meta[i].name);
        jsonw_text(w, r->meta[i].value);
    }
    jsonw_object_end(w);
    jsonw_put_object(w, "TaggedAddresses");
    for (size_t i = 0; i < r->n_tagged; i++) {
        jsonw_key(w, r->tagged[i].name);
        jsonw_object(w);
        jsonw_put_text(w, "Address", r->tagged[i].address);
        jsonw_put_number(w, "Port", r->tagged[i].port);
        jsonw_object_end(w);
    }
    jsonw_object_end(w);
}

static void put_duration(struct jsonw *w, const char *name, int64_t ms)
{
    char text[32];
    snprintf(text, sizeof(text), "%lldms", (long long)ms);
    jsonw_put_string(w, name, text);
}

void consul_write_check_registration_json(struct jsonw *w, const struct consul_definition *d,
                                          enum catalog_status status)
{
    const struct catalog_check *c = &d->check;
    jsonw_object(w);
    jsonw_put_text(w, "CheckID", d->id);
    jsonw_put_text(w, "Name", c->name);
    jsonw_put_text(w, "Notes", c->notes);
    jsonw_put_text(w, "ServiceID", d->service_id);
    jsonw_put_string(w, "Status", catalog_status_text(status));
    jsonw_put_text(w, "AgentCheckType", c->type);
    put_duration(w, "TTL", CONSUL_AGENT_CHECK_TTL_S * INT64_C(1000));
    /* Always send DeregisterCriticalServiceAfter, with a practically infinite time if the check has
     * none. If the field were omitted, the members would eventually hide a failing instance, and
     * the agent would conclude that the cluster has lost the registration. */
    put_duration(w, "DeregisterCriticalServiceAfter",
                 c->hide_after_ms && c->hide_after_ms < NEVER_HIDE_MS ? c->hide_after_ms
                                                                      : NEVER_HIDE_MS);
    jsonw_object_end(w);
}
