/* The read-only fields of each route. tests/config/updates_test.py sends back every field that
 * the API's description declares. */
#include "api/rest/read_only.h"
#include "api/rest/rest_int.h"
#include "base/format.h"
#include "wire/jdoc/jdoc.h"

#define MODIFIED "version revision updated_at updated_by "
#define SERVED "from rollout staged local_override "

/* These only describe the object. In a body that a person wrote, any other field asks for a
 * condition or a change, which must not be ignored. It is dropped only beside the stamp. */
static const char labels[] = "key name id path prefix user author created_at created_by updated_at "
                             "updated_by created_at_ms updated_at_ms values usage";

static const struct shape {
    int route;
    const char *action; /* The ?action= of a POST; NULL for PUT. */
    const char *fields; /* The names, separated by spaces. */
    const char *stamp;  /* The field that shows that the body comes from a response. */
    const char *inner;  /* The field that holds the body of a write, if a response wraps it. */
    /* The field that repeats a query parameter, and the default of that parameter. */
    const char *place, *default_place;
} shapes[] = {
    { ROUTE_CONFIG, NULL,
      MODIFIED SERVED "key environment created_at created_by unresolved as_text", "updated_at",
      NULL, "environment", "default" },
    { ROUTE_FLAG, NULL, MODIFIED SERVED "name usage audience", "updated_at", "definition", NULL,
      NULL },
    { ROUTE_SCHEMA, NULL, MODIFIED "key values", "updated_at", "schema", NULL, NULL },
    { ROUTE_GUARD, NULL, MODIFIED "key", "updated_at", "guard", NULL, NULL },
    { ROUTE_ENVIRONMENT, NULL, "name version revision", "name", NULL, NULL, NULL },
    { ROUTE_DRAFT, NULL,
      "id author edit revision updated_at environment change_count state state_by state_at "
      "emergency "
      "published_revision publish_at why earlier_authors approvals reviews conflicts items warning "
      "truncated reaches reaches_truncated batch changed unchanged added removed warnings plan "
      "missing_secrets key_holders rollout rolled_back rolls_out next_offset follows followed_by "
      "by_environment shared_secrets may",
      "updated_at", NULL, NULL, NULL },
    { ROUTE_SECRET, NULL,
      "namespace path created_at_ms deleted_at_ms deletes_at_ms destroyed key_version restores "
      "fields",
      "created_at_ms", NULL, "namespace", "secret" },
    { ROUTE_SECRET, "patch",
      "namespace path created_at_ms deleted_at_ms deletes_at_ms destroyed key_version restores",
      "created_at_ms", NULL, "namespace", "secret" },
    { ROUTE_SECRET, "configure", "namespace path current_version created_at_ms versions",
      "created_at_ms", NULL, "namespace", "secret" },
    { ROUTE_SECRETS, "configure", "namespace", "namespace", NULL, "namespace", "secret" },
    { ROUTE_PROJECT, NULL,
      "unreviewed_emergencies "
      "name version reviewed service_namespaces role environment members keys",
      "version", NULL, NULL, NULL },
    { ROUTE_DATABASE, NULL, "name driver paused", "driver", NULL, NULL, NULL },
    { ROUTE_USER, NULL, "no_password created", "name", NULL, NULL, NULL },
    { ROUTE_QUOTA_PREFIX, NULL, "prefix keys bytes", "prefix", NULL, NULL, NULL },
    { ROUTE_QUOTA_USER, NULL, "user", "user", NULL, NULL, NULL },
};

static bool lists(const char *names, struct span name)
{
    for (struct span rest = span_text(names); rest.len;)
        if (span_equal(span_cut(&rest, ' '), name))
            return true;
    return false;
}

/* Maps the first two bytes of a name to one of 64 bits. */
static uint64_t bit_of(const uint8_t *name)
{
    return 1ull << (name[0] * 5 + name[1]) % 64;
}

/* For each shape, the bits of all its fields. It is filled before main runs. */
static uint64_t field_bits[sizeof(shapes) / sizeof(*shapes)];

__attribute__((constructor)) static void collect_field_bits(void)
{
    for (size_t i = 0; i < sizeof(shapes) / sizeof(*shapes); i++)
        for (struct span rest = span_text(shapes[i].fields); rest.len;)
            field_bits[i] |= bit_of(span_cut(&rest, ' ').data);
}

/* Spares an ordinary write the cost of being parsed twice. It searches only for the names that
 * begin like one of the body's strings. */
static bool mentions_any(struct span body, const struct shape *s)
{
    uint64_t begun = 0;
    for (size_t i = 0; i + 2 < body.len; i++)
        if (body.data[i] == '"' && body.data[i + 1] >= 'a')
            begun |= bit_of(body.data + i + 1);
    if (!(begun & field_bits[s - shapes]))
        return false;
    for (struct span rest = span_text(s->fields); rest.len;) {
        struct span name = span_cut(&rest, ' ');
        if (begun & bit_of(name.data) && memmem(body.data, body.len, name.data, name.len))
            return true;
    }
    return false;
}

static struct span parameter(const struct http_request *http, const char *name, struct arena *arena)
{
    struct span value = SPAN_NONE;
    bool found = false;
    return http_query(http->query, name, arena, &value, &found) == ERR_OK && found ? value
                                                                                   : SPAN_NONE;
}

static const struct shape *shape_of(const struct http_request *http, const struct rest_call *c,
                                    struct arena *arena)
{
    for (const struct shape *s = shapes; s < shapes + sizeof(shapes) / sizeof(*shapes); s++) {
        if (s->route != c->route)
            continue;
        if (!s->action ? c->writes
                       : span_is(http->method, "POST") &&
                             span_is(parameter(http, "action", arena), s->action))
            return s;
    }
    return NULL;
}

/* Returns true if the body's environment or namespace is the one that the request writes. */
static bool is_in_place(const struct http_request *http, const struct shape *s,
                        const struct jdoc *field, struct arena *arena)
{
    if (!s->place || !span_is(field->name, s->place) || field->type != JDOC_STRING)
        return false;
    struct span named = parameter(http, s->place, arena);
    return span_equal(field->text, named.len ? named : span_text(s->default_place));
}

static bool is_dropped(const struct http_request *http, const struct shape *s,
                       const struct jdoc *field, struct arena *arena)
{
    return lists(s->fields, field->name) &&
           (lists(labels, field->name) || jdoc_get(field->parent, s->stamp) ||
            is_in_place(http, s, field, arena));
}

/* Refuses a response that would do harm as a request. */
static enum err check_response(const struct http_request *http, const struct shape *s,
                               const struct jdoc *body, struct arena *arena, const char **detail)
{
    const struct jdoc *place = s->place ? jdoc_get(body, s->place) : NULL;
    if (place && !parameter(http, s->place, arena).len && !is_in_place(http, s, place, arena))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           arena_format(arena,
                                        "the body names another %s than \"%s\"; select the one to "
                                        "change with ?%s=",
                                        s->place, s->default_place, s->place));
    if (s->route == ROUTE_CONFIG && jdoc_get_bool(body, "secret"))
        return http_refuse(detail, ERR_BAD_REQUEST,
                           "the value contains a resolved secret, which would replace its "
                           "reference; read the config without resolve=true");
    return ERR_OK;
}

static enum err unwrap(struct http_request *http, const struct shape *s, const struct jdoc *body,
                       struct arena *arena, const char **detail)
{
    const struct jdoc *inner = jdoc_get(body, s->inner);
    for (const struct jdoc *f = body->items; inner && f < body->items + body->n; f++) {
        if (f == inner || is_dropped(http, s, f, arena))
            continue;
        if (!jdoc_get(body, s->stamp))
            return ERR_OK; /* A schema can have keywords of any name. */
        return http_refuse(
            detail, ERR_BAD_REQUEST,
            arena_format(arena, "the body has an unknown field beside \"%s\"", s->inner));
    }
    if (inner && body->n > 1)
        http->body = jdoc_serialize(inner, arena);
    return ERR_OK;
}

static void drop_fields(struct http_request *http, const struct shape *s, const struct jdoc *body,
                        struct arena *arena)
{
    struct buf b;
    uint32_t kept = 0;
    buf_open(&b, arena->alloc);
    buf_room(&b, http->body.len); /* Growing would leave copies of a secret behind. */
    buf_u8(&b, '{');
    for (const struct jdoc *f = body->items; f < body->items + body->n; f++) {
        if (is_dropped(http, s, f, arena))
            continue;
        buf_text(&b, kept++ ? "," : "");
        jdoc_write_text(f->name, &b);
        buf_u8(&b, ':');
        jdoc_write(f, &b);
    }
    buf_u8(&b, '}');
    if (kept < body->n)
        http->body = arena_copy(arena, buf_all(&b));
    mem_wipe(b.data, b.len);
    buf_close(&b);
}

enum err rest_drop_read_only(struct http_request *http, const struct rest_call *call,
                             struct arena *arena, const char **detail)
{
    const struct shape *s = http->body.len ? shape_of(http, call, arena) : NULL;
    struct jdoc_fault fault;
    struct jdoc *body;
    if (!s || !mentions_any(http->body, s) ||
        jdoc_read(http->body, arena, &body, &fault) != ERR_OK || body->type != JDOC_OBJECT)
        return ERR_OK;
    enum err e = check_response(http, s, body, arena, detail);
    if (e != ERR_OK)
        return e;
    if (s->inner)
        return unwrap(http, s, body, arena, detail);
    drop_fields(http, s, body, arena);
    return ERR_OK;
}
