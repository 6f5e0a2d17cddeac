/* The basic terms that `confman help TERM` explains. Each is also the name of a command.
 * docs/glossary.md has the same texts, which tests/cli/terms_test.py checks. */
#include <string.h>
#include "cli/cmd/cmd.h"

const struct cli_term cli_terms[] = {
    { "project",
      "A project holds one team's configs, flags, secrets and services. It has its own members, "
      "environments and keys for applications.",
      "confman project create shop", "start/projects.md" },
    { "config",
      "A config is a named, typed value that applications read, such as a timeout. It can differ "
      "in each environment, and running applications receive its changes.",
      "confman config set timeout 30 --type number -e dev", "configs/values.md" },
    { "environment",
      "An environment is a named set of configs and flags, such as dev or prod. It inherits what "
      "it does not set from its parent environment.",
      "confman config list -e prod", "configs/environments.md" },
    { "flag",
      "A flag (feature flag) has rules that choose a variant, such as on or off, for each user of "
      "your application. It releases a feature without a deployment.",
      "confman flag set new-checkout --percentage 10 -e dev", "flags/flags.md" },
    { "secret",
      "A secret is a set of fields, such as a user name and a password, that is stored encrypted. "
      "Reading its values needs a separate permission.",
      "printf hunter2 | confman secret set db password=- -e dev", "secrets/secrets.md" },
    { "service",
      "A service is a name under which the running instances of a program register their "
      "addresses. Clients look up the healthy instances over DNS or HTTP.",
      "confman service register web 127.0.0.1:8080 -e dev", "services/discovery.md" },
    { "version",
      "A version is one numbered state of a config, flag or secret. Every change creates the next "
      "version, and you can return to an earlier one while it is kept.",
      "confman config history timeout -e dev", "configs/history.md" },
    { "schema",
      "A schema is a JSON Schema for one config, or for all configs below a prefix. The server "
      "refuses a value that does not match it.",
      "confman schema set timeout '{\"type\": \"number\", \"minimum\": 1}'", "configs/schemas.md" },
    { "guard",
      "A guard is a rule for how configs and flags may change: for example, only with two "
      "approvals, or only through a rollout.",
      "confman guard set payments/ '{\"approvals\": 2}'", "configs/reviews.md" },
    { "draft",
      "A draft is a proposed change, like a pull request. Others can review and approve it, and "
      "applications see nothing until it is published.",
      "confman config set timeout 60 --type number -e prod --draft", "configs/reviews.md" },
    { "rollout",
      "A rollout gives a change to running applications in waves, starting with a few hosts. It "
      "rolls the change back if they fail.",
      "confman config set timeout 60 -e dev --rollout", "configs/rollouts.md" },
    { "user",
      "A user is a person who logs in, with a password or through single sign-on. Roles decide "
      "what a user may do. Applications use service accounts instead.",
      "confman user add ann", "operate/login.md" },
    { "role",
      "A role is a named set of permissions that you give to users. Each project comes with roles "
      "such as developer and approver.",
      "confman project member add ann --as developer", "operate/login.md" },
    { 0 },
};

const struct cli_term *cli_find_term(const char *word)
{
    for (const struct cli_term *t = cli_terms; t->name; t++) {
        size_t n = strlen(t->name);
        if (strncmp(word, t->name, n) == 0 && (!word[n] || strcmp(word + n, "s") == 0))
            return t;
    }
    return NULL;
}
