/* Encodes and decodes the service registry writes that were accepted without a quorum. See
 * docs/internals/formats/disk.md, "The journal of provisional writes". */
#include "base/check.h"
#include "base/take.h"
#include "core/catalog/provisional_int.h"

enum { REPLACE = 1, ANEW = 2, ON = 4, NAMES_SERVICE = 8, CREDENTIAL = 16, FLAGS = 31 };
enum { TEXT_MAX = 4 << 20 };

static void write_record(const struct catalog_write *w, struct buf *out)
{
    struct catalog_check check;
    struct catalog_record r = { .checks = &check, .n_checks = 1 };
    struct buf json;
    if (w->op == CATALOG_REGISTER)
        r = *w->record;
    else
        check = *w->check;
    buf_open(&json, out->alloc);
    catalog_encode_record(&r, &json);
    buf_sized(out, buf_all(&json));
    buf_reset(&json);
    if (w->anew)
        catalog_encode_health(&r, &(struct catalog_health){ .hidden = false }, &json);
    buf_sized(out, buf_all(&json));
    buf_close(&json);
}

void provisional_write_encode(const struct provisional_write *b, struct buf *out)
{
    const struct catalog_write *w = &b->write;
    bool of_check = w->op == CATALOG_CHECK_REMOVE || w->op == CATALOG_CHECK_UPDATE;
    const struct span texts[] = { b->place.ns, b->place.service, b->place.agent,
                                  b->place.id, b->author,        of_check ? w->check_id : SPAN_NONE,
                                  w->text };
    buf_u8(out, (uint8_t)w->op);
    buf_u8(out, (uint8_t)(w->replace * REPLACE + w->anew * ANEW + w->on * ON +
                          b->names_service * NAMES_SERVICE + (b->credential.len ? CREDENTIAL : 0)));
    buf_u8(out, (uint8_t)w->status);
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        buf_sized(out, texts[i]);
    if (b->credential.len)
        buf_sized(out, b->credential);
    if (w->op == CATALOG_REGISTER || w->op == CATALOG_CHECK_ADD)
        write_record(w, out);
}

static bool read_record(struct decoder *t, struct provisional_write *b)
{
    struct catalog_record *r = ARENA_NEW(t->arena, struct catalog_record);
    struct catalog_health h = { .hidden = false };
    if (!catalog_decode_record(decoder_read_length_prefixed(t, CATALOG_RECORD_MAX), t->arena, r))
        return false;
    struct span health = decoder_read_length_prefixed(t, TEXT_MAX);
    if (health.len)
        catalog_decode_health(health, t->arena, r, &h);
    b->write.record = r;
    b->write.check = r->checks;
    if (b->write.op == CATALOG_CHECK_ADD)
        return r->n_checks == 1;
    return b->place.id.len && span_equal(catalog_escape_name(r->name, t->arena), b->place.service);
}

static bool is_valid_key(const struct catalog_key_parts *at, struct arena *arena)
{
    struct catalog_key_parts back;
    return catalog_parse_key(
               catalog_build_instance_store_key("", at->ns, at->service, at->agent, at->id, arena),
               "", &back) &&
           span_equal(back.id, at->id);
}

bool provisional_write_decode(struct span in, struct arena *arena, struct provisional_write *out)
{
    struct decoder t = { .rest = in, .arena = arena };
    struct catalog_write *w = &out->write;
    *w = (struct catalog_write){ .op = decoder_read_bounded_u8(&t, CATALOG_CHECK_UPDATE) };
    uint8_t flags = decoder_read_bounded_u8(&t, FLAGS);
    w->replace = flags & REPLACE;
    w->anew = flags & ANEW;
    w->on = flags & ON;
    w->status = decoder_read_bounded_u8(&t, CATALOG_CRITICAL);
    struct span *texts[] = { &out->place.ns, &out->place.service, &out->place.agent, &out->place.id,
                             &out->author,   &w->check_id,        &w->text };
    for (size_t i = 0; i < sizeof(texts) / sizeof(*texts); i++)
        *texts[i] = decoder_read_length_prefixed(&t, TEXT_MAX);
    out->credential = flags & CREDENTIAL ? decoder_read_length_prefixed(&t, TEXT_MAX) : SPAN_NONE;
    out->names_service = flags & NAMES_SERVICE;
    w->agent = out->place.agent;
    w->id = out->place.id;
    if ((w->op == CATALOG_REGISTER || w->op == CATALOG_CHECK_ADD) && !read_record(&t, out))
        return false;
    return decoder_consumed_all_input(&t) && w->op != CATALOG_PUT &&
           is_valid_key(&out->place, arena);
}

struct provisional_write provisional_write_decode_from_entry(struct provisional *p,
                                                             const struct provisional_entry *e)
{
    struct provisional_write b;
    CHECK(provisional_write_decode(span_of(e->body, e->size), &p->scratch, &b));
    return b;
}

uint64_t provisional_encode_pending(const struct provisional *p, uint64_t after_sequence,
                                    size_t max_bytes, struct buf *out)
{
    const struct provisional_entry *e = NULL;
    for (const struct provisional_entry *x = p->last; x && x->number > after_sequence;
         x = x->before)
        e = x;
    for (; e && out->len < max_bytes; e = e->after) {
        buf_u64(out, e->id);
        buf_whole(out, p->now.clock_ms - e->accepted_ms);
        buf_u8(out, e->estimated);
        buf_u64(out, (uint64_t)e->seen);
        buf_u64(out, (uint64_t)e->stamp);
        buf_sized(out, span_of(e->body, e->size));
    }
    return e ? e->number - 1 : p->stats.newest;
}

enum err provisional_decode_pending(struct provisional *p, struct span in, int64_t since_ms,
                                    bool estimated)
{
    /* If a write is copied from another member, we know only roughly when it was accepted. This
     * margin is added to the possible error (uncertainty_ms). It covers rounding, and the case that
     * other members receive their copies of the write later than we do. */
    enum { JITTER_MS = 20 };
    struct decoder t = { .rest = in };
    enum err e = ERR_OK;
    while (t.rest.len && e == ERR_OK) {
        struct provisional_entry head = { .id = decoder_read_u64(&t) };
        uint64_t age = decoder_read_varint(&t);
        head.estimated = decoder_read_bounded_u8(&t, 1) || estimated;
        head.seen = (int64_t)decoder_read_u64(&t);
        head.stamp = (int64_t)decoder_read_u64(&t);
        struct span body = decoder_read_length_prefixed(&t, TEXT_MAX);
        if (t.bad || age > CATALOG_AGE_MS_MAX)
            return ERR_CORRUPT;
        head.accepted_ms = p->now.clock_ms - since_ms - (int64_t)age;
        head.uncertainty_ms = estimated ? 0 : since_ms + JITTER_MS;
        e = provisional_add_encoded_write(p, head, body);
        arena_reset(&p->scratch);
    }
    return e;
}
