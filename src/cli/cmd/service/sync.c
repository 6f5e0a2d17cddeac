/* `confman sync`: copies the instances of another system into the registry. */
#include "agent/sync/sync.h"
#include "cli/cmd/cmd.h"

static const struct cli_option opt_selector = {
    "selector", OPTION_TEXT, "LABELS",
    .text = "a label selector for the Services (default: confman/sync=true)"
};
static const struct cli_option opt_from_namespace = {
    "from-namespace", OPTION_TEXT, "NAME",
    .text = "the Kubernetes namespace of the Services (default: all)"
};
static const struct cli_option opt_service_name = {
    "service-name", OPTION_TEXT, "PATTERN",
    .text = "a Service's name in the registry (default: {service}-{namespace}, or {service} with "
            "--from-namespace)"
};
static const struct cli_option opt_kubeconfig = {
    "kubeconfig", OPTION_TEXT, "FILE",
    .text = "the API server and the credentials for it (default: those of this pod)"
};
static const struct cli_option opt_kube_context = {
    "kube-context", OPTION_TEXT, "NAME",
    .text = "the context in the kubeconfig (default: its current context)"
};
static const struct cli_option opt_to = { "to", OPTION_TEXT, "ADDRESS,...",
                                          .text = "the --listen-consul addresses of the members" };
static const struct cli_option opt_remove = {
    "remove", OPTION_FLAG,
    .text = "remove the copies from both sides, and exit. Stop the running sync first"
};
static const struct cli_option opt_remove_all = {
    "force", OPTION_FLAG,
    .text = "with --remove, also remove healthy instances that only Consul has"
};

static const struct cli_verb sync_verbs[] = {
    { "kubernetes NAME", VERB_WRITES, sync_run_kubernetes,
      .text = "copy the ready endpoints of Kubernetes Services, until it is stopped",
      .options = { &opt_selector, &opt_from_namespace, &opt_service_name, &opt_kubeconfig,
                   &opt_kube_context, &opt_ns } },
    { "consul URL", VERB_WRITES, sync_run_consul,
      .text = "copy Consul's services to confman and confman's to Consul, with their health, until "
              "it is stopped (docs/migrate/consul.md)",
      .options = { &opt_to, &opt_source_password_file, &opt_source_cacert, &opt_remove,
                   &opt_remove_all } },
    { "remove NAME", VERB_WRITES, sync_run_remove,
      .text = "remove the instances that the sync NAME has registered. Stop its process first",
      .options = { &opt_ns } },
    { 0 },
};

const struct cli_command sync_command = {
    .name = "sync",
    .group = GROUP_FEATURES,
    .summary = "copy another system's services into the registry",
    .text = "keep a copy of another system's service instances in the registry. Each sync has a "
            "NAME, and changes only the instances that were registered under that name",
    .example = "confman sync kubernetes east --from-namespace shop",
    .verbs = sync_verbs,
};
