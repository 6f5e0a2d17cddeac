/* `confman secret import --from-vault URL`: copies everything that a running Vault exposes through
 * its API.
 *
 * An item that cannot be copied is reported with the reason, and the import continues. The import
 * can be repeated: it updates what has not changed in confman since the last import. */
#include <stdlib.h>
#include <strings.h>
#include "api/vault/vault.h"
#include "base/format.h"
#include "cli/client.h"
#include "cli/door.h"
#include "cli/dry_run.h"
#include "cli/import/import.h"
#include "cli/import/import_int.h"
#include "cli/import/vault_int.h"
#include "cli/message.h"
#include "cli/options.h"
#include "cli/output.h"
#include "core/bearer/bearer.h"
#include "core/policy/policy.h"
#include "io/fetch/fetch.h"

enum {
    BATCH_SECRETS = 15,            /* most secrets that sys/import accepts in one request */
    BATCH_BYTES = 256 << 10,       /* a batch is sent once it exceeds this size */
    SECRET_BYTES_MAX = 1100 << 10, /* limit for one secret with all its versions, as JSON */
    SOURCE_RETRY_MS = 60000,
    PATH_BYTES_MAX = 1200,
};

/* ---- requests to Vault and confman ---- */

/* Returns the "data" field of a response, which the caller must json_decref. On failure, returns
 * NULL with the reason in im->why. */
static json_t *data_of(struct import *im, bool good, struct span body)
{
    char why[JSONR_WHY_MAX];
    json_t *all = NULL;
    bool read = !body.len || jsonr_parse_file_contents(body, true, &all, why) == ERR_OK;
    json_t *data = json_object_get(all, "data");
    const char *error = json_string_value(json_array_get(json_object_get(all, "errors"), 0));
    /* In Vault's error messages, the actual reason follows a tab and "* ". */
    const char *last = error ? strrchr(error, '\t') : NULL;
    error = last ? last + strspn(last, "\t* ") : error ? error : jsonr_get_string(all, "detail");
    im->why =
        read ? TEXT(im, "%.*s", (int)strcspn(error, "\n"), error) : "the response is not JSON";
    data = !good || !read ? NULL : json_is_object(data) ? json_incref(data) : json_object();
    json_decref(all);
    return data;
}

static const char *escaped(struct import *im, const char *before, const char *path,
                           const char *query)
{
    struct buf b;
    buf_open(&b, &cli_heap);
    path_add(&b, path, "/");
    const char *out = TEXT(im, "%s%.*s%s", before, SPAN_ARG(b), query);
    buf_close(&b);
    return out;
}

json_t *import_ask_vault(struct import *im, const char *path, const char *query)
{
    struct fetch *f = &im->source;
    if (im->status != EXIT_DONE)
        return NULL;
    f->url = escaped(im, im->url, path, query);
    f->retry_ms = SOURCE_RETRY_MS;
    if (fetch_do(f) != ERR_OK) {
        im->status = cli_error(EXIT_UNREACHABLE, "Vault at %s: %s", im->url, f->why);
        return NULL;
    }
    json_t *data = data_of(im, f->status == 200, buf_all(f->body));
    if (!data && (im->why[0] || f->status != 404))
        im->why = TEXT(im, "Vault answers %d: %s", f->status,
                       f->status == 307 ? "give the address of the active node" : im->why);
    return data;
}

json_t *import_ask_confman(struct import *im, const char *method, const char *path,
                           const json_t *body)
{
    bool lists = !strcmp(method, "LIST");
    struct span answer = SPAN_NONE;
    struct buf b;
    if (im->status != EXIT_DONE)
        return NULL;
    buf_open(&b, &cli_heap);
    if (body)
        jsonr_write_lossless(body, &b);
    int status = client_http(im->client, lists ? "GET" : method,
                             escaped(im, "/v1/vault/", path, lists ? "?list=true" : ""),
                             buf_all(&b), &answer);
    buf_close(&b);
    if (status != EXIT_DONE && !answer.len)
        im->status = status;
    else if (status != EXIT_DONE &&
             cli_map_http_error_to_exit_status(&im->options, client_http_status(im->client),
                                               answer) == EXIT_UNREACHABLE)
        im->status = client_print_last_error_response(im->client);
    return data_of(im, status == EXIT_DONE, answer);
}

/* ---- the report ---- */

void import_skip(struct import *im, const char *what, const char *why)
{
    if (im->status != EXIT_DONE)
        return;
    if (!json_object_get(im->left_by_mount, im->mount))
        json_object_set_new_nocheck(im->left_by_mount, im->mount, json_object());
    json_t *reason = json_string_nocheck(why[0] ? why : "it was deleted during the import");
    json_object_set_nocheck(json_object_get(im->left_by_mount, im->mount), what, reason);
    json_object_set_new_nocheck(im->left, what, reason);
}

static void count(struct import *im, const char *kind, const char *outcome)
{
    if (!json_object_get(im->counts, kind))
        json_object_set_new(im->counts, kind,
                            json_pack("{sisisi}", "created", 0, "updated", 0, "unchanged", 0));
    json_t *n = json_object_get(json_object_get(im->counts, kind), outcome);
    json_integer_set(n, json_integer_value(n) + 1);
}

static void print_reasons(struct import *im, json_t *reasons)
{
    const char *name;
    json_t *why;
    json_object_foreach(reasons, name, why)
    {
        print_name(span_text(TEXT(im, "  %s: %s", name, json_string_value(why))));
    }
}

static void report(struct import *im)
{
    const char *name;
    json_t *value;
    /* Identities are read before the auth methods, but their place in the report is last. */
    json_object_foreach(json_object_get(im->left_by_mount, "identity/"), name, value)
    {
        json_object_del(im->left, name);
        json_object_set_nocheck(im->left, name, value);
    }
    if (im->options.json) {
        value = json_pack("{sbsOsOsO}", "dry_run", option_flag(&im->options, "dry-run"), "imported",
                          im->counts, "left_behind", im->left, "left_behind_by_mount",
                          im->left_by_mount);
        door_print(value, false);
        json_decref(value);
        return;
    }
    json_object_foreach(im->counts, name, value)
    {
        printf("%s: %lld created, %lld updated, %lld unchanged\n", name,
               jsonr_get_integer(value, "created"), jsonr_get_integer(value, "updated"),
               jsonr_get_integer(value, "unchanged"));
    }
    for (size_t i = 0; i < json_array_size(im->replaced_defaults); i++)
        print_name(span_text(TEXT(im, "Updated %s, which still had confman's default values.",
                                  json_string_value(json_array_get(im->replaced_defaults, i)))));
    if (json_object_size(im->left))
        printf("Left behind (%zu):\n", json_object_size(im->left));
    if (!option_flag(&im->options, "dry-run")) {
        print_reasons(im, im->left);
        return;
    }
    json_object_foreach(im->left_by_mount, name, value)
    {
        print_name(span_text(TEXT(im, "In %s (%zu):", name, json_object_size(value))));
        print_reasons(im, value);
    }
    puts("This was a dry run: nothing was written.");
}

/* ---- settings, policies and roles ---- */

/* Writes body to confman and releases it. Returns false if the write was rejected; the rejection is
 * added to the report. */
static bool store(struct import *im, const char *kind, const char *path, json_t *body, bool is_new)
{
    json_t *answer = option_flag(&im->options, "dry-run")
                         ? json_object()
                         : import_ask_confman(im, "PUT", path, body);
    bool done = answer != NULL;
    if (done)
        count(im, kind, is_new ? "created" : "updated");
    else
        import_skip(im, path, im->why);
    json_decref(answer);
    json_decref(body);
    return done;
}

bool import_read_target(struct import *im, const char *path, json_t **here)
{
    *here = import_ask_confman(im, "GET", path, NULL);
    if (*here || (im->status == EXIT_DONE && client_http_status(im->client) == 404))
        return true;
    import_skip(im, path, TEXT(im, "cannot read it in confman: %s", im->why));
    return false;
}

static bool is_unset(const json_t *v)
{
    const char *s = json_string_value(v);
    return s ? !json_string_length(v) || !strcmp(s, "0s") || !strcmp(s, policy_default)
             : !json_is_true(v) && !json_integer_value(v) && !json_array_size(v) &&
                   !json_object_size(v);
}

/* True if `list` has every item of `items`, but for blank ones, which confman does not store. */
static bool has_items(json_t *list, const json_t *items, bool ignores_case)
{
    for (size_t i = 0; i < json_array_size(items); i++) {
        const char *item = json_string_value(json_array_get(items, i));
        bool found = item && !item[0];
        for (size_t k = 0; item && !found && k < json_array_size(list); k++)
            found = (ignores_case ? strcasecmp : strcmp)(item,
                                                         vault_get_string_from_array(list, k)) == 0;
        if (!found)
            return false;
    }
    return true;
}

/* Every list in a setting is a set. The names of policies ignore case. */
static bool is_same_setting(const char *name, json_t *a, json_t *b)
{
    bool policies = strstr(name, "policies") != NULL;
    if (json_equal(a, b) || (is_unset(a) && is_unset(b)))
        return true;
    return json_is_array(a) && json_is_array(b) && has_items(a, b, policies) &&
           has_items(b, a, policies);
}

bool import_settings_differ(json_t *here, json_t *there)
{
    const char *name;
    json_t *wanted;
    json_object_foreach(there, name, wanted)
    {
        /* Vault repeats some token_ fields under their former names. */
        char current[64];
        snprintf(current, sizeof(current), "token_%s", name);
        if (!json_object_get(there, current) && strcmp(name, "name") != 0 &&
            !is_same_setting(name, json_object_get(here, name), wanted))
            return true;
    }
    return false;
}

bool import_sync(struct import *im, const char *kind, const char *path, json_t *here, json_t *there)
{
    bool untouched = true;
    const char *name;
    json_t *value;
    json_object_foreach(here, name, value)
    {
        untouched = untouched && (is_unset(value) || !strcmp(name, "name"));
    }
    if (here && !import_settings_differ(here, there)) {
        count(im, kind, "unchanged");
        import_record(im, path, here);
        return true;
    }
    if (!import_may_replace(im, path, here, untouched) ||
        !store(im, kind, path, json_incref(there), !here))
        return false;
    if (untouched && here)
        json_array_append_new(im->replaced_defaults, json_string_nocheck(path));
    json_t *stored = import_read_copy(im, path);
    import_record(im, path, stored);
    json_decref(stored);
    return true;
}

/* Copies the settings in `there` to confman, and releases that object. A mount's settings exist as
 * soon as the mount does, so they are never new, although a dry run has not created the mount. */
void import_sync_settings(struct import *im, const char *kind, const char *path, json_t *there)
{
    json_t *here;
    if (import_read_target(im, path, &here)) {
        here = here || strcmp(kind, "settings") != 0 ? here : json_object();
        import_sync(im, kind, path, here, there);
    }
    json_decref(here);
    json_decref(there);
}

json_t *import_read_or_skip(struct import *im, const char *path)
{
    json_t *data = import_ask_vault(im, path, "");
    if (!data)
        import_skip(im, path, im->why);
    return data;
}

json_t *import_read_optional(struct import *im, const char *path, const char *query)
{
    json_t *data = import_ask_vault(im, path, query);
    if (!data && im->source.status != 404)
        import_skip(im, path, im->why);
    return data;
}

void import_each_in(struct import *im, const char *folder,
                    void (*each)(struct import *im, const char *path))
{
    json_t *listed = import_ask_vault(im, folder, "?list=true"),
           *names = json_object_get(listed, "keys");
    if (!listed && im->why[0])
        import_skip(im, folder, im->why);
    for (size_t i = 0; i < json_array_size(names) && im->status == EXIT_DONE; i++) {
        struct arena scratch, *outer = im->arena;
        const char *name = json_string_value(json_array_get(names, i));
        arena_open(im->arena = &scratch, &cli_heap);
        struct span whole = jsonr_string_to_span(json_array_get(names, i));
        if (name && strlen(name) != whole.len)
            import_skip(im, TEXT(im, "%s%s", folder, import_printable_name(im->arena, whole)),
                        "its name has a zero byte");
        else if (name && name[0])
            each(im, TEXT(im, "%s%s", folder, name));
        arena_close(&scratch);
        im->arena = outer;
        im->why = "";
    }
    json_decref(listed);
}

static void copy_password_policy(struct import *im, const char *path)
{
    char why[POLICY_WHY_MAX];
    json_t *there = import_read_or_skip(im, path);
    json_t *rules = policy_parse_password_policy(jsonr_get_text(there, "policy"), why);
    if (there && rules)
        import_sync_settings(im, "policies", path,
                             json_pack("{sO}", "policy", json_object_get(there, "policy")));
    else if (there)
        import_skip(im, path, why);
    json_decref(rules);
    json_decref(there);
}

static void skip_user(struct import *im, const char *path)
{
    import_skip(im, path, "Vault does not give out passwords");
}

static void report_certificate_chains(struct import *im, const char *path, json_t *key)
{
    const char *number;
    json_t *version;
    json_object_foreach(json_object_get(key, "keys"), number, version)
    {
        if (jsonr_get_string(version, "certificate_chain")[0])
            import_skip(im, TEXT(im, "%s: certificate chain of version %s", path, number),
                        "confman does not store certificate chains");
    }
}

static void mark_copied(struct import *im, const char *path)
{
    json_object_set_new_nocheck(im->copied, path, json_true());
}

/* A version of a transit key is described by its public key, or else by its time of creation. */
static bool is_same_key(json_t *here, json_t *there)
{
    const char *number;
    json_t *version;
    json_object_foreach(json_object_get(here, "keys"), number, version)
    {
        json_t *other = json_object_get(json_object_get(there, "keys"), number);
        if (json_is_object(version) ? !json_equal(json_object_get(version, "public_key"),
                                                  json_object_get(other, "public_key"))
                                    : !json_equal(version, other))
            return false;
    }
    return jsonr_get_bool(here, "allow_plaintext_backup") &&
           jsonr_get_bool(there, "allow_plaintext_backup");
}

/* Returns the versions and settings of a transit key, without the times of its backups. */
static json_t *describe_key(json_t *key)
{
    json_t *d =
        !key ? NULL
             : json_pack("{snsnsnsnsnsn}", "keys", "latest_version", "min_decryption_version",
                         "min_encryption_version", "deletion_allowed", "auto_rotate_period");
    json_object_update_existing(d, key);
    return d;
}

static void restore_key(struct import *im, const char *path, bool exists)
{
    const char *name = strrchr(path, '/') + 1;
    json_t *backup = option_flag(&im->options, "dry-run")
                         ? json_object()
                         : import_read_or_skip(im, TEXT(im, "%sbackup/%s", im->mount, name));
    if (json_object_set_new(backup, "force", json_boolean(exists)) != 0 ||
        !store(im, "transit keys", TEXT(im, "%srestore/%s", im->mount, name), backup, !exists))
        return;
    json_t *stored = import_read_copy(im, path), *description = describe_key(stored);
    mark_copied(im, path);
    import_record(im, path, description);
    json_decref(description);
    json_decref(stored);
}

/* Without --overwrite, a key is replaced only by one that has all its versions, so that every
 * ciphertext stays readable. */
static void copy_key(struct import *im, const char *path)
{
    json_t *here,
        *there = import_read_target(im, path, &here) ? import_read_or_skip(im, path) : NULL;
    json_t *held = describe_key(here), *wanted = describe_key(there);
    bool keeps = here && there && !option_flag(&im->options, "overwrite");
    json_object_del(wanted, "keys");
    if (keeps && is_same_key(here, there))
        mark_copied(im, path);
    if (keeps && !is_same_key(here, there)) {
        import_skip(im, path, "confman has a key of this name; --overwrite replaces it");
    } else if (keeps && !import_settings_differ(held, wanted)) {
        count(im, "transit keys", "unchanged");
        import_record(im, path, held);
    } else if (jsonr_get_bool(there, "exportable") &&
               jsonr_get_bool(there, "allow_plaintext_backup")) {
        if (import_may_replace(im, path, held, false))
            restore_key(im, path, here);
        report_certificate_chains(im, path, there);
    } else if (there) {
        import_skip(im, path,
                    "Vault gives out a key only if it has exportable and allow_plaintext_backup");
    }
    json_decref(held);
    json_decref(wanted);
    json_decref(there);
    json_decref(here);
}

/* ---- secrets ---- */

static void send_batch(struct import *im)
{
    const char *path;
    json_t *value;
    if (!json_object_size(im->batch))
        return;
    json_t *body =
        json_pack("{sOsbsb}", "secrets", im->batch, "dry_run", option_flag(&im->options, "dry-run"),
                  "overwrite", option_flag(&im->options, "overwrite"));
    json_t *outcomes = import_ask_confman(im, "PUT", TEXT(im, "sys/import/%s", im->mount), body);
    if (!outcomes && im->status == EXIT_DONE)
        im->status =
            cli_error(EXIT_REFUSED, "confman takes no secrets for %s: %s", im->mount, im->why);
    json_object_foreach(outcomes, path, value)
    {
        const char *outcome = jsonr_get_string(outcomes, path);
        if (strchr(outcome, ' ')) {
            import_skip(im, TEXT(im, "%s%s", im->mount, path), outcome);
        } else {
            count(im, "secrets", outcome);
            mark_copied(im, TEXT(im, "%s%s", im->mount, path));
        }
    }
    json_decref(outcomes);
    json_decref(body);
    json_object_clear(im->batch);
    im->batch_bytes = 0;
}

static void add_secret(struct import *im, const char *name, json_t *secret)
{
    size_t bytes = json_dumpb(secret, NULL, 0, JSON_COMPACT);
    if (bytes > SECRET_BYTES_MAX) {
        import_skip(im, TEXT(im, "%s%s", im->mount, name),
                    "its versions have more than 1 MiB together");
        return;
    }
    json_object_set(im->batch, name, secret);
    im->batch_bytes += bytes;
    if (json_object_size(im->batch) == BATCH_SECRETS || im->batch_bytes > BATCH_BYTES)
        send_batch(im);
}

static bool descend(struct import *im, const char *path,
                    void (*each)(struct import *im, const char *path))
{
    size_t len = strlen(path);
    if (path[len - 1] == '/' && len > PATH_BYTES_MAX)
        import_skip(im, path, "the path is too long");
    else if (path[len - 1] == '/')
        import_each_in(im, path, each);
    return path[len - 1] == '/';
}

static void copy_unversioned(struct import *im, const char *path)
{
    json_t *data = descend(im, path, copy_unversioned) ? NULL : import_read_or_skip(im, path);
    json_t *secret =
        data ? json_pack("{sis{s{so}}}", "current_version", 1, "versions", "1", "data", data)
             : NULL;
    if (secret)
        add_secret(im, path + strlen(im->mount), secret);
    json_decref(secret);
}

static void copy_versioned(struct import *im, const char *path)
{
    const char *name = path + strlen(im->mount) + strlen("metadata/"), *number;
    json_t *secret = descend(im, path, copy_versioned) ? NULL : import_read_or_skip(im, path),
           *version;
    bool whole = secret != NULL;
    json_object_foreach(json_object_get(secret, "versions"), number, version)
    {
        if (!whole || jsonr_get_bool(version, "destroyed"))
            continue;
        json_t *read = import_ask_vault(im, TEXT(im, "%sdata/%s", im->mount, name),
                                        escaped(im, "?version=", number, ""));
        whole = read || !im->why[0];
        if (!whole)
            import_skip(im, TEXT(im, "%s%s", im->mount, name), im->why);
        else if (!read)
            import_skip(
                im, TEXT(im, "%s%s, version %s", im->mount, name, number),
                "it is deleted, so Vault does not give out its data; it arrives as destroyed");
        json_object_set(version, "data", json_object_get(read, "data"));
        json_decref(read);
    }
    if (whole)
        add_secret(im, name, secret);
    json_decref(secret);
}

/* ---- mounts ---- */

const char *import_kind_of_mount(const json_t *mount)
{
    const char *type = jsonr_get_string(mount, "type");
    if (strcmp(type, "kv") != 0 && strcmp(type, "generic") != 0)
        return type + (strncmp(type, "ns_", 3) == 0 ? 3 : 0);
    return strcmp(jsonr_get_string(json_object_get(mount, "options"), "version"), "2") ? "kv-v1"
                                                                                       : "kv-v2";
}

static bool is_untuned(const json_t *v)
{
    return is_unset(v) || span_is(jsonr_string_to_span(v), "default-service");
}

/* Returns those settings of a mount that the import copies. */
static json_t *tuning_of(const json_t *mount)
{
    json_t *tuning = json_pack("{snsnsn}", "default_lease_ttl", "max_lease_ttl", "token_type");
    json_object_update_existing(tuning, json_object_get(mount, "config"));
    return tuning;
}

/* `path` is that of the mount's record, such as "sys/mounts/kv". */
static void record_tuning(struct import *im, const char *path)
{
    json_t *mount = import_read_copy(im, path), *tuning = mount ? tuning_of(mount) : NULL;
    import_record(im, TEXT(im, "%s/tune", path), tuning);
    json_decref(tuning);
    json_decref(mount);
}

/* Copies Vault's tuning settings to a mount that already exists in confman, such as auth/token/. */
static void sync_tuning(struct import *im, const char *mount, const json_t *there,
                        const json_t *here)
{
    const char *path = TEXT(im, "%s/tune", mount), *name;
    json_t *changes = json_object(), *held = tuning_of(here), *all = tuning_of(there), *wanted;
    bool untouched = true;
    json_object_foreach(all, name, wanted)
    {
        if (is_untuned(wanted) || json_equal(wanted, json_object_get(held, name)))
            continue;
        json_object_set(changes, name, wanted);
        untouched = untouched && is_untuned(json_object_get(held, name));
    }
    if (!json_object_size(changes)) {
        count(im, "mounts", "unchanged");
        if (!json_object_get(im->records, path) && !import_settings_differ(held, all))
            import_record(im, path, held);
    } else if (import_may_replace(im, path, held, untouched) &&
               store(im, "mounts", path, json_incref(changes), false)) {
        record_tuning(im, mount);
    }
    if (json_object_get(im->left, path))
        import_block_logins(im, im->mount, TEXT(im, "the limits in %s were left behind", path));
    json_decref(changes);
    json_decref(held);
    json_decref(all);
}

/* An auth method or CA without TTLs of its own has those of Vault's server. Puts them into its
 * config wherever confman would otherwise allow more. */
static void inherit_server_ttls(struct import *im, json_t *there, const json_t *here)
{
    static const char *const names[] = { "max_lease_ttl", "default_lease_ttl" };
    const char *path = TEXT(im, "sys/mounts/%stune", im->mount);
    json_t *effective = import_ask_vault(im, path, ""), *config = json_object_get(there, "config");
    int64_t max_s = jsonr_get_integer(effective, names[0]);
    if (!effective && im->source.status != 404)
        import_block_logins(im, im->mount,
                            TEXT(im, "VAULT_TOKEN cannot read its TTLs at %s", path));
    for (size_t i = 0; i < sizeof(names) / sizeof(*names); i++) {
        int64_t wanted = jsonr_get_integer(effective, names[i]);
        int64_t held = jsonr_get_integer(json_object_get(here, "config"), names[i]);
        if (wanted && !jsonr_get_integer(config, names[i]) &&
            wanted < (held ? held : BEARER_TTL_DEFAULT_S))
            json_object_set_new(config, names[i], json_integer(bearer_sooner(wanted, max_s)));
    }
    json_decref(effective);
}

static bool create_mount(struct import *im, const char *path, const json_t *there)
{
    json_t *config = json_pack("{snsnsnsn}", "default_lease_ttl", "max_lease_ttl", "token_type",
                               "listing_visibility");
    json_t *body = json_pack("{ssss%so}", "type", import_kind_of_mount(there), "description",
                             jsonr_get_string(there, "description"),
                             jsonr_get_text(there, "description").len, "config", config);
    json_object_update_existing(config, json_object_get(there, "config"));
    if (!store(im, "mounts", TEXT(im, "%s/", path), body, true))
        return false;
    record_tuning(im, path);
    return true;
}

/* Creates a mount if needed, and returns true if its content can be copied. The built-in secret/
 * mount may be replaced by another kind of mount while it is empty. */
static bool copy_mount(struct import *im, const char *path, const json_t *there, const json_t *here)
{
    json_t *kind = json_string(import_kind_of_mount(there));
    bool same = !strcmp(import_kind_of_mount(here), import_kind_of_mount(there)), copies = false;
    if (here && !same && strcmp(path, "sys/mounts/secret") != 0) {
        import_skip(im, im->mount,
                    TEXT(im, "confman has a mount of type %s there", import_kind_of_mount(here)));
    } else if (import_may_replace(im, path, same ? kind : NULL, true)) {
        if (same)
            sync_tuning(im, path, there, here);
        copies = same || create_mount(im, path, there);
    }
    if (copies)
        import_record(im, path, kind);
    json_decref(kind);
    return copies;
}

/* A role admits whoever the issuer of its mount vouches for, so that must be Vault's issuer. */
static void compare_issuers(struct import *im, const char *path, const json_t *there)
{
    static const char *const names[] = { "oidc_discovery_url", "jwks_url", "bound_issuer",
                                         "jwt_validation_pubkeys", "kubernetes_host" };
    json_t *here = import_ask_confman(im, "GET", path, NULL);
    bool same = here || client_http_status(im->client) == 404;
    for (size_t i = 0; here && i < sizeof(names) / sizeof(*names); i++) {
        json_t *held = json_object_get(here, names[i]), *wanted = json_object_get(there, names[i]);
        same = same && is_same_setting(names[i], held, wanted);
    }
    if (!same)
        import_block_logins(im, im->mount,
                            TEXT(im, "%s does not name Vault's issuer in confman", path));
    json_decref(here);
}

static void copy_config(struct import *im, bool is_auth)
{
    const char *path = TEXT(im, "%sconfig", im->mount);
    json_t *there = is_auth ? import_ask_vault(im, path, "") : import_read_or_skip(im, path);
    if (is_auth) {
        import_skip(im, path,
                    jsonr_get_string(there, "oidc_client_id")[0]
                        ? "browser logins use confman's single sign-on; see confman settings "
                          "set oidc-issuer=URL oidc-client-id=ID"
                        : "write it again: it may hold credentials that Vault does not give out");
        compare_issuers(im, path, there);
        json_decref(there);
    } else if (there) {
        import_sync_settings(im, "settings", path, there);
    }
}

static const struct engine {
    /* `folder` is the path below the mount that lists the items to copy, or NULL if the engine has
     * none. */
    const char *kind, *folder;
    void (*each)(struct import *im, const char *path);
    bool auth, config;
} engines[] = {
    { "kv-v2", "metadata/", copy_versioned, false, true },
    { "kv-v1", "", copy_unversioned, false, false },
    { "transit", "keys/", copy_key, false, false },
    { "pki", "roles/", import_pki_role, false, false },
    { "token", "roles/", import_role, true, false },
    { "approle", "role/", import_approle, true, false },
    { "userpass", "users/", skip_user, true, false },
    { "jwt", "role/", import_role, true, true },
    { "oidc", "role/", import_role, true, true },
    { "kubernetes", "role/", import_role, true, true },
    { .kind = "system" },
    { .kind = "cubbyhole" },
    { .kind = "identity" },
    { .kind = "agent_registry" },
    { .kind = NULL },
};

static void copy_engine(struct import *im, bool auth, const char *name, json_t *there,
                        const json_t *here)
{
    const struct engine *e = engines;
    while (e->kind && (strcmp(e->kind, import_kind_of_mount(there)) != 0 || e->auth != auth))
        e++;
    im->mount = TEXT(im, "%s%s", auth ? "auth/" : "", name);
    if (!e->kind)
        import_skip(im, im->mount,
                    TEXT(im, "confman has no %s of type %s",
                         auth ? "auth method" : "secrets engine", import_kind_of_mount(there)));
    if (!e->kind || !strcmp(e->kind, "agent_registry"))
        json_object_set_new_nocheck(im->unserved, im->mount, json_true());
    bool is_pki = e->each == import_pki_role;
    if (e->folder && (auth || is_pki))
        inherit_server_ttls(im, there, here);
    const char *path =
        TEXT(im, "sys/%s/%.*s", auth ? "auth" : "mounts", (int)strlen(name) - 1, name);
    if (!e->folder || (is_pki && import_is_foreign_ca(im, path)) ||
        !copy_mount(im, path, there, here))
        return;
    mark_copied(im, im->mount);
    if (e->config)
        copy_config(im, auth);
    if (is_pki)
        import_pki_config(im);
    import_each_in(im, TEXT(im, "%s%s", im->mount, e->folder), e->each);
    send_batch(im);
}

static void copy_engines(struct import *im, bool auth)
{
    const char *table = auth ? "sys/auth" : "sys/mounts", *name;
    im->mount = "sys/";
    json_t *here = import_ask_confman(im, "GET", table, NULL),
           *there = here ? import_ask_vault(im, table, "") : NULL, *mount;
    if (!there && auth)
        import_skip(im, table, im->why);
    else if (!there && im->status == EXIT_DONE)
        im->status = cli_error(EXIT_REFUSED, "cannot list the mounts of %s: %s",
                               here ? "Vault" : "confman", im->why);
    json_object_foreach(there, name, mount)
    {
        copy_engine(im, auth, name, mount, json_object_get(here, name));
    }
    json_decref(here);
    json_decref(there);
}

/* ---- the command ---- */

static bool add_header(struct import *im, const char *name, const char *value)
{
    if (value && value[0])
        im->source.headers[im->source.n_headers++] =
            TEXT(im, "%s: %.*s", name, (int)strcspn(value, "\r\n"), value);
    return value && value[0];
}

static int open_source(struct import *im)
{
    const char *url = option_text(&im->options, "from-vault");
    size_t len = strlen(url);
    if (!fetch_allows(url))
        return cli_error(EXIT_USAGE,
                         "--from-vault requires https://HOST:PORT, or http:// on this machine");
    if (!add_header(im, "X-Vault-Token", getenv("VAULT_TOKEN")))
        return cli_error(EXIT_USAGE, "set VAULT_TOKEN to a token that may read all of that Vault");
    add_header(im, "X-Vault-Namespace", getenv("VAULT_NAMESPACE"));
    im->url = TEXT(im, "%.*s/v1/", (int)(len - (url[len - 1] == '/')), url);
    im->source.ca_file = getenv("VAULT_CACERT");
    im->source.timeout_ms = 60000;
    im->source.bytes_max = JSONR_FILE_BYTES_MAX;
    im->source.keeps = true;
    im->source.body = &im->answer;
    return EXIT_DONE;
}

static int confirm_overwrite(const struct options *o)
{
    if (!option_flag(o, "overwrite") || !cli_needs_confirmation(o))
        return EXIT_DONE;
    fputs("This will replace what differs in confman with Vault's copy: secrets with all their "
          "versions, transit keys, mount TTLs, policies and roles\n"
          "--dry-run without --overwrite lists them\n",
          stderr);
    return cli_prompt_confirmation(o);
}

/* Waits until the server has the home region's latest writes. Otherwise an item that the server has
 * not received yet would look new, and the import would overwrite it.
 *
 * Vault's API catches up with the home region only before a write, never before a read. So this
 * sends an empty write as a dry run. The mount in its path need not exist. door_catch_up does not
 * fit here: it reads as the caller, and only this region can check the caller's Vault token. */
static void catch_up_with_home_region(struct import *im)
{
    json_t *body = json_pack("{s{}sb}", "secrets", "dry_run", true);
    json_decref(import_ask_confman(im, "PUT", "sys/import/secret/", body));
    json_decref(body);
    int http = client_http_status(im->client);
    /* Ignore the error "Vault is sealed". This request only serves to make the server catch up with
     * the home region, and the server does that before it checks the seal. The import can continue,
     * because only some of its items need an unsealed server. */
    if (im->status == EXIT_DONE && http > 404 && strcmp(im->why, "Vault is sealed") != 0)
        im->status = client_print_last_error_response(im->client);
}

int cli_run_secret_import_command(const struct options *o, struct arena *arena)
{
    struct import im = { .options = *o, .arena = arena, .why = "" };
    if (!option_text(o, "from-vault"))
        return cli_error(EXIT_USAGE, "secret import: requires --from-vault URL");
    im.options.quiet = im.options.patient = true;
    int status = open_source(&im);
    if (status == EXIT_DONE)
        status = confirm_overwrite(o);
    if (status != EXIT_DONE || !(im.client = client_borrow(&im.options)))
        return status != EXIT_DONE ? status : EXIT_UNREACHABLE;
    cli_heap.wipes = true;
    buf_open(&im.answer, &cli_heap);
    json_t *all =
        json_pack("[oooooooooo]", im.counts = json_object(), im.left = json_object(),
                  im.left_by_mount = json_object(), im.replaced_defaults = json_array(),
                  im.batch = json_object(), im.copied = json_object(),
                  im.unserved = json_pack("{sb}", "identity/", true), im.policies = json_object(),
                  im.blocked = json_object(), im.entity_rules = json_object());
    catch_up_with_home_region(&im);
    import_read_records(&im);
    copy_engines(&im, false);
    im.mount = "sys/";
    import_acl_policies(&im);
    import_each_in(&im, "sys/policies/password/", copy_password_policy);
    im.mount = "identity/";
    import_find_login_restrictions(&im);
    copy_engines(&im, true);
    import_report_deleted_in_vault(&im);
    report(&im);
    status = im.status != EXIT_DONE      ? im.status
             : json_object_size(im.left) ? EXIT_REFUSED
                                         : EXIT_DONE;
    json_decref(all);
    json_decref(im.role_names);
    json_decref(im.foreign);
    json_decref(im.records);
    fetch_close(&im.source);
    buf_close(&im.answer);
    client_close(im.client);
    return status;
}
