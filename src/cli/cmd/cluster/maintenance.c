/* `confman alarm`, `hash`, `defrag` and `compact`: maintenance of a server's store. */
#include <string.h>
#include "base/check.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/cluster/health.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/table.h"

/* ---- alarms ---- */

static const char *name_of(int32_t type)
{
    return type == PB_NOSPACE ? "NOSPACE" : type == PB_CORRUPT ? "CORRUPT" : "unknown";
}

static int ask_alarm(const struct options *o, struct arena *arena, const struct pb_alarm_request *m,
                     struct pb_alarm_response *out)
{
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    pb_alarm_request_encode(m, &request);
    int status = grpc_once(o, "/etcdserverpb.Maintenance/Alarm", &request, arena, &answer);
    buf_close(&request);
    if (status != EXIT_DONE)
        return status;
    return pb_alarm_response_decode(answer, arena, out) == ERR_OK ? EXIT_DONE
                                                                  : cli_report_malformed_response();
}

static void print_alarms(const struct options *o, const struct pb_alarm_response *r)
{
    static const struct column columns[] = { { "MEMBER", .pipe = "%-16s" },
                                             { "ALARM", .pipe = " %s" },
                                             { 0 } };
    if (o->json) {
        fputs("{\"alarms\":[", stdout);
        for (size_t i = 0; i < r->n_alarms; i++)
            printf("%s{\"member\":\"%llx\",\"alarm\":\"%s\"}", i ? "," : "",
                   (unsigned long long)r->alarms[i].member_id, name_of(r->alarms[i].alarm));
        puts("]}");
        return;
    }
    struct table *t = table_open(columns, NULL);
    for (size_t i = 0; i < r->n_alarms; i++) {
        table_add_cell(t, "%llx", (unsigned long long)r->alarms[i].member_id);
        table_add_cell(t, "%s", name_of(r->alarms[i].alarm));
        table_end_row(t, NULL);
    }
    table_close(t);
}

static int run_alarm(const struct options *o, struct arena *arena)
{
    struct pb_alarm_response r, gone;
    bool disarm = strcmp(o->args[0], "disarm") == 0;
    int status = ask_alarm(o, arena, &(struct pb_alarm_request){ .action = 0 }, &r);
    if (status == EXIT_DONE && dry_run_is_active()) {
        dry_run_add_detail("alarms that are raised now: %zu", r.n_alarms);
        status = r.n_alarms ? EXIT_DONE : dry_run_print(NULL);
    }
    for (size_t i = 0; status == EXIT_DONE && disarm && i < r.n_alarms; i++) {
        struct pb_alarm_request m = { .action = PB_ALARM_REQUEST_DEACTIVATE,
                                      .member_id = r.alarms[i].member_id,
                                      .alarm = r.alarms[i].alarm };
        status = ask_alarm(o, arena, &m, &gone);
    }
    if (status == EXIT_DONE)
        print_alarms(o, &r);
    /* A full disk or store raises no alarm, because writes resume when there is space again. */
    const char *problem =
        status == EXIT_DONE && !r.n_alarms ? health_fetch_write_failure_reason(o, arena) : NULL;
    if (problem)
        cli_error(EXIT_DONE, "warning: %s. This needs no disarming; see confman status", problem);
    return status;
}

/* ---- defragmentation ---- */

static int run_defrag(const struct options *o, struct arena *arena)
{
    struct buf nothing;
    struct span answer;
    buf_open(&nothing, &cli_heap);
    int status = grpc_once(o, "/etcdserverpb.Maintenance/Defragment", &nothing, arena, &answer);
    if (status == EXIT_DONE)
        puts(o->json ? "{\"done\":true}"
                     : "done; a confman server has nothing to do for it: what compaction frees "
                       "goes back by itself");
    return status;
}

/* ---- hashes ---- */

static int run_hash(const struct options *o, struct arena *arena)
{
    struct pb_hash_kv_request m = { .revision = option_number(o, "revision") };
    struct pb_hash_kv_response kv;
    struct pb_hash_response all;
    struct buf request;
    struct span answer;
    buf_open(&request, &cli_heap);
    pb_hash_kv_request_encode(&m, &request);
    int status = grpc_once(o, "/etcdserverpb.Maintenance/HashKV", &request, arena, &answer);
    if (status == EXIT_DONE && pb_hash_kv_response_decode(answer, arena, &kv) != ERR_OK)
        status = cli_report_malformed_response();
    buf_reset(&request);
    if (status == EXIT_DONE)
        status = grpc_once(o, "/etcdserverpb.Maintenance/Hash", &request, arena, &answer);
    buf_close(&request);
    if (status == EXIT_DONE && pb_hash_response_decode(answer, arena, &all) != ERR_OK)
        status = cli_report_malformed_response();
    if (status != EXIT_DONE)
        return status;
    int64_t at = kv.hash_revision ? kv.hash_revision
                                  : option_number(o, "revision"); /* before etcd 3.6: not told */
    printf(o->json ? "{\"hash_kv\":%u,\"revision\":%lld,\"compact_revision\":%lld,\"hash\":%u}\n"
                   : "hash_kv %u  revision %lld  compacted %lld\nhash    %u\n",
           kv.hash, (long long)at, (long long)kv.compact_revision, all.hash);
    return EXIT_DONE;
}

/* ---- confman alarm ---- */

static const struct cli_verb alarm_verbs[] = {
    { "list", VERB_READS, run_alarm, .text = "list alarms, with the member that raised them" },
    { "disarm", VERB_WRITES, run_alarm, .text = "clear all alarms", .would = "disarm all alarms" },
    { 0 },
};

const struct cli_command alarm_command = {
    .name = "alarm",
    .group = GROUP_OPERATIONS,
    .summary = "list and clear alarms",
    .text = "list the active alarms (NOSPACE, CORRUPT) and the members that raised them, or clear "
            "all alarms",
    .example = "confman alarm list",
    .verbs = alarm_verbs,
};

/* ---- confman defrag ---- */

static const struct cli_verb defrag_verbs[] = {
    { "", VERB_WRITES, .run = run_defrag, .would = "defragment the server", .per_member = true },
    { 0 },
};

const struct cli_command defrag_command = {
    .name = "defrag",
    .group = GROUP_OPERATIONS,
    .summary = "free space of an etcd server; confman frees its own",
    .text = "defragment an etcd v3 server; a confman server needs no defragmentation, because "
            "compaction frees its space",
    .example = "confman defrag",
    .verbs = defrag_verbs,
};

/* ---- confman hash ---- */

static const struct cli_option opt_hash_revision = {
    "revision", OPTION_NUMBER, "N",
    .text = "hash the keys up to this revision (default: the "
            "newest)"
};

static const struct cli_verb hash_verbs[] = {
    { "", VERB_READS, run_hash, .options = { &opt_hash_revision }, .per_member = true },
    { 0 },
};

const struct cli_command hash_command = {
    .name = "hash",
    .group = GROUP_OPERATIONS,
    .summary = "compare the state of servers",
    .text = "print two hashes for comparing servers. HashKV is the hash of all keys and their "
            "versions up to --revision. Hash is the hash of the whole state, and is comparable "
            "only within one cluster",
    .example = "confman hash --revision 42",
    .verbs = hash_verbs,
};

/* ---- confman compact ---- */

static int run_compact(const struct options *o, struct arena *arena)
{
    struct pb_compaction_request m = { .physical = option_flag(o, "physical") };
    struct pb_compaction_response r;
    struct buf request, b;
    struct span answer;
    struct jsonw w;
    if (!options_number(o->args[0], &m.revision))
        return cli_error(EXIT_USAGE,
                         "compact: \"%s\" is not a revision; give a number, such as the one "
                         "that confman status shows",
                         o->args[0]);
    buf_open(&request, &cli_heap);
    pb_compaction_request_encode(&m, &request);
    int status = grpc_once(o, "/etcdserverpb.KV/Compact", &request, arena, &answer);
    buf_close(&request);
    if (status != EXIT_DONE)
        return status;
    if (pb_compaction_response_decode(answer, arena, &r) != ERR_OK)
        return cli_report_malformed_response();
    if (!o->json) {
        printf("compacted revision %lld\n", (long long)m.revision);
        return EXIT_DONE;
    }
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    write_header_json(&w, r.header);
    jsonw_object_end(&w);
    print_json(&b);
    return EXIT_DONE;
}

static const struct cli_option opt_physical = { "physical", OPTION_FLAG,
                                                .text = "wait until the memory is freed" };

static const struct cli_verb compact_verbs[] = {
    { "REVISION", VERB_DESTROYS, run_compact, .options = { &opt_physical },
      .would = "discard the history before revision $0" },
    { 0 },
};

const struct cli_command compact_command = {
    .name = "compact",
    .group = GROUP_KEYS,
    .summary = "discard old revisions",
    .text = "discard the history before a revision",
    .example = "confman compact 1000",
    .verbs = compact_verbs,
};
