/* The providers subsystem. It authorizes references to external values, and resolves the references
 * that name environment variables.
 *
 * Each member has its own leases, and does not renew them after a restart. Paths below auth/ and
 * sys/ cannot be read. Without the reference-* parameters, ${env:NAME} and ${vault:...} name
 * configs in environments of those names. */
#include <stdlib.h>
#include "base/format.h"
#include "core/keys/keys.h"
#include "io/cipher/cipher.h"
#include "link/transit/transit.h"
#include "node/audit/audit.h"
#include "node/params/slog.h"
#include "node/provider/provider_int.h"
#include "node/call/pipeline.h"
#include "wire/jdoc/jdoc.h"

bool secret_provider_is_configured(const struct node *n, struct span name)
{
    return (n->params.reference_vault_address[0] && span_is(name, "vault")) ||
           (n->params.reference_env[0] && span_is(name, "env"));
}

/* True if the name matches --reference-env. CONFMAN_ variables never match, because they may hold
 * the server's credentials. */
static bool is_listed(const char *list, struct span name)
{
    if (span_starts(name, SPAN("CONFMAN_")) || memchr(name.data, '=', name.len) ||
        memchr(name.data, 0, name.len))
        return false;
    while (*(list += strspn(list, ", "))) {
        size_t n = strcspn(list, ", ");
        if (list[n - 1] == '*' ? span_starts(name, span_of(list, n - 1))
                               : span_equal(name, span_of(list, n)))
            return true;
        list += n;
    }
    return false;
}

static enum err resolve_variable(struct node *n, struct span name, struct span *data,
                                 const char **why)
{
    struct buf b;
    *why = "is not among the variables of --reference-env";
    if (!is_listed(n->params.reference_env, name))
        return ERR_REFERENCE_UNKNOWN;
    const char *value = getenv(arena_text(&n->turn, name));
    *why = "is not set on this member";
    if (!value)
        return ERR_REFERENCE_UNKNOWN;
    buf_open(&b, &n->alloc);
    jdoc_write_text(span_text(value), &b);
    *data = arena_take(&n->turn, &b);
    return ERR_OK;
}

/* Authorizes the caller, and reads the environment variable or external Vault secret that `s`
 * names. If `suspends` is set and Vault must be queried, the call is suspended until Vault
 * responds. */
static enum err read_value(struct call *call, struct referenced_secret *s, bool suspends)
{
    struct node *n = call->node;
    const char *key =
        arena_format(&n->turn, "%s%s/%s", (const char *)keys_prefix(KEYS_OUTSIDE).data,
                     arena_text(&n->turn, s->provider), arena_text(&n->turn, s->path));
    enum err e = call_authorize(call, call_acl_resource_for_key(CALL_READ, span_text(key)));
    if (e != ERR_OK) {
        s->why = arena_format(&n->turn, "needs permission to read %s", key);
        return e;
    }
    if (audit_permits_secrets(n) != ERR_OK)
        return ERR_AUDIT_FAILING;
    if (span_is(s->provider, "env"))
        return resolve_variable(n, s->path, &s->data, &s->why);
    if ((s->why = secret_provider_validate_path(s->path)) != NULL)
        return ERR_REFERENCE_INVALID;
    return suspends ? vault_cache_get(call, s) : vault_cache_get_nonblocking(n, s);
}

enum err secret_provider_resolve_reference(struct call *call, struct span name, struct span path,
                                           struct span *data, const char **why)
{
    struct referenced_secret s = { .provider = name, .path = path };
    enum err e = read_value(call, &s, true);
    if (!s.pending)
        e = audit_log_reference(call, &s, e);
    if (e == ERR_AUDIT_FAILING)
        mem_wipe((void *)(uintptr_t)s.data.data, s.data.len);
    if (e == ERR_OK && call->conn)
        conn_mark_sensitive(call->conn);
    *data = s.data;
    *why = s.why;
    return e;
}

enum err secret_provider_read_nonblocking(struct call *call, struct referenced_secret *s)
{
    return read_value(call, s, false);
}

static const char *validate_params(const struct params *p)
{
    const char *address = p->reference_vault_address, *name_space = p->reference_vault_namespace;
    if (!address[0])
        return p->reference_vault_token_file[0] || name_space[0] || p->reference_vault_ca_file[0]
                   ? "other reference-vault settings require reference-vault-address, which is not "
                     "set"
                   : NULL;
    if (!fetch_allows(address) || strpbrk(address, "?#@, "))
        return "reference-vault-address must be https://host:port, or http: to this machine";
    if (name_space[0] && !transit_token_good(span_text(name_space)))
        return "reference-vault-namespace contains a space or a control character";
    return p->reference_vault_token_file[0] ? fetch_load()
                                            : "reference-vault-token-file is missing";
}

static bool open_subsystem(struct node *n)
{
    const char *error = validate_params(&n->params);
    if (error) {
        slog(SLOG_ERROR, "the Vault of references", "error=%s", slog_quote(error));
        return false;
    }
    if (n->params.reference_vault_address[0])
        n->state.providers = vault_cache_open(n);
    if (n->state.providers || n->params.reference_env[0]) {
        n->alloc.wipes = n->mem.pool.alloc.wipes = true;
        cipher_no_dump();
    }
    return true;
}

static void shut_down(struct node *n)
{
    if (n->state.providers)
        vault_cache_close(n->state.providers);
    n->state.providers = NULL;
}

static void on_tick(struct node *n)
{
    if (n->state.providers)
        vault_cache_tick(n->state.providers);
}

static void measure(struct node *n, struct gauges *g)
{
    if (n->state.providers)
        g->reference_vault_cached = (double)vault_cache_entry_count(n->state.providers);
}

const struct subsystem providers_subsystem = { .name = "providers",
                                               .open = open_subsystem,
                                               .end = shut_down,
                                               .tick = on_tick,
                                               .measure = measure };
