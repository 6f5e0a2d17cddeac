/* `confman put`, `get` and `del`: keys, through etcd's API. */
#include <string.h>
#include "base/check.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/document.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/missing.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/refusal.h"

#define BEGIN_JSON(w, b, header)                                                                   \
    buf_open(&b, &cli_heap);                                                                       \
    jsonw_open(&w, &b);                                                                            \
    jsonw_object(&w);                                                                              \
    write_header_json(&w, header)

#define END_JSON(w, b)                                                                             \
    jsonw_object_end(&w);                                                                          \
    print_json(&b)

/* ---- put ---- */

static int run_put(const struct options *o, struct arena *arena)
{
    struct pb_put_request m = { .key = span_text(o->args[0]),
                                .lease = option_number(o, "lease"),
                                .prev_kv = option_flag(o, "prev-kv"),
                                .ignore_value = option_flag(o, "ignore-value"),
                                .ignore_lease = option_flag(o, "ignore-lease") };
    bool from_input = o->n_args < 2 || strcmp(o->args[1], "-") == 0;
    if (m.ignore_value && !from_input && o->args[1][0])
        cli_error(EXIT_DONE, "warning: the value is not written, because of --ignore-value");
    struct buf request, b;
    struct span answer;
    buf_open(&b, arena->alloc);
    int status = m.ignore_value ? EXIT_DONE : cli_read_value(o, from_input ? "-" : o->args[1], &b);
    m.value = arena_take(arena, &b);
    if (status != EXIT_DONE)
        return status;
    buf_open(&request, &cli_heap);
    pb_put_request_encode(&m, &request);
    status = grpc_once(o, "/etcdserverpb.KV/Put", &request, arena, &answer);
    buf_close(&request);
    if (status != EXIT_DONE)
        return status;
    struct pb_put_response r;
    struct jsonw w;
    if (pb_put_response_decode(answer, arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    if (!m.lease)
        cli_note_config_of_same_name(o, o->args[0], arena);
    if (!o->json) {
        puts("OK");
        if (r.prev_kv)
            print_pair(r.prev_kv, false, false);
        return EXIT_DONE;
    }
    BEGIN_JSON(w, b, r.header);
    if (r.prev_kv) {
        jsonw_name(&w, "prev_kv");
        write_pair_json(&w, r.prev_kv, true);
    }
    END_JSON(w, b);
    return EXIT_DONE;
}

/* ---- get ---- */

/* The word's place in a list separated by '|', -1 when it is not there. */
static int place_of(const char *word, const char *list)
{
    size_t n = strlen(word);
    for (int i = 0;; i++) {
        size_t len = strcspn(list, "|");
        if (len == n && strncmp(list, word, n) == 0)
            return i;
        if (!list[len])
            return -1;
        list += len + 1;
    }
}

bool get_request(const struct options *o, struct span key, struct arena *arena,
                 struct pb_range_request *out)
{
    *out = (struct pb_range_request){ .limit = option_number(o, "limit"),
                                      .revision = option_number(o, "revision"),
                                      .serializable = option_flag_if_declared(o, "serializable"),
                                      .keys_only = option_flag(o, "keys-only"),
                                      .count_only = option_flag(o, "count-only") };
    out->sort_target = option_text(o, "sort-by")
                           ? place_of(option_text(o, "sort-by"), "key|version|create|mod|value")
                           : 0;
    out->sort_order = option_text(o, "order")
                          ? place_of(option_text(o, "order"), "none|ascend|descend")
                      : option_text(o, "sort-by") ? 1
                                                  : 0;
    out->range_end = range_end_of(o, &key, arena);
    out->key = key;
    if (out->sort_target < 0)
        cli_error(EXIT_USAGE, "--sort-by must be key, version, create, mod or value");
    else if (out->sort_order < 0)
        cli_error(EXIT_USAGE, "--order must be ascend or descend");
    return out->sort_target >= 0 && out->sort_order >= 0;
}

void write_range_json(struct jsonw *w, const struct pb_range_response *r, bool keys_only)
{
    jsonw_put_array(w, "kvs");
    for (size_t i = 0; i < r->n_kvs; i++)
        write_pair_json(w, &r->kvs[i], !keys_only);
    jsonw_array_end(w);
    jsonw_put_number(w, "count", r->count);
    jsonw_put_bool(w, "more", r->more);
}

void print_range(const struct options *o, const struct pb_range_response *r)
{
    if (option_flag(o, "count-only"))
        printf("%lld\n", (long long)r->count);
    for (size_t i = 0; i < r->n_kvs; i++)
        print_pair(&r->kvs[i], option_flag(o, "print-value-only"), option_flag(o, "keys-only"));
}

/* One object a pair in JSON: nothing is kept. */
static void print_piece(const struct options *o, const struct pb_range_response *r)
{
    if (!o->json)
        print_range(o, r);
    for (size_t i = 0; i < r->n_kvs && o->json; i++) {
        struct buf b;
        struct jsonw w;
        buf_open(&b, &cli_heap);
        jsonw_open(&w, &b);
        write_pair_json(&w, &r->kvs[i], !option_flag(o, "keys-only"));
        print_json(&b);
    }
}

/* JSON and a count already show that nothing was found. */
static int report_no_key(const struct options *o, bool shown)
{
    bool range =
        option_flag(o, "prefix") || option_flag(o, "from-key") || option_text(o, "range-end");
    if (shown || option_flag(o, "count-only"))
        return EXIT_REFUSED;
    return cli_print_server_error(
        o, EXIT_REFUSED, NULL,
        range ? "no key found in this range; for configs, use confman config list"
              : "no key found; try --prefix, or for configs confman config get "
                "and confman config list");
}

static int get_stream(const struct options *o, const struct buf *request)
{
    struct client *c = client_borrow(o);
    struct span message;
    struct arena arena;
    bool found = false;
    if (!c)
        return EXIT_UNREACHABLE;
    arena_open(&arena, &cli_heap);
    int status = client_ask(c, "/etcdserverpb.KV/RangeStream", request);
    while (status == EXIT_DONE) {
        struct pb_range_stream_response m;
        status = client_next(c, false, &message);
        if (status != EXIT_DONE || !message.data)
            break;
        if (pb_range_stream_response_decode(message, &arena, &m) != ERR_OK || !m.range_response) {
            status = cli_report_malformed_response();
        } else {
            if (!option_flag(o, "count-only") ||
                m.range_response->header) /* the last piece has the count */
                print_piece(o, m.range_response);
            found = found || m.range_response->n_kvs || m.range_response->count;
        }
        arena_reset(&arena);
    }
    arena_close(&arena);
    client_release(c);
    return status == EXIT_DONE && !found ? report_no_key(o, false) : status;
}

/* No server sends this in pieces. */
static bool is_sorted(const struct pb_range_request *m)
{
    return m->sort_order > 1 || (m->sort_order == 1 && m->sort_target > 0);
}

static int run_get(const struct options *o, struct arena *arena)
{
    if (option_flag(o, "serializable") && o->consistency &&
        strcmp(o->consistency, "linearizable") == 0)
        return cli_error(EXIT_USAGE,
                         "--serializable and --consistency linearizable exclude each other");
    struct pb_range_request m;
    struct pb_range_response r;
    struct buf request, b;
    struct span answer;
    struct jsonw w;
    if (!get_request(o, span_text(o->args[0]), arena, &m))
        return EXIT_USAGE;
    buf_open(&request, &cli_heap);
    pb_range_request_encode(&m, &request);
    if (option_flag(o, "stream") && !is_sorted(&m)) {
        int streamed = get_stream(o, &request);
        buf_close(&request);
        return streamed;
    }
    int status = grpc_once(o, "/etcdserverpb.KV/Range", &request, arena, &answer);
    buf_close(&request);
    if (status != EXIT_DONE)
        return status;
    if (pb_range_response_decode(answer, arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    if (option_flag(o, "stream")) {
        print_piece(o, &r);
    } else if (o->json) {
        BEGIN_JSON(w, b, r.header);
        write_range_json(&w, &r, option_flag(o, "keys-only"));
        END_JSON(w, b);
    } else {
        print_range(o, &r);
    }
    if (!r.count)
        return report_no_key(o, o->json && !option_flag(o, "stream"));
    if (!o->json && option_flag(o, "keys-only") && option_flag(o, "print-value-only"))
        cli_error(EXIT_DONE, "warning: --keys-only with --print-value-only leaves nothing to "
                             "print; give one of them");
    return EXIT_DONE;
}

/* ---- del ---- */

static void describe_range_deletion(const struct options *o)
{
    if (option_flag(o, "prefix"))
        dry_run_set_description("delete all keys that begin with \"%s\"", o->args[0]);
    else if (option_flag(o, "from-key"))
        dry_run_set_description("delete key \"%s\" and all keys that sort after it", o->args[0]);
    else if (option_text(o, "range-end"))
        dry_run_set_description("delete all keys from \"%s\" up to, but not including, \"%s\"",
                                o->args[0], option_text(o, "range-end"));
}

static int run_del(const struct options *o, struct arena *arena)
{
    struct span key = span_text(o->args[0]), end = range_end_of(o, &key, arena);
    struct pb_delete_range_request m = { .key = key,
                                         .range_end = end,
                                         .prev_kv = option_flag(o, "prev-kv") };
    struct pb_delete_range_response r;
    struct buf b;
    struct jsonw w;
    int status =
        option_flag(o, "force") ? EXIT_DONE : cli_reject_delete_if_range_has_secrets(o, &m, arena);
    if (status == EXIT_DONE && dry_run_is_active()) {
        describe_range_deletion(o);
        status = dry_run_add_key_count_to_report(o, &m, arena);
    }
    if (status == EXIT_DONE)
        status = delete_range(o, &m, arena, &r);
    if (status != EXIT_DONE)
        return status;
    if (!end.len)
        cli_note_config_of_same_name(o, o->args[0], arena);
    if (!r.deleted)
        cli_explain_empty_result(
            o, "no key found; check the name, or use confman config delete for a config");
    if (!o->json) {
        printf("%lld\n", (long long)r.deleted);
        for (size_t i = 0; i < r.n_prev_kvs; i++)
            print_pair(&r.prev_kvs[i], false, false);
        return EXIT_DONE;
    }
    BEGIN_JSON(w, b, r.header);
    jsonw_put_number(&w, "deleted", r.deleted);
    jsonw_put_array(&w, "prev_kvs");
    for (size_t i = 0; i < r.n_prev_kvs; i++)
        write_pair_json(&w, &r.prev_kvs[i], true);
    jsonw_array_end(&w);
    END_JSON(w, b);
    return EXIT_DONE;
}

/* ---- confman put ---- */

static const struct cli_verb put_verbs[] = {
    { "KEY [VALUE|-]", VERB_WRITES, run_put,
      .options = { &opt_file, &opt_lease, &opt_prev_kv, &opt_ignore_value, &opt_ignore_lease },
      .forwards = true, .would = "put key $0" },
    { 0 },
};

const struct cli_command put_command = {
    .name = "put",
    .group = GROUP_KEYS,
    .summary = "write a raw key, which is not a config",
    .text = "write a key; if VALUE is - or omitted, the value is read from standard input",
    .example = "confman put greeting hello",
    .verbs = put_verbs,
};

/* ---- confman get ---- */

static const struct cli_option opt_serializable = {
    "serializable", OPTION_FLAG,
    .text = "read from this member without asking the leader; may be stale"
};
static const struct cli_option opt_print_value_only = { "print-value-only", OPTION_FLAG,
                                                        .text = "print only the values" };
static const struct cli_option opt_stream = { "stream", OPTION_FLAG,
                                              .text = "stream the result, for ranges of any size" };

static const struct cli_verb get_verbs[] = {
    { "KEY", VERB_READS, run_get,
      .options = { &opt_prefix, &opt_from_key, &opt_range_end, &opt_limit, &opt_revision,
                   &opt_keys_only, &opt_count_only, &opt_sort_by, &opt_order, &opt_serializable,
                   &opt_print_value_only, &opt_stream } },
    { 0 },
};

const struct cli_command get_command = {
    .name = "get",
    .group = GROUP_KEYS,
    .summary = "read a key or a range",
    .text = "read a key or a range; exits with 1 if no key is found",
    .example = "confman get --prefix app/",
    .verbs = get_verbs,
};

/* ---- confman del ---- */

static const struct cli_verb del_verbs[] = {
    { "KEY", VERB_WRITES, run_del,
      .options = { &opt_prefix, &opt_from_key, &opt_range_end, &opt_prev_kv, &opt_del_force },
      .forwards = true, .would = "delete key \"$0\"",
      .destroys_with = "prefix from-key range-end" },
    { 0 },
};

const struct cli_command del_command = {
    .name = "del",
    .group = GROUP_KEYS,
    .summary = "delete a key or a range",
    .text = "delete a key or a range; prints the number of deleted keys",
    .example = "confman del --prefix app/old/",
    .verbs = del_verbs,
};
