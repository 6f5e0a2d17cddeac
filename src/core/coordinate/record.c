/* Reads and writes the stored JSON of sessions and of key metadata. */
#include "base/check.h"
#include "base/text.h"
#include "core/coordinate/coordinate_int.h"
#include "wire/json/json.h"

struct span consul_kv_build_prefixed_store_key(const char *prefix, struct span a, struct span b,
                                               struct arena *arena)
{
    size_t front = strlen(prefix);
    uint8_t *out = arena_alloc(arena, front + a.len + b.len + 1);
    memcpy(out, prefix, front);
    if (a.len)
        memcpy(out + front, a.data, a.len);
    if (b.len)
        memcpy(out + front + a.len, b.data, b.len);
    return span_of(out, front + a.len + b.len);
}

struct span consul_kv_build_store_key(struct span key, struct arena *arena)
{
    return consul_kv_build_prefixed_store_key(COORDINATE_KEYS, key, SPAN_NONE, arena);
}

struct span consul_session_store_key(struct span id, struct arena *arena)
{
    return consul_kv_build_prefixed_store_key(COORDINATE_SESSIONS, id, SPAN_NONE, arena);
}

bool consul_is_uuid(struct span id)
{
    for (size_t i = 0; i < id.len && i < COORDINATE_UUID; i++) {
        uint8_t c = id.data[i];
        bool dash = i == 8 || i == 13 || i == 18 || i == 23;
        if (dash ? c != '-' : hex_digit_value(c) < 0)
            return false;
    }
    return id.len == COORDINATE_UUID;
}

/* ---- reading ---- */

/* Reads an unsigned 64-bit field. The full range is needed, because Consul's semaphores use all
 * bits of a key's flags. */
static uint64_t number_of(const struct jdoc *object, const char *name)
{
    const struct jdoc *v = jdoc_get(object, name);
    struct span s = v && v->type == JDOC_NUMBER ? v->text : SPAN_NONE;
    uint64_t n = 0;
    for (size_t i = 0; i < s.len && s.data[i] >= '0' && s.data[i] <= '9'; i++)
        n = n * 10 + (uint64_t)(s.data[i] - '0');
    return n;
}

/* Reads a time in milliseconds. It is capped, so that a record written through etcd's API cannot
 * cause an overflow in sums or in the conversion to nanoseconds. */
static int64_t time_of(const struct jdoc *object, const char *name)
{
    const uint64_t max_ms = INT64_MAX / 1000000;
    uint64_t ms = number_of(object, name);
    return (int64_t)(ms < max_ms ? ms : max_ms);
}

static const struct jdoc *read_object(const struct kv_version *v, struct arena *arena)
{
    struct jdoc *doc;
    struct jdoc_fault error;
    bool good = v && jdoc_read(kv_value(v), arena, &doc, &error) == ERR_OK;
    return good && doc->type == JDOC_OBJECT ? doc : NULL;
}

void consul_kv_meta_get(const struct kv *kv, struct span key, struct arena *arena,
                        struct consul_kv_meta *out)
{
    struct span place = consul_kv_build_prefixed_store_key(COORDINATE_ABOUT, key, SPAN_NONE, arena);
    const struct jdoc *doc = read_object(kv_get(kv, place, 0), arena);
    *out = (struct consul_kv_meta){ .flags = 0 };
    if (!doc)
        return;
    out->flags = number_of(doc, "flags");
    out->lock_index = number_of(doc, "lock_index");
    out->session = jdoc_get_text(doc, "session");
    out->delay_ms = time_of(doc, "delay_ms");
    out->free_ms = time_of(doc, "free_ms");
}

static const struct span *texts_of(const struct jdoc *object, const char *name, struct arena *arena,
                                   size_t *n)
{
    const struct jdoc *v = jdoc_get(object, name);
    *n = v && v->type == JDOC_ARRAY ? v->n : 0;
    struct span *list = *n ? ARENA_ARRAY(arena, struct span, *n) : NULL;
    for (size_t i = 0; i < *n; i++)
        if (v->items[i].type == JDOC_STRING)
            list[i] = v->items[i].text;
    return list;
}

bool consul_session_decode(const struct kv_version *v, struct arena *arena,
                           struct consul_session *out)
{
    const struct jdoc *doc = read_object(v, arena);
    if (!doc)
        return false;
    *out = (struct consul_session){
        .id = span_from(kv_key(v), sizeof(COORDINATE_SESSIONS) - 1),
        .name = jdoc_get_text(doc, "name"),
        .agent = jdoc_get_text(doc, "agent"),
        .owner = jdoc_get_text(doc, "owner"),
        .deletes = span_is(jdoc_get_text(doc, "behavior"), "delete"),
        .lock_delay_ms = time_of(doc, "lock_delay_ms"),
        .ttl = jdoc_get_text(doc, "ttl"),
        .has_heartbeat = jdoc_get_bool(doc, "heartbeat"),
        /* Use the key's actual lease, because a client could write any lease ID into the JSON. */
        .lease = kv_lease(v),
        .created = kv_create_revision(v),
        .modified = v->mod_revision,
    };
    out->node_checks = texts_of(doc, "node_checks", arena, &out->n_node_checks);
    out->service_checks = texts_of(doc, "service_checks", arena, &out->n_service_checks);
    return true;
}

bool consul_session_get(const struct kv *kv, struct span id, struct arena *arena,
                        struct consul_session *out)
{
    return id.len &&
           consul_session_decode(kv_get(kv, consul_session_store_key(id, arena), 0), arena, out);
}

/* Builds the Consul entry for the stored key `v`, including its metadata. A lock whose session is
 * gone is reported as released. */
void consul_kv_entry_from_kv_version(const struct kv *kv, const struct kv_version *v,
                                     struct arena *arena, struct consul_kv_entry *out)
{
    struct consul_kv_meta about;
    struct span key = span_from(kv_key(v), sizeof(COORDINATE_KEYS) - 1);
    consul_kv_meta_get(kv, key, arena, &about);
    bool held = about.session.len && kv_get(kv, consul_session_store_key(about.session, arena), 0);
    *out = (struct consul_kv_entry){ .key = key,
                                     .value = kv_value(v),
                                     .flags = about.flags,
                                     .lock_index = about.lock_index,
                                     .session = held ? about.session : SPAN_NONE,
                                     .created = kv_create_revision(v),
                                     .modified = v->mod_revision };
}

bool consul_kv_get_entry(const struct kv *kv, struct span key, struct arena *arena,
                         struct consul_kv_entry *out)
{
    const struct kv_version *v = kv_get(kv, consul_kv_build_store_key(key, arena), 0);
    if (v)
        consul_kv_entry_from_kv_version(kv, v, arena, out);
    return v != NULL;
}

bool consul_kv_key_has_stale_lock(const struct kv *kv, struct span key, struct arena *arena)
{
    struct consul_kv_meta about;
    consul_kv_meta_get(kv, key, arena, &about);
    return about.session.len && !kv_get(kv, consul_session_store_key(about.session, arena), 0);
}

bool consul_kv_key_has_orphaned_metadata(const struct kv *kv, struct span key, struct arena *arena)
{
    struct consul_kv_meta about;
    consul_kv_meta_get(kv, key, arena, &about);
    if (consul_kv_meta_is_empty(&about) || kv_get(kv, consul_kv_build_store_key(key, arena), 0))
        return false;
    /* The key was deleted while a session had it locked. If that session still exists, the metadata
     * is orphaned. If the session has ended, the metadata is still needed to start the lock
     * delay. */
    if (about.session.len)
        return kv_get(kv, consul_session_store_key(about.session, arena), 0) != NULL;
    /* The key is gone, and no session holds its lock. The metadata is orphaned in two cases:
     * - It still has the key's flags or lock index.
     * - It holds only a lock delay, but lacks the lease that would delete it when the delay
     *   ends. */
    struct span place = consul_kv_build_prefixed_store_key(COORDINATE_ABOUT, key, SPAN_NONE, arena);
    return about.flags || about.lock_index || !kv_lease(kv_get(kv, place, 0));
}

bool consul_kv_parse_lock_key(struct span lock, struct span *session, struct span *key)
{
    struct span front = SPAN(COORDINATE_LOCKS);
    if (!span_starts(lock, front) || lock.len <= front.len + COORDINATE_UUID + 1)
        return false;
    *session = span_of(lock.data + front.len, COORDINATE_UUID);
    *key = span_from(lock, front.len + COORDINATE_UUID + 1);
    return true;
}

/* ---- writing ---- */

bool consul_kv_meta_is_empty(const struct consul_kv_meta *meta)
{
    return !meta->flags && !meta->lock_index && !meta->session.len && !meta->free_ms;
}

void consul_kv_meta_encode(const struct consul_kv_meta *meta, struct buf *out)
{
    buf_format(out, "{\"flags\":%llu,\"lock_index\":%llu", (unsigned long long)meta->flags,
               (unsigned long long)meta->lock_index);
    if (meta->session.len) {
        buf_text(out, ",\"session\":");
        jdoc_write_text(meta->session, out);
        buf_format(out, ",\"delay_ms\":%lld", (long long)meta->delay_ms);
    }
    if (meta->free_ms)
        buf_format(out, ",\"free_ms\":%lld", (long long)meta->free_ms);
    buf_u8(out, '}');
}

void consul_session_encode(const struct consul_session *s, struct buf *out)
{
    struct jsonw w;
    jsonw_open_record(&w, out);
    jsonw_object(&w);
    jsonw_put_text(&w, "name", s->name);
    jsonw_put_text(&w, "agent", s->agent);
    jsonw_put_text_if_set(&w, "owner", s->owner);
    jsonw_put_text(&w, "ttl", s->ttl);
    jsonw_put_string(&w, "behavior", s->deletes ? "delete" : "release");
    jsonw_put_number(&w, "lock_delay_ms", s->lock_delay_ms);
    jsonw_put_number(&w, "lease", s->lease);
    jsonw_put_bool_if_set(&w, "heartbeat", s->has_heartbeat);
    jsonw_put_texts(&w, "node_checks", s->node_checks, s->n_node_checks);
    jsonw_put_texts(&w, "service_checks", s->service_checks, s->n_service_checks);
    jsonw_object_end(&w);
}
