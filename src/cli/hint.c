/* Maps error messages from the server or the operating system to hints on what to do next. */
#include <string.h>
#include "base/err.h"
#include "cli/message.h"

static const struct {
    /* The hint applies if a message contains this error's text. If this is ERR_OK, the string in
     * `said` is looked for instead. */
    enum err err;
    const char *said, *hint;
} hints[] = {
    { ERR_OK, "Connection refused",
      "no server listens there: start one with `confman server`, or name another by --endpoint" },
    { ERR_OK, "timed out", "is the address right, and no firewall between? --endpoint names it" },
    { ERR_OK, "wrong version number", "the server speaks no TLS there: leave out --cacert" },
    { ERR_OK, "speaks TLS here", "give --cacert FILE, the authority of its certificate" },
    { ERR_OK, "or wants TLS",
      "if the server has a certificate, give --cacert FILE; else look at the port of --endpoint" },
    { ERR_OK, "certificate required", "the server asks for a certificate: give --cert and --key" },
    { ERR_OK, "certificate verify failed",
      "--cacert FILE must be the authority that signed the server's certificate" },
    { ERR_USER_EMPTY, NULL, "log in with `confman login`, or give --user" },
    { ERR_AUTH_TOKEN, NULL, "the session has ended: `confman login`" },
    { ERR_PERMISSION_DENIED, NULL,
      "`confman whoami` shows your roles; root grants more with `confman role grant`" },
    { ERR_NO_LEADER, NULL,
      "too few members are up, or they do not reach each other: `confman status` on each" },
    { ERR_UNHEALTHY, NULL, "members are down or still starting: `confman status` on each" },
    { ERR_TIMEOUT, NULL, "it may have been done: read before you repeat it" },
    { ERR_LEADER_FAILED, NULL, "it may have been done: read before you repeat it" },
    { ERR_NOSPACE, NULL,
      "the disk or the memory is full: `confman compact`, delete keys, or make room" },
    { ERR_SEALED, NULL,
      "`confman seal status` says what it waits for; a server takes its key by --seal-key-file" },
    { ERR_GUARD_APPROVALS, NULL, "`confman draft propose FILE`" },
    { ERR_OK, "confirm_deletions=", "add --confirm-deletions with that number if it is meant" },
    { ERR_ROLLOUT_UNDER_WAY, NULL, "--now writes it for everybody, and ends the rollout" },
    { ERR_GUARD_RAW, NULL, "`confman config set` and `confman flag set` apply the guard" },
    { ERR_GUARD_DELETES, NULL, "add --confirm if it is meant" },
    { ERR_CORRUPT_CLUSTER, NULL, "`confman alarm list` names the member to replace" },
};

void cli_hint(const char *said)
{
    for (size_t i = 0; i < sizeof(hints) / sizeof(hints[0]); i++) {
        const char *text = hints[i].said ? hints[i].said : err_text(hints[i].err);
        if (strstr(said, text)) {
            cli_complain(EXIT_DONE, "%s", hints[i].hint);
            return;
        }
    }
}
