/* The configured OIDC issuers: their settings, their lifecycle, and the choice of issuer for a
 * token. */
#include <stdio.h>
#include <unistd.h>
#include "base/check.h"
#include "base/format.h"
#include "io/charset/charset.h"
#include "node/identity/oidc_int.h"
#include "wire/json/json.h"

enum { FILE_BYTES_MAX = 256 << 10, ISSUER_NAME_MAX = 32 };

const char *oidc_validate_settings(const struct oidc_settings *is, struct oidc_rule *rules,
                                   size_t *n_rules)
{
    if (!fetch_allows(is->issuer))
        return "oidc-issuer must be an https: address";
    /* Refuse credentials in the issuer's URL, because the URL is shown to anyone who tries to log
     * in. */
    const char *host = strstr(is->issuer, "//");
    if (host && host[2 + strcspn(host + 2, "/@")] == '@')
        return "oidc-issuer must not contain a user or a password";
    if (!is->audience[0] && !is->client_id[0])
        return "oidc-issuer requires oidc-client-id, oidc-audience or both, to check the audience "
               "of tokens";
    if (!is->user_claim[0] || strlen(is->user_claim) > 100)
        return "oidc-user-claim must name a claim";
    if (!oidc_parse_role_mappings(span_text(is->map), rules, n_rules))
        return "oidc-map must be a comma-separated list of at most 128 claim=value:role entries";
    if (!oidc_requirements_are_valid(span_text(is->require)))
        return "oidc-require must be a comma-separated list of at most 128 claim=value entries";
    return NULL;
}

const char *oidc_prepare_requests(const struct oidc_settings *is)
{
    if (is->ca_file[0] && access(is->ca_file, R_OK) != 0)
        return "oidc-ca-file cannot be read";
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
    const char *error = oidc_validate_settings(&o->is, o->rules, &o->n_rules);
    return error ? error : oidc_prepare_requests(&o->is);
}

uint8_t oidc_issuer_index(const struct node *n, struct span issuer)
{
    for (uint8_t i = 1; i < OIDC_ISSUERS_MAX && n->state.identity->issuers[i]; i++)
        if (span_is(issuer, n->state.identity->issuers[i]->is.issuer))
            return i;
    return 0;
}

bool oidc_may_be_configured(const struct node *n, struct span url)
{
    return oidc_issuer_index(n, url) || span_is(url, n->params.oidc_issuer) ||
           n->params.oidc_tenants[0];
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
    if (oidc_issuer_index(n, span_text(is.issuer)) || strcmp(is.issuer, n->params.oidc_issuer) == 0)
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
    const char *error = oidc_open_primary(n), *name;
    size_t place = 1;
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
    if (all->issuers[0])
        oidc_renew_due_sessions(all->issuers[0]);
    for (size_t i = 0; i < OIDC_TRIALS; i++)
        if (all->issuers[i])
            oidc_refresh_keys_if_due(all->issuers[i]);
}

const struct oidc *oidc_issuer_of_user(const struct node *n, struct span user)
{
    struct oidc *const *issuers = n->state.identity->issuers;
    if (span_starts(user, SPAN(OIDC_USER_PREFIX)))
        return n->state.identity->oidc;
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
        place = oidc_issuer_index(n, c.issuer);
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
            all.items[all.n++] =
                (struct oidc_mapping){ arena_copy(arena, span_text(issuers[i]->is.issuer)),
                                       ARENA_JOIN(arena, rule->claim, SPAN("="), rule->value,
                                                  rule->also),
                                       arena_copy(arena, rule->role) };
        }
    }
    return all;
}
