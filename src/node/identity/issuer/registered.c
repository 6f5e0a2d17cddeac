/* Keeps this member's issuers in step with their records, and tries new settings. A place in
 * identity.issuers is reused but never freed, because calls and fetches may refer to it. */
#include "core/keys/keys.h"
#include "node/identity/issuer/issuer_int.h"

/* Discovery and the keys must both arrive before the command line gives up. */
enum { TRIAL_FETCH_MS = 2000 };

static struct oidc *find_registered(const struct node *n, struct span name)
{
    struct oidc *const *all = n->state.identity->issuers;
    for (size_t i = OIDC_REGISTERED; i < OIDC_TRIALS && all[i]; i++)
        if (all[i]->record.url.len && span_equal(all[i]->record.name, name))
            return all[i];
    return NULL;
}

static struct oidc *find_free(struct node *n, size_t from, size_t to)
{
    struct oidc **all = n->state.identity->issuers;
    for (size_t i = from; i < to; i++) {
        if (!all[i])
            return oidc_open_issuer(n, i);
        if (!all[i]->record.url.len && (i < OIDC_TRIALS || all[i]->stage == OIDC_IDLE))
            return all[i];
    }
    return NULL;
}

/* An empty record frees the place. */
static void configure(struct oidc *o, const struct issuer *i, int64_t revision)
{
    struct span *const texts[] = { &o->record.name, &o->record.url,      &o->record.audience,
                                   &o->record.ca,   &o->record.keys_url, &o->record.token,
                                   &o->record.keys };
    arena_reset(&o->texts);
    o->record = *i;
    o->revision = revision;
    for (size_t k = 0; k < sizeof(texts) / sizeof(*texts); k++)
        *texts[k] = arena_copy(&o->texts, *texts[k]);
    o->is = (struct oidc_settings){
        "", arena_text(&o->texts, i->url), "", "", "sub", "", "", "", "", ""
    };
    oidc_restart_fetching(o);
}

/* The withdrawal of its keys ends the streams of an issuer's tokens. */
static void unregister(struct oidc *o)
{
    oidc_withdraw_keys(o);
    configure(o, &(struct issuer){ .name = SPAN_NONE }, 0);
}

static void follow_record(struct node *n, const struct kv_version *record)
{
    struct issuer i;
    struct oidc *o = find_registered(n, span_from(kv_key(record), keys_prefix(KEYS_ISSUER).len));
    if (o && o->revision == record->mod_revision)
        return;
    bool valid = issuer_parse_record(record, &n->turn, &i);
    if (o &&
        !(valid && span_equal(o->record.url, i.url) && span_equal(o->record.audience, i.audience)))
        unregister(o);
    if (!valid)
        return;
    o = o ? o : find_free(n, OIDC_REGISTERED, OIDC_TRIALS);
    if (o)
        configure(o, &i, record->mod_revision);
}

void issuers_reload(struct node *n)
{
    struct oidc **all = n->state.identity->issuers;
    for (size_t i = OIDC_REGISTERED; i < OIDC_TRIALS && all[i]; i++)
        if (all[i]->record.url.len &&
            !kv_get(n->machine.kv, issuer_store_key(all[i]->record.name, &n->turn), 0))
            unregister(all[i]);
    struct kv_range_result records = issuer_list(n->machine.kv, &n->turn);
    for (size_t i = 0; i < records.n; i++)
        follow_record(n, records.items[i]);
}

void issuers_on_keys_changed(struct node *n, const struct kv_change *changes, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        if (span_starts(kv_key(changes[i].now), keys_prefix(KEYS_ISSUER))) {
            issuers_reload(n);
            return;
        }
    }
}

const char *issuer_last_error(const struct node *n, struct span name)
{
    const struct oidc *o = find_registered(n, name);
    return o && o->why[0] ? o->why : NULL;
}

/* ---- trials ---- */

struct oidc *issuer_trial_start(struct node *n, const struct issuer *i, void (*done)(void *),
                                void *context)
{
    struct oidc *o = find_free(n, OIDC_TRIALS, OIDC_PLACES);
    struct issuer nameless = *i; /* Its keys must not be taken for those of a registered issuer. */
    if (!o)
        return NULL;
    nameless.name = SPAN_NONE;
    o->job.fetch.timeout_ms = TRIAL_FETCH_MS;
    o->job.fetch.retry_ms = 0;
    o->on_tried = done;
    o->context = context;
    configure(o, &nameless, 0);
    return o;
}

bool issuer_trial_is_over(const struct oidc *trial, const char **why)
{
    *why = trial->keys.n ? NULL : trial->why;
    return trial->stage == OIDC_IDLE;
}

void issuer_trial_end(struct oidc *trial)
{
    trial->on_tried = NULL;
    oidc_discard_keys(trial);
    configure(trial, &(struct issuer){ .name = SPAN_NONE }, 0);
}
