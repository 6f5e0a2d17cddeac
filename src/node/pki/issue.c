/* Roles, and issuing under them. */
#include "base/text.h"
#include "core/bearer/bearer.h"
#include "core/project/project.h"
#include "node/audit/certificate.h"
#include "node/pki/pki_int.h"

#define ROLE_OF_INTERMEDIATES "~ca" /* No role can have this name. */

/* ---- roles ---- */

struct span pki_role_key(struct span store, struct span role, struct arena *arena)
{
    return pki_key(KEYS_PKI_ROLE, store, role, arena);
}

struct span pki_grant_name(const struct kv *kv, struct span project, struct span environment,
                           struct arena *arena)
{
    return ARENA_JOIN(arena, project, SPAN(PROJECT_KEY_SEPARATOR),
                      own_environment_shorten(kv, project, environment));
}

struct call_resource pki_permission(const struct kv *kv, struct span project,
                                    struct span environment, struct arena *arena)
{
    struct span folder = own_environment_shorten(kv, project, environment);
    struct span secrets =
        pki_key(KEYS_SECRET, project, ARENA_JOIN(arena, folder, SPAN("/")), arena);
    return project.len ? call_acl_resource_for_prefix(CALL_READ, secrets, arena)
                       : call_acl_resource_for_key(CALL_ADMIN, keys_prefix(KEYS_PKI_CA));
}

bool pki_load_role(const struct kv *kv, const struct pki_ca *ca, struct span name,
                   struct arena *arena, struct pki_role *out)
{
    const struct kv_version *v = kv_get(kv, pki_role_key(ca->store, name, arena), 0);
    char why[JSONR_WHY_MAX];
    json_t *fields = NULL;
    bool found = v && kv_value(v).len && jsonr_read(kv_value(v), &fields, why) == ERR_OK &&
                 json_is_object(fields) && !pki_role_read(fields, arena, out);
    json_decref(fields);
    return found;
}

static enum err require_environment(struct pki_work *w, struct span name, const struct pki_role *r)
{
    const struct kv *kv = w->request->call->node->machine.kv;
    struct arena *arena = w->txn->arena;
    struct project p;
    if (!project_load(kv, r->project, arena, &p))
        return ERR_PROJECT_NOT_FOUND;
    if (!project_has_environment(kv, &p, r->environment))
        return PKI_FAIL(w, ERR_UNKNOWN_ENVIRONMENT, "the project %.*s has no environment %.*s",
                        SPAN_ARG(p.name), SPAN_ARG(r->environment));
    struct span wanted = pki_grant_name(kv, r->project, r->environment, arena);
    if (!span_equal(name, wanted))
        return PKI_FAIL(w, ERR_BAD_REQUEST,
                        "the role of this project and environment is named %.*s", SPAN_ARG(wanted));
    txn_require_unchanged(w->txn, kv, project_record_key(p.name, arena));
    txn_require_unchanged(w->txn, kv, own_environment_key(r->environment, arena));
    return ERR_OK;
}

enum err pki_save_role(struct pki_work *w, struct span name, const struct pki_role *role)
{
    struct node *n = w->request->call->node;
    struct jsonw json;
    struct buf b;
    if (!role->project.len &&
        (!bearer_name_good(name) || span_contains(name, SPAN(PROJECT_KEY_SEPARATOR))))
        return PKI_FAIL(w, ERR_BAD_REQUEST,
                        "a role's name has 1 to 128 letters, digits, dots, hyphens and "
                        "underscores, and only that of a project's grant has \"--\"");
    enum err e = role->project.len ? require_environment(w, name, role) : ERR_OK;
    if (e != ERR_OK)
        return e;
    buf_open(&b, &n->alloc);
    jsonw_open(&json, &b);
    pki_role_write(role, &json);
    pki_require_ca(w);
    txn_put(w->txn, pki_role_key(w->ca->store, name, w->txn->arena), &b);
    return ERR_OK;
}

/* ---- signing requests ---- */

static const char *read_csr(struct pki_job *j)
{
    return j->csr_fault = x509_read_csr(j->csr_text, &j->arena, &j->csr);
}

enum err pki_read_csr(struct pki_work *w, struct span csr, const struct x509_csr **out)
{
    struct pki_job *j = pki_get_job(w);
    if (!j)
        return ERR_OK;
    if (!j->run) {
        j->csr_text = arena_copy(&j->arena, csr);
        return pki_start_job(w, read_csr, false, 0);
    }
    *out = &j->csr;
    w->request->call->node->metrics.pki_refused += j->csr_fault != NULL;
    return j->csr_fault ? PKI_FAIL(w, ERR_CSR_INVALID, "%s", j->csr_fault) : ERR_OK;
}

/* ---- issuing ---- */

struct issue_task {
    struct cert_profile profile;
    struct span project, environment;
    struct cert_key key;
    bool traditional_key;
    struct x509_key_pair pair;
    struct x509_issued issued;
};

static struct cert_key key_to_make(const struct pki_order *o, const struct pki_role *role)
{
    return o->request.key.type == CERT_KEY_ANY ? role->key : o->request.key;
}

bool pki_load_cached_role(struct pki_work *w, struct span name, struct pki_role *out)
{
    struct node *n = w->request->call->node;
    struct arena *arena = &n->state.pki->arena;
    struct cached_role **first = &pki_cached(w)->roles, *c = *first;
    const struct kv_version *v =
        kv_get(n->machine.kv, pki_role_key(w->ca->store, name, &n->turn), 0);
    if (!v)
        return false;
    while (c && (c->revision != v->mod_revision || !span_equal(c->name, name)))
        c = c->next;
    if (!c) {
        /* A role that cannot be loaded must not take space in the cache at each request. */
        if (!pki_load_role(n->machine.kv, w->ca, name, &n->turn, out))
            return false;
        c = ARENA_NEW(arena, struct cached_role);
        *c = (struct cached_role){ arena_copy(arena, name), v->mod_revision, .next = *first };
        if (!pki_load_role(n->machine.kv, w->ca, name, arena, &c->role))
            return false;
        *first = c;
    }
    *out = c->role;
    return true;
}

enum err pki_check_order(struct pki_work *w, const struct pki_order *o, const struct x509_csr *csr,
                         struct pki_role *role, struct cert_profile *out)
{
    struct node *n = w->request->call->node;
    struct pki_request r = o->request;
    if (!pki_load_cached_role(w, o->role, role))
        return PKI_FAIL(w, ERR_NO_GRANT, "the CA %.*s has no role or grant %.*s",
                        SPAN_ARG(w->ca->name), SPAN_ARG(o->role));
    r.csr = csr ? &csr->names : NULL;
    r.key = csr ? csr->key : key_to_make(o, role);
    r.now_s = pki_now_s(n);
    r.issuer_until_s = w->ca->issuers[0].until_s;
    r.mount_ttl_s = w->ca->ttl_s;
    r.mount_max_ttl_s = w->ca->max_ttl_s;
    const char *why = pki_decide(role, &r, &n->turn, out);
    if (why)
        pki_audit_order(w, o, csr);
    return why ? PKI_FAIL(w, ERR_CERTIFICATE_REFUSED, "%s", why) : ERR_OK;
}

static const char *sign(struct pki_job *j)
{
    struct issue_task *t = j->task;
    const char *why = t->pair.public_key.len
                          ? NULL
                          : x509_make_key(t->key, t->traditional_key, &j->arena, &t->pair);
    return why ? why
               : x509_sign_cert(j->signers[0], &t->profile, t->pair.public_key, &j->arena,
                                &t->issued);
}

static enum err start_signing(struct pki_work *w, const struct pki_order *o,
                              const struct x509_csr *csr)
{
    struct arena *arena = &w->job->arena;
    struct pki_role role = { .project = SPAN_NONE };
    struct cert_profile p;
    enum err e = o->intermediate ? ERR_OK : pki_check_order(w, o, csr, &role, &p);
    if (e != ERR_OK)
        return e;
    if (o->intermediate)
        p = *o->intermediate;
    if (o->intermediate && csr && !p.names.common_name.len) {
        p.names = csr->names;
        memcpy(p.subject, csr->subject, sizeof(p.subject));
    }
    memcpy(p.urls, w->ca->urls, sizeof(p.urls));
    struct issue_task *t = w->job->task = ARENA_NEW(arena, struct issue_task);
    *t = (struct issue_task){ .profile = pki_copy_profile(&p, arena),
                              .project = arena_copy(arena, role.project),
                              .environment = arena_copy(arena, role.environment),
                              .key = key_to_make(o, &role),
                              .traditional_key = o->traditional_key,
                              .pair.public_key = csr ? csr->public_key : SPAN_NONE };
    return pki_start_job(w, sign, !csr && t->key.type == CERT_KEY_RSA, 1);
}

static struct cert_list list_names(const struct cert_names *names, struct arena *arena)
{
    size_t n = 1;
    for (size_t type = 0; type < CERT_NAME_TYPES; type++)
        n += names->of[type].n;
    struct span *all = ARENA_ARRAY(arena, struct span, n);
    struct span host = ascii_lower_copy(names->common_name, arena);
    all[0] = names->common_name;
    n = all[0].len > 0;
    for (const struct cert_list *l = names->of; l < names->of + CERT_NAME_TYPES; l++)
        for (size_t i = 0; i < l->n; i++)
            if (l == &names->of[CERT_DNS] && span_equal(l->items[i], host))
                all[0] = host;
            else if (!span_equal(l->items[i], names->common_name))
                all[n++] = l->items[i];
    return (struct cert_list){ all, n };
}

void pki_audit_order(struct pki_work *w, const struct pki_order *o, const struct x509_csr *csr)
{
    struct call *call = w->request->call;
    struct audit_certificate c = {
        .store = w->ca ? w->ca->store : SPAN_NONE,
        .role = o->intermediate ? SPAN(ROLE_OF_INTERMEDIATES) : o->role,
        .names = list_names(csr ? &csr->names : &o->request.names, &call->node->turn),
    };
    audit_save_certificate(call, &c);
}

void pki_audit_record(struct pki_work *w, const struct pki_certificate *c, bool revokes)
{
    struct audit_certificate told = { revokes, c->store, c->role, c->serial, c->names };
    audit_save_certificate(w->request->call, &told);
}

static enum err check_room(struct pki_work *w, struct span role)
{
    struct node *n = w->request->call->node;
    struct span all =
        pki_key(KEYS_PKI_CERT, w->ca->store, ARENA_JOIN(&n->turn, role, SPAN("/")), &n->turn);
    if (kv_count(n->machine.kv, all, kv_prefix_end(all, &n->turn)) < n->params.certificates_max)
        return ERR_OK;
    n->metrics.pki_limited++;
    return PKI_FAIL(w, ERR_CERTIFICATES_TOO_MANY,
                    "%.*s has %lld certificates of the CA %.*s that have not expired; use shorter "
                    "lifetimes, or ask root to raise the setting certificates-max",
                    SPAN_ARG(role), (long long)n->params.certificates_max, SPAN_ARG(w->ca->name));
}

static enum err issue(struct pki_work *w, const struct pki_order *o, const struct x509_csr *csr,
                      struct pki_issued *out)
{
    struct node *n = w->request->call->node;
    struct pki_job *j = w->job;
    struct span role = o->intermediate ? SPAN(ROLE_OF_INTERMEDIATES) : o->role;
    struct span key = pki_role_key(w->ca->store, role, w->txn->arena);
    const struct kv_version *v = kv_get(n->machine.kv, key, 0);
    int64_t basis = pki_require_ca(w), role_revision = v ? v->mod_revision : 0;
    enum err e = check_room(w, role);
    if (e != ERR_OK)
        return e;
    txn_require_mod_revision(w->txn, key, role_revision);
    if (j->basis != basis || j->role_revision != role_revision) {
        j->basis = basis;
        j->role_revision = role_revision;
        return start_signing(w, o, csr);
    }
    if (j->why)
        return PKI_FAIL(w, ERR_CERTIFICATE_REFUSED, "%s", j->why);
    const struct issue_task *t = j->task;
    *out = (struct pki_issued){ .record = { .store = w->ca->store,
                                            .role = role,
                                            .serial = t->issued.serial,
                                            .issuer_id = w->ca->issuers[0].id,
                                            .project = t->project,
                                            .environment = t->environment,
                                            .user = w->request->user,
                                            .client = o->client,
                                            .instance = o->instance,
                                            .names = list_names(&t->profile.names, &j->arena),
                                            .certificate = t->issued.certificate,
                                            .from_s = t->profile.from_s,
                                            .until_s = t->profile.until_s,
                                            .issued_s = pki_now_s(n) },
                                .der = t->issued.der,
                                .private_key = t->pair.private_key,
                                .key = t->key };
    n->metrics.pki_signed += !w->request->conflicts && !w->request->call->waiter.dry_run;
    pki_audit_record(w, &out->record, false);
    return pki_put_certificate(w, &out->record);
}

enum err pki_issue(struct pki_work *w, const struct pki_order *order, struct pki_issued *out)
{
    struct node *n = w->request->call->node;
    const struct x509_csr *csr = NULL;
    if (!pki_get_job(w))
        return ERR_OK;
    enum err e = pki_check_can_sign(w);
    if (e == ERR_OK && w->ca->issuers[0].until_s <= pki_now_s(n))
        e = PKI_FAIL(w, ERR_CA_NOT_READY, "the CA %.*s has expired; ask root to replace it",
                     SPAN_ARG(w->ca->name));
    if (e == ERR_OK && order->csr.len)
        e = pki_read_csr(w, order->csr, &csr);
    if (e == ERR_OK && !w->waits)
        e = issue(w, order, csr, out);
    if (e != ERR_OK)
        pki_audit_order(w, order, w->job->csr_text.len && !w->job->csr_fault ? &w->job->csr : NULL);
    n->metrics.pki_refused += e == ERR_CERTIFICATE_REFUSED;
    return e;
}
