/* Import readers for systems that serve JSON over HTTP: Consul's KV store, the Open API of the
 * Apollo portal, and Nacos (ConfigController for versions 1 and 2, ConfigControllerV3 for 3). */
#include <ctype.h>
#include "base/format.h"
#include "base/number.h"
#include "cli/door.h"
#include "cli/import/import_int.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "io/fetch/fetch.h"

enum { IMPORT_RETRY_MS = 80000, NACOS_PAGE = 200, NACOS_CONFIGS_MAX = 500000 };

struct http_source {
    struct import_session *h;
    const char *header; /* HTTP header with the credentials, or NULL */
    int status;         /* HTTP status of the last response */
    /* True if the last response had the status 403. Unlike `status`, it stays set after an
     * error. */
    bool forbidden;
};

static const struct jdoc null_value = { .type = JDOC_NULL };

static const struct jdoc *field(const struct jdoc *v, const char *name)
{
    const struct jdoc *found = jdoc_get(v, name);
    return found ? found : &null_value;
}

/* Checks the type of a JSON value. A missing value is an error, never an empty list: otherwise
 * `import --follow` would delete the imported configs. */
static bool expect(struct http_source *s, const struct jdoc *v, enum jdoc_type type)
{
    return !s->h->error.why[0] &&
           (v->type == type ||
            import_fail_with_error(s->h, SPAN("the source"),
                                   "its response has an unexpected form; is the URL right?"));
}

static const char *text_of(struct http_source *s, const struct jdoc *v)
{
    if (v->type == JDOC_STRING && v->text.len && memchr(v->text.data, 0, v->text.len))
        import_fail_with_error(s->h, v->text, "a name must be UTF-8 without zero bytes");
    return expect(s, v, JDOC_STRING) ? arena_text(&s->h->arena, v->text) : "";
}

static const char *escaped(struct http_source *s, const char *text)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    path_add(&b, text ? text : "", "/");
    return arena_take_text(&s->h->arena, &b);
}

/* Sends a request and parses the response. Returns JSON null for an empty response or a failure. */
static const struct jdoc *request(struct http_source *s, const char *path, const char *form)
{
    struct import_session *h = s->h;
    size_t len = strlen(h->address);
    struct jdoc *doc = NULL;
    struct jdoc_fault error;
    struct buf body;
    struct fetch f = { .url =
                           arena_format(&h->arena, "%.*s%s",
                                        (int)len - (h->address[len - 1] == '/'), h->address, path),
                       .form = form,
                       .headers = { s->header },
                       .n_headers = s->header != NULL,
                       .ca_file = option_text(h->o, "source-cacert"),
                       .plain_anywhere = true,
                       .timeout_ms = IMPORT_TIMEOUT_S * 1000L,
                       .retry_ms = IMPORT_RETRY_MS,
                       .bytes_max = JDOC_LARGE_BYTES_MAX,
                       .body = &body };
    s->status = 0;
    if (s->header && strpbrk(s->header, "\r\n"))
        import_fail_with_error(h, SPAN("the token"), "it has a line break");
    if (h->error.why[0])
        return &null_value;
    buf_open(&body, &cli_heap);
    if (fetch_do(&f) != ERR_OK)
        sink_set_error(&h->error, false, "%s", f.why);
    else if ((s->status = f.status) != 200)
        sink_set_error(&h->error, !fetch_retry_policy(&f, 0).temporary, "%.*s: HTTP %d%s",
                       (int)strcspn(path, "?"), path, f.status,
                       f.status == 401 || f.status == 403 ? "; check the credentials" : "");
    else if (body.len && jdoc_read_large(arena_copy(&h->arena, buf_all(&body)), &h->arena, &doc,
                                         &error) != ERR_OK)
        import_fail_with_error(h, SPAN("the source"), "its response is not JSON, or is too large");
    buf_close(&body);
    s->forbidden = s->status == 403;
    return doc && !h->error.why[0] ? doc : &null_value;
}

#define GET(s, ...) request(s, arena_format(&(s)->h->arena, __VA_ARGS__), NULL)

/* True if the last request returned 404 or 410. In that case the recorded error is cleared. */
static bool was_missing(struct http_source *s)
{
    bool missing = s->status == 404 || s->status == 410;
    if (missing)
        s->h->error.why[0] = 0;
    return missing;
}

/* ---- Consul ---- */

static struct http_source consul_source(struct import_session *h)
{
    return (struct http_source){ .h = h,
                                 .header =
                                     arena_format(&h->arena, "X-Consul-Token: %s", h->password) };
}

static const struct jdoc *try_request(struct http_source *s, const char *path)
{
    const struct jdoc *answer = request(s, path, NULL);
    if (s->status)
        s->h->error.why[0] = 0;
    return answer;
}

const struct jdoc *import_try_get_from_consul(struct import_session *h, const char *path)
{
    struct http_source s = consul_source(h);
    return try_request(&s, path);
}

/* True if a token or role has Consul's built-in policy global-management or global-read-only. */
static bool reads_everything(const struct jdoc *holder)
{
    const struct jdoc *policies = field(holder, "Policies");
    for (uint32_t i = 0; policies->type == JDOC_ARRAY && i < policies->n; i++) {
        struct span id = jdoc_get_text(&policies->items[i], "ID");
        if (span_is(id, "00000000-0000-0000-0000-000000000001") ||
            span_is(id, "00000000-0000-0000-0000-000000000002"))
            return true;
    }
    return false;
}

/* Consul silently omits the data that a token may not read. Returns a warning about that, or NULL
 * if the token's policies let it read everything. Also returns NULL if Consul's ACLs are off, which
 * shows as a 401 response to the lookup of the token. */
const char *import_consul_acl_warning(struct import_session *h)
{
    struct http_source s = consul_source(h);
    const struct jdoc *token = try_request(&s, "/v1/acl/token/self");
    const struct jdoc *roles = field(token, "Roles");
    bool failed = s.forbidden || s.status == 500;
    bool all = (!failed && !jdoc_get(token, "AccessorID")) || reads_everything(token);
    for (uint32_t i = 0; !all && roles->type == JDOC_ARRAY && i < roles->n; i++) {
        const char *id = arena_text(&h->arena, jdoc_get_text(&roles->items[i], "ID"));
        all = reads_everything(
            try_request(&s, arena_format(&h->arena, "/v1/acl/role/%s", escaped(&s, id))));
    }
    if (all)
        return NULL;
    return arena_format(&h->arena,
                        "Consul has ACLs and hides what %s may not read, so the import may be "
                        "incomplete; give a management token with --source-password-file",
                        h->password[0] ? "this token" : "a request without a token");
}

const struct jdoc *import_get_from_consul(struct import_session *h, const char *path,
                                          enum jdoc_type type)
{
    struct http_source s = consul_source(h);
    const struct jdoc *answer = request(&s, path, NULL);
    bool no_keys = span_starts(span_text(path), SPAN("/v1/kv/")) && was_missing(&s);
    return !no_keys && expect(&s, answer, type) ? answer : &null_value;
}

const char *import_validate_consul_key(struct span key)
{
    if (!key.len || !memmem(key.data, key.len, "\xef\xbf\xbd", 3))
        return NULL;
    return "its name has U+FFFD, which Consul lists in place of bytes that are not UTF-8";
}

void import_read_consul_kv(struct import_session *h)
{
    struct http_source s = consul_source(h);
    const char *warning = h->quiet ? NULL : import_consul_acl_warning(h);
    if (warning)
        cli_error(EXIT_DONE, "warning: %s", warning);
    const struct jdoc *all =
        GET(&s, "/v1/kv/%s?recurse&consistent", escaped(&s, option_text(h->o, "source-prefix")));
    struct buf value;
    if (was_missing(&s))
        return;
    buf_open(&value, &cli_heap);
    for (uint32_t i = 0; expect(&s, all, JDOC_ARRAY) && i < all->n; i++) {
        struct span key = span_text(text_of(&s, field(&all->items[i], "Key")));
        const struct jdoc *base64 = field(&all->items[i], "Value");
        const struct jdoc *session = field(&all->items[i], "Session");
        buf_reset(&value);
        if (session->type == JDOC_STRING && session->text.len)
            import_print_note_about_config(h, key, "is left out, because it is a lock");
        else if (import_validate_consul_key(key))
            import_print_note_about_config(h, key,
                                           arena_format(&h->arena, "is left out, because %s",
                                                        import_validate_consul_key(key)));
        else if (base64->type == JDOC_STRING &&
                 !base64_decode_standard_or_url(base64->text, &value))
            import_fail_with_error(h, key, "its value is not base64");
        /* Import the key unless it is a Consul folder: an empty value whose key ends in a slash. */
        else if (value.len || (key.len && key.data[key.len - 1] != '/'))
            import_add_text_config(h, SPAN_NONE, key, buf_all(&value));
    }
    buf_close(&value);
}

/* ---- Apollo ---- */

struct apollo_cluster {
    const char *app, *env, *cluster;
    json_t *environments; /* the names of the confman environments to import into */
    json_t *noted;        /* the set of namespaces for which a note was printed */
};

static char *lowercase(struct http_source *s, const char *text)
{
    char *copy = arena_text(&s->h->arena, span_text(text));
    for (char *at = copy; *at; at++)
        *at = (char)tolower((unsigned char)*at);
    return copy;
}

static const char *namespaces_path(struct http_source *s, const struct apollo_cluster *p,
                                   const char *cluster)
{
    return arena_format(&s->h->arena, "/openapi/v1/envs/%s/apps/%s/clusters/%s/namespaces",
                        escaped(s, p->env), escaped(s, p->app), escaped(s, cluster));
}

/* Imports what Apollo's clients get: the latest release, without unpublished edits. An Apollo
 * cluster that has no release uses the release of the cluster "default".
 *
 * A public namespace is imported under the application that owns it. An application that links to
 * it gets only its own overrides. */
static void import_namespace(struct http_source *s, const struct apollo_cluster *p,
                             const struct jdoc *about)
{
    struct import_session *h = s->h;
    const char *name = text_of(s, field(about, "namespaceName"));
    bool is_file = strcmp(text_of(s, field(about, "format")), "properties") != 0;
    const char *clusters[] = { p->cluster, "default" };
    const struct jdoc *release = &null_value;
    for (size_t i = strcmp(p->cluster, "default") == 0; i < 2 && release->type == JDOC_NULL; i++)
        release =
            GET(s, "%s/%s/releases/latest", namespaces_path(s, p, clusters[i]), escaped(s, name));
    if (release->type == JDOC_NULL)
        return;
    const struct jdoc *values = field(release, "configurations");
    const char *base =
        strcmp(name, "application") == 0 ? p->app : arena_format(&h->arena, "%s/%s", p->app, name);
    if (base != p->app && !json_object_get(p->noted, base)) {
        json_object_set_new_nocheck(p->noted, base, json_true());
        import_print_note_about_config(
            h, span_text(base),
            is_file ? "is one text; Spring applications do not get its content as properties"
                    : arena_format(&h->arena,
                                   "Spring applications get this namespace with "
                                   "spring.cloud.config.name=%s(_)%s,%s",
                                   p->app, name, p->app));
    }
    for (uint32_t i = 0; expect(s, values, JDOC_OBJECT) && i < values->n; i++) {
        struct span config = span_text(base);
        if (!is_file)
            config = ARENA_JOIN(&h->arena, config, SPAN("/"), values->items[i].name);
        for (size_t k = 0; k < json_array_size(p->environments); k++)
            import_add_parsed_json_config(h,
                                          jsonr_string_to_span(json_array_get(p->environments, k)),
                                          config, &values->items[i]);
    }
}

/* Adds the name of the confman environment for an Apollo cluster to p->environments. The name is
 * "ENV.CLUSTER", or "ENV" for the cluster "default". It is skipped if --environment names a
 * different environment. */
static void add_environment(struct http_source *s, struct apollo_cluster *p, const char *cluster)
{
    const char *chosen = option_text(s->h->o, "environment");
    char *environment = lowercase(s, arena_format(&s->h->arena, "%s.%s", p->env, cluster));
    if (strcmp(cluster, "default") == 0)
        environment[strlen(p->env)] = 0;
    if (!chosen || strcmp(chosen, environment) == 0)
        json_array_append_new(p->environments, json_string_nocheck(environment));
}

static void import_cluster(struct http_source *s, const struct apollo_cluster *p)
{
    const struct jdoc *all = request(s, namespaces_path(s, p, p->cluster), NULL);
    for (uint32_t i = 0; expect(s, all, JDOC_ARRAY) && i < all->n; i++)
        import_namespace(s, p, &all->items[i]);
}

static json_t *set_at(json_t *parent, const char *name)
{
    if (!json_object_get(parent, name))
        json_object_set_new_nocheck(parent, name, json_object());
    return json_object_get(parent, name);
}

struct apollo_import {
    struct http_source source;
    /* Apollo clusters are keyed by their lower-case names, which are also used in confman's
     * environment names. */
    json_t *apps;     /* apps[application][environment][lower-case cluster name] = original name */
    json_t *clusters; /* for each environment, the Apollo clusters that any application has */
    json_t *noted;
};

static void list_clusters(struct apollo_import *a, const char *app)
{
    struct http_source *s = &a->source;
    const struct jdoc *envs = GET(s, "/openapi/v1/apps/%s/envclusters", escaped(s, app));
    for (uint32_t i = 0; expect(s, envs, JDOC_ARRAY) && i < envs->n; i++) {
        const struct jdoc *clusters = field(&envs->items[i], "clusters");
        const char *env = text_of(s, field(&envs->items[i], "env"));
        for (uint32_t k = 0; expect(s, clusters, JDOC_ARRAY) && k < clusters->n; k++) {
            const char *cluster = text_of(s, &clusters->items[k]);
            const char *key = lowercase(s, cluster);
            json_object_set_new_nocheck(set_at(set_at(a->apps, app), env), key,
                                        json_string_nocheck(cluster));
            set_at(set_at(a->clusters, env), key);
        }
    }
}

/* Imports an application's Apollo clusters in one Apollo environment.
 *
 * An Apollo client falls back to the cluster "default" if its application lacks the requested
 * cluster. We imitate that with copies: if only other applications have a cluster X, this
 * application's "default" is also imported as X. Inheritance would not work, because confman
 * inherits single keys, whereas Apollo falls back to a whole cluster. */
static void import_environment(struct apollo_import *a, const char *app, const char *env,
                               json_t *own)
{
    const char *cluster, *other;
    json_t *spelling, *unused;
    json_object_foreach(own, cluster, spelling)
    {
        struct apollo_cluster p = { app, env, json_string_value(spelling), json_array(), a->noted };
        json_t *fallbacks =
            strcmp(cluster, "default") == 0 ? json_object_get(a->clusters, env) : NULL;
        add_environment(&a->source, &p, cluster);
        json_object_foreach(fallbacks, other, unused)
        {
            if (!json_object_get(own, other))
                add_environment(&a->source, &p, other);
        }
        if (json_array_size(p.environments))
            import_cluster(&a->source, &p);
        json_decref(p.environments);
    }
}

static void import_app(struct apollo_import *a, const char *app)
{
    const char *env;
    json_t *own;
    json_object_foreach(json_object_get(a->apps, app), env, own)
    {
        import_environment(a, app, env, own);
    }
}

/* After a 403, skips an application that the Apollo token may not read. An import that also deletes
 * configs fails instead, because it would treat the unreadable application as empty and delete its
 * configs. */
static void skip_if_unauthorized(struct apollo_import *a, const char *app)
{
    struct import_session *h = a->source.h;
    struct sink_error error = h->error;
    h->error.why[0] = 0;
    const struct jdoc *apps = request(&a->source, "/openapi/v1/apps/authorized", NULL);
    bool authorized = apps->type != JDOC_ARRAY;
    for (uint32_t i = 0; !authorized && i < apps->n; i++)
        authorized = span_is(jdoc_get_text(&apps->items[i], "appId"), app);
    if (authorized) {
        h->error = error;
    } else if (option_flag(h->o, "replace") || option_flag(h->o, "follow") ||
               option_flag(h->o, "until-caught-up")) {
        import_fail_with_error(h, span_text(app),
                               "the token is not authorized for this application; authorize it, or "
                               "choose one application with --source-prefix APP/");
    } else {
        import_print_note_about_config(h, span_text(app),
                                       "is left out: the token is not authorized for it");
        json_object_del(a->apps, app);
    }
}

static void each_app(struct apollo_import *a, const struct jdoc *apps,
                     void (*visit)(struct apollo_import *, const char *))
{
    struct http_source *s = &a->source;
    struct span prefix = span_text(option_text_or(s->h->o, "source-prefix", ""));
    for (uint32_t i = 0; expect(s, apps, JDOC_ARRAY) && i < apps->n; i++) {
        const char *app = text_of(s, field(&apps->items[i], "appId"));
        struct span own = arena_format_span(&s->h->arena, "%s/", app);
        size_t bytes = s->h->bytes;
        if (span_starts(own, prefix) || span_starts(prefix, own))
            visit(a, app);
        if (s->h->error.why[0] && s->forbidden && s->h->bytes == bytes)
            skip_if_unauthorized(a, app);
    }
}

void import_read_apollo(struct import_session *h)
{
    const char *scheme = span_starts(span_text(h->password), SPAN("apollo_pat_")) ? "Bearer " : "";
    const char *header = arena_format(&h->arena, "Authorization: %s%s", scheme, h->password);
    struct apollo_import a = {
        { .h = h, .header = header }, json_object(), json_object(), json_object()
    };
    const struct jdoc *apps = request(&a.source, "/openapi/v1/apps", NULL);
    each_app(&a, apps, list_clusters);
    each_app(&a, apps, import_app);
    json_decref(a.apps);
    json_decref(a.clusters);
    json_decref(a.noted);
}

/* ---- Nacos ---- */

static void nacos_log_in(struct http_source *s)
{
    struct import_session *h = s->h;
    const char *form = arena_format(&h->arena, "username=%s&password=%s", escaped(s, h->user),
                                    escaped(s, h->password));
    const struct jdoc *answer = request(s, "/v1/auth/users/login", form);
    if (was_missing(s))
        answer = request(s, "/v3/auth/user/login", form);
    s->header = arena_format(&h->arena, "Authorization: Bearer %s",
                             text_of(s, field(answer, "accessToken")));
}

static const struct jdoc *nacos_page(struct http_source *s, const char *tenant, int page, bool *v3)
{
    if (!*v3) {
        const struct jdoc *answer =
            GET(s, "/v1/cs/configs?search=accurate&dataId=&group=&tenant=%s&pageNo=%d&pageSize=%d",
                tenant, page, NACOS_PAGE);
        *v3 = was_missing(s);
        if (!*v3)
            return answer;
    }
    return field(GET(s,
                     "/v3/admin/cs/config/list?dataId=&groupName=&namespaceId=%s&pageNo=%d"
                     "&pageSize=%d",
                     tenant, page, NACOS_PAGE),
                 "data");
}

/* Imports one Nacos config and returns its name. Nacos encrypts configs whose data ID starts with
 * "cipher-", so these are imported as references to secrets. */
static const char *nacos_import_config(struct http_source *s, const char *tenant,
                                       const struct jdoc *item, bool v3)
{
    const char *id = text_of(s, field(item, "dataId"));
    const char *group = text_of(s, field(item, v3 ? "groupName" : "group"));
    const char *name = arena_format(&s->h->arena, "%s/%s", group, id);
    if (span_starts(span_text(id), SPAN("cipher-"))) {
        import_add_secret_reference_config(s->h, SPAN_NONE, span_text(name));
        return name;
    }
    if (v3)
        item = field(GET(s, "/v3/admin/cs/config?dataId=%s&groupName=%s&namespaceId=%s",
                         escaped(s, id), escaped(s, group), tenant),
                     "data");
    if (expect(s, field(item, "content"), JDOC_STRING))
        import_add_parsed_json_config(s->h, SPAN_NONE, span_text(name), field(item, "content"));
    return name;
}

/* Reads all configs from Nacos, page by page. A concurrent write to Nacos can shift the pages, so
 * that a config is missed. To detect that, the number of distinct names received is compared with
 * the total that Nacos reports. */
void import_read_nacos(struct import_session *h)
{
    struct http_source s = { .h = h };
    const char *tenant = escaped(&s, option_text(h->o, "source-namespace"));
    json_t *names = json_object();
    int64_t total = 1, now;
    bool v3 = false;
    tenant = strcmp(tenant, "public") == 0 ? "" : tenant;
    if (h->user[0])
        nacos_log_in(&s);
    for (int i = 0; (int64_t)i * NACOS_PAGE < total && total <= NACOS_CONFIGS_MAX; i++) {
        const struct jdoc *page = nacos_page(&s, tenant, i + 1, &v3);
        const struct jdoc *items = field(page, "pageItems"), *count = field(page, "totalCount");
        if (!expect(&s, count, JDOC_NUMBER) || !number_read(count->text, &now) ||
            (i && now != total))
            break;
        total = now;
        for (uint32_t k = 0; expect(&s, items, JDOC_ARRAY) && k < items->n; k++)
            json_object_set_new(names, nacos_import_config(&s, tenant, &items->items[k], v3),
                                json_true());
    }
    if (total > NACOS_CONFIGS_MAX)
        import_fail_with_error(h, SPAN("the source"), "it has more than 500,000 configs");
    if (!h->error.why[0] && (int64_t)json_object_size(names) != total)
        sink_set_error(&h->error, false, "the list changed while it was read; try again");
    json_decref(names);
}
