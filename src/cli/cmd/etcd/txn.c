/* Transactions as text: compares, an empty line, operations, an empty line, operations. */
#include <ctype.h>
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include "base/check.h"
#include "base/text.h"
#include "base/vec.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"

enum { WORDS_MAX = 16, LINE_MAX_BYTES = 2 << 20 };

struct text_txn {
    const struct options *o;
    struct arena *arena;
    VEC(struct pb_compare) compares;
    VEC(struct pb_request_op) ops[2];
    bool invalid_escape; /* next_word has failed because of an escape sequence */
};

static int bad(int line, const char *what)
{
    return cli_error(EXIT_USAGE, "txn: line %d: %s", line, what);
}

static int bad_escape(int line)
{
    return bad(line,
               "an escape sequence is invalid or gives a zero byte; write \\\\ for a backslash");
}

/* Decodes the escape sequence after a backslash, and appends the result to *out. Returns the length
 * of the sequence, or 0 if it is invalid. The sequences are those of Go strings, as in etcdctl, but
 * a word cannot hold a zero byte. Escaped punctuation stands for itself. */
static size_t decode_escape(const char *in, char **out)
{
    static const char letters[] = "abfnrtv", controls[] = "\a\b\f\n\r\t\v";
    const char *letter = strchr(letters, *in);
    if (letter || !isalnum((unsigned char)*in)) {
        *(*out)++ = *(letter ? &controls[letter - letters] : in);
        return 1;
    }
    size_t len = *in == 'U' ? 9 : *in == 'u' ? 5 : 3;
    bool unicode = len > 3, hex = unicode || *in == 'x';
    uint32_t base = hex ? 16 : 8, code = 0;
    for (size_t i = hex; i < len; i++) {
        uint32_t digit = (uint32_t)hex_digit_value(in[i]);
        if (digit >= base)
            return 0;
        code = code * base + digit;
    }
    if (!code || code > (unicode ? 0x10ffff : 0xff) || (code >= 0xd800 && code <= 0xdfff))
        return 0;
    if (unicode)
        *out += utf8_encode(code, (uint8_t *)*out);
    else
        *(*out)++ = (char)code;
    return len;
}

/* Removes the next word from the line. It is bare, or in double quotes with escape sequences.
 * Returns NULL if there is none, or if it is malformed. */
static const char *next_word(struct text_txn *t, char **line)
{
    char *in = *line + strspn(*line, " \t"), *out = in, *word = in;
    if (!*in)
        return NULL;
    if (*in != '"') {
        in += strcspn(in, " \t");
        *line = *in ? in + 1 : in;
        *in = 0;
        return word;
    }
    word = out = ++in;
    for (; *in && *in != '"'; in++) {
        if (*in == '\\' && in[1]) {
            size_t len = decode_escape(in + 1, &out);
            if (!len) {
                t->invalid_escape = true;
                return NULL;
            }
            in += len;
        } else {
            *out++ = *in;
        }
    }
    if (!*in)
        return NULL;
    *line = in + 1;
    *out = 0;
    return word;
}

/* ---- compares: mod("key") = "3" ---- */

static int read_compare(struct text_txn *t, char *line, int number)
{
    static const char *const targets[] = { "version", "create", "mod", "value", "lease" };
    static const char *const results[] = { "=", ">", "<", "!=" };
    static const uint32_t fields[] = { 4, 5, 6, 7, 8 };
    struct pb_compare c = { 0 };
    char *open = strchr(line, '('), *rest = open ? open + 1 : line;
    if (!open)
        return bad(number, "a compare looks like mod(\"key\") = \"3\"");
    *open = 0;
    int target = -1, result = -1;
    const char *name = line + strspn(line, " \t");
    for (int i = 0; i < 5; i++)
        if (strcmp(name, targets[i]) == 0)
            target = i;
    if (rest[0] != '"') { /* a bare key ends at the parenthesis */
        char *close = strchr(rest, ')');
        if (close)
            *close = ' ';
    }
    const char *key = next_word(t, &rest);
    rest += strspn(rest, ") \t");
    const char *sign = next_word(t, &rest), *value = next_word(t, &rest);
    for (int i = 0; i < 4; i++)
        if (sign && strcmp(sign, results[i]) == 0)
            result = i;
    if (t->invalid_escape)
        return bad_escape(number);
    if (target < 0)
        return bad(number, "compares are of version, create, mod, value or lease");
    if (!key || result < 0 || !value || rest[strspn(rest, " \t")])
        return bad(number, "a compare looks like mod(\"key\") = \"3\", with =, !=, < or >");
    c.key = span_text(key);
    c.target = target;
    c.result = result;
    c.which_target_union = fields[target];
    int64_t n = 0;
    if (target == 3)
        c.value = span_text(value);
    else if (target == 4 ? !option_parse(OPTION_HEX, value, &n) : !options_number(value, &n))
        return bad(number, "this compare wants a number");
    int64_t *numbers[] = { &c.version, &c.create_revision, &c.mod_revision, NULL, &c.lease };
    if (numbers[target])
        *numbers[target] = n;
    VEC_PUSH(&t->compares, &cli_heap, c);
    return EXIT_DONE;
}

/* ---- operations: put k v, get k --prefix, del k ---- */

static int make_op(struct text_txn *t, const char *verb, const struct options *o, int branch,
                   int number)
{
    struct pb_request_op op = { 0 };
    struct span key = span_text(o->args[0]);
    if (strcmp(verb, "put") == 0) {
        op.which_request = 2;
        op.request_put = ARENA_NEW(t->arena, struct pb_put_request);
        if (o->n_args < 2 && !option_flag(o, "ignore-value"))
            return bad(number, "put wants a key and a value");
        *op.request_put = (struct pb_put_request){ .key = key,
                                                   .lease = option_number(o, "lease"),
                                                   .prev_kv = option_flag(o, "prev-kv"),
                                                   .ignore_value = option_flag(o, "ignore-value"),
                                                   .ignore_lease = option_flag(o, "ignore-lease") };
        op.request_put->value = o->n_args > 1 ? span_text(o->args[1]) : SPAN_NONE;
    } else if (strcmp(verb, "get") == 0) {
        op.which_request = 1;
        op.request_range = ARENA_NEW(t->arena, struct pb_range_request);
        if (!get_request(o, key, t->arena, op.request_range))
            return EXIT_USAGE;
    } else {
        op.which_request = 3;
        op.request_delete_range = ARENA_NEW(t->arena, struct pb_delete_range_request);
        op.request_delete_range->range_end = range_end_of(o, &key, t->arena);
        op.request_delete_range->key = key;
        op.request_delete_range->prev_kv = option_flag(o, "prev-kv");
        int status =
            option_flag(o, "force")
                ? EXIT_DONE
                : cli_reject_delete_if_range_has_secrets(t->o, op.request_delete_range, t->arena);
        if (status != EXIT_DONE)
            return status;
    }
    VEC_PUSH(&t->ops[branch], &cli_heap, op);
    return EXIT_DONE;
}

static int read_op(struct text_txn *t, char *line, int branch, int number)
{
    static const struct cli_verb put[] = { { "KEY [VALUE]", VERB_WRITES,
                                             .options = { &opt_lease, &opt_prev_kv,
                                                          &opt_ignore_value, &opt_ignore_lease } },
                                           { 0 } };
    static const struct cli_verb get[] = {
        { "KEY", VERB_READS,
          .options = { &opt_prefix, &opt_from_key, &opt_range_end, &opt_limit, &opt_revision,
                       &opt_keys_only, &opt_count_only, &opt_sort_by, &opt_order } },
        { 0 }
    };
    static const struct cli_verb del[] = {
        { "KEY", VERB_WRITES,
          .options = { &opt_prefix, &opt_from_key, &opt_range_end, &opt_prev_kv, &opt_del_force } },
        { 0 }
    };
    static const struct cli_command verbs[] = {
        { "put", .verbs = put, .embedded = true },
        { "get", .verbs = get, .embedded = true },
        { "del", .verbs = del, .embedded = true },
    };
    char *words[WORDS_MAX];
    int n = 0;
    const char *verb = next_word(t, &line);
    for (const char *word; n < WORDS_MAX && (word = next_word(t, &line)) != NULL;)
        words[n++] = (char *)(uintptr_t)word;
    if (t->invalid_escape)
        return bad_escape(number);
    if (line[strspn(line, " \t")])
        return bad(number, "a quotation mark is not closed, or the operation has too many words");
    for (size_t i = 0; verb && i < 3; i++) {
        struct options o;
        if (strcmp(verb, verbs[i].name) != 0)
            continue;
        int status = options_parse(&verbs[i], n, words, &o);
        return status == EXIT_DONE ? make_op(t, verb, &o, branch, number) : status;
    }
    return bad(number, "operations are put, get and del");
}

static int read_text(struct text_txn *t, FILE *in)
{
    char *line = NULL;
    size_t room = 0;
    int part = 0, number = 0, status = EXIT_DONE;
    ssize_t length;
    while (status == EXIT_DONE && (length = getline(&line, &room, in)) >= 0) {
        number++;
        size_t end = strcspn(line, "\r\n");
        bool cut = end + strspn(line + end, "\r\n") < (size_t)length;
        line[end] = 0;
        char *kept = arena_text(t->arena, span_text(line));
        if (cut)
            status = bad(number, "a line cannot contain a zero byte or a carriage return");
        else if (!line[strspn(line, " \t")])
            part++;
        else if (part == 0)
            status = read_compare(t, kept, number);
        else if (part <= 2)
            status = read_op(t, kept, part - 1, number);
        else
            status = bad(number, "there are three parts at most, with empty lines between them");
    }
    if (status == EXIT_DONE && ferror(in))
        status = bad(number + 1, strerror(errno));
    free(line);
    return status;
}

/* ---- the answer ---- */

static void print_response(const struct pb_response_op *r, const struct pb_range_request *get)
{
    if (r->which_response == 1 && get && get->count_only)
        printf("%lld\n", (long long)r->response_range->count);
    else if (r->which_response == 1)
        for (size_t i = 0; i < r->response_range->n_kvs; i++)
            print_pair(&r->response_range->kvs[i], false, false);
    else if (r->which_response == 2)
        puts("OK");
    else if (r->which_response == 3)
        printf("%lld\n", (long long)r->response_delete_range->deleted);
    if (r->which_response == 2 && r->response_put->prev_kv)
        print_pair(r->response_put->prev_kv, false, false);
    for (size_t i = 0; r->which_response == 3 && i < r->response_delete_range->n_prev_kvs; i++)
        print_pair(&r->response_delete_range->prev_kvs[i], false, false);
}

static void write_response(struct jsonw *w, const struct pb_response_op *r)
{
    jsonw_object(w);
    if (r->which_response == 1) {
        /* With --keys-only the empty "value" field stays, because scripts may read it. */
        write_range_json(w, r->response_range, false);
    } else if (r->which_response == 2) {
        jsonw_put_bool(w, "put", true);
        if (r->response_put->prev_kv) {
            jsonw_name(w, "prev_kv");
            write_pair_json(w, r->response_put->prev_kv, true);
        }
    } else if (r->which_response == 3) {
        const struct pb_delete_range_response *d = r->response_delete_range;
        jsonw_put_number(w, "deleted", d->deleted);
        if (d->n_prev_kvs) {
            jsonw_put_array(w, "prev_kvs");
            for (size_t i = 0; i < d->n_prev_kvs; i++)
                write_pair_json(w, &d->prev_kvs[i], true);
            jsonw_array_end(w);
        }
    }
    jsonw_object_end(w);
}

static void show(const struct text_txn *t, const struct pb_txn_response *r)
{
    struct buf b;
    struct jsonw w;
    if (!t->o->json) {
        int branch = !r->succeeded;
        puts(r->succeeded ? "SUCCESS" : "FAILURE");
        for (size_t i = 0; i < r->n_responses && i < t->ops[branch].n; i++)
            print_response(&r->responses[i], t->ops[branch].items[i].request_range);
        return;
    }
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    write_header_json(&w, r->header);
    jsonw_put_bool(&w, "succeeded", r->succeeded);
    jsonw_put_array(&w, "responses");
    for (size_t i = 0; i < r->n_responses; i++)
        write_response(&w, &r->responses[i]);
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    print_json(&b);
}

static int send_txn(const struct options *o, struct text_txn *t)
{
    struct pb_txn_request m = { .compare = t->compares.items,
                                .n_compare = t->compares.n,
                                .success = t->ops[0].items,
                                .n_success = t->ops[0].n,
                                .failure = t->ops[1].items,
                                .n_failure = t->ops[1].n };
    struct pb_txn_response r;
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    pb_txn_request_encode(&m, &request);
    int status = grpc_once(o, "/etcdserverpb.KV/Txn", &request, t->arena, &answer);
    buf_close(&request);
    if (status != EXIT_DONE)
        return status;
    if (pb_txn_response_decode(answer, t->arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    show(t, &r);
    return EXIT_DONE;
}

/* Asks as `del` does if either branch deletes a range. */
static int confirm_deletions(const struct text_txn *t)
{
    bool deletes = false;
    for (int branch = 0; branch < 2; branch++) {
        for (size_t i = 0; i < t->ops[branch].n; i++) {
            const struct pb_delete_range_request *m = t->ops[branch].items[i].request_delete_range;
            int64_t count;
            if (!m || !m->range_end.len)
                continue;
            int status = count_keys(t->o, m->key, m->range_end, t->arena, &count);
            if (status != EXIT_DONE)
                return status;
            fprintf(stderr, "The %s branch deletes a range of keys from \"%s\"\n",
                    branch ? "failure" : "success",
                    terminal_escape_single_line(arena_text(t->arena, m->key)));
            if (count >= 0)
                fprintf(stderr, "keys that match now: %lld\n", (long long)count);
            deletes = true;
        }
    }
    return deletes ? cli_prompt_confirmation(t->o) : EXIT_DONE;
}

static int run_txn(const struct options *o, struct arena *arena)
{
    struct text_txn t = { .o = o, .arena = arena };
    FILE *in = o->n_args ? fopen(o->args[0], "r") : stdin;
    if (!in)
        return cli_error(EXIT_USAGE, "txn: %s: %s", o->args[0], strerror(errno));
    int status = read_text(&t, in);
    if (in != stdin)
        fclose(in);
    if (status == EXIT_DONE && cli_needs_confirmation(o))
        status = confirm_deletions(&t);
    if (status == EXIT_DONE)
        status = send_txn(o, &t);
    VEC_CLOSE(&t.compares, &cli_heap);
    VEC_CLOSE(&t.ops[0], &cli_heap);
    VEC_CLOSE(&t.ops[1], &cli_heap);
    return status;
}

/* ---- confman txn ---- */

static const struct cli_verb txn_verbs[] = {
    { "[FILE]", VERB_WRITES, .run = run_txn, .would = "run the transaction", .confirms = true },
    { 0 },
};

const struct cli_command txn_command = {
    .name = "txn",
    .group = GROUP_KEYS,
    .summary = "change several keys if conditions hold",
    .text = "run a transaction from FILE or standard input. It has three parts, separated by "
            "empty lines: comparisons, the operations to run if all comparisons are true, and the "
            "operations to run otherwise",
    .example = "printf 'mod(\"k\") = \"0\"\\n\\nput k first\\n\\nget k\\n' | confman txn",
    .verbs = txn_verbs,
};
