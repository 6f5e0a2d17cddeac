/* Parses --auth-token, and sets up the caches and workers of logins. */
#include "node/identity/login_int.h"
#include <stdio.h>
#include "base/time.h"

#define JWT_TTL_MAX_MS (366LL * 24 * 3600 * 1000)
enum { ETCD_TOKEN_TTL_MS = 5 * 60 * 1000, WORKING_DAY_MS = 12 * 3600 * 1000 };

/* A TTL that the operator has set applies to people too. */
static void set_lifetimes(struct node *n, int64_t ttl_ms)
{
    struct logins *l = &n->state.identity->logins;
    l->ttl_ms = ttl_ms ? ttl_ms : ETCD_TOKEN_TTL_MS;
    l->session_ms = ttl_ms || n->params.auth_token_ttl_s ? l->ttl_ms : WORKING_DAY_MS;
}

struct jwt_options {
    const char *public_file, *private_file, *method;
    int64_t ttl_ms;
};

static bool read_option(struct jwt_options *o, const char *name, const char *value)
{
    if (strcmp(name, "pub-key") == 0)
        o->public_file = value;
    else if (strcmp(name, "priv-key") == 0)
        o->private_file = value;
    else if (strcmp(name, "sign-method") == 0)
        o->method = value;
    else
        return strcmp(name, "ttl") == 0 && duration_parse_ms(span_text(value), 0, &o->ttl_ms) &&
               o->ttl_ms > 0 && o->ttl_ms <= JWT_TTL_MAX_MS;
    return true;
}

/* Parses "jwt,pub-key=F,priv-key=F,sign-method=M,ttl=5m", as in etcd's --auth-token. */
static bool open_jwt(struct node *n, char *list, char *why)
{
    struct jwt_options o = { "", "", "", 0 };
    char *rest = list;
    if (!list[0]) {
        snprintf(why, KEY_WHY_MAX,
                 "auth-token: jwt needs a signing method and a key, such as "
                 "jwt,sign-method=ES256,priv-key=FILE");
        return false;
    }
    for (char *one; (one = strsep(&rest, ",")) != NULL;) {
        char *value = strchr(one, '=');
        if (value)
            *value++ = 0;
        if (!value || !read_option(&o, one, value)) {
            snprintf(why, KEY_WHY_MAX,
                     "auth-token: \"%.100s\" is not pub-key=FILE, priv-key=FILE, "
                     "sign-method=NAME or ttl=DURATION (such as 5m)",
                     one);
            return false;
        }
    }
    set_lifetimes(n, o.ttl_ms);
    return key_open(o.method, o.public_file, o.private_file, &n->state.identity->logins.key, why) ==
           ERR_OK;
}

bool login_open(struct node *n, char *why)
{
    struct logins *l = &n->state.identity->logins;
    char text[PARAM_TEXT_MAX], *rest = text;
    token_cache_open(&l->simple, &n->alloc, TOKENS_MAX);
    token_cache_open(&l->seen, &n->alloc, TOKENS_MAX);
    token_cache_open(&l->passwords, &n->alloc, TOKENS_MAX);
    token_cache_open(&l->certificates, &n->alloc, TOKENS_MAX);
    password_revisions_open(&l->ages, &n->alloc);
    set_lifetimes(n, n->params.auth_token_ttl_s * 1000);
    login_open_workers(n);
    login_fill_random(l->salt, sizeof(l->salt));
    snprintf(text, sizeof(text), "%s", n->params.auth_token);
    const char *kind = strsep(&rest, ",");
    if (strcmp(kind, "jwt") == 0)
        return open_jwt(n, rest ? rest : text + strlen(text), why);
    if (strcmp(kind, "simple") == 0 && !rest)
        return true;
    snprintf(why, KEY_WHY_MAX, "auth-token: \"%.100s\" is neither simple nor jwt,...",
             n->params.auth_token);
    return false;
}
