/* Creates self-signed certificates and reloads changed certificate files. */
#include "node/host/certificate.h"
#include <stdio.h>
#include <string.h>
#include "io/file/file.h"
#include "io/tcp/tcp.h"
#include "io/tls/tls.h"
#include "node/host/host.h"
#include "node/params/slog.h"

enum { HOSTS_MAX = 32, DAYS_A_YEAR = 365 };

bool certificate_url_uses_tls(const char *url, bool otherwise)
{
    if (strncmp(url, "https://", 8) == 0 || strncmp(url, "unixs:", 6) == 0)
        return true;
    return strncmp(url, "http://", 7) != 0 && strncmp(url, "unix:", 5) != 0 && otherwise;
}

static bool make_folder(const struct params *p, const char *kind, char *path)
{
    const char *const below[] = { "", "/fixtures", "/fixtures/", kind };
    size_t len = (size_t)snprintf(path, PARAM_TEXT_MAX, "%.3000s", p->data_dir);
    for (int i = 0; i < 3; i++) {
        snprintf(path + len, PARAM_TEXT_MAX - len, "%s%s", below[i], i == 2 ? below[3] : "");
        if (file_make_dir(path) != ERR_OK)
            return slog_failure("cannot create the certificate directory", file_why());
    }
    return true;
}

bool certificate_ensure_self_signed(const struct params *p, const char *kind, const char *addresses,
                                    char *cert_file, char *key_file)
{
    char folder[PARAM_TEXT_MAX], list[PARAM_TEXT_MAX], *rest = list, why[TLS_WHY_MAX];
    struct tcp_address found[HOSTS_MAX];
    const char *hosts[HOSTS_MAX];
    size_t n = 0;
    if (!make_folder(p, kind, folder))
        return false;
    snprintf(list, sizeof(list), "%s", addresses);
    for (char *one; n < HOSTS_MAX && (one = strsep(&rest, ",")) != NULL;)
        if (tcp_parse(one, &found[n], NULL) == ERR_OK && found[n].port[0]) {
            hosts[n] = found[n].host;
            n++;
        }
    snprintf(cert_file, PARAM_TEXT_MAX, "%.4000s/cert.pem", folder);
    snprintf(key_file, PARAM_TEXT_MAX, "%.4000s/key.pem", folder);
    if (tls_self_signed(cert_file, key_file, hosts, n, p->self_signed_cert_validity * DAYS_A_YEAR,
                        why) != ERR_OK)
        return slog_failure("cannot create a certificate", why);
    return true;
}

void certificate_reload_if_changed(struct node *n, struct tls_context *c, const char *which)
{
    char why[TLS_WHY_MAX];
    bool again;
    enum err e = c ? tls_context_refresh(c, &again, why) : ERR_OK;
    if (e != ERR_OK) {
        n->metrics.tls_reload_errors++;
        slog(SLOG_WARN, "changed certificates cannot be used; keeping the previous ones",
             "of=%s error=%s", which, slog_quote(why));
    } else if (c && again) {
        n->metrics.tls_reloads++;
        slog(SLOG_INFO, "read changed certificates", "of=%s", which);
    }
}
