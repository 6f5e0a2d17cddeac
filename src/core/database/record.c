/* Encodes and validates the records of databases and rotations. */
#include "core/database/database.h"
#include "base/format.h"

enum { FORMAT = 1 };

#define OF_SECRET "secret/"
#define OF_ADMIN "admin/"

struct span database_record_key(struct span name, struct arena *arena)
{
    return ARENA_JOIN(arena, SPAN(DATABASE_RECORDS), name);
}

struct span rotation_record_key(struct span name, struct arena *arena)
{
    return ARENA_JOIN(arena, SPAN(DATABASE_ROTATIONS), name);
}

/* A database's name may contain slashes, but no spaces. */
struct span database_account_key(struct span database, struct span account, struct arena *arena)
{
    return ARENA_JOIN(arena, SPAN(DATABASE_ACCOUNTS), database, SPAN(" "), account);
}

void database_record_write(const struct database_record *d, struct buf *out)
{
    const struct span texts[] = { d->name,     d->driver,  d->url,  d->user,
                                  d->password, d->allowed, d->extra };
    buf_u8(out, FORMAT);
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        buf_sized(out, texts[i]);
    buf_whole(out, d->resumed_ms);
}

static bool read_texts(struct span *bytes, struct span *const *texts, size_t n)
{
    uint8_t format;
    bool ok = span_u8(bytes, &format) && format == FORMAT;
    for (size_t i = 0; ok && i < n; i++)
        ok = span_sized(bytes, SIZE_MAX, texts[i]);
    return ok;
}

bool database_record_read(struct span bytes, struct database_record *out)
{
    struct span *const texts[] = { &out->name,     &out->driver,  &out->url,  &out->user,
                                   &out->password, &out->allowed, &out->extra };
    return read_texts(&bytes, texts, sizeof(texts) / sizeof(*texts)) &&
           span_whole(&bytes, &out->resumed_ms) && !bytes.len;
}

void rotation_write(const struct rotation *r, struct buf *out)
{
    const struct span texts[] = { r->name,         r->database,     r->accounts[0],
                                  r->accounts[1],  r->statements,   r->extra,
                                  r->passwords[0], r->passwords[1], r->error };
    const int64_t numbers[] = { r->period_ms, r->grace_ms,  r->phase, r->active,
                                r->requested, r->confirmed, r->count, r->published_ms,
                                r->version,   r->resumed_ms };
    buf_u8(out, FORMAT);
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        buf_sized(out, texts[i]);
    for (size_t i = 0; i < sizeof(numbers) / sizeof(*numbers); i++)
        buf_whole(out, numbers[i]);
}

bool rotation_read(struct span bytes, struct rotation *out)
{
    int64_t phase = 0, active = 0, requested = 0, confirmed = 0;
    struct span *const texts[] = { &out->name,         &out->database,     &out->accounts[0],
                                   &out->accounts[1],  &out->statements,   &out->extra,
                                   &out->passwords[0], &out->passwords[1], &out->error };
    int64_t *const numbers[] = { &out->period_ms, &out->grace_ms,  &phase,      &active,
                                 &requested,      &confirmed,      &out->count, &out->published_ms,
                                 &out->version,   &out->resumed_ms };
    bool ok = read_texts(&bytes, texts, sizeof(texts) / sizeof(*texts));
    for (size_t i = 0; ok && i < sizeof(numbers) / sizeof(*numbers); i++)
        ok = span_whole(&bytes, numbers[i]);
    if (!ok || bytes.len || phase >= ROTATION_PHASES || active > 1)
        return false;
    out->phase = (enum rotation_phase)phase;
    out->active = (int)active;
    out->requested = requested;
    out->confirmed = confirmed;
    return true;
}

struct span rotation_name_for_secret(struct span name_space, struct span path, struct arena *arena)
{
    return ARENA_JOIN(arena, SPAN(OF_SECRET), name_space, SPAN("/"), path);
}

struct span rotation_name_for_admin(struct span database, struct arena *arena)
{
    return ARENA_JOIN(arena, SPAN(OF_ADMIN), database);
}

bool rotation_get_secret(const struct rotation *r, struct span *name_space, struct span *path)
{
    if (!span_starts(r->name, SPAN(OF_SECRET)))
        return false;
    struct span rest = span_from(r->name, strlen(OF_SECRET));
    const uint8_t *slash = memchr(rest.data, '/', rest.len);
    if (!slash)
        return false;
    *name_space = span_of(rest.data, (size_t)(slash - rest.data));
    *path = span_from(rest, name_space->len + 1);
    return true;
}

bool rotation_is_for_admin(const struct rotation *r)
{
    return span_starts(r->name, SPAN(OF_ADMIN));
}

bool rotation_has_two_accounts(const struct rotation *r)
{
    return !span_equal(r->accounts[0], r->accounts[1]);
}

bool database_allows(const struct database_record *d, struct span folder, struct span account)
{
    for (struct span rest = d->allowed; rest.len;) {
        const uint8_t *end = memchr(rest.data, '\n', rest.len);
        if (!end)
            break;
        struct span line = span_of(rest.data, (size_t)(end - rest.data));
        if (line.len == folder.len + 1 + account.len && span_starts(line, folder) &&
            line.data[folder.len] == '=' && span_equal(span_from(line, folder.len + 1), account))
            return true;
        rest = span_from(rest, line.len + 1);
    }
    return false;
}

static bool is_printable(struct span text, size_t max)
{
    for (size_t i = 0; i < text.len; i++)
        if (text.data[i] < ' ' || text.data[i] == 0x7f)
            return false;
    return text.len && text.len <= max;
}

bool database_is_account(struct span name)
{
    return is_printable(name, DATABASE_ACCOUNT_MAX);
}

const char *rotation_phase_name(enum rotation_phase phase)
{
    static const char *const names[ROTATION_PHASES] = { "idle", "preparing", "waiting",
                                                        "retiring" };
    return names[phase];
}

const char *database_record_error(const struct database_record *d)
{
    if (!is_printable(d->name, DATABASE_NAME_MAX) || span_contains(d->name, SPAN(" ")))
        return "a database's name has 1 to 256 bytes, without spaces or control characters";
    if (!span_is(d->driver, "postgres") && !span_is(d->driver, "mysql"))
        return "a database's URL starts with postgres:// or mysql://";
    if (!is_printable(d->user, DATABASE_NAME_MAX))
        return "the administrative user's name has 1 to 256 bytes, without control characters";
    if (d->url.len + d->password.len + d->allowed.len + d->extra.len > DATABASE_RECORD_MAX)
        return "a database's settings are limited to 64 KiB";
    return NULL;
}

const char *rotation_settings_error(const struct rotation *r)
{
    if (!database_is_account(r->accounts[0]) || !database_is_account(r->accounts[1]))
        return "an account's name has 1 to 63 bytes, without control characters";
    if (r->period_ms && r->period_ms < ROTATION_PERIOD_MIN_MS)
        return "the period of a rotation is at least 5 seconds";
    if (r->grace_ms < 0 || (r->period_ms && r->grace_ms > r->period_ms))
        return "the grace period cannot be longer than the period of the rotation";
    if (r->statements.len + r->extra.len > DATABASE_RECORD_MAX)
        return "a rotation's settings are limited to 64 KiB";
    return NULL;
}
