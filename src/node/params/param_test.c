/* Tests the parsing of parameters and the precedence of their sources. */
#include "node/params/param.h"
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>
#include "base/test.h"

enum { ARGS_MAX = 8 };

static struct params p;
static char why[PARAM_WHY_MAX];

/* Parses a space-separated command line. */
static enum err parse_args(const char *line)
{
    char copy[512], *words[ARGS_MAX], *rest = copy;
    int n = 0;
    snprintf(copy, sizeof(copy), "%s", line);
    for (char *word; (word = strsep(&rest, " ")) != NULL;)
        if (*word && n < ARGS_MAX)
            words[n++] = word;
    why[0] = 0;
    return param_read(&p, n, words, why);
}

/* Parses the line after a --config-file option whose file contains the text. */
static enum err read_with_file(const char *text, const char *line)
{
    char path[] = "/tmp/confman-param-XXXXXX", words[256];
    int fd = mkstemp(path);
    FILE *file = fd < 0 ? NULL : fdopen(fd, "wb");
    if (!file)
        return ERR_IO;
    fputs(text, file);
    fclose(file);
    snprintf(words, sizeof(words), "--config-file %s %s", path, line);
    enum err e = parse_args(words);
    unlink(path);
    return e;
}

static bool refused(enum err e, const char *text)
{
    return e == ERR_BAD_REQUEST && strstr(why, text) != NULL && !strchr(why, '\n');
}

TEST(param_defaults_and_flags)
{
    EXPECT(parse_args("") == ERR_OK);
    EXPECT(strcmp(p.listen, "127.0.0.1:2379") == 0 && !p.allow_insecure_listen);
    EXPECT(p.request_bytes_max == 1572864 && p.config_file[0] == 0);
    EXPECT(parse_args("--listen=[::1]:1 --request-bytes-max 2048 --allow-insecure-listen") ==
           ERR_OK);
    EXPECT(strcmp(p.listen, "[::1]:1") == 0 && p.request_bytes_max == 2048);
    EXPECT(p.allow_insecure_listen);
    EXPECT(parse_args("--allow-insecure-listen=false --name x") == ERR_OK);
    EXPECT(!p.allow_insecure_listen && strcmp(p.name, "x") == 0);
}

TEST(param_flags_that_are_refused)
{
    static const struct {
        const char *line, *why;
    } table[] = {
        { "listen", "\"listen\" is not a parameter" },
        { "--", "is not a parameter" },
        { "-listen x", "is not a parameter" },
        { "--listne x", "unknown parameter --listne; did you mean --listen?" },
        { "--qqqqqqqqqqqqqqqqqqqqqqqqqq x", "see confman server --help" },
        { "--=x", "unknown parameter" },
        { "--listen", "--listen needs a value (address,...)" },
        { "--request-bytes-max=", "must be a number from 1024 to 67108864" },
        { "--request-bytes-max 1023", "not \"1023\"" },
        { "--request-bytes-max 67108865", "must be a number" },
        { "--request-bytes-max 2k", "must be a number" },
        { "--request-bytes-max 99999999999999999999", "must be a number" },
        { "--allow-insecure-listen=si", "must be true or false, not \"si\"" },
        { "--backup-interval-s 1500ms", "it counts whole seconds" },
        { "--backup-interval-s 1GiB", "must be a number" },
        { "--backup-keep 7d", "must be a number" },
    };
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++)
        EXPECT(refused(parse_args(table[i].line), table[i].why));
    static char word[PARAM_TEXT_MAX + 16];
    memset(word, 'x', sizeof(word) - 1);
    memcpy(word, "--name=", 7);
    char *argv[] = { word };
    EXPECT(refused(param_read(&p, 1, argv, why), "name is longer than 4095 bytes"));
    word[PARAM_TEXT_MAX + 6] = 0;
    EXPECT(param_read(&p, 1, argv, why) == ERR_OK && strlen(p.name) == PARAM_TEXT_MAX - 1);
}

/* Flags override the environment, which overrides the file, which overrides the defaults. */
TEST(param_the_stronger_source_counts)
{
    static const char file[] = "# where\nname: file\nrequest-bytes-max: 4096\n"
                               "allow-insecure-listen: true\nlog-level: 'warn'\n";
    EXPECT(read_with_file(file, "") == ERR_OK && strcmp(p.name, "file") == 0);
    EXPECT(p.request_bytes_max == 4096 && p.allow_insecure_listen);
    EXPECT(strcmp(p.log_level, "warn") == 0 && strcmp(p.data_dir, "data") == 0);
    setenv("CONFMAN_NAME", "variable", 1);
    setenv("CONFMAN_REQUEST_BYTES_MAX", "8192", 1);
    bool environment = read_with_file(file, "") == ERR_OK && strcmp(p.name, "variable") == 0;
    bool flags = read_with_file(file, "--name flag") == ERR_OK && strcmp(p.name, "flag") == 0 &&
                 p.request_bytes_max == 8192;
    setenv("CONFMAN_REQUEST_BYTES_MAX", "much", 1);
    bool wrong = refused(parse_args(""), "CONFMAN_REQUEST_BYTES_MAX: request-bytes-max must be");
    unsetenv("CONFMAN_NAME");
    unsetenv("CONFMAN_REQUEST_BYTES_MAX");
    EXPECT(environment && flags && wrong);
}

TEST(param_files)
{
    static const struct {
        const char *text, *why; /* NULL if the file is valid */
    } table[] = {
        { "", NULL },
        { "# nothing\n", NULL },
        { "---\nname: a\n", NULL },
        { "{name: a, listen: b}", NULL },
        { "name: \"\"\n", NULL },
        { "nmae: a\n", ":1: unknown parameter nmae; did you mean name?" },
        { "name: a\n\nrequest-bytes-max: x\n", ":3: request-bytes-max must be a number" },
        { "allow-insecure-listen: si\n", ":1: allow-insecure-listen must be true or false" },
        { "name: [a, b]\n", ":1: name takes one value" },
        { "name: {a: b}\n", ":1: name takes one value" },
        { "name: \"a\\0b\"\n", ":1: name takes one value" },
        { "listen: [[a]]\n", ":1: each item of listen must be one value" },
        { "listen: [a, null]\n", ":1: each item of listen must be one value" },
        { "listen: ['a,b']\n", ":1: each item of listen must be one value" },
        { "listen: &x [*x]\n", ":1: this alias refers to a key, or to a value around it" },
        { "cors: &x [a]\nlisten: !!seq [b]\n---\ndns-domains: *x\n", ":4: no anchor precedes" },
        { "cors: &x [a]\nname: *x\n", ":2: name takes one value" },
        { "cors: &x nmae\n*x : a\n", ":2: unknown parameter nmae" },
        { "%YAML 1.1\n---\nauto-tls: on\nbackup-keep: !!int 5\n--- null\n", NULL },
        { "name: a\ncors: b: c\n", ":2: not valid YAML at column 8: " },
        { "name: a\ncors: \x01\n", ":2: not valid YAML at column 7: " },
        { "# old\xe2\x80\xa8name: a\n", "read U+2028 differently" },
        { "- name\n", "must consist of \"name: value\" lines" },
        { "name\n", "must consist of \"name: value\" lines" },
        { "name: &x a\nlisten: *x\n---\n", NULL },
        { "name: a\n\tlisten: b\n", "not valid YAML" },
        { "name: 'a\n", "not valid YAML" },
    };
    for (size_t i = 0; i < sizeof(table) / sizeof(table[0]); i++) {
        enum err e = read_with_file(table[i].text, "");
        EXPECT(table[i].why ? refused(e, table[i].why) : e == ERR_OK);
    }
    EXPECT(refused(parse_args("--config-file /no/such/file"), "config-file /no/such/file: "));
}

TEST(param_files_with_merge_keys_and_json_comments)
{
    EXPECT(parse_args("") == ERR_OK);
    int usual = p.n_warnings; /* about the environment, such as CONFMAN_BIN */
    EXPECT(read_with_file("name: a\n<<: [{<<: {cors: x}, name: b, cors: y}, {cors: z}]", "") ==
           ERR_OK);
    EXPECT(strcmp(p.name, "a") == 0 && strcmp(p.cors, "y") == 0 && p.n_warnings == usual);
    EXPECT(refused(read_with_file("<<: [a]", ""), ":1: the value of << must be a mapping"));
    EXPECT(read_with_file("{\"cors\": \"http://x\", \"backup-keep\": 5 // five\n}", "") == ERR_OK);
    EXPECT(strcmp(p.cors, "http://x") == 0 && p.backup_keep == 5 && p.n_warnings == usual);
    EXPECT(refused(read_with_file("/* a\nb */ {\n\"nmae\": 1}", ""), ":3: unknown parameter"));
    EXPECT(read_with_file("{cors: http://x\n}", "") == ERR_OK && strcmp(p.cors, "http://x") == 0);
    EXPECT(read_with_file("{\"data-dir\": /**/\"x\"}", "") == ERR_OK);
    EXPECT(strcmp(p.data_dir, "x") == 0);
}

TEST(param_timings_fit_one_another)
{
    EXPECT(parse_args("--heartbeat-interval-ms 200 --election-timeout-ms 2000") == ERR_OK);
    EXPECT(p.heartbeat_interval_ms == 200 && p.election_timeout_ms == 2000);
    EXPECT(refused(parse_args("--heartbeat-interval-ms 201"), "at least 5 times"));
    EXPECT(refused(parse_args("--leader-lease-ms 901"), "nine tenths"));
    EXPECT(parse_args("--leader-lease-ms 1800 --election-timeout-ms 2000") == ERR_OK);
}

TEST(param_values_as_people_write_them)
{
    EXPECT(read_with_file("listen:\n  - a:1\n  - b:2\ncors: 'x , y'\ndns-domains: []\n"
                          "auto-tls: True\npeer-auto-tls: yes\nclient-cert-auth: OFF\n"
                          "backup-interval-s: 6h\nhistory-keep-days: 7d\nstore-bytes-max: 2GiB\n",
                          "--stop-timeout-ms 1m30s") == ERR_OK);
    EXPECT(strcmp(p.listen, "a:1,b:2") == 0 && strcmp(p.cors, "x,y") == 0 && !p.dns_domains[0]);
    EXPECT(p.auto_tls && p.peer_auto_tls && !p.client_cert_auth);
    EXPECT(p.backup_interval_s == 21600 && p.history_keep_days == 7);
    EXPECT(p.store_bytes_max == INT64_C(2) << 30 && p.stop_timeout_ms == 90000);
    EXPECT(read_with_file("backup-dir: null\naudit-log: none\ndata-dir: ~\nbackup-keep:\n"
                          "name: 'null'\ndns-allow:\n",
                          "") == ERR_OK);
    EXPECT(!p.backup_dir[0] && !p.audit_log[0] && strcmp(p.data_dir, "data") == 0);
    EXPECT(p.backup_keep == 28 && strcmp(p.name, "null") == 0 && !p.dns_allow[0]);
}

static bool warned(const char *text)
{
    for (int i = 0; i < p.n_warnings; i++)
        if (strstr(p.warnings[i], text))
            return true;
    return false;
}

TEST(param_repeated_settings_must_agree)
{
    EXPECT(
        refused(read_with_file("name: a\nname: b\n", ""), ":2: name has another value in line 1"));
    EXPECT(refused(parse_args("--cors x --cors y"), "--cors is given twice"));
    EXPECT(refused(parse_args("--audit-required --audit-required=false"), "given twice"));
    EXPECT(read_with_file("name: a\nname: a\n", "--name b --sink-hold-s 60 --sink-hold-s 1m") ==
           ERR_OK);
    EXPECT(strcmp(p.name, "b") == 0 && p.sink_hold_s == 60);
}

TEST(param_ineffective_settings_are_refused)
{
    EXPECT(
        refused(parse_args("--backup-interval-s 1h"), "backup-interval-s has no effect without"));
    EXPECT(refused(parse_args("--client-cert-allowed-cn a"), "cert-file"));
    EXPECT(refused(parse_args("--peer-crl-file a"), "peer-cert-file"));
    EXPECT(refused(parse_args("--oidc-issuers-file f --oidc-tenants a"), "without oidc-issuer;"));
    EXPECT(refused(parse_args("--auto-compaction-mode revision"), "auto-compaction-retention"));
    EXPECT(parse_args("--backup-interval-s 1h --backup-dir b --dns-only-passing") == ERR_OK);
}

TEST(param_unknown_variables_get_warnings)
{
    setenv("CONFMAN_DATADIR", "x", 1);
    setenv("CONFMAN_SERVICE_PORT", "1", 1);
    setenv("CONFMAN_ENDPOINT", "x", 1);
    enum err e = parse_args("");
    unsetenv("CONFMAN_DATADIR");
    unsetenv("CONFMAN_SERVICE_PORT");
    unsetenv("CONFMAN_ENDPOINT");
    EXPECT(e == ERR_OK && warned("CONFMAN_DATADIR is unknown and has no effect; did you mean "
                                 "CONFMAN_DATA_DIR?"));
    EXPECT(!warned("CONFMAN_SERVICE_PORT") && !warned("CONFMAN_ENDPOINT") && !warned("twice"));
}
