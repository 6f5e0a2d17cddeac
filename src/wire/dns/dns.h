/* dns: the server's side of DNS messages: questions read, answers written straight into the
 * caller's room. Pure, and takes no memory.
 *
 * Sources: RFC 1035 4.1 (messages), 6891 (EDNS), 7871 (client subnets), 2782 (SRV), 9619 (one
 * question a message). What is no question at all is dropped, so that two servers never answer each
 * other; what is a broken one is told FORMERR by a header without a question, which is never longer
 * than what came. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "base/span.h"

enum {
    DNS_NAME_MAX = 255,   /* bytes of a name on the wire, with the root's */
    DNS_LABELS_MAX = 127, /* in such a name */
    DNS_LABEL_MAX = 63,
    DNS_TEXT_MAX = 255, /* bytes of one string of a TXT record */
    DNS_HEADER_BYTES = 12,
    DNS_UDP_BYTES = 512, /* of an answer over UDP, unless the client offers more */
    DNS_TCP_BYTES = 65535,
    DNS_QUESTION_AT = 12, /* where the question's name stands in each message */
};

enum dns_type {
    DNS_A = 1,
    DNS_NS = 2,
    DNS_CNAME = 5,
    DNS_SOA = 6,
    DNS_PTR = 12,
    DNS_TXT = 16,
    DNS_AAAA = 28,
    DNS_SRV = 33,
    DNS_OPT = 41,
    DNS_IXFR = 251,
    DNS_AXFR = 252,
    DNS_ANY = 255,
};
enum { DNS_IN = 1 }; /* the class; DNS_ANY is one, too */

enum dns_code {
    DNS_OK = 0,
    DNS_FORMERR = 1,
    DNS_SERVFAIL = 2,
    DNS_NXDOMAIN = 3,
    DNS_NOTIMP = 4,
    DNS_REFUSED = 5,
    DNS_BADVERS = 16,
};

/* ---- questions ---- */

struct dns_question {
    enum dns_code code; /* not DNS_OK: all there is to answer */
    uint16_t id, flags; /* flags as they came */
    uint16_t type, class;
    struct span
        name; /* as it came: labels, each behind its length, and the root; none: unreadable */
    bool edns, dnssec;  /* dnssec: it would take signatures; there are none */
    size_t offered;     /* bytes of an answer that the client takes over UDP */
    struct span subnet; /* the client's, checked; for the answer */
};

/* Reads a message; what out refers to is the message's. False: nothing is to be answered. */
bool dns_read(struct span message, struct dns_question *out);

/* The client's subnet, IPv4 as ::ffff:a.b.c.d; *front: the bits that this form adds. False: there
 * is none, or it has no bits. */
bool dns_subnet(const struct dns_question *q, uint8_t address[16], unsigned *front);

/* A name in labels, in lower case. */
struct dns_name {
    size_t n, len;              /* labels; bytes, with the root */
    uint8_t at[DNS_LABELS_MAX]; /* where each begins in bytes, and in the name that was split */
    uint8_t bytes[DNS_NAME_MAX];
};
void dns_split(struct span name, struct dns_name *out);
static inline struct span dns_label(const struct dns_name *n, size_t i)
{
    const uint8_t *label = n->bytes + n->at[i];
    return span_of(label + 1, label[0]);
}

/* "web.service" as labels, without the root, behind what is there; false: a label is empty or too
 * long, or there is no room. "" has no labels. */
bool dns_labels(struct span text, uint8_t *out, size_t max, size_t *len);

/* ---- answers ---- */

enum dns_section { DNS_ANSWERS, DNS_AUTHORITIES, DNS_ADDITIONALS, DNS_SECTIONS };

struct dns_answer {
    const struct dns_question *question;
    uint8_t *data;
    size_t len, most; /* most: without what dns_end writes */
    enum dns_section section;
    uint16_t counts[DNS_SECTIONS];
    bool cut; /* something that was asked for had no room */
    bool authoritative;
    uint8_t scope;  /* bits of the client's subnet that the answer depends on */
    uint32_t ttl_s; /* of the records that follow */
};

/* A name in an answer: labels, then what stands at rest in the message (RFC 1035 4.1.4); 0: the
 * root. */
struct dns_ref {
    struct span labels;
    size_t rest;
};
#define DNS_ASKED ((struct dns_ref){ SPAN_NONE, DNS_QUESTION_AT })
/* A name that was written at this place, with its root; beyond 16 KiB nothing can refer to it. */
static inline struct dns_ref dns_again(size_t at, struct span name)
{
    bool near = at < 0x4000;
    return (struct dns_ref){ near ? SPAN_NONE : span_of(name.data, name.len - 1), near ? at : 0 };
}

/* Answers go into room, of at least DNS_UDP_BYTES; most: of the message, DNS_UDP_BYTES or more. */
void dns_begin(struct dns_answer *a, const struct dns_question *q, uint8_t *room, size_t most);
void dns_section(struct dns_answer *a, enum dns_section section); /* never back */

/* One record each. 0: it had no room, and nothing was written; else where its data stand. */
size_t dns_put(struct dns_answer *a, struct dns_ref owner, enum dns_type type, struct span data);
size_t dns_put_name(struct dns_answer *a, struct dns_ref owner, enum dns_type type,
                    struct dns_ref name); /* NS, CNAME, PTR */
struct dns_srv {
    uint16_t priority, weight, port;
};
/* target: with the root; it is not compressed (RFC 2782). */
size_t dns_put_srv(struct dns_answer *a, struct dns_ref owner, struct dns_srv srv,
                   struct span target);
enum { DNS_SRV_TARGET = 6 }; /* where the target stands in a record's data */
struct dns_soa {
    struct dns_ref server, person;
    uint32_t serial, refresh_s, retry_s, expire_s, minimum_s;
};
size_t dns_put_soa(struct dns_answer *a, struct dns_ref owner, const struct dns_soa *soa);
/* One TXT record of one text, in strings of DNS_TEXT_MAX. */
size_t dns_put_text(struct dns_answer *a, struct dns_ref owner, struct span text);

/* Takes back what was written behind this place, the last n records of the section. */
void dns_take_back(struct dns_answer *a, size_t len, uint16_t n);

/* Writes the head and what EDNS asks for; the message's length. */
size_t dns_end(struct dns_answer *a, enum dns_code code);
