/* `confman value`: operations on values that merge between regions (CRDTs): counters, sets and
 * multi-value registers ("siblings"). */
#include <string.h>
#include "base/number.h"
#include "cli/cmd/cmd.h"
#include "cli/door.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "wire/jdoc/jdoc.h"

static const struct verb {
    /* `policies` lists the merge policies that support the verb, separated by spaces and with a
     * space at each end. */
    const char *name, *policies;
    const char *member, *second; /* the JSON fields of the request that hold the verb's operands */
    enum { READS, NUMBER, NEGATIVE, TEXTS, JSON } takes;
} verbs[] = {
    { "get", " counter bounded-counter set siblings max min ", NULL, NULL, READS },
    { "increase", " counter bounded-counter ", "add", NULL, NUMBER },
    { "decrease", " counter bounded-counter ", "add", NULL, NEGATIVE },
    { "give", " bounded-counter ", "give", "to", NUMBER },
    { "reclaim", " bounded-counter ", "reclaim", "from", NUMBER },
    { "add", " set ", "add", NULL, TEXTS },
    { "remove", " set ", "remove", NULL, TEXTS },
    { "write", " siblings ", "value", "replaces", JSON },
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
    struct jdoc_fault error = { .why = "it is too large" };
    struct jdoc *value;
    struct jsonw w;
    int64_t n;
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_name(&w, v->member);
    if (v->takes == TEXTS)
        write_texts(&w, o, 2);
    else if (v->takes == JSON && jdoc_read(first, arena, &value, &error) != ERR_OK)
        return cli_error(EXIT_USAGE, "the value is not JSON: %s", error.why);
    else if (v->takes == JSON)
        jsonw_raw(&w, first);
    else if (number_read(first, &n))
        jsonw_number(&w, v->takes == NEGATIVE ? -n : n);
    else
        return cli_error(EXIT_USAGE, "N must be an integer without a sign");
    if (v->second)
        jsonw_name(&w, v->second);
    if (v->takes == JSON)
        write_texts(&w, o, 3);
    else if (v->second)
        jsonw_text(&w, span_text(o->args[3]));
    jsonw_object_end(&w);
    return EXIT_DONE;
}

/* Checks that the key's merge policy supports the subcommand. Without this check, the operation's
 * JSON could overwrite the value of an ordinary key. */
static int check_policy(const struct options *o, const struct verb *v, struct buf *path)
{
    char policy[32] = " local ";
    json_t *a;
    struct options local = *o;
    /* Do not send --consistency with GET /v1/regions. The option applies only to keys that are
     * replicated between regions. */
    local.consistency = NULL;
    buf_text(path, "/v1/regions");
    int status = door_read(&local, "GET", path, SPAN_NONE, &a);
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
        return cli_error(EXIT_REFUSED,
                         "the key has the policy%sbut %s needs one of:%s(share its prefix with "
                         "confman region share; for a plain key use confman get or put)",
                         policy, v->name, v->policies);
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

static int run_value(const struct options *o, struct arena *arena)
{
    for (const struct verb *v = verbs; v < verbs + sizeof(verbs) / sizeof(*verbs); v++)
        if (!strcmp(v->name, o->args[0]))
            return run(o, v, arena);
    return cli_report_usage_error(o);
}

/* ---- confman value ---- */

static const struct cli_verb value_verbs[] = {
    { "get KEY", VERB_READS, run_value, .text = "print the merged value" },
    { "increase KEY [N]", VERB_WRITES, run_value, .text = "add N (default: 1) to a counter",
      .would = "increase counter $1" },
    { "decrease KEY [N]", VERB_WRITES, run_value,
      .text = "subtract N (default: 1) from a counter; for a bounded counter, N is deducted from "
              "this region's share",
      .would = "decrease counter $1" },
    { "give KEY N REGION", VERB_WRITES, run_value,
      .text = "move N units of this region's share of a bounded counter to another region",
      .would = "give $2 of counter $1 to region $3" },
    { "reclaim KEY N REGION", VERB_WRITES, run_value,
      .text = "take over N units of a removed region's share of a bounded counter. If that "
              "region's last subtractions were not replicated, units can be spent twice",
      .would = "reclaim $2 of counter $1 from region $3" },
    { "add KEY ELEMENT...", VERB_WRITES, run_value, .text = "add elements to a set",
      .would = "add elements to set $1" },
    { "remove KEY ELEMENT...", VERB_WRITES, run_value, .text = "remove elements from a set",
      .would = "remove elements from set $1" },
    { "write KEY JSON [ID...]", VERB_WRITES, run_value,
      .text = "write a value that replaces the siblings with these IDs",
      .would = "write a value of $1" },
    { 0 },
};

const struct cli_command value_command = {
    .name = "value",
    .group = GROUP_OPERATIONS,
    .summary = "counters, sets and siblings that merge between regions",
    .text =
        "read and change values that merge between regions, and print the result. Other clients "
        "change a value by writing an operation to its key: {\"add\":N} to a counter, "
        "{\"add\":[...],\"remove\":[...]} to a set, {\"value\":...,\"replaces\":[...]} to "
        "siblings, an integer to max and min",
    .example = "confman value increase likes/post-1",
    .verbs = value_verbs,
};
