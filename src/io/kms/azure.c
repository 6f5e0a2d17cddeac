/* Azure Key Vault (REST API 7.4). A wrapped key is "azure:NAME/VERSION/" and the ciphertext in
 * base64url. Only the version that wrapped a key can unwrap it, and a rotation adds a version. The
 * vault's address is not stored, so that stored data never decides where a token is sent.
 *
 * Credentials are looked up in the order of the Azure SDKs' DefaultAzureCredential. The first
 * source that the environment configures is the only one that is tried.
 *
 * The sources are AZURE_CLIENT_SECRET, AZURE_FEDERATED_TOKEN_FILE (a workload identity), and then a
 * managed identity. */
#include "base/url.h"
#include "io/kms/kms_int.h"

#define PREFIX "azure:"

struct key {
    const char *vault, *name, *version; /* an empty version means the newest */
};

/* Splits https://HOST/keys/NAME[/VERSION]. */
static bool parse_key(struct kms_call *c, const char *url, struct key *out)
{
    struct url u;
    *out = (struct key){ "", "", "" };
    if (!url_parse(span_text(url), &u) || !span_starts(u.target, SPAN("/keys/")))
        return false;
    struct span rest = span_from(u.target, strlen("/keys/"));
    out->vault = arena_text(&c->arena, span_of(url, strlen(url) - u.target.len));
    out->name = arena_text(&c->arena, span_cut(&rest, '/'));
    out->version = arena_text(&c->arena, span_cut(&rest, '/'));
    return !rest.len && !strpbrk(out->vault, "#@") && kms_is_name(out->name, "-") &&
           (!out->version[0] || kms_is_name(out->version, ""));
}

static bool read_setting(struct kms_call *c, struct key *out)
{
    return (parse_key(c, c->kms->azure_key, out) && fetch_allows(out->vault)) ||
           kms_fail(c, "seal-azure-key must be the URL of a key, such as "
                       "https://VAULT.vault.azure.net/keys/NAME");
}

bool kms_azure_validate(struct kms_call *c)
{
    struct key key;
    return read_setting(c, &key);
}

/* ---- credentials ---- */

/* Returns the audience of tokens for this vault. It is the vault's domain, which differs in
 * national clouds and for a managed HSM. */
static const char *find_resource(struct kms_call *c, const char *vault)
{
    const char *domain = strchr(vault, '.');
    if (!domain || (strncmp(domain, ".vault.", 7) != 0 && strncmp(domain, ".managedhsm.", 12) != 0))
        domain = ".vault.azure.net";
    return arena_format(&c->arena, "https://%.*s", (int)strcspn(domain + 1, ":"), domain + 1);
}

/* Runs the client credentials grant. `proof` is the part of the form that authenticates. */
static bool ask_entra(struct kms_call *c, const char *resource, const char *proof)
{
    const char *tenant = kms_getenv(c, "AZURE_TENANT_ID", "");
    const char *client = kms_getenv(c, "AZURE_CLIENT_ID", NULL);
    const char *host = kms_getenv(c, "AZURE_AUTHORITY_HOST", "login.microsoftonline.com");
    if (!client || !kms_is_name(tenant, ".-"))
        return kms_fail(c, "set AZURE_TENANT_ID and AZURE_CLIENT_ID to the IDs of the tenant and "
                           "the application");
    if (!strstr(host, "://"))
        host = arena_format(&c->arena, "https://%s", host);
    struct fetch f = {
        .url = kms_join_url(c, host, arena_format(&c->arena, "/%s/oauth2/v2.0/token", tenant)),
        .form = arena_format(&c->arena,
                             "grant_type=client_credentials&client_id=%s&scope=%s%%2F.default&%s",
                             kms_escape(c, client), kms_escape(c, resource), proof),
    };
    return kms_send(c, "Microsoft Entra ID", &f);
}

/* App Service and Container Apps have an endpoint of their own. Virtual machines use IMDS. */
static bool ask_managed_identity(struct kms_call *c, const char *resource)
{
    const char *client = kms_getenv(c, "AZURE_CLIENT_ID", "");
    const char *url = kms_getenv(c, "IDENTITY_ENDPOINT", NULL), *version = "2019-08-01";
    const char *header = kms_secret(c, kms_getenv(c, "IDENTITY_HEADER", NULL));
    struct fetch f = { .plain_anywhere = true, .headers = { "Metadata: true" } };
    if (url && kms_getenv(c, header ? "IDENTITY_SERVER_THUMBPRINT" : "IMDS_ENDPOINT", NULL))
        return kms_fail(c,
                        "managed identities of %s are not supported; set AZURE_CLIENT_SECRET or "
                        "AZURE_FEDERATED_TOKEN_FILE",
                        header ? "Service Fabric" : "Azure Arc");
    if (url && header) {
        f.headers[0] = arena_format(&c->arena, "X-IDENTITY-HEADER: %s", header);
    } else {
        url = kms_getenv(c, "AZURE_POD_IDENTITY_AUTHORITY_HOST", "http://169.254.169.254");
        url = kms_join_url(c, url, "/metadata/identity/oauth2/token");
        version = "2018-02-01";
    }
    f.url = arena_format(&c->arena, "%s?api-version=%s&resource=%s%s%s", url, version,
                         kms_escape(c, resource), client[0] ? "&client_id=" : "",
                         kms_escape(c, client));
    return kms_send(c, "the managed identity endpoint", &f) ||
           kms_fail(c, "the environment has no Azure credentials, and %s", c->kms->why);
}

static bool request_token(struct kms_call *c, const char *resource)
{
    const char *secret = kms_secret(c, kms_getenv(c, "AZURE_CLIENT_SECRET", NULL));
    if (secret)
        return ask_entra(c, resource,
                         arena_format(&c->arena, "client_secret=%s", kms_escape(c, secret)));
    if (!kms_getenv(c, "AZURE_FEDERATED_TOKEN_FILE", NULL))
        return ask_managed_identity(c, resource);
    const char *assertion = kms_read_token(c, "AZURE_FEDERATED_TOKEN_FILE");
    return assertion &&
           ask_entra(
               c, resource,
               arena_format(&c->arena, "client_assertion_type=%s&client_assertion=%s",
                            kms_escape(c, "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"),
                            kms_escape(c, assertion)));
}

/* ---- Key Vault ---- */

static bool call_vault(struct kms_call *c, const struct key *key, const char *operation,
                       const char *value)
{
    if (!request_token(c, find_resource(c, key->vault)))
        return false;
    const char *token = kms_secret(c, kms_field(c, "access_token"));
    if (!token[0])
        return kms_fail(c, "Azure's token endpoint returned no access token");
    struct fetch f = {
        .url = arena_format(&c->arena, "%s/keys/%s/%s/%s?api-version=7.4", key->vault, key->name,
                            key->version, operation),
        .json = arena_format(&c->arena, "{\"alg\":\"RSA-OAEP-256\",\"value\":\"%s\"}", value),
        .headers = { arena_format(&c->arena, "Authorization: Bearer %s", token) },
    };
    return kms_send(c, "Azure Key Vault", &f);
}

bool kms_azure_wrap(struct kms_call *c, struct span plain, struct buf *out)
{
    struct key key;
    if (!read_setting(c, &key) ||
        !call_vault(c, &key, "wrapkey", kms_secret(c, kms_base64(c, plain, true))))
        return false;
    const char *ciphertext = kms_field(c, "value");
    if (!parse_key(c, kms_field(c, "kid"), &key) || !key.version[0] || !ciphertext[0])
        return kms_fail(c, "Azure Key Vault returned no ciphertext or no key version");
    buf_format(out, PREFIX "%s/%s/%s", key.name, key.version, ciphertext);
    return true;
}

bool kms_azure_unwrap(struct kms_call *c, struct span wrapped, struct buf *out)
{
    struct key key;
    if (!read_setting(c, &key))
        return false;
    struct span rest =
        span_starts(wrapped, SPAN(PREFIX)) ? span_from(wrapped, strlen(PREFIX)) : SPAN("");
    key.name = arena_text(&c->arena, span_cut(&rest, '/'));
    key.version = arena_text(&c->arena, span_cut(&rest, '/'));
    const char *ciphertext = arena_text(&c->arena, rest);
    if (!kms_is_name(key.name, "-") || !kms_is_name(key.version, "") ||
        !kms_is_name(ciphertext, "-_="))
        return kms_fail(c, "the seal key was not wrapped by Azure Key Vault; configure the KMS "
                           "that did");
    return call_vault(c, &key, "unwrapkey", ciphertext) &&
           (base64_decode_standard_or_url(span_text(kms_field(c, "value")), out) ||
            kms_fail(c, "Azure Key Vault returned no key"));
}
