/* The configured OIDC issuers: their settings, their lifecycle, and the choice of issuer for a
 * token. */
#include <stdio.h>
#include <unistd.h>
#include "base/check.h"
#include "base/format.h"
#include "io/charset/charset.h"
#include "node/identity/oidc_int.h"
#include "wire/json/json.h"

enum { SECRET_MAX = 4096, FILE_BYTES_MAX = 256 << 10, ISSUER_NAME_MAX = 32 };

/* Reads the client secret from the first line of the file, which should be readable only by its
 * owner. */
static bool read_secret(struct oidc *o, const char *path)
{
    FILE *f = fopen(path, "re");
    struct buf bytes;
    struct arena arena;
    struct span text;
    buf_open(&bytes, &o->node->alloc);
    arena_open(&arena, &o->node->alloc);
    for (int c; f && bytes.len < FILE_BYTES_MAX && (c = getc(f)) != EOF;)
        buf_u8(&bytes, (uint8_t)c);
    if (f)
        fclose(f);
    /* A secret that is not text is used as it is. */
    if (charset_decode(buf_all(&bytes), NULL, &arena, &text))
        text = buf_all(&bytes);
    struct span rest = text;
    buf_span(&o->secret, span_cut(&rest, '\n'));
    if (text.len)
        mem_wipe((void *)(uintptr_t)text.data, text.len);
    buf_close_wiped(&bytes);
    arena_close(&arena);
    return o->secret.len > 0 && o->secret.len <= SECRET_MAX;
}

static const char *validate_settings(struct oidc *o)
{
    const struct params *p = &o->node->params;
    if (!fetch_allows(o->is.issuer))
        return "oidc-issuer must be an https: address";
    /* Refuse credentials in the issuer's URL, because the URL is shown to anyone who tries to log
     * in. */
    const char *host = strstr(o->is.issuer, "//");
    if (host && host[2 + strcspn(host + 2, "/@")] == '@')
        return "oidc-issuer must not contain a user or a password";
    if (!o->is.audience[0] && !o->is.client_id[0])
        return "oidc-issuer requires oidc-client-id, oidc-audience or both, to check the audience "
               "of tokens";
    if (!o->is.user_claim[0] || strlen(o->is.user_claim) > 100)
        return "oidc-user-claim must name a claim";
    if (!oidc_parse_role_mappings(span_text(o->is.map), o->rules, &o->n_rules))
        return "oidc-map must be a comma-separated list of at most 128 claim=value:role entries";
    if (!oidc_requirements_are_valid(span_text(o->is.require)))
        return "oidc-require must be a comma-separated list of at most 128 claim=value entries";
    if (o->is.ca_file[0] && access(o->is.ca_file, R_OK) != 0)
        return "oidc-ca-file cannot be read";
    if (!o->is.name[0] && p->oidc_client_secret_file[0] &&
        !read_secret(o, p->oidc_client_secret_file))
        return "oidc-client-secret-file cannot be read, is empty or too long";
    return fetch_load();
}

struct oidc *oidc_open_issuer(struct node *n, size_t place)
{
    struct oidc *o = n->state.identity->issuers[place] = mem_zero(&n->alloc, sizeof(*o));
    o->node = n;
    o->key_worker = thread_pool_open(&n->alloc, n->loop, "confman-oidc", THREAD_NORMAL, 1);
    o->token_workers =
        thread_pool_open(&n->alloc, n->loop, "confman-oidc", THREAD_NORMAL, OIDC_CODE_THREADS);
    buf_open(&o->secret, &n->alloc);
    arena_open(&o->texts, &n->alloc);
    arena_open(&o->found, &n->alloc);
    arena_open(&o->ids, &n->alloc);
    oidc_init_http_request(&o->job, "");
    return o;
}

/* Sets up the OIDC issuer at index `place`. Returns an error message if its settings are invalid,
 * and otherwise NULL. */
static const char *add_issuer(struct node *n, size_t place, struct oidc_settings is)
{
    struct oidc *o = oidc_open_issuer(n, place);
    const char **texts[] = { &is.name, &is.issuer,  &is.audience, &is.user_claim,
                             &is.map,  &is.ca_file, &is.require,  &is.groups_claim };
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        *texts[i] = arena_text(&o->texts, span_text(*texts[i]));
    o->is = is;
    o->job.fetch.ca_file = is.ca_file;
    snprintf(o->audiences, sizeof(o->audiences), "%s,%s", is.audience, is.client_id);
    return validate_settings(o);
}

/* Returns the index of the issuer with this URL. Issuers from --oidc-issuers-file are numbered from
 * 1. If none of them matches, returns 0, which stands for --oidc-issuer. */
static uint8_t issuer_index(const struct node *n, struct span issuer)
{
    for (uint8_t i = 1; i < OIDC_ISSUERS_MAX && n->state.identity->issuers[i]; i++)
        if (span_is(issuer, n->state.identity->issuers[i]->is.issuer))
            return i;
    return 0;
}

bool oidc_may_be_configured(const struct node *n, struct span url)
{
    return issuer_index(n, url) || span_is(url, n->params.oidc_issuer) || n->params.oidc_tenants[0];
}

bool oidc_has_configured_issuers(const struct node *n)
{
    return n->state.identity->oidc || n->state.identity->issuers[1];
}

static const char *add_entry(struct node *n, size_t place, const char *name, json_t *entry)
{
    struct oidc_settings is = { name, "", "", "", "sub", "", "", "", "", "groups" };
    if (place == OIDC_ISSUERS_MAX)
        return "the file can have at most 15 issuers";
    if (!bearer_name_good(span_text(name)) || strlen(name) > ISSUER_NAME_MAX)
        return "a name has 1 to 32 letters, digits, dots, hyphens and underscores";
    if (json_unpack(entry, "{sssss?ss?ss?ss?ss?s!}", "issuer", &is.issuer, "audience", &is.audience,
                    "user-claim", &is.user_claim, "map", &is.map, "ca-file", &is.ca_file, "require",
                    &is.require, "groups-claim", &is.groups_claim) != 0 ||
        strlen(is.audience) >= PARAM_TEXT_MAX)
        return "it needs the strings issuer and audience, and may have user-claim, groups-claim, "
               "require, map and ca-file";
    if (issuer_index(n, span_text(is.issuer)) || strcmp(is.issuer, n->params.oidc_issuer) == 0)
        return "its issuer is named twice";
    return add_issuer(n, place, is);
}

static json_t *read_file(struct node *n, char *why)
{
    char syntax[JSONR_WHY_MAX] = "it must hold one JSON object";
    const char *error = "it cannot be read, or has more than 256 KiB";
    uint8_t *bytes = arena_alloc(&n->turn, FILE_BYTES_MAX);
    FILE *f = fopen(n->params.oidc_issuers_file, "re");
    struct span text = span_of(bytes, f ? fread(bytes, 1, FILE_BYTES_MAX, f) : 0);
    json_t *all = NULL;
    if (f && feof(f) && (error = charset_decode(text, NULL, &n->turn, &text)) == NULL)
        error = jsonr_read(text, &all, syntax) == ERR_OK && json_is_object(all) ? NULL : syntax;
    if (f)
        fclose(f);
    if (!error)
        return all;
    snprintf(why, KEY_WHY_MAX, "oidc-issuers-file: %s", error);
    json_decref(all);
    return NULL;
}

bool oidc_open(struct node *n, char *why)
{
    const struct params *p = &n->params;
    struct oidc_settings own = {
        "",          p->oidc_issuer,  p->oidc_audience, p->oidc_client_id, p->oidc_user_claim,
        p->oidc_map, p->oidc_tenants, p->oidc_ca_file,  p->oidc_require,   p->oidc_groups_claim
    };
    const char *error = p->oidc_issuer[0] ? add_issuer(n, 0, own) : NULL, *name;
    size_t place = 1;
    n->state.identity->oidc = n->state.identity->issuers[0];
    if (p->oidc_require[0] && !p->oidc_issuer[0])
        error = "oidc-require needs oidc-issuer; in oidc-issuers-file, set \"require\" instead";
    if (error)
        snprintf(why, KEY_WHY_MAX, "%s", error);
    if (error || !p->oidc_issuers_file[0])
        return !error;
    json_t *all = read_file(n, why), *entry;
    if (!all)
        return false;
    json_object_foreach(all, name, entry)
    {
        if (!error && (error = add_entry(n, place++, name, entry)))
            snprintf(why, KEY_WHY_MAX, "oidc-issuers-file: \"%.100s\": %s", name, error);
    }
    json_decref(all);
    return !error;
}

static void close_issuer(struct node *n, struct oidc *o)
{
    CHECK(o->waiting == 0);
    o->ending = true;
    thread_close(o->key_worker);
    thread_drain(o->token_workers);
    thread_close(o->token_workers);
    oidc_free_sessions(o);
    oidc_free_http_request(&o->job);
    oidc_discard_keys(o);
    VEC_CLOSE(&o->keys, &n->alloc);
    arena_close(&o->found);
    arena_close(&o->ids);
    arena_close(&o->texts);
    buf_close_wiped(&o->secret);
    mem_free(&n->alloc, o, sizeof(*o));
}

void oidc_close(struct node *n)
{
    struct identity *all = n->state.identity;
    for (size_t i = 0; i < OIDC_PLACES; i++) {
        if (all->issuers[i])
            close_issuer(n, all->issuers[i]);
        all->issuers[i] = NULL;
    }
    all->oidc = NULL;
}

void oidc_tick(struct node *n)
{
    struct identity *all = n->state.identity;
    if (all->oidc)
        oidc_renew_due_sessions(all->oidc);
    for (size_t i = 0; i < OIDC_TRIALS; i++)
        if (all->issuers[i])
            oidc_refresh_keys_if_due(all->issuers[i]);
}

const struct oidc *oidc_issuer_of_user(const struct node *n, struct span user)
{
    struct oidc *const *issuers = n->state.identity->issuers;
    if (span_starts(user, SPAN(OIDC_USER_PREFIX)))
        return issuers[0];
    struct span prefix = span_cut(&user, ':');
    if (!span_is(span_cut(&prefix, '-'), "oidc"))
        return NULL;
    for (size_t i = 1; i < OIDC_ISSUERS_MAX && issuers[i]; i++)
        if (span_is(prefix, issuers[i]->is.name))
            return issuers[i];
    return NULL;
}

struct oidc *oidc_get_caller_issuer(const struct call *call)
{
    return call->node->state.identity->issuers[call->caller.issuer];
}

/* Chooses the OIDC issuer that verifies the call's token. A token from an unknown issuer is
 * assigned to the first issuer, which rejects it. */
void oidc_select_issuer(struct call *call, struct span token)
{
    struct node *n = call->node;
    struct jwt_parts parts;
    struct oidc_claims c;
    uint8_t place = 0;
    if (n->state.identity->issuers[1] && !call->caller.by_login &&
        jwt_split(token, &n->turn, &parts) == ERR_OK &&
        oidc_parse_claims(parts.claims, SPAN_NONE, SPAN("sub"), NULL, 0, &n->turn, &c) == ERR_OK)
        place = issuer_index(n, c.issuer);
    call->caller.issuer = place ? place : !n->state.identity->oidc;
}

struct oidc_mappings oidc_list_mappings(const struct node *n, struct arena *arena)
{
    struct oidc *const *issuers = n->state.identity->issuers;
    size_t count = 0;
    for (size_t i = 0; i < OIDC_ISSUERS_MAX; i++)
        count += issuers[i] ? issuers[i]->n_rules : 0;
    struct oidc_mappings all = { ARENA_ARRAY(arena, struct oidc_mapping, count + 1), 0 };
    for (size_t i = 0; i < OIDC_ISSUERS_MAX; i++) {
        for (size_t k = 0; issuers[i] && k < issuers[i]->n_rules; k++) {
            const struct oidc_rule *rule = &issuers[i]->rules[k];
            all.items[all.n++] = (struct oidc_mapping){
                span_text(issuers[i]->is.issuer),
                ARENA_JOIN(arena, rule->claim, SPAN("="), rule->value, rule->also), rule->role
            };
        }
    }
    return all;
}
