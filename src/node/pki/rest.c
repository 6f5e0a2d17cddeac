/* Executes the REST calls about the CAs for projects and their certificates. */
#include "api/rest/admin/region.h"
#include "api/rest/secret/pki.h"
#include "base/text.h"
#include "core/mount/mount.h"
#include "core/project/ca_grant.h"
#include "core/rollout/rollout.h"
#include "node/call/rest/project_key.h"
#include "node/pki/pki_int.h"

enum { ROOT_TTL_S = 3653 * 24 * 3600, ROOT_BACKDATE_S = 300, UUID_BYTES = 16, UUID_TEXT = 36 };

struct pki_call {
    struct call_request request;
    struct call_resource resource;
    struct pki_work work;
    const struct pki_rest_request *asked;
    struct node *node;
    struct arena *arena;
    struct span project, environment; /* that the request is about; each may be empty */
    char uuid[UUID_TEXT + 1];         /* of a new mount */
    struct jsonw *json;               /* the response, if it is JSON */
    struct http_answer answer;
};

#define FAIL(c, e, ...) PKI_FAIL(&(c)->work, e, __VA_ARGS__)

static struct jsonw *respond(struct pki_call *c, int status)
{
    c->answer.status = status;
    return c->json = http_begin_json_response(c->arena);
}

bool pki_may_see(const struct call_request *request, struct span project, struct span environment)
{
    struct node *n = request->call->node;
    struct project_role role;
    return (project.len && project_role_of(n->machine.auth, request->user, project, &role) &&
            role.kind < PROJECT_APP) ||
           call_may_access_list_item(request,
                                     pki_permission(n->machine.kv, project, environment, &n->turn));
}

/* ---- CAs ---- */

static void write_grant(struct jsonw *w, const struct kv *kv, const struct pki_role *role,
                        struct arena *arena)
{
    struct pki_grant g = pki_grant_from_role(role, arena);
    jsonw_put_text(w, "project", g.project);
    jsonw_put_text(w, "environment", own_environment_shorten(kv, g.project, g.environment));
    jsonw_put_texts(w, "names", g.names.items, g.names.n);
    jsonw_put_texts(w, "ips", g.ips.items, g.ips.n);
    jsonw_put_bool(w, "wildcards", g.wildcards);
    jsonw_put_number(w, "ttl_s", g.ttl_s);
    jsonw_put_number(w, "max_ttl_s", g.max_ttl_s);
}

/* Writes the grants that the caller may see, unless w is NULL. True if it may see the CA. */
static bool write_grants(struct pki_call *c, const struct pki_ca *ca, struct jsonw *w)
{
    const struct kv *kv = c->node->machine.kv;
    struct arena *turn = &c->node->turn;
    struct span prefix = pki_role_key(ca->store, SPAN_NONE, turn);
    struct kv_range range = { .key = prefix, .range_end = kv_prefix_end(prefix, turn) };
    struct kv_range_result all;
    struct pki_role role;
    if (kv_range(kv, &range, turn, &all) != ERR_OK)
        all.n = 0;
    for (size_t i = 0; i < all.n; i++) {
        struct span name = span_from(kv_key(all.items[i]), prefix.len), folder;
        struct span project = project_split_grant_name(name, &folder);
        if (!project.len || !pki_may_see(&c->request, project, folder) ||
            !pki_load_role(kv, ca, name, turn, &role))
            continue;
        if (!w)
            return true;
        jsonw_object(w);
        write_grant(w, kv, &role, turn);
        jsonw_object_end(w);
    }
    return pki_may_see(&c->request, SPAN_NONE, SPAN_NONE);
}

static void write_ca(struct pki_call *c, const struct pki_ca *ca, struct jsonw *w)
{
    const struct pki_issuer *i = ca->issuers;
    jsonw_put_text(w, "name", ca->name);
    jsonw_put_string(w, "kind",
                     !ca->n_issuers         ? "pending"
                     : i->intermediates.len ? "intermediate"
                                            : "root");
    if (ca->n_issuers) {
        jsonw_put_text(w, "subject", i->subject);
        jsonw_put_time(w, "not_before", i->from_s * 1000);
        jsonw_put_time(w, "expires", i->until_s * 1000);
        jsonw_put_text(w, "certificate", i->certificate);
    }
    jsonw_put_text_if_set(w, "csr", ca->pending_csr);
    jsonw_put_array(w, "former");
    while (++i < ca->issuers + ca->n_issuers) {
        jsonw_object(w);
        jsonw_put_text(w, "subject", i->subject);
        jsonw_put_time(w, "expires", i->until_s * 1000);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    jsonw_put_array(w, "grants");
    write_grants(c, ca, w);
    jsonw_array_end(w);
}

static enum err list_cas(struct pki_call *c)
{
    struct jsonw *w = respond(c, 200);
    jsonw_put_array(w, "cas");
    for (const struct pki_ca *ca = NULL; (ca = pki_next_ca(c->node, ca));) {
        if (!write_grants(c, ca, NULL))
            continue;
        jsonw_object(w);
        write_ca(c, ca, w);
        jsonw_object_end(w);
    }
    jsonw_array_end(w);
    return ERR_OK;
}

static enum err show_ca(struct pki_call *c)
{
    if (!write_grants(c, c->work.ca, NULL))
        return ERR_CA_NOT_FOUND;
    write_ca(c, c->work.ca, respond(c, 200));
    return ERR_OK;
}

static void put_text(struct txn *t, struct span key, struct span value)
{
    struct buf b;
    buf_open(&b, t->arena->alloc);
    buf_span(&b, value);
    txn_put(t, key, &b);
}

/* Adds the mount that Vault's sys/mounts would (node/vault/mount.c). */
static enum err add_mount(struct pki_call *c, struct pki_ca *ca)
{
    const struct kv *kv = c->node->machine.kv;
    struct txn *t = c->work.txn;
    const char *name = arena_text(c->arena, ca->name);
    if (project_name_error(ca->name))
        return FAIL(c, ERR_BAD_REQUEST,
                    "a CA's name has 1 to 32 lower-case letters, digits and single hyphens, and is "
                    "not reserved, as sys, secret and mesh are");
    struct mount_table all = mount_table_read(kv, t->arena);
    const struct mount *other = mount_find_conflict_with_new_mount(
        &all, &(struct mount){ .path = name, .type = "pki", .store = c->uuid });
    if (other || project_exists(kv, ca->name))
        return FAIL(c, ERR_CA_EXISTS,
                    "%s is the name of a project, a namespace of secrets or a Vault mount; choose "
                    "another name",
                    name);
    bool is_taken =
        mount_next_by_storage_name(&all, name, NULL) || pki_has_records(kv, ca->name, t->arena);
    ca->store = is_taken ? arena_format_span(c->arena, "%s-%.8s", name, c->uuid) : ca->name;
    txn_require_unchanged(t, kv, SPAN(MOUNT_TABLE_VERSION));
    put_text(t, SPAN(MOUNT_TABLE_VERSION), span_text(c->uuid));
    put_text(t, ARENA_JOIN(t->arena, SPAN(MOUNT_STORES), ca->store), ca->name);
    put_text(t, pki_key(KEYS_MOUNT, ca->name, SPAN_NONE, t->arena),
             arena_format_span(
                 t->arena, "{\"type\":\"pki\",\"uuid\":\"%s\",\"store\":\"%.*s\",\"options\":{}}",
                 c->uuid, SPAN_ARG(ca->store)));
    return ERR_OK;
}

static bool is_intermediate(const struct pki_ca *ca)
{
    return ca && (ca->n_issuers ? ca->issuers[0].intermediates.len : ca->pending_key.len);
}

static enum err read_setup(struct pki_call *c, struct pki_setup *s)
{
    const struct jdoc *body = c->asked->body;
    struct span kind = jdoc_get_text(body, "kind"), type = jdoc_get_text(body, "key_type");
    struct span name = jdoc_get_text(body, "common_name");
    int64_t now_s = pki_now_s(c->node), ttl_s = jdoc_get_uint(body, "ttl_s", 0);
    int64_t bits = jdoc_get_uint(body, "key_bits", 0);
    bool wants_csr = kind.len ? span_is(kind, "intermediate") : is_intermediate(c->work.ca);
    *s = (struct pki_setup){ .source = wants_csr ? PKI_NEW_CSR : PKI_NEW_ROOT,
                             .profile = { .from_s = now_s - ROOT_BACKDATE_S,
                                          .until_s = now_s + (ttl_s ? ttl_s : ROOT_TTL_S),
                                          .is_ca = true,
                                          .path_length = -1 },
                             .protects_clients = !c->asked->forced,
                             .certificates = jdoc_get_text(body, "certificate"),
                             .private_key = jdoc_get_text(body, "key") };
    if (jdoc_get(body, "certificate") || jdoc_get(body, "key")) {
        s->source = jdoc_get(body, "key") ? PKI_IMPORTED : PKI_SIGNED;
        return kind.len || type.len || name.len || ttl_s || bits
                   ? FAIL(c, ERR_BAD_REQUEST, "certificate goes only with key and replace")
                   : ERR_OK;
    }
    if (!wants_csr && kind.len && !span_is(kind, "root"))
        return FAIL(c, ERR_BAD_REQUEST, "kind is root or intermediate");
    if (wants_csr && ttl_s)
        return FAIL(c, ERR_BAD_REQUEST,
                    "an intermediate gets its lifetime from the CA that signs it; leave out --ttl "
                    "or ttl_s");
    /* Clients tell a new root from the one that it replaces by its name. */
    s->profile.names.common_name =
        name.len ? name
                 : arena_format_span(c->arena, "confman %.*s %.8s",
                                     SPAN_ARG(utf8_truncate(c->asked->name, 40)), c->uuid);
    c->work.detail = pki_key_read(type.len ? type : SPAN("ec"), bits, c->arena, &s->key);
    return c->work.detail ? ERR_BAD_REQUEST : ERR_OK;
}

/* Checks that the CA, or its absence, fits what the request brings. */
static enum err check_target(struct pki_call *c, enum pki_source source, bool replaces)
{
    const struct pki_ca *ca = c->work.ca;
    struct span name = c->asked->name;
    if (!ca && replaces)
        return ERR_CA_NOT_FOUND;
    if (source == PKI_SIGNED && (!ca || !ca->pending_key.len))
        return FAIL(c, ca ? ERR_CA_INVALID : ERR_CA_NOT_FOUND,
                    "no CA named %.*s waits for a certificate; to import a CA, give its key too, "
                    "with --key-file%s",
                    SPAN_ARG(name), ca && ca->n_issuers ? " and --replace" : "");
    if (ca && !replaces && source != PKI_SIGNED && (ca->n_issuers || ca->pending_key.len))
        return FAIL(c, ERR_CA_EXISTS, "the CA %.*s exists; to give it %s", SPAN_ARG(name),
                    source == PKI_IMPORTED ? "this key, use confman pki import --replace"
                                           : "a new key, use confman pki replace");
    return ERR_OK;
}

static enum err put_ca(struct pki_call *c)
{
    struct pki_work *w = &c->work;
    struct pki_ca fresh = { .name = c->asked->name }, saved;
    struct pki_setup setup;
    bool replaces = jdoc_get_bool(c->asked->body, "replace"), creates = !w->ca;
    conn_mark_sensitive(c->request.call->conn);
    enum err e = read_setup(c, &setup);
    if (e != ERR_OK || (e = check_target(c, setup.source, replaces)))
        return e;
    w->ca = creates ? &fresh : w->ca;
    if ((creates && (e = add_mount(c, &fresh))) || (e = pki_set_up(w, &setup, &saved)) || w->waits)
        return e;
    write_ca(c, &saved, respond(c, creates ? 201 : 200));
    jsonw_put_string_if_set(c->json, "warning", w->detail);
    w->detail = NULL;
    return ERR_OK;
}

static enum err remove_ca(struct pki_call *c)
{
    const struct pki_ca *ca = c->work.ca;
    const struct kv *kv = c->node->machine.kv;
    struct txn *t = c->work.txn;
    if (!c->asked->forced && pki_in_use_until_s(c->node, ca, SPAN_NONE))
        return FAIL(c, ERR_CA_IN_USE,
                    "the CA %.*s has certificates that are still valid, and could no longer renew "
                    "or revoke them; to remove it anyway, give --force or ?force=true",
                    SPAN_ARG(ca->name));
    if (!c->asked->forced)
        txn_require_no_put_in_prefix(t, kv, pki_key(KEYS_PKI_CERT, ca->store, SPAN_NONE, t->arena));
    pki_require_ca(&c->work);
    txn_require_unchanged(t, kv, SPAN(MOUNT_TABLE_VERSION));
    struct span roles = pki_role_key(ca->store, SPAN_NONE, t->arena);
    txn_delete(t, roles, kv_prefix_end(roles, t->arena));
    txn_delete(t, pki_ca_key(ca->store, t->arena), SPAN_NONE);
    txn_delete(t, pki_key(KEYS_MOUNT, ca->name, SPAN_NONE, t->arena), SPAN_NONE);
    txn_delete(t, ARENA_JOIN(t->arena, SPAN(MOUNT_STORES), ca->store), SPAN_NONE);
    /* As in vault_record_disabled_mount, so that the next import does not bring the CA back. */
    struct span imported =
        ARENA_JOIN(t->arena, SPAN("confman/vault/imported/sys/mounts/"), ca->name);
    if (kv_get(kv, imported, 0))
        put_text(t, imported, SPAN("deleted"));
    if (c->node->machine.regions)
        put_text(t, SPAN(KEYS_DISABLED_STORE), ca->store);
    jsonw_put_bool(respond(c, 200), "deleted", true);
    return ERR_OK;
}

static enum err send_pem(struct pki_call *c)
{
    struct span trust = pki_trust_bundle(c->work.ca, c->arena);
    struct cert_list parts = { &trust, 1 };
    enum err e = c->request.call->rest->route == ROUTE_CA_CRL ? pki_get_crls(&c->work, &parts)
                 : trust.len                                  ? ERR_OK
                                                              : ERR_CA_NOT_READY;
    if (e != ERR_OK || c->work.waits)
        return e;
    c->answer.status = 200;
    c->answer.body = arena_concat_spans(c->arena, parts.items, parts.n);
    http_answer_add_header(&c->answer, "content-type", SPAN("text/plain"));
    return call_reserve_response_memory(c->request.call, c->answer.body.len);
}

/* ---- grants ---- */

static struct cert_list get_list(struct pki_call *c, const char *name)
{
    const struct jdoc *list = jdoc_get(c->asked->body, name);
    size_t n = list ? list->n : 0;
    struct span *items = ARENA_ARRAY(c->arena, struct span, n + 1);
    for (size_t i = 0; i < n; i++)
        items[i] = list->items[i].text;
    return (struct cert_list){ items, n };
}

static enum err name_grant(struct pki_call *c, struct span *out)
{
    *out = pki_grant_name(c->node->machine.kv, c->project, c->environment, c->arena);
    return c->project.len && !project_name_error(c->project) && c->environment.len
               ? ERR_OK
               : FAIL(c, ERR_BAD_REQUEST,
                      "certificates belong to a project's environment; name the project and the "
                      "environment, or use an application's key");
}

static enum err change_grant(struct pki_call *c)
{
    const struct kv *kv = c->node->machine.kv;
    const struct jdoc *body = c->asked->body;
    struct pki_grant grant = { c->project,
                               c->environment,
                               get_list(c, "names"),
                               get_list(c, "ips"),
                               jdoc_get_bool(body, "wildcards"),
                               jdoc_get_uint(body, "ttl_s", 0),
                               jdoc_get_uint(body, "max_ttl_s", 0) };
    struct pki_role role;
    struct span name;
    enum err e = name_grant(c, &name);
    struct span key = pki_role_key(c->work.ca->store, name, c->arena);
    if (e == ERR_OK && c->request.call->rest->deletes) {
        if (!kv_get(kv, key, 0))
            return FAIL(c, ERR_NOT_FOUND, "the CA has no such grant; see confman pki show");
        txn_delete(c->work.txn, key, SPAN_NONE);
        jsonw_put_bool(respond(c, 200), "deleted", true);
        return ERR_OK;
    }
    if (e == ERR_OK && (c->work.detail = pki_role_from_grant(&grant, c->arena, &role)))
        return ERR_BAD_REQUEST;
    if (e == ERR_OK && (e = pki_save_role(&c->work, name, &role)) == ERR_OK)
        write_grant(respond(c, 200), kv, &role, c->arena);
    return e;
}

/* ---- certificates ---- */

void pki_write_certificate(struct jsonw *w, struct node *n, struct span ca,
                           const struct pki_certificate *r)
{
    jsonw_put_text(w, "serial", r->serial);
    jsonw_put_text(w, "ca", ca);
    jsonw_put_text(w, "role", r->role);
    jsonw_put_text_if_set(w, "project", r->project);
    jsonw_put_text_if_set(w, "environment",
                          own_environment_shorten(n->machine.kv, r->project, r->environment));
    jsonw_put_texts(w, "names", r->names.items, r->names.n);
    jsonw_put_time(w, "not_before", r->from_s * 1000);
    jsonw_put_time(w, "expires", r->until_s * 1000);
    jsonw_put_time(w, "issued_at", r->issued_s * 1000);
    if (r->revoked_s)
        jsonw_put_time(w, "revoked_at", r->revoked_s * 1000);
    jsonw_put_text_if_set(w, "user", r->user);
    jsonw_put_text_if_set(w, "client", r->client);
    jsonw_put_text_if_set(w, "instance", r->instance);
}

static const struct pki_ca *next_with_role(struct pki_call *c, struct span role,
                                           const struct pki_ca *ca)
{
    struct span named = jdoc_get_text(c->asked->body, "ca");
    while ((ca = pki_next_ca(c->node, ca)) &&
           ((named.len && !span_equal(named, ca->name)) ||
            !kv_get(c->node->machine.kv, pki_role_key(ca->store, role, &c->node->turn), 0)))
        continue;
    return ca;
}

/* Returns NULL if the CA's grant permits the names, whatever the key and the lifetime. */
static const char *check_names(struct pki_call *c, const struct pki_ca *ca, struct span grant,
                               const struct cert_names *names)
{
    struct pki_work w = { .request = &c->request, .ca = ca };
    struct pki_role role;
    struct cert_profile profile;
    struct pki_request request = { .csr = names, .issuer_until_s = INT64_MAX };
    return pki_load_cached_role(&w, grant, &role)
               ? pki_decide(&role, &request, &c->node->turn, &profile)
               : "the grant is damaged; ask root to run confman pki allow";
}

/* Returns the CA that lasts longest of those that permit the names, or NULL. */
static const struct pki_ca *find_by_names(struct pki_call *c, struct span grant,
                                          const struct cert_names *names)
{
    const struct pki_ca *best = NULL;
    for (const struct pki_ca *ca = NULL; (ca = next_with_role(c, grant, ca));)
        if ((!best || ca->issuers[0].until_s > best->issuers[0].until_s) &&
            !check_names(c, ca, grant, names))
            best = ca;
    return best;
}

/* For names that no one CA permits, tells of one that none permits, or else of two that belong to
 * different CAs. Returns NULL if the fault is with no name. */
static const char *blame_names(struct pki_call *c, struct span grant, const struct cert_names *all)
{
    const struct pki_ca *first = NULL;
    const char *split = NULL;
    struct span first_name = SPAN_NONE;
    size_t seen = 0;
    for (int type = -1; type < CERT_NAME_TYPES; type++) {
        struct cert_list list =
            type < 0 ? (struct cert_list){ &all->common_name, all->common_name.len > 0 }
                     : all->of[type];
        for (size_t i = 0; i < list.n; i++) {
            struct cert_names one = { .common_name = type < 0 ? list.items[i] : SPAN_NONE };
            if (type >= 0 && ++seen > PKI_NAMES_MAX)
                return NULL;
            if (type >= 0)
                one.of[type] = (struct cert_list){ &list.items[i], 1 };
            const struct pki_ca *ca = find_by_names(c, grant, &one);
            if (!ca)
                return check_names(c, next_with_role(c, grant, NULL), grant, &one);
            if (!first) {
                first = ca;
                first_name = list.items[i];
            } else if (!split && check_names(c, first, grant, &one)) {
                split = arena_format(&c->node->turn,
                                     "no one CA permits all these names: %.*s belongs to the CA "
                                     "%.*s, and %.*s to %.*s; get a certificate from each",
                                     SPAN_ARG(first_name), SPAN_ARG(first->name),
                                     SPAN_ARG(list.items[i]), SPAN_ARG(ca->name));
            }
        }
    }
    return split;
}

/* Sets the CA whose grant permits the order, or else one that will say why it does not. */
static enum err choose_ca(struct pki_call *c, const struct pki_order *o, const struct x509_csr *csr)
{
    struct pki_work *w = &c->work;
    struct span named = jdoc_get_text(c->asked->body, "ca");
    const struct pki_ca *with_grant = next_with_role(c, o->role, NULL), *chosen = NULL;
    struct cert_profile profile;
    struct pki_role role;
    const char *why;
    bool has_choice = with_grant && next_with_role(c, o->role, with_grant);
    for (w->ca = with_grant; has_choice && w->ca; w->ca = next_with_role(c, o->role, w->ca)) {
        if (pki_check_order(w, o, csr, &role, &profile) != ERR_OK)
            continue;
        if (chosen)
            return FAIL(c, ERR_BAD_REQUEST,
                        "the CAs %.*s and %.*s both permit these names; choose one with ca or --ca",
                        SPAN_ARG(chosen->name), SPAN_ARG(w->ca->name));
        chosen = w->ca;
    }
    w->detail = NULL;
    if (has_choice && !chosen && !(chosen = find_by_names(c, o->role, &csr->names)) &&
        (why = blame_names(c, o->role, &csr->names))) {
        c->node->metrics.pki_refused++;
        return FAIL(c, ERR_CERTIFICATE_REFUSED, "%s", why);
    }
    w->ca = chosen ? chosen : with_grant;
    if (w->ca)
        return ERR_OK;
    return FAIL(c, ERR_NO_GRANT,
                "no CA%s%.*s permits names to %.*s in %.*s; ask root to run confman pki allow",
                named.len ? " named " : "", SPAN_ARG(named), SPAN_ARG(c->project),
                SPAN_ARG(c->environment));
}

static enum err issue(struct pki_call *c)
{
    struct pki_work *w = &c->work;
    struct span labels = c->request.call->rest->labels;
    struct pki_order o = { .csr = jdoc_get_text(c->asked->body, "csr"),
                           .request.ttl_s = jdoc_get_uint(c->asked->body, "ttl_s", 0),
                           .client = rollout_get_label(labels, SPAN("client")),
                           .instance = rollout_get_label(labels, SPAN("instance")) };
    const struct x509_csr *csr;
    struct pki_issued issued;
    enum err e = name_grant(c, &o.role);
    if (e != ERR_OK || (e = pki_read_csr(w, o.csr, &csr)) || w->waits)
        return e;
    if ((e = choose_ca(c, &o, csr)))
        pki_audit_order(&(struct pki_work){ .request = &c->request }, &o, csr);
    if (e != ERR_OK || (e = pki_issue(w, &o, &issued)) || w->waits)
        return e;
    struct jsonw *json = respond(c, 201);
    pki_write_certificate(c->json, c->node, w->ca->name, &issued.record);
    jsonw_put_text(json, "certificate", issued.record.certificate);
    jsonw_put_text(json, "chain", pki_chain_to_send(w->ca, pki_now_s(c->node), c->arena));
    jsonw_put_text(json, "trust", pki_trust_bundle(w->ca, c->arena));
    return ERR_OK;
}

static enum err revoke(struct pki_call *c)
{
    struct pki_certificate r;
    const struct pki_ca *ca = NULL;
    while ((ca = pki_next_ca(c->node, ca)) &&
           !pki_find_certificate(c->node, ca, c->asked->name, c->arena, &r))
        continue;
    if (!ca)
        return ERR_CERTIFICATE_NOT_FOUND;
    pki_revoke(&c->work, &r);
    respond(c, 200);
    pki_write_certificate(c->json, c->node, ca->name, &r);
    return ERR_OK;
}

/* ---- the pipeline's callbacks ---- */

static void select_environment(struct pki_call *c)
{
    struct call *call = c->request.call;
    const struct pki_rest_request *a = c->asked;
    struct project_role selected = { .project = SPAN_NONE };
    if (call->rest->route == ROUTE_CERTIFICATES)
        (void)call_selected_project(call, &selected);
    c->project = a->project.len ? a->project : selected.project;
    c->environment = a->environment;
    if (call->rest->route == ROUTE_CA_GRANTS && a->body) {
        c->project = jdoc_get_text(a->body, "project");
        c->environment = jdoc_get_text(a->body, "environment");
    }
    c->project = arena_copy(c->arena, c->project);
    c->environment =
        arena_copy(c->arena, own_environment_resolve(c->node->machine.kv, c->project,
                                                     c->request.user, c->environment, c->arena));
}

static enum err describe(struct call_request *request)
{
    struct pki_call *c = request->context;
    const struct kv *kv = c->node->machine.kv;
    int route = request->call->rest->route;
    struct pki_certificate r;
    select_environment(c);
    c->work.detail = NULL;
    c->resource =
        (struct call_resource){ .verb = request->credential_optional ? CALL_ANYONE : CALL_USER };
    if (route == ROUTE_CERTIFICATE_REVOKE) {
        if (pki_find_certificate(c->node, NULL, c->asked->name, c->arena, &r)) {
            c->resource = pki_permission(kv, r.project, r.environment, c->arena);
            pki_audit_record(&c->work, &r, true);
        }
    } else if (route == ROUTE_CERTIFICATES) {
        if (request->writes && c->project.len && c->environment.len) {
            r = (struct pki_certificate){ .role = pki_grant_name(kv, c->project, c->environment,
                                                                 &c->node->turn) };
            c->resource = pki_permission(kv, c->project, c->environment, c->arena);
            pki_audit_record(&c->work, &r, false);
        }
    } else if (request->writes) {
        c->resource = pki_permission(kv, SPAN_NONE, SPAN_NONE, c->arena);
    }
    return ERR_OK;
}

static enum err plan(struct pki_call *c)
{
    const struct rest_call *rest = c->request.call->rest;
    if (rest->route == ROUTE_CAS)
        return list_cas(c);
    if (rest->route == ROUTE_CERTIFICATES)
        return issue(c);
    if (rest->route == ROUTE_CERTIFICATE_REVOKE)
        return revoke(c);
    c->work.ca = pki_find_ca(c->node, c->asked->name);
    if (rest->writes)
        return put_ca(c);
    if (!c->work.ca)
        return ERR_CA_NOT_FOUND;
    if (rest->route == ROUTE_CA)
        return rest->deletes ? remove_ca(c) : show_ca(c);
    return rest->route == ROUTE_CA_GRANTS ? change_grant(c) : send_pem(c);
}

static void run(struct call_request *request)
{
    struct pki_call *c = request->context;
    struct txn t = { .arena = &c->node->turn };
    c->work.txn = &t;
    c->work.waits = c->work.commits = false;
    c->json = NULL;
    c->answer = (struct http_answer){ .status = 0 };
    enum err e = plan(c);
    if (c->json)
        http_finish_json_response(c->json, c->answer.status, c->arena, &c->answer);
    struct request write = txn_to_request(&t, true);
    if (e == ERR_OK && request->writes && !c->work.waits && !t.n_ops)
        call_audit_no_op_write(request);
    if (e != ERR_OK)
        call_refuse(request, e);
    else if (!c->work.waits && t.n_ops)
        call_commit(request, &write);
    else if (!c->work.waits)
        call_answer_http(request->call, &c->answer);
}

static void committed(struct call_request *request, const struct reply *reply)
{
    struct pki_call *c = request->context;
    (void)reply;
    if (c->work.commits)
        call_resume(request);
    else
        call_answer_http(request->call, &c->answer);
}

static void refused(struct call_request *request, enum err e)
{
    struct pki_call *c = request->context;
    if (e == ERR_PERMISSION_DENIED)
        c->work.detail =
            c->resource.verb == CALL_ADMIN
                ? "permission denied: only root can change a CA or its grants, or revoke a "
                  "certificate that belongs to no project"
                : "permission denied: to get or revoke a certificate, you must be able to read the "
                  "project's secrets in its environment, as that environment's key can";
    if (c->work.detail)
        call_refuse_http(request->call, e, c->work.detail);
    else
        call_end(request->call, e);
}

static void gone(struct call_request *request)
{
    pki_work_close(&((struct pki_call *)request->context)->work);
}

void pki_handle_rest(struct call *call)
{
    static const struct call_ops ops = {
        .describe = describe, .run = run, .committed = committed, .refused = refused, .gone = gone
    };
    struct pki_call *c = ARENA_NEW(&call->arena, struct pki_call);
    bool writes = rest_request_modifies_state(call->rest, &call->http);
    bool strict = writes || call_consistency_needs_read_index(call);
    int route = call->rest->route;
    uint8_t random[UUID_BYTES];
    c->asked = call->rest->pki;
    c->node = call->node;
    c->arena = &call->arena;
    c->work.request = &c->request;
    if (call->rest->writes) {
        cipher_random(random, sizeof(random));
        hex_encode_uuid(random, c->uuid);
    }
    c->request = (struct call_request){ .ops = &ops,
                                        .context = c,
                                        .resources = &c->resource,
                                        .n_resources = 1,
                                        .consistency = strict ? CALL_STRICT : CALL_AVAILABLE,
                                        .writes = writes,
                                        .credential_optional =
                                            route == ROUTE_CA_TRUST || route == ROUTE_CA_CRL };
    call_submit(call, &c->request);
}
