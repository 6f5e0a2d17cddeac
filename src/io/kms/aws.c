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
static const char *find_region(struct kms_call *c)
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
    const char *region = find_region(c);
    return arena_format(&c->arena, "https://%s.%s.amazonaws.%s/", service, region,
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
    return kms_is_name(find_region(c), "-") ||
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

static bool from_environment(struct kms_call *c, struct aws_credentials *out)
{
    out->id = kms_getenv(c, "AWS_ACCESS_KEY_ID", "");
    out->secret = kms_secret(c, kms_getenv(c, "AWS_SECRET_ACCESS_KEY", ""));
    out->token = kms_secret(c, kms_getenv(c, "AWS_SESSION_TOKEN", ""));
    return out->secret[0] || kms_fail(c, "AWS_ACCESS_KEY_ID is set; set AWS_SECRET_ACCESS_KEY too");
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
    if (kms_getenv(c, "AWS_ACCESS_KEY_ID", NULL))
        return from_environment(c, out);
    if (kms_getenv(c, "AWS_WEB_IDENTITY_TOKEN_FILE", NULL))
        return from_web_identity(c, out);
    if (url)
        return from_container(c, url, out);
    return from_instance(c, out) ||
           kms_fail(c, "the environment has no AWS credentials, and %s", c->kms->why);
}

bool kms_aws_find_credentials(struct kms_call *c, struct aws_credentials *out)
{
    *out = (struct aws_credentials){ "", "", "" };
    c->ca_file = kms_getenv(c, "AWS_CA_BUNDLE", NULL);
    return find_credentials(c, out) &&
           (!ascii_has_control_char(span_text(out->id)) ||
            kms_fail(c, "the AWS access key ID contains a control character"));
}

void kms_aws_sign(struct kms_call *c, const struct aws_credentials *who, const char *service,
                  struct fetch *f)
{
    f->aws.scope = arena_format(&c->arena, "aws:amz:%s:%s", find_region(c), service);
    f->aws.key_id = who->id;
    f->aws.secret = who->secret;
    /* kms_send counts this header, and checks it. */
    if (who->token[0])
        f->headers[f->n_headers] = arena_format(&c->arena, "X-Amz-Security-Token: %s", who->token);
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
