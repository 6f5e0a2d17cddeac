/* Tests the parsing of etcd's flags and configuration file, and their translation to parameters. */
#include "node/offline/etcdflag.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "base/check.h"
#include "base/test.h"
#include "node/offline/etcdstart.h"
#include "node/params/slog.h"

static struct etcd_given g;
static char why[ETCD_WHY_MAX];

/* Parses a space-separated command line. */
static enum err parse_args(const char *line)
{
    static char text[1024];
    char *argv[32], *rest = text;
    int n = 0;
    snprintf(text, sizeof(text), "%s", line);
    for (char *word; (word = strsep(&rest, " ")) != NULL;)
        argv[n++] = word;
    etcdflag_close(&g);
    return etcdflag_read(&g, n, argv, why);
}

static const char *value_of(enum etcd_flag f)
{
    return g.value[f] ? g.value[f] : "none";
}

TEST(etcdflag_every_row_is_sound)
{
    for (int i = 0; i < ETCD_FLAGS; i++) {
        const struct etcd_row *row = &etcd_rows[i];
        bool known = row->to[0] && param_exists(row->to);
        EXPECT(row->text[0] && (row->use != ETCD_PARAM || known));
        EXPECT(row->use != ETCD_OWN || known || !row->to[0]);
        for (int k = 0; k < i; k++)
            EXPECT(strcmp(etcd_rows[k].name, row->name) != 0);
    }
}

/* Every flag that the sources of etcd 3.4.0 to 3.7.1 define (etcdmain/config.go,
 * embed/config.go). */
static const char all_etcd_flags[] =
    "auth-token auth-token-ttl auto-compaction-mode auto-compaction-retention auto-tls "
    "backend-batch-interval backend-batch-limit backend-bbolt-freelist-type bcrypt-cost "
    "bootstrap-defrag-threshold-megabytes cert-file client-cert-allowed-hostname "
    "client-cert-auth client-cert-file client-crl-file client-key-file "
    "compact-hash-check-time compaction-batch-limit compaction-sleep-interval "
    "corrupt-check-time data-dir debug discovery discovery-cacert discovery-cert "
    "discovery-dial-timeout discovery-fallback discovery-insecure-skip-tls-verify "
    "discovery-insecure-transport discovery-keepalive-time discovery-keepalive-timeout "
    "discovery-key discovery-password discovery-proxy discovery-request-timeout discovery-srv "
    "discovery-srv-name discovery-token discovery-user distributed-tracing-address "
    "distributed-tracing-instance-id distributed-tracing-sampling-rate "
    "distributed-tracing-service-name downgrade-check-time election-timeout "
    "enable-distributed-tracing enable-grpc-gateway enable-log-rotation enable-pprof "
    "enable-v2 experimental-backend-bbolt-freelist-type "
    "experimental-bootstrap-defrag-threshold-megabytes "
    "experimental-compact-hash-check-enabled experimental-compact-hash-check-time "
    "experimental-compaction-batch-limit experimental-compaction-sleep-interval "
    "experimental-corrupt-check-time experimental-distributed-tracing-address "
    "experimental-distributed-tracing-instance-id "
    "experimental-distributed-tracing-sampling-rate "
    "experimental-distributed-tracing-service-name experimental-downgrade-check-time "
    "experimental-enable-distributed-tracing experimental-enable-lease-checkpoint "
    "experimental-enable-lease-checkpoint-persist experimental-enable-v2v3 "
    "experimental-initial-corrupt-check experimental-memory-mlock "
    "experimental-peer-skip-client-san-verification experimental-snapshot-catchup-entries "
    "experimental-stop-grpc-service-on-defrag experimental-txn-mode-write-with-shared-buffer "
    "experimental-warning-apply-duration experimental-warning-unary-request-duration "
    "experimental-watch-progress-notify-interval force-new-cluster grpc-keepalive-interval "
    "grpc-keepalive-min-time grpc-keepalive-timeout heartbeat-interval initial-cluster "
    "initial-cluster-state initial-cluster-token initial-election-tick-advance key-file "
    "log-format log-level log-output log-outputs log-package-levels log-rotation-config-json "
    "logger max-concurrent-streams max-learners max-request-bytes max-snapshots max-txn-ops "
    "max-wals memory-mlock metrics name next-cluster-version-compatible peer-auto-tls "
    "peer-cert-allowed-cn peer-cert-allowed-hostname peer-cert-file peer-client-cert-auth "
    "peer-client-cert-file peer-client-key-file peer-crl-file peer-key-file "
    "peer-skip-client-san-verification peer-trusted-ca-file pre-vote proxy proxy-dial-timeout "
    "proxy-failure-wait proxy-read-timeout proxy-refresh-interval proxy-write-timeout "
    "quota-backend-bytes raft-read-timeout raft-write-timeout self-signed-cert-validity "
    "snapshot-catchup-entries snapshot-count socket-reuse-address socket-reuse-port "
    "strict-reconfig-check tls-max-version tls-min-version trusted-ca-file unsafe-no-fsync "
    "v2-deprecation wal-dir warning-apply-duration warning-unary-request-duration "
    "watch-progress-notify-interval ";

TEST(etcdflag_knows_all_of_etcds)
{
    static const char *const values[] = { "1", "1s", "false" };
    static char text[sizeof(all_etcd_flags)];
    char *rest = text, line[200];
    int known = 0;
    memcpy(text, all_etcd_flags, sizeof(text));
    for (char *name; (name = strsep(&rest, " ")) != NULL && name[0]; known++) {
        bool taken = false;
        for (int k = 0; k < 3 && !taken; k++) {
            snprintf(line, sizeof(line), "--%s=%s", name, values[k]);
            taken = parse_args(line) == ERR_OK;
        }
        EXPECT(taken);
    }
    EXPECT(known == 138);
}

TEST(etcdflag_durations)
{
    static const struct {
        const char *text;
        int64_t ms; /* -1 if the text is invalid */
    } some[] = {
        { "0", 0 },       { "10m", 600000 }, { "1h30m", 5400000 }, { "1.5s", 1500 },
        { "100ms", 100 }, { "999us", 0 },    { "5000000ns", 5 },   { "", -1 },
        { "5", -1 },      { "m", -1 },       { "5x", -1 },         { "-5s", -1 },
        { "1h 2m", -1 },  { "1..5s", -1 },   { "inf", -1 },        { "9999999999999h", -1 }
    };
    for (size_t i = 0; i < sizeof(some) / sizeof(*some); i++) {
        int64_t ms;
        bool good = etcdflag_parse_duration(some[i].text, &ms);
        EXPECT(good == (some[i].ms >= 0) && (!good || ms == some[i].ms));
    }
}

TEST(etcdflag_words)
{
    EXPECT(parse_args("-name a --data-dir=b --client-cert-auth --auto-tls=F -snapshot-count 5") ==
           ERR_OK);
    EXPECT(strcmp(value_of(ETCD_FLAG_name), "a") == 0);
    EXPECT(strcmp(value_of(ETCD_FLAG_data_dir), "b") == 0);
    EXPECT(strcmp(value_of(ETCD_FLAG_client_cert_auth), "true") == 0);
    EXPECT(strcmp(value_of(ETCD_FLAG_auto_tls), "F") == 0);
    EXPECT(parse_args("--experimental-watch-progress-notify-interval 5s") == ERR_OK);
    EXPECT(strcmp(value_of(ETCD_FLAG_watch_progress_notify_interval), "5s") == 0);
    EXPECT(parse_args("--name=") == ERR_OK && !g.value[ETCD_FLAG_name]);
    static const struct {
        const char *line, *because;
    } bad[] = { { "word", "not a valid flag" },
                { "--auto-tls true", "not a valid flag" }, /* as in Go */
                { "--nam x", "did you mean --name?" },
                { "--name", "needs an argument" },
                { "--snapshot-count=1k", "a number" },
                { "--auto-tls=yes", "true or false" },
                { "--corrupt-check-time=5", "a time" },
                { "-", "not a valid flag" } };
    for (size_t i = 0; i < sizeof(bad) / sizeof(*bad); i++)
        EXPECT(parse_args(bad[i].line) == ERR_BAD_REQUEST && strstr(why, bad[i].because));
    EXPECT(parse_args("--help --nonsense") == ERR_OK && g.help);
    EXPECT(parse_args("-version") == ERR_OK && g.version);
    etcdflag_close(&g);
}

static enum err read_text(const char *text)
{
    char path[] = "/tmp/confman-etcd-XXXXXX", word[64];
    int fd = mkstemp(path);
    CHECK(fd >= 0 && write(fd, text, strlen(text)) == (ssize_t)strlen(text) && close(fd) == 0);
    snprintf(word, sizeof(word), "--config-file=%s", path);
    slog_set_level(SLOG_ERROR);
    enum err e = parse_args(word);
    slog_set_level(SLOG_INFO);
    unlink(path);
    return e;
}

TEST(etcdflag_file)
{
    EXPECT(read_text("cors: [1, {a: b}]\n") == ERR_BAD_REQUEST && strstr(why, "cors must be"));
    EXPECT(
        read_text("name: a\ndata-dir: ~\nwal-dir:\nwatch-progress-notify-interval: 600000000000\n"
                  "cipher-suites: [X, 'Y']\nlog-outputs:\n- stderr\n- f\nwhat: [1, 2]\n"
                  "client-transport-security:\n  cert-file: c\n  allowed-cn: [p, q]\n"
                  "  allowed-hostname: h\npeer-transport-security:\n  cert-file: pc\n"
                  "  client-cert-file: pcc\n  client-cert-auth: true\n  allowed-cn: r\n"
                  "  skip-client-san-verification: true\n"
                  "other:\n  deep:\n    name: x\nauto-tls: true\n") == ERR_OK);
    static const struct {
        enum etcd_flag flag;
        const char *value;
    } want[] = { { ETCD_FLAG_name, "a" },
                 { ETCD_FLAG_data_dir, "none" },
                 { ETCD_FLAG_wal_dir, "none" },
                 { ETCD_FLAG_watch_progress_notify_interval, "600000000000ns" },
                 { ETCD_FLAG_cipher_suites, "X,Y" },
                 { ETCD_FLAG_log_outputs, "stderr,f" },
                 { ETCD_FLAG_cert_file, "c" },
                 { ETCD_FLAG_client_cert_allowed_cn, "p,q" },
                 { ETCD_FLAG_client_cert_allowed_hostname, "h" },
                 { ETCD_FLAG_peer_cert_file, "pc" },
                 { ETCD_FLAG_peer_client_cert_file, "pcc" },
                 { ETCD_FLAG_peer_client_cert_auth, "true" },
                 { ETCD_FLAG_peer_cert_allowed_cn, "r" },
                 { ETCD_FLAG_peer_skip_client_san_verification, "true" },
                 { ETCD_FLAG_auto_tls, "true" } };
    for (size_t i = 0; i < sizeof(want) / sizeof(*want); i++)
        EXPECT(strcmp(value_of(want[i].flag), want[i].value) == 0);
    EXPECT(read_text("auto-tls: perhaps\n") == ERR_BAD_REQUEST && strstr(why, ":1: invalid value"));
    EXPECT(read_text("- a\n") == ERR_BAD_REQUEST && read_text("b: *x\n") != ERR_OK);
    EXPECT(read_text("{\"name\": \"j\", \"auto-tls\": false}") == ERR_OK); /* JSON is YAML */
    EXPECT(read_text("a: [\n") == ERR_BAD_REQUEST && read_text("just text\n") != ERR_OK);
    EXPECT(parse_args("--config-file=/nowhere/x") == ERR_BAD_REQUEST && strstr(why, "No such"));
    etcdflag_close(&g);
}

TEST(etcdflag_file_is_yaml_1_1)
{
    static const struct {
        const char *text;
        enum etcd_flag flag;
        const char *value;
    } table[] = {
        { "auto-tls: yes", ETCD_FLAG_auto_tls, "true" },
        { "auto-tls: Off", ETCD_FLAG_auto_tls, "false" },
        { "name: no", ETCD_FLAG_name, "no" },
        { "Peer-Transport-Security: {Client-Cert-Auth: y}", ETCD_FLAG_peer_client_cert_auth,
          "true" },
        { "quota-backend-bytes: 8.589934592e+09", ETCD_FLAG_quota_backend_bytes, "8589934592" },
        { "snapshot-count: 10_000", ETCD_FLAG_snapshot_count, "10000" },
        { "max-request-bytes: 0x100000", ETCD_FLAG_max_request_bytes, "1048576" },
        { "warning-apply-duration: 1e+08", ETCD_FLAG_warning_apply_duration, "100000000ns" },
        { "name: &n a\ndata-dir: *n", ETCD_FLAG_data_dir, "a" },
        { "client-transport-security: &t {cert-file: c}\npeer-transport-security: *t",
          ETCD_FLAG_peer_cert_file, "c" },
        { "<<: [{name: a}, {name: b}]", ETCD_FLAG_name, "a" },
        { "<<: {name: a}\nname: b", ETCD_FLAG_name, "b" },
        { "discovery-config: {token: t}", ETCD_FLAG_discovery_token, "t" },
        { "discovery-config: {token: ''}", ETCD_FLAG_discovery_token, "none" },
    };
    static const char *const refused[] = { "auto-tls: 'yes'",
                                           "snapshot-count: 1.5",
                                           "snapshot-count: 1e30",
                                           "cert-file: {a: b}",
                                           "peer-transport-security: on",
                                           "&a {<<: *a}",
                                           "&a {<<: [*a, *a, *a, *a]}",
                                           "[a]: b" };
    for (size_t i = 0; i < sizeof(table) / sizeof(*table); i++)
        EXPECT(read_text(table[i].text) == ERR_OK &&
               strcmp(value_of(table[i].flag), table[i].value) == 0);
    for (size_t i = 0; i < sizeof(refused) / sizeof(*refused); i++)
        EXPECT(read_text(refused[i]) == ERR_BAD_REQUEST);
    etcdflag_close(&g);
}

TEST(etcdstart_accepts_the_values_that_etcd_adjusts)
{
    static struct params p;
    EXPECT(parse_args("--watch-progress-notify-interval=0 --bcrypt-cost=99 --auth-token-ttl=0 "
                      "--warning-apply-duration=0 --grpc-keepalive-timeout=0s") == ERR_OK);
    EXPECT(etcdstart_convert_to_params(&g, &p, why) == ERR_OK);
    EXPECT(p.watch_progress_interval_ms == 600000 && p.bcrypt_cost == 10);
    EXPECT(p.auth_token_ttl_s == 300 && p.slow_apply_us == 100000);
    EXPECT(parse_args("--watch-progress-notify-interval=1ms --log-level=WARN --metrics=extensive "
                      "--warning-unary-request-duration=1us --log-outputs=default,stderr,f") ==
           ERR_OK);
    EXPECT(etcdstart_convert_to_params(&g, &p, why) == ERR_OK);
    EXPECT(p.watch_progress_interval_ms == 100 && p.slow_request_us == 1);
    EXPECT(strcmp(p.log_level, "warn") == 0 && strcmp(p.log_outputs, "stderr,f") == 0);
    EXPECT(strcmp(p.metrics, "extensive") == 0);
    EXPECT(parse_args("--auth-token-ttl=315360000 --watch-progress-notify-interval=48h") == ERR_OK);
    EXPECT(etcdstart_convert_to_params(&g, &p, why) == ERR_OK);
    EXPECT(p.auth_token_ttl_s == 31536000 && p.watch_progress_interval_ms == 86400000);
    EXPECT(parse_args("--client-cert-auth=") == ERR_BAD_REQUEST);
    etcdflag_close(&g);
}

TEST(etcdstart_repeated_addresses_count_once)
{
    static struct params p;
    EXPECT(parse_args("--listen-peer-urls=http://a:1,http://a:10,http://a:1,http://a:1 "
                      "--listen-metrics-urls=http://a:2,http://a:2,http://a:0,http://a:0") ==
           ERR_OK);
    EXPECT(etcdstart_convert_to_params(&g, &p, why) == ERR_OK);
    EXPECT(strcmp(p.listen_peers, "http://a:1,http://a:10") == 0);
    EXPECT(strcmp(p.listen_metrics, "http://a:2,http://a:0,http://a:0") == 0);
    etcdflag_close(&g);
}

TEST(etcdstart_what_begins)
{
    static struct params p;
    static const struct {
        const char *line, *cluster, *join, *peer;
    } table[] = {
        { "--name=a", "a=http://localhost:2380", "", "" },
        { "--name=a --initial-advertise-peer-urls=http://h:1,http://h:2", "a=http://h:1", "",
          "http://h:1" },
        { "--name=a --initial-cluster=b=http://b:1,a=http://h:1,a=http://h:2",
          "b=http://b:1,a=http://h:1", "", "http://h:1" },
        { "--name=a --initial-cluster-state=existing --initial-cluster=a=http://h:1,b=http://b:1",
          "", "http://b:1", "http://h:1" },
    };
    slog_set_level(SLOG_ERROR);
    for (size_t i = 0; i < sizeof(table) / sizeof(*table); i++) {
        EXPECT(parse_args(table[i].line) == ERR_OK &&
               etcdstart_convert_to_params(&g, &p, why) == ERR_OK);
        EXPECT(strcmp(p.initial_cluster, table[i].cluster) == 0);
        EXPECT(strcmp(p.join, table[i].join) == 0 && strcmp(p.advertise_peer, table[i].peer) == 0);
        EXPECT(strcmp(p.listen, "http://localhost:2379") == 0 && strcmp(p.data_dir, "a.etcd") == 0);
    }
    slog_set_level(SLOG_INFO);
    EXPECT(parse_args("--max-concurrent-streams=4294967295 --quota-backend-bytes=0") == ERR_OK);
    EXPECT(etcdstart_convert_to_params(&g, &p, why) == ERR_OK && p.streams_max == 1000000);
    EXPECT(p.quota_backend_bytes == 0);
    EXPECT(strcmp(p.cors, "*") == 0 && strcmp(p.host_whitelist, "*") == 0);
    EXPECT(parse_args("--cors=http://a --host-whitelist=a.example") == ERR_OK);
    EXPECT(etcdstart_convert_to_params(&g, &p, why) == ERR_OK && strcmp(p.cors, "http://a") == 0);
    EXPECT(strcmp(p.host_whitelist, "a.example") == 0);
    etcdflag_close(&g);
}
