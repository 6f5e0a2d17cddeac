/* kms_int: what the clients of the cloud key services share. */
#pragma once
#include "base/format.h"
#include "io/fetch/fetch.h"
#include "io/kms/kms.h"
#include "wire/json/json.h"

enum { KMS_SECRETS_MAX = 8 };

/* One operation. Its strings live in the arena, which is wiped at the end. */
struct kms_call {
    struct kms *kms;
    struct alloc heap;
    struct arena arena;
    const char *ca_file;
    bool is_backup;     /* the credentials for backups come first */
    const char *region; /* of AWS; NULL for that of the KMS key */
    const char *body;   /* of the last response */
    json_t *response;   /* the same, parsed from JSON or XML; NULL if it is neither */
    const char *secrets[KMS_SECRETS_MAX];
    size_t n_secrets;
};

void kms_open_call(struct kms_call *c, struct kms *k);
bool kms_close_call(struct kms_call *c, bool result); /* returns `result` */
/* Sets the error message, with all secrets masked. Returns false. */
__attribute__((format(printf, 2, 3))) bool kms_fail(struct kms_call *c, const char *format, ...);
/* Marks the text as one that no error message may contain, and returns it. */
const char *kms_secret(struct kms_call *c, const char *text);
/* Returns an environment variable without surrounding white space, or `fallback` if it is empty. */
const char *kms_getenv(struct kms_call *c, const char *name, const char *fallback);
/* Returns the token in the file that the variable names, or NULL after kms_fail. */
const char *kms_read_token(struct kms_call *c, const char *variable);
const char *kms_escape(struct kms_call *c, const char *text); /* for a query or a form */
const char *kms_base64(struct kms_call *c, struct span bytes, bool url_safe);
const char *kms_join_url(struct kms_call *c, const char *base, const char *path);
/* True if the text is not empty, and has only letters, digits and characters of `others`. */
bool kms_is_name(const char *text, const char *others);

/* Sends the request, whose headers end at the first NULL. Returns true for a status of 2xx.
 * `service` names the other side in an error message. A caller that sets f->body also sets the
 * limits, and a successful response is then not parsed. */
bool kms_send(struct kms_call *c, const char *service, struct fetch *f);
void kms_parse_response(struct kms_call *c, struct span body); /* makes it the last response */
/* Returns a string of the last response, or "". Dots in the path separate nested names. */
const char *kms_field(struct kms_call *c, const char *path);

struct aws_credentials {
    const char *id, *secret, *token;
};
bool kms_aws_find_credentials(struct kms_call *c, struct aws_credentials *out);
/* Adds up to five headers after the first f->n_headers. The URL must be canonical: percent-encoded,
 * with its query sorted by name, and with "=" after each name. */
void kms_aws_sign(struct kms_call *c, const struct aws_credentials *who, const char *service,
                  struct fetch *f);
const char *kms_aws_region(struct kms_call *c);
const char *kms_aws_default_endpoint(struct kms_call *c, const char *service);
bool kms_aws_validate(struct kms_call *c);
bool kms_aws_wrap(struct kms_call *c, struct span key, struct buf *out);
bool kms_aws_unwrap(struct kms_call *c, struct span wrapped, struct buf *out);

bool kms_azure_validate(struct kms_call *c);
bool kms_azure_wrap(struct kms_call *c, struct span key, struct buf *out);
bool kms_azure_unwrap(struct kms_call *c, struct span wrapped, struct buf *out);
