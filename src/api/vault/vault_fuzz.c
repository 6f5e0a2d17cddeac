/* Any request at the door for Vault's clients: "METHOD target" on a line, then headers, an empty
 * line, and the body. It is refused in words of JSON, or asks for what a request may ask. */
#include "api/vault/vault.h"
#include "base/check.h"
#include "wire/json/json.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

enum { HEADERS_MAX = 8 };

/* Up to the byte, which goes too; all when there is none. */
static struct span cut(struct span *s, int byte)
{
    const uint8_t *at = s->len ? memchr(s->data, byte, s->len) : NULL;
    struct span out = at ? span_of(s->data, (size_t)(at - s->data)) : *s;
    *s = span_from(*s, out.len + (at != NULL));
    return out;
}

static void is_json(const struct http_answer *a)
{
    char why[JSONR_WHY_MAX];
    json_t *value;
    CHECK(a->status >= 200 && a->status < 600);
    CHECK(jsonr_read(a->body, &value, why) == ERR_OK);
    json_decref(value);
}

static void refused(enum err e, const char *detail, struct arena *arena)
{
    struct http_answer a;
    vault_problem(e, detail, arena, &a);
    is_json(&a);
}

/* One mount for each engine, in the order of enum vault_engine. */
static const char *const mounts[] = { "",
                                      "sys/",
                                      "cubbyhole/",
                                      "kv/",
                                      "secret/",
                                      "transit/",
                                      "database/",
                                      "pki/",
                                      "auth/token/",
                                      "auth/approle/",
                                      "auth/userpass/",
                                      "auth/jwt/",
                                      "auth/kubernetes/" };
_Static_assert(sizeof(mounts) / sizeof(*mounts) == VAULT_ENGINE_KUBERNETES + 1, "one per engine");

static void asked(const struct http_request *http, const struct vault_request *r,
                  struct arena *arena)
{
    const struct vault_route *route;
    struct vault_names names;
    struct secret_ask a = { 0 };
    struct http_answer out;
    const char *why = NULL;
    enum vault_engine engine = VAULT_ENGINE_KUBERNETES;
    while (!span_starts(span_text(r->path), span_text(mounts[engine])))
        engine--;
    const char *below = r->path + strlen(mounts[engine]);
    if (vault_route_find(engine, r->method, below, arena, &route, &names) != ERR_OK)
        return;
    json_t *given = vault_parse_params(http, r->method, route, arena, &why);
    json_t *in =
        given ? vault_validate_and_convert_param_types(route->fields, given, arena, &why) : NULL;
    CHECK(in || why);
    if (in && (engine == VAULT_ENGINE_KV1 || engine == VAULT_ENGINE_KV2))
        why = vault_kv_parse_request(route->op, r->method, in, arena, &a);
    CHECK(why || (a.n_numbers <= SECRET_VERSIONS_MAX && a.custom.len <= SECRET_CUSTOM_MAX));
    refused(ERR_BAD_REQUEST, why, arena);
    struct vault_answer answer = { .data =
                                       vault_copy_record_fields_with_defaults(route->fields, NULL),
                                   .request_id = "",
                                   .mount_type = names.name,
                                   .repeated = true };
    vault_answer_write(&answer, arena, &out);
    is_json(&out);
    json_decref(answer.data);
    json_decref(given);
    json_decref(in);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct http_header headers[HEADERS_MAX];
    struct http_request r = { .headers = headers };
    struct span s = span_of(data, size), line = cut(&s, '\n');
    struct alloc heap;
    struct arena arena;
    struct vault_request call;
    const char *detail;
    alloc_heap(&heap);
    jsonr_use(&heap);
    arena_open(&arena, &heap);
    r.method = cut(&line, ' ');
    http_target(line, &r.path, &r.query);
    while ((line = cut(&s, '\n')).len && r.header_count < HEADERS_MAX) {
        struct span name = cut(&line, ':');
        headers[r.header_count++] = (struct http_header){ name, http_trim(line) };
    }
    r.body = s;
    enum err e = vault_request_read(&r, false, &arena, &call, &detail);
    if (e == ERR_OK)
        asked(&r, &call, &arena);
    else
        refused(e, detail, &arena);
    arena_close(&arena);
    CHECK(heap.used == 0);
    return 0;
}
