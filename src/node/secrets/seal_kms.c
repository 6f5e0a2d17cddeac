/* Wraps and unwraps the seal key with a KMS: a cloud service, the operator's command or the
 * built-in PKCS#11 command. seal_transit.c schedules these jobs and retries them.
 *
 * If a command fails, the seal's status shows the beginning of its standard error. */
#include <stdio.h>
#include "io/kms/kms.h"
#include "io/pkcs11/pkcs11.h"
#include "io/process/process.h"
#include "node/secrets/secret_int.h"
#include "wire/json/json.h"

enum { KMS_TIMEOUT_MS = 30000 };

static bool is_cloud(const struct params *p)
{
    return p->seal_aws_kms_key[0] || p->seal_azure_key[0];
}

bool seal_type_is_configured(const struct params *p, enum secret_seal_type type)
{
    if (type == SECRET_SEAL_KMS)
        return is_cloud(p) || p->seal_command[0] || p->seal_pkcs11_module[0];
    return type == SECRET_SEAL_TRANSIT && p->seal_transit_address[0];
}

const char *kms_validate_params(const struct params *p, struct arena *arena)
{
    int given = !!p->seal_pkcs11_module[0] + !!p->seal_pkcs11_token[0] + !!p->seal_pkcs11_key[0] +
                !!p->seal_pkcs11_pin_file[0];
    if (given && p->seal_command[0])
        return "give either seal-command or seal-pkcs11-module";
    if (!!p->seal_aws_kms_key[0] + !!p->seal_azure_key[0] + (given || p->seal_command[0]) > 1)
        return "give only one of " KMS_SETTINGS;
    struct kms cloud = { .aws_key = p->seal_aws_kms_key, .azure_key = p->seal_azure_key };
    if (is_cloud(p) && !kms_validate(&cloud))
        return arena_text(arena, span_text(cloud.why));
    return given % 4 ? "seal-pkcs11-module, -token, -key and -pin-file go together" : NULL;
}

bool kms_pin_was_rejected(const struct seal_job *j)
{
    return j->type == SECRET_SEAL_KMS && j->node->params.seal_pkcs11_module[0] &&
           strstr(j->why, PKCS11_WRONG_PIN);
}

static enum err fail(struct seal_job *j, const char *verb, const char *why)
{
    snprintf(j->why, sizeof(j->why), "%s: %.400s", verb, why);
    return ERR_TRANSIT;
}

/* Runs the KMS command with `text` as its input. Replaces `text` with the command's output, without
 * trailing white space. */
static enum err run_command(struct seal_job *j, const char *verb, struct buf *text)
{
    const struct params *p = &j->node->params;
    const char *const theirs[] = { p->seal_command, verb, NULL };
    const char *const ours[] = { "confman",
                                 "__pkcs11",
                                 verb,
                                 p->seal_pkcs11_module,
                                 p->seal_pkcs11_token,
                                 p->seal_pkcs11_key,
                                 p->seal_pkcs11_pin_file,
                                 NULL };
    struct buf out;
    buf_open(&out, text->alloc);
    buf_u8(text, '\n');
    struct process_filter f = { .path = p->seal_command[0] ? p->seal_command : PROCESS_SELF,
                                .argv = p->seal_command[0] ? theirs : ours,
                                .input = buf_all(text),
                                .output = &out,
                                .output_max = SECRET_SEALED_MAX,
                                .timeout_ms = KMS_TIMEOUT_MS,
                                .stop = &seal_of(j->node)->transit->stop };
    enum err e = process_run_and_capture_output(&f);
    while (out.len && strchr(" \r\n", out.data[out.len - 1]))
        out.len--;
    buf_close(text);
    *text = out;
    /* The external command may have printed the key in its error text, as a script does when it
     * runs with tracing (sh -x). So mask every base64 string that could be the key or a part of
     * it. */
    for (char *at = f.why; *at;) {
        size_t n = strspn(at, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789+/");
        if (n >= 43 || (!at[n] && strlen(f.why) > PROCESS_WHY_MAX))
            memset(at, '*', n);
        at += n ? n : 1;
    }
    return e == ERR_OK ? e : fail(j, verb, f.why);
}

/* Wraps or unwraps `in` with the cloud service, and appends the result to `out`. */
static enum err call_cloud(struct seal_job *j, bool wraps, struct span in, struct buf *out)
{
    const struct params *p = &j->node->params;
    const char *verb = wraps ? "wrap" : "unwrap";
    struct kms cloud = { .aws_key = p->seal_aws_kms_key,
                         .azure_key = p->seal_azure_key,
                         .stop = &seal_of(j->node)->transit->stop };
    bool good = (wraps ? kms_wrap : kms_unwrap)(&cloud, in, out);
    j->asked_ms = cloud.asked_ms;
    if (!good)
        return fail(j, verb, cloud.why);
    if (wraps ? out->len > SECRET_SEALED_MAX : out->len != CIPHER_KEY)
        return fail(j, verb, "the KMS returned a value of the wrong length");
    return ERR_OK;
}

static enum err unwrap(struct seal_job *j, struct buf *text, struct buf *key)
{
    if (is_cloud(&j->node->params))
        return call_cloud(j, false, span_text(j->sealed), key);
    buf_reset(text);
    buf_text(text, j->sealed);
    enum err e = run_command(j, "unwrap", text);
    if (e == ERR_OK &&
        (!base64_decode_standard_or_url(buf_all(text), key) || key->len != CIPHER_KEY))
        return fail(j, "unwrap", "it must print the 32 bytes of the key in base64");
    return e;
}

static enum err wrap(struct seal_job *j, struct buf *text, struct buf *scratch)
{
    base64_encode(span_of(j->key, CIPHER_KEY), false, scratch);
    enum err e;
    if (is_cloud(&j->node->params)) {
        e = call_cloud(j, true, span_of(j->key, CIPHER_KEY), text);
    } else {
        buf_span(text, buf_all(scratch));
        e = run_command(j, "wrap", text);
    }
    if (e != ERR_OK)
        return e;
    bool is_text = text->len > 0;
    for (size_t i = 0; i < text->len; i++)
        is_text = is_text && text->data[i] >= '\t' && text->data[i] < 0x7f;
    if (!is_text)
        return fail(j, "wrap", "it must print ASCII text, such as base64");
    if (memmem(text->data, text->len, scratch->data, scratch->len))
        return fail(j, "wrap", "it printed the key without encrypting it");
    snprintf(j->sealed, sizeof(j->sealed), "%.*s", SPAN_ARG(*text));
    buf_reset(scratch);
    return ERR_OK;
}

/* Wraps or unwraps the seal key, on a worker thread. After wrapping, it unwraps the result to
 * verify that the key can be recovered. */
void kms_run_seal_job(struct job *job)
{
    struct seal_job *j = (struct seal_job *)job;
    struct alloc heap;
    struct buf text, key;
    alloc_heap(&heap);
    heap.wipes = true;
    buf_open(&text, &heap);
    buf_open(&key, &heap);
    j->err = j->task == SEAL_ENCRYPT_KEY ? wrap(j, &text, &key) : ERR_OK;
    if (j->err == ERR_OK)
        j->err = unwrap(j, &text, &key);
    if (j->err == ERR_OK && j->task == SEAL_DECRYPT_KEY)
        memcpy(j->key, key.data, CIPHER_KEY);
    else if (j->err == ERR_OK && memcmp(j->key, key.data, CIPHER_KEY) != 0)
        j->err = fail(j, "unwrap", "it printed a key that differs from the one that was wrapped");
    buf_close(&text);
    buf_close(&key);
}
