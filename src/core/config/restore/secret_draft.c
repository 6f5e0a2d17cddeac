/* Keeps the values of a draft's secrets encrypted, from its proposal until it is closed. */
#include "core/config/restore/secret_draft.h"
#include "base/check.h"
#include "base/format.h"
#include "core/config/change/draft_int.h"
#include "core/config/project.h"

/* ---- the stored values ---- */

bool held_secret_next(struct span *rest, struct held_secret *out)
{
    return span_sized(rest, rest->len, &out->key) && span_sized(rest, rest->len, &out->fields) &&
           span_sized(rest, rest->len, &out->record);
}

void held_secret_write(const struct held_secret *h, struct buf *out)
{
    buf_sized(out, h->key);
    buf_sized(out, h->fields);
    buf_sized(out, h->record);
}

static const struct kv_version *find_values(const struct kv *kv, int64_t id, struct arena *arena)
{
    return kv_get(kv, draft_key(arena, id, SECRET_DRAFT_SUFFIX), 0);
}

bool draft_holds_secrets(const struct kv *kv, int64_t id, struct arena *arena)
{
    return find_values(kv, id, arena) != NULL;
}

/* A value that was proposed for a removed environment must not reach a later one of the same name,
 * where other people may reveal it. */
static bool has_newer_environment(const struct kv *kv, const struct draft *d, struct span key,
                                  struct arena *arena)
{
    struct project p;
    const struct project_environment *e = secret_find_environment(kv, key, arena, &p);
    return e && e->own &&
           kv_create_revision(kv_get(kv, own_environment_key(e->name, arena), 0)) >
               d->record->mod_revision;
}

static bool find_held(const struct kv *kv, const struct draft *d, struct span key,
                      struct arena *arena, struct held_secret *out)
{
    if (!d)
        return false;
    const struct kv_version *v = find_values(kv, d->id, arena);
    for (struct span rest = v ? kv_value(v) : SPAN_NONE; held_secret_next(&rest, out);)
        if (span_equal(out->key, key))
            return !has_newer_environment(kv, d, key, arena);
    return false;
}

/* ---- projects ---- */

const struct project_environment *secret_find_environment(const struct kv *kv, struct span key,
                                                          struct arena *arena, struct project *p)
{
    struct span path = span_from(key, strlen(SECRET_ROOT)), name_space = span_cut(&path, '/');
    struct span folder = span_cut(&path, '/');
    if (!project_load(kv, name_space, arena, p))
        return NULL;
    struct project_environment *e = ARENA_NEW(arena, struct project_environment);
    struct span name = project_folder_environment(kv, p, folder, arena);
    return name.len && project_find_environment(kv, p, name, arena, e) ? e : NULL;
}

bool secret_draft_member_may(const struct config_callbacks *world, struct span user,
                             struct span key, bool proposes)
{
    if (!span_starts(key, SPAN(SECRET_ROOT)))
        return false;
    struct span rest = span_from(key, strlen(SECRET_ROOT));
    enum project_role_kind role = config_project_role(world, user, span_cut(&rest, '/'));
    return role <= PROJECT_CI && (!proposes || role >= PROJECT_DEVELOPER);
}

/* ---- proposing ---- */

static bool is_name_list(const struct jdoc *list)
{
    bool good = jdoc_is(list, JDOC_ARRAY);
    for (uint32_t i = 0; good && i < list->n; i++)
        good = list->items[i].type == JDOC_STRING;
    return good;
}

void secret_draft_parse(struct change_set *c, size_t index, struct change *x, struct arena *arena)
{
    const struct jdoc *item = &c->list->items[index];
    struct secret_change s = { .data = NULL };
    const char *field, *why = secret_change_read_item(item, true, &s, x, &field, arena);
    x->pointer = change_set_format_json_pointer_to_field(c, index, NULL, arena);
    if (!why && s.op == SECRET_CHANGE_DELETE) {
        field = "op";
        why = "a draft cannot delete a secret; an approver runs confman secret delete";
    } else if (!why && !s.data && !is_name_list(jdoc_get(item, "fields"))) {
        why = "must be an object with the secret's fields";
    } else if (!why && jdoc_get(item, "key") &&
               !span_equal(jdoc_get_text(item, "key"), span_from(x->key, strlen(SECRET_ROOT)))) {
        field = "key";
        why = "a secret is named by namespace and path; leave this out";
    }
    if (why)
        change_set_add_error(c, ERR_BAD_REQUEST,
                             change_set_format_json_pointer_to_field(c, index, field, arena), why);
    else if (!s.data)
        x->fields = jdoc_get(item, "fields");
}

static struct span list_field_names(const struct jdoc *data, struct arena *arena)
{
    struct jsonw w;
    struct buf b;
    buf_open(&b, arena->alloc);
    jsonw_open(&w, &b);
    jsonw_array(&w);
    for (uint32_t i = 0; i < data->n; i++)
        jsonw_text(&w, data->items[i].name);
    jsonw_array_end(&w);
    return arena_take(arena, &b);
}

/* Reviewers must see the fields that the value really has, whatever an edit claims. */
static void keep_value(struct change_set *c, const struct draft *old, const struct kv *kv,
                       struct change *x, struct arena *arena)
{
    struct held_secret held;
    struct jdoc_fault fault;
    struct jdoc *fields;
    if (find_held(kv, old, x->key, arena, &held) &&
        jdoc_read(held.fields, arena, &fields, &fault) == ERR_OK &&
        span_equal(jdoc_serialize(fields, arena), jdoc_serialize(x->fields, arena)))
        x->value = arena_copy(arena, held.record);
    else
        change_set_add_error(c, ERR_BAD_REQUEST, x->pointer,
                             "the draft holds no value of this secret with these fields; give "
                             "the secret's data");
}

static int64_t newest_version(const struct kv *kv, struct span key)
{
    const struct kv_version *v = kv_get(kv, key, 0);
    struct secret s;
    return v && secret_read(kv_value(v), &s) == ERR_OK ? s.current : 0;
}

/* Sets x->value and x->fields. */
static void hold(struct change_set *c, const struct jdoc *item, const struct draft *old,
                 const struct kv *kv, struct change *x, struct arena *arena)
{
    struct secret_change s = { SECRET_CHANGE_PROPOSE, .data = jdoc_get(item, "data") };
    int64_t version = newest_version(kv, x->key);
    struct jdoc_fault fault;
    struct jdoc *fields;
    if (jdoc_get_uint(item, "if_version", version) != version)
        change_set_add_error(c, ERR_PRECONDITION, x->pointer,
                             arena_format(arena,
                                          "the secret has version %lld now, and not that of "
                                          "if_version: propose its value again",
                                          (long long)version));
    else if (!s.data)
        keep_value(c, old, kv, x, arena);
    else if (secret_change_seal(c, &s, x, arena) &&
             jdoc_read(list_field_names(s.data, arena), arena, &fields, &fault) == ERR_OK)
        x->fields = fields;
    CHECK(c->n_faults || x->fields);
}

/* The filters and the audit log go by "key" and "environment", as for a config. "if_version" makes
 * an edit that keeps the value keep its conflict too. */
static void write_item(struct jsonw *w, struct change_set *c, const struct jdoc *item,
                       const struct kv *kv, const struct change *x, struct arena *arena)
{
    struct span name = span_from(x->key, strlen(SECRET_ROOT)), path = name;
    struct project p;
    const struct project_environment *e = secret_find_environment(kv, x->key, arena, &p);
    if (jdoc_get(item, "environment") &&
        !(e && span_equal(jdoc_get_text(item, "environment"), e->name)))
        change_set_add_error(c, ERR_BAD_REQUEST, x->pointer,
                             "a secret's environment is the first part of its path; leave the "
                             "field environment out");
    if (e && c->n == 1)
        c->environment = arena_copy(arena, e->name);
    jsonw_object(w);
    jsonw_put_string(w, "kind", "secret");
    jsonw_put_text(w, "key", name);
    jsonw_put_text_if_set(w, "environment", e ? e->name : SPAN_NONE);
    jsonw_put_text(w, "namespace", span_cut(&path, '/'));
    jsonw_put_text(w, "path", path);
    jsonw_put_raw(w, "fields", jdoc_serialize(x->fields, arena));
    jsonw_put_number(w, "if_version", newest_version(kv, x->key));
    jsonw_object_end(w);
}

/* Returns false if the proposal has no secret, or must be refused. */
static bool may_hold(struct change_set *c, struct arena *arena)
{
    struct secret_writes *all = secret_writes_open(arena);
    for (const struct change *x = c->items; x < c->items + c->n; x++)
        if (change_is_of_secret(x))
            (void)secret_writes_add_namespace(all, x->key);
    if (!all->n_namespaces || c->n_faults)
        return false;
    draft_add_error_if_failed(c, draft_authorize_read_of_all_keys(c, SPAN_NONE, arena));
    if (all->n_namespaces > 1)
        draft_add_error(c, ERR_CHANGES, "a draft can have the secrets of one namespace: split it");
    else if (c->n > SECRET_DRAFT_CHANGES_MAX || change_set_exceeds_one_txn(c))
        draft_add_error(c, ERR_CHANGES, SECRET_DRAFT_LIMIT_MESSAGE);
    return !c->n_faults;
}

struct span draft_hold_secrets(struct change_set *c, const struct draft *old, const struct kv *kv,
                               struct arena *arena)
{
    struct buf list, held;
    struct jdoc_fault fault;
    struct jdoc *stored;
    struct jsonw w;
    if (!may_hold(c, arena))
        return SPAN_NONE;
    CHECK(c->n == c->list->n);
    buf_open(&list, arena->alloc);
    buf_open(&held, arena->alloc);
    jsonw_open(&w, &list);
    jsonw_array(&w);
    for (size_t i = 0; i < c->n && !c->n_faults; i++) {
        struct change *x = &c->items[i];
        if (!change_is_of_secret(x)) {
            config_write_jdoc_as_json(&w, &c->list->items[i]);
            continue;
        }
        hold(c, &c->list->items[i], old, kv, x, arena);
        if (c->n_faults)
            break;
        write_item(&w, c, &c->list->items[i], kv, x, arena);
        held_secret_write(
            &(struct held_secret){ x->key, jdoc_serialize(x->fields, arena), x->value }, &held);
    }
    jsonw_array_end(&w);
    if (jdoc_read_large(arena_take(arena, &list), arena, &stored, &fault) == ERR_OK)
        c->list = stored;
    else
        draft_add_error(c, ERR_CHANGES, "it is too large for one draft: split it");
    return arena_take(arena, &held);
}

/* A rotation may re-encrypt the values meanwhile, and then delete the key of the old copy. */
void draft_put_secrets(struct change_set *c, int64_t id, struct span held, const struct kv *kv,
                       struct arena *arena)
{
    struct span key = draft_key(arena, id, SECRET_DRAFT_SUFFIX);
    const struct kv_version *before = kv_get(kv, key, 0);
    if (before)
        draft_add_compare(c, key, before);
    if (before && !held.len)
        draft_add_delete(c, key);
    if (!held.len)
        return;
    CHECK(c->n_ops < CHANGE_EXTRA_MAX);
    c->ops[c->n_ops++] =
        (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key, .value = held, .type = KV_BYTES } };
}

/* ---- closing ---- */

void draft_drop_secrets(struct change_set *c, const struct draft *d, struct arena *arena)
{
    for (uint32_t i = 0; i < d->changes->n; i++)
        if (span_is(jdoc_get_text(&d->changes->items[i], "kind"), "secret")) {
            draft_add_delete(c, draft_key(arena, d->id, SECRET_DRAFT_SUFFIX));
            return;
        }
}

void draft_seal_secrets(struct change_set *c, const struct draft *d, const struct kv *kv,
                        struct arena *arena)
{
    bool publishes = c->draft->verb == DRAFT_PUBLISH;
    for (struct change *x = c->items; x < c->items + c->n && !c->n_faults; x++) {
        struct held_secret held;
        if (!change_is_of_secret(x))
            continue;
        if (!publishes) {
            draft_add_error(c, ERR_DRAFT_STATE,
                            "a draft with a secret cannot be scheduled or rolled out: publish it");
        } else if (!find_held(kv, d, x->key, arena, &held)) {
            change_set_add_error(c, ERR_DRAFT_STATE, x->pointer,
                                 "the draft no longer holds this value: propose it again");
        } else {
            struct secret_change s = { SECRET_CHANGE_PUBLISH, .held = held.record,
                                       .has_check = true, .check = newest_version(kv, x->key) };
            (void)secret_change_seal(c, &s, x, arena);
        }
    }
}
