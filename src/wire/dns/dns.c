/* Parses DNS queries, including EDNS options, writes responses, and reads recursors' replies. */
#include "wire/dns/dns.h"
#include "base/check.h"
#include "base/text.h"

enum {
    QR = 0x8000,
    OPCODE = 0x7800,
    AA = 0x0400,
    TC = 0x0200,
    RD = 0x0100,
    RA = 0x0080,
    CD = 0x0010,
    RCODE = 0x000f,
    POINTER = 0xc0,
    RECORD_BYTES = 10, /* type, class, TTL, length */
    OPT_BYTES = 11,    /* an OPT record without options */
    OPTION_BYTES = 4,  /* code, length */
    OPTION_SUBNET = 8, /* RFC 7871 6 */
    /* Marks a query that we have forwarded. The option has no data, and its code is from the range
     * for local use (RFC 6891 9). */
    OPTION_FORWARDED = 65301,
    /* Size of the fixed fields of the EDNS client subnet option: address family, source prefix
     * length and scope prefix length. */
    SUBNET_BYTES = 4,
    ADVERTISED_UDP_BYTES = 1232, /* UDP payload size that we advertise; no query is this long */
};

static uint16_t get16(const uint8_t *p)
{
    return (uint16_t)(p[0] << 8 | p[1]);
}

static void put16(uint8_t *p, uint16_t v)
{
    p[0] = (uint8_t)(v >> 8);
    p[1] = (uint8_t)v;
}

static void put32(uint8_t *p, uint32_t v)
{
    put16(p, (uint16_t)(v >> 16));
    put16(p + 2, (uint16_t)v);
}

/* ---- queries ---- */

/* Returns the length of the name at the start of s, including its final zero byte, or 0 if it is
 * malformed or compressed. This is used for the question, whose name cannot be compressed because
 * no earlier name exists to point to. */
static size_t name_length(struct span s)
{
    size_t at = 0;
    while (at < s.len && at < DNS_NAME_MAX) {
        uint8_t label = s.data[at];
        if (label == 0)
            return at + 1;
        if (label > DNS_LABEL_MAX)
            return 0;
        at += 1u + label;
    }
    return 0;
}

/* Returns the length of the name at the start of s, which may be compressed, or 0 if it is
 * malformed. Used for records that are only skipped. */
static size_t skip_name(struct span s)
{
    size_t at = 0;
    while (at < s.len && at < DNS_NAME_MAX) {
        uint8_t label = s.data[at];
        if (label >= POINTER)
            return at + 2;
        if (label == 0)
            return at + 1;
        if (label > DNS_LABEL_MAX)
            return 0;
        at += 1u + label;
    }
    return 0;
}

/* True if the EDNS Client Subnet option is well-formed. A query with a malformed one gets FORMERR
 * (RFC 7871 7.2.1). A prefix length of 0 asks the server not to use the client's subnet (7.1.2), so
 * the address family is not checked in that case. */
static bool subnet_is_good(struct span s)
{
    if (s.len < SUBNET_BYTES)
        return false;
    uint16_t family = get16(s.data);
    uint8_t source = s.data[2], scope = s.data[3];
    size_t bytes = (source + 7u) / 8;
    if (scope != 0 || s.len != SUBNET_BYTES + bytes)
        return false;
    if (source == 0)
        return true;
    if ((family != 1 && family != 2) || source > (family == 1 ? 32 : 128))
        return false;
    return source % 8 == 0 || (uint8_t)(s.data[s.len - 1] << source % 8) == 0;
}

static enum dns_code read_options(struct span s, struct dns_question *out)
{
    while (s.len) {
        if (s.len < OPTION_BYTES || s.len - OPTION_BYTES < get16(s.data + 2))
            return DNS_FORMERR;
        size_t len = get16(s.data + 2);
        struct span data = span_of(s.data + OPTION_BYTES, len);
        if (get16(s.data) == OPTION_SUBNET) {
            if (out->subnet.len || !subnet_is_good(data))
                return DNS_FORMERR;
            out->subnet = data;
        }
        if (get16(s.data) == OPTION_FORWARDED)
            out->recursive = false;
        s = span_from(s, OPTION_BYTES + len);
    }
    return DNS_OK;
}

/* Parses an OPT record (RFC 6891 6.1). Its owner name must be the root. Its class field holds the
 * client's UDP payload size, and its TTL field holds the EDNS version. A second OPT record is an
 * error. */
static enum dns_code read_opt(const uint8_t *record, bool is_root, struct span data,
                              struct dns_question *out)
{
    if (out->edns || !is_root)
        return DNS_FORMERR;
    out->edns = true;
    out->dnssec = record[6] & 0x80;
    if (get16(record + 2) > DNS_UDP_BYTES)
        out->offered = get16(record + 2);
    return record[5] != 0 ? DNS_BADVERS : read_options(data, out);
}

static enum dns_code read_additionals(struct span s, uint16_t count, struct dns_question *out)
{
    enum dns_code code = DNS_OK;
    for (; count > 0; count--) {
        size_t name = skip_name(s);
        if (name == 0 || s.len < name + RECORD_BYTES)
            return DNS_FORMERR;
        const uint8_t *record = s.data + name;
        size_t len = get16(record + 8);
        if (s.len - name - RECORD_BYTES < len)
            return DNS_FORMERR;
        if (get16(record) == DNS_OPT && code != DNS_FORMERR) {
            enum dns_code e =
                read_opt(record, s.data[0] == 0, span_of(record + RECORD_BYTES, len), out);
            code = e == DNS_OK ? code : e;
        }
        s = span_from(s, name + RECORD_BYTES + len);
    }
    return s.len ? DNS_FORMERR : code;
}

static enum dns_code read_question(struct span message, struct dns_question *out)
{
    const uint8_t *head = message.data;
    if (out->flags & OPCODE)
        return DNS_NOTIMP;
    if (get16(head + 4) != 1 || get16(head + 6) != 0 || get16(head + 8) != 0)
        return DNS_FORMERR;
    struct span rest = span_from(message, DNS_HEADER_BYTES);
    size_t len = name_length(rest);
    if (len == 0 || rest.len < len + 4)
        return DNS_FORMERR;
    out->type = get16(rest.data + len);
    out->class = get16(rest.data + len + 2);
    enum dns_code code = read_additionals(span_from(rest, len + 4), get16(head + 10), out);
    if (code != DNS_FORMERR)
        out->name = span_of(rest.data, len);
    return code;
}

bool dns_parse_query(struct span message, struct dns_question *out)
{
    if (message.len < DNS_HEADER_BYTES || get16(message.data + 2) & QR)
        return false;
    *out = (struct dns_question){ .id = get16(message.data),
                                  .flags = get16(message.data + 2),
                                  .offered = DNS_UDP_BYTES,
                                  .recursive = get16(message.data + 2) & RD };
    out->code = read_question(message, out);
    if (out->code == DNS_FORMERR)
        out->subnet = SPAN_NONE;
    return true;
}

/* Converts a name to lower case and records the offset of each label. Converting every byte is
 * safe, because length bytes are below 64 and so are never letters. */
void dns_split_name(struct span name, struct dns_name *out)
{
    CHECK(name.len > 0 && name.len <= DNS_NAME_MAX);
    out->n = 0;
    out->len = name.len;
    for (size_t i = 0; i < name.len; i++)
        out->bytes[i] = ascii_lower(name.data[i]);
    for (size_t at = 0; out->bytes[at] != 0; at += 1u + out->bytes[at])
        out->at[out->n++] = (uint8_t)at;
}

bool dns_append_labels(struct span dotted_name, uint8_t *out, size_t max, size_t *len)
{
    while (dotted_name.len) {
        const uint8_t *dot = memchr(dotted_name.data, '.', dotted_name.len);
        size_t n = dot ? (size_t)(dot - dotted_name.data) : dotted_name.len;
        if (n == 0 || n > DNS_LABEL_MAX || max - *len < n + 1 || (dot && n + 1 == dotted_name.len))
            return false;
        out[*len] = (uint8_t)n;
        memcpy(out + *len + 1, dotted_name.data, n);
        *len += n + 1;
        dotted_name = span_from(dotted_name, dot ? n + 1 : n);
    }
    return true;
}

/* ---- responses ---- */

static size_t opt_record_bytes(const struct dns_question *q)
{
    if (!q->edns)
        return 0;
    return OPT_BYTES + (q->subnet.len ? OPTION_BYTES + q->subnet.len : 0);
}

bool dns_get_client_subnet(const struct dns_question *q, uint8_t address[16], unsigned *front)
{
    if (q->subnet.len <= SUBNET_BYTES)
        return false;
    *front = get16(q->subnet.data) == 1 ? 96 : 0;
    memset(address, 0, 16);
    address[10] = address[11] = *front ? 0xff : 0;
    memcpy(address + *front / 8, q->subnet.data + SUBNET_BYTES, q->subnet.len - SUBNET_BYTES);
    return true;
}

void dns_begin_response(struct dns_response *a, const struct dns_question *q, uint8_t *buffer,
                        size_t size)
{
    size_t name = q->name.len;
    CHECK(size >= DNS_UDP_BYTES &&
          DNS_HEADER_BYTES + name + 4 + opt_record_bytes(q) <= DNS_UDP_BYTES);
    *a = (struct dns_response){ .question = q,
                                .data = buffer,
                                .len = DNS_HEADER_BYTES,
                                .most = size - opt_record_bytes(q),
                                .authoritative = q->code == DNS_OK };
    if (!name)
        return;
    memcpy(buffer + DNS_HEADER_BYTES, q->name.data, name);
    put16(buffer + DNS_HEADER_BYTES + name, q->type);
    put16(buffer + DNS_HEADER_BYTES + name + 2, q->class);
    a->len += name + 4;
}

void dns_begin_section(struct dns_response *a, enum dns_section section)
{
    CHECK(section >= a->section);
    a->section = section;
}

static size_t ref_bytes(struct dns_ref r)
{
    return r.labels.len + (r.rest ? 2 : 1);
}

static uint8_t *put_ref(uint8_t *p, struct dns_ref r)
{
    if (r.labels.len)
        memcpy(p, r.labels.data, r.labels.len);
    p += r.labels.len;
    if (!r.rest) {
        *p = 0;
        return p + 1;
    }
    CHECK(r.rest < 0x4000);
    put16(p, (uint16_t)(POINTER << 8 | r.rest));
    return p + 2;
}

/* Writes a record's header and returns the space for its data, or NULL if it does not fit. The
 * response is marked as truncated only if a record of the answer section does not fit (RFC 2181
 * 9). */
static uint8_t *put_record(struct dns_response *a, struct dns_ref owner, enum dns_type type,
                           size_t len)
{
    size_t need = ref_bytes(owner) + RECORD_BYTES + len;
    if (a->most < a->len + need || len > UINT16_MAX) {
        a->cut = a->cut || a->section == DNS_ANSWERS;
        return NULL;
    }
    uint8_t *p = put_ref(a->data + a->len, owner);
    put16(p, (uint16_t)type);
    put16(p + 2, DNS_IN);
    put32(p + 4, a->ttl_s);
    put16(p + 8, (uint16_t)len);
    a->len += need;
    a->counts[a->section]++;
    return p + RECORD_BYTES;
}

static size_t offset_of(const struct dns_response *a, const uint8_t *p)
{
    return (size_t)(p - a->data);
}

size_t dns_put_record(struct dns_response *a, struct dns_ref owner, enum dns_type type,
                      struct span data)
{
    uint8_t *p = put_record(a, owner, type, data.len);
    if (!p)
        return 0;
    if (data.len)
        memcpy(p, data.data, data.len);
    return offset_of(a, p);
}

size_t dns_put_ns_cname_or_ptr_record(struct dns_response *a, struct dns_ref owner,
                                      enum dns_type type, struct dns_ref target)
{
    uint8_t *p = put_record(a, owner, type, ref_bytes(target));
    if (!p)
        return 0;
    put_ref(p, target);
    return offset_of(a, p);
}

size_t dns_put_srv(struct dns_response *a, struct dns_ref owner, struct dns_srv srv,
                   struct span target)
{
    uint8_t *p = put_record(a, owner, DNS_SRV, DNS_SRV_TARGET + target.len);
    if (!p)
        return 0;
    put16(p, srv.priority);
    put16(p + 2, srv.weight);
    put16(p + 4, srv.port);
    memcpy(p + DNS_SRV_TARGET, target.data, target.len);
    return offset_of(a, p);
}

size_t dns_put_soa(struct dns_response *a, struct dns_ref owner, const struct dns_soa *soa)
{
    const uint32_t numbers[] = { soa->serial, soa->refresh_s, soa->retry_s, soa->expire_s,
                                 soa->minimum_s };
    size_t names = ref_bytes(soa->server) + ref_bytes(soa->person);
    uint8_t *p = put_record(a, owner, DNS_SOA, names + sizeof(numbers));
    if (!p)
        return 0;
    uint8_t *at = put_ref(put_ref(p, soa->server), soa->person);
    for (size_t i = 0; i < sizeof(numbers) / sizeof(numbers[0]); i++)
        put32(at + 4 * i, numbers[i]);
    return offset_of(a, p);
}

size_t dns_put_txt_record(struct dns_response *a, struct dns_ref owner, struct span text)
{
    size_t strings = text.len ? (text.len + DNS_TEXT_MAX - 1) / DNS_TEXT_MAX : 1;
    uint8_t *p = put_record(a, owner, DNS_TXT, text.len + strings), *at = p;
    for (size_t i = 0; p && i < strings; i++) {
        size_t n = text.len < DNS_TEXT_MAX ? text.len : DNS_TEXT_MAX;
        *at++ = (uint8_t)n;
        if (n)
            memcpy(at, text.data, n);
        at += n;
        text = span_from(text, n);
    }
    return p ? offset_of(a, p) : 0;
}

void dns_truncate_last_records(struct dns_response *a, size_t new_len, uint16_t record_count)
{
    CHECK(new_len <= a->len && record_count <= a->counts[a->section]);
    a->len = new_len;
    a->counts[a->section] = (uint16_t)(a->counts[a->section] - record_count);
}

/* Writes the OPT record, which holds the upper bits of the response code (RFC 6891 6.1.3) and
 * echoes the client's DO bit (RFC 3225 3). */
static void put_opt(struct dns_response *a, enum dns_code code)
{
    const struct dns_question *q = a->question;
    uint8_t *p = a->data + a->len;
    memset(p, 0, OPT_BYTES);
    put16(p + 1, DNS_OPT);
    put16(p + 3, ADVERTISED_UDP_BYTES);
    p[5] = (uint8_t)(code >> 4);
    p[7] = q->dnssec ? 0x80 : 0;
    if (q->subnet.len) { /* scope 0 means valid for all clients (RFC 7871 7.2.1) */
        put16(p + 9, (uint16_t)(OPTION_BYTES + q->subnet.len));
        put16(p + 11, OPTION_SUBNET);
        put16(p + 13, (uint16_t)q->subnet.len);
        memcpy(p + 15, q->subnet.data, q->subnet.len);
        p[15 + SUBNET_BYTES - 1] = a->scope;
    }
    a->len += opt_record_bytes(q);
    a->counts[DNS_ADDITIONALS]++;
}

size_t dns_finish_response(struct dns_response *a, enum dns_code code)
{
    const struct dns_question *q = a->question;
    if (q->edns)
        put_opt(a, code);
    uint16_t flags = QR | (q->flags & (OPCODE | RD | CD)) | ((uint16_t)code & 15);
    flags |= a->recursion ? RA : 0;
    put16(a->data, q->id);
    put16(a->data + 2, (uint16_t)(flags | (a->authoritative ? AA : 0) | (a->cut ? TC : 0)));
    put16(a->data + 4, q->name.len != 0);
    for (int i = 0; i < DNS_SECTIONS; i++)
        put16(a->data + 6 + 2 * i, a->counts[i]);
    return a->len;
}

/* ---- querying a recursor ---- */

size_t dns_write_query(const struct dns_question *q, struct span name, uint8_t out[DNS_QUERY_BYTES])
{
    CHECK(name.len > 0 && name.len <= DNS_NAME_MAX);
    memset(out, 0, DNS_QUERY_BYTES);
    put16(out + 2, RD | (q->flags & CD));
    put16(out + 4, 1);
    put16(out + 10, 1);
    uint8_t *p = out + DNS_HEADER_BYTES;
    for (size_t i = 0; i < name.len; i++)
        *p++ = ascii_lower(name.data[i]);
    put16(p, q->type);
    put16(p + 2, DNS_IN);
    p += 4;
    put16(p + 1, DNS_OPT);
    put16(p + 3, ADVERTISED_UDP_BYTES);
    p[7] = q->dnssec ? 0x80 : 0;
    put16(p + 9, OPTION_BYTES);
    put16(p + OPT_BYTES, OPTION_FORWARDED);
    return (size_t)(p - out) + OPT_BYTES + OPTION_BYTES;
}

/* Decompresses the name at offset `at` into out, in lower case. Returns its length, or 0 if it is
 * malformed. To rule out loops, each compression pointer must point to a lower offset than the
 * previous one. */
static size_t expand_name(struct span m, size_t at, uint8_t out[DNS_NAME_MAX])
{
    size_t len = 0, before = at;
    for (int pointers = 0; at < m.len && pointers <= DNS_LABELS_MAX;) {
        size_t label = m.data[at];
        if (label >= POINTER) {
            at = at + 1 < m.len ? get16(m.data + at) & 0x3fffu : 0;
            if (at < DNS_HEADER_BYTES || at >= before)
                return 0;
            before = at;
            pointers++;
            continue;
        }
        if (label > DNS_LABEL_MAX || m.len - at <= label || DNS_NAME_MAX - len <= label)
            return 0;
        for (size_t i = 0; i <= label; i++)
            out[len++] = ascii_lower(m.data[at++]);
        if (label == 0)
            return len;
    }
    return 0;
}

struct record {
    size_t at, data_at, end; /* offsets in the message */
    uint16_t type, class;
    uint32_t ttl_s;
};

/* Reads the record that follows r. Returns false if it does not end within the message. */
static bool next_record(struct span m, struct record *r)
{
    size_t at = r->end, name = skip_name(span_from(m, at));
    if (name == 0 || m.len - at < name + RECORD_BYTES)
        return false;
    const uint8_t *p = m.data + at + name;
    *r = (struct record){ .at = at,
                          .data_at = at + name + RECORD_BYTES,
                          .end = at + name + RECORD_BYTES + get16(p + 8),
                          .type = get16(p),
                          .class = get16(p + 2),
                          .ttl_s = (uint32_t)get16(p + 4) << 16 | get16(p + 6) };
    return r->end <= m.len;
}

static size_t question_end(struct span m)
{
    return DNS_HEADER_BYTES + name_length(span_from(m, DNS_HEADER_BYTES)) + 4;
}

static unsigned count_of(struct span m, enum dns_section section)
{
    return get16(m.data + 6 + 2 * (size_t)section);
}

static bool records_are_good(struct span m)
{
    struct record r = { .end = question_end(m) };
    uint8_t name[DNS_NAME_MAX];
    for (enum dns_section s = DNS_ANSWERS; s < DNS_SECTIONS; s++)
        for (unsigned n = count_of(m, s); n > 0; n--) {
            if (!next_record(m, &r) || !expand_name(m, r.at, name))
                return false;
            if (r.type == DNS_CNAME && !expand_name(span_of(m.data, r.end), r.data_at, name))
                return false;
            /* Reject an OPT record outside the additional section. Also reject one that reports an
             * error through the extended response code, which is the first byte of its TTL. */
            if (r.type == DNS_OPT && (s != DNS_ADDITIONALS || r.ttl_s >> 24))
                return false;
        }
    return true;
}

/* True if the reply has the query's ID and an error code, but no question. Servers often omit the
 * question when they refuse a client or cannot parse its query. */
static bool is_bare_error(struct span query, struct span reply)
{
    if (reply.len < DNS_HEADER_BYTES || get16(reply.data) != get16(query.data))
        return false;
    unsigned flags = get16(reply.data + 2);
    return flags & QR && (flags & RCODE) != DNS_OK && get16(reply.data + 4) == 0;
}

enum dns_reply dns_classify_reply(struct span query, struct span reply)
{
    size_t end = question_end(query);
    if (is_bare_error(query, reply))
        return DNS_REPLY_FAILED;
    if (reply.len < end || get16(reply.data) != get16(query.data) || get16(reply.data + 4) != 1)
        return DNS_REPLY_UNRELATED;
    unsigned flags = get16(reply.data + 2), code = flags & RCODE;
    if ((flags & (QR | OPCODE)) != QR || memcmp(reply.data + end - 4, query.data + end - 4, 4) != 0)
        return DNS_REPLY_UNRELATED;
    for (size_t i = DNS_HEADER_BYTES; i < end - 4; i++)
        if (ascii_lower(reply.data[i]) != query.data[i])
            return DNS_REPLY_UNRELATED;
    if (flags & TC)
        return DNS_REPLY_TRUNCATED;
    bool referral = !(flags & (RA | AA)) && !count_of(reply, DNS_ANSWERS);
    if ((code != DNS_OK && code != DNS_NXDOMAIN) || referral || !records_are_good(reply))
        return DNS_REPLY_FAILED;
    return DNS_REPLY_GOOD;
}

/* Copies the records of a recursor's reply into our response. Each record must keep its offset, so
 * that compression pointers stay valid. The recursor's OPT record is left out. The records after it
 * are left out too, because their offsets would change. */
enum dns_code dns_copy_recursor_reply(struct dns_response *a, struct span reply)
{
    struct record r = { .end = question_end(reply) };
    enum dns_code code = (enum dns_code)(get16(reply.data + 2) & RCODE);
    CHECK(a->len == r.end);
    for (enum dns_section s = DNS_ANSWERS; s < DNS_SECTIONS; s++)
        for (unsigned n = count_of(reply, s); n > 0; n--) {
            if (!next_record(reply, &r) || r.type == DNS_OPT || r.end > a->most) {
                a->cut = s != DNS_ADDITIONALS;
                return code;
            }
            memcpy(a->data + r.at, reply.data + r.at, r.end - r.at);
            a->len = r.end;
            a->counts[s]++;
        }
    return code;
}

void dns_copy_addresses_from_recursor_reply(struct dns_response *a, struct span reply,
                                            size_t name_offset, uint32_t max_addresses)
{
    struct record r = { .end = question_end(reply) };
    uint8_t name[DNS_NAME_MAX], owner[DNS_NAME_MAX];
    size_t len = expand_name(reply, DNS_QUESTION_AT, name);
    uint16_t type = a->question->type;
    uint32_t addresses = 0;
    for (unsigned n = count_of(reply, DNS_ANSWERS); n > 0 && next_record(reply, &r); n--) {
        if (a->cut || !len || (max_addresses && addresses == max_addresses))
            return;
        if (r.class != DNS_IN || expand_name(reply, r.at, owner) != len ||
            memcmp(owner, name, len) != 0)
            continue;
        struct dns_ref ref = dns_ref_to_name(name_offset, span_of(owner, len));
        struct span data = span_of(reply.data + r.data_at, r.end - r.data_at);
        a->ttl_s = r.ttl_s;
        if (r.type == DNS_CNAME) {
            len = expand_name(reply, r.data_at, name);
            name_offset = dns_put_record(a, ref, DNS_CNAME, span_of(name, len));
        } else if (r.type == type && data.len == (type == DNS_A ? 4 : 16)) {
            dns_put_record(a, ref, (enum dns_type)type, data);
            addresses++;
        }
    }
}
