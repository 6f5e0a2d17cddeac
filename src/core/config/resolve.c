/* Resolves references. In the text of a config, "${key}", "${environment:key}" and
 * "${secret:namespace/path#member}" are replaced by the value they name. "$${" is an escaped "${".
 *
 * A key is looked up like any config: in the requested environment, then in its parents. An
 * inherited config therefore sees the overrides of the inheriting environment. In JSON, a string
 * that consists of a single reference is replaced by the value with its own type. Everywhere else
 * the value is inserted as text.
 *
 * References in the names of JSON fields are not resolved. A secret's field that is null counts as
 * missing. */
#include "base/check.h"
#include "base/format.h"
#include "base/hash.h"
#include "core/config/config_int.h"
#include "core/config/guard/links.h"
#include "core/config/secret_refs.h"
#include "core/project/project.h"
#include "core/rollout/rollout.h"
#include "wire/protobuf/protobuf.h"

/* The config that is being expanded, and the environment that it is seen from. */
struct frame {
    struct span key, environment;
    const struct frame *outer;
    unsigned depth;
    struct span *first_secret; /* set only by report_hidden_secret, which receives the reference */
};

static bool expand_value(struct resolve_context *r, const struct frame *at, struct typed_value in,
                         struct typed_value *out);

bool resolve_has_references(struct span value)
{
    /* Most values have no dollar sign, and memchr is many times faster than memmem. */
    return value.len > 2 && memchr(value.data, '$', value.len) &&
           memmem(value.data, value.len, "${", 2) != NULL;
}

/* ---- errors ---- */

static void write_config_name(struct buf *b, struct span key)
{
    struct span environment, own;
    config_split_key(key, &environment, &own);
    buf_span(b, environment);
    buf_u8(b, ':');
    buf_span(b, own);
}

static bool fail_reference(struct resolve_context *r, enum err e, const char *why,
                           struct span reference)
{
    struct buf b;
    buf_open(&b, r->arena->alloc);
    buf_text(&b, "${");
    buf_span(&b, reference);
    buf_format(&b, "} %s", why);
    r->err = e;
    r->detail = arena_take_text(r->arena, &b);
    return false;
}

static void write_cycle_path(struct buf *b, const struct frame *at, const struct frame *from)
{
    if (at != from)
        write_cycle_path(b, at->outer, from);
    write_config_name(b, at->key);
    buf_text(b, " -> ");
}

/* True if the config is already being expanded. The error detail then lists the whole cycle. */
static bool is_cycle(struct resolve_context *r, const struct frame *at, struct span key,
                     struct span environment)
{
    const struct frame *p = at;
    while (p && !(span_equal(p->key, key) && span_equal(p->environment, environment)))
        p = p->outer;
    if (!p)
        return false;
    struct buf b;
    buf_open(&b, r->arena->alloc);
    buf_text(&b, "it would lead back to itself: ");
    write_cycle_path(&b, at, p);
    write_config_name(&b, key);
    r->err = ERR_CYCLE;
    r->detail = arena_take_text(r->arena, &b);
    return true;
}

/* Counts JSON against the limit before parsing it: a small config can refer to a large one many
 * times. */
static bool charge_parse(struct resolve_context *r, struct span json, struct span reference)
{
    r->parsed += json.len;
    return r->parsed <= RESOLVE_PARSED_MAX ||
           fail_reference(r, ERR_REFERENCE_LIMIT, "exceeds the limit of 16 MiB of referenced JSON",
                          reference);
}

/* The advice depends only on the names, so it does not tell whether the target exists. */
static const char *why_denied(const struct resolve_context *r, const struct frame *at,
                              struct span target)
{
    struct span environment, name = SPAN_NONE, owner = project_name_of(target);
    if (span_starts(at->key, keys_prefix(KEYS_CONFIG)))
        config_split_key(at->key, &environment, &name);
    return owner.len && !span_equal(owner, project_name_of(name)) &&
                   !span_starts(target, SPAN(PROJECT_SHARED_PREFIX)) &&
                   project_exists(r->kv, project_name_of(name))
               ? "may not be read by this user; if it is another project's, an owner of that "
                 "project can share it with confman project share"
               : "may not be read by this user";
}

/* ---- configs ---- */

static struct span key_of(const struct kv_op *op)
{
    return op->type == KV_OP_DELETE ? op->del.key : op->put.key;
}

size_t config_txn_seek(const struct kv_txn *txn, struct span key)
{
    size_t low = 0, high = txn->n_success;
    while (txn->n_success > KV_OPS_MAX && low < high) {
        size_t mid = low + (high - low) / 2;
        if (span_compare(key_of(&txn->success[mid]), key) < 0)
            low = mid + 1;
        else
            high = mid;
    }
    return low;
}

/* Looks up the key's value after the transaction. Returns false if the transaction does not touch
 * it. */
static bool in_txn(const struct kv_txn *txn, struct span key, bool *there, struct typed_value *out)
{
    size_t from = txn ? config_txn_seek(txn, key) : 0, end = txn ? txn->n_success : 0;
    if (end > KV_OPS_MAX)
        end = from < end ? from + 1 : end;
    for (size_t i = from; i < end; i++) {
        const struct kv_op *op = &txn->success[i];
        if (op->type == KV_OP_DELETE && span_equal(op->del.key, key)) {
            *there = false;
            return true;
        }
        if (op->type == KV_OP_PUT && span_equal(op->put.key, key)) {
            *there = true;
            *out = (struct typed_value){ op->put.value, op->put.type };
            return true;
        }
    }
    return false;
}

bool config_lookup_after_txn(const struct kv *kv, const struct kv_txn *txn, struct read_set *seen,
                             struct span key, int64_t revision, bool *fresh,
                             struct typed_value *out)
{
    bool there;
    *fresh = in_txn(txn, key, &there, out);
    if (*fresh) {
        kv_note_read(kv, key, SPAN_NONE);
        return there;
    }
    const struct kv_version *v;
    there = kv_get_from_retained_history(kv, key, revision, &v) == ERR_OK && v;
    if (there)
        *out = (struct typed_value){ kv_value(v), v->type };
    if (seen)
        read_set_add(seen, key, v ? v->mod_revision : 0);
    return there;
}

static const char *why_missing(struct span environment)
{
    if (span_is(environment, "vault"))
        return "is no config here, and this member has no --reference-vault-address";
    if (span_is(environment, "env"))
        return "is no config here, and this member has no --reference-env";
    return "is no config here; create it, or write $${ for a literal ${";
}

static bool resolve_config(struct resolve_context *r, const struct frame *at,
                           struct span environment, struct span key, struct span reference,
                           struct typed_value *out)
{
    struct span parents[ENVIRONMENT_LEVELS_MAX], full = SPAN_NONE;
    struct typed_value found;
    bool there = false, fresh = false;
    /* Compares addresses: a reference that names this environment means its own chain. */
    bool given = r->chain && environment.data == r->chain[0].data;
    const struct span *chain = given ? r->chain : parents;
    size_t n =
        given ? r->levels
              : environment_ancestry_after_txn_cached(links_of(r->world), r->kv, r->txn,
                                                      environment, r->revision, r->arena, parents);
    bool known = environment_ancestry_is_retained(r->kv, r->revision, r->arena, chain, n);
    for (size_t i = 0; i < n && !there && known; i++) {
        const struct kv_version *v;
        full = config_build_store_key(r->arena, chain[i], key);
        if (r->on_lookup)
            r->on_lookup(r->on_lookup_context, full);
        known = kv_get_from_retained_history(r->kv, full, r->revision, &v) != ERR_COMPACTED;
        there = config_lookup_after_txn(r->kv, r->txn, r->seen, full, r->revision, &fresh, &found);
        const struct kv_version *served = rollout_select_key_version_for_client(r->view, full, v);
        if (served != v && (there = served != NULL))
            found = (struct typed_value){ kv_value(served), served->type };
    }
    if (!known)
        return fail_reference(r, ERR_COMPACTED, "is not known any more as it was at that revision",
                              reference);
    r->target_is_missing = !there;
    if (!there) { /* only callers with read permission learn that the key is missing */
        full = config_build_store_key(r->arena, environment, key);
        fresh = false;
    }
    if (!fresh && !config_caller_may_read(r->world, full))
        return fail_reference(r, ERR_PERMISSION_DENIED, why_denied(r, at, key), reference);
    if (!there)
        return fail_reference(r, ERR_REFERENCE_UNKNOWN, why_missing(environment), reference);
    if (is_cycle(r, at, full, environment))
        return false;
    struct frame place = { full, environment, at, at->depth + 1, at->first_secret };
    if (place.depth > RESOLVE_DEPTH_MAX)
        return fail_reference(r, ERR_REFERENCE_LIMIT, "leads too deep", reference);
    if (found.type == KV_JSON && resolve_has_references(found.value) &&
        !charge_parse(r, found.value, reference))
        return false;
    return expand_value(r, &place, found, out);
}

/* ---- secrets ---- */

/* True if the config was created under release 0.1 or 0.2. */
static bool is_legacy(const struct resolve_context *r, struct span key)
{
    const struct kv_version *v = r->world->machine && key.len ? kv_get(r->kv, key, 0) : NULL;
    return v && machine_is_legacy(r->world->machine, kv_create_revision(v));
}

static bool extract_field(struct resolve_context *r, struct span data, struct span member,
                          struct span reference, struct arena *scratch, struct typed_value *out)
{
    struct jdoc *doc;
    struct jdoc_fault fault;
    struct buf b;
    struct jsonw w;
    if (!charge_parse(r, data, reference))
        return false;
    if (jdoc_read(data, scratch, &doc, &fault) != ERR_OK)
        return fail_reference(r, ERR_REFERENCE_UNKNOWN, "is not JSON", reference);
    const struct jdoc *v = member.len ? jdoc_member(doc, member) : doc;
    /* The text "null" must not become a password. A JSON config of an older release may expect a
     * null, though. */
    if (!v || (v->type == JDOC_NULL && !is_legacy(r, r->json_key)))
        return fail_reference(r, ERR_REFERENCE_UNKNOWN, "has no such member", reference);
    buf_open(&b, r->arena->alloc);
    if (v->type == JDOC_STRING) {
        buf_span(&b, v->text);
    } else {
        jsonw_open(&w, &b);
        config_write_jdoc_as_json(&w, v);
    }
    *out = (struct typed_value){ arena_copy(r->arena, buf_all(&b)),
                                 v->type == JDOC_STRING ? KV_STRING : KV_JSON };
    mem_wipe(b.data, b.len);
    buf_close(&b);
    return true;
}

/* Resolves a secret reference. Without "#member" it yields the whole secret. */
static bool resolve_secret(struct resolve_context *r, const struct reference *ref,
                           struct typed_value *out)
{
    struct span data, reference = ref->text;
    if (!r->secrets) { /* leave the reference unresolved */
        if (ref->secret && r->on_secret)
            r->on_secret(r->on_secret_context, ref->name_space, ref->key);
        *out = (struct typed_value){ ARENA_JOIN(r->arena, SPAN("${"), reference, SPAN("}")),
                                     KV_STRING };
        return true;
    }
    const char *why = NULL;
    enum err e = ERR_SEALED;
    r->needs_secret = true;
    if (!ref->secret)
        e = r->world->provided(r->world->context, ref->environment, ref->key, &data, &why);
    else if (r->world->secret)
        e = r->world->secret(r->world->context, ref->name_space, ref->key, &data);
    if (e != ERR_OK)
        return fail_reference(r, e, why ? why : err_native_text(e), reference);
    r->revealed = true;
    struct arena scratch;
    arena_open(&scratch, r->arena->alloc);
    bool good = extract_field(r, data, ref->member, reference, &scratch, out);
    arena_close(&scratch);
    mem_wipe((void *)(uintptr_t)data.data, data.len);
    return good;
}

/* Returns the environment that "@env" means. Spring's clients can ask for several profiles, such
 * as "prod,metrics", and then it is the first one that the project lists. The chain also has the
 * ancestors of the profiles. They never count, so that no secret is inherited. */
static struct span folder_of_reader(const struct resolve_context *r, struct span project,
                                    struct span environment)
{
    struct project p;
    struct span ancestry[ENVIRONMENT_LEVELS_MAX];
    if (!r->chain || environment.data != r->chain[0].data ||
        !project_load(r->kv, project, r->arena, &p))
        return environment;
    for (size_t i = 0; i < r->levels; i++) {
        bool skipped = !project_has_environment(r->kv, &p, r->chain[i]);
        for (size_t k = 0; k < i && !skipped; k++) {
            size_t n = environment_load_ancestry(r->kv, r->chain[k], 0, r->arena, ancestry);
            skipped = project_has((struct project_names){ ancestry, n }, r->chain[i]);
        }
        if (!skipped)
            return r->chain[i];
    }
    return environment;
}

/* Whoever follows the secrets of a read must also learn when a preview gets one of its own. */
static void note_missing_secret(struct resolve_context *r, struct span name_space, struct span path)
{
    if (!r->secrets && r->on_secret)
        r->on_secret(r->on_secret_context, name_space, path);
    else if (r->secrets && r->on_lookup)
        r->on_lookup(r->on_lookup_context, secret_store_key(name_space, path, r->arena));
}

static bool resolve_own_secret(struct resolve_context *r, struct span environment,
                               struct reference *ref, struct typed_value *out)
{
    if (!secret_ref_follows_env(r->kv, ref->name_space, ref->key))
        return resolve_secret(r, ref, out);
    environment = folder_of_reader(r, ref->name_space, environment);
    struct span own = secret_ref_own_path(r->kv, ref->name_space, ref->key, environment, r->arena);
    ref->key = secret_ref_path(r->kv, ref->name_space, ref->key, environment, r->arena);
    if (!span_equal(own, ref->key))
        note_missing_secret(r, ref->name_space, own);
    if (resolve_secret(r, ref, out))
        return true;
    r->detail = arena_format(r->arena, "%s (@env is %.*s)", r->detail, SPAN_ARG(environment));
    return false;
}

/* "${vault:path#field}" and "${env:NAME}" are treated as secrets. On a member without such a
 * provider, "vault" and "env" are ordinary environment names. */
static bool resolve_external(struct resolve_context *r, struct reference *ref,
                             struct typed_value *out)
{
    const uint8_t *hash = memrchr(ref->key.data, '#', ref->key.len);
    if (hash) {
        ref->member = span_from(ref->key, (size_t)(hash - ref->key.data) + 1);
        ref->key.len -= ref->member.len + 1;
    }
    if (config_key_validation_error(ref->key) || (hash && !ref->member.len) ||
        (hash && span_is(ref->environment, "env")))
        return fail_reference(r, ERR_REFERENCE_INVALID,
                              "is neither ${vault:path#field} nor ${env:NAME}", ref->text);
    return resolve_secret(r, ref, out);
}

/* ---- text ---- */

static bool resolve_target(struct resolve_context *r, const struct frame *at, struct span text,
                           struct typed_value *out)
{
    struct reference ref;
    bool good = reference_read(text, &ref);
    if (++r->n > RESOLVE_REFERENCES_MAX)
        return fail_reference(r, ERR_REFERENCE_LIMIT, "exceeds the limit of 1000 references", text);
    if (!good && ref.secret)
        return fail_reference(r, ERR_REFERENCE_INVALID, "is not ${secret:namespace/path#member}",
                              text);
    if (!good)
        return fail_reference(
            r, ERR_REFERENCE_INVALID,
            "is none of ${key}, ${environment:key}, ${secret:namespace/path#member}; "
            "$${ stands for ${ itself",
            text);
    bool external =
        !ref.secret && r->world->provides && r->world->provides(r->world->context, ref.environment);
    if (at->first_secret && !at->first_secret->len && (ref.secret || external))
        *at->first_secret = arena_copy(r->arena, text);
    if (ref.secret)
        return resolve_own_secret(r, at->environment, &ref, out);
    if (external)
        return resolve_external(r, &ref, out);
    return resolve_config(r, at, ref.environment.len ? ref.environment : at->environment, ref.key,
                          text, out);
}

/* A search for a secret continues past references that fail, within the limits. */
static bool resolve_reference(struct resolve_context *r, const struct frame *at, struct span text,
                              struct typed_value *out)
{
    if (resolve_target(r, at, text, out))
        return true;
    *out = (struct typed_value){ SPAN(""), KV_STRING };
    return at->first_secret && r->err != ERR_REFERENCE_LIMIT;
}

/* Extracts the reference at the start of text, without its braces. */
static bool reference_at(struct resolve_context *r, struct span text, struct span *out)
{
    const uint8_t *end = memchr(text.data, '}', text.len);
    if (!end)
        return fail_reference(r, ERR_REFERENCE_INVALID, "has no end; $${ stands for ${ itself",
                              span_of(text.data + 2, text.len - 2 > 40 ? 40 : text.len - 2));
    *out = span_of(text.data + 2, (size_t)(end - text.data) - 2);
    return true;
}

static bool charge_output(struct resolve_context *r, size_t n, struct span reference)
{
    r->bytes += n;
    return r->bytes <= RESOLVE_BYTES_MAX ||
           fail_reference(r, ERR_REFERENCE_LIMIT, "makes it too large", reference);
}

static bool append_output(struct resolve_context *r, struct buf *out, const void *data, size_t n,
                          struct span reference)
{
    if (!charge_output(r, n, reference))
        return false;
    buf_put(out, data, n);
    return true;
}

static bool expand_text(struct resolve_context *r, const struct frame *at, struct span text,
                        struct buf *out)
{
    while (text.len) {
        const uint8_t *dollar = memmem(text.data, text.len, "${", 2);
        size_t n = dollar ? (size_t)(dollar - text.data) : text.len;
        bool escaped = dollar && n && dollar[-1] == '$';
        struct span reference = SPAN_NONE;
        struct typed_value found;
        if (!append_output(r, out, text.data, n - escaped, SPAN_NONE))
            return false;
        text = span_from(text, n);
        if (escaped && !append_output(r, out, "${", 2, SPAN_NONE))
            return false;
        if (escaped)
            text = span_from(text, 2);
        if (!dollar || escaped)
            continue;
        if (!reference_at(r, text, &reference) || !resolve_reference(r, at, reference, &found))
            return false;
        if (found.type == KV_BYTES && !utf8_valid(found.value))
            return fail_reference(r, ERR_REFERENCE_INVALID, "is not text", reference);
        if (!append_output(r, out, found.value.data, found.value.len, reference))
            return false;
        text = span_from(text, reference.len + 3);
    }
    return true;
}

/* ---- JSON ---- */

static bool is_single_reference(struct span text)
{
    const uint8_t *end = span_starts(text, SPAN("${")) ? memchr(text.data, '}', text.len) : NULL;
    return end == text.data + text.len - 1 && end;
}

static bool expand_string(struct resolve_context *r, const struct frame *at, struct span text,
                          struct jsonw *w)
{
    struct buf b;
    struct typed_value found;
    if (is_single_reference(text)) {
        struct span reference = span_of(text.data + 2, text.len - 3);
        if (!resolve_reference(r, at, reference, &found) ||
            !charge_output(r, found.value.len, reference))
            return false;
        config_write_value_as_json(w, found.value, found.type);
        return true;
    }
    buf_open(&b, r->arena->alloc);
    bool good = expand_text(r, at, text, &b);
    if (good)
        jsonw_text(w, buf_all(&b));
    buf_close(&b);
    return good;
}

static const struct jdoc *find_string_value(const struct jdoc *v, size_t *skip)
{
    const struct jdoc *found = v->type == JDOC_STRING && !(*skip)-- ? v : NULL;
    for (uint32_t i = 0; v->type >= JDOC_ARRAY && i < v->n && !found; i++)
        found = find_string_value(&v->items[i], skip);
    return found;
}

/* Sets r->pointer to the string value with this index. */
static void locate_failure(struct resolve_context *r, struct span json, size_t index,
                           struct arena *scratch)
{
    struct jdoc *doc;
    struct jdoc_fault fault;
    struct buf b;
    if (r->pointer.data || jdoc_read(json, scratch, &doc, &fault) != ERR_OK)
        return;
    buf_open(&b, r->arena->alloc);
    jdoc_pointer(find_string_value(doc, &index), &b);
    r->pointer = arena_take(r->arena, &b);
}

/* Parses only the strings with references, and copies the rest. A tree of the whole value would
 * cost far more. Stored JSON is written by config_write_jdoc_as_json, which never escapes "${". */
static bool expand_document(struct resolve_context *r, const struct frame *at, struct span json,
                            struct buf *out)
{
    struct arena scratch;
    struct span quoted;
    size_t next = 0, copied = 0;
    bool good = true;
    arena_open(&scratch, r->arena->alloc);
    for (size_t i = 0; good && (quoted = config_next_json_string(json, &next)).len; i++) {
        struct jdoc *string;
        struct jdoc_fault fault;
        if (!memchr(quoted.data, '$', quoted.len) || !resolve_has_references(quoted))
            continue;
        size_t start = (size_t)(quoted.data - json.data);
        buf_put(out, json.data + copied, start - copied);
        copied = start + quoted.len;
        good = jdoc_read(quoted, &scratch, &string, &fault) == ERR_OK
                   ? expand_string(r, at, string->text, &(struct jsonw){ .out = out })
                   : fail_reference(r, ERR_REFERENCE_LIMIT, "is in a string that is too large",
                                    SPAN("..."));
        if (!good && at->depth == 0)
            locate_failure(r, json, i, &scratch);
        arena_reset(&scratch);
    }
    buf_span(out, span_from(json, copied));
    arena_close(&scratch);
    return good;
}

static bool expand_value(struct resolve_context *r, const struct frame *at, struct typed_value in,
                         struct typed_value *out)
{
    struct buf b;
    bool text = in.type == KV_STRING || (in.type == KV_BYTES && utf8_valid(in.value)), good = false;
    *out = in;
    if (r->secrets || r->hashes_templates)
        r->template_hash = hash_bytes(in.value, r->template_hash + in.type);
    if (!resolve_has_references(in.value) || (!text && in.type != KV_JSON))
        return true;
    buf_open(&b, r->arena->alloc);
    good = text ? expand_text(r, at, in.value, &b) : expand_document(r, at, in.value, &b);
    out->value = good ? arena_copy(r->arena, buf_all(&b)) : SPAN_NONE;
    if (r->revealed)
        mem_wipe(b.data, b.len);
    buf_close(&b);
    return good;
}

/* An error names only the reference that failed. If another one leads to a secret, this adds it to
 * the detail, so that clients do not pass the unresolved text to a program as a password. Returns
 * true if there is such a secret. */
static bool report_hidden_secret(struct resolve_context *r, struct frame at, struct typed_value in)
{
    struct span secret = SPAN_NONE;
    struct resolve_context search = *r;
    search.secrets = false;
    search.on_secret = NULL;
    at.first_secret = &secret;
    expand_value(&search, &at, in, &in);
    r->n = search.n;
    r->bytes = search.bytes;
    r->parsed = search.parsed;
    if (secret.len && !memmem(r->detail, strlen(r->detail), secret.data, secret.len))
        r->detail =
            arena_text(r->arena, ARENA_JOIN(r->arena, span_text(r->detail),
                                            SPAN("; the value also uses ${"), secret, SPAN("}")));
    return secret.len > 0;
}

/* True if the reference that failed is malformed or names no config. A malformed reference to a
 * secret is still meant as one. */
static bool leads_nowhere(const struct resolve_context *r, struct span value)
{
    return r->target_is_missing ||
           (r->err == ERR_REFERENCE_INVALID && !memmem(value.data, value.len, "${secret:", 9));
}

enum err resolve(struct resolve_context *r, struct span key, struct span environment,
                 struct span value, uint8_t type, struct span *out)
{
    struct frame at = { .key = key, .environment = environment };
    struct typed_value found = { value, type };
    r->err = ERR_OK;
    r->template_hash = 0;
    r->needs_secret = r->target_is_missing = false;
    r->json_key = type == KV_JSON ? key : SPAN_NONE;
    bool good = expand_value(r, &at, found, &found);
    CHECK(good == (r->err == ERR_OK));
    bool secret_failed = !good && r->needs_secret && strstr(r->detail, "${secret:");
    bool has_secret = r->needs_secret;
    if (!good && r->secrets && !secret_failed && r->err != ERR_REFERENCE_LIMIT)
        has_secret |= report_hidden_secret(r, at, (struct typed_value){ value, type });
    r->is_text =
        !good && type == KV_BYTES && !has_secret && leads_nowhere(r, value) && is_legacy(r, key);
    *out = r->is_text ? value : found.value;
    return r->err;
}

bool resolve_complete_template_hash(struct resolve_context *r, struct span key,
                                    struct span environment, struct span value, uint8_t type)
{
    CHECK(r->err != ERR_OK && r->needs_secret);
    struct resolve_context again = *r;
    again.secrets = false;
    again.hashes_templates = true;
    again.n = again.bytes = again.parsed = 0;
    enum err e = resolve(&again, key, environment, value, type, &value);
    r->n += again.n;
    r->bytes += again.bytes;
    r->parsed += again.parsed;
    if (e == ERR_OK)
        r->template_hash = again.template_hash;
    return e == ERR_OK;
}

size_t resolve_reset_limits(struct resolve_context *r)
{
    /* The cost of a reference covers one environment's chain. A given chain can be longer. */
    size_t chains = r->chain ? (r->levels - 1) / ENVIRONMENT_LEVELS_MAX + 1 : 1;
    size_t work = r->n * chains * RESOLVE_REFERENCE_COST + r->bytes + r->parsed;
    r->n = r->bytes = r->parsed = 0;
    return work;
}

const char *resolve_error_message(const struct resolve_context *r, struct span key,
                                  struct span environment, struct arena *arena)
{
    struct span own, name;
    struct buf b;
    config_split_key(key, &own, &name);
    buf_open(&b, arena->alloc);
    buf_text(&b, "config ");
    buf_span(&b, name);
    buf_text(&b, " in environment ");
    buf_span(&b, environment);
    buf_format(&b, " cannot be resolved: %s", r->detail);
    return arena_take_text(arena, &b);
}
