/* Parses and validates the settings of a sink, from its file and from --set. */
#include "base/nearest.h"
#include "base/number.h"
#include "base/text.h"
#include "base/url.h"
#include "link/sink/sink.h"
#include "wire/http/http.h"

enum { POSTGRES = 1, REDIS = 2, KAFKA = 4, WEBHOOK = 8, ANY = 15, TOPIC_MAX = 240 };
enum { DEFAULT_BATCH_BYTES = 512 << 10 }; /* of the changes in one request of a webhook */

/* clang-format off */
#define SETTING(name, ...) { #name, offsetof(struct sink_settings, name), __VA_ARGS__ }
/* clang-format on */
static const struct setting {
    const char *name;
    size_t offset;
    enum { TEXT, NUMBER, BOOLEAN, NAMES } kind;
    unsigned types;
    int64_t min, max;
} table[] = {
    SETTING(to, TEXT, ANY, 0, 0),
    SETTING(environments, NAMES, ANY, 0, 0),
    SETTING(prefix, TEXT, ANY, 0, 0),
    SETTING(flags, BOOLEAN, ANY, 0, 0),
    SETTING(overwrite, BOOLEAN, ANY, 0, 0),
    SETTING(password_file, TEXT, POSTGRES | REDIS | KAFKA, 0, 0),
    SETTING(secret_file, TEXT, WEBHOOK, 0, 0),
    SETTING(ca_file, TEXT, REDIS | WEBHOOK, 0, 0),
    SETTING(key_prefix, TEXT, REDIS, 0, 0),
    SETTING(ttl_s, NUMBER, REDIS, 0, 31536000),
    SETTING(partitions, NUMBER, KAFKA, 1, 1000),
    SETTING(batch_bytes, NUMBER, WEBHOOK, 1024, 16 << 20),
    SETTING(check_s, NUMBER, ANY, 0, 86400),
    SETTING(lease_s, NUMBER, ANY, 2, 3600),
    SETTING(interval_ms, NUMBER, ANY, 1, 60000),
    SETTING(timeout_s, NUMBER, ANY, 1, 300),
};
enum { SETTINGS = sizeof(table) / sizeof(*table) };

/* ---- URLs ---- */

static bool decode(struct span text, struct arena *arena, const char **out)
{
    struct span plain;
    if (http_decode(text, false, arena, &plain) != ERR_OK)
        return false;
    *out = arena_text(arena, plain);
    return true;
}

/* True if the URL's password seems to contain an unescaped @, / or ?. The rest of the password
 * would then be parsed as the host or path, and leak into status reports and error messages. */
static bool splits_password(const struct url *u, const char *query)
{
    const struct span at = SPAN("@"), colon = SPAN(":");
    bool later_at = span_contains(u->target, at), has_password = span_contains(u->login, colon);
    bool postgres = span_starts(u->scheme, SPAN("postgres"));
    struct span host;
    uint16_t port;
    if (has_password && !u->path.len && query[strcspn(query, "=@")] == '@')
        return true;
    if (span_starts(u->scheme, SPAN("http")))
        return later_at && !url_parse_host(u->hosts, &host, &port);
    /* In a PostgreSQL URL without a path, even an "@" in the query is unsafe. libpq takes
     * everything before the first "@" as the credentials, unless a slash comes first. */
    if (!u->has_login)
        return later_at && (span_contains(u->hosts, colon) || (postgres && !u->path.len));
    return (postgres && span_contains(u->login, at)) ||
           (has_password && span_contains(u->path, at));
}

bool sink_url_parse(const char *text, struct arena *arena, struct sink_url *out)
{
    struct url u;
    if (!url_parse(span_text(text), &u))
        return false;
    *out = (struct sink_url){ .scheme = arena_text(arena, u.scheme),
                              .hosts = arena_text(arena, u.hosts),
                              .path = arena_text(arena, u.path),
                              .query = arena_text(arena, u.query) };
    struct span password = u.login, user = span_cut(&password, ':');
    return !splits_password(&u, out->query) && decode(user, arena, &out->user) &&
           decode(password, arena, &out->password);
}

const char *sink_url_format_redacted(const struct sink_url *url, struct arena *arena)
{
    bool path = url->path[0] && strncmp(url->scheme, "http", 4) != 0;
    return arena_format(arena, "%.20s://%.200s%s%.250s", url->scheme, url->hosts, path ? "/" : "",
                        path ? url->path : "");
}

/* ---- settings ---- */

void sink_settings_init(struct sink_settings *s)
{
    *s = (struct sink_settings){ .prefix = "",
                                 .key_prefix = "",
                                 .ttl_s = 3600,
                                 .partitions = 6,
                                 .batch_bytes = DEFAULT_BATCH_BYTES,
                                 .check_s = -1,
                                 .lease_s = 10,
                                 .interval_ms = 50,
                                 .timeout_s = 30,
                                 .flags = true };
}

static const char *add_environments(struct sink_settings *s, char *list)
{
    size_t before = s->n_environments;
    for (char *name; (name = strsep(&list, ", ")) != NULL;) {
        if (name[0] && s->n_environments == FEED_ENVIRONMENTS_MAX)
            return "environments: at most 16 can be named; leave it out for all";
        if (name[0])
            s->environments[s->n_environments++] = name;
    }
    return s->n_environments > before ? NULL : "environments is empty; leave it out for all";
}

static const char *add_property(struct sink_settings *s, const char *name, const char *value,
                                struct arena *arena)
{
    static const char *const fixed[] = { "transactional.id",   "isolation.level",
                                         "enable.idempotence", "enable.partition.eof",
                                         "bootstrap.servers",  "auto.offset.reset" };
    for (size_t i = 0; i < sizeof(fixed) / sizeof(*fixed); i++)
        if (strcmp(name, fixed[i]) == 0)
            return arena_format(arena, "kafka.%s is set by the sink itself", name);
    if (s->n_properties == SINK_PROPERTIES_MAX)
        return "kafka: at most 64 properties can be set";
    s->properties[2 * s->n_properties] = name;
    s->properties[2 * s->n_properties++ + 1] = value;
    return NULL;
}

static const char *unknown_setting_error(const char *name, struct arena *arena)
{
    const char *names[SETTINGS];
    for (size_t i = 0; i < SETTINGS; i++)
        names[i] = table[i].name;
    const char *suggestion = nearest_word(name, names, SETTINGS);
    /* Prefer a setting that only adds a suffix to the given name, such as "ttl_s" for "ttl". */
    for (size_t i = 0, len = strlen(name); i < SETTINGS; i++)
        if (span_starts(span_text(names[i]), span_text(name)) && names[i][len] == '_')
            suggestion = names[i];
    return suggestion ? arena_format(arena, "unknown setting \"%.60s\"; did you mean %s?", name,
                                     suggestion)
                      : arena_format(arena, "unknown setting \"%.60s\"", name);
}

const char *sink_settings_set(struct sink_settings *s, struct span name, struct span value,
                              struct arena *arena)
{
    const struct setting *row = table;
    char *text = arena_text(arena, value);
    if (span_starts(name, SPAN("kafka.")))
        return add_property(s, arena_text(arena, span_from(name, 6)), text, arena);
    while (row < table + SETTINGS && !span_is(name, row->name))
        row++;
    if (row == table + SETTINGS)
        return unknown_setting_error(arena_text(arena, name), arena);
    void *field = (char *)s + row->offset;
    s->given |= 1u << (row - table);
    if (row->kind == NAMES)
        return add_environments(s, text);
    if (row->kind == TEXT) {
        *(const char **)field = text;
    } else if (row->kind == BOOLEAN) {
        *(bool *)field = http_is_word(value, "true");
        if (!*(bool *)field && !http_is_word(value, "false"))
            return arena_format(arena, "%s must be true or false", row->name);
    } else if (!number_read(value, field) || *(int64_t *)field < row->min ||
               *(int64_t *)field > row->max) {
        return arena_format(arena, "%s must be a whole number from %lld to %lld", row->name,
                            (long long)row->min, (long long)row->max);
    }
    return NULL;
}

static const char *read_field(struct sink_settings *s, const char *name, const struct jdoc *v,
                              struct arena *arena)
{
    const char *error = NULL;
    if (v->type == JDOC_STRING || v->type == JDOC_NUMBER)
        return sink_settings_set(s, span_text(name), v->text, arena);
    if (v->type == JDOC_BOOL)
        return sink_settings_set(s, span_text(name), span_text(v->truth ? "true" : "false"), arena);
    bool list = v->type == JDOC_ARRAY && v->n && strcmp(name, "environments") == 0;
    if (!list && (v->type != JDOC_OBJECT || strcmp(name, "kafka") != 0))
        return arena_format(arena, "%.60s needs a value: a string, a number, true or false", name);
    for (uint32_t i = 0; i < v->n && !error; i++) {
        const char *inner =
            list ? name : arena_format(arena, "kafka.%s", arena_text(arena, v->items[i].name));
        error = read_field(s, inner, &v->items[i], arena);
    }
    return error;
}

const char *sink_settings_parse_json(struct sink_settings *s, struct span json, struct arena *arena)
{
    struct jdoc *doc;
    struct jdoc_fault wrong = { .why = "the file is too large" };
    const char *error = NULL;
    if (jdoc_read(json, arena, &doc, &wrong) != ERR_OK)
        return arena_format(arena, "%s %.60s", wrong.why, arena_text(arena, wrong.name));
    if (doc->type != JDOC_OBJECT)
        return "the file must be a mapping, such as \"to: redis://127.0.0.1:6379\"";
    for (uint32_t i = 0; i < doc->n && !error; i++)
        error = read_field(s, arena_text(arena, doc->items[i].name), &doc->items[i], arena);
    return error;
}

const char *sink_type_name(enum sink_type type)
{
    static const char *const names[] = { "postgres", "redis", "kafka", "webhook" };
    return names[type];
}

static bool read_type(struct sink_settings *s)
{
    static const struct {
        const char *scheme;
        enum sink_type type;
    } schemes[] = { { "postgres", SINK_POSTGRES },    { "postgresql", SINK_POSTGRES },
                    { "redis", SINK_REDIS },          { "rediss", SINK_REDIS },
                    { "redis+sentinel", SINK_REDIS }, { "rediss+sentinel", SINK_REDIS },
                    { "kafka", SINK_KAFKA },          { "http", SINK_WEBHOOK },
                    { "https", SINK_WEBHOOK } };
    for (size_t i = 0; i < sizeof(schemes) / sizeof(*schemes); i++) {
        s->type = schemes[i].type;
        if (strcmp(s->url.scheme, schemes[i].scheme) == 0)
            return true;
    }
    return false;
}

static bool is_kafka_url(const struct sink_url *u)
{
    size_t n = strspn(u->path, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-");
    return u->hosts[0] && n && n <= TOPIC_MAX && !u->path[n] && !u->query[0] && !u->user[0];
}

const char *sink_settings_parse_url_and_validate(struct sink_settings *s, struct arena *arena)
{
    if (!s->to)
        return "the setting \"to\" is missing: the address of the target";
    if (!sink_url_parse(s->to, arena, &s->url) || !read_type(s))
        return "to must be a URL that begins with postgres://, redis://, rediss://, "
               "redis+sentinel://, kafka:// or https://; percent-encode / ? @ % in a password";
    for (size_t i = 0; i < SETTINGS; i++)
        if ((s->given >> i & 1) && !(table[i].types >> s->type & 1))
            return arena_format(arena, "%s is no setting of a %s sink", table[i].name,
                                sink_type_name(s->type));
    if (s->n_properties && s->type != SINK_KAFKA)
        return "kafka is a setting of Kafka sinks only";
    if (s->type == SINK_KAFKA && !is_kafka_url(&s->url))
        return "to must be kafka://HOST:PORT[,HOST:PORT...]/TOPIC";
    if (s->type == SINK_WEBHOOK && !s->secret_file)
        return "a webhook needs secret_file: requests are always signed";
    return NULL;
}

bool sink_should_export_change(const struct sink_settings *s, const struct feed_change *c)
{
    bool named = !s->n_environments;
    for (size_t i = 0; i < s->n_environments; i++)
        named = named || span_is(c->environment, s->environments[i]);
    return named && (c->flag ? s->flags : span_starts(c->key, span_text(s->prefix)));
}
