/* etcd's log (server/storage/wal): frames, each a length of 8 bytes and a record. The length's top
 * byte tells, with its highest bit set, how many bytes of padding follow, to a multiple of 8. Files
 * are made ahead of zeros: a length of 0 is the end. */
#include "link/etcdfile/etcdfile.h"
#include "wire/protobuf/etcdfile_pb.h"
#include "wire/protobuf/protobuf.h"

enum { RECORD_METADATA = 1, RECORD_ENTRY, RECORD_STATE, RECORD_CRC, RECORD_SNAPSHOT };
enum { ENTRY_NORMAL = 0, ENTRY_CONF_CHANGE = 1 };
enum { FIELD_V2 = 2 };

/* Returns true for the fields of etcdserverpb.InternalRaftRequest that can change keys, leases,
 * users or roles. Without a compaction (7) or a lease checkpoint (11), history and leases only last
 * longer. etcd also logs logins and some reads of users and roles. */
static bool can_change_data(uint32_t field)
{
    static const uint32_t auth_reads[] = { 1012, 1013, 1102, 1106, 1107, 1202 };
    for (size_t i = 0; i < sizeof(auth_reads) / sizeof(*auth_reads); i++)
        if (field == auth_reads[i])
            return false;
    return (field >= ETCDFILE_PUT && field <= ETCDFILE_LEASE_REVOKE && field != 7) ||
           (field >= 1000 && field < 1300);
}

static struct etcdfile_entry describe(const struct pb_wal_entry *e)
{
    struct span rest = e->type == ENTRY_NORMAL ? e->data : SPAN_NONE;
    struct pb_field field = { 0 };
    while (rest.len) {
        if (!pb_next(&rest, &field))
            return (struct etcdfile_entry){ e->index, ETCDFILE_UNKNOWN, SPAN_NONE };
        /* etcd logs its own v2 requests, such as at each start, as a bare etcdserverpb.Request,
         * whose later fields mean something else. Both messages have field 2 only for v2. */
        if (field.tag >> 3 == FIELD_V2)
            break;
        if (can_change_data(field.tag >> 3))
            return (struct etcdfile_entry){ e->index, field.tag >> 3,
                                            (field.tag & 7) == 2 ? field.bytes : SPAN_NONE };
    }
    return (struct etcdfile_entry){ .index = e->index };
}

/* Reads a raftpb.HardState. */
static void read_state(struct etcdfile_log *l, struct span data)
{
    struct pb_field field = { 0 };
    while (data.len && pb_next(&data, &field))
        if (field.tag == 3 << 3)
            l->commit = field.number;
}

/* Reads etcdserverpb.Metadata. */
static void read_metadata(struct etcdfile_log *l, struct span data)
{
    struct pb_field field = { 0 };
    while (data.len && pb_next(&data, &field)) {
        if (field.tag == 1 << 3)
            l->member = field.number;
        else if (field.tag == 2 << 3)
            l->cluster = field.number;
    }
}

/* Reads a raftpb.ConfChange. */
static void read_first_member(struct etcdfile_log *l, struct span data)
{
    struct pb_field field = { 0 };
    struct span json = SPAN_NONE;
    uint64_t id = 0;
    while (data.len && pb_next(&data, &field)) {
        if (field.tag == 3 << 3)
            id = field.number;
        else if (field.tag == (4 << 3 | 2))
            json = field.bytes;
    }
    l->on_member(l->context, id, json);
}

static enum err take_entry(struct etcdfile_log *l, struct span data, struct arena *arena)
{
    struct pb_wal_entry e;
    if (pb_wal_entry_decode(data, arena, &e) != ERR_OK)
        return ERR_CORRUPT;
    if (l->on_entry)
        l->on_entry(l->context, describe(&e));
    l->has_run = l->has_run || e.term != 1 || e.type != ENTRY_CONF_CHANGE || e.index != l->last + 1;
    if (!l->has_run && l->on_member)
        read_first_member(l, e.data);
    l->last = e.index;
    return ERR_OK;
}

enum err etcdfile_log(struct etcdfile_log *l, struct span file, struct arena *arena)
{
    bool any = false;
    uint64_t length;
    while (span_u64(&file, &length) && length != 0) {
        uint64_t padding = length >> 63 ? length >> 56 & 7 : 0;
        uint64_t size = length & UINT64_C(0xffffffffffffff);
        struct span record;
        struct pb_wal_record r;
        if (size > file.len || padding > file.len - size ||
            !span_take(&file, (size_t)size, &record))
            return any ? ERR_OK : ERR_CORRUPT;
        file = span_from(file, (size_t)padding);
        arena_reset(arena);
        if (pb_wal_record_decode(record, arena, &r) != ERR_OK || r.type < RECORD_METADATA ||
            r.type > RECORD_SNAPSHOT)
            return any ? ERR_OK : ERR_CORRUPT;
        if (!any && r.type != RECORD_CRC)
            return ERR_CORRUPT;
        any = true;
        if (r.type == RECORD_METADATA)
            read_metadata(l, r.data);
        if (r.type == RECORD_STATE)
            read_state(l, r.data);
        if (r.type == RECORD_ENTRY && take_entry(l, r.data, arena) != ERR_OK)
            return ERR_CORRUPT;
    }
    return ERR_OK;
}
