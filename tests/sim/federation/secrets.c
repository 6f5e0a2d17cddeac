/* Two workloads that depend on key rings. Namespaces and transit keys are created and rotated
 * throughout the run, so that two homes do it at once.
 *
 * - An acknowledged secret is readable in every region, or becomes readable when a conflict of its
 *   path is restored. No read ever reports a damaged secret.
 * - A version of a secret never names two values.
 * - Every ciphertext of the transit engine decrypts in every region. */
#include "federation.h"

enum {
    RING_LIFE_S = 6,     /* how often a new namespace and a new transit key come into use */
    WRITES_PER_PATH = 6, /* fewer than the versions that a secret keeps */
};

/* Returns the number of one of the three newest namespaces or transit keys. */
static int choose_ring(void)
{
    return (int)(world_us / (RING_LIFE_S * SECOND) + world_between(0, 2));
}

/* ---- secrets ---- */

struct secret_write {
    struct secret_write *next;
    const char *url, *store_key, *value;
    int64_t version; /* 0 unless it was acknowledged */
    bool overwritten_by_restore, found;
};
static struct secret_write *secrets;
static int n_secrets;

static void open_secrets(void)
{
    secrets = NULL;
    n_secrets = 0;
}

static void check_not_damaged(int region, const char *line, const struct response *r)
{
    if (span_is(jdoc_get_text(r->json, "code"), "corrupt") || strstr(r->body, "damaged"))
        report("damaged", "%s in %s: %s", line, region_names[region], r->body);
}

static void on_secret_response(struct client *c, const struct response *r)
{
    struct secret_write *w = c->operation;
    check_not_damaged(c->region, c->exchange.query.line, r);
    if (!w || !succeeded(r))
        return;
    w->version = jdoc_get_uint(r->json, "version", 0);
    CHECK(w->version);
    for (const struct secret_write *other = secrets; other; other = other->next)
        if (other != w && other->version == w->version && strcmp(other->url, w->url) == 0)
            report("secret version", "version %lld of %s names both %s and %s",
                   (long long)w->version, w->url, other->value, w->value);
}

static struct query write_secret(struct client *c)
{
    struct secret_write *w = ARENA_NEW(&memory, struct secret_write);
    int serial = n_secrets++, ring = choose_ring();
    const char *path = FORMAT("own%d", serial);
    if (world_chance(40)) { /* a path that several clients write */
        path = FORMAT("common%d", serial / WRITES_PER_PATH);
        ring = serial / WRITES_PER_PATH % 2;
    }
    *w = (struct secret_write){ .next = secrets,
                                .url = FORMAT("/v1/secrets/%s?namespace=n%d", path, ring),
                                .store_key = FORMAT("confman/secret/n%d/%s", ring, path),
                                .value = FORMAT("s%d", serial) };
    c->operation = secrets = w;
    return (struct query){ .line = FORMAT("PUT %s", w->url),
                           .body = FORMAT("{\"data\":{\"value\":\"%s\"}}", w->value) };
}

static const struct secret_write *any_secret(void)
{
    const struct secret_write *w = secrets;
    for (uint64_t skip = world_below((uint64_t)n_secrets); skip > 0; skip--)
        w = w->next;
    return w;
}

static void step_secret(struct client *c)
{
    uint64_t dice = world_below(100);
    struct query q = { 0 };
    c->operation = NULL;
    if (dice < 3)
        q.line = "POST /v1/seal/rotate";
    else if (dice < 18)
        q.line = FORMAT("POST /v1/secrets?action=rotate&namespace=n%d",
                        world_chance(30) ? (int)world_below(2) : choose_ring());
    else if (dice < 45 && secrets)
        q.line = FORMAT("GET %s", any_secret()->url);
    else
        q = write_secret(c);
    client_send(c, q, on_secret_response);
}

static void on_secret_restore(const struct jdoc *conflict)
{
    for (struct secret_write *w = secrets; w; w = w->next)
        if (span_is(jdoc_get_text(conflict, "key"), w->store_key))
            w->overwritten_by_restore = true;
}

static bool is_readable(const struct secret_write *w, int region)
{
    const char *line = FORMAT("GET %s&version=%lld", w->url, (long long)w->version);
    struct response r = ask((struct query){ region, .line = line });
    check_not_damaged(region, line, &r);
    return span_is(jdoc_get_text(jdoc_get(r.json, "data"), "value"), w->value);
}

/* A restore may give the versions other numbers, so all of them are searched. */
static void search_versions(int region, const struct secret_write *of_path)
{
    struct response r =
        ask((struct query){ region, .line = FORMAT("GET %s&metadata=true", of_path->url) });
    const struct jdoc *versions = jdoc_get(r.json, "versions");
    for (uint32_t i = 0; versions && i < versions->n; i++) {
        long long number = jdoc_get_uint(&versions->items[i], "version", 0);
        const char *line = FORMAT("GET %s&version=%lld", of_path->url, number);
        r = ask((struct query){ region, .line = line });
        check_not_damaged(region, line, &r);
        for (struct secret_write *w = secrets; w; w = w->next)
            w->found |= span_is(jdoc_get_text(jdoc_get(r.json, "data"), "value"), w->value);
    }
}

/* Restores each conflict whose path has a missing value, and looks for the value. */
static void search_conflicts(int region)
{
    const struct jdoc *list = read_conflicts(region);
    for (const struct jdoc *c = list->items; c < list->items + list->n; c++) {
        const struct secret_write *w = secrets;
        while (w && (w->found || !span_is(jdoc_get_text(c, "key"), w->store_key)))
            w = w->next;
        if (w && restore_conflict(region, c, true) && await_replication(ALL_REGIONS))
            search_versions(region, w);
    }
}

static size_t check_secrets(void)
{
    size_t verified = 0;
    for (struct secret_write *w = secrets; w; w = w->next) {
        int readable = 0;
        for (int r = 0; r < REGIONS && w->version; r++)
            readable += is_readable(w, r);
        if (readable % REGIONS)
            report("secret", "%s is readable in %d regions only", w->url, readable);
        w->found =
            !w->version || readable || (w->overwritten_by_restore && strstr(w->url, "common"));
        verified += w->version != 0;
    }
    for (int r = 0; r < REGIONS; r++)
        search_conflicts(r);
    for (const struct secret_write *w = secrets; w; w = w->next)
        if (!w->found)
            report("secret", "%s in version %lld of %s is neither readable nor among the conflicts",
                   w->value, (long long)w->version, w->url);
    return verified;
}

const struct workload secret_workload = { "secrets", .open = open_secrets, .step = step_secret,
                                          .on_restore = on_secret_restore, .check = check_secrets };

/* ---- the transit engine ---- */

struct encryption {
    struct encryption *next;
    int ring;
    const char *plaintext, *ciphertext; /* the second is NULL unless it was acknowledged */
};
static struct encryption *encryptions;

static void open_transit(void)
{
    encryptions = NULL;
}

static void on_transit_response(struct client *c, const struct response *r)
{
    struct encryption *e = c->operation;
    check_not_damaged(c->region, c->exchange.query.line, r);
    if (e && succeeded(r))
        e->ciphertext = text_at(jdoc_get(r->json, "data"), "ciphertext");
}

static void step_transit(struct client *c)
{
    struct query q = { .vault = true };
    c->operation = NULL;
    if (world_chance(25)) {
        q.line = FORMAT("POST /v1/transit/keys/t%d/rotate", choose_ring());
    } else {
        struct encryption *e = ARENA_NEW(&memory, struct encryption);
        *e = (struct encryption){ encryptions, choose_ring(),
                                  to_base64(FORMAT("at %lld", (long long)world_us)), NULL };
        c->operation = encryptions = e;
        q.line = FORMAT("POST /v1/transit/encrypt/t%d", e->ring);
        q.body = FORMAT("{\"plaintext\":\"%s\"}", e->plaintext);
    }
    client_send(c, q, on_transit_response);
}

/* The manual has the operator restore a transit key that a region created while it was expelled. */
static void restore_missing_keys(int region)
{
    const struct span prefix = SPAN("confman/transit/");
    const struct jdoc *list = read_conflicts(region);
    for (const struct jdoc *c = list->items; c < list->items + list->n; c++) {
        if (!span_starts(jdoc_get_text(c, "key"), prefix) ||
            !span_is(jdoc_get_text(c, "why"), "expelled"))
            continue;
        const char *line = FORMAT("GET /v1/transit/keys/%s", text_at(c, "key") + prefix.len);
        if (ask((struct query){ region, .line = line, .vault = true }).status == 404 &&
            restore_conflict(region, c, false))
            (void)await_replication(ALL_REGIONS);
    }
}

static size_t check_transit(void)
{
    size_t verified = 0;
    for (int region = 0; region < REGIONS; region++)
        restore_missing_keys(region);
    for (const struct encryption *e = encryptions; e; e = e->next) {
        for (int region = 0; region < REGIONS && e->ciphertext; region++) {
            struct response r = ask((struct query){
                region, .line = FORMAT("POST /v1/transit/decrypt/t%d", e->ring),
                .body = FORMAT("{\"ciphertext\":\"%s\"}", e->ciphertext), .vault = true });
            if (!span_is(jdoc_get_text(jdoc_get(r.json, "data"), "plaintext"), e->plaintext))
                report("transit", "%s cannot decrypt %s with t%d: %s", region_names[region],
                       e->ciphertext, e->ring, r.body);
        }
        verified += e->ciphertext != NULL;
    }
    return verified;
}

const struct workload transit_workload = { "ciphertexts", .open = open_transit,
                                           .step = step_transit, .check = check_transit };
