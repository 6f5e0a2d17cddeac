/* dns: DNS messages. Parses queries and the replies of recursors, and writes messages directly into
 * the caller's buffer. Pure, and allocates no memory.
 *
 * See RFC 1035 4.1 (messages), 6891 (EDNS), 7871 (client subnet), 2782 (SRV) and 9619 (one question
 * per message). A message that is not a query is dropped, so that two servers never respond to each
 * other. A malformed query gets a FORMERR response without a question section, which is never
 * longer than the query. */
#pragma once
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include "base/span.h"

enum {
    DNS_NAME_MAX = 255,   /* bytes of a name in wire format, including the root */
    DNS_LABELS_MAX = 127, /* labels in a name */
    DNS_LABEL_MAX = 63,
    DNS_TEXT_MAX = 255, /* bytes per string of a TXT record */
    DNS_HEADER_BYTES = 12,
    DNS_UDP_BYTES = 512, /* size limit of a UDP response, unless the client advertises more */
    DNS_TCP_BYTES = 65535,
    DNS_QUESTION_AT = 12, /* offset of the question's name in a message */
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
enum { DNS_IN = 1 }; /* the Internet class; DNS_ANY is also a valid class */

enum dns_code {
    DNS_OK = 0,
    DNS_FORMERR = 1,
    DNS_SERVFAIL = 2,
    DNS_NXDOMAIN = 3,
    DNS_NOTIMP = 4,
    DNS_REFUSED = 5,
    DNS_BADVERS = 16,
};

/* ---- queries ---- */

struct dns_question {
    enum dns_code code; /* if not DNS_OK, respond with just this code */
    uint16_t id, flags; /* flags as received */
    uint16_t type, class;
    struct span name;  /* in wire format as received; empty if unreadable */
    bool edns, dnssec; /* dnssec is the DO bit; we never send signatures */
    size_t offered;    /* maximum UDP response size that the client accepts */
    /* True if the client asks for recursion (the RD bit). It is forced to false if confman itself
     * forwarded this query, to prevent a loop. */
    bool recursive;
    struct span subnet; /* the validated client subnet option, echoed in the response */
};

/* Parses a query; *out points into the message. Returns false if it must be dropped unanswered. */
bool dns_parse_query(struct span message, struct dns_question *out);

/* Gets the address from the query's EDNS Client Subnet option, as an IPv6 address. An IPv4 address
 * becomes ::ffff:a.b.c.d; *mapped_prefix_bits is then 96, and otherwise 0. Returns false if the
 * option is missing or its prefix length is 0. */
bool dns_get_client_subnet(const struct dns_question *q, uint8_t address[16],
                           unsigned *mapped_prefix_bits);

/* A name split into labels and converted to lower case. */
struct dns_name {
    size_t n, len;              /* number of labels; length in bytes, including the root */
    uint8_t at[DNS_LABELS_MAX]; /* offset of each label, in `bytes` and in the original name */
    uint8_t bytes[DNS_NAME_MAX];
};
void dns_split_name(struct span name, struct dns_name *out);
static inline struct span dns_name_label_at(const struct dns_name *n, size_t i)
{
    const uint8_t *label = n->bytes + n->at[i];
    return span_of(label + 1, label[0]);
}

/* Appends a dotted name such as "web.service" in wire format, without the root. "" appends nothing.
 * Returns false if a label is empty or too long, or if the name does not fit. */
bool dns_append_labels(struct span dotted_name, uint8_t *out, size_t max, size_t *len);

/* ---- responses ---- */

enum dns_section { DNS_ANSWERS, DNS_AUTHORITIES, DNS_ADDITIONALS, DNS_SECTIONS };

struct dns_response {
    const struct dns_question *question;
    uint8_t *data;
    /* `most` is the size limit, minus the space reserved for the final OPT record. */
    size_t len, most;
    enum dns_section section;
    uint16_t counts[DNS_SECTIONS];
    bool cut; /* truncated: an answer record did not fit */
    bool authoritative;
    bool recursion; /* the RA bit: this client may have its queries forwarded */
    uint8_t scope;  /* prefix length of the client subnet that the response depends on */
    uint32_t ttl_s; /* TTL for the records written next */
};

/* A name as it is written to a message. `labels` holds its first labels. If `rest` is 0, the name
 * ends there. Otherwise `rest` is the offset in the message at which the name continues (a
 * compression pointer, RFC 1035 4.1.4). */
struct dns_ref {
    struct span labels;
    size_t rest;
};
#define DNS_QUESTION_NAME ((struct dns_ref){ SPAN_NONE, DNS_QUESTION_AT })
/* Returns a reference to a name (including its root) that is already written at offset `at`.
 * Compression pointers reach only the first 16 KiB of a message, so a name at a higher offset is
 * written again in full. */
static inline struct dns_ref dns_ref_to_name(size_t at, struct span name)
{
    bool fits_pointer = at < 0x4000;
    return (struct dns_ref){ fits_pointer ? SPAN_NONE : span_of(name.data, name.len - 1),
                             fits_pointer ? at : 0 };
}

/* Starts a response in the buffer. `size` is the size limit in bytes, at least DNS_UDP_BYTES. */
void dns_begin_response(struct dns_response *a, const struct dns_question *q, uint8_t *buffer,
                        size_t size);
/* Selects the section that the next records go to. Sections must be written in order. */
void dns_begin_section(struct dns_response *a, enum dns_section section);

/* This function and the other record writers each append one record. They return the offset of its
 * data, or 0 if it does not fit and nothing was written. */
size_t dns_put_record(struct dns_response *a, struct dns_ref owner, enum dns_type type,
                      struct span data);
/* Appends an NS, CNAME or PTR record. */
size_t dns_put_ns_cname_or_ptr_record(struct dns_response *a, struct dns_ref owner,
                                      enum dns_type type, struct dns_ref target);
struct dns_srv {
    uint16_t priority, weight, port;
};
/* Appends an SRV record. `target` must end with the root label, and is written uncompressed (RFC
 * 2782). */
size_t dns_put_srv(struct dns_response *a, struct dns_ref owner, struct dns_srv srv,
                   struct span target);
enum { DNS_SRV_TARGET = 6 }; /* offset of the target in an SRV record's data */
struct dns_soa {
    struct dns_ref server, person;
    uint32_t serial, refresh_s, retry_s, expire_s, minimum_s;
};
size_t dns_put_soa(struct dns_response *a, struct dns_ref owner, const struct dns_soa *soa);
/* Writes a TXT record, splitting the text into strings of up to DNS_TEXT_MAX bytes. */
size_t dns_put_txt_record(struct dns_response *a, struct dns_ref owner, struct span text);

/* Removes the last `record_count` records of the current section by truncating the message to
 * `new_len` bytes. */
void dns_truncate_last_records(struct dns_response *a, size_t new_len, uint16_t record_count);

/* Writes the header and, for EDNS, the OPT record. Returns the length of the message. */
size_t dns_finish_response(struct dns_response *a, enum dns_code code);

/* ---- querying a recursor ---- */

enum { DNS_QUERY_BYTES = DNS_HEADER_BYTES + DNS_NAME_MAX + 4 + 15 };

/* Writes a recursive query with ID 0 for `name` in lower case, and returns its length. Only the
 * type and the DNSSEC bits are copied from the client's query q. An EDNS option marks the query, so
 * that it is not forwarded again if it loops back to this server. */
size_t dns_write_query(const struct dns_question *q, struct span name,
                       uint8_t out[DNS_QUERY_BYTES]);

enum dns_reply {
    DNS_REPLY_UNRELATED, /* the ID or question does not match, or it is not a response */
    DNS_REPLY_TRUNCATED,
    DNS_REPLY_FAILED, /* malformed, a referral, or an error other than NXDOMAIN */
    DNS_REPLY_GOOD,
};
/* Classifies a message that was received in reply to a query from dns_write_query. */
enum dns_reply dns_classify_reply(struct span query, struct span reply);

/* Copies as many records as fit from a recursor's valid reply into an empty response to the same
 * question. Returns the reply's response code. */
enum dns_code dns_copy_recursor_reply(struct dns_response *a, struct span reply);
/* Copies records from a recursor's reply, which must already be validated, to our response: the
 * chain of CNAMEs, and up to `max_addresses` of the addresses at its end (0 means all). The chain
 * starts at the name that the recursor was asked for. `name_offset` is the offset of that name in
 * our response. */
void dns_copy_addresses_from_recursor_reply(struct dns_response *a, struct span reply,
                                            size_t name_offset, uint32_t max_addresses);
