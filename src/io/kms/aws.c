/* AWS KMS (API version 2014-11-01). A wrapped key is "aws:" and the ciphertext in base64. The
 * ciphertext names its KMS key, so it can be decrypted after another key has been configured.
 *
 * Credentials are looked up in the order of "AWS SDKs and Tools standardized credential
 * providers". The first source that the environment configures is the only one that is tried. */
#include <strings.h>
#include "io/kms/kms_int.h"

#define PREFIX "aws:"
#define CONTEXT "\"EncryptionContext\":{\"application\":\"confman\"}"
#define ECS_AGENT "http://169.254.170.2"

/* ---- endpoints ---- */

/* An ARN is arn:PARTITION:kms:REGION:ACCOUNT:RESOURCE. */
const char *kms_aws_region(struct kms_call *c)
{
    if (c->region)
        return c->region;
    struct span rest = span_text(c->kms->aws_key);
    if (!span_starts(rest, SPAN("arn:")))
        return kms_getenv(c, "AWS_REGION", kms_getenv(c, "AWS_DEFAULT_REGION", ""));
    for (int i = 0; i < 3; i++)
        span_cut(&rest, ':');
    return arena_text(&c->arena, span_cut(&rest, ':'));
}

const char *kms_aws_default_endpoint(struct kms_call *c, const char *service)
{
    const char *region = kms_aws_region(c);
    /* In GovCloud, the ordinary endpoint of STS is the one for FIPS. */
    bool fips = strcasecmp(kms_getenv(c, "AWS_USE_FIPS_ENDPOINT", ""), "true") == 0 &&
                !(strcmp(service, "sts") == 0 && strncmp(region, "us-gov-", 7) == 0);
    return arena_format(&c->arena, "https://%s%s.%s.amazonaws.%s/", service, fips ? "-fips" : "",
                        region,
                        strncmp(region, "cn-", 3) == 0     ? "com.cn"
                        : strncmp(region, "eusc-", 5) == 0 ? "eu"
                                                           : "com");
}

static const char *find_endpoint(struct kms_call *c, const char *service, const char *variable)
{
    const char *given = kms_getenv(c, variable, kms_getenv(c, "AWS_ENDPOINT_URL", NULL));
    return given ? kms_join_url(c, given, "/") : kms_aws_default_endpoint(c, service);
}

bool kms_aws_validate(struct kms_call *c)
{
    if (!kms_is_name(c->kms->aws_key, ":/_-"))
        return kms_fail(c, "seal-aws-kms-key must be the ARN of a key, its ID, or alias/NAME");
    return kms_is_name(kms_aws_region(c), "-") ||
           kms_fail(c, "seal-aws-kms-key names no region; give the key's ARN, or set AWS_REGION");
}

/* ---- credentials ---- */

/* Takes the credentials from the last response. `at` is the path of their object. */
static bool take_credentials(struct kms_call *c, const char *service, const char *at,
                             const char *token_field, struct aws_credentials *out)
{
    struct arena *a = &c->arena;
    out->id = kms_field(c, arena_format(a, "%sAccessKeyId", at));
    out->secret = kms_secret(c, kms_field(c, arena_format(a, "%sSecretAccessKey", at)));
    out->token = kms_secret(c, kms_field(c, arena_format(a, "%s%s", at, token_field)));
    return (out->id[0] && out->secret[0]) || kms_fail(c, "%s returned no credentials", service);
}

static const char *get_prefixed(struct kms_call *c, const char *prefix, const char *name)
{
    return kms_getenv(c, arena_format(&c->arena, "%s%s", prefix, name), "");
}

static bool from_environment(struct kms_call *c, const char *prefix, struct aws_credentials *out)
{
    out->id = get_prefixed(c, prefix, "ACCESS_KEY_ID");
    out->secret = kms_secret(c, get_prefixed(c, prefix, "SECRET_ACCESS_KEY"));
    out->token = kms_secret(c, get_prefixed(c, prefix, "SESSION_TOKEN"));
    return (out->id[0] && out->secret[0]) ||
           kms_fail(c, "%sACCESS_KEY_ID and %sSECRET_ACCESS_KEY must both be set", prefix, prefix);
}

static bool from_web_identity(struct kms_call *c, struct aws_credentials *out)
{
    const char *role = kms_getenv(c, "AWS_ROLE_ARN", NULL);
    if (!role)
        return kms_fail(c, "AWS_WEB_IDENTITY_TOKEN_FILE is set; set AWS_ROLE_ARN too");
    const char *token = kms_read_token(c, "AWS_WEB_IDENTITY_TOKEN_FILE");
    if (!token)
        return false;
    struct fetch f = { .url = find_endpoint(c, "sts", "AWS_ENDPOINT_URL_STS") };
    f.form = arena_format(&c->arena,
                          "Action=AssumeRoleWithWebIdentity&Version=2011-06-15&RoleArn=%s"
                          "&RoleSessionName=%s&WebIdentityToken=%s",
                          kms_escape(c, role),
                          kms_escape(c, kms_getenv(c, "AWS_ROLE_SESSION_NAME", "confman")),
                          kms_escape(c, token));
    return kms_send(c, "AWS STS", &f) &&
           take_credentials(
               c, "AWS STS",
               "AssumeRoleWithWebIdentityResponse.AssumeRoleWithWebIdentityResult.Credentials.",
               "SessionToken", out);
}

/* Besides this machine, only the agents of ECS and EKS may be called over plain HTTP. */
static bool is_container_agent(const char *url)
{
    static const char *const agents[] = { ECS_AGENT "/", "http://169.254.170.23/",
                                          "http://[fd00:ec2::23]/" };
    for (size_t i = 0; i < sizeof(agents) / sizeof(*agents); i++)
        if (span_starts(span_text(url), span_text(agents[i])))
            return true;
    return false;
}

static bool from_container(struct kms_call *c, const char *url, struct aws_credentials *out)
{
    const char *service = "the AWS container credentials endpoint";
    const char *token = kms_secret(c, kms_getenv(c, "AWS_CONTAINER_AUTHORIZATION_TOKEN", ""));
    if (kms_getenv(c, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE", NULL))
        token = kms_read_token(c, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE");
    if (!token)
        return false;
    struct fetch f = { .url = url, .plain_anywhere = is_container_agent(url) };
    if (token[0])
        f.headers[0] = arena_format(&c->arena, "Authorization: %s", token);
    return kms_send(c, service, &f) && take_credentials(c, service, "", "Token", out);
}

/* IMDSv2 takes three requests: for a session token, the name of the role, and its credentials. */
static bool from_instance(struct kms_call *c, struct aws_credentials *out)
{
    const char *service = "the EC2 metadata service";
    if (strcasecmp(kms_getenv(c, "AWS_EC2_METADATA_DISABLED", ""), "true") == 0)
        return kms_fail(c, "AWS_EC2_METADATA_DISABLED is true");
    bool ipv6 =
        strcasecmp(kms_getenv(c, "AWS_EC2_METADATA_SERVICE_ENDPOINT_MODE", ""), "ipv6") == 0;
    const char *base = kms_getenv(c, "AWS_EC2_METADATA_SERVICE_ENDPOINT",
                                  ipv6 ? "http://[fd00:ec2::254]" : "http://169.254.169.254");
    struct fetch session = { .url = kms_join_url(c, base, "/latest/api/token"),
                             .method = "PUT",
                             .form = "",
                             .headers = { "X-aws-ec2-metadata-token-ttl-seconds: 60" },
                             .plain_anywhere = true };
    if (!kms_send(c, service, &session))
        return false;
    struct fetch f = { .url = kms_join_url(c, base, "/latest/meta-data/iam/security-credentials/"),
                       .headers = { arena_format(&c->arena, "X-aws-ec2-metadata-token: %s",
                                                 kms_secret(c, c->body)) },
                       .plain_anywhere = true };
    if (!kms_send(c, service, &f))
        return f.status == 404 && kms_fail(c, "the EC2 instance has no IAM role");
    if (!kms_is_name(c->body, "+=,.@_-"))
        return kms_fail(c, "%s returned no role", service);
    f.url = arena_format(&c->arena, "%s%s", f.url, c->body);
    return kms_send(c, service, &f) && take_credentials(c, service, "", "Token", out);
}

static bool find_credentials(struct kms_call *c, struct aws_credentials *out)
{
    const char *path = kms_getenv(c, "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI", NULL);
    const char *url = path ? kms_join_url(c, ECS_AGENT, path)
                           : kms_getenv(c, "AWS_CONTAINER_CREDENTIALS_FULL_URI", NULL);
    if (c->is_backup && (kms_getenv(c, "CONFMAN_BACKUP_ACCESS_KEY_ID", NULL) ||
                         kms_getenv(c, "CONFMAN_BACKUP_SECRET_ACCESS_KEY", NULL)))
        return from_environment(c, "CONFMAN_BACKUP_", out);
    if (kms_getenv(c, "AWS_ACCESS_KEY_ID", NULL))
        return from_environment(c, "AWS_", out);
    if (kms_getenv(c, "AWS_WEB_IDENTITY_TOKEN_FILE", NULL))
        return from_web_identity(c, out);
    /* The SDKs would use the profile now, so the sources below would be the wrong identity. */
    if (kms_getenv(c, "AWS_PROFILE", NULL))
        return kms_fail(c, "AWS_PROFILE is not supported; unset it, or set the variables that "
                           "\"aws configure export-credentials --format env\" prints");
    if (url)
        return from_container(c, url, out);
    return from_instance(c, out) ||
           kms_fail(c, "the environment has no AWS credentials, and %s", c->kms->why);
}

bool kms_aws_find_credentials(struct kms_call *c, struct aws_credentials *out)
{
    *out = (struct aws_credentials){ "", "", "" };
    c->ca_file = kms_getenv(c, "AWS_CA_BUNDLE", NULL);
    return find_credentials(c, out);
}

/* ---- KMS ---- */

static bool call_kms(struct kms_call *c, const char *action, const char *body)
{
    struct aws_credentials who;
    if (!kms_aws_find_credentials(c, &who))
        return false;
    struct fetch f = {
        .url = find_endpoint(c, "kms", "AWS_ENDPOINT_URL_KMS"),
        .form = body,
        .headers = { "Content-Type: application/x-amz-json-1.1",
                     arena_format(&c->arena, "X-Amz-Target: TrentService.%s", action) },
        .n_headers = 2,
    };
    kms_aws_sign(c, &who, "kms", &f);
    return kms_send(c, "AWS KMS", &f);
}

bool kms_aws_wrap(struct kms_call *c, struct span key, struct buf *out)
{
    if (!call_kms(c, "Encrypt",
                  arena_format(&c->arena, "{\"KeyId\":\"%s\",\"Plaintext\":\"%s\"," CONTEXT "}",
                               c->kms->aws_key, kms_secret(c, kms_base64(c, key, false)))))
        return false;
    const char *ciphertext = kms_field(c, "CiphertextBlob");
    buf_format(out, PREFIX "%s", ciphertext);
    return ciphertext[0] || kms_fail(c, "AWS KMS returned no ciphertext");
}

bool kms_aws_unwrap(struct kms_call *c, struct span wrapped, struct buf *out)
{
    const char *text = arena_text(&c->arena, wrapped);
    if (!span_starts(wrapped, SPAN(PREFIX)) || !kms_is_name(text + strlen(PREFIX), "+/="))
        return kms_fail(c, "the seal key was not wrapped by AWS KMS; configure the KMS that did");
    return call_kms(c, "Decrypt",
                    arena_format(&c->arena, "{\"CiphertextBlob\":\"%s\"," CONTEXT "}",
                                 text + strlen(PREFIX))) &&
           (base64_decode(span_text(kms_field(c, "Plaintext")), false, out) ||
            kms_fail(c, "AWS KMS returned no key"));
}
