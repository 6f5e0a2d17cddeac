/* `confman join`: uses a join token to set up an additional member, or the first member of a new
 * region.
 *
 * The join token identifies (pins) the cluster's CA, and is sent only to a server whose certificate
 * that CA has signed. The member's private key is saved before the request is sent. A retry
 * therefore sends the same CSR, which the cluster does not count as another use of the token. */
#include <time.h>
#include "base/format.h"
#include "base/time.h"
#include "cli/client.h"
#include "cli/cmd/cmd.h"
#include "cli/cmd/cluster/setup.h"
#include "cli/door.h"
#include "cli/endpoints.h"
#include "cli/message.h"
#include "core/enroll/enroll.h"
#include "io/file/file.h"
#include "io/process/process.h"
#include "io/x509/x509.h"

#define CSR_START "-----BEGIN CERTIFICATE REQUEST-----"

enum { REQUEST_TIMEOUT_S = 15, IDENTITY_BYTES_MAX = 4096, LISTED_MEMBERS_MAX = 9 };

struct join {
    struct setup setup;
    struct arena *arena;
    struct span token, fingerprint, key, csr;
    const char *endpoints;
    bool may_be_recorded; /* the cluster may already have accepted this member's key */
    bool was_refused;     /* a member has answered with an error, so the cluster is running */
    json_t *answer;
};

static int read_token(struct join *j, const struct options *o)
{
    const char *file = option_text(o, "token-file");
    struct enroll_token token;
    struct buf b;
    if (!file == !o->n_args)
        return cli_error(EXIT_USAGE, "join: requires either a TOKEN or --token-file FILE");
    buf_open(&b, &cli_heap);
    int status = file ? door_file(file, &b) : EXIT_DONE;
    if (!file)
        buf_text(&b, o->args[0]);
    const char *text = arena_take_text(j->arena, &b);
    j->token = span_of(text, strcspn(text, " \r\n"));
    if (status != EXIT_DONE)
        return status;
    if (!enroll_parse_join_token(j->token, j->arena, &token) || token.kind > ENROLL_REGION)
        return cli_error(EXIT_USAGE, "join: the token is mistyped or incomplete; copy all of it, "
                                     "starting with cmjoin_");
    char *digits = arena_zero(j->arena, 2 * token.pin.len + 1);
    hex_encode(token.pin, digits);
    j->fingerprint = span_text(digits);
    const char *named = arena_text(j->arena, token.endpoints), *host = option_text(o, "advertise");
    if (host && setup_is_loopback(host) && !endpoints_are_local(named))
        return cli_error(EXIT_USAGE,
                         "join: the members at %s could not reach %s; give --advertise "
                         "an address of this machine that they can",
                         named, host);
    j->endpoints = option_text_or(o, "server", named);
    return endpoints_validate(j->endpoints, "--server");
}

/* Loads the private key and CSR of an earlier attempt from the marker file "unfinished", or creates
 * them and stores them there. */
static int load_identity(struct join *j)
{
    struct file *marker = j->setup.marker;
    char *text = arena_zero(j->arena, IDENTITY_BYTES_MAX + 1);
    uint64_t size = 0;
    if (file_size(marker, &size) == ERR_OK && size <= IDENTITY_BYTES_MAX &&
        file_read(marker, 0, text, size) == ERR_OK && strstr(text, CSR_START) &&
        strstr(text, "-----END CERTIFICATE REQUEST-----\n")) {
        j->csr = span_text(strstr(text, CSR_START));
        j->key = span_of(text, strlen(text) - j->csr.len);
        j->may_be_recorded = true;
        return EXIT_DONE;
    }
    j->key = x509_generate_key(j->arena);
    j->csr = x509_create_csr(j->key, j->arena);
    if (file_write(marker, 0, ARENA_JOIN(j->arena, j->key, j->csr, span_of("", 1))) != ERR_OK ||
        file_sync(marker) != ERR_OK || file_sync_dir(j->setup.dir) != ERR_OK)
        return cli_error(EXIT_REFUSED, "join: %s", file_why());
    return EXIT_DONE;
}

/* Returns the options for connecting to a member. The token is empty, so that no stored login is
 * sent. */
static struct options connection(const struct join *j, const char *endpoint)
{
    return (struct options){ .of = j->setup.o->of,
                             .endpoint = endpoint,
                             .cert = option_text(j->setup.o, "cert"),
                             .key = option_text(j->setup.o, "key"),
                             .token = "",
                             .timeout_ms = REQUEST_TIMEOUT_S * 1000 };
}

/* Downloads the cluster's CA certificates without verifying the server, and stores the one that the
 * join token pins. */
static int fetch_pinned_ca(struct join *j, const char *endpoint)
{
    struct options o = connection(j, endpoint);
    struct buf path;
    json_t *answer;
    o.insecure_skip_verify = o.quiet = true;
    buf_open(&path, &cli_heap);
    buf_text(&path, "/v1/cluster/trust");
    int status = door_read(&o, "GET", &path, SPAN_NONE, &answer);
    struct span ca =
        x509_find_cert(jsonr_get_text(answer, "certificates"), j->fingerprint, j->arena);
    buf_close(&path);
    bool responded = answer != NULL;
    json_decref(answer);
    if (status == EXIT_UNREACHABLE && !responded)
        return status;
    if (status != EXIT_DONE)
        return cli_error(EXIT_UNREACHABLE,
                         "%s is not ready, or is not a member of a cluster that confman init "
                         "created; the token was not sent to it",
                         endpoint);
    if (!ca.len)
        return cli_error(EXIT_UNREACHABLE,
                         "%s does not have the CA that the token pins, so the token was not "
                         "sent to it. It is another cluster, or the CA was rotated since",
                         endpoint);
    return setup_write_file(&j->setup, "tls/" ENROLL_TRUST_FILE, ca);
}

static struct span build_request(const struct join *j)
{
    const struct setup *s = &j->setup;
    struct buf b;
    struct jsonw w;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    jsonw_object(&w);
    jsonw_put_text(&w, "token", j->token);
    jsonw_put_text(&w, "csr", j->csr);
    jsonw_put_string(&w, "name", s->name);
    jsonw_put_string(&w, "host", s->host);
    jsonw_put_number(&w, "peer_port", s->peer_port);
    jsonw_put_string_if_set(&w, "replace", option_text(s->o, "replace"));
    jsonw_put_bool(&w, "own_seal", s->own_seal);
    jsonw_object_end(&w);
    return arena_take(j->arena, &b);
}

/* Sends the join request to one member. Returns EXIT_UNREACHABLE if the caller should try another
 * member, as after a connection failure or a 5xx response. */
static int send_request(struct join *j, const char *endpoint)
{
    char why[JSONR_WHY_MAX];
    struct options o = connection(j, endpoint);
    struct span body = SPAN_NONE;
    json_t *answer = NULL;
    o.cacert = setup_file_path(&j->setup, "tls/" ENROLL_TRUST_FILE);
    o.quiet = true;
    struct client *c = client_open(&o);
    if (!c)
        return EXIT_UNREACHABLE;
    int status = client_http(c, "POST", "/v1/cluster/join", build_request(j), &body);
    if (status != EXIT_UNREACHABLE && jsonr_read(body, &answer, why) != ERR_OK) {
        answer = NULL;
        status = cli_error(EXIT_UNREACHABLE, "%s: the response cannot be decoded", endpoint);
    }
    client_close(c);
    if (status == EXIT_REFUSED) {
        bool final = jsonr_get_integer(answer, "status") < 500;
        j->was_refused = true;
        status = cli_error(final ? EXIT_REFUSED : EXIT_UNREACHABLE, "join: %s: %s", endpoint,
                           jsonr_get_string(answer, "detail"));
    }
    j->may_be_recorded = j->may_be_recorded || status != EXIT_REFUSED;
    if (status == EXIT_DONE)
        j->answer = answer;
    else
        json_decref(answer);
    return status;
}

static int request_join(struct join *j)
{
    char one[TCP_ADDRESS_MAX];
    int status = EXIT_UNREACHABLE;
    for (const char *rest = j->endpoints;
         status == EXIT_UNREACHABLE && endpoints_next(&rest, one);) {
        status = fetch_pinned_ca(j, one);
        if (status == EXIT_DONE)
            status = send_request(j, one);
    }
    if (status != EXIT_UNREACHABLE)
        return status;
    return cli_error(status,
                     "join: no member has accepted the request. %s, and run the same command "
                     "again; --server names a member",
                     j->was_refused ? "Remove the cause above" : "Check that the cluster runs");
}

/* Returns the addresses of the members, separated by commas. */
static const char *list_members(const struct join *j, const char *field)
{
    const json_t *members = json_object_get(j->answer, "members");
    struct buf b;
    buf_open(&b, &cli_heap);
    for (size_t i = 0; i < json_array_size(members) && i < LISTED_MEMBERS_MAX; i++) {
        const char *urls = jsonr_get_string(json_array_get(members, i), field);
        if (urls[0])
            buf_format(&b, "%s%.*s", b.len ? "," : "", (int)strcspn(urls, ","), urls);
    }
    return arena_take_text(j->arena, &b);
}

/* Checks that this member's seal settings match the cluster's seal. The check needs the cluster's
 * seal configuration, which includes the encrypted key. The cluster sends that configuration only
 * after it has admitted the member, so the check cannot run earlier. */
static int check_own_seal(const struct join *j)
{
    struct span seal = jsonr_get_text(j->answer, "seal");
    if (!seal.len || seal.len > PROCESS_INPUT_MAX)
        return EXIT_DONE;
    int status = setup_validate_settings(&j->setup, seal);
    if (status == EXIT_DONE)
        return status;
    return cli_error(status, "join: correct the settings, and run join again with the same "
                             "token and --dir");
}

static int store_answer(struct join *j)
{
    struct setup *s = &j->setup;
    struct span seal_key = jsonr_get_text(j->answer, "seal_key");
    int status =
        setup_write_file(s, "tls/" ENROLL_TRUST_FILE, jsonr_get_text(j->answer, "trusted"));
    if (status == EXIT_DONE)
        status = setup_write_file(
            s, "tls/" ENROLL_MEMBER_FILE,
            ARENA_JOIN(j->arena, j->key, jsonr_get_text(j->answer, "certificate")));
    if (status == EXIT_DONE)
        status = setup_validate_peer_certs(s, jsonr_get_text(j->answer, "peer_trusted"));
    if (status == EXIT_DONE && seal_key.len) {
        /* The key arrives in hexadecimal, and init writes it as raw bytes. The two files therefore
         * differ, but either works on any member. */
        setup_set_setting(s, "seal-key-file", setup_file_path(s, "seal.key"));
        status = setup_write_file(s, "seal.key", ARENA_JOIN(j->arena, seal_key, SPAN("\n")));
    }
    if (jsonr_get_bool(j->answer, "copy"))
        setup_set_setting(s, "settings-for-copy", "true");
    if (!json_object_get(j->answer, "region")) {
        setup_set_setting(s, "join", list_members(j, "peer"));
    } else if (status == EXIT_DONE) {
        setup_set_setting(s, "await-region", "true");
        status = setup_init_data_dir_for_new_region(s, jsonr_get_text(j->answer, "seal_config"));
    }
    return status == EXIT_DONE ? setup_write_settings_file(s) : status;
}

/* Describes the deadline for the new member's first start. The member must start before its pending
 * join expires. It must also start before its certificate expires, because it cannot renew the
 * certificate until it has joined. */
static const char *start_deadline(const struct join *j)
{
    struct x509_cert_info info;
    char expiry[RFC3339_BYTES + 1] = "";
    if (!x509_parse_cert(jsonr_get_text(j->answer, "certificate"), SPAN_NONE, j->arena, &info) ||
        info.until_s >= time(NULL) + ENROLL_PENDING_JOIN_TTL_S)
        return arena_format(j->arena, "within %d days", ENROLL_PENDING_JOIN_TTL_S / 86400);
    rfc3339_format(info.until_s * 1000, expiry);
    return arena_format(j->arena, "before its certificate expires at %s", expiry);
}

static void print_result(const struct join *j)
{
    const struct setup *s = &j->setup;
    struct span region = jsonr_get_text(j->answer, "region");
    struct buf b;
    struct jsonw w;
    if (option_flag(s->o, "json")) {
        buf_open(&b, &cli_heap);
        jsonw_open(&w, &b);
        jsonw_object(&w);
        setup_write_summary_json(s, &w);
        jsonw_put_text_if_set(&w, "region", region);
        jsonw_object_end(&w);
        print_json(&b);
        return;
    }
    if (region.len)
        printf("Set up %s in %s as the first member of the region %.*s.\nThe region is added at "
               "its first start, which must be %s. For further members, then run "
               "confman join-token create here.\n\n",
               s->name, s->dir, SPAN_ARG(region), start_deadline(j));
    else
        printf(
            "Set up the member %s in %s.\nIt enters the cluster at its first start, which must be "
            "%s, and votes once it has caught up.\n\n",
            s->name, s->dir, start_deadline(j));
    setup_print_summary(s);
    if (!s->own_seal && !json_object_get(j->answer, "seal_key"))
        puts("The cluster's seal is in shares, so run confman seal unseal after each start.");
}

static int run_join(const struct options *o, struct arena *arena)
{
    struct join j = { .arena = arena };
    if (option_given(o, "cert") != option_given(o, "key"))
        return cli_error(EXIT_USAGE, "join: give --cert and --key together");
    int status = read_token(&j, o);
    if (status == EXIT_DONE)
        status = setup_validate_options_and_lock_dir(&j.setup, o, arena);
    if (status != EXIT_DONE)
        return status;
    status = load_identity(&j);
    if (status == EXIT_DONE)
        status = request_join(&j);
    if (status == EXIT_DONE)
        status = setup_copy_settings(&j.setup, json_object_get(j.answer, "settings"),
                                     jsonr_get_string(j.answer, "settings_dir"));
    if (status == EXIT_DONE)
        status = check_own_seal(&j);
    if (status == EXIT_DONE)
        status = store_answer(&j);
    setup_unlock_dir_and_clean_up_on_error(&j.setup, status, j.may_be_recorded);
    if (status == EXIT_DONE) {
        const char *cluster = json_string_value(json_object_get(j.answer, "cluster"));
        const char *members = list_members(&j, "client");
        setup_store_cli_context(&j.setup, cluster && members[0] ? members : NULL, cluster, NULL);
        print_result(&j);
    }
    json_decref(j.answer);
    return status;
}

static const struct cli_option opt_token_file = {
    "token-file", OPTION_TEXT, "FILE", .text = "read the token from this file; - is standard input"
};
static const struct cli_option opt_replace = {
    "replace", OPTION_TEXT, "MEMBER",
    .text = "the name or ID of a dead member, which is removed when the new member starts"
};
static const struct cli_option opt_server = {
    "server", OPTION_TEXT, "HOST:PORT,...",
    .text = "client addresses of members, instead of the addresses in the token"
};
static const struct cli_option opt_cert = {
    "cert", OPTION_TEXT, "FILE", .text = "a client certificate (PEM), if the members require one"
};
static const struct cli_option opt_key = { "key", OPTION_TEXT, "FILE",
                                           .text = "the private key (PEM) of --cert" };

static const struct cli_verb join_verbs[] = {
    { "[TOKEN]", VERB_WRITES, run_join,
      .options = { SETUP_OPTIONS, &opt_token_file, &opt_replace, &opt_server, &opt_cert,
                   &opt_key } },
    { 0 },
};

const struct cli_command join_command = {
    .name = "join",
    .group = GROUP_OPERATIONS,
    .summary = "set up a further member or region with a join token",
    .text = "get a certificate, the seal key and the settings from the cluster, and write a "
            "settings file and a context; --set overrides a setting. The machine becomes a member "
            "when its server starts. With a token for a new "
            "region, the machine starts that region instead",
    .example = "confman join --token-file token --advertise host2",
    .verbs = join_verbs,
    .offline = true,
};
