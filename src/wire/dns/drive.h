/* drive: helpers for tests of wire/dns and its users. They format responses and build queries. */
#pragma once
#include <arpa/inet.h>
#include <stdarg.h>
#include <stdio.h>
#include "base/check.h"
#include "wire/dns/dns.h"

struct dns_text {
    char text[16384];
    size_t len;
};

__attribute__((format(printf, 2, 3))) static inline void dns_text_append(struct dns_text *t,
                                                                         const char *format, ...)
{
    va_list args;
    va_start(args, format);
    int n = vsnprintf(t->text + t->len, sizeof(t->text) - t->len, format, args);
    va_end(args);
    t->len += (size_t)n;
    if (t->len >= sizeof(t->text))
        t->len = sizeof(t->text) - 1;
}

static inline unsigned dns_read_u16_at(struct span m, size_t at)
{
    CHECK(at + 2 <= m.len);
    return (unsigned)(m.data[at] << 8 | m.data[at + 1]);
}

/* Formats the name at `at` and returns the offset after it. Pointers must point backwards, so the
 * loop terminates. */
static inline size_t dns_format_name(struct dns_text *t, struct span m, size_t at)
{
    size_t end = 0, before = at, bytes = 0;
    for (bool first = true;; first = false) {
        CHECK(at < m.len);
        uint8_t label = m.data[at];
        if (label >= 0xc0) {
            end = end ? end : at + 2;
            at = dns_read_u16_at(m, at) & 0x3fff;
            CHECK(at < before && at >= DNS_HEADER_BYTES);
            before = at;
            label = m.data[at];
            CHECK(label < 64);
        }
        bytes += 1u + label;
        CHECK(label < 64 && at + 1 + label <= m.len && bytes <= DNS_NAME_MAX);
        if (label == 0)
            break;
        dns_text_append(t, "%s%.*s", first ? "" : ".", (int)label, (const char *)m.data + at + 1);
        at += 1u + label;
    }
    return end ? end : at + 1;
}

static inline void dns_format_txt(struct dns_text *t, struct span data)
{
    while (data.len) {
        CHECK(data.data[0] < data.len);
        dns_text_append(t, "\"%.*s\"", data.data[0], (const char *)data.data + 1);
        data = span_from(data, 1u + data.data[0]);
    }
}

static inline void dns_format_soa(struct dns_text *t, struct span m, size_t at, size_t end)
{
    at = dns_format_name(t, m, at);
    dns_text_append(t, " ");
    at = dns_format_name(t, m, at);
    CHECK(at + 20 == end);
    for (size_t i = 0; i < 20; i += 4)
        dns_text_append(t, " %u",
                        dns_read_u16_at(m, at + i) << 16 | dns_read_u16_at(m, at + i + 2));
}

static inline void dns_format_rdata(struct dns_text *t, struct span m, unsigned type, size_t at,
                                    size_t len)
{
    char address[INET6_ADDRSTRLEN] = "";
    CHECK(at + len <= m.len);
    switch (type) {
    case DNS_A:
    case DNS_AAAA:
        CHECK(len == (type == DNS_A ? 4 : 16));
        dns_text_append(
            t, "%s",
            inet_ntop(type == DNS_A ? AF_INET : AF_INET6, m.data + at, address, sizeof(address)));
        break;
    case DNS_SRV:
        dns_text_append(t, "%u %u %u ", dns_read_u16_at(m, at), dns_read_u16_at(m, at + 2),
                        dns_read_u16_at(m, at + 4));
        for (size_t i = at + 6; m.data[i]; i += 1u + m.data[i])
            /* RFC 2782 forbids compressing an SRV target. */
            CHECK(m.data[i] < 64);
        CHECK(dns_format_name(t, m, at + 6) == at + len);
        break;
    case DNS_SOA:
        dns_format_soa(t, m, at, at + len);
        break;
    case DNS_TXT:
        dns_format_txt(t, span_of(m.data + at, len));
        break;
    case DNS_OPT:
        for (size_t i = 0; i < len; i++)
            dns_text_append(t, "%02x", m.data[at + i]);
        break;
    default:
        CHECK(dns_format_name(t, m, at) == at + len);
    }
}

static inline const char *dns_type_name(unsigned type)
{
    static const struct {
        unsigned type;
        const char *name;
    } names[] = { { DNS_A, "A" },     { DNS_NS, "NS" },     { DNS_CNAME, "CNAME" },
                  { DNS_SOA, "SOA" }, { DNS_PTR, "PTR" },   { DNS_TXT, "TXT" },
                  { DNS_SRV, "SRV" }, { DNS_AAAA, "AAAA" }, { DNS_OPT, "OPT" },
                  { DNS_ANY, "ANY" }, { DNS_AXFR, "AXFR" } };
    for (size_t i = 0; i < sizeof(names) / sizeof(names[0]); i++)
        if (names[i].type == type)
            return names[i].name;
    return "?";
}

/* Formats a response as "0 aa tc q x.consul A; an x.consul A 10.0.0.1; ad ...": code, flags,
 * question, and records by section. Aborts if the message is malformed. */
static inline const char *dns_format_response(struct dns_text *t, struct span m)
{
    static const char *const sections[] = { "an", "ns", "ad" };
    t->len = 0;
    CHECK(m.len >= DNS_HEADER_BYTES);
    unsigned flags = dns_read_u16_at(m, 2), questions = dns_read_u16_at(m, 4);
    size_t at = DNS_HEADER_BYTES;
    CHECK(flags & 0x8000 && questions <= 1);
    dns_text_append(t, "%u%s%s", flags & 15, flags & 0x400 ? " aa" : "",
                    flags & 0x200 ? " tc" : "");
    if (questions) {
        dns_text_append(t, " q ");
        at = dns_format_name(t, m, at);
        dns_text_append(t, " %s", dns_type_name(dns_read_u16_at(m, at)));
        at += 4;
    }
    for (size_t s = 0; s < 3; s++)
        for (unsigned n = dns_read_u16_at(m, 6 + 2 * s); n > 0; n--) {
            dns_text_append(t, "; %s ", sections[s]);
            at = dns_format_name(t, m, at);
            unsigned type = dns_read_u16_at(m, at);
            size_t len = dns_read_u16_at(m, at + 8);
            dns_text_append(t, "%s%s ", type == DNS_OPT ? "" : " ", dns_type_name(type));
            if (type == DNS_OPT)
                dns_text_append(t, "%u.%u ", m.data[at + 4], m.data[at + 5]);
            dns_format_rdata(t, m, type, at + 10, len);
            at += 10 + len;
        }
    CHECK(at == m.len);
    return t->text;
}

/* Builds a query for a name such as "web.service.consul". opt is an additional record, or empty. */
static inline struct span dns_build_query(uint8_t buffer[DNS_UDP_BYTES], const char *name,
                                          unsigned type, struct span opt)
{
    const uint8_t head[] = { 0x12, 0x34, 1, 0, 0, 1, 0, 0, 0, 0, 0, opt.len > 0 };
    size_t len = sizeof(head);
    memcpy(buffer, head, sizeof(head));
    CHECK(dns_append_labels(span_text(name), buffer, DNS_UDP_BYTES - 100, &len));
    buffer[len++] = 0;
    const uint8_t tail[] = { (uint8_t)(type >> 8), (uint8_t)type, 0, DNS_IN };
    memcpy(buffer + len, tail, sizeof(tail));
    len += sizeof(tail);
    if (opt.len)
        memcpy(buffer + len, opt.data, opt.len);
    return span_of(buffer, len + opt.len);
}
#define DNS_EDNS(high, low) SPAN("\0\0\x29" high low "\0\0\0\0\0\0")
