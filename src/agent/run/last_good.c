/* Caches the last values with which the child of `confman run` ran successfully.
 *
 * The file given by --cache-file holds libconfman's snapshot of the configs, without secrets. If
 * the values contain secrets and --cache-key-file is given, a second, encrypted file holds all of
 * the child's variables and files. The encrypted file is replaced or removed before the snapshot is
 * written, so it is never the older of the two.
 *
 * A third file has the hash of configs that the program has refused, so that its next start does
 * not use them. The hash does not depend on the values of secrets.
 *
 * Values are cached once the program has run well with them (SETTLE_MS in run.c), or when it exits
 * with status 0. */
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>
#include "agent/run/template.h"
#include "base/format.h"
#include "cli/message.h"
#include "cli/output.h"
#include "io/cipher/cipher.h"
#include "io/file/file.h"
#include "libconfman/cache_file.h"

enum { ENCRYPTED_BYTES_MAX = 64 << 20 };

static const char *encrypted_path(const struct options *o, struct arena *arena)
{
    return arena_format(arena, "%s.secrets", option_text(o, "cache-file"));
}

/* Builds the associated data (AAD) for encrypting the cache file, from the options that select
 * configs and secrets. A file that was written with other options then fails to decrypt. */
static struct span associated_data(const struct last_good_cache *cache, struct arena *arena)
{
    const struct options *o = cache->o;
    static const char *const texts[] = { "environment", "prefix", "namespace" };
    static const char *const lists[] = { "map", "file", "secret" };
    struct buf b;
    buf_open(&b, &cli_heap);
    buf_text(&b, "confman run cache 2");
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        buf_sized(&b, span_text(option_text_or(o, texts[i], "")));
    for (size_t i = 0; i < sizeof(lists) / sizeof(lists[0]); i++) {
        const struct option_list *list = option_list(o, lists[i]);
        buf_varint(&b, (uint64_t)list->n);
        for (int k = 0; k < list->n; k++)
            buf_sized(&b, span_text(list->items[k]));
    }
    if (option_list(o, "template")->n)
        buf_u64(&b, templates_text_hash(cache->templates));
    return arena_take(arena, &b);
}

int last_good_cache_open(struct last_good_cache *cache, const struct options *o,
                         const struct templates *templates)
{
    char why[CIPHER_WHY_MAX];
    const char *key_file = option_text(o, "cache-key-file");
    const char *path = option_text_or(o, "cache-file", "")[0] ? option_text(o, "cache-file") : NULL;
    struct stat s;
    *cache = (struct last_good_cache){
        .o = o, .templates = templates, .path = path, .has_key = key_file != NULL
    };
    /* The file is replaced by renaming, which would remove a device such as /dev/null. */
    if (path && stat(path, &s) == 0 && !S_ISREG(s.st_mode) && !S_ISDIR(s.st_mode)) {
        cli_error(EXIT_DONE, "run: %s is a device, pipe or socket, so nothing is cached", path);
        cache->path = NULL;
        cache->has_key = false;
    }
    if (key_file && !path)
        return cli_error(EXIT_USAGE, "run: --cache-key-file needs --cache-file");
    if (key_file && cipher_key_file(key_file, cache->key, why) != ERR_OK)
        return cli_error(EXIT_USAGE, "run: --cache-key-file: %s", why);
    return EXIT_DONE;
}

void last_good_cache_close(struct last_good_cache *cache)
{
    cipher_wipe(cache->key, sizeof(cache->key));
}

static enum err remove_if_present(const char *path)
{
    enum err e = file_remove(path);
    return e == ERR_NOT_FOUND ? ERR_OK : e;
}

static enum err save_encrypted(const struct last_good_cache *cache, const struct rendered_output *r,
                               struct arena *arena)
{
    const char *path = encrypted_path(cache->o, arena);
    struct buf plain, box;
    if (!cache->has_key || !r->has_secrets)
        return remove_if_present(path);
    buf_open(&plain, &cli_heap);
    buf_open(&box, &cli_heap);
    /* Reserve all the space first, so that no reallocation leaves a copy of the secrets behind. */
    buf_room(&plain, 7 * sizeof(uint64_t) + r->variables.len + r->inputs.len + r->files.len);
    buf_u64(&plain, (uint64_t)r->revision);
    buf_u64(&plain, r->configs_hash);
    buf_u64(&plain, 0); /* unused */
    buf_u64(&plain, r->n_variables);
    buf_u64(&plain, r->variables.len);
    buf_span(&plain, buf_all(&r->variables));
    if (option_list(cache->o, "template")->n)
        buf_sized(&plain, buf_all(&r->inputs));
    buf_span(&plain, buf_all(&r->files));
    cipher_seal(cache->key, associated_data(cache, arena), buf_all(&plain), &box);
    cipher_wipe(plain.data, plain.len);
    buf_close(&plain);
    return write_private_file(path, arena_take(arena, &box));
}

void last_good_cache_save(const struct last_good_cache *cache, const struct rendered_output *r)
{
    struct arena arena;
    if (!r->snapshot)
        return;
    arena_open(&arena, &cli_heap);
    enum err e = save_encrypted(cache, r, &arena);
    if (e == ERR_OK)
        e = write_private_file(cache->path, span_of(r->snapshot->body, r->snapshot->body_size));
    if (e != ERR_OK)
        cli_error(EXIT_DONE, "run: the cache file is not updated: %s", file_why());
    arena_close(&arena);
}

/* Returns the content of a file, or an empty span if it cannot be read. */
static struct span read_file(const char *path, struct arena *arena)
{
    struct file *f;
    struct span bytes = SPAN_NONE;
    uint64_t size = 0;
    if (file_open(path, FILE_READ, &f) != ERR_OK)
        return bytes;
    if (file_size(f, &size) == ERR_OK && size && size <= ENCRYPTED_BYTES_MAX) {
        uint8_t *data = arena_alloc(arena, size);
        if (file_read(f, 0, data, size) == ERR_OK)
            bytes = span_of(data, size);
    }
    file_close(f);
    return bytes;
}

static bool decode(const struct options *o, struct span plain, struct rendered_output *r)
{
    struct span variables, inputs = SPAN_NONE;
    uint64_t revision, hash, unused, n, len;
    if (!span_u64(&plain, &revision) || !span_u64(&plain, &hash) || !span_u64(&plain, &unused) ||
        !span_u64(&plain, &n) || !span_u64(&plain, &len) || !span_take(&plain, len, &variables))
        return false;
    if (option_list(o, "template")->n && !span_sized(&plain, plain.len, &inputs))
        return false;
    r->revision = (int64_t)revision;
    r->configs_hash = hash;
    r->n_variables = n;
    r->has_secrets = true;
    buf_span(&r->variables, variables);
    buf_span(&r->inputs, inputs);
    buf_span(&r->files, plain);
    return true;
}

bool last_good_cache_load_encrypted(const struct last_good_cache *cache,
                                    struct rendered_output *out)
{
    struct arena arena;
    struct buf plain;
    if (!cache->has_key)
        return false;
    arena_open(&arena, &cli_heap);
    buf_open(&plain, &cli_heap);
    const char *path = encrypted_path(cache->o, &arena);
    bool good =
        cipher_open(cache->key, associated_data(cache, &arena), read_file(path, &arena), &plain) &&
        decode(cache->o, buf_all(&plain), out);
    if (!good && access(path, F_OK) == 0)
        cli_error(EXIT_DONE,
                  "run: %s is not used: it is damaged, or was written with another key or "
                  "other options",
                  path);
    if (plain.cap)
        cipher_wipe(plain.data, plain.cap);
    buf_close(&plain);
    arena_close(&arena);
    return good;
}

bool last_good_cache_load(const struct last_good_cache *cache, struct confman *c,
                          struct rendered_output *out)
{
    const struct options *o = cache->o;
    struct confman_list *list = NULL;
    if (!cache->path || !cache_file_list(c, cache->path, option_text(o, "environment"),
                                         option_text_or(o, "prefix", ""), &list))
        return false;
    out->revision = list->revision;
    struct renderer *renderer = renderer_open(o, cache->templates);
    bool loaded = last_good_cache_load_encrypted(cache, out) ||
                  (renderer_put_all(renderer, list) == EXIT_DONE &&
                   renderer_finish(renderer, c, out) == EXIT_DONE);
    renderer_close(renderer);
    confman_list_free(list);
    if (!loaded) {
        rendered_close(out);
        rendered_open(out);
    }
    return loaded;
}

const char *run_cached_environment(const struct options *o, const char *project,
                                   struct arena *arena)
{
    const char *path = option_text(o, "cache-file");
    struct stat s;
    if (!path || stat(path, &s) != 0 || !S_ISREG(s.st_mode))
        return NULL;
    return cache_file_environment(path, arena_format(arena, "%s/", project), arena);
}

static const char *refusal_path(const struct last_good_cache *cache, struct arena *arena)
{
    return arena_format(arena, "%s.refused", cache->path);
}

/* An edit of a --template ends a refusal too. */
static struct span refusal_text(const struct last_good_cache *cache, uint64_t templates_hash,
                                struct arena *arena)
{
    uint64_t hash = templates_hash ^ templates_text_hash(cache->templates);
    return span_text(arena_format(arena, "%016llx\n", (unsigned long long)hash));
}

void last_good_cache_refuse(const struct last_good_cache *cache, uint64_t templates_hash)
{
    struct arena arena;
    arena_open(&arena, &cli_heap);
    if (cache->path && write_private_file(refusal_path(cache, &arena),
                                          refusal_text(cache, templates_hash, &arena)) != ERR_OK)
        cli_error(EXIT_DONE, "run: the next start will try the refused values: %s", file_why());
    arena_close(&arena);
}

bool last_good_cache_is_refused(const struct last_good_cache *cache, uint64_t templates_hash)
{
    struct arena arena;
    arena_open(&arena, &cli_heap);
    bool refused = cache->path && span_equal(read_file(refusal_path(cache, &arena), &arena),
                                             refusal_text(cache, templates_hash, &arena));
    arena_close(&arena);
    return refused;
}

void last_good_cache_forget_refusal(const struct last_good_cache *cache)
{
    struct arena arena;
    arena_open(&arena, &cli_heap);
    if (cache->path && remove_if_present(refusal_path(cache, &arena)) != ERR_OK)
        cli_error(EXIT_DONE, "run: %s", file_why());
    arena_close(&arena);
}
