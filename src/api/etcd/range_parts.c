/* Encodes the response to a large range request incrementally: head, key-value pairs and tail. */
#include "api/etcd/etcd_int.h"
#include "base/check.h"

enum {
    TAG_RANGE = 1 << 3 | PB_BYTES,
    TAG_KVS = 2 << 3 | PB_BYTES,
    TAG_RESPONSES = 3 << 3 | PB_BYTES
};

size_t etcd_kvs_encoded_size(const struct kv_version *const *items, size_t n, bool keys_only)
{
    size_t size = 0;
    for (size_t i = 0; i < n; i++) {
        struct pb_key_value m = etcd_pair_of(items[i], keys_only);
        size += pb_bytes_size(TAG_KVS, pb_key_value_size(&m));
    }
    return size;
}

void etcd_encode_kvs(const struct kv_version *const *items, size_t n, bool keys_only,
                     struct buf *out)
{
    for (size_t i = 0; i < n; i++) {
        struct pb_key_value m = etcd_pair_of(items[i], keys_only);
        size_t size = pb_key_value_size(&m), all = pb_bytes_size(TAG_KVS, size);
        uint8_t *p = pb_put_varint(buf_room(out, all), TAG_KVS);
        p = pb_key_value_put(pb_put_varint(p, size), &m);
        out->len += all;
        CHECK(p == out->data + out->len);
    }
}

void etcd_encode_range_header(const struct etcd_header *header, int64_t revision, struct buf *out)
{
    struct pb_response_header h = { header->cluster_id, header->member_id, revision, header->term };
    struct pb_range_response m = { .header = &h };
    pb_range_response_encode(&m, out);
}

void etcd_encode_range_trailer(const struct kv_range_result *r, struct buf *out)
{
    struct pb_range_response m = { .more = r->more, .count = r->count };
    pb_range_response_encode(&m, out);
}

void etcd_encode_txn_header(const struct etcd_header *header, int64_t revision, bool succeeded,
                            struct buf *out)
{
    struct pb_response_header h = { header->cluster_id, header->member_id, revision, header->term };
    struct pb_txn_response m = { .header = &h, .succeeded = succeeded };
    pb_txn_response_encode(&m, out);
}

void etcd_encode_txn_range_header(int64_t revision, const struct kv_range_result *r, size_t pairs,
                                  struct buf *out)
{
    struct pb_response_header h = { .revision = revision };
    struct pb_range_response head = { .header = &h }, tail = { .more = r->more, .count = r->count };
    size_t size = pb_range_response_size(&head) + pairs + pb_range_response_size(&tail);
    buf_varint(out, TAG_RESPONSES);
    buf_varint(out, pb_bytes_size(TAG_RANGE, size));
    buf_varint(out, TAG_RANGE);
    buf_varint(out, size);
    pb_range_response_encode(&head, out);
}
