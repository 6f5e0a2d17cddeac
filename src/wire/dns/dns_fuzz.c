/* Fuzzes DNS queries. Every response must be well-formed and within its size limit, and an error
 * response must be no longer than the query. The first byte selects the records in the response. */
#include "wire/dns/drive.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct dns_text text;
static uint8_t room[DNS_TCP_BYTES], words[1024];

static void answer(const struct dns_question *q, uint8_t wish, size_t most)
{
    struct dns_response a;
    struct dns_name name;
    struct span whole = q->name;
    dns_split_name(q->name, &name);
    struct dns_ref zone = { SPAN_NONE, name.n ? DNS_QUESTION_AT + name.at[name.n - 1] : 0 };
    struct dns_soa soa = { zone, { SPAN("\1p"), zone.rest }, 1, 2, 3, 4, 5 };
    dns_begin_response(&a, q, room, most);
    for (int i = 0; i < wish; i++) {
        size_t srv = dns_put_srv(&a, DNS_QUESTION_NAME, (struct dns_srv){ 1, 2, 3 }, whole);
        if (srv)
            dns_put_record(&a, dns_ref_to_name(srv + DNS_SRV_TARGET, whole), DNS_A, SPAN("1234"));
        dns_put_txt_record(&a, DNS_QUESTION_NAME, span_of(words, (size_t)i * 3));
        dns_put_ns_cname_or_ptr_record(&a, zone, DNS_CNAME, DNS_QUESTION_NAME);
    }
    dns_begin_section(&a, DNS_AUTHORITIES);
    dns_put_soa(&a, zone, &soa);
    size_t len = dns_finish_response(&a, DNS_OK);
    CHECK(len <= most);
    dns_format_response(&text, span_of(room, len));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    struct dns_question q;
    struct dns_response a;
    if (size == 0 || !dns_parse_query(span_of(data + 1, size - 1), &q))
        return 0;
    if (q.code == DNS_OK) {
        answer(&q, data[0], data[0] & 1 ? q.offered : DNS_TCP_BYTES);
        return 0;
    }
    dns_begin_response(&a, &q, room, DNS_UDP_BYTES);
    size_t len = dns_finish_response(&a, q.code);
    CHECK(len < size);
    dns_format_response(&text, span_of(room, len));
    return 0;
}
