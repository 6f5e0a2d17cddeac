/* /v1/subscribe: what is asked on a connection of subscriptions, and told there, as JSON.
 * push.def has all messages. */
#include "api/rest/config/item.h"
#include "api/rest/push/push.h"
#include "core/env/own.h"
#include "api/rest/change/change.h"
#include "api/rest/change/rollout.h"
#include "base/check.h"
#include "core/flagset/segment.h"
#include "base/format.h"
#include "base/hash.h"

/* ---- what a client says ---- */

static const struct {
    const char *name, *members;
} asks[PUSH_ASKS] = {
#define ASK(NAME, name, members, text) [PUSH_##NAME] = { name, members },
#define TELL(NAME, name, members, text)
#include "api/rest/push/push.def"
#undef ASK
#undef TELL
};

static const char *const tells[PUSH_TELLS] = {
#define ASK(NAME, name, members, text)
#define TELL(NAME, name, members, text) [PUSH_##NAME] = name,
#include "api/rest/push/push.def"
#undef ASK
#undef TELL
};

struct reading {
    struct arena *arena;
    const json_t *json;
    struct push_message *out;
    const char **detail;
    size_t wants; /* of key, prefix and flags */
};

/* Whether the list has the word; *must: without ?. */
static bool lists(const char *members, const char *word, bool *must)
{
    size_t len = strlen(word);
    for (const char *m = members; *m;) {
        size_t n = strcspn(m, " ");
        *must = m[n - 1] != '?';
        if (n - !*must == len && memcmp(m, word, len) == 0)
            return true;
        m += n;
        m += strspn(m, " ");
    }
    return false;
}

static enum err wrong_member(struct reading *r, const char *name, const char *why)
{
    *r->detail = arena_format(r->arena, "/%.100s: %s; a %s has: %s", name, why,
                              asks[r->out->ask].name, asks[r->out->ask].members);
    return ERR_BAD_REQUEST;
}

static struct span text_of(struct reading *r, const json_t *value)
{
    return arena_copy(r->arena, jsonr_string_to_span(value));
}

static enum err take_number(struct reading *r, const char *name, const json_t *value, bool *has,
                            int64_t *out)
{
    *has = json_is_integer(value);
    *out = *has ? json_integer_value(value) : -1;
    bool good = *out >= 0 && *out <= INT64_MAX - 1;
    return good ? ERR_OK : wrong_member(r, name, "must be a whole number, 0 or more");
}

/* A subscription may also resume from "REGION:REVISION". */
static enum err take_revision(struct reading *r, struct push_message *m, const json_t *value)
{
    struct span text = jsonr_string_to_span(value);
    m->has_revision =
        m->ask == PUSH_SUBSCRIBE && text.len &&
        watch_parse_resume_token(arena_copy(r->arena, text), &m->region, &m->revision) &&
        m->region.len;
    return m->has_revision ? ERR_OK
                           : take_number(r, "revision", value, &m->has_revision, &m->revision);
}

static enum err take_labels(struct reading *r, const json_t *value)
{
    const char *name;
    json_t *own = json_incref((json_t *)(uintptr_t)value), *label;
    bool texts = json_is_object(value);
    if (texts)
        json_object_foreach(own, name, label)
        {
            texts = texts && json_is_string(label);
        }
    json_decref(own);
    char *text = arena_alloc(r->arena, DELIVERY_LABELS_MAX);
    size_t n = texts ? json_dumpb(value, text, DELIVERY_LABELS_MAX, JSON_COMPACT) : 0;
    if (!texts || n > DELIVERY_LABELS_MAX)
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "/labels: must be an object of texts, 1024 bytes at most");
    r->out->labels = span_of(text, n);
    return ERR_OK;
}

static enum err take_named_secrets(struct reading *r, const json_t *list)
{
    struct span name_space, path;
    struct buf b;
    bool good = json_is_array(list) && json_array_size(list) <= PUSH_NAMED_SECRETS_MAX;
    buf_open(&b, r->arena->alloc);
    for (size_t i = 0; good && i < json_array_size(list); i++) {
        struct span name = jsonr_string_to_span(json_array_get(list, i));
        good = push_split_secret_name(name, &name_space, &path);
        buf_sized(&b, name);
    }
    r->out->named_secrets = arena_take(r->arena, &b);
    return good ? ERR_OK
                : http_refuse(r->detail, ERR_BAD_REQUEST,
                              "/uses_secrets: must be an array of at most 100 NAMESPACE/PATH");
}

static enum err take_want(struct reading *r, enum delivery_kind kind, struct span text)
{
    r->wants++;
    r->out->kind = (uint8_t)kind;
    r->out->text = text;
    return ERR_OK;
}

static enum err take_text(struct reading *r, const char *name, struct span text)
{
    struct push_message *m = r->out;
    if (strcmp(name, "key") == 0)
        return take_want(r, DELIVERY_KEY, text);
    if (strcmp(name, "prefix") == 0)
        return take_want(r, DELIVERY_PREFIX, text);
    if (strcmp(name, "flags") == 0)
        return take_want(r, DELIVERY_FLAGS, text);
    m->has_reads = m->has_reads || strcmp(name, "reads") == 0;
    m->has_environment = m->has_environment || strcmp(name, "environment") == 0;
    if (strcmp(name, "environment") == 0)
        m->environment = text;
    else if (strcmp(name, "client") == 0)
        m->client = text;
    else if (strcmp(name, "instance") == 0)
        m->instance = text;
    else if (strcmp(name, "service") == 0)
        m->service = text;
    else if (strcmp(name, "ns") == 0)
        m->ns = text;
    else if (strcmp(name, "reads") == 0)
        m->reads = text;
    else if (strcmp(name, "digest") == 0)
        m->digest = text;
    else if (strcmp(name, "error") == 0)
        m->error = text;
    else if (strcmp(name, "restart") == 0)
        m->restart = text;
    else if (strcmp(name, "topic") == 0)
        return push_topic(text, m) ? ERR_OK : wrong_member(r, name, PUSH_TOPICS);
    return ERR_OK;
}

bool push_topic(struct span word, struct push_message *out)
{
    static const char *const words[] = { [PUSH_OF_DRAFTS] = "drafts",
                                         [PUSH_OF_DELIVERIES] = "deliveries",
                                         [PUSH_OF_SERVICES] = "services",
                                         [PUSH_OF_FLAGS] = "flags" };
    for (unsigned i = PUSH_OF_DRAFTS; i <= PUSH_OF_FLAGS; i++)
        if (span_is(word, words[i])) {
            out->topic = (uint8_t)i;
            return true;
        }
    return false;
}

static enum err take_member(struct reading *r, const char *name, const json_t *value)
{
    struct push_message *m = r->out;
    bool has;
    if (strcmp(name, "type") == 0)
        return ERR_OK;
    if (!lists(asks[m->ask].members, name, &has))
        return wrong_member(r, name, "unknown member");
    if (strcmp(name, "id") == 0)
        return take_number(r, name, value, &m->has_id, &m->id);
    if (strcmp(name, "revision") == 0)
        return take_revision(r, m, value);
    if (strcmp(name, "runs") == 0)
        return take_number(r, name, value, &m->has_runs, &m->runs);
    if (strcmp(name, "labels") == 0)
        return take_labels(r, value);
    if (strcmp(name, "uses_secrets") == 0)
        return take_named_secrets(r, value);
    bool *yes = strcmp(name, "own") == 0       ? &m->own
                : strcmp(name, "secrets") == 0 ? &m->secrets
                : strcmp(name, "resolve") == 0 ? &m->resolve
                : strcmp(name, "waves") == 0   ? &m->waves
                : strcmp(name, "fresh") == 0   ? &m->fresh
                : strcmp(name, "done") == 0    ? &m->done
                                               : NULL;
    if (yes) {
        *yes = json_is_true(value);
        return json_is_boolean(value) ? ERR_OK : wrong_member(r, name, "must be true or false");
    }
    if (!json_is_string(value))
        return wrong_member(r, name, "must be a text");
    return take_text(r, name, text_of(r, value));
}

/* What no member shows alone. */
static enum err check(struct reading *r)
{
    struct push_message *m = r->out;
    bool long_name = m->client.len > DELIVERY_NAME_MAX || m->instance.len > DELIVERY_NAME_MAX;
    if ((m->ask == PUSH_HELLO && !m->client.len) || long_name)
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "/client and /instance: names have 1 to 128 bytes");
    if (m->ask == PUSH_SUBSCRIBE && m->client.len && m->topic != PUSH_OF_DELIVERIES)
        return http_refuse(
            r->detail, ERR_BAD_REQUEST,
            "/client: belongs to topic deliveries; a client names itself with hello");
    if (m->has_reads && (m->kind != DELIVERY_PREFIX || m->reads.len > CONFIG_KEY_MAX ||
                         !span_starts(m->reads, m->text)))
        return http_refuse(r->detail, ERR_BAD_REQUEST, "/reads: must be a prefix within prefix");
    if (json_object_get(r->json, "restart") && (!m->restart.len || m->error.len))
        return http_refuse(r->detail, ERR_BAD_REQUEST,
                           "/restart: must say what needs the restart, and excludes error");
    const char *why = m->ask == PUSH_SUBSCRIBE ? push_wants(m, r->wants) : NULL;
    return why ? http_refuse(r->detail, ERR_BAD_REQUEST, why) : ERR_OK;
}

/* All drafts are one thing, whoever asks for them. */
static const char *wants_drafts(struct push_message *m, size_t wants)
{
    if (wants)
        return "drafts are told of all together: without key, prefix and flags";
    m->kind = DELIVERY_DRAFTS;
    m->environment = SPAN_NONE;
    m->own = true;
    return NULL;
}

static const char *wants_service(struct push_message *m, size_t wants)
{
    if (wants)
        return "topic services takes service and ns, and no keys or flags";
    return m->service.len > CATALOG_NAME_MAX || m->ns.len > CATALOG_NAME_MAX
               ? "the name of a service has at most 256 bytes"
               : NULL;
}

static const char *wants_flags(struct push_message *m, size_t wants)
{
    m->kind = DELIVERY_FLAGS;
    return wants || m->own || m->has_revision || m->has_runs || m->fresh
               ? "topic flags takes only environment; it always starts with all readable flags"
               : NULL;
}

static const char *check_config_options(const struct push_message *m)
{
    bool of_configs = m->topic == PUSH_OF_CONFIGS && m->kind != DELIVERY_FLAGS;
    if ((m->secrets || m->named_secrets.len) && !of_configs)
        return "secrets and uses_secrets belong to a subscription to a key or prefix";
    if (m->resolve && !of_configs)
        return "resolve belongs to a subscription to a key or prefix";
    if (m->resolve && (m->has_revision || m->has_reads || m->fresh))
        return "a subscription with resolve always starts with the whole state; leave out "
               "revision, reads and fresh";
    if (m->digest.len && !m->resolve && m->topic != PUSH_OF_FLAGS)
        return "digest belongs to a subscription with resolve, or to topic flags";
    if (m->digest.len > PUSH_DIGEST_MAX)
        return "a digest has at most 64 bytes; send the one from the last message";
    return NULL;
}

const char *push_wants(struct push_message *m, size_t wants)
{
    m->has_text = wants > 0;
    if (!environment_name_is_valid(m->environment))
        return ENVIRONMENT_RULE;
    const char *why = check_config_options(m);
    if (why)
        return why;
    if (m->topic == PUSH_OF_SERVICES)
        return wants_service(m, wants);
    if (m->service.len || m->ns.len)
        return "service and ns belong to topic services";
    if (m->topic == PUSH_OF_DRAFTS)
        return wants_drafts(m, wants);
    if (m->topic == PUSH_OF_FLAGS)
        return wants_flags(m, wants);
    if (wants > 1 || (!wants && m->topic == PUSH_OF_CONFIGS))
        return "give one of key, prefix and flags (an empty prefix is everything)";
    if (m->text.len > CONFIG_KEY_MAX)
        return "a key is not longer than 256 bytes";
    return wants && m->kind == DELIVERY_KEY && !m->text.len ? "/key: is empty" : NULL;
}

static enum err read_ask(struct reading *r)
{
    const json_t *type = json_object_get(r->json, "type");
    struct span name = json_is_string(type) ? text_of(r, type) : SPAN_NONE;
    for (int i = 0; i < PUSH_ASKS; i++)
        if (span_is(name, asks[i].name)) {
            r->out->ask = (enum push_client_type)i;
            return ERR_OK;
        }
    return http_refuse(r->detail, ERR_BAD_REQUEST,
                       "/type: must be hello, subscribe, unsubscribe, ack, leave or ping");
}

static enum err read_members(struct reading *r, json_t *json)
{
    const char *name;
    json_t *value;
    enum err e = read_ask(r);
    if (e != ERR_OK)
        return e;
    json_object_foreach(json, name, value)
    {
        e = take_member(r, name, value);
        if (e != ERR_OK)
            return e;
    }
    for (const char *m = asks[r->out->ask].members; *m;) {
        char word[16] = { 0 };
        size_t n = strcspn(m, " ");
        CHECK(n < sizeof(word));
        memcpy(word, m, n);
        if (word[n - 1] != '?' && !json_object_get(json, word))
            return wrong_member(r, word, "is missing");
        m += n;
        m += strspn(m, " ");
    }
    return check(r);
}

enum err push_parse_message(struct span text, struct arena *arena, struct push_message *out,
                            const char **detail)
{
    char *why = arena_alloc(arena, JSONR_WHY_MAX);
    json_t *json;
    *out = (struct push_message){ .environment = SPAN("default") };
    *detail = NULL;
    enum err e = jsonr_read(text, &json, why);
    if (e != ERR_OK) {
        *detail = e == ERR_BODY_NOT_JSON ? why : NULL;
        return e;
    }
    struct reading r = { .arena = arena, .json = json, .out = out, .detail = detail };
    e = json_is_object(json)
            ? read_members(&r, json)
            : http_refuse(r.detail, ERR_BAD_REQUEST, "a message is an object: {\"type\": ...}");
    json_decref(json);
    return e;
}

/* ---- where things stand in the key space ---- */

static struct span join(struct arena *arena, enum keys_prefix_id keys, struct span environment,
                        const char *slash, struct span text)
{
    return ARENA_JOIN(arena, keys_prefix(keys), environment, span_text(slash), text);
}

size_t push_list_environments(const struct kv *kv, const struct delivery_scope *s, int64_t revision,
                              struct arena *arena, struct span *out)
{
    out[0] = s->environment;
    return s->own ? 1 : environment_load_ancestry(kv, s->environment, revision, arena, out);
}

size_t push_list_key_ranges(const struct delivery_scope *s, struct arena *arena,
                            struct push_range *out)
{
    size_t n = 0;
    bool flags = s->kind == DELIVERY_FLAGS;
    if (s->kind == DELIVERY_DRAFTS) {
        out[0] = (struct push_range){ keys_prefix(KEYS_DRAFT), keys_prefix_end(KEYS_DRAFT) };
        return 1;
    }
    for (size_t i = 0; i < s->n_levels; i++) {
        struct span key = join(arena, flags ? KEYS_FLAG : KEYS_CONFIG, s->levels[i], "/", s->text);
        bool one = s->kind == DELIVERY_KEY;
        out[n++] = (struct push_range){ key, one ? SPAN_NONE : kv_prefix_end(key, arena) };
    }
    for (size_t i = 0; i < s->n_levels && flags; i++) /* behind those of flags: fewer may do */
        out[n++] = (struct push_range){ join(arena, KEYS_FLAGSET, s->levels[i], "", SPAN_NONE),
                                        SPAN_NONE };
    return n;
}

struct push_range push_get_enclosing_range(const struct delivery_scope *s)
{
    CHECK(s->kind != DELIVERY_DRAFTS); /* that is one range */
    if (s->kind == DELIVERY_FLAGS)
        return (struct push_range){ SPAN("confman/flag"), SPAN("confman/flah") };
    return (struct push_range){ keys_prefix(KEYS_CONFIG), keys_prefix_end(KEYS_CONFIG) };
}

bool push_is_environment_key(struct span key)
{
    return span_starts(key, keys_prefix(KEYS_ENV)) || span_starts(key, keys_prefix(KEYS_ENV_OWN));
}

struct push_range push_own_environment_range(const struct delivery_scope *s, struct arena *arena)
{
    bool may_be_own = s->n_levels && span_contains(s->levels[0], SPAN("."));
    return (struct push_range){ .key = may_be_own ? own_environment_key(s->levels[0], arena)
                                                  : SPAN_NONE };
}

struct push_range push_get_environments_range(void)
{
    return (struct push_range){ keys_prefix(KEYS_ENV), keys_prefix_end(KEYS_ENV) };
}

/* ---- what changed for a scope: of a key that several of its environments have, the nearest one
 * counts ---- */

static size_t level_of(const struct delivery_scope *s, struct span environment)
{
    size_t i = 0;
    while (i < s->n_levels && !span_equal(s->levels[i], environment))
        i++;
    return i;
}

static bool wants(const struct delivery_scope *s, struct span text)
{
    return s->kind == DELIVERY_KEY ? span_equal(text, s->text) : span_starts(text, s->text);
}

/* The version that counts since a change of this key, and which level has it; NULL: none does any
 * more. False: the change is none for this scope. keys: KEYS_CONFIG, KEYS_FLAG. */
static bool effective(const struct kv *kv, const struct delivery_scope *s, enum keys_prefix_id keys,
                      const struct kv_version *now, struct arena *arena, struct span *key,
                      const struct kv_version **out, size_t *from)
{
    if (!span_starts(kv_key(now), keys_prefix(keys)))
        return false;
    struct span rest = span_from(kv_key(now), keys_prefix(keys).len);
    const uint8_t *slash = rest.len ? memchr(rest.data, '/', rest.len) : NULL;
    struct span environment = span_of(rest.data, slash ? (size_t)(slash - rest.data) : rest.len);
    *key = span_from(rest, environment.len + (slash != NULL));
    size_t level = *from = level_of(s, environment);
    if (level == s->n_levels || !wants(s, *key))
        return false;
    /* If the same revision has deleted an override, that change already reports the new value. */
    bool knows_previous = now->mod_revision > kv_compact_revision(kv);
    for (size_t i = 0; i < level; i++) {
        struct span override = join(arena, keys, s->levels[i], "/", *key);
        if (kv_get(kv, override, now->mod_revision) ||
            (knows_previous && kv_get(kv, override, now->mod_revision - 1)))
            return false;
    }
    *out = now->tombstone ? NULL : now;
    for (size_t i = level + 1; i < s->n_levels && !*out; i++) {
        *out = kv_get(kv, join(arena, keys, s->levels[i], "/", *key), now->mod_revision);
        *from = i;
    }
    return true;
}

static void gone_write(struct jsonw *w, const char *member, struct span name,
                       struct span environment)
{
    jsonw_object(w);
    jsonw_put_text(w, member, name);
    jsonw_put_text(w, "environment", environment);
    jsonw_put_bool(w, "deleted", true);
    jsonw_object_end(w);
}

void push_encode_deleted_config(struct span name, struct span environment, struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    gone_write(&w, "key", name, environment);
}

static bool config_change(struct jsonw *w, const struct kv *kv, const struct delivery_scope *s,
                          const struct kv_version *now, struct arena *arena)
{
    const struct kv_version *v;
    struct span key;
    size_t from;
    if (!effective(kv, s, KEYS_CONFIG, now, arena, &key, &v, &from))
        return false;
    if (v)
        config_item_load_and_encode_json(w, kv, NULL, v, s->environment);
    else
        gone_write(w, "key", key, s->environment);
    return true;
}

static void flag_write(struct jsonw *w, const struct kv *kv, const struct rollout_view *view,
                       const struct delivery_scope *s, struct span name, size_t from,
                       const struct kv_version *v)
{
    jsonw_object(w);
    jsonw_put_text(w, "flag", name);
    jsonw_put_text(w, "environment", s->environment);
    if (from)
        jsonw_put_text(w, "from", s->levels[from]);
    flag_definition_write(w, kv, view, v);
    jsonw_object_end(w);
}

/* What flags share is told of wherever it stands: rules of all levels come together. */
static bool flag_change(struct jsonw *w, const struct kv *kv, const struct delivery_scope *s,
                        const struct kv_version *now, struct arena *arena)
{
    const struct kv_version *v = now->tombstone ? NULL : now;
    struct span name = SPAN("$evaluators"), key = kv_key(now);
    size_t from = s->n_levels;
    if (span_starts(key, keys_prefix(KEYS_FLAGSET)))
        from = level_of(s, span_from(key, keys_prefix(KEYS_FLAGSET).len));
    if (from == s->n_levels && !effective(kv, s, KEYS_FLAG, now, arena, &name, &v, &from))
        return false;
    if (segment_is_key(key)) { /* The client lists the flags again, which brings their segments. */
        jsonw_object(w);
        jsonw_put_string(w, "flag", "$evaluators");
        jsonw_put_text(w, "environment", s->environment);
        jsonw_put_text(w, "segment", span_cut(&name, '/'));
        jsonw_put_raw(w, "definition", SPAN("null"));
        jsonw_object_end(w);
        return true;
    }
    if (!v) {
        gone_write(w, "flag", name, s->environment);
        return true;
    }
    flag_write(w, kv, NULL, s, name, from, v);
    return true;
}

/* Keys of one draft stand together: it is told once. */
static bool draft_change(struct jsonw *w, const struct kv_version *now, int64_t *before)
{
    struct span digits = span_from(kv_key(now), keys_prefix(KEYS_DRAFT).len);
    const uint8_t *slash = digits.len ? memchr(digits.data, '/', digits.len) : NULL;
    int64_t id;
    digits = slash ? span_of(digits.data, (size_t)(slash - digits.data)) : digits;
    if (!number_read(digits, &id) || id == *before)
        return false;
    *before = id;
    jsonw_object(w);
    jsonw_put_number(w, "draft", id);
    if (now->tombstone && !slash)
        jsonw_put_bool(w, "deleted", true);
    jsonw_object_end(w);
    return true;
}

/* ---- the same for one subscriber, while rollouts are under way ---- */

static enum keys_prefix_id keys_of(const struct delivery_scope *s)
{
    return s->kind == DELIVERY_FLAGS ? KEYS_FLAG : KEYS_CONFIG;
}

bool push_scope_has_key(const struct delivery_scope *s, struct span key, struct span *name)
{
    struct span environment;
    if (s->kind == DELIVERY_DRAFTS || !span_starts(key, keys_prefix(keys_of(s))))
        return false;
    rollout_parse_key_environment_and_name(key, &environment, name);
    return wants(s, *name) && level_of(s, environment) < s->n_levels;
}

bool rest_subscription_in_rollout(const struct delivery_scope *s, const struct rollout_set *set)
{
    struct span name;
    for (size_t i = 0; i < set->n; i++)
        for (size_t k = 0; k < set->items[i]->plan.n_changes; k++)
            if (push_scope_has_key(s, set->items[i]->plan.changes[k].key, &name))
                return true;
    for (size_t i = 0; i < set->n_overrides; i++)
        if (push_scope_has_key(s, set->overrides[i], &name))
            return true;
    return false;
}

const struct kv_version *push_find_served_version(const struct delivery_scope *s,
                                                  const struct rollout_view *view, struct span name,
                                                  struct arena *arena, size_t *level)
{
    for (*level = 0; *level < s->n_levels; ++*level) {
        struct span key = join(arena, keys_of(s), s->levels[*level], "/", name);
        const struct kv_version *v =
            rollout_select_key_version_for_client(view, key, kv_get(view->kv, key, view->revision));
        if (v)
            return v;
    }
    return NULL;
}

static void step_key(struct push_encoder *x, const struct rollout_update_input *step,
                     struct span key)
{
    const struct delivery_scope *s = x->scope;
    const struct rollout_view *after = &step->after;
    struct span *name = ARENA_NEW(x->arena, struct span);
    size_t level;
    if (!push_scope_has_key(s, key, name))
        return;
    const struct span *seen = map_get(&x->seen, hash_bytes(*name, 0));
    if (seen && span_equal(*seen, *name))
        return;
    map_set(&x->seen, hash_bytes(*name, 0), name);
    const struct kv_version *old =
        push_find_served_version(s, &step->before, *name, x->arena, &level);
    const struct kv_version *v = push_find_served_version(s, after, *name, x->arena, &level);
    if (v == old && !step->anew)
        return;
    x->any = true;
    if (!v)
        gone_write(&x->w, s->kind == DELIVERY_FLAGS ? "flag" : "key", *name, s->environment);
    else if (s->kind == DELIVERY_FLAGS)
        flag_write(&x->w, after->kv, after, s, *name, level, v);
    else
        config_item_load_and_encode_json(&x->w, after->kv, after, v, s->environment);
}

static void step_set(struct push_encoder *x, const struct rollout_update_input *step,
                     const struct rollout_set *set)
{
    for (size_t i = 0; i < set->n; i++)
        for (size_t k = 0; set->items[i]->state.n_waves && k < set->items[i]->plan.n_changes; k++)
            step_key(x, step, set->items[i]->plan.changes[k].key);
    for (size_t i = 0; i < set->n_overrides; i++)
        step_key(x, step, set->overrides[i]);
}

/* ---- the body of a "changes" message ---- */

void push_encoder_open(struct push_encoder *e, const struct delivery_scope *s, int64_t revision,
                       struct arena *arena, struct buf *out)
{
    *e = (struct push_encoder){ .scope = s, .arena = arena, .draft = -1 };
    map_open(&e->seen, arena->alloc);
    jsonw_open(&e->w, out);
    buf_format(out, "\"revision\":%lld,\"changes\":", (long long)revision);
    jsonw_array(&e->w);
}

void push_encoder_add(struct push_encoder *e, const struct kv *kv,
                      const struct rollout_update_input *waves, const struct kv_version *written)
{
    const struct delivery_scope *s = e->scope;
    struct span key = kv_key(written);
    bool is_shared = s->kind == DELIVERY_FLAGS &&
                     (span_starts(key, keys_prefix(KEYS_FLAGSET)) || segment_is_key(key));
    if (waves && !is_shared)
        step_key(e, waves, key);
    else if (s->kind == DELIVERY_DRAFTS)
        e->any |= draft_change(&e->w, written, &e->draft);
    else if (s->kind == DELIVERY_FLAGS)
        e->any |= flag_change(&e->w, kv, s, written, e->arena);
    else
        e->any |= config_change(&e->w, kv, s, written, e->arena);
}

bool push_encoder_close(struct push_encoder *e, const struct rollout_update_input *waves)
{
    if (waves && (waves->before.set != waves->after.set || waves->anew)) {
        step_set(e, waves, waves->after.set);
        step_set(e, waves, waves->before.set);
    }
    jsonw_array_end(&e->w);
    buf_u8(e->w.out, '}');
    map_close(&e->seen);
    return e->any;
}

bool push_encode_changes(const struct kv *kv, const struct delivery_scope *s,
                         const struct kv_change *const *changes, size_t n, struct arena *arena,
                         struct buf *out)
{
    struct push_encoder e;
    CHECK(n > 0);
    push_encoder_open(&e, s, changes[0]->now->mod_revision, arena, out);
    for (size_t i = 0; i < n; i++)
        push_encoder_add(&e, kv, NULL, changes[i]->now);
    return push_encoder_close(&e, NULL);
}

bool rest_encode_rollout_update(const struct delivery_scope *s,
                                const struct rollout_update_input *step, struct arena *arena,
                                struct buf *out)
{
    struct push_encoder e;
    push_encoder_open(&e, s, step->after.revision, arena, out);
    for (size_t i = 0; i < step->n; i++)
        push_encoder_add(&e, step->after.kv, step, step->changes[i]->now);
    return push_encoder_close(&e, step);
}

void push_begin_message(enum push_server_type tell, int64_t id, struct buf *out)
{
    buf_format(out, "{\"type\":\"%s\",\"id\":%lld,", tells[tell], (long long)id);
}

/* ---- what else the server says ---- */

static void open_tell(struct jsonw *w, enum push_server_type tell, const int64_t *id,
                      struct buf *out)
{
    jsonw_open(w, out);
    jsonw_object(w);
    jsonw_put_string(w, "type", tells[tell]);
    if (id)
        jsonw_put_number(w, "id", *id);
}

const char *push_message_type_name(enum push_server_type tell)
{
    return tells[tell];
}

void push_encode_message(enum push_server_type tell, const int64_t *id, const int64_t *revision,
                         struct buf *out)
{
    struct jsonw w;
    open_tell(&w, tell, id, out);
    if (revision)
        jsonw_put_number(&w, "revision", *revision);
    jsonw_object_end(&w);
}

void push_encode_error(enum push_server_type tell, const int64_t *id, enum err e,
                       const char *detail, struct buf *out)
{
    struct jsonw w;
    open_tell(&w, tell, id, out);
    if (tell == PUSH_ERROR)
        jsonw_put_string(&w, "code", err_code(e));
    http_write_error_detail_field(&w, e, detail);
    jsonw_object_end(&w);
}

static void places_write(struct jsonw *w, const struct push_reconnect *p)
{
    jsonw_put_number(w, "reconnect_ms", p->reconnect_ms);
    jsonw_put_texts(w, "endpoints", p->endpoints, p->n);
}

void push_encode_welcome(int64_t revision, uint64_t member, const char *stream, int64_t ping_ms,
                         struct span labels, struct span project, const struct push_reconnect *p,
                         struct buf *out)
{
    struct jsonw w;
    open_tell(&w, PUSH_WELCOME, NULL, out);
    jsonw_put_number(&w, "revision", revision);
    rest_write_id_field(&w, "member", member);
    jsonw_put_string_if_set(&w, "stream", stream);
    jsonw_put_number(&w, "ping_ms", ping_ms);
    jsonw_put_bool(&w, "waves", true);
    jsonw_put_bool(&w, "secrets", true);
    jsonw_put_bool(&w, "resolve", true);
    jsonw_put_bool(&w, "restart", true);
    jsonw_put_bool(&w, "flags", true);
    jsonw_put_bool(&w, "digest", true);
    jsonw_put_text_if_set(&w, "labels", labels);
    jsonw_put_text_if_set(&w, "project", project);
    places_write(&w, p);
    jsonw_object_end(&w);
}

void push_encode_goodbye(const struct push_reconnect *p, struct buf *out)
{
    struct jsonw w;
    open_tell(&w, PUSH_GOODBYE, NULL, out);
    places_write(&w, p);
    jsonw_object_end(&w);
}
