/* A client's beginning and end. */
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include "io/file/token.h"
#include "libconfman/confman_int.h"
#include "wire/protobuf/protobuf.h"

enum { TOKEN_FILE_MS = 1000 };

struct opening {
    struct confman_options *o; /* a copy with all members, also if the caller's has fewer */
    struct alloc heap;
    struct arena arena;
    struct confman *c;
    struct confman_error *error, own;
};

static enum confman_code take_endpoints(struct opening *p, const char *list)
{
    struct confman *c = p->c;
    bool fallback = false;
    while (*list) {
        size_t n = strcspn(list, ",;");
        struct tcp_address a;
        bool tls;
        if (c->n_endpoints == ENDPOINTS_MAX || n >= TCP_ADDRESS_MAX)
            return error_set(p->error, CONFMAN_INVALID, "at most %d endpoints", (int)ENDPOINTS_MAX);
        char *address = c->endpoints[c->n_endpoints].address;
        memcpy(address, list, n);
        address[n] = 0;
        if (tcp_parse(address, &a, &tls) != ERR_OK)
            return error_set(p->error, CONFMAN_INVALID,
                             "endpoint \"%.100s\" is not HOST:PORT, "
                             "https://HOST:PORT or unix:PATH",
                             address);
        tls = tls || p->o->ca_file || p->o->insecure_skip_verify;
        if (tls != c->secure && c->n_endpoints)
            return error_set(p->error, CONFMAN_INVALID,
                             "some endpoints are https and some are not");
        c->secure = tls;
        c->n_endpoints++;
        c->n_preferred += !fallback;
        fallback = fallback || list[n] == ';';
        list += n + (list[n] != 0);
    }
    return c->n_endpoints ? CONFMAN_OK
                          : error_set(p->error, CONFMAN_INVALID, "there is no endpoint");
}

static enum confman_code take_tls(struct opening *p)
{
    char why[TLS_WHY_MAX];
    struct tls_options t = { .cert_file = p->o->cert_file,
                             .key_file = p->o->key_file,
                             .ca_file = p->o->ca_file,
                             .client = true,
                             .skip_verify = p->o->insecure_skip_verify != 0 };
    if (!p->c->secure || tls_context_open(&t, &p->c->tls, why) == ERR_OK)
        return CONFMAN_OK;
    p->c->tls = NULL;
    return error_set(p->error, CONFMAN_INVALID, "TLS: %.240s", why);
}

/* A token goes into a header: what could end that is none. */
static bool is_token(const char *text)
{
    for (const char *p = text; *p; p++)
        if ((unsigned char)*p <= 0x20 || (unsigned char)*p >= 0x7f)
            return false;
    return strlen(text) < 16384;
}

/* A project's key has the form "cmk_PROJECT--KEY_ID_SECRET". */
static void note_key_name(struct confman *c, const char *token)
{
    int len = token && strncmp(token, "cmk_", 4) == 0 ? (int)strcspn(token + 4, "_") : 0;
    snprintf(c->key_name, sizeof(c->key_name), "%.*s", len, len ? token + 4 : "");
    if (!strstr(c->key_name, "--"))
        c->key_name[0] = 0;
}

char *environment_label(struct confman *c, const char *environment)
{
    char label[sizeof(KEY_LABEL) + KEY_NAME_BYTES] = "default";
    monitor_enter(c->monitor);
    if (c->key_name[0])
        snprintf(label, sizeof(label), KEY_LABEL "%s", c->key_name);
    monitor_leave(c->monitor);
    return strdup(environment ? environment : label);
}

void client_reread_token(struct confman *c)
{
    char token[TOKEN_FILE_MAX];
    if (!c->token_file || client_now(c) - c->token_read_ms < TOKEN_FILE_MS)
        return;
    c->token_read_ms = client_now(c);
    /* The file may be missing or empty while it is being replaced. */
    if (!token_file_read(c->token_file, token) && !span_is(buf_all(&c->token), token)) {
        buf_reset(&c->token);
        buf_text(&c->token, token);
        c->stream_stale = true; /* The server ends it when the old token expires. */
        monitor_enter(c->monitor);
        note_key_name(c, token);
        monitor_leave(c->monitor);
    }
    explicit_bzero(token, sizeof(token));
}

struct token_work {
    struct work work;
    const char *token;
};

static void do_token(void *context)
{
    struct token_work *t = context;
    struct confman *c = t->work.c;
    char *copy = t->token && t->token[0] && is_token(t->token) ? strdup(t->token) : NULL;
    if (!copy) {
        error_set(t->work.error, CONFMAN_INVALID, "this is no token");
        return;
    }
    monitor_enter(c->monitor);
    char *before = c->next_token;
    c->next_token = copy;
    note_key_name(c, copy);
    if (!c->broken)
        loop_wake(c->loop);
    monitor_leave(c->monitor);
    free(before);
}

enum confman_code confman_token(struct confman *c, const char *token, struct confman_error *error)
{
    struct token_work t = { .token = token };
    return work_run(&t.work, c, error, do_token);
}

/* Whose acknowledgements these are: by default the program's, and of this process and client. */
static bool take_names(struct opening *p)
{
    struct confman *c = p->c;
    const struct confman_options *o = p->o;
    const char *client = o->client;
    const char *instance = o->instance;
    char host[NAME_MAX_BYTES / 2];
    monitor_names(c->name, sizeof(c->name), host, sizeof(host));
    snprintf(c->instance, sizeof(c->instance), "%s/%d/%012llx", host, monitor_process(),
             (unsigned long long)(c->random >> 16));
    if (client && client[0])
        snprintf(c->name, sizeof(c->name), "%s", client);
    if (instance)
        snprintf(c->instance, sizeof(c->instance), "%s", instance);
    bool whole = (!client || strlen(client) <= NAME_MAX_BYTES) &&
                 (!instance || strlen(instance) <= NAME_MAX_BYTES);
    if (!whole || !utf8_valid(span_text(c->name)) || !utf8_valid(span_text(c->instance)))
        error_set(p->error, CONFMAN_INVALID, "client and instance have at most 128 bytes of UTF-8");
    const char *why = labels_init_from_options(c, o->labels, host);
    if (why)
        error_set(p->error, CONFMAN_INVALID, "%s", why);
    return p->error->code == CONFMAN_OK;
}

static char *copy_text(const char *text)
{
    char *copy = text ? strdup(text) : NULL;
    CHECK(copy || !text);
    return copy;
}

static bool take_project(struct opening *p)
{
    struct confman *c = p->c;
    c->environment = copy_text(p->o->environment);
    c->project = copy_text(p->o->project && p->o->project[0] ? p->o->project : NULL);
    if (c->project && (!is_token(c->project) || (c->environment && !is_token(c->environment))))
        error_set(p->error, CONFMAN_INVALID,
                  "the name of the project or environment has characters that no name has");
    return p->error->code == CONFMAN_OK;
}

static enum confman_code take_variables(struct opening *p)
{
    if (p->o->ignore_variables)
        return CONFMAN_OK;
    p->c->cache_file = copy_text(variable_value("CONFMAN_CACHE_FILE"));
    return variables_complete_options(p->o, &p->arena, p->error);
}

static enum confman_code take_credentials(struct opening *p)
{
    struct confman *c = p->c;
    struct confman_options *o = p->o;
    if (o->token_file && (o->token || o->user))
        return error_set(p->error, CONFMAN_INVALID,
                         "the credentials conflict; set only one of token, token_file and user, or "
                         "of their CONFMAN_ variables");
    if (o->token_file) {
        char *token = arena_alloc(&p->arena, TOKEN_FILE_MAX);
        const char *why = token_file_read(o->token_file, token);
        if (why)
            return error_set(p->error, CONFMAN_INVALID, "the token file %.150s: %s", o->token_file,
                             why);
        o->token = token;
        struct stat s; /* A pipe can be read only once. */
        if (stat(o->token_file, &s) == 0 && S_ISREG(s.st_mode))
            c->token_file = copy_text(o->token_file);
    }
    if (o->token && !is_token(o->token))
        return error_set(p->error, CONFMAN_INVALID, "the token has characters that no token has");
    note_key_name(c, o->token);
    if (o->token) {
        buf_text(&c->token, o->token);
    } else if (o->user) {
        buf_text(&c->user, o->user);
        buf_text(&c->password, o->password ? o->password : "");
    }
    return CONFMAN_OK;
}

static void do_open(void *context)
{
    struct opening *p = context;
    struct confman *c = p->c;
    const struct confman_options *o = p->o;
    alloc_heap(&c->alloc);
    buf_open(&c->stream, &c->alloc);
    buf_open(&c->labels, &c->alloc);
    buf_open(&c->user, &c->alloc);
    buf_open(&c->password, &c->alloc);
    buf_open(&c->token, &c->alloc);
    alloc_heap(&p->heap);
    arena_open(&p->arena, &p->heap);
    if (take_variables(p) != CONFMAN_OK)
        return;
    c->incoming_end = &c->incoming;
    c->process = monitor_process();
    c->timeout_ms = o->timeout_ms > 0 ? o->timeout_ms : TIMEOUT_MS;
    c->random = loop_random() | 1;
    c->next_copy = 1;
    c->stay = o->stay;
    c->strict = o->strict_reads;
    if (!take_project(p) || !take_names(p) || take_credentials(p) != CONFMAN_OK)
        return;
    if (take_endpoints(p, o->endpoints ? o->endpoints : "127.0.0.1:2379") != CONFMAN_OK ||
        take_tls(p) != CONFMAN_OK)
        return;
    /* So that not all of a fleet are at the first one. */
    c->next_endpoint = (int)(c->random % (uint64_t)c->n_preferred);
    c->monitor = monitor_open();
    c->loop = c->monitor ? loop_open(&c->alloc) : NULL;
    bool alone = o->own_loop;
    if (c->loop && alone)
        client_start(c);
    else if (c->loop)
        c->thread = monitor_start(client_run, c);
    if (!c->loop || (!c->thread && !alone))
        error_set(p->error, CONFMAN_NO_MEMORY, "no thread can be started");
}

/* Nobody else has it any more. */
static void free_all(struct confman *c)
{
    struct buf *secrets[] = { &c->token, &c->password, &c->user, &c->labels, &c->stream };
    for (size_t i = 0; i < sizeof(secrets) / sizeof(secrets[0]); i++) {
        if (secrets[i]->cap)
            explicit_bzero(secrets[i]->data, secrets[i]->cap);
        if (secrets[i]->alloc)
            buf_close(secrets[i]);
    }
    free(c->next_token);
    free(c->environment);
    free(c->project);
    free(c->cache_file);
    free(c->token_file);
    if (c->loop)
        loop_close(c->loop);
    if (c->tls)
        tls_context_close(c->tls);
    if (c->monitor)
        monitor_close(c->monitor);
    free(c);
}

enum confman_code confman_open(const struct confman_options *options, struct confman **out,
                               struct confman_error *error)
{
    struct confman_options all = CONFMAN_OPTIONS;
    struct opening p = { .o = &all, .error = error };
    struct check_catch bug;
    if (!p.error)
        p.error = &p.own;
    *p.error = (struct confman_error){ .code = CONFMAN_OK };
    if (!out || (options && options->size < offsetof(struct confman_options, client)))
        return error_set(p.error, CONFMAN_MISUSE, "out is NULL, or options is not CONFMAN_OPTIONS");
    if (options)
        memcpy(&all, options, options->size < sizeof(all) ? options->size : sizeof(all));
    *out = NULL;
    p.c = calloc(1, sizeof(*p.c));
    if (!p.c)
        return error_set(p.error, CONFMAN_NO_MEMORY, "no memory");
    if (check_caught(do_open, &p, &bug)) /* what it has got is lost */
        return error_set(p.error, CONFMAN_BUG,
                         "no descriptor or no memory, or a bug of libconfman: %.180s", bug.what);
    arena_close(&p.arena);
    if (p.error->code != CONFMAN_OK)
        free_all(p.c);
    else
        *out = p.c;
    return p.error->code;
}

static void do_close(void *context)
{
    struct confman *c = context;
    monitor_enter(c->monitor);
    c->closing = true;
    bool broken = c->broken;
    if (!broken)
        loop_wake(c->loop);
    monitor_leave(c->monitor);
    if (c->thread)
        monitor_join(c->thread);
    else
        client_end(c);
    if (!c->broken)
        free_all(c);
}

void confman_close(struct confman *c)
{
    struct check_catch bug;
    if (c && c->process == monitor_process() && !client_inside(c))
        (void)check_caught(do_close, c, &bug);
}
