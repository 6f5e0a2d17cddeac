/* Follows the services that templates use.
 *
 * During an outage the files keep their instances. --cache-file FILE stores them in
 * FILE.service-NAME. */
#include "agent/run/instances.h"
#include <ctype.h>
#include "base/check.h"
#include "base/format.h"
#include "base/sort.h"
#include "base/vec.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/loop/loop.h"
#include "io/monitor/monitor.h"
#include "libconfman/service_list.h"

/* An instance is parsed only if its text differs from the last one at its place in the list. */
struct parsed {
    struct span text;
    json_t *id, *instance;
};

struct followed {
    const char *name;
    struct confman_service *copy;
    bool refused;      /* a refusal by the server was reported, and has not ended */
    struct buf listed; /* holds the texts of `parsed` */
    VEC(struct parsed) parsed;
};

struct instances {
    struct arena *arena;
    struct followed *items;
    size_t n;
    int event;
    json_t *in_use, *previous;
};

/* ---- instances as data ---- */

/* Returns a new reference to the string, or NULL if it has other characters than these. */
static json_t *if_plain(json_t *string, const char *punctuation)
{
    struct span text = jsonr_string_to_span(string);
    for (size_t i = 0; i < text.len; i++)
        if (!isalnum(text.data[i]) && !(text.data[i] && strchr(punctuation, text.data[i])))
            return NULL;
    return json_incref(string);
}

static void put_labels(json_t *instance, json_t *from)
{
    json_t *tags = json_object_get(from, "tags"), *metadata = json_object_get(from, "metadata");
    for (size_t i = 0; i < json_array_size(tags); i++) {
        json_t *tag = if_plain(json_array_get(tags, i), INSTANCE_PUNCTUATION);
        if (tag)
            json_object_set_new(json_object_get(instance, "tag"), json_string_value(tag),
                                json_true());
        json_array_append_new(json_object_get(instance, "tags"), tag);
    }
    for (void *at = json_object_iter(metadata); at; at = json_object_iter_next(metadata, at)) {
        json_t *key = json_string(json_object_iter_key(at));
        json_t *plain_key = if_plain(key, INSTANCE_PUNCTUATION);
        json_object_set_new(json_object_get(instance, "metadata"), json_string_value(plain_key),
                            if_plain(json_object_iter_value(at), INSTANCE_PUNCTUATION));
        json_decref(plain_key);
        json_decref(key);
    }
}

/* A field that is withheld is null, so that an enclosing section cannot supply it instead. */
static json_t *make_instance(json_t *from)
{
    json_t *host = if_plain(json_object_get(from, "host"), "-_.:");
    long long port = jsonr_get_integer(from, "port");
    const char *text = json_string_value(host);
    json_t *address = NULL;
    if (text && port)
        address = strchr(text, ':') ? json_sprintf("[%s]:%lld", text, port)
                                    : json_sprintf("%s:%lld", text, port);
    json_t *instance =
        json_pack("{s:o?,s:o?,s:o?,s:o?,s:o?,s:I,s:[],s:{},s:{}}", "id",
                  if_plain(json_object_get(from, "id"), INSTANCE_PUNCTUATION), "host", host, "port",
                  port ? json_integer(port) : NULL, "address", address, "zone",
                  if_plain(json_object_get(from, "zone"), INSTANCE_PUNCTUATION), "weight",
                  (json_int_t)jsonr_get_integer(from, "weight"), "tags", "tag", "metadata");
    put_labels(instance, from);
    return instance;
}

const char *instance_describe(const json_t *instance)
{
    static const char *const fields[] = { "id", "address", "host" };
    for (size_t i = 0; i < sizeof(fields) / sizeof(fields[0]); i++)
        if (json_is_string(json_object_get(instance, fields[i])))
            return jsonr_get_string(instance, fields[i]);
    return "with an unusable ID";
}

static int by_id(const void *a, const void *b)
{
    return span_compare(jsonr_string_to_span(((const struct parsed *)a)->id),
                        jsonr_string_to_span(((const struct parsed *)b)->id));
}

static void forget_parsed(struct parsed *p)
{
    json_decref(p->id);
    json_decref(p->instance);
    *p = (struct parsed){ .id = NULL };
}

static bool parse_instance(struct parsed *p, struct span text)
{
    char why[JSONR_WHY_MAX];
    json_t *from;
    if (!p->instance || !span_equal(p->text, text)) {
        forget_parsed(p);
        if (jsonr_parse_file_contents(text, false, &from, why) != ERR_OK)
            return false;
        p->id = json_incref(json_object_get(from, "id"));
        p->instance = make_instance(from);
        json_decref(from);
    }
    p->text = text;
    return true;
}

static void resize_parsed(struct followed *f, size_t n)
{
    while (f->parsed.n > n)
        forget_parsed(&f->parsed.items[--f->parsed.n]);
    while (f->parsed.n < n)
        VEC_PUSH(&f->parsed, &cli_heap, (struct parsed){ .id = NULL });
}

static json_t *sort_instances(const struct followed *f)
{
    size_t n = f->parsed.n, size = (2 * n + 1) * sizeof(struct sort_entry);
    struct sort_entry *sorted = mem_alloc(&cli_heap, size);
    json_t *list = json_array();
    for (size_t i = 0; i < n; i++) {
        const struct parsed *p = &f->parsed.items[i];
        sorted[i] = (struct sort_entry){ sort_rank_of_bytes(jsonr_string_to_span(p->id)), p };
    }
    sort_by_rank(sorted, n, by_id, sorted + n);
    for (size_t i = 0; i < n; i++)
        json_array_append(list, ((const struct parsed *)sorted[i].item)->instance);
    mem_free(&cli_heap, sorted, size);
    return list;
}

/* Returns NULL if the instances are not known. */
static json_t *read_service(struct followed *f)
{
    struct buf before = f->listed;
    uint64_t n = 0;
    buf_open(&f->listed, &cli_heap);
    bool known = service_list_read(f->copy, &f->listed), readable = true;
    struct span rest = buf_all(&f->listed), text;
    CHECK(!known || span_varint(&rest, &n));
    resize_parsed(f, n);
    for (size_t i = 0; i < n; i++) {
        CHECK(span_sized(&rest, rest.len, &text));
        readable &= parse_instance(&f->parsed.items[i], text);
    }
    buf_close(&before);
    if (!readable)
        cli_error(EXIT_DONE, "run: the instances of %s cannot be read", f->name);
    return known && readable ? sort_instances(f) : NULL;
}

static void report_access(struct followed *f)
{
    struct confman_error e;
    enum confman_code code = confman_service_wait(f->copy, 0, &e);
    if (code == CONFMAN_OK || code == CONFMAN_UNAVAILABLE) {
        f->refused = f->refused && code != CONFMAN_OK;
        return;
    }
    if (!f->refused)
        cli_error(EXIT_DONE, "run: service %s keeps its last known instances: %s", f->name, e.text);
    f->refused = true;
}

json_t *instances_read_latest(struct instances *s)
{
    json_t *latest = json_copy(s->in_use);
    for (size_t i = 0; i < s->n; i++) {
        json_t *list = read_service(&s->items[i]);
        if (list)
            json_object_set_new(latest, s->items[i].name, list);
        report_access(&s->items[i]);
    }
    return latest;
}

json_t *instances_in_use(const struct instances *s)
{
    return s->in_use;
}

void instances_use(struct instances *s, json_t *latest)
{
    json_decref(s->previous);
    s->previous = s->in_use;
    s->in_use = latest;
}

void instances_undo(struct instances *s)
{
    instances_use(s, json_incref(s->previous));
}

/* ---- subscriptions ---- */

struct instances *instances_open(const char *const *services, struct arena *arena)
{
    struct instances *s = ARENA_NEW(arena, struct instances);
    *s = (struct instances){ .arena = arena, .event = -1, .in_use = json_object() };
    while (services[s->n])
        s->n++;
    s->items = ARENA_ARRAY(arena, struct followed, s->n + 1);
    for (size_t i = 0; i < s->n; i++) {
        s->items[i].name = services[i];
        buf_open(&s->items[i].listed, &cli_heap);
    }
    return s;
}

/* Each environment of a project has its own namespace. The server chooses it for a key, and for an
 * own environment, whose lookups fall back to its parent. */
static int choose_namespace(const struct options *o, const char **ns)
{
    const char *environment = option_text_or(o, "environment", "default");
    const json_t *namespaces = json_object_get(o->project_record, "service_namespaces");
    *ns = option_text(o, "ns");
    if (*ns || !o->project || strcmp(cli_environment_of(o->project_record), environment) == 0)
        return EXIT_DONE;
    *ns = json_string_value(json_object_get(namespaces, environment));
    bool may_be_own = namespaces && option_given(o, "environment");
    return *ns || may_be_own
               ? EXIT_DONE
               : cli_error(namespaces ? EXIT_USAGE : EXIT_UNREACHABLE,
                           "run: the namespace of the instances in environment %s is not known; "
                           "give --ns",
                           environment);
}

static const char *cache_path_of(const char *cache_path, const char *service, struct arena *arena)
{
    struct buf path;
    buf_open(&path, &cli_heap);
    buf_format(&path, "%s.service-", cache_path);
    percent_encode(span_text(service), "", &path);
    return arena_take_text(arena, &path);
}

static int await_service(struct instances *s, struct followed *f, int64_t timeout_ms)
{
    struct confman_error e;
    enum confman_code code = confman_service_wait(f->copy, timeout_ms, &e);
    json_t *list = read_service(f);
    if (!list)
        return cli_error(code == CONFMAN_UNAVAILABLE ? EXIT_UNREACHABLE : EXIT_REFUSED,
                         "run: service %s: %s", f->name, e.text);
    json_object_set_new(s->in_use, f->name, list);
    if (code != CONFMAN_OK)
        cli_error(EXIT_DONE, "run: service %s has its cached instances: %s", f->name, e.text);
    else if (!json_array_size(list)) /* a misspelled name looks the same */
        cli_error(EXIT_DONE,
                  "run: service %s has no healthy instance; if it should, check its name and --ns",
                  f->name);
    return EXIT_DONE;
}

int instances_follow(struct instances *s, const struct options *o, struct confman *client,
                     const char *cache_path, bool offline)
{
    struct confman_service_options what = CONFMAN_SERVICE_OPTIONS;
    struct confman_error e;
    int status = s->n ? choose_namespace(o, &what.ns) : EXIT_DONE;
    if (!s->n || status != EXIT_DONE)
        return status;
    s->event = monitor_event();
    if (s->event < 0)
        return cli_error(EXIT_REFUSED, "run: no descriptor");
    for (size_t i = 0; i < s->n; i++) {
        what.service = s->items[i].name;
        what.cache_file = cache_path ? cache_path_of(cache_path, what.service, s->arena) : NULL;
        if (service_list_open(client, &what, s->event, &s->items[i].copy, &e) != CONFMAN_OK)
            return cli_error(EXIT_USAGE, "run: service %s: %s", what.service, e.text);
        if (e.code == CONFMAN_FILE)
            cli_error(EXIT_DONE, "run: the cached instances are not used: %s", e.text);
    }
    int64_t deadline_ms = loop_clock_us() / 1000 + (offline ? 0 : o->timeout_ms);
    for (size_t i = 0; i < s->n && status == EXIT_DONE; i++)
        status = await_service(s, &s->items[i], deadline_ms - loop_clock_us() / 1000);
    return status;
}

int instances_fd(const struct instances *s)
{
    return s->event;
}

void instances_close(struct instances *s)
{
    for (struct followed *f = s->items; f < s->items + s->n; f++) {
        confman_service_close(f->copy);
        resize_parsed(f, 0);
        VEC_CLOSE(&f->parsed, &cli_heap);
        buf_close(&f->listed);
    }
    if (s->event >= 0)
        monitor_event_close(s->event);
    json_decref(s->in_use);
    json_decref(s->previous);
}
