/* Unseals and seals this node. The seal key comes from a file, from Shamir shares that operators
 * submit one at a time, or from an external server (seal_transit.c). Each member unseals on its
 * own; members never send the seal key to each other. */
#include "node/secrets/secret_int.h"
#include "wire/json/json.h"

static const char *const type_names[] = {
    [SECRET_SEAL_SHAMIR] = "shamir", [SECRET_SEAL_TRANSIT] = "transit", [SECRET_SEAL_KMS] = "kms"
};

enum err seal_read_config(struct node *n, struct secret_seal *out)
{
    const struct kv_version *v = seal_find_config(n);
    *out = (struct secret_seal){ 0 };
    return v ? secret_seal_read(kv_value(v), out) : ERR_NOT_FOUND;
}

/* From now on this process may handle plaintext secrets, so wipe memory when it is freed and
 * prevent memory dumps. */
static void protect_memory(struct node *n)
{
    n->alloc.wipes = n->mem.pool.alloc.wipes = n->mem.json.wipes = true;
    cipher_no_dump();
}

static void add_key(struct node *n, const uint8_t key[CIPHER_KEY])
{
    struct seal *s = seal_of(n);
    CHECK(s->n_keys < SEAL_KEYS);
    protect_memory(n);
    memcpy(s->keys[s->n_keys], key, CIPHER_KEY);
    cipher_id(key, s->ids[s->n_keys]);
    s->n_keys++;
    s->by_hand = false;
    s->look = true;
}

static bool read_files(struct node *n)
{
    const char *files[] = { n->params.seal_key_file, n->params.seal_key_file_previous };
    uint8_t key[CIPHER_KEY];
    char why[CIPHER_WHY_MAX];
    bool good = true;
    for (int i = 0; i < 2 && good && files[i][0]; i++) {
        good = cipher_key_file(files[i], key, why) == ERR_OK;
        if (good)
            add_key(n, key);
        else
            slog(SLOG_ERROR, "the key of the seal cannot be read", "error=%s", slog_quote(why));
    }
    cipher_wipe(key, sizeof(key));
    return good;
}

bool seal_load_key_file(struct node *n)
{
    return read_files(n) && seal_of(n)->n_keys;
}

bool seal_has_bad_key_file(struct node *n)
{
    const char *files[] = { n->params.seal_key_file, n->params.seal_key_file_previous };
    uint8_t key[CIPHER_KEY];
    char why[CIPHER_WHY_MAX];
    struct secret_keys roots = { 0 };
    bool readable = true;
    bool lacks_key = files[0][0] && !seal_find_config(n) &&
                     seal_read_ring(n, SPAN(SECRET_SEAL), &roots) == ERR_OK && roots.n;
    for (int i = 0; i < 2 && readable && files[i][0]; i++) {
        readable = cipher_key_file(files[i], key, why) == ERR_OK;
        if (readable && lacks_key)
            lacks_key = !key_has_id(key, roots.items[roots.n - 1].by);
    }
    cipher_wipe(key, sizeof(key));
    return !readable || lacks_key;
}

static void forget_shares(struct seal *s)
{
    cipher_wipe(s->shares, sizeof(s->shares));
    cipher_wipe(s->lost_shares, sizeof(s->lost_shares));
    s->n_shares = s->n_lost_shares = 0;
}

static void forget_shares_of_replaced_seal(struct seal *s, const struct secret_seal *config)
{
    if (s->n_shares && memcmp(s->shares_seal_id, config->id, CIPHER_ID) != 0)
        forget_shares(s);
}

void seal_wipe_keys(struct node *n)
{
    struct seal *s = seal_of(n);
    cipher_wipe(s->keys, sizeof(s->keys));
    cipher_wipe(s->ids, sizeof(s->ids));
    s->n_keys = 0;
    forget_shares(s);
    s->look = true;
}

void seal_by_hand(struct node *n)
{
    struct seal *s = seal_of(n);
    uint8_t id[CIPHER_ID], proof[CIPHER_HASH];
    const uint8_t *key = seal_get_key_id(n, id) ? seal_find_key(n, id) : NULL;
    if (key) {
        cipher_prove(key, proof);
        cipher_hash(span_of(proof, sizeof(proof)), s->verifier);
        memcpy(s->sealed_id, id, CIPHER_ID);
        cipher_wipe(proof, sizeof(proof));
    }
    seal_wipe_keys(n);
    s->by_hand = true;
}

void seal_forget_replaced_keys(struct node *n)
{
    const struct seal *s = seal_of(n);
    struct secret_seal config;
    if (s->n_keys && !secrets_store_get(n, SPAN(SECRET_SEAL)) &&
        seal_read_config(n, &config) == ERR_OK && memcmp(s->ids[0], config.id, CIPHER_ID) != 0)
        seal_wipe_keys(n);
}

/* ---- automatic unsealing ---- */

static void describe_why_sealed(struct node *n, bool errors, struct buf *out);

static int64_t seal_revision(struct node *n)
{
    int64_t a = seal_revision_of(secrets_store_get(n, SPAN(SECRET_SEAL)));
    int64_t b = seal_revision_of(seal_find_config(n));
    return a > b ? a : b;
}

/* Lifts a manual seal and retries unsealing at once. */
static void retry_unseal(struct node *n)
{
    struct seal *s = seal_of(n);
    s->by_hand = false;
    s->look = true;
    if (s->transit) {
        s->transit->next_ms = 0;
        s->transit->delay_ms = SEAL_RETRY_MIN_MS;
    }
}

/* Handles a seal that this node has not seen yet, after a restart or after the seal was changed. */
static void on_seal_changed(struct node *n)
{
    struct seal *s = seal_of(n);
    struct secret_seal config;
    struct buf why;
    enum err e = seal_read_config(n, &config);
    bool of_file = e == ERR_NOT_FOUND;
    bool of_transit = e == ERR_OK && config.type == SECRET_SEAL_TRANSIT;
    seal_forget_replaced_keys(n);
    forget_shares_of_replaced_seal(s, &config);
    if (!s->by_hand && !seal_is_unsealed(n) && of_file && n->params.seal_key_file[0]) {
        seal_wipe_keys(n);
        (void)seal_load_key_file(n);
    }
    if (!s->by_hand)
        retry_unseal(n);
    if (seal_is_unsealed(n)) {
        const char *type = e == ERR_OK ? type_names[config.type] : "static";
        if (seal_type_is_configured(&n->params, SECRET_SEAL_KMS) && config.type != SECRET_SEAL_KMS)
            slog(SLOG_INFO, "a KMS is set, and the seal is another one: confman seal migrate kms",
                 "type=%s", type);
        if (n->params.seal_transit_address[0] && !of_transit)
            slog(SLOG_INFO,
                 "seal-transit-address is set, and the seal is another one: "
                 "confman seal migrate transit",
                 "type=%s", type);
        return;
    }
    buf_open(&why, &n->alloc);
    describe_why_sealed(n, true, &why);
    if (why.len)
        slog(SLOG_WARN, "secrets are sealed on this node", "waits_for=%s",
             slog_quote(arena_text(&n->turn, buf_all(&why))));
    buf_close(&why);
}

/* Detects changes of the seal and unseals the node if that needs no operator. */
static bool on_iteration(struct node *n)
{
    struct seal *s = seal_of(n);
    int64_t revision = kv_revision(n->machine.kv);
    if (n->state.stopping || transfer_is_loading_snapshot(n))
        return false;
    key_archive_replicate_new_keys(n);
    if (revision == s->looked && !s->look)
        return false;
    s->looked = revision;
    int64_t seen = seal_revision(n);
    if (seen != s->seen) {
        s->seen = seen;
        on_seal_changed(n);
        s->look = true;
    }
    if (s->look)
        s->sealed = secrets_store_get(n, SPAN(SECRET_SEAL)) && !seal_is_unsealed(n);
    s->look = false;
    if (s->transit)
        transit_start_due_job(n);
    return false;
}

static void on_tick(struct node *n)
{
    if (seal_of(n)->transit && !n->state.stopping)
        transit_tick(n);
    rewrap_tick(n);
    if (transfer_is_loading_snapshot(n))
        return;
    seal_replicate_existing_config(n);
    seal_copy_shared_seal_config_to_local(n);
    for (size_t i = 0; seal_of(n)->n_keys > 1 && i < seal_of(n)->n_keys; i++)
        (void)!key_archive_add_losing_seal(n, seal_of(n)->keys[i]); /* the next tick tries again */
}

/* ---- status ---- */

static void describe_file_wait(struct node *n, const char *error, struct buf *out)
{
    if (!secrets_store_get(n, SPAN(SECRET_SEAL))) {
        const struct transit *t = seal_of(n)->transit;
        if (n->params.seal_transit_address[0])
            buf_text(out, "whoever leads, who makes a seal with the transit");
        else if (t)
            buf_format(out, "the leader, which makes a seal with the KMS%s%s", error[0] ? ": " : "",
                       error);
        else if (!n->params.seal_key_file[0])
            buf_text(out, "a seal: start the members with seal-key-file or seal-transit-address, "
                          "or confman seal init");
    } else if (!n->params.seal_key_file[0]) {
        buf_text(out, "the key file that seals: start this member with seal-key-file");
    } else {
        buf_text(out, "another key than that of seal-key-file, which does not open this seal: give "
                      "the one that does, as seal-key-file or seal-key-file-previous");
    }
}

static void describe_why_sealed(struct node *n, bool errors, struct buf *out)
{
    const struct seal *s = seal_of(n);
    const char *error = !s->transit || !s->transit->why[0] ? ""
                        : errors                           ? s->transit->why
                                                           : "it failed; see the server's log";
    struct secret_seal config;
    enum err e = seal_read_config(n, &config);
    if (seal_is_unsealed(n))
        return;
    if (s->by_hand)
        buf_text(out, "confman seal unseal, because an operator sealed this member");
    else if (e == ERR_NOT_FOUND)
        describe_file_wait(n, error, out);
    else if (e != ERR_OK)
        buf_format(out, "a seal that can be read: %s", err_text(e));
    else if (config.type == SECRET_SEAL_SHAMIR)
        buf_format(out, "%lld of %lld shares: confman seal unseal",
                   (long long)config.threshold - (long long)s->n_shares, (long long)config.shares);
    else if (config.type == SECRET_SEAL_KMS && !seal_type_is_configured(&n->params, config.type))
        buf_text(out, "the KMS: start this member with " KMS_SETTINGS);
    else if (config.type == SECRET_SEAL_KMS)
        buf_format(out, "the KMS: %s", error[0] ? error : "it is being asked");
    else if (!n->params.seal_transit_address[0])
        buf_text(out, "the transit that seals: start this member with seal-transit-address, "
                      "seal-transit-key and seal-transit-token-file");
    else if (error[0])
        buf_format(out, "the transit that seals: %s", error);
    else
        buf_format(out, "the transit that seals, at %s", n->params.seal_transit_address);
}

bool seal_is_unconfigured(struct node *n)
{
    struct secret_seal config;
    return !n->params.seal_key_file[0] && !seal_of(n)->transit && !seal_of(n)->n_keys &&
           !secrets_store_get(n, SPAN(SECRET_SEAL)) &&
           seal_read_config(n, &config) == ERR_NOT_FOUND;
}

struct span seal_describe_wait(struct node *n, bool errors)
{
    struct buf b;
    buf_open(&b, &n->alloc);
    describe_why_sealed(n, errors, &b);
    if (key_archive_is_missing_seal_key(n, NULL))
        buf_text(&b, "the key of a seal that lost a conflict, which some secrets need: give its "
                     "shares to confman seal unseal, or its file as --seal-key-file-previous");
    struct span out = arena_copy(&n->turn, buf_all(&b));
    buf_close(&b);
    return out;
}

/* Omits the external server's error text, because the health endpoint is unauthenticated. */
static void health(struct node *n, struct buf *out)
{
    struct secret_seal config;
    enum err e = seal_read_config(n, &config);
    if (seal_is_unsealed(n) || (!secrets_store_get(n, SPAN(SECRET_SEAL)) && !seal_of(n)->transit))
        return;
    buf_format(out, "secrets: sealed, by %s\n",
               e == ERR_NOT_FOUND ? "a key file"
               : e == ERR_OK      ? type_names[config.type]
                                  : "?");
    if (n->params.seal_transit_address[0] && !seal_of(n)->by_hand)
        buf_format(out, "transit: %s, status %d\n",
                   seal_of(n)->transit->why[0] ? "tried again" : "asked",
                   seal_of(n)->transit->status);
}

void seal_get_status(struct node *n, struct secret_answer *out)
{
    struct secret_seal config;
    struct secret_keys roots;
    uint8_t root[CIPHER_KEY];
    enum err e = seal_get_root_key(n, NULL, root);
    cipher_wipe(root, sizeof(root));
    *out = (struct secret_answer){
        .sealed = e != ERR_OK && e != ERR_NOT_FOUND,
        .initialized = secrets_store_get(n, SPAN(SECRET_SEAL)) != NULL || seal_of(n)->n_keys,
        .seal_type =
            seal_of(n)->n_keys || secrets_store_get(n, SPAN(SECRET_SEAL)) ? "static" : "none",
        .progress = (int64_t)seal_of(n)->n_shares,
    };
    if (seal_read_config(n, &config) == ERR_OK) {
        out->seal_type = type_names[config.type];
        out->shares = config.shares;
        out->threshold = config.threshold;
        out->has_recovery_key = config.has_recovery_key;
        if (config.type == SECRET_SEAL_TRANSIT && transit_ciphertext_good(config.sealed))
            out->transit_key = transit_version(config.sealed);
    }
    out->waits_for = seal_describe_wait(n, true);
    if (seal_read_ring(n, SPAN(SECRET_SEAL), &roots) == ERR_OK)
        out->root_keys = (int64_t)roots.n;
    rewrap_get_progress(n, out);
}

/* ---- Shamir shares ---- */

bool seal_install_key_of(struct node *n, const struct secret_seal *config,
                         const uint8_t key[CIPHER_KEY])
{
    uint8_t id[CIPHER_ID];
    cipher_id(key, id);
    if (memcmp(id, config->id, CIPHER_ID) != 0)
        return false;
    if (seal_of(n)->n_keys == SEAL_KEYS)
        seal_of(n)->n_keys--;
    add_key(n, key);
    slog(SLOG_INFO, "secrets are unsealed", "type=%s", type_names[config->type]);
    return true;
}

enum err seal_install_key(struct node *n, const uint8_t key[CIPHER_KEY])
{
    struct secret_seal config;
    enum err e = seal_read_config(n, &config);
    return e == ERR_OK && !seal_install_key_of(n, &config, key) ? ERR_SHARE : e;
}

/* Decodes hexadecimal or base64, and returns false unless that gives `len` bytes. */
static bool decode(struct node *n, struct span text, uint8_t *out, size_t len)
{
    struct buf b;
    if (text.len == 2 * len)
        return hex_decode(text, out);
    buf_open(&b, &n->alloc);
    bool good = base64_decode_standard_or_url(text, &b) && b.len == len;
    if (good)
        memcpy(out, b.data, len);
    buf_close_wiped(&b);
    return good;
}

static bool read_share(struct node *n, struct span text, uint8_t out[SECRET_SHARE_BYTES])
{
    return decode(n, text, out, SECRET_SHARE_BYTES) && out[SECRET_KEY_BYTES] != 0;
}

enum err seal_add_share(struct node *n, const struct secret_seal *config, struct span text)
{
    struct seal *s = seal_of(n);
    uint8_t share[SECRET_SHARE_BYTES], key[CIPHER_KEY];
    if (!read_share(n, text, share))
        return ERR_SHARE;
    forget_shares_of_replaced_seal(s, config);
    memcpy(s->shares_seal_id, config->id, CIPHER_ID);
    bool duplicate = false;
    for (size_t i = 0; i < s->n_shares; i++)
        duplicate |= s->shares[i][SECRET_KEY_BYTES] == share[SECRET_KEY_BYTES];
    if (!duplicate)
        memcpy(s->shares[s->n_shares++], share, sizeof(share));
    cipher_wipe(share, sizeof(share));
    if (duplicate || s->n_shares < (size_t)config->threshold)
        return ERR_OK;
    secret_join((const uint8_t(*)[SECRET_SHARE_BYTES])s->shares, s->n_shares, key);
    bool good = seal_install_key_of(n, config, key);
    cipher_wipe(key, sizeof(key));
    forget_shares(s);
    return good ? ERR_OK : ERR_SHARE;
}

/* Takes a share of a seal that lost a conflict. Its threshold is unknown and earlier shares may be
 * wrong, so the newest share is tried alone, then with the one before it, and so on. */
static enum err add_lost_share(struct node *n, struct span text)
{
    struct seal *s = seal_of(n);
    uint8_t share[SECRET_SHARE_BYTES], key[CIPHER_KEY];
    enum err e = ERR_NOT_FOUND;
    size_t kept = 0;
    if (!read_share(n, text, share))
        return ERR_SHARE;
    for (size_t i = s->n_lost_shares == SECRET_SHARES_MAX; i < s->n_lost_shares; i++)
        if (s->lost_shares[i][SECRET_KEY_BYTES] != share[SECRET_KEY_BYTES])
            memmove(s->lost_shares[kept++], s->lost_shares[i], sizeof(share));
    memcpy(s->lost_shares[kept], share, sizeof(share));
    s->n_lost_shares = kept + 1;
    for (size_t i = s->n_lost_shares; e == ERR_NOT_FOUND && i-- > 0;) {
        secret_join((const uint8_t(*)[SECRET_SHARE_BYTES])s->lost_shares + i, s->n_lost_shares - i,
                    key);
        e = key_archive_add_losing_seal(n, key);
    }
    cipher_wipe(share, sizeof(share));
    cipher_wipe(key, sizeof(key));
    if (e == ERR_OK)
        forget_shares(s);
    return e == ERR_NOT_FOUND ? ERR_OK : e;
}

/* True if the request has the proof for the seal key, or, as from Vault's clients, the key itself.
 * A key that the cluster has replaced since the node was sealed does not count. */
static bool proves_key(struct node *n, const struct secret_ask *a)
{
    const struct seal *s = seal_of(n);
    uint8_t key[CIPHER_KEY], proof[CIPHER_HASH], hash[CIPHER_HASH];
    struct secret_keys roots;
    bool given = decode(n, a->proof, proof, sizeof(proof));
    if (!given && (given = decode(n, a->data, key, sizeof(key))))
        cipher_prove(key, proof);
    if (given)
        cipher_hash(span_of(proof, sizeof(proof)), hash);
    cipher_wipe(key, sizeof(key));
    cipher_wipe(proof, sizeof(proof));
    return given && memcmp(hash, s->verifier, sizeof(hash)) == 0 &&
           seal_read_ring(n, SPAN(SECRET_SEAL), &roots) == ERR_OK &&
           (!roots.n || memcmp(roots.items[roots.n - 1].by, s->sealed_id, CIPHER_ID) == 0);
}

enum err seal_unseal(struct node *n, const struct secret_ask *a, bool by_root)
{
    struct secret_seal config;
    struct secret_answer now;
    enum err e = seal_read_config(n, &config);
    if (a->reset)
        forget_shares(seal_of(n));
    if (a->data.len && key_archive_is_missing_seal_key(n, NULL))
        return add_lost_share(n, a->data);
    /* Shares are their own proof. */
    if (seal_of(n)->by_hand && config.type != SECRET_SEAL_SHAMIR && !by_root && !proves_key(n, a))
        return ERR_PERMISSION_DENIED;
    seal_get_status(n, &now);
    if (e == ERR_NOT_FOUND && n->params.seal_key_file[0] && now.sealed) {
        seal_wipe_keys(n);
        return read_files(n) && seal_is_unsealed(n) ? ERR_OK : ERR_SEALED;
    }
    if (e != ERR_OK || !now.sealed || (a->reset && !a->data.len))
        return e == ERR_NOT_FOUND ? ERR_SEAL_NONE : e;
    if (config.type != SECRET_SEAL_SHAMIR) {
        retry_unseal(n);
        return ERR_OK;
    }
    return seal_add_share(n, &config, a->data);
}

/* ---- creating a seal ---- */

static void make_shares(struct node *n, const struct secret_ask *a, const uint8_t key[CIPHER_KEY],
                        struct span *texts)
{
    uint8_t out[SECRET_SHARES_MAX][SECRET_SHARE_BYTES];
    uint8_t random[SECRET_SHARES_MAX * SECRET_KEY_BYTES];
    cipher_random(random, sizeof(random));
    secret_split(key, (size_t)a->shares, (size_t)a->threshold, random, out);
    for (size_t i = 0; i < (size_t)a->shares; i++) {
        uint8_t *hex = arena_alloc(&n->turn, 2 * sizeof(out[i]));
        hex_encode(span_of(out[i], sizeof(out[i])), hex);
        texts[i] = span_of(hex, 2 * sizeof(out[i]));
    }
    cipher_wipe(random, sizeof(random));
    cipher_wipe(out, sizeof(out));
}

/* The new key stays in the call's state until the root keys that it encrypts are written. */
enum err seal_init(struct call *call, const struct secret_ask *a, uint8_t made[CIPHER_KEY])
{
    struct node *n = call->node;
    struct secret_seal config = { .type = SECRET_SEAL_SHAMIR,
                                  .shares = a->shares,
                                  .threshold = a->threshold };
    struct txn t = { .arena = &n->turn };
    if (secrets_store_get(n, SPAN(SECRET_SEAL)) && !a->renew)
        return ERR_SEAL_THERE;
    cipher_random(made, CIPHER_KEY);
    cipher_id(made, config.id);
    enum err e = key_archive_is_enabled(n) ? seal_authorize_change(call) : ERR_OK;
    if (e == ERR_OK)
        e = seal_put_root_keys(n, &t, made);
    if (e != ERR_OK)
        return e;
    seal_put_config(n, &t, &config);
    seal_commit_change(call, &t);
    return ERR_OK;
}

/* Runs after the new seal is written: installs the key on this node and returns the shares to the
 * caller. */
void seal_on_initialized(struct node *n, const struct secret_ask *a, uint8_t made[CIPHER_KEY],
                         struct secret_answer *out)
{
    struct secret_seal config;
    struct span *texts = ARENA_ARRAY(&n->turn, struct span, SECRET_SHARES_MAX);
    seal_wipe_keys(n);
    if (seal_read_config(n, &config) != ERR_OK || !seal_install_key_of(n, &config, made))
        slog(SLOG_WARN, "another seal was made at once", "type=shamir");
    make_shares(n, a, made, texts);
    cipher_wipe(made, CIPHER_KEY);
    seal_get_status(n, out);
    out->names = texts;
    out->n_names = (size_t)a->shares;
}

/* ---- subsystem callbacks ---- */

static bool open(struct node *n)
{
    struct secrets *s = n->state.secrets = mem_zero(&n->alloc, sizeof(*s));
    s->seal = cipher_pages(sizeof(*s->seal));
    rewrap_open(n);
    s->prng.state = loop_random();
    if (n->params.vault_listen[0] || n->params.seal_transit_address[0] ||
        seal_type_is_configured(&n->params, SECRET_SEAL_KMS))
        protect_memory(n);
    bool opened = read_files(n) && transit_open(n);
    if (opened && seal_is_unconfigured(n))
        slog(SLOG_INFO, "this server has no seal key, so it cannot store secrets", "advice=%s",
             slog_quote(SEAL_KEY_ADVICE));
    return opened;
}

static void end(struct node *n)
{
    struct secrets *s = n->state.secrets;
    if (!s)
        return;
    transit_close(n);
    rewrap_close(n);
    cipher_pages_close(s->seal, sizeof(*s->seal));
    mem_free(&n->alloc, s, sizeof(*s));
    n->state.secrets = NULL;
}

static void measure(struct node *n, struct gauges *g)
{
    g->secrets_rewrap_waiting = (double)rewrap_waiting(n);
    g->keyring_entries = (double)key_archive_count_entries(n);
    g->sealed = n->state.secrets->seal->sealed;
    g->seal_transit_status = seal_transit_status(n);
    g->seal_transit_token_seconds = (double)seal_token_ttl_s(n);
}

const struct subsystem secrets_subsystem = { .name = "secrets",
                                             .open = open,
                                             .end = end,
                                             .iteration = on_iteration,
                                             .tick = on_tick,
                                             .measure = measure,
                                             .health = health };
