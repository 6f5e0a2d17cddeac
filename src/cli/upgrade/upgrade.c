/* Finds the topics that apply to a running cluster, and prints all topics for the manual. */
#include "cli/upgrade/upgrade.h"
#include <stdio.h>
#include <string.h>
#include "base/check.h"
#include "cli/client.h"
#include "cli/message.h"
#include "cli/output.h"
#include "cli/upgrade/topics.h"

enum { NAMES_MAX = 10, NAME_BYTES_MAX = 200, PAGE_KEYS = 256 };

static const struct release {
    const char *name;
    int level;
} releases[] = {
#define RELEASE(name, commit, level, format) { name, level },
#include "base/release.def"
#undef RELEASE
};
enum { RELEASES = sizeof(releases) / sizeof(*releases) };

/* What the search for one topic has found. It stops once it has more names than it reports. */
struct matches {
    bool any;
    json_t *names;
};

static int level_of(const char *release)
{
    size_t i = 0;
    while (strcmp(releases[i].name, release) != 0) {
        i++;
        CHECK(i < RELEASES);
    }
    return releases[i].level;
}

/* Returns the newest release whose cluster version is at most `level`. */
static const char *release_at(long long level)
{
    size_t i = RELEASES - 1;
    while (i && releases[i].level > level)
        i--;
    return releases[i].name;
}

static bool has_enough(const struct matches *m)
{
    return json_array_size(m->names) > NAMES_MAX;
}

static void add_name(struct matches *m, struct span name)
{
    m->any = true;
    json_t *text = json_stringn((const char *)name.data, name.len);
    if (!text || name.len > NAME_BYTES_MAX) {
        json_decref(text);
        text = json_string("(a long or binary name)");
    }
    bool skip = has_enough(m);
    for (size_t i = 0; i < json_array_size(m->names); i++)
        skip = skip || json_equal(text, json_array_get(m->names, i));
    if (!skip)
        json_array_append(m->names, text);
    json_decref(text);
}

/* Reads the keys from `from` on, and sets `from` to where the next page starts, or empties it. */
static int search_page(struct client *c, const struct topic *t, struct span prefix,
                       struct buf *from, struct matches *m)
{
    struct arena arena;
    struct buf request;
    struct span answer;
    struct pb_range_response r = { 0 };
    arena_open(&arena, &cli_heap);
    buf_open(&request, &cli_heap);
    struct pb_range_request q = { .key = buf_all(from),
                                  .range_end = prefix_end_of(&prefix, &arena),
                                  .limit = t->match_key ? PAGE_KEYS : 1,
                                  .keys_only = !t->match_key };
    pb_range_request_encode(&q, &request);
    int status = client_call(c, "/etcdserverpb.KV/Range", &request, &answer);
    if (status == EXIT_DONE && pb_range_response_decode(answer, &arena, &r) != ERR_OK)
        status = cli_report_malformed_response();
    size_t n = status == EXIT_DONE ? r.n_kvs : 0;
    m->any = m->any || (n && !t->match_key);
    for (size_t i = 0; t->match_key && i < n; i++) {
        struct span key = r.kvs[i].key;
        struct span name = span_starts(key, prefix)
                               ? t->match_key(span_from(key, prefix.len), r.kvs[i].value)
                               : SPAN_NONE;
        if (name.len)
            add_name(m, name);
    }
    buf_reset(from);
    if (t->match_key && n && r.more && !has_enough(m)) {
        buf_span(from, r.kvs[n - 1].key);
        buf_u8(from, 0);
    }
    buf_close(&request);
    arena_close(&arena);
    return status;
}

static int search_keys(struct client *c, const struct topic *t, struct matches *m)
{
    struct buf from;
    int status = EXIT_DONE;
    buf_open(&from, &cli_heap);
    for (size_t i = 0; status == EXIT_DONE && i < TOPIC_PREFIXES_MAX && t->prefixes[i]; i++) {
        buf_span(&from, span_text(t->prefixes[i]));
        while (status == EXIT_DONE && from.len)
            status = search_page(c, t, span_text(t->prefixes[i]), &from, m);
    }
    buf_close(&from);
    return status;
}

/* Sets *out to NULL if the release does not have the route. */
static int fetch(struct client *c, const char *path, json_t **out)
{
    char why[JSONR_WHY_MAX];
    struct span body;
    *out = NULL;
    int status = client_http(c, "GET", path, SPAN_NONE, &body);
    if (status == EXIT_DONE)
        return jsonr_parse_file_contents(body, false, out, why) == ERR_OK
                   ? EXIT_DONE
                   : cli_report_malformed_response();
    if (client_http_status(c) == 404)
        return EXIT_DONE;
    return client_http_status(c) ? client_print_last_error_response(c) : status;
}

static int search_list(struct client *c, const struct topic *t, struct matches *m)
{
    json_t *answer, *item;
    size_t i;
    int status = fetch(c, t->path, &answer);
    json_array_foreach(json_object_get(answer, t->list), i, item)
    {
        char id[24];
        const json_t *name = t->match_item ? t->match_item(item) : NULL;
        m->any = m->any || !t->match_item;
        snprintf(id, sizeof(id), "%lld", json_integer_value(name));
        if (name)
            add_name(m, json_is_integer(name) ? span_text(id) : jsonr_string_to_span(name));
    }
    json_decref(answer);
    return status;
}

static json_t *new_finding(const struct topic *t, const struct matches *m)
{
    json_t *steps = json_array();
    for (size_t i = 0; i < TOPIC_STEPS_MAX && t->steps[i]; i++)
        json_array_append_new(steps, json_string(t->steps[i]));
    bool more = has_enough(m);
    if (more)
        json_array_remove(m->names, NAMES_MAX);
    return json_pack("{s:s, s:s, s:s, s:O, s:b, s:o}", "check", t->name, "severity",
                     t->certain ? "warning" : "advice", "title", t->title, "names", m->names,
                     "more_names", more, "steps", steps);
}

static int add_findings(struct client *c, long long level, bool certain, json_t *findings)
{
    int status = EXIT_DONE;
    for (const struct topic *t = upgrade_topics; status == EXIT_DONE && t->name; t++) {
        if (t->certain != certain || level >= level_of(t->release))
            continue;
        struct matches m = { .any = !t->path && !t->prefixes[0], .names = json_array() };
        status = t->path ? search_list(c, t, &m) : search_keys(c, t, &m);
        if (m.any)
            json_array_append_new(findings, new_finding(t, &m));
        json_decref(m.names);
    }
    return status;
}

/* Anybody else could get filtered lists, and so a report that omits steps. */
static int require_root(struct client *c)
{
    json_t *me;
    int status = fetch(c, "/v1/me", &me);
    if (status == EXIT_DONE && !me)
        status = cli_error(EXIT_REFUSED, "the server is not confman");
    else if (status == EXIT_DONE && !jsonr_get_bool(me, "admin"))
        status = cli_error(EXIT_REFUSED, "--upgrade reads the whole cluster, so it needs the role "
                                         "root: add --user root");
    json_decref(me);
    return status;
}

int upgrade_check(const struct options *o, json_t **report)
{
    struct options quiet = *o;
    quiet.quiet = true;
    struct client *c = client_open(&quiet);
    if (!c)
        return EXIT_UNREACHABLE;
    json_t *cluster = NULL, *findings = json_array();
    int status = require_root(c);
    if (status == EXIT_DONE)
        status = fetch(c, "/v1/cluster", &cluster);
    long long level = jsonr_get_integer(cluster, "level");
    if (status == EXIT_DONE)
        status = add_findings(c, level, true, findings);
    bool problems = json_array_size(findings) > 0;
    if (status == EXIT_DONE)
        status = add_findings(c, level, false, findings);
    if (status == EXIT_DONE)
        *report = json_pack("{s:s, s:s, s:I, s:s, s:O}", "status", problems ? "problems" : "ready",
                            "release", release_at(level), "level", (json_int_t)level, "target",
                            releases[RELEASES - 1].name, "findings", findings);
    json_decref(findings);
    json_decref(cluster);
    client_close(c);
    return status;
}

int upgrade_print_markdown(void)
{
    const char *release = "";
    puts("# Upgrade steps\n\n"
         "`confman doctor --upgrade` prints those of these steps that concern your cluster. "
         "[Upgrade confman](../operate/upgrading.md) has the procedure. Generated from "
         "`src/cli/upgrade/topics.c` by `make docs`.");
    for (const struct topic *t = upgrade_topics; t->name; t++) {
        if (strcmp(t->release, release) != 0)
            printf("\n## From %s or earlier\n", release_at(level_of(t->release) - 1));
        release = t->release;
        printf("\n### %s\n\n", t->title);
        for (size_t i = 0; i < TOPIC_STEPS_MAX && t->steps[i]; i++)
            printf("- %s\n", t->steps[i]);
    }
    return EXIT_DONE;
}
