/* `confman region`: changes the regions of a federation and shows their state and conflicts. */
#include <string.h>
#include "cli/cmd/cmd.h"
#include "cli/dry_run.h"
#include "cli/message.h"
#include "cli/missing.h"
#include "cli/options.h"
#include "cli/output.h"
#include "cli/request.h"
#include "cli/table.h"

static const char *cell(const json_t *o, const char *name)
{
    return terminal_escape_single_line(jsonr_get_string(o, name));
}

static void print_each(const json_t *a, const char *list, void (*print)(const json_t *item))
{
    const json_t *items = json_object_get(a, list);
    for (size_t i = 0; i < json_array_size(items); i++)
        print(json_array_get(items, i));
}

/* ---- printing responses ---- */

static const struct column region_columns[] = {
    { "REGION", "%-12s ", .field = "name" },
    { "STATE", .pipe = "%-11s" },
    { "ROUND TRIP", " %10s", .optional = true },
    { "LAG", " %10s", .optional = true },
    { "BEHIND", " %8s", .optional = true },
    { "UNCONFIRMED", " %11s ", .optional = true },
    { "NOTE", .pipe = " %s" },
    { 0 },
};

static void region_cells(struct table *t, const json_t *r)
{
    bool self = jsonr_get_bool(r, "self");
    const char *note = self ? "(this region)" : jsonr_get_string(r, "error");
    table_add_cell(t, "%s",
                   jsonr_get_string(r, strcmp(cell(r, "state"), "up") == 0 ? "health" : "state"));
    static const char *const figures[][2] = {
        { "round_trip_ms", " ms" }, { "lag_ms", " ms" }, { "behind", "" }, { "unconfirmed", "" }
    };
    for (size_t i = 0; i < sizeof(figures) / sizeof(figures[0]); i++) {
        struct buf *figure = table_add_cell_buffer(t);
        if (!self)
            buf_format(figure, "%lld%s", jsonr_get_integer(r, figures[i][0]), figures[i][1]);
    }
    table_add_cell(t, "%s", note);
}

static const struct column prefix_columns[] = {
    { "PREFIX", "%-24s ", .field = "prefix" },
    { "POLICY", "%-15s ", .field = "policy" },
    { "HOME", "%-12s", .field = "home" },
    { "REGIONS", " %s", .optional = true },
    { "STATE", " (%s)", .optional = true },
    { "MOVING TO", " (moving to %s)", .field = "moving_to", .optional = true },
    { 0 },
};

static void prefix_cells(struct table *t, const json_t *p)
{
    table_add_list_cell(t, json_object_get(p, "regions"));
    table_add_cell(t, "%s", json_object_get(p, "changing") ? "being changed" : "");
}

static void print_alarm(const json_t *a)
{
    printf("\nALARM %s: ", cell(a, "kind"));
    puts(cell(a, "text"));
}

static void print_failover(const json_t *f)
{
    const json_t *shards = json_object_get(f, "shards");
    bool fencing = jsonr_get_bool(f, "fencing");
    printf("failover mode: %s", cell(f, "mode"));
    if (jsonr_get_integer(f, "seconds"))
        printf(fencing ? " after %lld s" : " after %lld s, but that needs three regions",
               jsonr_get_integer(f, "seconds"));
    if (jsonr_get_bool(f, "by_option"))
        printf(", but regions with --region-failover-seconds take over");
    printf("; a home that is cut off %s", fencing ? "stops writing" : "keeps writing");
    for (size_t i = 0; json_is_string(json_array_get(shards, i)); i++)
        printf("%s %s", i ? "," : "; shards:",
               terminal_escape_single_line(json_string_value(json_array_get(shards, i))));
    putchar('\n');
}

static void print_status(const json_t *a)
{
    const json_t *pending = json_object_get(a, "pending");
    if (!jsonr_get_integer(a, "epoch")) {
        puts("This cluster is not a region. Name it with: confman region add NAME");
        return;
    }
    table_print(region_columns,
                "REGION       STATE       ROUND TRIP        LAG   BEHIND UNCONFIRMED",
                json_object_get(a, "regions"), region_cells);
    putchar('\n');
    table_print(prefix_columns, "PREFIX                   POLICY          HOME         REGIONS",
                json_object_get(a, "prefixes"), prefix_cells);
    printf("\nepoch %lld%s, conflicts: %lld stored in this region\n", jsonr_get_integer(a, "epoch"),
           json_is_true(pending) ? " (a change waits for other regions)" : "",
           jsonr_get_integer(a, "conflicts"));
    if (json_object_get(a, "failover"))
        print_failover(json_object_get(a, "failover"));
    if (json_is_false(json_object_get(a, "upgraded")))
        puts("Some features are off until all regions are reachable and have cluster version 12.");
    print_each(a, "alarms", print_alarm);
}

static void print_done(const json_t *a)
{
    if (json_object_get(a, "notice"))
        fprintf(stderr, "%s\n", cell(a, "notice"));
    if (json_object_get(a, "compared"))
        printf("comparisons: %lld, entries repaired: %lld\n", jsonr_get_integer(a, "compared"),
               jsonr_get_integer(a, "mended"));
    else
        puts(cell(a, "detail")[0] ? cell(a, "detail") : "OK");
}

static void print_exposure(const json_t *a)
{
    static const struct column columns[] = {
        { "TIME", "%s  ", .field = "time", .kind = COLUMN_TIME },
        { "KIND", "%-6s  ", .field = "kind" },
        { "KEY", "%s  ", .field = "key" },
        { "BY", "by %s", .field = "author" },
        { 0 },
    };
    bool stale = jsonr_get_bool(a, "stale");
    if (json_array_size(json_object_get(a, "writes")))
        table_print(columns, NULL, json_object_get(a, "writes"), NULL);
    printf("transactions that only %s has: %lld", cell(a, "region"),
           jsonr_get_integer(a, "records"));
    if (jsonr_get_integer(a, "age_ms"))
        printf(", as of %lld ms ago; ask that region for the keys", jsonr_get_integer(a, "age_ms"));
    else if (stale ? jsonr_get_integer(a, "records") > 0 : !jsonr_get_bool(a, "complete"))
        printf("; the list %s incomplete: it is cut at --limit, and omits writes that the outbox "
               "lacks",
               stale ? "may be" : "is");
    putchar('\n');
    if (stale)
        printf("more may be lost: a quorum of %s has not confirmed this report; if possible, run "
               "the command at that region's leader\n",
               cell(a, "region"));
    const json_t *sole = json_object_get(a, "sole_prefixes");
    for (size_t i = 0; json_is_string(json_array_get(sole, i)); i++)
        printf("no other region has the prefix %s\n",
               terminal_escape_single_line(json_string_value(json_array_get(sole, i))));
    if (jsonr_get_integer(a, "flag_overrides"))
        printf("flags that are switched off only in %s: %lld\n", cell(a, "region"),
               jsonr_get_integer(a, "flag_overrides"));
}

static void conflict_cells(struct table *t, const json_t *c)
{
    const json_t *lost = json_object_get(c, "lost"), *won = json_object_get(c, "won");
    table_add_cell(t, "%s", jsonr_get_string(lost, "time"));
    const char *region = jsonr_get_string(lost, "region");
    table_add_cell(t, "%s", region[0] ? region : "(unknown)");
    table_add_cell(t, "%s", jsonr_get_string(lost, "author"));
    struct buf *value = table_add_cell_buffer(t);
    buf_text(value, jsonr_get_bool(c, "deleted") ? "a deletion" : "");
    if (json_object_get(c, "summary"))
        buf_text(value, jsonr_get_string(c, "summary"));
    else if (json_object_get(c, "value"))
        jsonr_write_lossless(json_object_get(c, "value"), value);
    else if (strcmp(jsonr_get_string(c, "kind"), "key") != 0)
        buf_format(value, "%s of this %s; check it, and repeat what is missing",
                   value->len ? "" : "a change", jsonr_get_string(c, "kind"));
    if (!won)
        return;
    table_add_cell(t, "%s", jsonr_get_string(won, "time"));
    table_add_cell(t, "%s by %s", jsonr_get_string(won, "region"), jsonr_get_string(won, "author"));
}

static void print_conflicts(const json_t *a)
{
    static const struct column columns[] = {
        { "ID", "%s  ", .field = "id" },
        { "KEY", "%s  ", .field = "key" },
        { "REASON", "(%s)", .field = "why" },
        { "LOST", "\n  lost  %s", .kind = COLUMN_TIME },
        { "IN", .pipe = " in %s" },
        { "BY", .pipe = " by %s" },
        { "LOST VALUE", ": %s", .last = true },
        { "WON", "\n  won   %s", .kind = COLUMN_TIME, .optional = true },
        { "WON IN", " in %s", .optional = true },
        { "OTHER POLICY KEEPS", "\n  the other policy would keep: %s", .field = "would_keep",
          .optional = true },
        { 0 },
    };
    table_print(columns, NULL, json_object_get(a, "items"), conflict_cells);
}

static void print_route(const json_t *a)
{
    static const struct column columns[] = { { "REGION", "  %-12s ", .field = "region" },
                                             { "REASON", "%s", .field = "why" },
                                             { 0 } };
    printf("goes to %s, by line %lld of the map, like all of its /%lld\n",
           cell(a, "region")[0] ? cell(a, "region") : "no region", jsonr_get_integer(a, "line"),
           jsonr_get_integer(a, "scope"));
    table_print(columns, NULL, json_object_get(a, "candidates"), NULL);
}

/* ---- requests ---- */

static int run_what_if_lost(const struct options *o, struct arena *arena)
{
    json_t *a;
    int status = request_ask(o, arena, &a);
    if (a)
        status = cli_print_local_conflicts(o, a);
    json_decref(a);
    return status;
}

/* Runs a verb about conflicts, which asks all regions. Without --limit, it prints all pages. */
static int run_in_all_regions(const struct options *o, struct arena *arena)
{
    struct options sender = *o;
    struct cli_request r;
    const char *page = NULL;
    int status = request_open(o, arena, &r);
    size_t path_len = r.path.len;
    sender.patient = o->verb->patient;
    for (bool more = true; status == EXIT_DONE && more; more = page != NULL) {
        json_t *a;
        r.path.len = path_len;
        path_query(&r.path, "page_token", page);
        status = door_read(&sender, o->verb->method, &r.path, SPAN_NONE, &a);
        if (a && o->json) {
            door_print(a, false);
            putchar('\n');
        } else if (a) {
            o->verb->print(a);
        }
        region_warn_about_unreachable_regions(a);
        page = json_string_value(json_object_get(a, "next_page_token"));
        page = page && !option_number_if_declared(o, "limit") ? arena_text(arena, span_text(page))
                                                              : NULL;
        json_decref(a);
    }
    request_close(&r);
    return status;
}

static bool names_all_regions(const struct options *o)
{
    return o->n_args == 4 && strcmp(o->args[3], "*") == 0;
}

/* Appends to `out` the regions that `region share --force` changes most: with a list of regions,
 * those that lose the shared prefix; with "*", those that gain it. */
static void list_changed_regions(const struct options *o, const json_t *status, struct buf *out)
{
    const json_t *rule, *region, *holder, *holders = NULL;
    size_t i, k;
    json_array_foreach(json_object_get(status, "prefixes"), i, rule)
    {
        if (strcmp(jsonr_get_string(rule, "prefix"), o->args[1]) == 0)
            holders = json_object_get(rule, "regions");
    }
    json_array_foreach(json_object_get(status, "regions"), i, region)
    {
        const char *name = jsonr_get_string(region, "name");
        bool has = false, named = false;
        json_array_foreach(holders, k, holder)
        {
            has = has || span_is(jsonr_string_to_span(holder), name);
        }
        for (int arg = 3; arg < o->n_args; arg++)
            named = named || strcmp(name, o->args[arg]) == 0;
        if (holders && (names_all_regions(o) ? !has : has && !named))
            buf_format(out, " %s", name);
    }
}

/* Neither change can be undone: a copy is deleted, or data leaves the regions that kept it. */
static bool deletes_or_spreads_copies(const struct options *o)
{
    struct buf path, names;
    if (!option_flag(o, "force") || o->n_args <= 3)
        return false;
    buf_open(&path, &cli_heap);
    buf_open(&names, &cli_heap);
    buf_text(&path, "/v1/regions");
    json_t *status = door_try(o, "GET", &path, SPAN_NONE);
    if (!status)
        buf_text(&names,
                 names_all_regions(o) ? " all that have none" : " those that are not named");
    list_changed_regions(o, status, &names);
    bool changes = names.len > 0;
    if (changes && dry_run_is_active())
        dry_run_add_detail("regions that %s copy:%.*s",
                           names_all_regions(o) ? "get a" : "delete their",
                           SPAN_ARG(buf_all(&names)));
    json_decref(status);
    buf_close(&names);
    buf_close(&path);
    return changes;
}

static int run_share(const struct options *o, struct arena *arena)
{
    cli_warn_if_name_contains_asterisk(o->args[1]);
    if (dry_run_is_active())
        deletes_or_spreads_copies(o);
    return request_run(o, arena);
}

/* ---- confman region ---- */

static const struct cli_option opt_peer = { "peer", OPTION_TEXT, "HOST:PORT,...",
                                            .text = "the peer addresses of the region's members" };
static const struct cli_option opt_remove_force = {
    "force", OPTION_FLAG,
    .text = "expel the region, even if it is down or has the last copy of a "
            "prefix"
};
static const struct cli_option opt_webhook = {
    "webhook", OPTION_TEXT, "URL", .text = "the URL of a webhook that merges sibling values"
};
static const struct cli_option opt_home_force = {
    "force", OPTION_FLAG, .text = "change the home region even if the current one cannot be reached"
};
static const struct cli_option opt_preview = { "preview", OPTION_TEXT,
                                               "first-writer|siblings|home:REGION",
                                               .text =
                                                   "show which value this policy would have kept" };
static const struct cli_option opt_restore_force = {
    "force", OPTION_FLAG,
    .text = "restore the value even if the key has changed since the conflict, or if restoring "
            "could undo a revocation of access"
};
static const struct cli_option opt_from = {
    "from", OPTION_TEXT, "NAME",
    .text = "the region to compare with, as an alternative to the NAME argument"
};
static const struct cli_option opt_rejoin_from = {
    "from", OPTION_TEXT, "NAME",
    .text = "after a split, selects which side's data to keep. Give "
            "the name of any region on that side"
};
static const struct cli_option opt_failover_from = {
    "from", OPTION_TEXT, "NAME", .text = "move the prefixes of this region, and of no other"
};
static const struct cli_option opt_rejoin_force = {
    "force", OPTION_FLAG,
    .text = "make this standby cluster the region's active cluster, even if the old cluster still "
            "runs or a region is unreachable"
};
static const struct cli_option opt_drain_force = {
    "force", OPTION_FLAG, .text = "drain the region even if it has the last copy of a prefix"
};
static const struct cli_option opt_share_force = {
    "force", OPTION_FLAG,
    .text = "allow changing a shared prefix's policy, extending it to all regions, or removing "
            "regions from it; removed regions delete their copies"
};
static const struct cli_option opt_reason = {
    "reason", OPTION_TEXT, "expelled|moved|local|revoked|repair|concurrent|replaced",
    .text = "select the conflicts with this reason (default: expelled and moved)"
};
static const struct cli_option opt_region = {
    "region", OPTION_TEXT, "NAME",
    .text = "the region that recorded the conflict; * clears the conflict in all regions (default: "
            "any)"
};

static const struct cli_verb region_verbs[] = {
    { "status", VERB_READS, .method = "GET", .path = "/v1/regions", .print = print_status,
      .text = "show the regions with their lag, shared prefixes and alarms" },
    { "failover TO", VERB_WRITES, region_run_failover, .method = "POST",
      .path = "/v1/regions:failover?force", .body = "{region=$1, from}", .confirms = true,
      .text = "make TO the home of every prefix of a lost region, after showing what may be lost. "
              "If no region is lost, TO takes over from the home of confman/, and nothing is lost",
      .options = { &opt_failover_from, &opt_home_force, &opt_dry_run },
      .risk =
          "The old home's unreplicated writes take effect when it returns, unless they conflict." },
    { "recover", VERB_WRITES, region_run_recover, .method = "POST", .path = "/v1/regions:recover",
      .body = "{from}", .confirms = true,
      .text = "bring this region back, add lost increments to their counters, and offer "
              "conflicting configs and flags as drafts",
      .options = { &opt_rejoin_from, &opt_dry_run } },
    { "add NAME", VERB_WRITES, .method = "PUT", .path = "/v1/regions/$1?dry_run",
      .body = "{peers=--peer}?", .print = print_done, .patient = true,
      .text = "make this cluster the first region and call it NAME, or add the cluster at --peer "
              "as a region",
      .options = { &opt_peer, &opt_dry_run } },
    { "remove NAME", VERB_DESTROYS, .method = "DELETE", .path = "/v1/regions/$1?force",
      .print = print_done, .patient = true,
      .text = "remove a region after its writes are replicated; with --force, expel the region "
              "without waiting",
      .options = { &opt_remove_force },
      .would = "remove region $1; if it is expelled, the other regions lose the writes that "
               "only it has" },
    { "drain NAME", VERB_WRITES, .method = "POST", .path = "/v1/regions/$1:drain?force",
      .print = print_done, .patient = true, .expert = true,
      .text = "stop a region's writes to shared keys, and wait until the other regions have all "
              "its writes",
      .options = { &opt_drain_force }, .would = "drain region $1" },
    { "drill NAME [SECONDS]", VERB_WRITES, .method = "POST",
      .path = "/v1/regions/$1:drill?seconds=$2", .print = print_done, .patient = true,
      .text = "disconnect a region temporarily, and report the effect on clients",
      .would = "cut region $1 off for a drill" },
    { "share PREFIX POLICY [REGION...]", VERB_WRITES, run_share, .method = "POST",
      .path = "/v1/regions:share?force", .body = "{prefix=$1, policy=$2, regions=$3..., webhook}",
      .print = print_done, .patient = true,
      .text = "share a prefix with all regions or the listed regions. Repeat the command to change "
              "the list; without one it stays, and '*' with --force stands for all regions",
      .options = { &opt_webhook, &opt_share_force }, .would = "share prefix $1 with the policy $2",
      .destroys_if = deletes_or_spreads_copies },
    { "unshare PREFIX", VERB_WRITES, .method = "POST", .path = "/v1/regions:unshare",
      .body = "{prefix=$1}", .print = print_done, .patient = true,
      .text = "stop sharing a prefix; each region keeps its copy as local keys",
      .would = "stop sharing prefix $1" },
    { "home PREFIX REGION", VERB_WRITES, .method = "POST", .path = "/v1/regions:home?force",
      .body = "{prefix=$1, region=$2}", .print = print_done, .patient = true, .expert = true,
      .text = "change the home region of a prefix; the prefix confman/ contains configs and "
              "secrets",
      .options = { &opt_home_force }, .would = "move the home of prefix $1 to region $2" },
    { "failover-mode MODE [SECONDS]", VERB_WRITES, .method = "POST",
      .path = "/v1/regions:failover-mode?seconds=$2", .body = "{mode=$1}", .print = print_done,
      .patient = true,
      .text = "set what a home region does when it is cut off. manual: it stops writing; "
              "automatic: another region also takes over after SECONDS (60); unfenced: it keeps "
              "writing",
      .would = "set the failover mode of all regions to $1" },
    { "mark NAME KIND", VERB_WRITES, .method = "POST", .path = "/v1/regions/$1:mark",
      .body = "{kind=$2}", .print = print_done, .patient = true, .expert = true,
      .text = "mark NAME as a shard, which does not count in fencing and failover, or as a region "
              "again",
      .would = "mark $1 as a $2" },
    { "what-if-lost NAME", VERB_READS, run_what_if_lost, .method = "GET",
      .path = "/v1/regions/$1:what-if-lost?limit", .print = print_exposure, .expert = true,
      .text = "list acknowledged writes that would be lost if region NAME failed permanently",
      .options = { &opt_limit } },
    { "conflicts [PREFIX]", VERB_READS, run_in_all_regions, .method = "GET",
      .path = "/v1/conflicts?prefix=$1&preview&region=*&limit", .print = print_conflicts,
      .text = "list the writes that lost a conflict, from all regions; resolve each with restore "
              "ID or discard ID",
      .options = { &opt_limit, &opt_preview } },
    { "restore ID", VERB_WRITES, run_in_all_regions, .method = "POST",
      .path = "/v1/conflicts/$1:restore?force&region|any", .print = print_done, .patient = true,
      .expert = true, .text = "restore the value that lost a conflict",
      .options = { &opt_restore_force, &opt_region },
      .would = "restore the value that lost conflict $1" },
    { "discard ID", VERB_DESTROYS, run_in_all_regions, .method = "DELETE",
      .path = "/v1/conflicts/$1?region=*", .print = print_done, .patient = true, .expert = true,
      .text = "delete the record of a conflict in all regions",
      .would = "delete conflict $1 with the value that lost" },
    { "restore-all NAME [PREFIX]", VERB_WRITES, region_restore_all_conflicts, .expert = true,
      .text = "restore the writes that a region made after it was expelled or replaced as the "
              "home region",
      .options = { &opt_restore_force, &opt_reason },
      .would = "restore the writes of region $1 that await review" },
    { "discard-all NAME [PREFIX]", VERB_DESTROYS, region_discard_all_conflicts, .expert = true,
      .text = "discard the writes that a region made after it was expelled or replaced as the home "
              "region",
      .options = { &opt_reason }, .would = "delete the writes of region $1 that await review" },
    { "repair [NAME]", VERB_WRITES, .method = "POST", .path = "/v1/regions:repair",
      .body = "{region=$1, region=--from}?", .print = print_done, .patient = true, .expert = true,
      .text = "compare the shared keys with one region or all regions, and repair differences",
      .options = { &opt_from }, .would = "compare regions and repair differences" },
    { "compare [NAME]", VERB_WRITES, .method = "POST", .path = "/v1/regions:repair",
      .body = "{region=$1, region=--from}?", .print = print_done, .patient = true, .expert = true,
      .text = "the same as repair", .options = { &opt_from },
      .would = "compare regions and repair differences" },
    { "explain IP [SERVICE]", VERB_READS, .method = "GET",
      .path = "/v1/regions:explain?address=$1&service=$2", .print = print_route, .expert = true,
      .text = "show which region GeoDNS sends an address to, and why" },
    { "withdraw", VERB_WRITES, .method = "POST", .path = "/v1/regions:withdraw",
      .print = print_done, .patient = true, .expert = true,
      .text = "cancel a change of the region table that other regions have not confirmed yet",
      .would = "withdraw the pending change of the region table" },
    { "accept-clock", VERB_WRITES, .method = "POST", .path = "/v1/regions:accept-clock",
      .print = print_done, .patient = true, .expert = true,
      .text = "make all regions accept timestamps that are in the future. Use this to resume "
              "replication after a clock ran ahead",
      .would = "accept writes with timestamps in the future" },
    { "restamp", VERB_WRITES, .method = "POST", .path = "/v1/regions:restamp", .print = print_done,
      .patient = true, .expert = true,
      .text = "correct the timestamps of writes made while this region's clock ran ahead, so "
              "that replication resumes. Set the clock first",
      .would = "give the held writes of this region new timestamps" },
    { "rejoin", VERB_WRITES, .method = "POST", .path = "/v1/regions:rejoin?force",
      .body = "{region=--from}?", .print = print_done, .patient = true, .destroys_with = "from",
      .expert = true, .text = "bring this region back after a drain, removal or standby",
      .options = { &opt_rejoin_from, &opt_rejoin_force },
      .would = "rejoin the other regions; --from replaces this region's state where it differs" },
    { 0 },
};

const struct cli_command region_command = {
    .name = "region",
    .group = GROUP_OPERATIONS,
    .summary = "join clusters as regions, and see their lag and conflicts",
    .text = "join clusters as regions that share keys asynchronously. If POLICY is home, only the "
            "home region writes the keys. If POLICY is replicated, any region can write them. "
            "POLICY can also be a type that merges concurrent writes: counter, bounded-counter, "
            "set, siblings, first-writer, max, min",
    .example = "confman region add us --peer 10.1.0.1:2380,10.1.0.2:2380",
    .verbs = region_verbs,
    .own_names = true,
};
