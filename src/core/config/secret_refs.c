/* Checks the references to secrets that a write adds to a config.
 *
 * A reference is resolved with the permissions of its reader, and it blocks the deletion of its
 * secret. A project's member must therefore not add one that reaches further than the member does.
 * References that the environment already reads are not refused, so that a developer can edit a
 * value to which root has added a shared secret. */
#include "core/config/secret_refs.h"
#include "base/format.h"
#include "base/text.h"
#include "core/config/check_int.h"
#include "core/config/guard/links.h"
#include "core/config/project.h"
#include "core/config/sharing.h"

enum { NAME_SHOWN_MAX = 80, MISSING_SECRETS_MAX = 100 };

bool secret_ref_follows_env(const struct kv *kv, struct span name_space, struct span path)
{
    return span_starts(path, SPAN(SECRET_ENV_FOLDER)) && project_exists(kv, name_space);
}

struct span secret_ref_own_path(const struct kv *kv, struct span name_space, struct span path,
                                struct span environment, struct arena *arena)
{
    if (!secret_ref_follows_env(kv, name_space, path))
        return path;
    struct span folder = own_environment_shorten(kv, name_space, environment);
    if (folder.len == environment.len && project_shared_folder(kv, environment, arena).len)
        folder = project_shared_folder(kv, environment, arena);
    return ARENA_JOIN(arena, folder, SPAN("/"), span_from(path, strlen(SECRET_ENV_FOLDER)));
}

static bool has_secret(const struct kv *kv, struct span name_space, struct span path,
                       struct arena *arena)
{
    const struct kv_version *record = kv_get(kv, secret_store_key(name_space, path, arena), 0);
    if (!record)
        return false;
    struct secret *s = ARENA_NEW(arena, struct secret);
    const struct secret_version *v =
        secret_read(kv_value(record), s) == ERR_OK ? secret_find(s, 0) : NULL;
    return v && !v->deleted && !v->destroyed;
}

/* Returns the path in the parent's folder if `path` is in that of a preview, or an empty span. */
static struct span path_in_parent(const struct kv *kv, struct span name_space, struct span path,
                                  struct arena *arena)
{
    struct own_environment e;
    struct span folder = span_cut(&path, '/');
    if (!own_environment_load(kv, own_environment_name(name_space, folder, arena), arena, &e) ||
        !own_environment_is_preview(&e))
        return SPAN_NONE;
    return ARENA_JOIN(arena, own_environment_shorten(kv, name_space, e.parent), SPAN("/"), path);
}

struct span secret_inherited_path(const struct kv *kv, struct span name_space, struct span path,
                                  struct arena *arena)
{
    struct span inherited = path_in_parent(kv, name_space, path, arena);
    return inherited.len && !has_secret(kv, name_space, path, arena) ? inherited : path;
}

struct span secret_ref_path(const struct kv *kv, struct span name_space, struct span path,
                            struct span environment, struct arena *arena)
{
    struct span own = secret_ref_own_path(kv, name_space, path, environment, arena);
    return own.data == path.data || !own_environment_exists(kv, environment)
               ? own
               : secret_inherited_path(kv, name_space, own, arena);
}

/* Returns the own environments of the secret's project, and of those with which it is shared. */
static struct environment_names list_own_environments(const struct kv *kv, struct span owner,
                                                      struct span name, struct arena *arena)
{
    struct environment_names all = { NULL, 0 };
    struct shares given = shares_given(kv, owner, arena);
    for (size_t i = 0; i < given.n; i++)
        if (given.items[i].kind == SHARE_SECRET && span_equal(given.items[i].name, name))
            all = environment_add_own(kv, all, given.items[i].reader, arena);
    return environment_add_own(kv, all, owner, arena);
}

struct environment_names secret_list_readers(const struct kv *kv, const struct secret_loss *loss,
                                             struct arena *arena)
{
    struct span name = loss->path, folder = span_cut(&name, '/');
    struct span reference = ARENA_JOIN(arena, SPAN(SECRET_ENV_FOLDER), name);
    struct environment_names own = list_own_environments(kv, loss->name_space, name, arena);
    struct environment_names readers = { ARENA_ARRAY(arena, struct span, own.n + 1), 0 };
    struct span inherited = path_in_parent(kv, loss->name_space, loss->path, arena);
    /* A preview that loses its own secret goes back to its parent's. */
    if (!loss->before && inherited.len && has_secret(kv, loss->name_space, inherited, arena))
        return readers;
    if (!own_environment_exists(kv, own_environment_name(loss->name_space, folder, arena)))
        readers.items[readers.n++] = folder;
    for (const struct span *e = own.items; e < own.items + own.n; e++)
        if (span_equal(secret_ref_path(kv, loss->name_space, reference, *e, arena), loss->path))
            readers.items[readers.n++] = *e;
    return readers;
}

bool secret_data_has_field(const struct jdoc *data, struct span field)
{
    const struct jdoc *value = jdoc_is(data, JDOC_OBJECT) ? jdoc_member(data, field) : NULL;
    return value && value->type != JDOC_NULL;
}

/* ---- the secrets that a value uses ---- */

struct secret_use {
    struct span text; /* the value's own reference, which may lead through other configs */
    bool indirect, external;
    struct span name_space, path, field; /* The namespace of an external value is its provider. */
    struct secret_use *next;
};

struct walk {
    const struct config_callbacks *world;
    const struct kv *kv;
    const struct kv_txn *txn;
    struct arena *arena;
    /* If set, references are followed to configs outside this project or environment. Those inside
     * were checked when they were written. */
    struct span project;
    struct span environment, text;
    unsigned depth;
    size_t references, bytes;
    struct secret_use *uses, *last;
};

/* Finds the config that the walk's environment reads. Returns false if there is none, or if it is
 * in a nearer environment than `from`, which may be empty. */
static bool find_value(const struct walk *w, struct span name, struct span from,
                       struct typed_value *out)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t n = environment_ancestry_after_txn_cached(links_of(w->world), w->kv, w->txn,
                                                     w->environment, 0, w->arena, chain);
    bool reached = !from.len, written;
    for (size_t i = 0; i < n; i++) {
        struct span key = config_build_store_key(w->arena, chain[i], name);
        reached = reached || span_equal(chain[i], from);
        if (config_lookup_after_txn(w->kv, w->txn, NULL, key, 0, &written, out))
            return reached;
    }
    return false;
}

static bool has_use(const struct secret_use *list, const struct secret_use *u)
{
    for (; list; list = list->next)
        if (list->external == u->external && span_equal(list->path, u->path) &&
            span_equal(list->name_space, u->name_space) && span_equal(list->field, u->field))
            return true;
    return false;
}

static void add_use(struct walk *w, const struct reference *r)
{
    struct secret_use u = { .text = w->text, .indirect = w->depth > 0, .external = !r->secret };
    struct span path = arena_copy(w->arena, r->key);
    const uint8_t *hash = r->secret ? NULL : memrchr(path.data, '#', path.len);
    u.name_space = arena_copy(w->arena, r->secret ? r->name_space : r->environment);
    u.field =
        hash ? span_from(path, (size_t)(hash - path.data) + 1) : arena_copy(w->arena, r->member);
    path.len -= hash ? u.field.len + 1 : 0;
    u.path =
        r->secret ? secret_ref_path(w->kv, u.name_space, path, w->environment, w->arena) : path;
    if (has_use(w->uses, &u))
        return;
    struct secret_use *copy = ARENA_NEW(w->arena, struct secret_use);
    *copy = u;
    w->last = *(w->uses ? &w->last->next : &w->uses) = copy;
}

static bool stays_inside(const struct reference *r, struct span project, struct span environment)
{
    return span_equal(project_name_of(r->key), project) &&
           (!r->environment.len || span_equal(r->environment, environment));
}

static bool is_exhausted(const struct walk *w)
{
    return w->references > RESOLVE_REFERENCES_MAX || w->bytes > RESOLVE_PARSED_MAX;
}

static void visit_reference(void *context, const struct reference *r)
{
    struct walk *w = context;
    struct span outer = w->environment;
    struct typed_value next;
    w->references++;
    if (is_exhausted(w))
        return;
    if (!w->depth)
        w->text = arena_copy(w->arena, r->text);
    if (r->secret ||
        (w->world->provides && w->world->provides(w->world->context, r->environment))) {
        add_use(w, r);
        return;
    }
    if (!w->project.len || w->depth == RESOLVE_DEPTH_MAX ||
        (!w->depth && stays_inside(r, w->project, outer)))
        return;
    w->environment = r->environment.len ? r->environment : outer;
    if (find_value(w, r->key, SPAN_NONE, &next)) {
        w->bytes += next.value.len;
        w->depth++;
        config_for_each_reference(next.value, next.type, w->arena, visit_reference, w);
        w->depth--;
    }
    w->environment = outer;
}

/* Returns the secrets that the stored config uses, before any transaction. */
static const struct secret_use *stored_uses(struct walk *w, struct span name)
{
    struct walk before = *w;
    struct typed_value value;
    before.txn = NULL;
    before.uses = NULL;
    before.references = 0;
    if (w->uses && find_value(&before, name, SPAN_NONE, &value))
        config_for_each_reference(value.value, value.type, w->arena, visit_reference, &before);
    w->bytes = before.bytes;
    return before.uses;
}

void secret_refs_write_new(struct jsonw *w, const struct config_callbacks *world,
                           const struct kv *kv, const struct change *x, struct arena *arena)
{
    struct walk walk = { .world = world, .kv = kv, .arena = arena };
    struct span name;
    size_t n = 0;
    if (x->deletes || !span_starts(x->key, keys_prefix(KEYS_CONFIG)))
        return;
    config_split_key(x->key, &walk.environment, &name);
    config_for_each_reference(x->value, x->type, arena, visit_reference, &walk);
    const struct secret_use *before = stored_uses(&walk, name);
    for (const struct secret_use *u = walk.uses; u; u = u->next) {
        if (has_use(before, u))
            continue;
        if (!n++)
            jsonw_put_array(w, "new_secret_references");
        jsonw_text(w, u->text);
    }
    if (n)
        jsonw_array_end(w);
}

/* ---- the rules ---- */

struct written_config {
    struct validator *c;
    struct span environment, name;
    bool deletes;
    struct project project; /* has no name for a config outside projects */
    struct span reader;     /* the environment that is being checked */
};

static bool caller_is_member(const struct config_callbacks *world, struct span project)
{
    return config_project_role(world, SPAN_NONE, project) != PROJECT_ROLE_KINDS;
}

static const char *shown(const struct written_config *k, struct span name)
{
    struct span part = utf8_truncate(name, NAME_SHOWN_MAX);
    return arena_format(k->c->scratch, "%.*s%s", SPAN_ARG(part), part.len < name.len ? "..." : "");
}

/* Refuses the write or warns of it. Returns true if it was refused. */
static bool report(const struct written_config *k, const struct secret_use *u, bool refuses,
                   enum err e, const char *why)
{
    struct validator *c = k->c;
    const char *text = arena_format(c->scratch, "${%s} %s", shown(k, u->text), why);
    if (refuses) {
        add_error(c, e,
                  &(struct config_error){ .environment = k->environment,
                                          .key = k->name,
                                          .message = arena_copy(c->arena, span_text(text)) });
    } else if (c->callbacks->warn && !c->warned_of_secret) {
        struct span all = arena_format_span(c->scratch, "%s: %s", shown(k, k->name), text);
        c->callbacks->warn(c->callbacks->context,
                           arena_text(c->scratch, utf8_truncate(all, CHANGE_WARNING_MAX - 1)));
        c->warned_of_secret = true;
    }
    return refuses;
}

static bool may_reveal(const struct written_config *k, const struct secret_use *u)
{
    struct arena *scratch = k->c->scratch;
    return config_caller_may_read(k->c->callbacks,
                                  u->external ? ARENA_JOIN(scratch, keys_prefix(KEYS_OUTSIDE),
                                                           u->name_space, SPAN("/"), u->path)
                                              : secret_store_key(u->name_space, u->path, scratch));
}

/* Returns the secret's folder if it is in the namespace of the config's project. */
static struct span project_folder(const struct written_config *k, const struct secret_use *u)
{
    struct span rest = u->path, folder = span_cut(&rest, '/');
    return !u->external && rest.len && span_equal(u->name_space, k->project.name) ? folder
                                                                                  : SPAN_NONE;
}

/* True if another project shares the secret with the config's. *why is set if the use is wrong. */
static bool is_shared(const struct written_config *k, const struct secret_use *u, const char **why)
{
    return !u->external && k->project.name.len &&
           sharing_judge_secret_use(k->c->kv, &k->project, u->name_space, u->path, k->reader,
                                    k->c->scratch, why);
}

/* True for the reader's own folder, and for that of its parent if it is a preview. */
static bool is_readers_folder(const struct written_config *k, struct span folder)
{
    const struct kv *kv = k->c->kv;
    struct span project = k->project.name, parent = own_environment_parent(kv, k->reader);
    return span_equal(folder, own_environment_shorten(kv, project, k->reader)) ||
           (parent.len && span_equal(folder, own_environment_shorten(kv, project, parent)) &&
            project_is_open_preview(kv, &k->project, k->reader, k->c->scratch));
}

/* Returns true if the write was refused. */
static bool check_reach(const struct written_config *k, const struct secret_use *u)
{
    struct span folder = project_folder(k, u), project = k->project.name;
    const char *why;
    if (is_shared(k, u, &why))
        return why && report(k, u, true, ERR_REFERENCE_INVALID, why);
    if (is_readers_folder(k, folder))
        return false;
    if (project_folder_environment(k->c->kv, &k->project, folder, k->c->scratch).len)
        return report(k, u, true, ERR_REFERENCE_INVALID,
                      arena_format(k->c->scratch,
                                   "would give environment %.*s a secret of %.*s; write "
                                   "${secret:%.*s/@env/PATH#FIELD}, which follows the environment",
                                   SPAN_ARG(k->reader), SPAN_ARG(folder), SPAN_ARG(project)));
    /* The author of an approved draft has passed this check, and its publisher need not. */
    if (k->deletes || k->c->consent->approvals || may_reveal(k, u))
        return false;
    return report(
        k, u, true, ERR_PERMISSION_DENIED,
        arena_format(k->c->scratch,
                     "leads outside the folders of project %.*s, to a secret that you "
                     "may not reveal; the project's own secrets are "
                     "${secret:%.*s/@env/PATH#FIELD}, and another project's owner can share one "
                     "with confman project share",
                     SPAN_ARG(project), SPAN_ARG(project)));
}

/* Reads a secret as it is once the transaction is applied. */
static enum err peek_after_txn(struct validator *c, struct span name_space, struct span path,
                               struct span *data)
{
    const struct config_callbacks *world = c->callbacks;
    struct span key = secret_store_key(name_space, path, c->scratch);
    struct typed_value record;
    bool written;
    if (world->peek_record &&
        config_lookup_after_txn(c->kv, c->resolving.txn, NULL, key, 0, &written, &record) &&
        written)
        return world->peek_record(world->context, key, record.value, data);
    return world->peek_secret(world->context, name_space, path, data);
}

/* Returns ERR_REFERENCE_UNKNOWN if the field is missing, or an error of reading the secret. */
static enum err find_field(struct validator *c, const struct secret_use *u)
{
    struct span data;
    struct jdoc *doc;
    struct jdoc_fault fault;
    struct arena scratch;
    if (c->secret_bytes > RESOLVE_PARSED_MAX)
        return ERR_REFERENCE_LIMIT;
    enum err e = peek_after_txn(c, u->name_space, u->path, &data);
    if (e != ERR_OK)
        return e;
    c->secret_bytes += data.len;
    arena_open(&scratch, c->arena->alloc);
    bool found = !u->field.len || (jdoc_read(data, &scratch, &doc, &fault) == ERR_OK &&
                                   secret_data_has_field(doc, u->field));
    arena_close(&scratch);
    mem_wipe((void *)(uintptr_t)data.data, data.len);
    return found ? ERR_OK : ERR_REFERENCE_UNKNOWN;
}

/* Unlike the commands, a reference has to name the default namespace. Returns the advice for a
 * reference that seems to have left it out, or NULL. */
static const char *suggest_namespace(const struct written_config *k, const struct secret_use *u)
{
    struct arena *scratch = k->c->scratch;
    struct secret_use meant = { .name_space = SPAN(SECRET_NAMESPACE),
                                .path = ARENA_JOIN(scratch, u->name_space, SPAN("/"), u->path) };
    if (!kv_get(k->c->kv, secret_store_key(meant.name_space, meant.path, scratch), 0) ||
        !may_reveal(k, &meant))
        return NULL;
    return arena_format(scratch, "starts with a namespace; did you mean ${secret:secret/%s}?",
                        shown(k, span_from(u->text, strlen("secret:"))));
}

/* An environment that the project does not list, such as "default", has no folder. */
static bool lacks_folder(const struct written_config *k, const struct secret_use *u)
{
    const char *why;
    return (is_readers_folder(k, project_folder(k, u)) || is_shared(k, u, &why)) &&
           !project_has_environment(k->c->kv, &k->project, k->reader);
}

/* A caller who may not reveal the secret gets this advice whether or not it has a record. */
static const char *suggest_rollback(const struct written_config *k, const struct secret_use *u,
                                    bool reveals)
{
    struct arena *scratch = k->c->scratch;
    struct span folder = project_folder(k, u);
    const struct kv_version *record =
        reveals ? kv_get(k->c->kv, secret_store_key(u->name_space, u->path, scratch), 0) : NULL;
    if (!folder.len || (reveals && !record))
        return "";
    /* Without a number, the command would skip a newest version that is only marked as deleted. */
    struct secret *s = ARENA_NEW(scratch, struct secret);
    const struct secret_version *v =
        record && secret_read(kv_value(record), s) == ERR_OK ? secret_find(s, 0) : NULL;
    return arena_format(scratch, ", or restore it with confman secret rollback %s %s -e %s",
                        shown(k, span_from(u->path, folder.len + 1)),
                        v && v->deleted && !v->destroyed
                            ? arena_format(scratch, "%lld", (long long)v->number)
                            : "VERSION",
                        shown(k, folder));
}

static const char *describe_missing(const struct written_config *k, const struct secret_use *u,
                                    enum err e, bool reveals)
{
    struct arena *scratch = k->c->scratch;
    const char *lacks = arena_format(scratch, "has no field \"%s\"", shown(k, u->field));
    return arena_format(scratch,
                        "cannot be resolved in environment %.*s: the secret %s in namespace "
                        "%.*s %s; write the secret first%s",
                        SPAN_ARG(k->reader), shown(k, u->path), SPAN_ARG(u->name_space),
                        !reveals && u->field.len ? arena_format(scratch, "is missing or %s", lacks)
                        : e == ERR_REFERENCE_UNKNOWN ? lacks
                                                     : "is missing",
                        suggest_rollback(k, u, reveals));
}

/* Returns true if the write was refused. Outside projects, a refusal would tell any writer which
 * secrets exist, so one who may not reveal the secret is not refused. */
static bool check_exists(const struct written_config *k, const struct secret_use *u, bool is_new)
{
    struct arena *scratch = k->c->scratch;
    if (u->external || u->indirect || !k->c->callbacks->peek_secret || lacks_folder(k, u))
        return false;
    bool reveals = may_reveal(k, u), in_project = k->project.name.len;
    bool refuses = is_new && (in_project || (reveals && !k->c->consent->forced));
    enum err e = reveals || refuses ? find_field(k->c, u) : ERR_SECRET_NOT_FOUND;
    if (e == ERR_OK)
        return false;
    if (e != ERR_SECRET_NOT_FOUND && e != ERR_REFERENCE_UNKNOWN)
        return refuses && in_project &&
               report(k, u, true, e,
                      arena_format(scratch, "cannot be checked: %s", err_native_text(e)));
    const char *why = e == ERR_SECRET_NOT_FOUND ? suggest_namespace(k, u) : NULL;
    if (!why && (reveals || refuses))
        why = describe_missing(k, u, e, reveals);
    return why && report(k, u, refuses, ERR_REFERENCE_UNKNOWN, why);
}

/* Checks the config as one environment reads it. Returns true if the write was refused. */
static bool check_reader(struct written_config *k, struct span reader)
{
    struct validator *c = k->c;
    struct typed_value value;
    struct walk w = { .world = c->callbacks,
                      .kv = c->kv,
                      .txn = c->resolving.txn,
                      .arena = c->scratch,
                      .project = k->project.name,
                      .environment = reader,
                      .bytes = c->secret_bytes };
    if (!find_value(&w, k->name, k->environment, &value))
        return false;
    config_for_each_reference(value.value, value.type, c->scratch, visit_reference, &w);
    const struct secret_use *before = stored_uses(&w, k->name);
    c->secret_bytes = w.bytes;
    k->reader = reader;
    if (is_exhausted(&w))
        return k->project.name.len &&
               report(k, &(struct secret_use){ .text = w.text }, true, ERR_REFERENCE_LIMIT,
                      "leads to too many values to check");
    for (const struct secret_use *u = w.uses; u; u = u->next) {
        bool is_new = !has_use(before, u);
        if ((is_new && k->project.name.len && check_reach(k, u)) || check_exists(k, u, is_new))
            return true;
    }
    return false;
}

void config_check_secret_refs(struct validator *c, struct span key, bool deletes)
{
    struct written_config k = { .c = c, .deletes = deletes };
    /* The last write of a rollout was checked at its start. */
    if (c->consent->rollout && c->consent->accepted)
        return;
    config_split_key(key, &k.environment, &k.name);
    if (!project_of(c->kv, k.name, c->scratch, &k.project)) {
        if (deletes)
            return;
        k.project = (struct project){ .name = SPAN_NONE };
    }
    bool refused = check_reader(&k, k.environment);
    struct project_names readers = project_environment_names(c->kv, &k.project, c->scratch);
    for (size_t i = 0; i < readers.n && !refused; i++)
        if (!span_equal(readers.items[i], k.environment))
            refused = check_reader(&k, readers.items[i]);
}

/* Returns NULL for the empty data of a missing secret. */
static const struct jdoc *parse_fields(struct span data, struct arena *arena)
{
    struct jdoc *doc;
    struct jdoc_fault fault;
    return data.len && jdoc_read(data, arena, &doc, &fault) == ERR_OK ? doc : NULL;
}

void config_check_secret_write(struct validator *c, struct span key)
{
    const struct config_callbacks *world = c->callbacks;
    struct span before = SPAN_NONE, after = SPAN_NONE;
    if (!world->peek_record || c->consent->forced || !span_starts(key, SPAN(SECRET_ROOT)))
        return;
    struct span name = span_from(key, strlen(SECRET_ROOT));
    struct secret_loss loss = { .path = name, .txn = c->resolving.txn };
    loss.name_space = span_cut(&loss.path, '/');
    if (world->peek_secret(world->context, loss.name_space, loss.path, &before) != ERR_OK)
        return;
    if (peek_after_txn(c, loss.name_space, loss.path, &after) == ERR_OK) {
        loss.before = parse_fields(before, c->scratch);
        loss.after = parse_fields(after, c->scratch);
    }
    struct config_errors broken = secret_find_referrers(world, c->kv, &loss, c->scratch);
    for (size_t i = 0; i < broken.n; i++) {
        struct config_error f = { .by = broken.items[i].by,
                                  .name = arena_copy(c->arena, broken.items[i].name),
                                  .message = ARENA_JOIN(c->arena, SPAN("secret "), name, SPAN(": "),
                                                        broken.items[i].message) };
        add_error(c, ERR_REFERRED, &f);
    }
    mem_wipe((void *)(uintptr_t)before.data, before.len);
    mem_wipe((void *)(uintptr_t)after.data, after.len);
}

void secret_refs_find_missing(const struct config_callbacks *world, const struct kv *kv,
                              const struct change *x, struct arena *arena,
                              void (*each)(void *context, struct span reference), void *context)
{
    if (!world->peek_secret || !span_starts(x->key, keys_prefix(KEYS_CONFIG)) ||
        !resolve_has_references(x->value))
        return;
    struct validator c = { .callbacks = world, .kv = kv, .arena = arena, .scratch = arena };
    struct written_config k = { .c = &c };
    struct walk w = { .world = world, .kv = kv, .arena = arena };
    config_split_key(x->key, &w.environment, &k.name);
    k.reader = w.environment;
    config_for_each_reference(x->value, x->type, arena, visit_reference, &w);
    bool writer = project_of(kv, k.name, arena, &k.project) &&
                  caller_is_member(world, k.project.name) &&
                  config_project_role(world, SPAN_NONE, k.project.name) >= PROJECT_DEVELOPER;
    for (const struct secret_use *u = w.uses; u; u = u->next) {
        bool told = may_reveal(&k, u) || (writer && is_readers_folder(&k, project_folder(&k, u)));
        enum err e = told && !u->external ? find_field(&c, u) : ERR_OK;
        if (e == ERR_SECRET_NOT_FOUND || e == ERR_REFERENCE_UNKNOWN)
            each(context, u->text);
    }
}

/* ---- the secrets that an environment lacks ---- */

struct lack_search {
    const struct kv *kv;
    struct span project, environment, prefix;
    const struct span *nearer; /* the environments that come before the one being scanned */
    size_t n_nearer;
    struct arena *arena;
    struct project_names found;
    struct span *names;
};

/* Another project's secret is listed as its whole reference, where no share can provide it. */
static void note_lack(void *context, const struct reference *r)
{
    struct lack_search *s = context;
    if (!r->secret || !span_starts(r->key, SPAN(SECRET_ENV_FOLDER)) ||
        s->found.n == MISSING_SECRETS_MAX)
        return;
    bool is_own = span_equal(r->name_space, s->project);
    struct span name = is_own ? span_from(r->key, strlen(SECRET_ENV_FOLDER))
                              : ARENA_JOIN(s->arena, SPAN("${"), r->text, SPAN("}"));
    if (project_has(s->found, name))
        return;
    if (!is_own) {
        if (!project_shared_folder(s->kv, s->environment, s->arena).len)
            s->names[s->found.n++] = name;
        return;
    }
    struct span path = secret_ref_path(s->kv, s->project, r->key, s->environment, s->arena);
    if (!has_secret(s->kv, s->project, path, s->arena))
        s->names[s->found.n++] = arena_copy(s->arena, name);
}

static bool visit_config(void *context, struct span key, const struct kv_version *v)
{
    struct lack_search *s = context;
    struct span environment, name;
    if (!span_starts(key, s->prefix))
        return false;
    if (!v || !span_contains(kv_value(v), SPAN("${secret:")))
        return true;
    config_split_key(key, &environment, &name);
    for (size_t i = 0; i < s->n_nearer; i++)
        if (kv_get(s->kv, config_build_store_key(s->arena, s->nearer[i], name), 0))
            return true;
    config_for_each_reference(kv_value(v), v->type, s->arena, note_lack, s);
    return true;
}

struct project_names secret_refs_list_missing(const struct kv *kv, struct span project,
                                              struct span environment, struct arena *arena)
{
    struct span chain[ENVIRONMENT_LEVELS_MAX];
    size_t levels = environment_load_current_ancestry(kv, environment, arena, chain);
    struct span *names = ARENA_ARRAY(arena, struct span, MISSING_SECRETS_MAX);
    struct lack_search s = { kv, project, environment,  SPAN_NONE, chain,
                             0,  arena,   { names, 0 }, names };
    if (!environment_exists(kv, environment, arena)) /* A dry run has not created it. */
        chain[levels++] = SPAN(PROJECT_BASE);
    for (; s.n_nearer < levels; s.n_nearer++)
        for (const char *end = "./"; *end; end++) {
            s.prefix = config_build_store_key(arena, chain[s.n_nearer],
                                              ARENA_JOIN(arena, project, span_of(end, 1)));
            kv_scan(kv, s.prefix, 0, visit_config, &s);
        }
    return s.found;
}

/* ---- ranges of secrets ---- */

struct range_search {
    const struct config_callbacks *world;
    const struct kv *kv;
    struct span end, found;
    struct arena *arena;
};

static bool visit_secret(void *context, struct span key, const struct kv_version *v)
{
    struct range_search *s = context;
    struct arena scratch;
    if (!span_starts(key, SPAN(SECRET_ROOT)) || (s->end.len && span_compare(key, s->end) >= 0))
        return false;
    struct secret_loss loss = { .path = span_from(key, strlen(SECRET_ROOT)) };
    loss.name_space = span_cut(&loss.path, '/');
    arena_open_small(&scratch, s->arena->alloc);
    if (v && secret_find_referrers(s->world, s->kv, &loss, &scratch).n)
        s->found = arena_copy(s->arena, key);
    arena_close(&scratch);
    return !s->found.len;
}

struct span secret_find_referenced(const struct config_callbacks *world, const struct kv *kv,
                                   struct span key, struct span range_end, struct arena *arena)
{
    struct range_search s = { world, kv, range_end, SPAN_NONE, arena };
    if (!range_end.len && !span_starts(key, SPAN(SECRET_ROOT)))
        return SPAN_NONE;
    if (!range_end.len)
        s.end = ARENA_JOIN(arena, key, SPAN("\0"));
    else if (span_equal(range_end, SPAN("\0")))
        s.end = SPAN_NONE;
    else if (span_compare(range_end, SPAN(SECRET_ROOT)) <= 0)
        return SPAN_NONE;
    if (span_compare(key, keys_prefix_end(KEYS_SECRET)) < 0)
        kv_scan(kv, span_compare(key, SPAN(SECRET_ROOT)) < 0 ? SPAN(SECRET_ROOT) : key, 0,
                visit_secret, &s);
    return s.found;
}

/* ---- raw writes ---- */

static bool raw_op_breaks(const struct config_callbacks *world, const struct kv *kv,
                          const struct kv_op *op, struct arena *arena)
{
    if (op->type == KV_OP_PUT)
        return secret_find_referenced(world, kv, op->put.key, SPAN_NONE, arena).len &&
               !span_equal(op->put.value, kv_value(kv_get(kv, op->put.key, 0)));
    /* A range that reaches from the configs to the secrets deletes the references too. */
    if (op->type == KV_OP_DELETE)
        return span_compare(op->del.key, keys_prefix(KEYS_CONFIG)) > 0 &&
               secret_find_referenced(world, kv, op->del.key, op->del.range_end, arena).len;
    const struct kv_txn *t = op->type == KV_OP_TXN ? op->txn : NULL;
    for (size_t i = 0; t && i < t->n_success + t->n_failure; i++)
        if (raw_op_breaks(world, kv,
                          i < t->n_success ? &t->success[i] : &t->failure[i - t->n_success], arena))
            return true;
    return false;
}

enum err secret_refs_check_raw(const struct config_callbacks *world, const struct kv *kv,
                               const struct request *r, struct arena *arena)
{
    struct kv_op op = { .type = KV_OP_NONE };
    if (r->type == REQUEST_PUT)
        op = (struct kv_op){ .type = KV_OP_PUT, .put = r->put };
    else if (r->type == REQUEST_DELETE)
        op = (struct kv_op){ .type = KV_OP_DELETE, .del = r->del };
    else if (r->type == REQUEST_TXN)
        op = (struct kv_op){ .type = KV_OP_TXN, .txn = &r->txn };
    return raw_op_breaks(world, kv, &op, arena) ? ERR_REFERRED : ERR_OK;
}
