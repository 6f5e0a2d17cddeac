/* Tests the command line parser, using a command that is defined only for these tests. */
#include <string.h>
#include "base/check.h"
#include "base/test.h"
#include "cli/drive.h"

static const struct cli_option environment = { "environment", OPTION_TEXT, "NAME",
                                               .text = "where" },
                               force = { "force", OPTION_FLAG, .text = "anyway" },
                               dry_run = { "dry-run", OPTION_FLAG, .text = "only show",
                                           .excludes = "force" },
                               label = { "label", OPTION_LIST, "NAME", .text = "labels" },
                               ttl = { "ttl", OPTION_SECONDS, "DURATION", .text = "lifetime" };

static const struct cli_verb verbs[] = {
    { "list [PREFIX]", VERB_READS, .text = "list", .options = { &environment } },
    { "set KEY VALUE", VERB_WRITES, .text = "set",
      .options = { &environment, &force, &dry_run, &label, &ttl } },
    { "delete KEY", VERB_DESTROYS, .text = "delete" },
    { "remove KEY", VERB_DESTROYS, .text = "remove" },
    { "key add NAME [ELEMENT...]", VERB_WRITES, .text = "add" },
    { "exec [-- COMMAND...]", VERB_READS, .text = "exec" },
    { 0 },
};
static const struct cli_command thing = { "thing", .verbs = verbs };

static struct options o;

static bool accepted(const char *line)
{
    return drive_parse(&thing, line, &o) == EXIT_DONE && !drive_text[0];
}

static bool says(int status, const char *line, const char *message)
{
    return drive_parse(&thing, line, &o) == status && strstr(drive_text, message);
}

static bool is(const char *a, const char *b)
{
    return a && strcmp(a, b) == 0;
}

TEST(cli_options_stand_anywhere)
{
    EXPECT(accepted("--ttl 1h30m set k --force v --environment=prod"));
    EXPECT(o.verb == &verbs[1] && o.n_args == 3 && is(o.args[2], "v") && !o.args[3]);
    EXPECT(option_number(&o, "ttl") == 5400 && option_flag(&o, "force"));
    EXPECT(is(option_text(&o, "environment"), "prod") && !option_given(&o, "dry-run"));
    EXPECT(accepted("set k v --force=false") && option_given(&o, "force") &&
           !option_flag(&o, "force"));
}

TEST(cli_options_of_other_verbs)
{
    EXPECT(says(EXIT_USAGE, "delete k --dry-run", "thing delete does not support --dry-run"));
    EXPECT(says(EXIT_USAGE, "delete k -e prod", "does not support --environment"));
    EXPECT(says(EXIT_USAGE, "delete k --ttl 0", "does not support --ttl"));
    EXPECT(says(EXIT_DONE, "list --dry-run", "warning: --dry-run has no effect on thing list"));
    EXPECT(says(EXIT_USAGE, "delete k --force", "does not support --force"));
    EXPECT(accepted("delete k --dry-run=false"));
    EXPECT(says(EXIT_USAGE, "list --forse", "did you mean --force?"));
}

TEST(cli_suggestions_follow_the_meaning)
{
    EXPECT(accepted("put k v") && says(EXIT_USAGE, "delte k", "is none of"));
    EXPECT(says(EXIT_USAGE, "use-context prod", "use confman context use"));
    EXPECT(says(EXIT_USAGE, "list --tok x", "did you mean --token?"));
    EXPECT(says(EXIT_USAGE, "list a b", "See confman help thing list"));
}

TEST(cli_repeated_and_contradicting_options)
{
    EXPECT(accepted("set k v --label a --label b") && option_list(&o, "label")->n == 2);
    EXPECT(is(option_list(&o, "label")->items[1], "b"));
    EXPECT(accepted("list -e a --environment a"));
    EXPECT(says(EXIT_USAGE, "list -e a --environment b", "--environment is given twice"));
    EXPECT(says(EXIT_USAGE, "list --endpoint a:1 --endpoint b:1", "--endpoint a:1,b:1"));
    EXPECT(says(EXIT_USAGE, "set k v --ttl 1 --ttl 2", "twice"));
    EXPECT(says(EXIT_USAGE, "set k -dry-run", "looks like the option --dry-run"));
    EXPECT(says(EXIT_USAGE, "set k v --label --force", "--force follows it"));
    EXPECT(accepted("set k -- -dry-run") && accepted("set k v --label=--force"));
    EXPECT(says(EXIT_USAGE, "list --json -o table", "exclude each other"));
    EXPECT(says(EXIT_USAGE, "set k v --force --dry-run", "exclude each other"));
    EXPECT(accepted("set k v --force=false --dry-run"));
}

TEST(cli_words_with_one_dash)
{
    EXPECT(accepted("list -o json -e prod") && o.json && o.n_args == 1);
    EXPECT(accepted("list --json") && o.json && accepted("list -o=json") && o.json);
    EXPECT(accepted("-h") && o.help && accepted("set -h") && o.help && accepted("set k v -h") &&
           o.help);
    EXPECT(says(EXIT_USAGE, "list -r", "unknown option -r"));
    EXPECT(says(EXIT_DONE, "delete -x7Qa", "is an argument here") && is(o.args[1], "-x7Qa"));
    EXPECT(says(EXIT_USAGE, "delete -rf k", "unknown option -rf"));
    EXPECT(says(EXIT_USAGE, "delete -r", "unknown option -r"));
}

TEST(cli_short_option_with_attached_value)
{
    EXPECT(accepted("list -ojson -eprod") && o.json && is(option_text(&o, "environment"), "prod"));
    EXPECT(says(EXIT_USAGE, "set k -eprod", "put -- before it"));
    EXPECT(says(EXIT_USAGE, "list -env prod", "did you mean --environment?"));
    EXPECT(says(EXIT_USAGE, "-enviroment prod list", "did you mean --environment?"));
    EXPECT(says(EXIT_USAGE, "list -output=json", "did you mean --output?"));
    EXPECT(says(EXIT_USAGE, "list -yx", "unknown option -yx"));
}

TEST(cli_values_with_one_dash)
{
    EXPECT(accepted("set -5 -") && is(o.args[1], "-5") && is(o.args[2], "-"));
    EXPECT(accepted("set k -Xmx1g") && is(o.args[2], "-Xmx1g"));
    EXPECT(says(EXIT_USAGE, "set k -e", "looks like the option --environment"));
    EXPECT(says(EXIT_USAGE, "set k -e --force", "nothing was done"));
    EXPECT(accepted("set k -e prod v") && is(o.args[2], "v"));
    EXPECT(accepted("key add n -a -b -o json") && o.n_args == 5 && o.json);
    EXPECT(accepted("set -- -k --help") && is(o.args[1], "-k") && is(o.args[2], "--help") &&
           !o.help);
    EXPECT(accepted("list -e -x") && is(option_text(&o, "environment"), "-x"));
    EXPECT(says(EXIT_DONE, "set k -h", "put -- before it") && o.help);
}

TEST(cli_value_that_looks_like_an_option)
{
    EXPECT(says(EXIT_USAGE, "set k -help", "looks like the option --help"));
    EXPECT(says(EXIT_USAGE, "set k -esecret", "-e... looks like the option --environment"));
    EXPECT(says(EXIT_USAGE, "set k v -e --force", "--force follows it"));
    EXPECT(says(EXIT_USAGE, "set k v -e --dry-run", "write --environment=NAME"));
    EXPECT(accepted("set k v --environment=--dry-run") && !o.dry_run);
}

TEST(cli_verbs_and_their_arguments)
{
    EXPECT(accepted("ls rm") && is(o.args[0], "list") && is(o.args[1], "rm"));
    EXPECT(accepted("rm k") && is(o.args[0], "delete"));
    EXPECT(accepted("exec -- sh -h") && is(o.command[1], "-h") && !o.command[2] && !o.help);
    EXPECT(says(EXIT_USAGE, "set k", "thing set: wants KEY VALUE;"));
    EXPECT(says(EXIT_USAGE, "list a b", "\"b\" is one word too many"));
    EXPECT(says(EXIT_USAGE, "lsit", "did you mean \"list\"?"));
    EXPECT(says(EXIT_USAGE, "key drop", "key add NAME"));
    EXPECT(says(EXIT_USAGE, "", "one of list, set, delete, remove, key add, exec;"));
    EXPECT(says(EXIT_USAGE,
                "key add 1 2 3 4 5 6 7 8 9 0 1 2 3 4 5 6 7 8 9 0 1 2 3 4 5 6 7 8 9 0 1 2 x",
                "\"x\" is one word too many"));
}

TEST(cli_usage_gives_the_number_of_arguments)
{
    static const struct {
        const char *usage;
        int min, max;
    } rows[] = { { "", 0, 0 },
                 { "KEY [VALUE|-]", 1, 2 },
                 { "register NAME [HOST:]PORT", 3, 3 },
                 { "explain A B [METHOD [PATH]]", 3, 5 },
                 { "start [KEY VALUE]", 1, 3 },
                 { "add KEY ELEMENT...", 3, VERB_ARGS_MAX },
                 { "NAME [-- COMMAND...]", 1, 1 },
                 { "-- COMMAND...", 0, 0 } };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        int min, max;
        verb_get_arg_count_range(&(struct cli_verb){ .usage = rows[i].usage }, &min, &max);
        EXPECT(min == rows[i].min && max == rows[i].max);
    }
}

TEST(cli_types_of_values)
{
    int64_t n;
    EXPECT(option_parse(OPTION_SECONDS, "90", &n) && n == 90);
    EXPECT(option_parse(OPTION_SECONDS, "7d", &n) && n == 604800);
    EXPECT(option_parse(OPTION_SECONDS, "5M", &n) && n == 300);
    EXPECT(option_parse(OPTION_MS, "500ms", &n) && n == 500);
    EXPECT(option_parse(OPTION_MS, "2", &n) && n == 2000);
    EXPECT(!option_parse(OPTION_MS, "1us", &n) && !option_parse(OPTION_MS, "9223372036854776", &n));
    EXPECT(option_parse(OPTION_MINUTES, "90", &n) && n == 90);
    EXPECT(option_parse(OPTION_MINUTES, "2h", &n) && n == 120);
    EXPECT(option_parse(OPTION_SIZE, "2GiB", &n) && n == INT64_C(2) << 30);
    EXPECT(option_parse(OPTION_HEX, "ff", &n) && n == 255);
    EXPECT(!option_parse(OPTION_NUMBER, "1h", &n) && !option_parse(OPTION_SECONDS, "-1", &n));
    EXPECT(!option_parse(OPTION_SIZE, "", &n) && !option_parse(OPTION_FLAG, "yes", &n));
    EXPECT(says(EXIT_USAGE, "set k v --ttl 500ms", "--ttl requires a duration in whole seconds"));
    EXPECT(says(EXIT_USAGE, "set k v --ttl", "--ttl requires DURATION"));
}

TEST(cli_global_options_before_the_command)
{
    char words[][12] = { "--json", "--user", "get", "-o=json", "put", "--json" };
    char *argv[] = { words[0], words[1], words[2], words[3], words[4], words[5] };
    EXPECT(argv_count_leading_global_options(6, argv) == 4 &&
           argv_count_leading_global_options(2, argv) == 2);
    argv_move_command_to_front(argv, 4);
    EXPECT(argv[0] == words[4] && argv[1] == words[0] && argv[4] == words[3] &&
           argv[5] == words[5]);
    char scoped[][16] = { "-e", "get", "--environment=a", "config" };
    EXPECT(argv_count_leading_global_options(
               4, (char *[]){ scoped[0], scoped[1], scoped[2], scoped[3] }) == 3);
    char attached[][8] = { "-eprod", "-ojson", "-env" };
    EXPECT(argv_count_leading_global_options(
               3, (char *[]){ attached[0], attached[1], attached[2] }) == 2);
}

static void read_flag(void *name)
{
    (void)option_flag(&o, name);
}

TEST(cli_reading_an_undeclared_option_is_caught)
{
    char undeclared[] = "force", mistyped[] = "environment";
    struct check_catch caught;
    EXPECT(accepted("list") && !option_flag_if_declared(&o, "force"));
    drive_capture(stderr);
    bool aborted = check_caught(read_flag, undeclared, &caught);
    drive_release(stderr);
    EXPECT(aborted && strstr(drive_text, "--force"));
    EXPECT(check_caught(read_flag, mistyped, &caught));
}
