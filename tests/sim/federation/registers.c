/* Two workloads: replicated keys, which are changed by compare-and-swap, and configs, which are
 * changed with If-Match. Every value is unique, and every write names the value that it replaces.
 *
 * - An acknowledged value is final, was replaced by a client that saw it, or is a conflict.
 * - A refused value is never seen.
 * - A replaced value is not final, unless writes of its key were set aside or restored.
 * - A version or ETag of a config never names two values. */
#include "federation.h"

enum { KEYS = 12, CONFIGS = 3 };

struct write {
    struct write *next;
    const char *key;
    const char *value, *replaces; /* NULL for a deletion, or for an absent key */
    enum linear_outcome outcome;
};

struct fact {
    struct fact *next;
    const char *name, *value;
};

struct registers {
    const char *property, *prefix; /* the prefix of their keys in the store */
    struct write *writes;
    struct fact *seen, *in_conflict, *overwritten_by_restore; /* the names are values */
    struct fact *may_go_back;                                 /* the names are keys */
    struct fact *versions;
    int serial;
};
static struct registers keys, configs;

static const struct fact *find_fact(const struct fact *list, const char *name)
{
    while (list && strcmp(list->name, name) != 0)
        list = list->next;
    return list;
}

static const struct fact *add_fact(struct fact **list, const char *name, const char *value)
{
    const struct fact *known = find_fact(*list, name);
    if (known)
        return known;
    struct fact *f = ARENA_NEW(&memory, struct fact);
    *f = (struct fact){ *list, name, value };
    return *list = f;
}

static struct write *begin_write(struct registers *r, struct client *c, const char *replaces)
{
    struct write *w = ARENA_NEW(&memory, struct write);
    *w = (struct write){ r->writes, c->operation, FORMAT("v%d", ++r->serial), replaces,
                         LINEAR_UNKNOWN };
    if (replaces)
        add_fact(&r->seen, replaces, NULL);
    c->operation = r->writes = w;
    return w;
}

/* ---- conflicts ---- */

static const char *key_of_conflict(const struct registers *r, const struct jdoc *conflict)
{
    const char *key = text_at(conflict, "key");
    return span_starts(span_text(key), span_text(r->prefix)) ? key + strlen(r->prefix) : NULL;
}

static void note_conflict(struct registers *r, const struct jdoc *conflict)
{
    const char *key = key_of_conflict(r, conflict);
    if (!key)
        return;
    add_fact(&r->in_conflict, text_at(conflict, "value"), NULL);
    if (span_is(jdoc_get_text(conflict, "why"), "expelled"))
        add_fact(&r->may_go_back, key, NULL);
}

static void note_restore(struct registers *r, const struct jdoc *conflict)
{
    const char *key = key_of_conflict(r, conflict);
    if (!key)
        return;
    add_fact(&r->overwritten_by_restore, text_at(jdoc_get(conflict, "current"), "value"), NULL);
    add_fact(&r->may_go_back, key, NULL);
}

/* ---- the check ---- */

static bool same(const char *a, const char *b)
{
    return a && b && strcmp(a, b) == 0;
}

static bool was_replaced(const struct registers *r, const char *value)
{
    for (const struct write *w = r->writes; w; w = w->next)
        if (w->outcome != LINEAR_FAIL && same(w->replaces, value))
            return true;
    return find_fact(r->overwritten_by_restore, value) != NULL;
}

/* Checks the writes of one key, and returns how many of them were acknowledged. */
static size_t check_key(const struct registers *r, const char *key, const char *final)
{
    size_t acknowledged = 0;
    for (const struct write *w = r->writes; w; w = w->next) {
        if (!same(w->key, key))
            continue;
        bool is_final = same(w->value, final);
        if (w->outcome == LINEAR_FAIL && w->value && (is_final || find_fact(r->seen, w->value)))
            report(r->property, "%s=%s was refused, but written", key, w->value);
        if (w->outcome != LINEAR_OK)
            continue;
        acknowledged++;
        if (w->value && !is_final && !was_replaced(r, w->value) &&
            !find_fact(r->in_conflict, w->value))
            report(r->property, "%s=%s was acknowledged, and lost without a conflict", key,
                   w->value);
        if (same(w->replaces, final) && !find_fact(r->may_go_back, key))
            report(r->property, "%s=%s was replaced, and is back", key, final);
    }
    return acknowledged;
}

/* ---- replicated keys ---- */

static void open_keys(void)
{
    keys = (struct registers){ .property = "key", .prefix = "shared/keys/" };
}

static void on_key_written(struct client *c, const struct response *r)
{
    struct write *w = c->operation;
    w->outcome = succeeded(r) && !jdoc_get_bool(r->json, "succeeded") ? LINEAR_FAIL : outcome_of(r);
}

static void on_key_read(struct client *c, const struct response *r)
{
    if (r->status != 200 && r->status != 404)
        return;
    struct write *w = begin_write(&keys, c, r->status == 200 ? r->body : NULL);
    const char *key = FORMAT("\"key\":\"%s\"", to_base64(FORMAT("%s%s", keys.prefix, w->key)));
    const char *compare = "\"target\":\"CREATE\",\"create_revision\":0";
    const char *step = FORMAT("\"request_put\":{%s,\"value\":\"%s\"}", key, to_base64(w->value));
    if (w->replaces)
        compare = FORMAT("\"target\":\"VALUE\",\"value\":\"%s\"", to_base64(w->replaces));
    if (w->replaces && world_chance(25)) {
        w->value = NULL;
        step = FORMAT("\"request_delete_range\":{%s}", key);
    }
    const char *body = FORMAT("{\"compare\":[{%s,%s}],\"success\":[{%s}]}", key, compare, step);
    client_send(c, (struct query){ .line = "POST /v3/kv/txn", .body = body }, on_key_written);
}

static struct query read_key(const char *key)
{
    return (struct query){ .line = FORMAT("GET /v1/keys/%s%s", keys.prefix, key) };
}

static void step_key(struct client *c)
{
    c->operation = FORMAT("k%d", (int)world_below(world_chance(50) ? 2 : KEYS));
    client_send(c, read_key(c->operation), on_key_read);
}

static void on_key_conflict(const struct jdoc *conflict)
{
    note_conflict(&keys, conflict);
}

static void on_key_restore(const struct jdoc *conflict)
{
    note_restore(&keys, conflict);
}

static size_t check_keys(void)
{
    size_t verified = 0;
    for (int i = 0; i < KEYS; i++) {
        const char *key = FORMAT("k%d", i);
        struct response r = ask(read_key(key));
        verified += check_key(&keys, key, r.status == 200 ? r.body : NULL);
    }
    return verified;
}

const struct workload key_workload = { "keys",
                                       .open = open_keys,
                                       .step = step_key,
                                       .on_conflict = on_key_conflict,
                                       .on_restore = on_key_restore,
                                       .check = check_keys };

/* ---- configs ---- */

static void note_version(const char *key, const struct response *r, const char *value)
{
    const char *names[] = { FORMAT("version %lld of %s",
                                   (long long)jdoc_get_uint(r->json, "version", 0), key),
                            FORMAT("ETag %s of %s", r->etag ? r->etag : "", key) };
    for (size_t i = 0; i < (r->etag ? 2u : 1u); i++) {
        const struct fact *f = add_fact(&configs.versions, names[i], value);
        if (!same(f->value, value))
            report("version", "%s names both %s and %s", names[i], f->value, value);
    }
}

static void open_configs(void)
{
    configs = (struct registers){ .property = "config", .prefix = "confman/config/default/" };
    for (int i = 0; i < CONFIGS; i++) {
        struct response r = ask((struct query){ .line = FORMAT("PUT /v1/config/c%d", i),
                                                .body = "{\"value\":\"first\"}" });
        if (!succeeded(&r))
            violated("a config cannot be created: %s", r.body);
    }
}

static void on_config_written(struct client *c, const struct response *r)
{
    struct write *w = c->operation;
    w->outcome = outcome_of(r);
    if (succeeded(r))
        note_version(w->key, r, w->value);
}

static void on_config_read(struct client *c, const struct response *r)
{
    if (r->status != 200)
        return;
    const struct write *w = begin_write(&configs, c, text_at(r->json, "value"));
    note_version(w->key, r, w->replaces);
    if (world_chance(20)) /* an ETag is valid in every region */
        c->region = (int)world_below(REGIONS);
    client_send(c,
                (struct query){ .line = FORMAT("PUT /v1/config/%s", w->key),
                                .headers = FORMAT("if-match: %s\r\n", r->etag),
                                .body = FORMAT("{\"value\":\"%s\"}", w->value) },
                on_config_written);
}

static struct query read_config(const char *key)
{
    return (struct query){ .line = FORMAT("GET /v1/config/%s", key) };
}

static void step_config(struct client *c)
{
    c->operation = FORMAT("c%d", (int)world_below(CONFIGS));
    client_send(c, read_config(c->operation), on_config_read);
}

static void on_config_conflict(const struct jdoc *conflict)
{
    note_conflict(&configs, conflict);
}

static void on_config_restore(const struct jdoc *conflict)
{
    note_restore(&configs, conflict);
}

static size_t check_configs(void)
{
    size_t verified = 0;
    for (int i = 0; i < CONFIGS; i++) {
        const char *key = FORMAT("c%d", i);
        struct response r = ask(read_config(key));
        if (r.status != 200)
            report("config", "%s is gone: %s", key, r.body);
        else
            note_version(key, &r, text_at(r.json, "value"));
        verified += check_key(&configs, key, text_at(r.json, "value"));
    }
    return verified;
}

const struct workload config_workload = { "configs",
                                          .roams = true,
                                          .open = open_configs,
                                          .step = step_config,
                                          .on_conflict = on_config_conflict,
                                          .on_restore = on_config_restore,
                                          .check = check_configs };
