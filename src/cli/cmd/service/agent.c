/* Declares the options of `confman agent`, which is implemented in agent/host. */
#include "agent/host/host.h"
#include "cli/cmd/cmd.h"
#include "cli/message.h"

static const struct cli_option options[] = {
    { "servers", OPTION_TEXT, "ADDRESS,...",
      .text = "the members' --listen-consul addresses; an https:// address uses TLS" },
    { "config-dir", OPTION_LIST, "DIR",
      .text = "a folder of Consul's service and check definitions (*.json, *.hcl)" },
    { "enable-local-script-checks", OPTION_FLAG,
      .text = "run the script checks in --config-dir; the HTTP API never accepts scripts" },
    { "data-dir", OPTION_TEXT, "DIR",
      .text = "store clients' registrations and the results of TTL checks in this directory, so "
              "that they survive a restart" },
    { "node-name", OPTION_TEXT, "NAME",
      .text = "the name of this node (default: the host name). The suffix -agent is added if a "
              "member has the same name, or if the name looks like ip-10-0-0-5" },
    { "advertise", OPTION_TEXT, "IP",
      .text = "the address of this node (default: this machine's address, as a member sees it)" },
    { "node-meta", OPTION_LIST, "NAME=VALUE", .text = "metadata of this node" },
    { "listen", OPTION_TEXT, "ADDRESS",
      .text = "the loopback address or unix socket for Consul's HTTP API (default: "
              "127.0.0.1:8500)" },
    { "dns-servers", OPTION_TEXT, "ADDRESS,...",
      .text = "the members' --listen-dns addresses; without them the agent serves no DNS" },
    { "listen-dns", OPTION_TEXT, "ADDRESS",
      .text = "the loopback or private address for DNS (default: 127.0.0.1:8600)" },
    { "token-file", OPTION_TEXT, "FILE",
      .text = "the agent's own token. The agent uses it to register this node. It is also used "
              "for service and check definitions that have no token" },
    { "default-token-file", OPTION_TEXT, "FILE",
      .text = "the token for requests to --listen that have no token" },
    { "cacert", OPTION_TEXT, "FILE",
      .text = "use TLS to the members, and trust these CA certificates (PEM)" },
    { "cert", OPTION_TEXT, "FILE", .text = "the client certificate for the members (PEM)" },
    { "key", OPTION_TEXT, "FILE", .text = "the private key of the client certificate (PEM)" },
    { "check-cacert", OPTION_TEXT, "FILE",
      .text = "the CA certificates that checks trust (default: the system's CAs)" },
    { "heartbeat-ttl", OPTION_MS, "DURATION",
      .text = "mark this host as dead after this long without a heartbeat (default: 10s)" },
    { "sync-interval", OPTION_MS, "DURATION",
      .text = "how often the cluster's catalog is compared with this host's registrations "
              "(default: 30s)" },
    { "cache-size", OPTION_SIZE, "SIZE",
      .text = "size of the cache that answers requests while no member is reachable; 0 disables "
              "the cache (default: 2MiB)" },
    { "host-whitelist", OPTION_TEXT, "NAME,...",
      .text = "host names that clients may use for the HTTP API; * allows any. Names without a dot "
              "need not be listed" },
    { "listen-https", OPTION_TEXT, "ADDRESS",
      .text = "a further address for Consul's HTTP API, with TLS, such as that of the containers' "
              "bridge. Every request to it needs a token" },
    { "https-cert", OPTION_TEXT, "FILE", .text = "the certificate of --listen-https (PEM)" },
    { "https-key", OPTION_TEXT, "FILE", .text = "the private key of that certificate (PEM)" },
    { "validate", OPTION_FLAG,
      .text = "only check the definitions in --config-dir, and in each file or folder PATH; needs "
              "no server" },
};

static int run_or_validate(const struct options *o, struct arena *arena)
{
    if (option_flag(o, "validate"))
        return agent_validate(o, arena);
    if (o->n_args)
        return cli_error(EXIT_USAGE,
                         "unexpected argument \"%s\"; give --config-dir to load definitions, or "
                         "--validate to check them",
                         o->args[0]);
    return agent_run(o, arena);
}

static const struct cli_verb agent_verbs[] = {
    { "[PATH...]", VERB_READS, run_or_validate,
      .options = { &options[0],  &options[1],  &options[2],  &options[3],  &options[4],
                   &options[5],  &options[6],  &options[7],  &options[8],  &options[9],
                   &options[10], &options[11], &options[12], &options[13], &options[14],
                   &options[15], &options[16], &options[17], &options[18], &options[19],
                   &options[20], &options[21], &options[22], &options[23] } },
    { 0 },
};

const struct cli_command agent_command = {
    .name = "agent",
    .group = GROUP_FEATURES,
    .summary = "run this host's agent, in place of Consul's",
    .text = "register this host with the services and checks in Consul's definition files. The "
            "agent runs the checks, sends the host's heartbeat, and serves Consul's HTTP API and "
            "DNS on loopback. SIGHUP reads the files again; SIGTERM deregisters the host",
    .example = "confman agent --servers 10.0.0.1:8500,10.0.0.2:8500 --config-dir /etc/consul.d",
    .verbs = agent_verbs,
    .offline = true,
};
