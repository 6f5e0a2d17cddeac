#include "core/secret/secret.h"
#include "base/check.h"
#include "core/secret/keyring.h"

/* Format 1 had neither delete_after_ms nor custom. */
enum { KEYS_PLAIN = 1, KEYS_DELETABLE, KEYS_SETTINGS }; /* formats of a record of keys */
enum { FORMAT = 2, SETTINGS_FORMAT = 1, DESTROYED = 1, CHECK_REQUIRED = 1 };
enum { SETTINGS_CHECK = 1, SETTINGS_REASON = 2, SETTINGS_ALL = 3 };

/* ---- the record ---- */

void secret_write(const struct secret *s, struct buf *out)
{
    CHECK(s->n <= SECRET_VERSIONS_MAX);
    buf_u8(out, FORMAT);
    buf_u8(out, s->check_required ? CHECK_REQUIRED : 0);
    buf_whole(out, s->current);
    buf_whole(out, s->created_ms);
    buf_whole(out, s->updated_ms);
    buf_whole(out, s->versions_max);
    buf_whole(out, s->delete_after_ms);
    buf_sized(out, s->custom);
    buf_whole(out, (int64_t)s->n);
    for (size_t i = 0; i < s->n; i++) {
        const struct secret_version *v = &s->versions[i];
        buf_u8(out, v->destroyed ? DESTROYED : 0);
        buf_whole(out, v->number);
        buf_whole(out, v->created_ms);
        buf_whole(out, v->deleted_ms);
        buf_whole(out, v->key);
        buf_sized(out, v->wrapped);
        buf_sized(out, v->sealed);
    }
}

static bool read_version(struct span *in, int64_t before, struct secret_version *v)
{
    uint8_t flags;
    if (!span_u8(in, &flags) || flags > DESTROYED || !span_whole(in, &v->number) ||
        !span_whole(in, &v->created_ms) || !span_whole(in, &v->deleted_ms) ||
        !span_whole(in, &v->key) || !span_sized(in, SIZE_MAX, &v->wrapped) ||
        !span_sized(in, SIZE_MAX, &v->sealed))
        return false;
    v->destroyed = flags & DESTROYED;
    if (v->destroyed ? v->wrapped.len || v->sealed.len
                     : v->wrapped.len != SECRET_WRAPPED_BYTES || v->sealed.len < SECRET_BOX_MORE)
        return false;
    return v->number > before;
}

static bool read_more(struct span *in, struct secret *out)
{
    return span_whole(in, &out->delete_after_ms) && span_sized(in, SIZE_MAX, &out->custom) &&
           out->custom.len <= SECRET_CUSTOM_MAX;
}

static bool read_head(struct span *in, uint8_t format, struct secret *out, int64_t *n)
{
    uint8_t flags;
    if (!span_u8(in, &flags) || flags > CHECK_REQUIRED)
        return false;
    out->check_required = flags & CHECK_REQUIRED;
    return span_whole(in, &out->current) && span_whole(in, &out->created_ms) &&
           span_whole(in, &out->updated_ms) && span_whole(in, &out->versions_max) &&
           out->versions_max <= SECRET_VERSIONS_MAX && (format == 1 || read_more(in, out)) &&
           span_whole(in, n) && *n <= SECRET_VERSIONS_MAX;
}

static bool was_deleted_at(const struct secret_version *v, int64_t time_ms)
{
    return v->deleted_ms && v->deleted_ms <= time_ms;
}

enum err secret_read(struct span bytes, struct secret *out)
{
    uint8_t format;
    int64_t n, before = 0;
    *out = (struct secret){ 0 };
    if (!span_u8(&bytes, &format))
        return ERR_CORRUPT;
    if (!format || format > FORMAT)
        return format ? ERR_FORMAT : ERR_CORRUPT;
    if (!read_head(&bytes, format, out, &n))
        return ERR_CORRUPT;
    for (; out->n < (size_t)n; out->n++) {
        if (!read_version(&bytes, before, &out->versions[out->n]))
            return ERR_CORRUPT;
        before = out->versions[out->n].number;
        out->versions[out->n].deleted = was_deleted_at(&out->versions[out->n], out->updated_ms);
    }
    return bytes.len || before > out->current ? ERR_CORRUPT : ERR_OK;
}

struct secret_version *secret_find(struct secret *s, int64_t number)
{
    if (!number)
        number = s->current;
    for (size_t i = s->n; i-- > 0;)
        if (s->versions[i].number == number)
            return &s->versions[i];
    return NULL;
}

bool secret_deleted(const struct secret_version *v, int64_t now_ms)
{
    return v->deleted || was_deleted_at(v, now_ms);
}

/* ---- settings ---- */

void secret_settings_write(const struct secret_settings *s, struct buf *out)
{
    buf_u8(out, SETTINGS_FORMAT);
    buf_u8(out, (uint8_t)((s->check_required ? SETTINGS_CHECK : 0) |
                          (s->reason_required ? SETTINGS_REASON : 0)));
    buf_whole(out, s->versions_max);
    buf_whole(out, s->delete_after_ms);
}

enum err secret_settings_read(struct span bytes, struct secret_settings *out)
{
    uint8_t format, flags;
    *out = (struct secret_settings){ 0 };
    if (!span_u8(&bytes, &format))
        return ERR_CORRUPT;
    if (format != SETTINGS_FORMAT)
        return format > SETTINGS_FORMAT ? ERR_FORMAT : ERR_CORRUPT;
    if (!span_u8(&bytes, &flags) || flags > SETTINGS_ALL ||
        !span_whole(&bytes, &out->versions_max) || out->versions_max > SECRET_VERSIONS_MAX ||
        !span_whole(&bytes, &out->delete_after_ms) || bytes.len)
        return ERR_CORRUPT;
    out->check_required = flags & SETTINGS_CHECK;
    out->reason_required = flags & SETTINGS_REASON;
    return ERR_OK;
}

/* ---- keys ---- */

void secret_keys_write(const struct secret_keys *k, struct buf *out)
{
    CHECK(k->n <= SECRET_KEYS_MAX);
    buf_u8(out, k->settings.len ? KEYS_SETTINGS : k->deletable ? KEYS_DELETABLE : KEYS_PLAIN);
    if (k->settings.len)
        buf_sized(out, k->settings);
    buf_whole(out, (int64_t)k->n);
    for (size_t i = 0; i < k->n; i++) {
        buf_whole(out, k->items[i].number);
        buf_whole(out, k->items[i].created_ms);
        buf_put(out, k->items[i].by, SECRET_ID_BYTES);
        buf_sized(out, k->items[i].box);
        if (!k->settings.len)
            continue;
        buf_sized(out, k->items[i].material);
        buf_sized(out, k->items[i].public_key);
    }
}

static bool read_key(struct span *in, int64_t before, struct secret_key *k)
{
    struct span by;
    if (!span_whole(in, &k->number) || k->number <= before || !span_whole(in, &k->created_ms) ||
        !span_take(in, SECRET_ID_BYTES, &by) || !span_sized(in, SIZE_MAX, &k->box))
        return false;
    memcpy(k->by, by.data, SECRET_ID_BYTES);
    return k->box.len == SECRET_WRAPPED_BYTES;
}

enum err secret_keys_read(struct span bytes, struct arena *arena, struct secret_keys *out)
{
    uint8_t format;
    int64_t n, before = 0;
    *out = (struct secret_keys){ 0 };
    if (!span_u8(&bytes, &format))
        return ERR_CORRUPT;
    if (!format || format > KEYS_SETTINGS)
        return format ? ERR_FORMAT : ERR_CORRUPT;
    if (format == KEYS_SETTINGS &&
        (!span_sized(&bytes, SIZE_MAX, &out->settings) || !out->settings.len))
        return ERR_CORRUPT;
    out->deletable = format == KEYS_DELETABLE;
    if (!span_whole(&bytes, &n) || n < 1 || n > SECRET_KEYS_MAX)
        return ERR_CORRUPT;
    out->items = ARENA_ARRAY(arena, struct secret_key, (size_t)n);
    for (; out->n < (size_t)n; out->n++) {
        struct secret_key *k = &out->items[out->n];
        if (!read_key(&bytes, before, k))
            return ERR_CORRUPT;
        if (out->settings.len && (!span_sized(&bytes, SIZE_MAX, &k->material) ||
                                  !span_sized(&bytes, SIZE_MAX, &k->public_key)))
            return ERR_CORRUPT;
        before = out->items[out->n].number;
    }
    return bytes.len ? ERR_CORRUPT : ERR_OK;
}

/* Lengths stand before what they measure: no two places give the same bytes. */
void secret_bind(enum secret_purpose purpose, struct span name_space, struct span path,
                 int64_t number, struct buf *out)
{
    buf_u8(out, (uint8_t)purpose);
    buf_sized(out, name_space);
    buf_sized(out, path);
    buf_whole(out, number);
}

/* ---- names ---- */

static bool is_plain(struct span s)
{
    for (size_t i = 0; i < s.len; i++)
        if (s.data[i] < 0x20 || s.data[i] == 0x7f)
            return false;
    return true;
}

bool secret_path_good(struct span path)
{
    if (!path.len || path.len > SECRET_PATH_MAX || !is_plain(path) || path.data[0] == '/' ||
        path.data[path.len - 1] == '/')
        return false;
    for (size_t i = 1; i < path.len; i++)
        if (path.data[i] == '/' && path.data[i - 1] == '/')
            return false;
    return true;
}

bool secret_namespace_good(struct span name)
{
    return name.len && name.len <= SECRET_NAMESPACE_MAX && is_plain(name) &&
           !memchr(name.data, '/', name.len);
}

static struct span join(struct arena *arena, struct span root, struct span name, struct span path)
{
    uint8_t *p = arena_alloc(arena, root.len + name.len + 1 + path.len);
    memcpy(p, root.data, root.len);
    if (name.len)
        memcpy(p + root.len, name.data, name.len);
    p[root.len + name.len] = '/';
    if (path.len)
        memcpy(p + root.len + name.len + 1, path.data, path.len);
    return span_of(p, root.len + name.len + 1 + path.len);
}

struct span secret_store_key(struct span name_space, struct span path, struct arena *arena)
{
    return join(arena, SPAN(SECRET_ROOT), name_space, path);
}

struct span secret_seal_key(struct span name_space, struct arena *arena)
{
    return join(arena, SPAN(SECRET_SEAL), SPAN_NONE, name_space);
}

struct span secret_settings_key(struct span name_space, struct arena *arena)
{
    uint8_t *p = arena_alloc(arena, sizeof(SECRET_SETTINGS) - 1 + name_space.len);
    memcpy(p, SECRET_SETTINGS, sizeof(SECRET_SETTINGS) - 1);
    if (name_space.len)
        memcpy(p + sizeof(SECRET_SETTINGS) - 1, name_space.data, name_space.len);
    return span_of(p, sizeof(SECRET_SETTINGS) - 1 + name_space.len);
}

bool secret_key_affects_denies(struct span key)
{
    return span_starts(key, SPAN("confman/policy/")) || span_starts(key, SPAN("confman/mount/")) ||
           span_starts(key, SPAN("confman/vault/deleted-policy/"));
}

/* ---- changes ---- */

enum err secret_check(const struct secret *s, const struct secret_settings *all,
                      const struct secret_ask *a)
{
    if (a->has_check)
        return a->check == s->current ? ERR_OK : ERR_SECRET_VERSION;
    return s->check_required || all->check_required ? ERR_SECRET_VERSION : ERR_OK;
}

int64_t secret_versions_kept(const struct secret *s, const struct secret_settings *all)
{
    int64_t larger = s->versions_max > all->versions_max ? s->versions_max : all->versions_max;
    return larger ? larger : SECRET_VERSIONS_DEFAULT;
}

int64_t secret_lifetime_ms(const struct secret *s, const struct secret_settings *all)
{
    int64_t own = s->delete_after_ms, shared = all->delete_after_ms;
    return !own || (shared && shared < own) ? shared : own;
}

int64_t secret_deleted_then(const struct secret *s, const struct secret_settings *all,
                            int64_t now_ms)
{
    int64_t after = secret_lifetime_ms(s, all);
    return after ? now_ms + after : 0;
}

/* If the clock was set back, deletions move back with it, so that they do not look scheduled. */
static void set_update_time(struct secret *s, int64_t now_ms)
{
    for (struct secret_version *v = s->versions; v < s->versions + s->n; v++)
        if (was_deleted_at(v, s->updated_ms) && v->deleted_ms > now_ms)
            v->deleted_ms = now_ms;
    s->updated_ms = now_ms;
}

static void drop_oldest(struct secret *s, size_t keep)
{
    size_t gone = s->n > keep ? s->n - keep : 0;
    memmove(s->versions, s->versions + gone, (s->n - gone) * sizeof(s->versions[0]));
    s->n -= gone;
}

static size_t sealed_bytes(const struct secret *s)
{
    size_t bytes = 0;
    for (size_t i = 0; i < s->n; i++)
        bytes += s->versions[i].sealed.len;
    return bytes;
}

/* A restored conflict sets `current` back to an earlier era. Skipping one number for each write
 * then avoids those that this era has used. */
int64_t secret_next_number(const struct secret *s, int64_t era, int64_t writes)
{
    int64_t next = keyring_next_version(s->current, era);
    if (next == s->current + 1)
        return next;
    /* Skipping may use up a narrow range. The same count is then skipped in the full-size one. */
    int64_t skipped = keyring_next_version(next + writes - 1, era);
    return skipped == next + writes ? skipped : skipped + writes;
}

enum err secret_add(struct secret *s, const struct secret_settings *all,
                    const struct secret_version *v)
{
    size_t kept = (size_t)secret_versions_kept(s, all);
    size_t own = s->versions_max ? (size_t)s->versions_max : kept;
    CHECK(v->number > s->current);
    drop_oldest(s, kept - 1);
    /* Versions beyond the secret's own maximum give way, rather than make the write fail. */
    while (s->n >= own && sealed_bytes(s) + v->sealed.len > SECRET_RECORD_MAX)
        drop_oldest(s, s->n - 1);
    if (sealed_bytes(s) + v->sealed.len > SECRET_RECORD_MAX)
        return ERR_SECRET_FULL;
    set_update_time(s, v->created_ms);
    s->versions[s->n++] = *v;
    s->current = v->number;
    if (!s->created_ms)
        s->created_ms = v->created_ms;
    return ERR_OK;
}

bool secret_has_same_settings(const struct secret *a, const struct secret *b)
{
    return a->versions_max == b->versions_max && a->check_required == b->check_required &&
           a->delete_after_ms == b->delete_after_ms && span_equal(a->custom, b->custom);
}

static void change_one(struct secret_version *v, enum secret_verb verb, int64_t now_ms)
{
    if (verb == SECRET_DELETE && !v->destroyed && !secret_deleted(v, now_ms))
        v->deleted_ms = now_ms;
    if (verb == SECRET_UNDELETE && !v->destroyed)
        v->deleted_ms = 0;
    v->deleted = was_deleted_at(v, now_ms);
    if (verb == SECRET_DESTROY) {
        v->destroyed = true;
        v->wrapped = v->sealed = SPAN_NONE;
    }
}

static void configure(struct secret *s, const struct secret_ask *a)
{
    if (a->versions_max >= 0)
        s->versions_max = a->versions_max;
    if (a->check_required >= 0)
        s->check_required = a->check_required > 0;
    if (a->delete_after_ms >= 0)
        s->delete_after_ms = a->delete_after_ms;
    if (a->custom.data)
        s->custom = a->custom;
}

void secret_change(struct secret *s, const struct secret_ask *a, int64_t now_ms)
{
    static const int64_t newest[1] = { 0 };
    bool alone = a->verb == SECRET_DELETE && !a->n_numbers;
    const int64_t *numbers = alone ? newest : a->numbers;
    size_t n = alone ? 1 : a->n_numbers;
    set_update_time(s, now_ms);
    if (!s->created_ms)
        s->created_ms = now_ms;
    if (a->verb == SECRET_CONFIGURE) {
        configure(s, a);
        return;
    }
    for (size_t i = 0; i < n; i++) {
        struct secret_version *v = secret_find(s, numbers[i]);
        /* For secret_find, 0 means the newest version. In a caller's list it names no version. */
        if (v && (alone || v->number == numbers[i]))
            change_one(v, a->verb, now_ms);
    }
}
