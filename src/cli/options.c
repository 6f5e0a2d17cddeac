#include <ctype.h>
#include <errno.h>
#include <stddef.h>
#include <stdlib.h>
#include <string.h>
#include "base/nearest.h"
#include "cli/cli_int.h"

enum kind { FLAG, TEXT, NUMBER, HEX, LIST };

static const struct option {
    const char *name, *value, *text;
    enum kind kind;
    size_t offset;
    const char *listed; /* by commands: the name, but where two options have one name */
} table[] = {
#define OPTION(name, field, kind, value, text) OPTION_OF(name, name, field, kind, value, text)
#define OPTION_OF(listed, name, field, kind, value, text)                                          \
    {                                                                                              \
        name, value, text, kind, offsetof(struct options, field), listed                           \
    }
    OPTION("endpoint", endpoint, TEXT, "HOST:PORT|unix:PATH,...",
           "servers to try in turn (CONFMAN_ENDPOINT)"),
    OPTION("output", output, TEXT, "table|json", "for people or for programs"),
    OPTION("timeout", timeout, NUMBER, "SECONDS", "how long to wait for the server (5)"),
    OPTION("cacert", cacert, TEXT, "FILE", "authorities to trust (PEM); makes it TLS"),
    OPTION("cert", cert, TEXT, "FILE", "certificate to show (PEM)"),
    OPTION("key", key, TEXT, "FILE", "its private key (PEM)"),
    OPTION("insecure-skip-tls-verify", insecure_skip_verify, FLAG, "", "TLS, but trust any server"),
    OPTION("user", user, TEXT, "NAME[:PASSWORD]",
           "who asks (CONFMAN_USER); without PASSWORD it is asked for"),
    OPTION("password-file", password_file, TEXT, "FILE",
           "the password of --user is its first line; - is standard input"),
    OPTION("token", token, TEXT, "TOKEN", "what a login was answered with (CONFMAN_TOKEN)"),
    OPTION("session", session, TEXT, "FILE",
           "keeps a token to read your own writes in any region (CONFMAN_SESSION)"),
    OPTION("consistency", consistency, TEXT, "LEVEL",
           "linearizable, serializable, session, home or GLOBAL_QUORUM"),
    OPTION("confirm-deletions", confirm_deletions, NUMBER, "N",
           "allow deleting up to N keys that regions share"),
    OPTION("help", help, FLAG, "", "this text"),
    OPTION("prefix", prefix, FLAG, "", "all keys that begin with KEY"),
    OPTION_OF("run-prefix", "prefix", below, TEXT, "PREFIX", "only configs that begin so"),
    OPTION("map", map, LIST, "KEY=VARIABLE", "another name than the usual one; none: leave it out"),
    OPTION("file", file, LIST, "KEY=PATH", "write this config to a file, for its owner alone"),
    OPTION("secret", secret, LIST, "PATH#NAME=VARIABLE|/FILE",
           "a member of a secret; a file must be on a file system in memory"),
    OPTION("on-change", on_change, TEXT, "restart|signal:NAME|exec:COMMAND|none",
           "what to do when configs have changed (restart)"),
    OPTION_OF("run-client", "client", run_client, TEXT, "NAME",
              "who this is in confman deliveries (the program's name)"),
    OPTION("service", service, TEXT, "NAME",
           "register the program as an instance of this service once it takes connections on "
           "--port, and take it out before it is stopped"),
    OPTION_OF("run-check", "check", run_check, TEXT, "/PATH|URL|exec:COMMAND",
              "of --service: what must answer 2xx, or end with status 0, for it to be well (a "
              "connection)"),
    OPTION("drain", drain, NUMBER, "SECONDS",
           "of --service: how long it runs on after it was taken out, before it is stopped (1)"),
    OPTION("port", port, NUMBER, "N", "of --service: where the program listens"),
    OPTION("host", host, TEXT, "HOST",
           "of --service: how others reach it (where the server sees this machine)"),
    OPTION("cache-file", cache_file, TEXT, "FILE",
           "keep the last known good here, and start from it when no server answers"),
    OPTION("ns", ns, TEXT, "NAME", "the namespace of the service (default)"),
    OPTION("id", service_id, TEXT, "ID",
           "register, sidecar: tells instances of a host apart (made of service, host and port)"),
    OPTION("zone", zone, TEXT, "NAME", "where it runs"),
    OPTION("tags", tags, TEXT, "TAG,...", "it has these; list: only those that have them"),
    OPTION("metadata", metadata, LIST, "NAME=VALUE",
           "register, sidecar: whatever callers may want to know"),
    OPTION("any", any, FLAG, "", "list: also instances that cannot be called"),
    OPTION_OF("service-ttl", "ttl", ttl, NUMBER, "SECONDS",
              "register: it is out when no heartbeat came for so long (it needs none)"),
    OPTION_OF("service-reason", "reason", reason, TEXT, "TEXT", "maintenance: what for"),
    OPTION_OF("mesh-service", "service", service, TEXT, "NAME",
              "sidecar, certificate: the service that the program is"),
    OPTION_OF("mesh-app-port", "port", port, NUMBER, "N",
              "sidecar: where the program listens on 127.0.0.1 (it only calls others)"),
    OPTION_OF("mesh-host", "host", host, TEXT, "IP",
              "sidecar: where others reach it (where the server sees this machine)"),
    OPTION("upstream", upstream, LIST, "SERVICE[=IP:PORT]",
           "sidecar: a service that the program calls, and its local address (a free port)"),
    OPTION("mesh-port", mesh_port, NUMBER, "N", "sidecar: the port for mutual TLS (a free one)"),
    OPTION("only-mesh", only_mesh, FLAG, "", "sidecar: do not register the plain port"),
    OPTION("health", health, TEXT, "/PATH", "sidecar: must answer 2xx (a connection is enough)"),
    OPTION_OF("mesh-status", "status", status, TEXT, "HOST:PORT",
              "sidecar: serve /ready and /metrics here"),
    OPTION("envoy", envoy, TEXT, "PATH", "sidecar: the Envoy binary (envoy)"),
    OPTION("otlp", otlp, TEXT, "HOST:PORT", "sidecar: send traces to this OTLP/gRPC collector"),
    OPTION("access-log", access_log, TEXT, "FILE", "sidecar: log each request as a line of JSON"),
    OPTION_OF("mesh-dir", "dir", dir, TEXT, "DIR",
              "sidecar, certificate: for its key and state (~/.local/state/confman/mesh/...)"),
    OPTION("join-file", join_file, TEXT, "FILE",
           "sidecar, certificate: holds the join token (CONFMAN_MESH_JOIN)"),
    OPTION_OF("mesh-exec", "exec", exec, TEXT, "COMMAND",
              "certificate: run by the shell after each change of the files"),
    OPTION_OF("mesh-once", "once", once, FLAG, "", "certificate: get or renew it, and exit"),
    OPTION("domain", domain, TEXT, "NAME", "init: the trust domain (made of the cluster's ID)"),
    OPTION_OF("mesh-ttl", "ttl", ttl, NUMBER, "SECONDS",
              "init, renew, admit: how long certificates last (86400), or the token (600)"),
    OPTION("root-key-out", root_key_out, TEXT, "FILE",
           "init, rotate: keep the root's key in this new file and not in the cluster"),
    OPTION("root-key", root_key, TEXT, "FILE", "renew: the root's key, if it is kept outside"),
    OPTION_OF("mesh-force", "force", force, FLAG, "", "rotate: take the next step without waiting"),
    OPTION_OF("mesh-local", "local", mesh_local, FLAG, "",
              "revoke, renew: in this region, without the home region"),
    OPTION_OF("mesh-uses", "uses", uses, NUMBER, "N", "admit: instances that the token admits (1)"),
    OPTION_OF("mesh-environment", "environment", environment, TEXT, "NAME",
              "admit: whose configs it may read (default)"),
    OPTION_OF("mesh-configs", "configs", configs, TEXT, "PREFIX",
              "admit: the configs that it may read (SERVICE/)"),
    OPTION_OF("mesh-secrets", "secrets", secrets, TEXT, "NAMESPACE/PREFIX",
              "admit: the secrets that it may read (secret/SERVICE/)"),
    OPTION("services", services, TEXT, "NAME",
           "grant, revoke: of the services of this namespace, such as default"),
    OPTION_OF("auth-kind", "kind", kind, TEXT, "config|flag|secret|service|consul|key|vault",
              "can-i: what RESOURCE is (config; secret with --namespace, service with --services)"),
    OPTION_OF("auth-json", "json", json, FLAG, "", "the same as --output json"),
    OPTION_OF("auth-services", "services", services, TEXT, "NAME",
              "can-i: the namespace of the service, such as default"),
    OPTION("from-key", from_key, FLAG, "", "KEY and all keys behind it"),
    OPTION("range-end", range_end, TEXT, "KEY", "all keys from KEY to before this one"),
    OPTION("limit", limit, NUMBER, "N", "at most this many"),
    OPTION("revision", revision, NUMBER, "N", "as of, or from, this revision"),
    OPTION("keys-only", keys_only, FLAG, "", "no values"),
    OPTION("count-only", count_only, FLAG, "", "only how many there are"),
    OPTION("sort-by", sort_by, TEXT, "key|version|create|mod|value", "what to sort by"),
    OPTION("order", order, TEXT, "ascend|descend", "which way"),
    OPTION("serializable", serializable, FLAG, "",
           "whatever the asked server has, without a check"),
    OPTION("print-value-only", print_value_only, FLAG, "", "no keys"),
    OPTION("lease", lease, HEX, "ID", "the lease the key hangs on"),
    OPTION("prev-kv", prev_kv, FLAG, "", "also what was there before"),
    OPTION("ignore-value", ignore_value, FLAG, "", "keep the value that is there"),
    OPTION("ignore-lease", ignore_lease, FLAG, "", "keep the lease that is there"),
    OPTION("progress", progress, FLAG, "", "also tell how far it is when nothing happens"),
    OPTION("physical", physical, FLAG, "", "wait until the memory is freed"),
    OPTION("stream", stream, FLAG, "", "in pieces, as they come: for ranges of any size"),
    OPTION("ttl", ttl, NUMBER, "SECONDS", "how long it is kept when this client is lost (60)"),
    OPTION("once", once, FLAG, "", "keep-alive: one renewal"),
    OPTION("peer", peer, TEXT, "HOST:PORT", "add, update: where the other members call it"),
    OPTION("learner", learner, FLAG, "", "add: without a vote, until it is promoted"),
    OPTION_OF("region-peer", "peer", peer, TEXT, "HOST:PORT,...",
              "add: the peer addresses of the region's members"),
    OPTION_OF("region-force", "force", force, FLAG, "",
              "remove, home: although the region is away; restore: over a newer value"),
    OPTION_OF("region-from", "from", region, TEXT, "NAME", "rejoin: the region whose state counts"),
    OPTION_OF("region-webhook", "webhook", webhook, TEXT, "URL",
              "share: the program that merges siblings"),
    OPTION("preview", preview, TEXT, "first-writer|siblings|home:REGION",
           "conflicts: show what that policy would have kept"),
    OPTION("region", region, TEXT, "NAME", "list, explain: of that region; * for all regions"),
    OPTION("regions", regions, NUMBER, "N", "start N clusters and join them as regions"),
    OPTION("nodes", nodes, NUMBER, "N", "how many (3)"),
    OPTION("data-dir", data_dir, TEXT, "DIR", "a directory for each below this one (data)"),
    OPTION("base-port", base_port, NUMBER, "PORT", "of the first one's clients (2379)"),
    OPTION("max-keys", max_keys, NUMBER, "N", "set: keys that may live below the prefix"),
    OPTION("max-bytes", max_bytes, NUMBER, "N", "set: bytes of their keys and values"),
    OPTION("rate", rate, NUMBER, "N", "set: requests a second, on each node"),
    OPTION("burst", burst, NUMBER, "N", "set: requests that may come at once (as many as rate)"),
    OPTION("roles", roles, TEXT, "NAME,...", "set: these roles and no others"),
    OPTION("disabled", disabled, FLAG, "",
           "set: refuse all its keys; --disabled=false enables the account again"),
    OPTION("device", device, FLAG, "",
           "login: by a code that is entered on another device, which has a browser"),
    OPTION("key-ttl", key_ttl, NUMBER, "SECONDS", "key: it ends after so long (not by itself)"),
    OPTION("grace", grace, NUMBER, "SECONDS", "key rotate: how long those before still count (0)"),
    OPTION("namespace", name_space, TEXT, "NAME", "of secrets, with keys of its own (secret)"),
    OPTION("version", version, TEXT, "N",
           "read this version; write only if it is the newest (0: if there is none)"),
    OPTION("versions", versions, TEXT, "N,...", "delete, undelete, destroy: these (the newest)"),
    OPTION("from-vault", from_vault, TEXT, "URL",
           "import: the Vault to copy from (with VAULT_TOKEN, VAULT_CACERT, VAULT_NAMESPACE)"),
    OPTION_OF("vault-dry-run", "dry-run", dry_run, FLAG, "", "import: only report what would come"),
    OPTION_OF("vault-overwrite", "overwrite", overwrite, FLAG, "",
              "import: also replace what was written in confman"),
    OPTION("reason", reason, TEXT, "TEXT", "get: for the audit log"),
    OPTION("format", format, TEXT, "NAME",
           "of the file: json, yaml or env (as its name ends); of flags: flagd (when it is not "
           "said), launchdarkly, unleash, growthbook or goff"),
    OPTION("shares", shares, NUMBER, "N", "init, migrate: into how many the seal's key is cut (5)"),
    OPTION("threshold", threshold, NUMBER, "N", "init, migrate: so many of them open it (3)"),
    OPTION("renew", renew, FLAG, "", "init: in place of the seal that there is"),
    OPTION("share-file", share_file, TEXT, "FILE",
           "unseal: the share is its first line; - is standard input"),
    OPTION("etcd", etcd, FLAG, "", "save: as etcd's database, which etcdctl can restore"),
    OPTION("bump-revision", bump_revision, NUMBER, "N",
           "restore: go on N revisions later, above all that watchers have seen"),
    OPTION("mark-compacted", mark_compacted, FLAG, "",
           "restore, with --bump-revision: they are told to read anew"),
    OPTION("skip-hash-check", skip_hash_check, FLAG, "",
           "restore: of etcd's form, whatever its checksum says"),
    OPTION("initial-advertise-peer-urls", initial_advertise_peer_urls, TEXT, "URL",
           "restore: this member's own of --initial-cluster"),
    OPTION("from-endpoint", from_endpoint, TEXT, "HOST:PORT,...", "etcd: live members to ask"),
    OPTION("from-snapshot", from_snapshot, TEXT, "FILE", "etcd: what etcdctl snapshot save wrote"),
    OPTION("from-data-dir", from_data_dir, TEXT, "DIR", "etcd: of one that was stopped"),
    OPTION("source-prefix", source_prefix, TEXT, "PREFIX", "only keys that begin so"),
    OPTION("source-query", source_query, TEXT, "SQL",
           "postgres: rows of key, value[, environment[, type]]"),
    OPTION("source-namespace", name_space, TEXT, "ID", "nacos: which one (public)"),
    OPTION("source-profiles", tags, TEXT, "NAME,...",
           "spring: the profiles in the names of files (guessed)"),
    OPTION("follow", follow, FLAG, "", "keep copying what changes at the source, deletions too"),
    OPTION("target-prefix", target_prefix, TEXT, "PREFIX", "what they begin with there (the same)"),
    OPTION("mark", mark, TEXT, "KEY", "where the target keeps how far it is (confman/mirror)"),
    OPTION("overwrite", overwrite, FLAG, "", "replace or delete what the target already has"),
    OPTION("until-caught-up", until_caught_up, FLAG, "",
           "end when all is there, and compare every key: for cut-over"),
    OPTION_OF("sink-to", "to", sink_to, TEXT, "URL",
              "run: the target: postgres://, redis://, kafka://HOST:PORT/TOPIC or https://"),
    OPTION_OF("sink-file", "file", sink_file, TEXT, "FILE",
              "run: its settings in YAML (without --to: /etc/confman/sinks/NAME.yaml)"),
    OPTION_OF("sink-set", "set", map, LIST, "NAME=VALUE", "run: one setting, such as prefix=app/"),
    OPTION_OF("sink-overwrite", "overwrite", overwrite, FLAG, "",
              "run: replace data that somebody else wrote to the target"),
    OPTION("resync", renew, FLAG, "", "run: begin by writing everything again"),
    OPTION_OF("sink-until", "until-caught-up", until_caught_up, FLAG, "",
              "run: end when the target has everything"),
    OPTION("runner", run_client, TEXT, "NAME", "run: who this is in the list (host and process)"),
    OPTION("source-cacert", source_cacert, TEXT, "FILE", "authorities to trust there (PEM)"),
    OPTION("source-cert", source_cert, TEXT, "FILE", "certificate to show there (PEM)"),
    OPTION("source-key", source_key, TEXT, "FILE", "its private key (PEM)"),
    OPTION("source-insecure-skip-tls-verify", source_insecure_skip_verify, FLAG, "",
           "TLS, but trust any server there"),
    OPTION("source-user", source_user, TEXT, "NAME[:PASSWORD]", "who asks there"),
    OPTION("source-password-file", source_password_file, TEXT, "FILE", "its password"),
    OPTION("source-token", source_token, TEXT, "TOKEN", "a token of the source's instead"),
    OPTION("no-password", no_password, FLAG, "", "add: may come with a certificate alone"),
    OPTION("new-password-file", new_password_file, TEXT, "FILE",
           "add, passwd: the new password is its first line; - is standard input"),
    OPTION("client", client, TEXT, "NAME", "only this one"),
    OPTION("state", state, TEXT, "running|behind|failed|silent|gone", "only those"),
    OPTION("flags", flags, FLAG, "", "of flags whose names begin with KEY"),
    OPTION("from", from, NUMBER, "N", "the revision that is compared (the newest)"),
    OPTION("to", to, NUMBER, "N", "with this one (the newest)"),
    OPTION("to-environment", to_environment, TEXT, "NAME", "with this environment (the same)"),
    OPTION("change-log", change_log, TEXT, "TEXT", "why: it is kept beside every change"),
    OPTION("dry-run", dry_run, FLAG, "", "tell what would change, and change nothing"),
    OPTION("confirm", confirm, FLAG, "", "also when a guard asks whether it is meant"),
    OPTION("force", force, FLAG, "", "also what others refer to"),
    OPTION_OF("del-force", "force", force, FLAG, "",
              "allow a range that includes secrets or the keys of the seal"),
    OPTION("everything", everything, FLAG, "",
           "configs of all environments, what inherits from what, and flags"),
    OPTION("below", below, TEXT, "PREFIX", "what its names stand behind"),
    OPTION("nested", nested, FLAG, "", "objects in one another are keys with slashes"),
    OPTION("replace", replace, FLAG, "", "what the file does not have is deleted"),
    OPTION("partial", partial, FLAG, "",
           "nothing: an import is whole, whatever its size; for scripts that say it"),
    OPTION("inherited", inherited, FLAG, "", "what the environment inherits, too"),
    OPTION_OF("draft-state", "state", state, TEXT, "NAME",
              "list: only open, scheduled, rolling, published, rejected or failed ones"),
    OPTION_OF("draft-revision", "revision", revision, NUMBER, "N",
              "only if the draft's text is still that of this revision, as show tells it"),
    OPTION("now", now, FLAG, "", "write for everybody at once, past a rollout or its guard"),
    OPTION("label", label, LIST, "NAME=VALUE", "for the waves of rollouts (CONFMAN_LABELS)"),
    OPTION("draft", rollout.draft, NUMBER, "ID", "start: roll out this draft"),
    OPTION_OF("rollout-flag", "flag", flags, FLAG, "",
              "start: KEY is a flag, and VALUE its new definition"),
    OPTION_OF("rollout-type", "type", type, TEXT, "string|number|boolean|json|bytes",
              "start: what the value is (as it is now)"),
    OPTION("waves", rollout.waves, TEXT, "WAVE,...",
           "start: such as 1,10%,tier=canary,50%@zone=a,zone,all (1,10%,zone,all)"),
    OPTION("bake", rollout.bake, TEXT, "TIME", "start: how long each wave is watched (5m)"),
    OPTION("query", rollout.query, TEXT, "PROMQL",
           "start: a gate; $in and $out match the hosts with and without the new value"),
    OPTION("min", rollout.min, TEXT, "NUMBER", "start: roll back when the query is below it"),
    OPTION("max", rollout.max, TEXT, "NUMBER", "start: roll back when the query is above it"),
    OPTION("hook", rollout.hook, LIST, "NAME", "start: a gate; one of the server's rollout-hooks"),
    OPTION("approvals", rollout.approvals, NUMBER, "N",
           "start: a gate; so many people approve each wave"),
    OPTION_OF("rollout-by", "by", by, TEXT, "LABEL,...",
              "start: clients with the same values of these change together (client,host)"),
    OPTION("hours", rollout.hours, TEXT, "TEXT",
           "start: when waves may begin, in UTC, as 'mon-fri 08:00-15:00'"),
    OPTION("beside", rollout.beside, FLAG, "", "start: do not wait for rollouts of related keys"),
    OPTION("errors-max", rollout.errors_max, NUMBER, "N",
           "start: so many units may report an error (0)"),
    OPTION("reporters", rollout.reporters, TEXT, "USER,...",
           "start: only the clients of these users count; a last * matches any ending (all)"),
    OPTION("restarts-percent", rollout.restarts_percent, NUMBER, "N",
           "start: share of a program's units that restart at a time (25)"),
    OPTION("away", rollout.away, TEXT, "TIME",
           "start: roll back when units stay disconnected for so long (60s)"),
    OPTION("unhealthy", rollout.unhealthy, TEXT, "TIME",
           "start: roll back when an instance is critical for so long (10s)"),
    OPTION("wait", rollout.wait, FLAG, "",
           "start, status: follow it to its end; exit status 1 if it is rolled back"),
    OPTION_OF("rollout-state", "state", state, TEXT, "NAME",
              "list: only active, waiting, going, held, paused, done or undone ones"),
    OPTION("by", by, TEXT, "USER", "only what this user did"),
    OPTION("since", since, TEXT, "TIME", "not before, as 2026-11-21T09:00:00Z"),
    OPTION("until", until, TEXT, "TIME", "before"),
    OPTION("around", around, TEXT, "TIME",
           "half an hour before and after it: 03:12, or 2026-11-21T09:00:00Z"),
    OPTION("minutes", minutes, NUMBER, "N", "so many before and after it instead (30)"),
    OPTION("all-members", all_members, FLAG, "", "ask every member of the cluster"),
    OPTION("environment", environment, TEXT, "NAME", "which one (default)"),
    OPTION("parent", parent, TEXT, "NAME", "set: which one it inherits from"),
    OPTION("verbs", verbs, TEXT, "VERB,...",
           "grant, revoke: read, propose, approve, put, delete, publish, write, admin (also the "
           "schemas of all environments), override; of a namespace reveal, write, admin; of "
           "services read, write"),
    OPTION("own", own, FLAG, "", "without what is inherited from the environment's parents"),
    OPTION("type", type, TEXT, "string|number|boolean|json|bytes",
           "set: what the value is (string); all but string and bytes are given as JSON"),
    OPTION("keys", keys, FLAG, "", "timetolive: the keys that hang on it"),
};
enum { COUNT = sizeof(table) / sizeof(table[0]) };
_Static_assert((int)COUNT <= (int)OPTIONS_MAX, "options.given has a place for each option");

bool options_listed(const char *list, const char *word)
{
    size_t n = strlen(word);
    for (const char *at = list; at && (at = strstr(at, word)) != NULL; at += n)
        if ((at == list || at[-1] == ' ') && (at[n] == ' ' || at[n] == 0))
            return true;
    return false;
}

static const struct option *find(const struct command *c, const char *name, size_t len)
{
    for (int i = 0; i < COUNT; i++)
        if (strlen(table[i].name) == len && strncmp(table[i].name, name, len) == 0 &&
            options_listed(c->options, table[i].listed))
            return &table[i];
    return NULL;
}

bool options_given(const struct options *o, const char *name)
{
    const struct option *option = find(o->of, name, strlen(name));
    return option && o->given[option - table];
}

/* A grant names its scope explicitly, so these options have no default in the command "role". */
static const char *help_text(int i, const struct command *c)
{
    bool role = strcmp(c->name, "role") == 0;
    if (role && strcmp(table[i].name, "environment") == 0)
        return "of the configs and flags of this environment; required unless --namespace or "
               "--services is given";
    if (role && strcmp(table[i].name, "namespace") == 0)
        return "of the secrets of this namespace";
    return table[i].text;
}

bool options_at(int i, const struct command *c, const char **name, const char **value,
                const char **text)
{
    if (i == COUNT)
        return false;
    *name = options_listed(c->options, table[i].listed) ? table[i].name : NULL;
    *value = table[i].value;
    *text = help_text(i, c);
    return true;
}

/* Those from --endpoint to --help stand first in the table. */
bool options_common(int i)
{
    static int last;
    while (strcmp(table[last].name, "help") != 0)
        last++;
    return i <= last;
}

static int unknown(const struct command *c, const char *word)
{
    const char *names[COUNT];
    char given[128];
    size_t n = 0;
    snprintf(given, sizeof(given), "%.*s", (int)strcspn(word + 2, "="), word + 2);
    for (int i = 0; i < COUNT; i++)
        if (options_listed(c->options, table[i].listed))
            names[n++] = table[i].name;
    const char *near = nearest_word(given, names, n);
    return near ? cli_complain(EXIT_USAGE, "%s: unknown option --%s; did you mean --%s?", c->name,
                               given, near)
                : cli_complain(EXIT_USAGE, "%s: unknown option --%s; see confman %s --help",
                               c->name, given, c->name);
}

bool options_number(const char *text, int64_t *out)
{
    char *end;
    errno = 0;
    long long v = strtoll(text, &end, 10);
    *out = v;
    return !errno && *text && !*end;
}

static bool set(const struct option *o, struct options *out, const char *value)
{
    void *field = (char *)out + o->offset;
    struct option_list *list;
    char *end;
    switch (o->kind) {
    case FLAG:
        *(bool *)field = strcmp(value, "true") == 0;
        return *(bool *)field || strcmp(value, "false") == 0;
    case TEXT:
        *(const char **)field = value;
        return true;
    case LIST:
        list = field;
        if (list->n == OPTIONS_LIST_MAX)
            return false;
        list->items[list->n++] = value;
        return true;
    case NUMBER:
        return options_number(value, field) && *(int64_t *)field >= 0;
    case HEX:
        errno = 0;
        *(int64_t *)field = (int64_t)strtoull(value, &end, 16);
        return !errno && *value && !*end;
    }
    return false;
}

static int check(const struct command *c, struct options *out)
{
    if (out->help)
        return EXIT_DONE;
    if (out->n_args < c->args_min)
        return cli_complain(EXIT_USAGE, "%s: wants %s; see confman %s --help", c->name,
                            c->arguments, c->name);
    bool json = strcmp(out->output, "json") == 0;
    out->json = out->json || json;
    if (!json && strcmp(out->output, "table") != 0)
        return cli_complain(EXIT_USAGE, "--output must be table or json, not \"%s\"", out->output);
    if (out->prefix + out->from_key + (out->range_end != NULL) > 1)
        return cli_complain(EXIT_USAGE, "--prefix, --from-key and --range-end exclude each other");
    for (int i = 0; i < COUNT; i++) {
        bool off = table[i].kind == FLAG && !*((const bool *)out + table[i].offset);
        if (out->given[i] && !off && verb_check_option(out, table[i].name) != EXIT_DONE)
            return EXIT_USAGE;
    }
    return EXIT_DONE;
}

static const char *variable(const char *name)
{
    const char *value = getenv(name);
    return value && value[0] ? value : NULL;
}

/* What stands behind "--": a command of the user's; false: more words. */
static bool take_command(const struct command *c, char **rest, struct options *out)
{
    if (!strstr(c->arguments, "-- COMMAND"))
        return false;
    if (strcmp(c->name, "service") == 0 && (!out->n_args || strcmp(out->args[0], "sidecar") != 0))
        return false;
    out->command = rest[0] ? rest : NULL;
    return true;
}

/* Whether the usage has a VALUE or ELEMENT at the position of the next argument. */
static bool value_is_next(const struct options *o)
{
    const struct cli_verb *v = verb_find(o);
    const char *word = v ? v->usage : o->of->arguments;
    for (int i = 0; i < o->n_args && strchr(word, ' '); i++)
        word = strchr(word, ' ') + 1;
    word += *word == '[';
    return o->n_args < o->of->args_max &&
           (strncmp(word, "VALUE", 5) == 0 || strncmp(word, "ELEMENT", 7) == 0);
}

/* A word such as -r or -dry-run is a mistyped option, not a name. A value may look like one
 * (-Xmx1g), and so may the keys in the text of a transaction, whose commands have no function. */
static bool is_short_option(const struct options *o, const char *word)
{
    if (!o->of->run || word[0] != '-' || !isalpha((unsigned char)word[1]) || strchr(word, ' '))
        return false;
    return strcmp(word, "-h") == 0 || !value_is_next(o);
}

/* literal: the word stands after "--". */
static int take_argument(struct options *out, const char *word, bool literal)
{
    const struct command *c = out->of;
    if (!literal && is_short_option(out, word)) {
        if (strcmp(word, "-h") != 0 || value_is_next(out))
            return cli_complain(EXIT_USAGE,
                                "%s: unknown option %s; options have two dashes, as in --help. "
                                "To pass it as an argument, put -- before it",
                                c->name, word);
        out->help = true;
        return EXIT_DONE;
    }
    if (out->n_args == c->args_max)
        return cli_complain(EXIT_USAGE, "%s: \"%s\" is one word too many; it takes %s", c->name,
                            word, c->arguments[0] ? c->arguments : "none");
    out->args[out->n_args++] = word;
    return EXIT_DONE;
}

int options_read(const struct command *c, int argc, char **argv, struct options *out)
{
    const char *endpoint = variable("CONFMAN_ENDPOINT");
    *out = (struct options){ .of = c, .output = "table", .timeout = 5, .drain = 1 };
    out->endpoint = endpoint ? endpoint : "127.0.0.1:2379";
    out->user = variable("CONFMAN_USER");
    out->token = variable("CONFMAN_TOKEN");
    out->session = variable("CONFMAN_SESSION");
    bool only_words = false;
    for (int i = 0; i < argc; i++) {
        const char *word = argv[i];
        if (!only_words && strcmp(word, "--") == 0) {
            if (take_command(c, argv + i + 1, out))
                break;
            only_words = true;
            continue;
        }
        if (only_words || strncmp(word, "--", 2) != 0) {
            if (take_argument(out, word, only_words) != EXIT_DONE)
                return EXIT_USAGE;
            continue;
        }
        const char *equals = strchr(word, '=');
        size_t len = equals ? (size_t)(equals - word) - 2 : strlen(word) - 2;
        const struct option *o = find(c, word + 2, len);
        if (!o)
            return unknown(c, word);
        const char *value = equals ? equals + 1 : o->kind == FLAG ? "true" : NULL;
        if (!value && i + 1 < argc)
            value = argv[++i];
        if (!value || !set(o, out, value))
            return cli_complain(EXIT_USAGE, "--%s wants %s", o->name,
                                o->kind == FLAG ? "true or false" : o->value);
        out->given[o - table] = true;
    }
    return check(c, out);
}
