/* Remembers what an import from Vault has written, so that the next one can tell a change in Vault
 * from a change in confman. It copies the first kind, and never undoes the second.
 *
 * An item's fingerprint is the hash of what confman returned for it after the import. The server
 * keeps the fingerprints, at sys/import-records. If an import is interrupted before it has saved
 * one, the next import finds the item equal to Vault's and saves it then. */
#include "api/vault/vault.h"
#include "base/text.h"
#include "cli/import/vault_int.h"
#include "cli/message.h"
#include "io/cipher/cipher.h"

#define RECORDS "sys/import-records"

static const char *fingerprint(struct import *im, const json_t *item)
{
    const size_t flags = JSON_COMPACT | JSON_SORT_KEYS | JSON_ENCODE_ANY;
    size_t len = json_dumpb(item, NULL, 0, flags);
    char *text = arena_alloc(im->arena, len + 1), *hex = arena_zero(im->arena, CIPHER_HASH + 1);
    uint8_t hash[CIPHER_HASH];
    json_dumpb(item, text, len, flags);
    cipher_hash(span_of(text, len), hash);
    hex_encode(span_of(hash, CIPHER_HASH / 2), hex);
    return hex;
}

void import_read_records(struct import *im)
{
    im->records = import_ask_confman(im, "GET", RECORDS, NULL);
    if (!im->records && im->status == EXIT_DONE)
        im->status =
            cli_error(EXIT_REFUSED,
                      "cannot read what earlier imports have copied, at " RECORDS ": %s", im->why);
}

bool import_is_unedited(struct import *im, const char *path, const json_t *here)
{
    return here && strcmp(jsonr_get_string(im->records, path), fingerprint(im, here)) == 0;
}

bool import_may_replace(struct import *im, const char *path, const json_t *here, bool has_defaults)
{
    const char *recorded = jsonr_get_string(im->records, path);
    if (option_flag(&im->options, "overwrite") || import_is_unedited(im, path, here) ||
        (!recorded[0] && (!here || has_defaults)))
        return true;
    if (!here || (has_defaults && !strcmp(recorded, VAULT_IMPORT_DELETED)))
        import_skip(im, path, "it was deleted in confman; --overwrite brings it back");
    else
        import_skip(im, path,
                    TEXT(im, "it %s in confman; --overwrite replaces it",
                         recorded[0] ? "was changed" : "differs"));
    return false;
}

void import_record(struct import *im, const char *path, const json_t *here)
{
    if (!here || option_flag(&im->options, "dry-run") || import_is_unedited(im, path, here))
        return;
    json_t *body = json_pack("{ssss}", "path", path, "fingerprint", fingerprint(im, here));
    json_t *answer = import_ask_confman(im, "PUT", RECORDS, body);
    if (answer)
        json_object_set(im->records, path, json_object_get(body, "fingerprint"));
    else
        import_skip(im, path, TEXT(im, "it is copied, but that cannot be recorded: %s", im->why));
    json_decref(answer);
    json_decref(body);
}

void import_report_deleted_in_vault(struct import *im)
{
    const char *path;
    json_t *recorded;
    im->mount = "sys/";
    json_object_foreach(im->records, path, recorded)
    {
        if (strncmp(path, "auth/", 5) != 0 && strncmp(path, "sys/policies/acl/", 17) != 0 &&
            !strstr(path, "/roles/"))
            continue;
        json_t *there = import_ask_vault(im, path, "");
        json_t *here = there || im->source.status != 404 ? NULL : import_read_copy(im, path);
        if (import_is_unedited(im, path, here))
            import_skip(im, path, "it was deleted in Vault; delete it in confman too, or edit it");
        json_decref(here);
        json_decref(there);
    }
}
