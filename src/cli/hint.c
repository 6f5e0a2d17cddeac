/* Maps error messages of a failed connection to hints on what to do next. */
#include <string.h>
#include "cli/message.h"

static const struct {
    const char *error_text, *hint;
} hints[] = {
    { "Connection refused",
      "no server listens there: start one with `confman server`, or name another by --endpoint" },
    { "timed out", "check the address in --endpoint, and any firewall in between" },
    { "wrong version number", "the server speaks no TLS there: leave out --cacert" },
    { "speaks TLS here", "give --cacert FILE with the CA that signed its certificate" },
    { "or wants TLS",
      "if the server uses TLS, give --cacert FILE; otherwise check the port in --endpoint" },
    { "during the handshake", "if the server has no certificate, leave out --cacert and https://" },
    { "authorities ", "--cacert must name a PEM file with the CA's certificate" },
    { "certificate required", "the server asks for a certificate: give --cert and --key, or "
                              "check that the port is not its peer port" },
    { " mismatch", "the server's certificate is for another name or address; use one that it has" },
    { "certificate has expired",
      "the server's certificate or its CA has expired, or this machine's clock is wrong. See "
      "docs/runbooks/expired-ca.md, or docs/runbooks/sealed.md if the member is sealed" },
    { "certificate is not yet valid",
      "this machine's clock is behind, or the clock was ahead where the server's certificate or "
      "its CA was created; compare date with the certificate's start" },
    { "certificate verify failed",
      "--cacert FILE must be the authority that signed the server's certificate; a context's CA "
      "is used only for the endpoints that confman context list shows" },
};

void cli_print_error_hint(const char *message)
{
    for (size_t i = 0; i < sizeof(hints) / sizeof(hints[0]); i++) {
        if (strstr(message, hints[i].error_text)) {
            cli_error(EXIT_DONE, "%s", hints[i].hint);
            return;
        }
    }
}

/* Prints hints if the error message `message` suggests that `confman join` was given the wrong
 * port. A member's peer port requires a client certificate, and may reset the connection without a
 * message. A member's metrics port does not use TLS, so the handshake fails. */
void cli_print_join_error_hint(const char *message)
{
    if (!message[0] || strstr(message, "certificate required") ||
        strstr(message, "wrong version number") || strstr(message, "during the handshake"))
        cli_error(EXIT_DONE, "this may be a member's peer or metrics port; --server needs a "
                             "client address, by default with port 2379");
    if (!message[0] || strstr(message, "certificate required"))
        cli_error(EXIT_DONE, "if the members require client certificates, add --cert and --key");
}
