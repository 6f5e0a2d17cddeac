/* Declares the options of `confman agent`, which is implemented in agent/host. */
#include "agent/host/host.h"
#include "cli/cmd/cmd.h"

static const struct cli_option options[] = {
    { "servers", OPTION_TEXT, "ADDRESS,...",
      .text = "the members' --listen-consul addresses; an https:// address uses TLS" },
    { "config-dir", OPTION_LIST, "DIR",
      .text = "a folder of Consul's service and check definitions (*.json, *.hcl)" },
    { "enable-local-script-checks", OPTION_FLAG,
      .text = "run the script checks in --config-dir; the HTTP API never accepts scripts" },
    { "data-dir", OPTION_TEXT, "DIR",
      .text = "store clients' registrations in this directory, so that they survive a restart" },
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
      .text = "the loopback address for DNS (default: 127.0.0.1:8600)" },
    { "token-file", OPTION_TEXT, "FILE",
      .text = "the agent's own token. The agent uses it to register this node. It is also used "
              "for service and check definitions that have no token" },
    { "default-token-file", OPTION_TEXT, "FILE",
      .text = "the token for clients' requests that have no token" },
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
};

static const struct cli_verb agent_verbs[] = {
    { "", VERB_READS, agent_run,
      .options = { &options[0],  &options[1],  &options[2],  &options[3],  &options[4],
                   &options[5],  &options[6],  &options[7],  &options[8],  &options[9],
                   &options[10], &options[11], &options[12], &options[13], &options[14],
                   &options[15], &options[16], &options[17], &options[18], &options[19] } },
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
