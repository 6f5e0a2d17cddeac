/* `confman value`: operations on values that merge between regions (CRDTs): counters, sets and
 * multi-value registers ("siblings"). */
#include <string.h>
#include "base/number.h"
#include "cli/cli_int.h"
#include "wire/jdoc/jdoc.h"

static const struct verb {
    /* `policies` lists the merge policies that support the verb, separated by spaces and with a
     * space at each end. */
    const char *name, *policies;
    const char *member, *second; /* names of the operation's JSON fields */
    enum { READS, NUMBER, NEGATIVE, TEXTS, JSON } takes;
    int args_min, args_max; /* number of arguments after the key */
} verbs[] = {
    { "get", " counter bounded-counter set siblings max min ", NULL, NULL, READS, 0, 0 },
    { "increase", " counter bounded-counter ", "add", NULL, NUMBER, 0, 1 },
    { "decrease", " counter bounded-counter ", "add", NULL, NEGATIVE, 0, 1 },
    { "give", " bounded-counter ", "give", "to", NUMBER, 2, 2 },
    { "reclaim", " bounded-counter ", "reclaim", "from", NUMBER, 2, 2 },
    { "add", " set ", "add", NULL, TEXTS, 1, INT32_MAX },
    { "remove", " set ", "remove", NULL, TEXTS, 1, INT32_MAX },
    { "write", " siblings ", "value", "replaces", JSON, 1, INT32_MAX },
};

static void write_texts(struct jsonw *w, const struct options *o, int from)
{
    jsonw_array(w);
    for (int i = from; i < o->n_args; i++)
        jsonw_text(w, span_text(o->args[i]));
    jsonw_array_end(w);
}

static int write_operation(const struct options *o, const struct verb *v, struct arena *arena,
                           struct buf *out)
{
    struct span first = o->n_args > 2 ? span_text(o->args[2]) : SPAN("1");
    struct jdoc_fault fault = { .why = "it is too large" };
    struct jdoc *value;
    struct jsonw w;
    int64_t n;
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_name(&w, v->member);
    if (v->takes == TEXTS)
        write_texts(&w, o, 2);
    else if (v->takes == JSON && jdoc_read(first, arena, &value, &fault) != ERR_OK)
        return cli_complain(EXIT_USAGE, "the value is not JSON: %s", fault.why);
    else if (v->takes == JSON)
        jsonw_raw(&w, first);
    else if (number_read(first, &n))
        jsonw_number(&w, v->takes == NEGATIVE ? -n : n);
    else
        return cli_complain(EXIT_USAGE, "N must be a whole number without a sign");
    if (v->second)
        jsonw_name(&w, v->second);
    if (v->takes == JSON)
        write_texts(&w, o, 3);
    else if (v->second)
        jsonw_text(&w, span_text(o->args[3]));
    jsonw_object_end(&w);
    return EXIT_DONE;
}

/* Checks that the key's merge policy supports the subcommand. An ordinary key would store the
 * operation's JSON as its new value. */
static int check_policy(const struct options *o, const struct verb *v, struct buf *path)
{
    char policy[32] = " local ";
    json_t *a;
    buf_text(path, "/v1/regions");
    int status = door_read(o, "GET", path, SPAN_NONE, &a);
    const json_t *prefixes = json_object_get(a, "prefixes");
    for (size_t i = 0; i < json_array_size(prefixes); i++) {
        const char *prefix, *name;
        if (!json_unpack(json_array_get(prefixes, i), "{ssss}", "prefix", &prefix, "policy",
                         &name) &&
            span_starts(span_text(o->args[1]), span_text(prefix)))
            snprintf(policy, sizeof(policy), " %s ", name);
    }
    json_decref(a);
    if (status == EXIT_DONE && !strstr(v->policies, policy))
        return cli_complain(
            EXIT_REFUSED,
            "the key has the policy%sbut %s needs one of:%s(see confman region share)", policy,
            v->name, v->policies);
    return status;
}

static int run(const struct options *o, const struct verb *v, struct arena *arena)
{
    struct buf path, body;
    json_t *a = NULL;
    buf_open(&path, &cli_heap);
    buf_open(&body, &cli_heap);
    int status = v->member ? write_operation(o, v, arena, &body) : EXIT_DONE;
    if (status == EXIT_DONE)
        status = check_policy(o, v, &path);
    buf_reset(&path);
    buf_text(&path, "/v1/keys/");
    path_add(&path, o->args[1], "/");
    if (status == EXIT_DONE)
        status = door_read(o, v->member ? "PUT" : "GET", &path, buf_all(&body), &a);
    if (a) {
        door_print(v->member && !o->json ? json_object_get(a, "value") : a, false);
        putchar('\n');
    }
    json_decref(a);
    buf_close(&path);
    buf_close(&body);
    return status;
}

int run_value(const struct options *o, struct arena *arena)
{
    for (const struct verb *v = verbs; v < verbs + sizeof(verbs) / sizeof(*verbs); v++)
        if (!strcmp(v->name, o->args[0]) && o->n_args - 2 >= v->args_min &&
            o->n_args - 2 <= v->args_max)
            return run(o, v, arena);
    return cli_usage(o);
}
