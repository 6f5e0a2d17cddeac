/* Copies the roles and URLs of a PKI mount from Vault. Vault does not give out the CA's key. */
#include "cli/import/vault_int.h"
#include "cli/message.h"
#include "cli/output.h"
#include "core/pki/pki.h"

/* Vault's roles and policies must not reach a CA that was made for something else. */
bool import_is_foreign_ca(struct import *im, const char *mount_path)
{
    if (json_object_get(im->records, mount_path) || option_flag(&im->options, "overwrite"))
        return false;
    const char *path = TEXT(im, "%sissuer/default", im->mount);
    json_t *here = import_ask_confman(im, "GET", path, NULL);
    json_t *there = here ? import_ask_vault(im, path, "") : NULL;
    bool foreign = here && !json_equal(json_object_get(here, "certificate"),
                                       json_object_get(there, "certificate"));
    if (foreign)
        import_skip(im, im->mount,
                    "confman has another CA there; --overwrite gives it Vault's roles");
    json_decref(here);
    json_decref(there);
    return foreign;
}

void import_pki_config(struct import *im)
{
    const char *path = TEXT(im, "%sconfig/urls", im->mount);
    json_t *urls = import_read_optional(im, path, "");
    if (jsonr_get_bool(urls, "enable_templating") ||
        json_array_size(json_object_get(urls, "delta_crl_distribution_points")))
        import_skip(im, path, "templates and delta CRLs are not supported; write plain URLs");
    else if (urls)
        import_sync_settings(im, "settings", path, json_incref(urls));
    json_decref(urls);
    path = TEXT(im, "%sissuer/default", im->mount);
    json_t *here = import_ask_confman(im, "GET", path, NULL);
    json_t *there = here ? NULL : import_ask_vault(im, TEXT(im, "%sissuers", im->mount), "?list=1");
    if (there)
        import_skip(im, path,
                    "Vault does not give out a CA's key; have Vault's CA sign an intermediate "
                    "(intermediate/generate/internal here, root/sign-intermediate there, "
                    "intermediate/set-signed here), or run confman pki import if you have the key");
    json_decref(here);
    json_decref(there);
}

/* Returns the role as confman would store it, or NULL. Takes fields out of `there`. */
static json_t *convert_role(struct import *im, const char *path, json_t *there)
{
    static const char *const dropped[][2] = {
        { "no_store", "confman keeps a record of each certificate until it expires" },
        { "generate_lease", "certificates have no leases; revoke them by their serial numbers" },
    };
    const char *why = json_string_value(json_object_get(im->blocked, im->mount));
    bool was_set[2];
    struct pki_role role;
    for (size_t i = 0; i < 2; i++) {
        was_set[i] = jsonr_get_bool(there, dropped[i][0]);
        json_object_del(there, dropped[i][0]);
    }
    json_object_del(there, "name");
    if (strstr(strrchr(path, '/'), "--"))
        why = "a name with \"--\" is that of a project's grant in confman; rename the role";
    if (why || (why = pki_role_read(there, im->arena, &role))) {
        import_skip(im, path, why);
        return NULL;
    }
    for (size_t i = 0; i < 2; i++)
        if (was_set[i])
            import_skip(im, TEXT(im, "%s: %s", path, dropped[i][0]), dropped[i][1]);
    char unused[JSONR_WHY_MAX];
    struct jsonw w;
    struct buf b;
    json_t *out = NULL;
    buf_open(&b, &cli_heap);
    jsonw_open(&w, &b);
    pki_role_write(&role, &w);
    if (jsonr_read(buf_all(&b), &out, unused) != ERR_OK)
        import_skip(im, path, "it is too large");
    buf_close(&b);
    return out;
}

void import_pki_role(struct import *im, const char *path)
{
    json_t *there = import_read_or_skip(im, path), *here = NULL;
    json_t *role = there ? convert_role(im, path, there) : NULL;
    if (role && import_read_target(im, path, &here) &&
        import_sync(im, "PKI roles", path, here, role))
        json_object_set_new_nocheck(im->copied, path, json_true());
    json_decref(role);
    json_decref(here);
    json_decref(there);
}
