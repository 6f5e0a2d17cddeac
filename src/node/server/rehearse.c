/* Runs the server's startup validation for `confman init`, `join` and `settings check`, without
 * data or sockets. If standard input describes the cluster's seal, also checks that the settings
 * can unseal it. Problems are logged to standard output as JSON. */
#include <ftw.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "io/process/process.h"
#include "io/tls/tls.h"
#include "node/call/conn/listen.h"
#include "node/params/param_int.h"
#include "node/params/slog.h"
#include "node/secrets/check.h"
#include "node/server/server_int.h"
#include "wire/json/json.h"

/* True if the setting names a file that cannot be read yet, but should exist when the server
 * starts. That applies to files in the member's directory, and to credentials that systemd provides
 * only to the running service. */
static bool appears_later(const struct params *p, const char *value)
{
    const char *slash = strrchr(p->managed_tls_dir, '/');
    size_t dir_len = slash ? (size_t)(slash - p->managed_tls_dir) + 1 : 0;
    return access(value, R_OK) != 0 &&
           (strstr(value, "/run/credentials/") ||
            (dir_len && memmem(value, strlen(value), p->managed_tls_dir, dir_len)));
}

static void replace_if_later(const struct params *p, char *value, const char *substitute)
{
    if (appears_later(p, value))
        snprintf(value, PARAM_TEXT_MAX, "%s", substitute);
}

static void replace_later_files(struct params *p, const char *cert, const char *key)
{
    char *pairs[][2] = { { p->cert_file, p->key_file },
                         { p->peer_cert_file, p->peer_key_file },
                         { p->peer_client_cert_file, p->peer_client_key_file } };
    char *optional[] = { p->seal_key_file,
                         p->seal_key_file_previous,
                         p->client_crl_file,
                         p->peer_crl_file,
                         p->oidc_issuers_file,
                         p->oidc_client_secret_file,
                         p->oidc_ca_file,
                         p->sinks,
                         p->rollout_metrics_headers_file };
    for (size_t i = 0; i < sizeof(pairs) / sizeof(*pairs); i++) {
        /* Use the placeholders `cert` and `key` for TLS files that do not exist yet. A certificate
         * must match its key, so replace both even if only one is missing.
         *
         * The exception is a missing file in --managed-tls-dir. The server will generate that file,
         * so it cannot match an existing certificate or key. In that case, replace only the missing
         * file, so that validation reports the mismatch. */
        if (appears_later(p, pairs[i][1]) && !strstr(pairs[i][1], p->managed_tls_dir))
            snprintf(pairs[i][0], PARAM_TEXT_MAX, "%s", cert);
        if (appears_later(p, pairs[i][0]) && !strstr(pairs[i][0], p->managed_tls_dir))
            snprintf(pairs[i][1], PARAM_TEXT_MAX, "%s", key);
        replace_if_later(p, pairs[i][0], cert);
        replace_if_later(p, pairs[i][1], key);
    }
    for (size_t i = 0; i < sizeof(optional) / sizeof(*optional); i++)
        replace_if_later(p, optional[i], "");
    replace_if_later(p, p->trusted_ca_file, cert);
    replace_if_later(p, p->peer_trusted_ca_file, cert);
    replace_if_later(p, p->auth_token, "simple");
    if (appears_later(p, p->geo_map) || appears_later(p, p->geo_database))
        p->geo_map[0] = p->geo_database[0] = 0;
}

static bool has_seal_files(const struct params *p)
{
    const char *files[] = { p->seal_key_file, p->seal_key_file_previous, p->seal_command,
                            p->seal_pkcs11_pin_file, p->seal_transit_ca_file };
    const char *logins[] = { p->seal_transit_token_file, p->seal_transit_secret_id_file };
    for (size_t i = 0; i < sizeof(files) / sizeof(*files); i++)
        if (appears_later(p, files[i]))
            return false;
    for (size_t i = 0; i < sizeof(logins) / sizeof(*logins); i++)
        if (logins[i][0] && access(logins[i], R_OK) != 0)
            return false;
    return true;
}

static bool check_peers(struct node *n)
{
    static const struct peers_events no_events;
    struct peers_options o = { .peer_url = n->params.advertise_peer, .events = &no_events };
    char why[PEERS_WHY_MAX];
    return peers_open(n, &o, why) == ERR_OK || slog_failure("cannot listen for other members", why);
}

static bool check_seal(struct node *n)
{
    char text[PROCESS_INPUT_MAX];
    size_t len = fread(text, 1, sizeof(text), stdin);
    const char *why = len ? seal_test_unseal_before_joining_cluster(n, span_of(text, len)) : NULL;
    return !why || slog_failure("this member could not open the cluster's seal", why);
}

/* Checks that --peer-cert-allowed-cn accepts the common name of managed certificates. Otherwise the
 * member would start, but refuse all other members. */
static bool allows_managed_certificates(const struct params *p)
{
    char list[PARAM_TEXT_MAX + 2];
    snprintf(list, sizeof(list), ",%s,", p->peer_cert_allowed_cn);
    return !p->peer_cert_allowed_cn[0] || !strstr(p->peer_cert_file, p->managed_tls_dir) ||
           strstr(list, "," TLS_MEMBER_NAME ",") ||
           slog_failure("peer-cert-allowed-cn", "it must include " TLS_MEMBER_NAME);
}

bool server_dry_run_startup(struct params *p)
{
    char cert[PARAM_TEXT_MAX], key[PARAM_TEXT_MAX], why[TLS_WHY_MAX + SLOG_WHY_MAX];
    const char *host = "localhost";
    bool can_unseal = has_seal_files(p);
    slog_set_level(SLOG_ERROR);
    if (!slog_open("json", "stdout", why) || !p->managed_tls_dir[0] ||
        !allows_managed_certificates(p))
        return false;
    snprintf(cert, sizeof(cert), "%.4000s/check.pem", p->managed_tls_dir);
    snprintf(key, sizeof(key), "%.4000s/check.key", p->managed_tls_dir);
    if (tls_self_signed(cert, key, &host, 1, 1, why) != ERR_OK)
        return slog_failure("a temporary certificate cannot be written", why);
    replace_later_files(p, cert, key);
    struct node *n = server_open_subsystems(p);
    bool good = n && listen_check_settings(n) && check_peers(n) && (!can_unseal || check_seal(n));
    (void)unlink(cert);
    (void)unlink(key);
    return good;
}

/* ---- the file of a member that may be running ---- */

static void print_file(const struct params *p, struct arena *arena)
{
    char value[PARAM_TEXT_MAX];
    struct jsonw w;
    struct buf b;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_object(&w, "settings");
    for (const struct param *row = param_table; row < param_table + PARAM_COUNT; row++) {
        param_format_value(p, row, value);
        if (p->sources[row - param_table] == FROM_FILE)
            jsonw_put_string(&w, row->name, param_hide_credentials(row, value, arena));
    }
    jsonw_object_end(&w);
    jsonw_put_array(&w, "warnings");
    for (int i = 0; i < p->n_warnings; i++)
        jsonw_text(&w, span_text(p->warnings[i]));
    jsonw_array_end(&w);
    jsonw_object_end(&w);
    puts(arena_take_text(arena, &b));
}

static int remove_entry(const char *path, const struct stat *status, int type, struct FTW *where)
{
    (void)status, (void)type, (void)where;
    return remove(path);
}

bool server_check_file(struct params *p)
{
    static struct params trial;
    char why[PARAM_WHY_MAX];
    const char *temporary = getenv("TMPDIR");
    /* The self-signed certificates in a running member's data directory must stay as they are. */
    trial = *p;
    snprintf(trial.data_dir, PARAM_TEXT_MAX, "%.4000s/confman-check-XXXXXX",
             temporary && temporary[0] ? temporary : "/tmp");
    if (!mkdtemp(trial.data_dir))
        return slog_failure("a temporary directory cannot be created", trial.data_dir);
    struct node *n = server_open_subsystems(&trial);
    bool good = n && listen_check_settings(n) && check_peers(n) &&
                (subsystems_check_settings(n, &n->params, why) || slog_failure("settings", why));
    (void)nftw(trial.data_dir, remove_entry, 4, FTW_DEPTH | FTW_PHYS);
    if (good)
        print_file(p, &n->turn);
    return good;
}
