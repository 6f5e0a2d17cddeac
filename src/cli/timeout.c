/* Finds the cause of a timeout by querying /health/ready. A server without a leader holds ordinary
 * requests while it waits for an election, so the client times out without learning why. But the
 * server answers /health/ready at once. */
#include <string.h>
#include <strings.h>
#include "cli/client.h"
#include "cli/dry_run.h"
#include "cli/leader.h"
#include "cli/message.h"

#define UNKNOWN_OUTCOME "the write may still take effect; check before you repeat it"

/* True if --consistency serializable would let the read succeed without a leader. Other reads, such
 * as those of secrets, always need a leader. */
static bool can_read_stale(const struct options *o)
{
    if (!o->verb || (o->consistency && strcasecmp(o->consistency, "serializable") == 0))
        return false;
    if (strcmp(o->of->name, "auth") == 0)
        return strcmp(o->args[0], "status") == 0;
    return space_separated_list_contains("get config flag user role lease alarm", o->of->name);
}

int cli_report_timeout(const struct options *o, const char *endpoint, bool logging_in)
{
    char page[READINESS_BYTES_MAX] = "";
    bool writes = o->verb && o->verb->effect != VERB_READS;
    if (!o->quiet && strcmp(endpoint, CLIENT_PARENT) != 0)
        endpoint_fetch_readiness_page(o, endpoint, page);
    if (!readiness_page_reports_no_leader(page)) {
        bool unready = strncmp(page, "not ready: ", 11) == 0;
        cli_error(EXIT_UNREACHABLE, "%s: no answer in time%s%.*s; see --timeout", endpoint,
                  unready ? ": the server is " : "", unready ? (int)strcspn(page, "\n") : 0, page);
        if (logging_in && strstr(page, "\nleader: "))
            cli_error(EXIT_UNREACHABLE,
                      "a login needs a quorum. To find the cause, run: confman doctor --user NAME");
        if (!logging_in && !o->quiet && !dry_run_is_active() && writes)
            cli_error(EXIT_UNREACHABLE, UNKNOWN_OUTCOME);
        return EXIT_UNREACHABLE;
    }
    cli_error(EXIT_UNREACHABLE,
              "%s: the cluster has no leader: a majority of its members must be up and reach "
              "each other. `confman status` shows which are down",
              endpoint);
    if (logging_in)
        return cli_error(EXIT_UNREACHABLE,
                         "logging in with a password needs a leader, so the request was not "
                         "sent. Stale reads still work with an earlier login or --token. The steps "
                         "in docs/runbooks/lost-quorum.md need no login");
    if (dry_run_is_active())
        return cli_error(EXIT_UNREACHABLE, "nothing was changed");
    if (writes)
        return cli_error(EXIT_UNREACHABLE, UNKNOWN_OUTCOME);
    if (!can_read_stale(o))
        return EXIT_UNREACHABLE;
    return cli_error(EXIT_UNREACHABLE,
                     "--consistency serializable reads this member's copy, which may be stale");
}
