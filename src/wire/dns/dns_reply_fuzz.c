/* Fuzzes the replies of recursors. The input is the flags, the counts and the records of a reply to
 * a fixed question. A response that is built from it must be within its size limit. */
#include <stdlib.h>
#include "wire/dns/drive.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

static struct dns_text text;
static uint8_t room[DNS_TCP_BYTES];

static void answer(const struct dns_question *q, struct span reply, size_t most)
{
    struct dns_response a;
    dns_begin_response(&a, q, room, most);
    CHECK(dns_finish_response(&a, dns_copy_recursor_reply(&a, reply)) <= most);
    dns_begin_response(&a, q, room, most);
    dns_copy_addresses_from_recursor_reply(&a, reply, DNS_QUESTION_AT, 0);
    size_t len = dns_finish_response(&a, DNS_OK);
    CHECK(len <= most);
    dns_format_response(&text, span_of(room, len));
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    uint8_t asked[DNS_UDP_BYTES], sent[DNS_QUERY_BYTES];
    struct dns_question q;
    if (size < 8)
        return 0;
    struct span client = dns_build_query(asked, "a.example", DNS_A, SPAN_NONE);
    CHECK(dns_parse_query(client, &q));
    struct span query = span_of(sent, dns_write_query(&q, q.name, sent));
    (void)dns_classify_reply(query, span_of(data, size));
    size_t len = client.len + size - 8;
    uint8_t *reply = malloc(len);
    CHECK(reply != NULL);
    memcpy(reply, sent, client.len);
    memcpy(reply + 2, data, 2);
    memcpy(reply + 6, data + 2, 6);
    memcpy(reply + client.len, data + 8, size - 8);
    if (dns_classify_reply(query, span_of(reply, len)) == DNS_REPLY_GOOD) {
        answer(&q, span_of(reply, len), DNS_UDP_BYTES);
        answer(&q, span_of(reply, len), DNS_TCP_BYTES);
    }
    free(reply);
    return 0;
}
