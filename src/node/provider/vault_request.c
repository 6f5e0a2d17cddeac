/* One request to the external Vault. Vault's error texts are not passed on, because they may quote
 * a secret. */
#include "base/format.h"
#include "base/text.h"
#include "io/cipher/cipher.h"
#include "link/transit/transit.h"
#include "node/provider/provider_int.h"

static const char *describe_status(struct vault_request *r)
{
    if (r->status == 404)
        return "it has no such secret (paths of KV version 2 have /data/ in them)";
    if (r->status == 403)
        return "the server's token has expired, or its policy lacks the path";
    return arena_format(&r->arena, "it answered HTTP %d", r->status);
}

static const char *send_request(struct vault_request *r, struct buf *answer)
{
    const struct params *p = r->params;
    char *token = arena_zero(&r->arena, TRANSIT_TOKEN_MAX + 1), why[CIPHER_WHY_MAX];
    if (cipher_text_file(p->reference_vault_token_file, token, TRANSIT_TOKEN_MAX + 1, why) !=
        ERR_OK)
        return arena_format(&r->arena, "the token: %s", why);
    if (!transit_token_good(span_text(token)))
        return "the first line of reference-vault-token-file is not a token";
    struct fetch f = {
        .url = r->url,
        .json = r->body,
        .headers = { "X-Vault-Request: true", arena_format(&r->arena, "X-Vault-Token: %s", token),
                     arena_format(&r->arena, "X-Vault-Namespace: %s",
                                  p->reference_vault_namespace) },
        .n_headers = p->reference_vault_namespace[0] ? 3 : 2,
        .stop = r->stop,
        .ca_file = p->reference_vault_ca_file,
        .timeout_ms = PROVIDER_REQUEST_MS,
        .retry_ms = FETCH_BRIEF_RETRY_MS,
        .idempotent = true, /* the only POST renews a lease */
        .bytes_max = PROVIDER_ANSWER_MAX,
        .body = answer,
    };
    if (fetch_do(&f) != ERR_OK)
        return arena_text(&r->arena, span_text(f.why));
    r->status = f.status;
    if (f.status != 200)
        return describe_status(r);
    bool good = secret_provider_parse_response(arena_copy(&r->arena, buf_all(answer)), &r->arena,
                                               &r->answer);
    return good && (r->body || r->answer.data.len) ? NULL : "its response is not a secret";
}

/* Sends the request to Vault, unless its callers have already timed out. That happens when it was
 * queued behind requests that Vault did not answer. */
static void request_run(struct job *job)
{
    struct vault_request *r = (struct vault_request *)job;
    struct buf answer;
    bool late = atomic_load(r->stop) || loop_lasting_ms() - r->requested_ms > PROVIDER_WAIT_MS;
    buf_open(&answer, &r->heap);
    r->why = late ? "it does not answer in time" : send_request(r, &answer);
    buf_close(&answer);
}

struct vault_request *vault_request_open(struct node *n, struct span path, struct span body)
{
    struct vault_request *r = mem_zero(&n->alloc, sizeof(*r));
    struct buf url;
    r->job.run = request_run;
    r->params = &n->params;
    r->requested_ms = loop_lasting_ms();
    alloc_heap(&r->heap);
    r->heap.wipes = true;
    arena_open(&r->arena, &r->heap);
    buf_open(&url, &r->heap);
    buf_text(&url, n->params.reference_vault_address);
    buf_text(&url, url.data[url.len - 1] == '/' ? "v1/" : "/v1/");
    percent_encode(path, "~/", &url);
    r->url = arena_take_text(&r->arena, &url);
    r->body = body.len ? arena_text(&r->arena, body) : NULL;
    return r;
}

void vault_request_close(struct node *n, struct vault_request *r)
{
    if (!r)
        return;
    arena_close(&r->arena);
    mem_free(&n->alloc, r, sizeof(*r));
}
