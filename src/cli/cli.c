#include "cli/cli.h"
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include "base/nearest.h"
#include "base/redact.h"
#include "base/version.h"
#include "cli/cli_int.h"
#include "base/check.h"

struct alloc cli_heap;

#define COMMON                                                                                     \
    "endpoint output timeout cacert cert key insecure-skip-tls-verify user password-file token "   \
    "session consistency confirm-deletions help"
#define SOURCE                                                                                     \
    "source-cacert source-cert source-key source-insecure-skip-tls-verify source-user "            \
    "source-password-file source-token"
#define RANGE "prefix from-key range-end"

static const struct command commands[] = {
    { "put", "KEY [VALUE|-]", "lease prev-kv ignore-value ignore-lease " COMMON,
      "write a key; - or no value reads it from standard input", "confman put greeting hello", 1, 2,
      run_put },
    { "get", "KEY",
      RANGE " limit revision keys-only count-only sort-by order serializable print-value-only "
            "stream " COMMON,
      "read a key or a range; exit status 1 when there is nothing", "confman get --prefix app/", 1,
      1, run_get },
    { "del", "KEY", RANGE " prev-kv del-force " COMMON,
      "delete a key or a range; prints how many there were", "confman del --prefix app/old/", 1, 1,
      run_del },
    { "watch", "KEY", RANGE " revision prev-kv progress " COMMON,
      "print changes as they happen, resuming by itself, until interrupted",
      "confman watch --prefix app/ --revision 42", 1, 1, run_watch },
    { "txn", "[FILE]", COMMON,
      "run a transaction: compares, an empty line, operations when they hold, an empty line, "
      "operations when not; from FILE or standard input",
      "printf 'mod(\"k\") = \"0\"\\n\\nput k first\\n\\nget k\\n' | confman txn", 0, 1, run_txn },
    { "lease", "grant TTL|revoke ID|keep-alive ID|timetolive ID|list", "once keys " COMMON,
      "leases: TTL in seconds, IDs in hexadecimal", "confman lease grant 60", 1, 2, run_lease },
    { "member", "list|add NAME|remove ID|promote ID|update ID|lead ID|cancel",
      "peer learner " COMMON,
      "the cluster's members: IDs in hexadecimal, as list prints them; lead hands leadership over; "
      "cancel takes a change back that cannot go through, since too few members are up",
      "confman member add n4 --peer 10.0.0.4:2380 --learner", 1, 2, run_member },
    { "region",
      "status|add NAME|remove NAME|drain NAME|share PREFIX POLICY [REGION...]|home PREFIX REGION|"
      "unshare PREFIX|"
      "what-if-lost NAME|conflicts [PREFIX]|restore ID|discard ID|repair [NAME]|withdraw|"
      "accept-clock|restamp|rejoin|explain IP [SERVICE]",
      "region-peer region-force region-from region-webhook region preview limit dry-run " COMMON,
      "join clusters as regions that share keys asynchronously; a POLICY is home (written in one "
      "region) or replicated (written in all), or a type that merges: counter, "
      "bounded-counter, set, siblings, first-writer, max, min",
      "confman region add us --peer 10.1.0.1:2380,10.1.0.2:2380", 1, 34, run_region },
    { "value",
      "get KEY|increase KEY [N]|decrease KEY [N]|give KEY N REGION|reclaim KEY N REGION|"
      "add KEY ELEMENT...|remove KEY ELEMENT...|write KEY JSON [ID...]",
      COMMON,
      "read and change values that merge between regions, and print the result. Other clients put "
      "the operation: {\"add\":N} to a counter, {\"add\":[...],\"remove\":[...]} to a set, "
      "{\"value\":...,\"replaces\":[...]} to siblings, a whole number to max and min",
      "confman value increase likes/post-1", 2, 34, run_value },
    { "cluster", "up", "nodes regions data-dir base-port help",
      "start a cluster on this machine for trying out, until interrupted: clients on base-port, "
      "+2, +4..., members on the ports between",
      "confman cluster up --nodes 3 --data-dir /tmp/cluster --base-port 2379", 1, 1, run_cluster },
    { "snapshot", "save FILE|status FILE|restore FILE",
      "etcd bump-revision mark-compacted skip-hash-check initial-advertise-peer-urls " COMMON,
      "backups: save all of the store at one revision; status tells what a file has, and checks "
      "it; restore makes a data directory of a new cluster, with the server's --data-dir, --name, "
      "--initial-cluster, --initial-cluster-token, once for each member",
      "confman snapshot save backup.snap", 2, 2, run_snapshot },
    { "config", "get KEY|set KEY VALUE|list [PREFIX]|delete KEY|history KEY",
      "environment own revision type change-log force now " COMMON,
      "configs of an environment, with what they inherit; history has the versions that the store "
      "still keeps, newest first",
      "confman config set app/timeout 30 --environment prod --change-log 'the gateway is slow'", 1,
      3, run_config },
    { "environment", "list|get NAME|set NAME|delete NAME", "parent dry-run confirm now " COMMON,
      "environments, and which one each inherits from: a config that one does not have is its "
      "parent's; set without --parent: from none; delete forgets the parent, and no config",
      "confman environment set prod --parent base", 1, 2, run_environment },
    { "deliveries", "[KEY]", "prefix flags environment client state limit " COMMON,
      "which clients that subscribe (/v1/subscribe) run which revision, on all members, and what "
      "they could not use",
      "confman deliveries --prefix billing/ --environment prod --state failed", 0, 1,
      run_deliveries },
    { "quota", "set prefix PREFIX|set user NAME|list|delete prefix PREFIX|delete user NAME",
      "max-keys max-bytes rate burst " COMMON,
      "bounds of what a prefix of keys, or a user, may use: they hold on every node at once; set "
      "takes the place of what was set before",
      "confman quota set prefix team-a/ --max-keys 10000 --max-bytes 100000000 --rate 500", 1, 3,
      run_quota },
    { "run", "-- COMMAND...",
      "environment run-prefix map file secret namespace on-change cache-file run-client service "
      "label port run-check drain host ns tags zone " COMMON,
      "start a program with the configs of an environment as variables (key app/db-host below "
      "--prefix app/ is DB_HOST) or files, and start it again, or tell it, when they have changed; "
      "signals are passed on, and the exit status is the program's",
      "confman run --environment prod --prefix app/ --cache-file /var/cache/app -- ./server", 0, 0,
      run_run },
    { "service",
      "register NAME [HOST:]PORT|list [NAME]|watch NAME|explain NAME|maintenance ID on|"
      "maintenance ID off|heartbeat ID|deregister ID|sidecar [-- COMMAND...]|certificate",
      "ns id zone tags metadata any service-ttl service-reason mesh-service mesh-app-port "
      "mesh-host upstream mesh-port only-mesh health mesh-status envoy otlp access-log mesh-dir "
      "join-file mesh-exec mesh-once region " COMMON,
      "instances of services: register tells the ID of one, list NAME those that can be called, "
      "watch who comes and goes, explain why each is in or out; one in maintenance is out of all "
      "answers until that is off",
      "confman service register web 10.0.0.5:8080 --tags v2", 1, 3, run_service },
    { "mesh",
      "init|status|admit SERVICE|remove SERVICE|explain FROM TO [METHOD [PATH]]|callers SERVICE|"
      "revoke SERIAL|rotate|renew",
      "ns domain mesh-ttl root-key-out root-key mesh-force mesh-uses mesh-environment "
      "mesh-configs mesh-secrets mesh-local " COMMON,
      "the service mesh: its certificate authority, which services belong to it, and who may call "
      "whom; confman service sidecar puts a program into it",
      "confman mesh admit web --environment prod", 1, 5, run_mesh },
    { "secret",
      "get PATH|put PATH NAME=VALUE...|patch PATH NAME=VALUE...|list [PATH]|versions PATH|"
      "delete PATH|undelete PATH|"
      "destroy PATH|remove PATH|configure [PATH] NAME=VALUE...|rotate|import",
      "namespace version versions reason force from-vault vault-dry-run vault-overwrite " COMMON,
      "secrets, sealed before they are stored; put takes NAME=VALUE, NAME=- (standard input is the "
      "value) or - (it is a JSON object); patch takes the same and keeps the other fields (null "
      "in the object removes one); delete can be undone, destroy and remove (all versions) "
      "cannot; rotate makes a new key for the namespace, and what is in it is sealed by it anew; "
      "configure sets max_versions, delete_after_s, check_required, and for a namespace "
      "reason_required",
      "confman secret put db/password value=hunter2", 1, 34, run_secret },
    { "schema", "get NAME|set NAME [FILE|-]|list|delete NAME|check NAME [FILE|-]", COMMON,
      "JSON Schemas that configs must hold, in every environment; NAME is a config's key, or a "
      "prefix of keys that ends with a slash; set and check tell how many of the values that stand "
      "already are not so, and check writes nothing",
      "confman schema set app/ app.schema.json", 1, 3, run_schema },
    { "guard", "get NAME|set NAME [FILE|-]|list|delete NAME", COMMON,
      "how configs may be changed: an object of max_value_bytes, max_deleted_percent, approvals, "
      "author_may_approve, rollout, environments, flags, refuse_raw; NAME as for schema",
      "echo '{\"max_deleted_percent\": 20}' | confman guard set app/ -", 1, 3, run_guard },
    { "flag",
      "list|get NAME|set NAME [DEFINITION|-]|delete NAME|eval NAME [MEMBER=VALUE...]|"
      "explain NAME [MEMBER=VALUE...]|enable NAME|disable NAME|import [FILE|-]",
      "environment own format dry-run force now " COMMON,
      "feature flags of an environment; eval and explain tell what somebody gets who is known by "
      "members such as targetingKey=ann (a value that is JSON is taken so); import takes a file of "
      "flagd's, or another system's export, so that nobody changes sides",
      "confman flag explain new-checkout targetingKey=user-7 email=a@example.com", 1, 34,
      run_flag },
    { "seal", "status|init|unseal|seal|rotate|rewrap|migrate KIND",
      "shares threshold renew share-file " COMMON,
      "whether this server has the key that opens secrets; init cuts a new one into shares, unseal "
      "takes one of them, seal forgets the key, rotate makes a new root key, rewrap has the seal's "
      "key sealed by the transit's newest key, migrate goes over to another kind of seal: transit, "
      "kms, static (a key file) or shamir (shares)",
      "confman seal init --shares 5 --threshold 3", 1, 2, run_seal },
    { "approle", "list|put NAME|get NAME|role-id NAME|secret-id NAME|delete NAME", "ttl " COMMON,
      "what programs log in with at the door for Vault's clients, as the user of that name",
      "confman approle secret-id billing", 1, 2, run_approle },
    { "diff", "[KEY]", "prefix from to environment to-environment inherited " COMMON,
      "what differs between two revisions of a config, or of all below a prefix, or between two "
      "environments",
      "confman diff app/ --prefix --environment staging --to-environment prod", 0, 1, run_diff },
    { "apply", "FILE|-", "environment change-log dry-run confirm force now " COMMON,
      "what a file of JSON changes together: configs, flags, references to secrets, and services "
      "that are registered, deregistered or in maintenance; all of it or nothing, as POST /v1/txn",
      "confman apply release-7.json --change-log 'release 7' --dry-run", 1, 1, run_apply },
    { "rollback", "REVISION|TIME|vVERSION [KEY...]",
      "prefix everything environment change-log dry-run confirm force now " COMMON,
      "configs as they were at a revision or a time, written anew: these keys, "
      "all below a prefix, or everything; or one key as version 3 of it was: v3",
      "confman rollback 120 app/ --prefix --environment prod --dry-run", 1, 34, run_rollback },
    { "export", "[PREFIX]", "format environment inherited revision " COMMON,
      "configs as a file of YAML (or JSON, or NAME=\"value\" lines), on standard output; names "
      "are told behind the prefix",
      "confman export app/ --environment prod > app.yaml", 0, 1, run_export },
    { "batch", "list|show ID|resume ID|undo ID", "change-log dry-run confirm force now " COMMON,
      "imports and rollbacks that take more than one transaction: how far they are; goes on with "
      "one that was stopped, or takes back what it has changed",
      "confman batch undo 3 --dry-run", 1, 2, run_batch },
    { "draft",
      "list|propose FILE|show ID|edit ID FILE|comment ID TEXT|approve ID [TEXT]|"
      "reject ID [TEXT]|publish ID|schedule ID TIME|cancel ID|delete ID",
      "draft-state draft-revision environment confirm force now " COMMON,
      "changes that are proposed, reviewed, and published as one transaction, now or at a time; "
      "FILE is {\"title\", \"change_log\", \"changes\"} as JSON, - is standard input",
      "confman draft schedule 17 2026-12-01T04:00:00Z", 1, 3, run_draft },
    { "rollout",
      "start [KEY VALUE]|list|status [ID]|clients ID|pause ID [WHY]|resume ID|approve ID [WHY]|"
      "next ID [WHY]|abort ID [WHY]",
      "environment rollout-type rollout-flag draft waves bake query min max hook approvals "
      "rollout-by hours beside errors-max reporters restarts-percent away unhealthy wait "
      "rollout-state limit change-log dry-run confirm force " COMMON,
      "change a config or flag in waves: first one program, then more, while gates watch; a gate "
      "that breaks rolls it back",
      "confman rollout start app/timeout 60 --environment prod --wait", 1, 3, run_rollout },
    { "audit", "[PREFIX]", "by since until limit all-members " COMMON,
      "who changed which keys, newest first, as the audit log of the server has it: lines of JSON; "
      "keys of configs begin with confman/config/",
      "confman audit confman/config/prod/ --by ann --since 2026-11-20T00:00:00Z", 0, 1, run_audit },
    { "timeline", "[PREFIX]", "around minutes prefix environment by since until limit " COMMON,
      "everything that was changed, newest first: configs, flags, versions of secrets, schemas, "
      "guards, and without a PREFIX of their names also users, roles, members, alarms and quotas; "
      "who did it, why, and the command that undoes it. How long that is kept: "
      "docs/configs/history.md",
      "confman timeline --around 03:12 --prefix payments/", 0, 1, run_timeline },
    { "import", "FILE|etcd|postgres URL|redis URL|consul URL|apollo URL|nacos URL|spring DIR",
      "follow until-caught-up overwrite source-prefix source-query source-namespace "
      "source-profiles "
      "format below environment nested replace partial change-log dry-run confirm force now "
      "from-endpoint from-snapshot from-data-dir " SOURCE " " COMMON,
      "bring in configs of a YAML, JSON or .env file, whole or not at all; or those of another "
      "system (docs/migrate/import.md); or (import etcd) "
      "make a data directory of all that an etcd has, with its revisions: from a live one, its "
      "snapshot, or its data directory; with the server's --data-dir, --name, "
      "--initial-cluster, --initial-cluster-token. For a cluster take a snapshot once, and import "
      "it once for each member",
      "confman import app.yaml --below app/ --environment prod --dry-run", 1, 2, run_import },
    { "auth", "enable|disable|status|can-i USER VERB RESOURCE",
      "auth-kind auth-json environment namespace auth-services " COMMON,
      "whether requests are asked who makes them; enable wants a user root that has the role root",
      "confman auth can-i ann put app/limit --environment prod", 1, 4, run_auth },
    { "user",
      "add NAME|delete NAME|get NAME|list|passwd NAME|grant-role NAME ROLE|revoke-role NAME ROLE",
      "no-password new-password-file " COMMON,
      "who may ask: add and passwd take the password from NAME:PASSWORD, --new-password-file, or "
      "ask for it",
      "confman user add ann --user root", 1, 3, run_user },
    { "role",
      "add NAME|delete NAME|get NAME|list|grant-permission NAME RIGHT KEY|"
      "revoke-permission NAME KEY|grant NAME [PREFIX]|revoke NAME [PREFIX]",
      RANGE " environment namespace services verbs " COMMON,
      "what those may do who have the role: permissions are of keys, to read, write or "
      "readwrite; grants, with --verbs, of the configs and flags of an environment, the secrets of "
      "a namespace, or its services (--services), below PREFIX",
      "confman role grant dev app/ --environment prod --verbs read,write", 1, 4, run_role },
    { "service-account",
      "list|show NAME|set NAME|delete NAME|key add NAME|key rotate NAME|key revoke NAME ID",
      "roles disabled key-ttl grace " COMMON,
      "programs that prove who they are by a key, which key add and key rotate print this once; "
      "set creates the account (the user service:NAME), or changes only what its options name",
      "confman service-account set ci --roles dev && confman service-account key add ci "
      "--key-ttl 7776000",
      1, 4, run_account },
    { "login", "", "device " COMMON,
      "log in, and keep the session for the commands that follow: by a page of the issuer that the "
      "server names, or, with --user, by a password",
      "confman login --user ann", 0, 0, run_login },
    { "logout", "", COMMON, "end that session, and forget it", "confman logout", 0, 0, run_logout },
    { "passwd", "", "new-password-file " COMMON,
      "change your own password: asks for the one you have, then for the new one",
      "confman passwd --user ann", 0, 0, run_passwd },
    { "whoami", "", COMMON, "whom the server takes you for, and your roles",
      "confman whoami --output json", 0, 0, run_whoami },
    { "sink", "run NAME|list|delete NAME",
      "sink-to sink-file sink-set sink-overwrite resync sink-until runner " COMMON,
      "copy configs and flags to PostgreSQL, Redis, Kafka or a webhook as they change, in order "
      "and exactly once; secrets are never copied. Settings: docs/configs/sinks.md",
      "confman sink run cache --to redis://127.0.0.1:6379 --set environments=prod", 1, 2,
      run_sink },
    { "mirror", "SOURCE",
      "source-prefix target-prefix mark overwrite until-caught-up " SOURCE " " COMMON,
      "keep keys of another etcd v3 server (HOST:PORT) the same here, each of its revisions in one "
      "transaction, until interrupted; goes on where it was. Revisions are the target's own; "
      "leases stay at the source",
      "confman mirror 10.0.0.1:2379 --endpoint 127.0.0.1:2379 --until-caught-up", 1, 1,
      run_mirror },
    { "lock", "NAME [-- COMMAND...]", "ttl " COMMON,
      "wait for the lock of that name and hold it while COMMAND runs, or until interrupted; prints "
      "its key; the exit status is COMMAND's. A holder that is lost loses it after --ttl",
      "confman lock nightly -- ./backup.sh", 1, 1, run_lock },
    { "elect", "NAME [VALUE]", "ttl " COMMON,
      "stand for election and lead until interrupted: prints key and value when elected; without "
      "VALUE, print who leads, and each change of it",
      "confman elect scheduler host-7", 1, 2, run_elect },
    { "alarm", "list|disarm", COMMON,
      "what has been raised (NOSPACE, CORRUPT), and by which member; disarm ends all of them",
      "confman alarm list", 1, 1, run_alarm },
    { "defrag", "", COMMON,
      "a confman server has nothing to do for it: what compaction frees goes back by itself; "
      "any other etcd v3 server defragments",
      "confman defrag", 0, 0, run_defrag },
    { "hash", "", "revision " COMMON,
      "hashes to compare servers by: of all keys and their versions up to --revision (HashKV), and "
      "of everything (Hash: only among members of one cluster)",
      "confman hash --revision 42", 0, 0, run_hash },
    { "status", "", COMMON, "version, revision, sizes and leader of the server",
      "confman status --output json", 0, 0, run_status },
    { "compact", "REVISION", "physical " COMMON, "forget what is older than a revision",
      "confman compact 1000", 1, 1, run_compact },
    { "completion", "bash|zsh|fish", "help",
      "what completes the words of commands in a shell, to be read at its start",
      "source <(confman completion bash)", 1, 1, run_completion },
};
enum { COUNT = sizeof(commands) / sizeof(commands[0]) };

static bool hushed;

void cli_hush(bool hush)
{
    hushed = hush;
}

static const char *subject;

void cli_about(const char *what)
{
    subject = what;
}

int cli_complain(int status, const char *format, ...)
{
    va_list args;
    char *message, *line;
    if (hushed)
        return status;
    va_start(args, format);
    CHECK(vasprintf(&message, format, args) >= 0);
    va_end(args);
    CHECK(asprintf(&line, "%s%s%s", subject ? subject : "", subject ? ": " : "", message) >= 0);
    redact_urls(line);
    fprintf(stderr, "confman: %s\n", line);
    free(message);
    free(line);
    return status;
}

const struct command *cli_find(const char *name)
{
    for (int i = 0; i < COUNT; i++)
        if (strcmp(commands[i].name, name) == 0)
            return &commands[i];
    return NULL;
}

const struct command *cli_command(int i)
{
    return i < COUNT ? &commands[i] : NULL;
}

size_t cli_alternative(const char *arguments)
{
    size_t n = 0;
    for (bool open = false; arguments[n] && (open || arguments[n] != '|'); n++)
        open = arguments[n] == '[' || (open && arguments[n] != ']');
    return n;
}

int cli_usage(const struct options *o)
{
    const char *verb = o->n_args ? o->args[0] : "";
    size_t n = strlen(verb);
    for (const char *at = o->of->arguments; n && *at;) {
        size_t len = cli_alternative(at);
        if (len >= n && strncmp(at, verb, n) == 0 && (len == n || at[n] == ' '))
            return cli_complain(EXIT_USAGE, "%s %s: wants %.*s; see confman %s --help", o->of->name,
                                verb, len > n ? (int)(len - n - 1) : 7,
                                len > n ? at + n + 1 : "nothing", o->of->name);
        at += len + (at[len] == '|');
    }
    const char *known[CLI_VERBS_MAX], *near;
    size_t verbs = 0;
    while (verbs < CLI_VERBS_MAX && (near = help_verb(o->of->name, (int)verbs)) != NULL)
        known[verbs++] = near;
    near = nearest_word(verb, known, verbs);
    return near ? cli_complain(EXIT_USAGE, "%s: there is no \"%s\"; did you mean \"%s\"?",
                               o->of->name, verb, near)
                : cli_complain(EXIT_USAGE, "%s: \"%s\" is none of %s; see confman %s --help",
                               o->of->name, verb, o->of->arguments, o->of->name);
}

static int unknown(const char *name)
{
    enum { MORE = 4 };
    const char *names[COUNT + MORE] = { "server", "etcd", "help", "version" };
    for (int i = 0; i < COUNT; i++)
        names[i + MORE] = commands[i].name;
    const char *near = nearest_word(name, names, COUNT + MORE);
    return near ? cli_complain(EXIT_USAGE, "unknown command \"%s\"; did you mean \"%s\"?", name,
                               near)
                : cli_complain(EXIT_USAGE, "unknown command \"%s\"; see confman help", name);
}

static int run(const struct command *c, int argc, char **argv)
{
    struct options o;
    struct arena arena;
    int status = options_read(c, argc, argv, &o);
    if (status != EXIT_DONE)
        return status;
    if (o.help) {
        help_command(c, o.n_args && help_has(c->name, o.args[0]) ? o.args[0] : NULL);
        return EXIT_DONE;
    }
    arena_open(&arena, &cli_heap);
    status = c->run(&o, &arena);
    arena_close(&arena);
    if (fflush(stdout) != 0)
        return cli_complain(EXIT_REFUSED, "standard output cannot be written");
    return status;
}

int cli_source_options(int argc, char **argv, struct options *out)
{
    return options_read(cli_find("status"), argc, argv, out);
}

int cli_run(int argc, char **argv)
{
    alloc_heap(&cli_heap);
    jsonr_use(&cli_heap);
    terminal_enable_escaping();
    if (argc == 0 || strcmp(argv[0], "--help") == 0 || strcmp(argv[0], "-h") == 0)
        return cli_help();
    if (strcmp(argv[0], "version") == 0 || strcmp(argv[0], "--version") == 0)
        return cli_version();
    if (strcmp(argv[0], "__complete") == 0)
        return cli_complete(argc - 1, argv + 1);
    if (strcmp(argv[0], "__pkcs11") == 0)
        return cli_pkcs11(argc - 1, argv + 1);
    bool wants_help = strcmp(argv[0], "help") == 0;
    if (wants_help && argc == 1)
        return cli_help();
    const struct command *c = cli_find(wants_help ? argv[1] : argv[0]);
    if (!c)
        return unknown(wants_help ? argv[1] : argv[0]);
    if (wants_help) {
        help_command(c, argc > 2 && help_has(c->name, argv[2]) ? argv[2] : NULL);
        return EXIT_DONE;
    }
    return run(c, argc - 1, argv + 1);
}
