/* Tests the parsing of DNS queries and the encoding of responses. */
#include "base/test.h"
#include "wire/dns/drive.h"

static struct dns_text text;

static const char *parse_outcome(struct span message)
{
    static uint8_t room[DNS_UDP_BYTES];
    struct dns_question q;
    struct dns_response a;
    if (!dns_parse_query(message, &q))
        return "dropped";
    if (q.code == DNS_OK)
        return "read";
    dns_begin_response(&a, &q, room, sizeof(room));
    size_t len = dns_finish_response(&a, q.code);
    CHECK(len <= message.len); /* errors must not amplify traffic */
    return dns_format_response(&text, span_of(room, len));
}

static bool outcome_is(struct span message, const char *want)
{
    const char *got = parse_outcome(message);
    if (strcmp(got, want) != 0)
        printf("got [%s], not [%s]\n", got, want);
    return strcmp(got, want) == 0;
}

#define HEAD(flags, counts) "\x12\x34" flags counts
#define ONE "\0\1\0\0\0\0\0\0"
#define ONE_OPT "\0\1\0\0\0\0\0\1"
#define QUESTION "\1a\0\0\1\0\1"
#define OPT(version, data) "\0\0\x29\x10\0\0" version "\0\0" data

TEST(dns_reads_questions)
{
    uint8_t room[DNS_UDP_BYTES];
    struct dns_question q;
    struct dns_name name;
    struct span m = dns_build_query(room, "Web.Service.consul", DNS_SRV, DNS_EDNS("\x10", "\0"));
    EXPECT(dns_parse_query(m, &q) && q.code == DNS_OK && q.id == 0x1234 && q.type == DNS_SRV &&
           q.class == DNS_IN && q.edns && q.offered == 4096);
    dns_split_name(q.name, &name);
    EXPECT(name.n == 3 && span_is(dns_name_label_at(&name, 0), "web") &&
           span_is(dns_name_label_at(&name, 1), "service") &&
           span_is(dns_name_label_at(&name, 2), "consul"));
    m = dns_build_query(room, "a", DNS_A,
                        DNS_EDNS("\0", "\x10")); /* RFC 6891 6.2.3: smaller sizes count as 512 */
    EXPECT(dns_parse_query(m, &q) && q.offered == DNS_UDP_BYTES);
    m = dns_build_query(room, "", DNS_NS, SPAN_NONE);
    EXPECT(dns_parse_query(m, &q) && q.code == DNS_OK && q.name.len == 1 && !q.edns);
    dns_split_name(q.name, &name);
    EXPECT(name.n == 0);
}

TEST(dns_refuses_what_is_no_question)
{
    EXPECT(outcome_is(SPAN(""), "dropped"));
    EXPECT(
        outcome_is(SPAN("\x12\x34\0\0\0\1\0\0\0\0\0"), "dropped")); /* header one byte too short */
    EXPECT(outcome_is(SPAN(HEAD("\x81\0", ONE) QUESTION), "dropped")); /* a response */
    EXPECT(outcome_is(SPAN(HEAD("\1\0", ONE) QUESTION), "read"));
    EXPECT(outcome_is(SPAN(HEAD("\x29\0", ONE) QUESTION), "4"));     /* UPDATE opcode */
    EXPECT(outcome_is(SPAN(HEAD("\1\0", "\0\0\0\0\0\0\0\0")), "1")); /* no question */
    EXPECT(outcome_is(SPAN(HEAD("\1\0", "\0\2\0\0\0\0\0\0") QUESTION QUESTION), "1"));
    EXPECT(outcome_is(SPAN(HEAD("\1\0", "\0\1\0\1\0\0\0\0") QUESTION),
                      "1"));                                        /* has an answer record */
    EXPECT(outcome_is(SPAN(HEAD("\1\0", ONE) QUESTION "x"), "1"));  /* trailing byte */
    EXPECT(outcome_is(SPAN(HEAD("\1\0", ONE) "\1a\0\0\1\0"), "1")); /* truncated */
    EXPECT(outcome_is(SPAN(HEAD("\1\0", ONE) "\1a\xc0\x0c\0\1\0\1"), "1")); /* pointer loop */
    EXPECT(outcome_is(SPAN(HEAD("\1\0", ONE) "\x40"
                                             "a\0\0\1\0\1"),
                      "1"));                                          /* reserved label type */
    EXPECT(outcome_is(SPAN(HEAD("\1\0", ONE) "\5a\0\0\1\0\1"), "1")); /* label overruns the name */
}

TEST(dns_bounds_names)
{
    uint8_t m[400] = { 0x12, 0x34, 1, 0, 0, 1 };
    for (size_t labels = 126; labels <= 128; labels++) { /* 127 one-byte labels make 255 bytes */
        size_t at = DNS_HEADER_BYTES;
        for (size_t i = 0; i < labels; i++, at += 2)
            m[at] = 1, m[at + 1] = 'a';
        memcpy(m + at, "\0\0\1\0\1", 5);
        EXPECT(outcome_is(span_of(m, at + 5), labels <= DNS_LABELS_MAX ? "read" : "1"));
    }
}

TEST(dns_reads_edns)
{
    EXPECT(outcome_is(SPAN(HEAD("\1\0", ONE_OPT) QUESTION OPT("\0", "\0\0")), "read"));
    EXPECT(
        outcome_is(SPAN(HEAD("\1\0", ONE_OPT) QUESTION OPT("\1", "\0\0")), "0 q a A; ad OPT 1.0 "));
    EXPECT(outcome_is(
        SPAN(HEAD("\1\0", "\0\1\0\0\0\0\0\2") QUESTION OPT("\0", "\0\0") OPT("\0", "\0\0")),
        "1; ad OPT 0.0 "));
    EXPECT(outcome_is(SPAN(HEAD("\1\0", ONE_OPT) QUESTION "\1x" OPT("\0", "\0\0")), "1"));
    EXPECT(outcome_is(SPAN(HEAD("\1\0", ONE_OPT) QUESTION OPT("\0", "\0\4\0\x0a\0\1")),
                      "1; ad OPT 0.0 ")); /* option overruns the record */
    EXPECT(outcome_is(SPAN(HEAD("\1\0", ONE_OPT) QUESTION OPT("\0", "\0\1")), "1"));
    EXPECT(outcome_is(SPAN(HEAD("\1\0", ONE_OPT) QUESTION), "1"));
    EXPECT(outcome_is(SPAN(HEAD("\1\0", ONE_OPT) QUESTION OPT("\0", "\0\x0c\0\x0a\0\x08"
                                                                    "12345678")),
                      "read")); /* cookie option */
}

#define SUBNET(family, source, scope, data) "\0\x08\0\x07\0" family source scope data

TEST(dns_reads_client_subnets)
{
    static const struct {
        const char subnet[12];
        bool good;
    } rows[] = {
        { SUBNET("\1", "\x18", "\0", "\x0a\1\2"), true },
        { SUBNET("\2", "\x18", "\0", "\xfd\1\2"), true },
        { SUBNET("\1", "\x18", "\x18", "\x0a\1\2"), false }, /* a query must have scope 0 */
        { SUBNET("\1", "\x17", "\0", "\x0a\1\2"), true },
        { SUBNET("\1", "\x17", "\0", "\x0a\1\3"), false }, /* bits set beyond the prefix */
        { SUBNET("\1", "\x10", "\0", "\x0a\1\2"), false }, /* too many bytes */
        { SUBNET("\1", "\x20", "\0", "\x0a\1\2"), false }, /* too few bytes */
        { SUBNET("\3", "\x18", "\0", "\x0a\1\2"), false }, /* unknown family */
        { SUBNET("\0", "\0", "\0", "\x0a\1\2"), false },
    };
    uint8_t m[100];
    struct span head = SPAN(HEAD("\1\0", ONE_OPT) QUESTION OPT("\0", "\0\x0b"));
    memcpy(m, head.data, head.len);
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        memcpy(m + head.len, rows[i].subnet, 11);
        EXPECT(outcome_is(span_of(m, head.len + 11), rows[i].good ? "read" : "1; ad OPT 0.0 "));
    }
    EXPECT(outcome_is(SPAN(HEAD("\1\0", ONE_OPT) QUESTION OPT("\0", "\0\x08\0\x08\0\4\0\0\0\0")),
                      "read"));
    /* A /32 prefix is valid, and /33 is not. */
    EXPECT(outcome_is(
        SPAN(HEAD("\1\0", ONE_OPT) QUESTION OPT("\0", "\0\x0c\0\x08\0\x08\0\1\x20\0\x0a\1\2\3")),
        "read"));
    EXPECT(outcome_is(
        SPAN(HEAD("\1\0", ONE_OPT) QUESTION OPT("\0", "\0\x0d\0\x08\0\x09\0\1\x21\0\x0a\1\2\3\0")),
        "1; ad OPT 0.0 "));
}

TEST(dns_writes_each_record)
{
    uint8_t ask[DNS_UDP_BYTES], room[DNS_UDP_BYTES], label[64];
    struct dns_question q;
    struct dns_response a;
    size_t len = 0;
    struct span target = SPAN("\1t\6consul");
    struct span subnet = SPAN("\0\0\x29\x10\0\0\0\x80\0\0\x0b\0\x08\0\7\0\1\x18\0\x0a\1\2");
    EXPECT(dns_parse_query(dns_build_query(ask, "wEb.Consul", DNS_ANY, subnet), &q) &&
           q.code == DNS_OK);
    struct dns_ref zone = { SPAN_NONE, DNS_QUESTION_AT + 4 };
    EXPECT(dns_append_labels(SPAN("ns.dc1"), label, sizeof(label), &len));
    struct dns_ref server = { span_of(label, len), zone.rest };
    dns_begin_response(&a, &q, room, sizeof(room));
    target.len++; /* include the root */
    EXPECT(dns_put_record(&a, DNS_QUESTION_NAME, DNS_A, SPAN("\x0a\1\2\3")));
    size_t srv = dns_put_srv(&a, DNS_QUESTION_NAME, (struct dns_srv){ 1, 2, 8080 }, target);
    EXPECT(dns_put_txt_record(&a, DNS_QUESTION_NAME, SPAN("k=v")) &&
           dns_put_txt_record(&a, DNS_QUESTION_NAME, SPAN_NONE));
    dns_begin_section(&a, DNS_AUTHORITIES);
    EXPECT(dns_put_ns_cname_or_ptr_record(&a, zone, DNS_NS, server));
    struct dns_soa soa = { server, { SPAN("\1p"), 0 }, 70000, 3600, 600, 86400, 0 };
    EXPECT(dns_put_soa(&a, zone, &soa));
    dns_begin_section(&a, DNS_ADDITIONALS);
    EXPECT(dns_put_record(&a, dns_ref_to_name(srv + DNS_SRV_TARGET, target), DNS_AAAA,
                          SPAN("\xfd\0\0\0\0\0\0\0\0\0\0\0\0\0\0\1")));
    EXPECT(strcmp(dns_format_response(&text, span_of(room, dns_finish_response(&a, DNS_OK))),
                  "0 aa q wEb.Consul ANY; an wEb.Consul A 10.1.2.3; "
                  "an wEb.Consul SRV 1 2 8080 t.consul; an wEb.Consul TXT \"k=v\"; "
                  "an wEb.Consul TXT \"\"; ns Consul NS ns.dc1.Consul; "
                  "ns Consul SOA ns.dc1.Consul p 70000 3600 600 86400 0; "
                  "ad t.consul AAAA fd00::1; ad OPT 0.0 0008000700011800"
                  "0a0102") == 0);
    EXPECT(room[0] == 0x12 && room[1] == 0x34 && room[2] == 0x85 &&
           room[3] == 0); /* RD is echoed */
}

TEST(dns_cuts_answers_at_their_bound)
{
    static uint8_t room[DNS_TCP_BYTES], large[600];
    uint8_t ask[DNS_UDP_BYTES];
    struct dns_question q;
    struct dns_response a;
    int n = 0;
    EXPECT(dns_parse_query(dns_build_query(ask, "a", DNS_A, DNS_EDNS("\2", "\0")), &q));
    dns_begin_response(&a, &q, room, DNS_UDP_BYTES);
    while (dns_put_record(&a, DNS_QUESTION_NAME, DNS_A, SPAN("\x0a\1\2\3")))
        n++;
    EXPECT(n == (512 - 12 - 7 - 11) / 16 && a.cut);
    size_t len = a.len;
    dns_truncate_last_records(&a, len - 16, 1);
    a.cut = false;
    dns_begin_section(&a, DNS_ADDITIONALS); /* omitting additional records is not truncation */
    EXPECT(!dns_put_txt_record(&a, DNS_QUESTION_NAME, span_of(large, sizeof(large))) && !a.cut);
    EXPECT(dns_put_record(&a, DNS_QUESTION_NAME, DNS_A, SPAN("\x0a\1\2\3")) && a.len == len);
    EXPECT(dns_finish_response(&a, DNS_OK) <= DNS_UDP_BYTES && room[7] == n - 1 && room[11] == 2);
    /* A TCP response can be so long that a name lies at an offset too large for a compression
     * pointer. */
    dns_begin_response(&a, &q, room, sizeof(room));
    while (a.len < 0x4000)
        EXPECT(dns_put_txt_record(&a, DNS_QUESTION_NAME, span_of(large, sizeof(large))));
    size_t srv = dns_put_srv(&a, DNS_QUESTION_NAME, (struct dns_srv){ 1, 1, 1 }, span_of("\1t", 3));
    EXPECT(dns_put_record(&a, dns_ref_to_name(srv + DNS_SRV_TARGET, span_of("\1t", 3)), DNS_A,
                          SPAN("1234")));
    EXPECT(strstr(dns_format_response(&text, span_of(room, dns_finish_response(&a, DNS_OK))),
                  "0 aa q a A; an a TXT"));
}

/* Writes a TXT record of each length, and then fills the rest of the response exactly. */
TEST(dns_fills_answers_to_the_last_byte)
{
    static uint8_t room[DNS_UDP_BYTES], large[600];
    uint8_t ask[DNS_UDP_BYTES];
    struct dns_question q;
    struct dns_response a;
    EXPECT(dns_parse_query(dns_build_query(ask, "a", DNS_ANY, SPAN_NONE), &q));
    for (size_t len = 1; len <= 480; len++) {
        size_t strings = (len + DNS_TEXT_MAX - 1) / DNS_TEXT_MAX;
        dns_begin_response(&a, &q, room, sizeof(room));
        /* The record consists of a name pointer, the fixed fields (RFC 1035 3.2.1) and the data. */
        size_t begin = a.len, need = 2 + 10 + len + strings;
        bool fits = begin + need <= sizeof(room);
        EXPECT((dns_put_txt_record(&a, DNS_QUESTION_NAME, span_of(large, len)) != 0) == fits &&
               a.cut == !fits);
        EXPECT(a.len == begin + (fits ? need : 0));
        size_t left = sizeof(room) - a.len;
        if (fits && left > 13) { /* fill the remaining space exactly */
            EXPECT(!dns_put_record(&a, DNS_QUESTION_NAME, DNS_A, span_of(large, left - 12 + 1)) &&
                   a.cut);
            EXPECT(dns_put_record(&a, DNS_QUESTION_NAME, DNS_A, span_of(large, left - 12)));
            EXPECT(dns_finish_response(&a, DNS_OK) == sizeof(room));
        }
    }
}

/* RFC 3225 3: the client's DO bit is echoed in the OPT record, which is last in the response. */
TEST(dns_tells_whether_dnssec_was_wanted)
{
    static uint8_t room[DNS_UDP_BYTES];
    static const struct span opts[] = { SPAN("\0\0\x29\x10\0\0\0\0\0\0\0"),
                                        SPAN("\0\0\x29\x10\0\0\0\x80\0\0\0") };
    for (int wanted = 0; wanted < 2; wanted++) {
        uint8_t ask[DNS_UDP_BYTES];
        struct dns_question q;
        struct dns_response a;
        EXPECT(dns_parse_query(dns_build_query(ask, "a", DNS_A, opts[wanted]), &q) &&
               q.dnssec == wanted);
        dns_begin_response(&a, &q, room, sizeof(room));
        size_t len = dns_finish_response(&a, DNS_OK);
        EXPECT(room[len - 10] == 0 && room[len - 9] == 0x29 && room[len - 4] == wanted << 7);
    }
}

TEST(dns_makes_labels)
{
    uint8_t out[DNS_NAME_MAX];
    size_t len = 0;
    EXPECT(dns_append_labels(SPAN("a.bc"), out, sizeof(out), &len) && len == 5 &&
           memcmp(out, "\1a\2bc", 5) == 0);
    EXPECT(dns_append_labels(SPAN("d"), out, 7, &len) && len == 7);
    EXPECT(!dns_append_labels(SPAN("e"), out, 8, &len));
    static const char *const bad[] = {
        ".", ".a", "a.", "a..b", "a234567890123456789012345678901234567890123456789012345678901234"
    };
    for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
        len = 0;
        EXPECT(!dns_append_labels(span_text(bad[i]), out, sizeof(out), &len));
    }
}

/* A reply to the question for "a.b", whose records start at offset 21. */
#define REPLY(flags, answers)                                                                      \
    "\0\0" flags "\0\1\0" answers "\0\0\0\0"                                                       \
    "\1A\1b\0\0\1\0\1"
#define RECORD(owner, type, len) owner "\0" type "\0\1\0\0\0\x09\0" len

TEST(dns_checks_replies)
{
    static const struct {
        struct span reply;
        enum dns_reply want;
    } rows[] = {
        { SPAN(REPLY("\x81\x83", "\0")), DNS_REPLY_GOOD },
        { SPAN(REPLY("\x01\x80", "\0")), DNS_REPLY_UNRELATED },
        { SPAN(REPLY("\x83\x80", "\7")), DNS_REPLY_TRUNCATED },
        { SPAN(REPLY("\x81\x82", "\0")), DNS_REPLY_FAILED },
        { SPAN("\0\0\x81\x05\0\0\0\0\0\0\0\0"), DNS_REPLY_FAILED }, /* without the question */
        { SPAN("\0\1\x81\x05\0\0\0\0\0\0\0\0"), DNS_REPLY_UNRELATED },
        { SPAN(REPLY("\x81\x00", "\0")), DNS_REPLY_FAILED }, /* a referral */
        { SPAN(REPLY("\x81\x80", "\1")), DNS_REPLY_FAILED }, /* a record is missing */
        { SPAN(REPLY("\x81\x80", "\1") RECORD("\xc0\x15", "\1", "\4") "1234"), DNS_REPLY_FAILED },
        { SPAN(REPLY("\x81\x80", "\1") RECORD("\xc0\x0c", "\5", "\4") "\1c\xc0\x21"),
          DNS_REPLY_FAILED },
    };
    struct span good =
        SPAN(REPLY("\x81\x80", "\3") RECORD("\xc0\x0c", "\5", "\4") "\1c\xc0\x0e" RECORD(
            "\1x\0", "\1", "\4") "\6\6\6\6" RECORD("\xc0\x21", "\1", "\4") "\1\2\3\4");
    uint8_t asked[DNS_UDP_BYTES], sent[DNS_QUERY_BYTES], room[DNS_UDP_BYTES];
    struct dns_question q, again;
    struct dns_response a;
    EXPECT(dns_parse_query(dns_build_query(asked, "a.B", DNS_A, SPAN_NONE), &q) && q.recursive);
    struct span query = span_of(sent, dns_write_query(&q, q.name, sent));
    EXPECT(dns_parse_query(query, &again) && again.code == DNS_OK && !again.recursive);
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++)
        EXPECT(dns_classify_reply(query, rows[i].reply) == rows[i].want);
    for (size_t len = 0; len <= good.len; len++)
        EXPECT((dns_classify_reply(query, span_of(good.data, len)) == DNS_REPLY_GOOD) ==
               (len == good.len));
    dns_begin_response(&a, &q, room, sizeof(room));
    dns_copy_addresses_from_recursor_reply(&a, good, DNS_QUESTION_AT, 0);
    EXPECT(strcmp(dns_format_response(&text, span_of(room, dns_finish_response(&a, DNS_OK))),
                  "0 aa q a.B A; an a.B CNAME c.b; an c.b A 1.2.3.4") == 0);
}
