/* Assigns active checks to members, and encodes the results that members send to the leader. */
#include "core/catalog/catalog_int.h"
#include <stdio.h>
#include "wire/jdoc/jdoc.h"

/* ---- the stored list of probing members, in JSON with "id", "address" and "asks" ---- */

struct span catalog_format_member_id(uint64_t id, char out[CATALOG_MEMBER_TEXT])
{
    int n = snprintf(out, CATALOG_MEMBER_TEXT, "%llx", (unsigned long long)id);
    return span_of(out, (size_t)n);
}

uint64_t catalog_parse_member_id(struct span text)
{
    uint64_t id = 0;
    if (text.len >= CATALOG_MEMBER_TEXT)
        return 0;
    for (size_t i = 0; i < text.len; i++) {
        uint8_t c = text.data[i];
        if (!(c >= '0' && c <= '9') && !(c >= 'a' && c <= 'f'))
            return 0;
        id = id << 4 | (uint64_t)(c <= '9' ? c - '0' : c - 'a' + 10);
    }
    return id;
}

void catalog_encode_prober_list(const struct catalog_probers *p, struct buf *out)
{
    char id[CATALOG_MEMBER_TEXT], address[CATALOG_ADDRESS_TEXT];
    buf_text(out, "{\"members\":[");
    for (size_t i = 0; i < p->n; i++) {
        const struct catalog_prober *m = &p->items[i];
        buf_format(out, "%s{\"id\":\"%s\"", i ? "," : "",
                   (const char *)catalog_format_member_id(m->id, id).data);
        if (m->address.host != CATALOG_HOST_NAME)
            buf_format(out, ",\"address\":\"%.*s\"",
                       (int)catalog_format_address(&m->address, address), address);
        buf_text(out, m->asks ? ",\"asks\":true}" : "}");
    }
    buf_text(out, "]}");
}

static void read_prober(const struct jdoc *v, struct catalog_probers *out)
{
    const struct jdoc *id = jdoc_member(v, SPAN("id")), *asks = jdoc_member(v, SPAN("asks")),
                      *address = jdoc_member(v, SPAN("address"));
    struct catalog_prober m = { .id = id ? catalog_parse_member_id(id->text) : 0,
                                .asks = asks && asks->truth };
    if (address)
        (void)catalog_parse_address(address->text, &m.address);
    if (m.id && out->n < CATALOG_PROBERS_MAX)
        out->items[out->n++] = m;
}

static void read_probers(struct span value, struct arena *arena, struct catalog_probers *out)
{
    struct jdoc_fault error;
    struct jdoc *v;
    if (jdoc_read(value, arena, &v, &error) != ERR_OK || v->type != JDOC_OBJECT)
        return;
    const struct jdoc *members = jdoc_member(v, SPAN("members"));
    for (uint32_t i = 0; members && members->type == JDOC_ARRAY && i < members->n; i++)
        if (members->items[i].type == JDOC_OBJECT)
            read_prober(&members->items[i], out);
}

void catalog_reload_prober_list(struct catalog *c, const struct kv *kv)
{
    const struct kv_version *v = kv_get(kv, SPAN(CATALOG_PROBERS), 0);
    if (v && v->mod_revision == c->probers.revision)
        return;
    c->before = c->probers;
    c->probers = (struct catalog_probers){ .revision = v ? v->mod_revision : 0 };
    if (v)
        read_probers(kv_value(v), &c->spare, &c->probers);
}

const struct catalog_probers *catalog_get_prober_list(const struct catalog *c)
{
    return &c->probers;
}

void catalog_set_local_member_id(struct catalog *c, uint64_t member)
{
    c->self = member;
}

/* ---- assigning instances to probing members ---- */

/* The finalizer of splitmix64, which maps similar IDs to very different numbers. */
static uint64_t mix(uint64_t x)
{
    x = (x ^ x >> 30) * UINT64_C(0xbf58476d1ce4e5b9);
    x = (x ^ x >> 27) * UINT64_C(0x94d049bb133111eb);
    return x ^ x >> 31;
}

static uint64_t owner(const struct catalog_probers *p, const struct catalog_instance *i)
{
    uint64_t hash = catalog_stable_hash(kv_key(i->record), 0), best = 0, id = 0;
    for (size_t k = 0; k < p->n; k++) {
        uint64_t weight = mix(hash ^ mix(p->items[k].id));
        if (p->items[k].asks && (!id || weight > best)) {
            best = weight;
            id = p->items[k].id;
        }
    }
    return id;
}

uint64_t catalog_get_probing_member(const struct catalog *c, const struct catalog_instance *i)
{
    return owner(&c->probers, i);
}

bool catalog_probe_was_reassigned_to_self(const struct catalog *c, const struct catalog_instance *i)
{
    return i->record && owner(&c->probers, i) == c->self && owner(&c->before, i) != c->self;
}

bool catalog_probe_changes_state(const struct catalog_instance *i, size_t check_index,
                                 enum catalog_status status)
{
    return catalog_get_check_status(i, check_index) != status || i->open >> check_index & 1 ||
           (i->hidden && status != CATALOG_CRITICAL);
}

bool catalog_has_registrations(const struct catalog *c)
{
    struct tree_path path;
    const struct catalog_ns *ns;
    tree_path_open(&c->namespaces, &path);
    while ((ns = (const struct catalog_ns *)tree_path_next(&path)))
        if (ns->newest)
            return true;
    return false;
}

/* ---- having a second member confirm a probe timeout ---- */

uint64_t catalog_pick_prober_to_confirm_timeout(const struct catalog *c,
                                                const struct catalog_instance *i,
                                                uint64_t first_prober)
{
    struct catalog_probers others = c->probers;
    for (size_t k = 0; k < others.n; k++)
        others.items[k].asks = others.items[k].asks && others.items[k].id != first_prober;
    uint64_t id = owner(&others, i);
    return id ? id : first_prober;
}

bool catalog_member_runs_health_probes(const struct catalog *c, uint64_t member)
{
    for (size_t k = 0; k < c->probers.n; k++)
        if (c->probers.items[k].id == member)
            return c->probers.items[k].asks;
    return false;
}

/* ---- results that members send to the leader ---- */

uint32_t catalog_pack_check_status_and_counters(const struct catalog_check *c)
{
    return (uint32_t)c->status | (uint32_t)c->held << 2 | (uint32_t)(c->failed & 0x3fff) << 4 |
           (uint32_t)c->passed << 18;
}

void catalog_encode_probe_report(const struct catalog_probe_report *report, struct buf *out)
{
    buf_sized(out, report->key);
    buf_u8(out, (uint8_t)report->at);
    buf_u8(out, (uint8_t)((unsigned)report->status | (unsigned)report->silent << 2));
    buf_varint(out, report->seen);
    buf_varint(out, (uint64_t)report->revision);
    buf_sized(out, report->output);
}

bool catalog_decode_probe_report(struct span *in, struct catalog_probe_report *report)
{
    uint8_t at, what;
    uint64_t seen, revision;
    *report = (struct catalog_probe_report){ .at = 0 };
    if (!span_sized(in, CATALOG_RECORD_MAX, &report->key) || !span_u8(in, &at) ||
        !span_u8(in, &what) || !span_varint(in, &seen) || !span_varint(in, &revision) ||
        !span_sized(in, CATALOG_RECORD_MAX, &report->output))
        return false;
    report->at = at;
    report->status = (enum catalog_status)(what & 3);
    report->silent = what >> 2 & 1;
    report->seen = (uint32_t)seen;
    report->revision = (int64_t)revision;
    return at < CATALOG_CHECKS_MAX && report->status < CATALOG_MAINTENANCE && what < 8 &&
           seen <= UINT32_MAX && revision <= INT64_MAX;
}
