/* Translates etcd's flags into confman's parameters, with etcd's defaults and checks.
 *
 * For scripts that start etcd, the exit status is 0 after a normal stop, 1 if the server could not
 * start, and 2 for an unknown flag or an invalid value. A duration is refused as the retention of
 * the compaction mode "revision", where etcd would take its nanoseconds as revisions. */
#include "node/offline/etcdstart.h"
#include <ctype.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "base/check.h"
#include "base/quantity.h"
#include "base/time.h"
#include "core/kv/kv.h"
#include "io/file/file.h"
#include "io/tcp/tcp.h"
#include "node/params/slog.h"
#include "node/disk/disk.h"

enum { STREAMS_MAX = 1000000 };

static const char CLIENT_URL[] = "http://localhost:2379", PEER_URL[] = "http://localhost:2380";

__attribute__((format(printf, 2, 3))) static enum err flag_error(char *why, const char *format, ...)
{
    va_list args;
    va_start(args, format);
    vsnprintf(why, PARAM_WHY_MAX, format, args);
    va_end(args);
    return ERR_BAD_REQUEST;
}

static enum err set_param(struct params *p, enum etcd_flag f, const char *name, const char *value,
                          char *why)
{
    char where[128];
    snprintf(where, sizeof(where), "--%s", etcd_rows[f].name);
    return param_set(p, name, value, where, why);
}

/* ---- flags that map to parameters ---- */

/* Values that etcd accepts and replaces: those up to default_max or above `max` by its default, and
 * others below `min` by that. Times are in the unit of the parameter. */
static const struct adjustment {
    enum etcd_flag flag;
    int64_t default_max, min, max;
} adjustments[] = {
    { ETCD_FLAG_watch_progress_notify_interval, 0, 100, INT64_MAX },
    { ETCD_FLAG_warning_unary_request_duration, 0, 1, INT64_MAX },
    { ETCD_FLAG_warning_apply_duration, 0, 1, INT64_MAX },
    { ETCD_FLAG_grpc_keepalive_timeout, 0, 1, INT64_MAX },
    { ETCD_FLAG_auth_token_ttl, 0, 1, INT64_MAX },
    { ETCD_FLAG_bcrypt_cost, 3, 4, 31 },
    { ETCD_FLAG_self_signed_cert_validity, 0, 1, INT64_MAX },
};

/* True if a huge value of the flag stands for "never", so that the parameter's maximum does too. */
static bool may_be_capped(enum etcd_flag f)
{
    return etcd_rows[f].type == ETCD_TIME || f == ETCD_FLAG_auth_token_ttl ||
           f == ETCD_FLAG_self_signed_cert_validity || f == ETCD_FLAG_quota_backend_bytes;
}

static enum err apply_number(const struct etcd_given *g, enum etcd_flag f, struct params *p,
                             char *why)
{
    const struct etcd_row *row = &etcd_rows[f];
    char text[32];
    int64_t number = strtoll(g->value[f], NULL, 10), ns;
    if (row->type == ETCD_TIME) {
        int64_t unit = strcmp(strrchr(row->to, '-'), "-us") == 0 ? QUANTITY_US : QUANTITY_MS;
        if (duration_parse_ns(span_text(g->value[f]), DURATION_GO, &ns))
            number = ns / unit + (ns % unit != 0); /* A short time must not become 0. */
        else
            number = INT64_MAX; /* The text was validated, so it is too long for nanoseconds. */
    }
    for (size_t i = 0; i < sizeof(adjustments) / sizeof(adjustments[0]); i++) {
        const struct adjustment *a = &adjustments[i];
        if (a->flag == f && (number <= a->default_max || number > a->max))
            return ERR_OK;
        if (a->flag == f && number < a->min)
            number = a->min;
    }
    snprintf(text, sizeof(text), "%lld",
             (long long)(may_be_capped(f) ? param_cap(p, row->to, number) : number));
    return set_param(p, f, row->to, text, why);
}

static enum err apply_param(const struct etcd_given *g, enum etcd_flag f, struct params *p,
                            char *why)
{
    const struct etcd_row *row = &etcd_rows[f];
    const char *value = g->value[f];
    bool yes = false;
    if (row->type == ETCD_TIME || row->type == ETCD_NUMBER)
        return apply_number(g, f, p, why);
    if (row->type == ETCD_BOOL) {
        CHECK(etcdflag_parse_bool(value, &yes));
        value = yes ? "true" : "false";
    }
    return set_param(p, f, row->to, value, why);
}

static enum err apply_flag(const struct etcd_given *g, enum etcd_flag f, struct params *p,
                           char *why)
{
    const struct etcd_row *row = &etcd_rows[f];
    bool yes = true;
    if (!g->value[f])
        return ERR_OK;
    if (row->use == ETCD_PARAM)
        return apply_param(g, f, p, why);
    bool harmless = strcmp(g->value[f], row->to) == 0 ||
                    (row->type == ETCD_BOOL && etcdflag_parse_bool(g->value[f], &yes) && !yes);
    if (row->use == ETCD_REFUSED && !harmless)
        return flag_error(why, "--%s is refused: %s", row->name, row->text);
    return ERR_OK;
}

/* ---- addresses ---- */

/* "localhost" and "127.0.0.1" are equal, as they are for etcd, which resolves them. */
static bool same_url(const char *a, size_t a_len, const char *b, size_t b_len)
{
    char texts[2][PARAM_TEXT_MAX];
    struct tcp_address at[2];
    bool tls[2];
    snprintf(texts[0], sizeof(texts[0]), "%.*s", (int)a_len, a);
    snprintf(texts[1], sizeof(texts[1]), "%.*s", (int)b_len, b);
    for (int i = 0; i < 2; i++) {
        if (tcp_parse(texts[i], &at[i], &tls[i]) != ERR_OK)
            return false;
        if (strcmp(at[i].host, "localhost") == 0)
            strcpy(at[i].host, "127.0.0.1");
    }
    return tls[0] == tls[1] && strcmp(at[0].host, at[1].host) == 0 &&
           strcmp(at[0].port, at[1].port) == 0;
}

static bool is_url(const char *text)
{
    struct tcp_address a;
    const char *slashes = strstr(text, "://");
    bool local = strncmp(text, "unix:", 5) == 0 || strncmp(text, "unixs:", 6) == 0;
    bool net = strncmp(text, "http://", 7) == 0 || strncmp(text, "https://", 8) == 0;
    return (local || (net && !strchr(slashes + 3, '/'))) && tcp_parse(text, &a, NULL) == ERR_OK;
}

/* Validates a flag's list of URLs and copies it to out without spaces. */
static enum err parse_urls(const struct etcd_given *g, enum etcd_flag f, const char *otherwise,
                           char out[PARAM_TEXT_MAX], char *why)
{
    const char *given = g->value[f] ? g->value[f] : otherwise;
    size_t n = 0;
    for (const char *at = given; *at;) {
        char url[PARAM_TEXT_MAX];
        at += strspn(at, " ,");
        size_t len = strcspn(at, " ,");
        snprintf(url, sizeof(url), "%.*s", (int)len, at);
        at += len;
        if (!len)
            continue;
        if (!is_url(url))
            return flag_error(why,
                              "--%s: \"%.300s\" is not http://host:port, https://host:port, "
                              "unix://path or unixs://path",
                              etcd_rows[f].name, url);
        n += (size_t)snprintf(out + n, PARAM_TEXT_MAX - n, "%s%s", n ? "," : "", url);
    }
    param_remove_repeated_items(out);
    return ERR_OK;
}

/* ---- the cluster ---- */

/* The parsed initial-cluster flag: all members with their first URL, our own URLs, and the other
 * members' URLs. */
struct initial_cluster {
    char all[PARAM_TEXT_MAX], own[PARAM_TEXT_MAX], others[PARAM_TEXT_MAX];
};

static void append(char *list, const char *text, size_t len)
{
    size_t n = strlen(list);
    snprintf(list + n, PARAM_TEXT_MAX - n, "%s%.*s", n ? "," : "", (int)len, text);
}

static bool has_member_name(const char *all, const char *entry, size_t name_len)
{
    for (const char *at = all; *at; at += strcspn(at, ","), at += *at == ',')
        if (strncmp(at, entry, name_len + 1) == 0) /* includes the "=" */
            return true;
    return false;
}

static enum err parse_initial_cluster(const char *text, const char *name, struct initial_cluster *b,
                                      char *why)
{
    *b = (struct initial_cluster){ .all = "" };
    for (const char *at = text; *at;) {
        at += strspn(at, " ,");
        size_t len = strcspn(at, " ,"), name_len = strcspn(at, "=");
        if (!len)
            break;
        if (name_len == 0 || name_len >= len)
            return flag_error(why, "--initial-cluster: \"%.*s\" is not name=url", (int)len, at);
        bool ours = strlen(name) == name_len && strncmp(at, name, name_len) == 0;
        append(ours ? b->own : b->others, at + name_len + 1, len - name_len - 1);
        if (has_member_name(b->all, at, name_len))
            slog(SLOG_WARN, "a member has several peer URLs: its first one is used", "url=%s",
                 slog_quote(at));
        else
            append(b->all, at, len);
        at += len;
    }
    return ERR_OK;
}

static bool has_url(const char *list, const char *url, size_t len)
{
    for (const char *at = list; *at; at += *at == ',') {
        size_t n = strcspn(at, ",");
        if (same_url(at, n, url, len))
            return true;
        at += n;
    }
    return false;
}

static bool has_all(const char *list, const char *urls)
{
    for (const char *at = urls; *at; at += *at == ',') {
        size_t n = strcspn(at, ",");
        if (!has_url(list, at, n))
            return false;
        at += n;
    }
    return true;
}

/* The checks that etcd makes before it creates or joins a cluster. They do not apply to an existing
 * data directory. */
static enum err check_initial_cluster(const struct etcd_given *g, const struct params *p,
                                      const struct initial_cluster *b, const char *advertised,
                                      bool join, char *why)
{
    if (!b->own[0])
        return flag_error(
            why, "couldn't find local name \"%.200s\" in the initial cluster configuration",
            p->name);
    bool same = has_all(b->own, advertised) && has_all(advertised, b->own);
    if (g->value[ETCD_FLAG_initial_advertise_peer_urls] && !same)
        return flag_error(
            why,
            "--initial-cluster has %.200s=%.300s but --initial-advertise-peer-urls is "
            "%.300s: they must be the same",
            p->name, b->own, advertised);
    if (join && !b->others[0])
        return flag_error(why, "--initial-cluster-state existing: --initial-cluster names no other "
                               "member to ask");
    return ERR_OK;
}

static enum err apply_cluster_flags(const struct etcd_given *g, struct params *p, bool exists,
                                    char *why)
{
    static struct initial_cluster b;
    char advertised[PARAM_TEXT_MAX] = "", whole[PARAM_TEXT_MAX] = "";
    const char *state = g->value[ETCD_FLAG_initial_cluster_state];
    const char *cluster = g->value[ETCD_FLAG_initial_cluster];
    enum etcd_flag f = ETCD_FLAG_initial_advertise_peer_urls;
    bool join = state && strcmp(state, "existing") == 0;
    if (state && !join && strcmp(state, "new") != 0)
        return flag_error(why, "--initial-cluster-state must be new or existing, not \"%.100s\"",
                          state);
    enum err e = parse_urls(g, f, PEER_URL, advertised, why);
    if (e != ERR_OK)
        return e;
    for (const char *at = advertised; !cluster && *at; at += *at == ',') {
        char one[PARAM_TEXT_MAX];
        size_t n = strcspn(at, ",");
        snprintf(one, sizeof(one), "%.200s=%.*s", p->name, (int)(n < 3000 ? n : 3000), at);
        append(whole, one, strlen(one));
        at += n;
    }
    e = parse_initial_cluster(cluster ? cluster : whole, p->name, &b, why);
    if (e == ERR_OK)
        e = check_initial_cluster(g, p, &b, advertised, join, why);
    if (e != ERR_OK && exists) /* the membership is on disk, but our address may have changed */
        return g->value[f] ? set_param(p, f, "advertise-peer", advertised, why) : ERR_OK;
    if (e != ERR_OK)
        return e;
    const char *own = g->value[f] ? advertised : b.own;
    if (g->value[f] || cluster) /* uses the first URL */
        snprintf(p->advertise_peer, sizeof(p->advertise_peer), "%.*s", (int)strcspn(own, ","), own);
    return join ? set_param(p, ETCD_FLAG_initial_cluster_state, "join", b.others, why)
                : set_param(p, ETCD_FLAG_initial_cluster, "initial-cluster", b.all, why);
}

/* ---- the data directory ---- */

static void detect_data(void *context, const char *name)
{
    bool *found = context;
    *found = *found || strcmp(name, "member") == 0 ||
             strncmp(name, RESTORE_REPLACEMENT, strlen(RESTORE_REPLACEMENT)) == 0;
}

/* A directory of etcd's also counts as existing; takeover.c converts or refuses it. */
static enum err check_data_dir(const struct params *p, bool *exists, char *why)
{
    if (storage_check_dir_initialized(p->data_dir, exists) != ERR_OK)
        return flag_error(why, "the data directory cannot be opened: %.500s", file_why());
    (void)!file_list(p->data_dir, detect_data, exists); /* a new directory does not exist yet */
    return ERR_OK;
}

/* ---- other flags ---- */

static const char *translate_log_word(const char *word)
{
    static const struct {
        const char *etcd, *here;
    } words[] = { { "default", "stderr" }, { "systemd/journal", "stderr" },
                  { "console", "text" },   { "dpanic", "error" },
                  { "panic", "error" },    { "fatal", "error" },
                  { "warning", "warn" } };
    for (size_t i = 0; i < sizeof(words) / sizeof(words[0]); i++)
        if (strcmp(word, words[i].etcd) == 0)
            return words[i].here;
    return word;
}

static const char *value_or(const struct etcd_given *g, enum etcd_flag f, const char *otherwise)
{
    return g->value[f] ? g->value[f] : otherwise;
}

static enum err apply_log_flags(const struct etcd_given *g, struct params *p, char *why)
{
    char level[32], given[PARAM_TEXT_MAX], outputs[PARAM_TEXT_MAX] = "", *rest = given;
    bool debug = false;
    CHECK(etcdflag_parse_bool(value_or(g, ETCD_FLAG_debug, "false"), &debug));
    snprintf(level, sizeof(level), "%s",
             debug ? "debug" : value_or(g, ETCD_FLAG_log_level, "info"));
    for (char *c = level; *c; c++)
        *c = (char)tolower((unsigned char)*c);
    snprintf(given, sizeof(given), "%s",
             value_or(g, ETCD_FLAG_log_outputs, value_or(g, ETCD_FLAG_log_output, "stderr")));
    for (const char *one; (one = strsep(&rest, ",")) != NULL;)
        append(outputs, translate_log_word(one), strlen(translate_log_word(one)));
    const char *format = translate_log_word(value_or(g, ETCD_FLAG_log_format, "json"));
    enum err e = set_param(p, ETCD_FLAG_log_level, "log-level", translate_log_word(level), why);
    if (e == ERR_OK)
        e = set_param(p, ETCD_FLAG_log_format, "log-format", format, why);
    if (e == ERR_OK)
        e = set_param(p, ETCD_FLAG_log_outputs, "log-outputs", outputs, why);
    if (e != ERR_OK || !g->value[ETCD_FLAG_metrics])
        return e;
    bool extensive = strcmp(g->value[ETCD_FLAG_metrics], "extensive") == 0; /* as etcd reads it */
    return set_param(p, ETCD_FLAG_metrics, "metrics", extensive ? "extensive" : "basic", why);
}

static enum err apply_limit_flags(const struct etcd_given *g, struct params *p, char *why)
{
    const char *ops = g->value[ETCD_FLAG_max_txn_ops];
    const char *streams = g->value[ETCD_FLAG_max_concurrent_streams];
    const char *quota = g->value[ETCD_FLAG_quota_backend_bytes];
    if (ops && strtoll(ops, NULL, 10) > KV_OPS_MAX)
        return flag_error(why, "--max-txn-ops is refused: a transaction has at most %d operations",
                          KV_OPS_MAX);
    int64_t n = quota ? strtoll(quota, NULL, 10) : 0;
    if (n > 0) {
        enum err e = apply_number(g, ETCD_FLAG_quota_backend_bytes, p, why);
        if (e != ERR_OK)
            return e;
    }
    if (!streams)
        return ERR_OK;
    n = strtoll(streams, NULL, 10);
    p->streams_max = n > STREAMS_MAX || n <= 0 ? STREAMS_MAX : n; /* in etcd, 0 means no limit */
    return ERR_OK;
}

static enum err apply_special_flags(const struct etcd_given *g, struct params *p, char *why)
{
    const char *name = g->value[ETCD_FLAG_name], *dir = g->value[ETCD_FLAG_data_dir];
    bool exists = false;
    /* An http:// URL is taken as deliberate. Like etcd, we only warn about it. */
    p->allow_insecure_listen = true;
    enum err e = set_param(p, ETCD_FLAG_name, "name", name ? name : "default", why);
    if (e == ERR_OK && dir)
        e = set_param(p, ETCD_FLAG_data_dir, "data-dir", dir, why);
    else if (e == ERR_OK)
        snprintf(p->data_dir, sizeof(p->data_dir), "%.4000s.etcd", p->name);
    if (e == ERR_OK && g->value[ETCD_FLAG_listen_client_urls] &&
        !g->value[ETCD_FLAG_advertise_client_urls] && !g->file)
        return flag_error(why,
                          "--advertise-client-urls is required when --listen-client-urls is set "
                          "explicitly");
    if (e == ERR_OK)
        e = parse_urls(g, ETCD_FLAG_listen_client_urls, CLIENT_URL, p->listen, why);
    if (e == ERR_OK)
        e = parse_urls(g, ETCD_FLAG_listen_peer_urls, PEER_URL, p->listen_peers, why);
    if (e == ERR_OK)
        e = parse_urls(g, ETCD_FLAG_advertise_client_urls, CLIENT_URL, p->advertise_client, why);
    if (e == ERR_OK)
        e = check_data_dir(p, &exists, why);
    if (e == ERR_OK)
        e = apply_cluster_flags(g, p, exists, why);
    if (e == ERR_OK)
        e = apply_log_flags(g, p, why);
    return e == ERR_OK ? apply_limit_flags(g, p, why) : e;
}

enum err etcdstart_convert_to_params(const struct etcd_given *g, struct params *p, char *why)
{
    enum err e = param_init(p, why);
    snprintf(p->initial_cluster_token, sizeof(p->initial_cluster_token), "etcd-cluster");
    if (!p->auth_token_ttl_s) /* etcd's idle time, for people too */
        p->auth_token_ttl_s = 300;
    for (size_t i = 0; i < 2; i++) { /* etcd allows every origin and host name by default */
        char *list = i ? p->cors : p->host_whitelist;
        if (!list[0])
            snprintf(list, PARAM_TEXT_MAX, "*");
    }
    for (int i = 0; i < ETCD_FLAGS && e == ERR_OK; i++)
        e = apply_flag(g, (enum etcd_flag)i, p, why);
    if (e == ERR_OK)
        e = apply_special_flags(g, p, why);
    if (!p->auto_compaction_retention[0]) /* etcd compacts only on request */
        snprintf(p->auto_compaction_retention, PARAM_TEXT_MAX, "0");
    return e == ERR_OK ? param_check(p, why) : e;
}

void etcdstart_log_ignored_options(const struct etcd_given *g)
{
    for (int i = 0; i < ETCD_FLAGS; i++)
        if (g->value[i] && etcd_rows[i].use == ETCD_IGNORED)
            slog(SLOG_INFO, "a flag of etcd's without meaning here: ignored", "flag=%s why=%s",
                 etcd_rows[i].name, slog_quote(etcd_rows[i].text));
    const char *ops = g->value[ETCD_FLAG_max_txn_ops];
    if (ops && strtoll(ops, NULL, 10) < KV_OPS_MAX)
        slog(SLOG_WARN, "a lower max-txn-ops is ignored", "given=%s limit=%d", ops, KV_OPS_MAX);
}
