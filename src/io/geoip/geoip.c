/* Walks the search tree of a MaxMind database and reports each network's country and continent. */
#include "io/geoip/geoip.h"
#include <maxminddb.h>
#include <stdio.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>
#include "base/hash.h"

enum { IPV4_BITS = 96 };

struct walk {
    MMDB_s db;
    geoip_visit *visit;
    void *context;
    uint8_t address[16];
    uint32_t ipv4; /* root node of the IPv4 subtree, which several IPv6 networks refer to */
    /* Number of nodes that may still be visited. The walk needs this limit, because a corrupt tree
     * may have cycles. */
    uint64_t steps;
};

static int code_of(MMDB_entry_s *entry, const char *member, const char *name, char out[3])
{
    MMDB_entry_data_s v;
    int e = MMDB_get_value(entry, &v, member, name, NULL);
    if (e == MMDB_SUCCESS && v.has_data && v.type == MMDB_DATA_TYPE_UTF8_STRING && v.data_size == 2)
        memcpy(out, v.utf8_string, 2);
    return e == MMDB_LOOKUP_PATH_DOES_NOT_MATCH_DATA_ERROR ? MMDB_SUCCESS : e;
}

static int visit_network(struct walk *w, MMDB_entry_s *entry, unsigned bits)
{
    char country[3] = "", continent[3] = "";
    int e = code_of(entry, "country", "iso_code", country);
    if (e == MMDB_SUCCESS)
        e = code_of(entry, "continent", "code", continent);
    if (e == MMDB_SUCCESS && !w->visit(w->context, w->address, bits, country, continent))
        e = MMDB_OUT_OF_MEMORY_ERROR;
    return e;
}

static int walk_from(struct walk *w, uint32_t number, unsigned bits)
{
    MMDB_search_node_s node;
    if (bits == 128 || !w->steps--)
        return MMDB_CORRUPT_SEARCH_TREE_ERROR;
    int e = MMDB_read_node(&w->db, number, &node);
    for (int right = 0; right < 2 && e == MMDB_SUCCESS; right++) {
        uint8_t type = right ? node.right_record_type : node.left_record_type;
        uint64_t next = right ? node.right_record : node.left_record;
        if (type == MMDB_RECORD_TYPE_DATA)
            e = visit_network(w, right ? &node.right_record_entry : &node.left_record_entry,
                              bits + 1);
        else if (type == MMDB_RECORD_TYPE_SEARCH_NODE && next != w->ipv4)
            e = walk_from(w, (uint32_t)next, bits + 1);
        else if (type == MMDB_RECORD_TYPE_INVALID)
            e = MMDB_CORRUPT_SEARCH_TREE_ERROR;
        w->address[bits / 8] ^= (uint8_t)(0x80 >> bits % 8);
    }
    return e;
}

static int walk_all(struct walk *w)
{
    bool has_ipv6 = w->db.metadata.ip_version == 6;
    w->ipv4 = has_ipv6 ? w->db.ipv4_start_node.node_value : 0;
    w->steps = 2 * (uint64_t)w->db.metadata.node_count;
    int e = has_ipv6 ? walk_from(w, 0, 0) : MMDB_SUCCESS;
    w->address[10] = w->address[11] = 0xff;
    if (e == MMDB_SUCCESS && w->ipv4 < w->db.metadata.node_count)
        e = walk_from(w, w->ipv4, IPV4_BITS);
    return e;
}

/* libmaxminddb maps its file into memory, and would crash if an update truncated the file. So the
 * library is given an in-memory copy of the file instead. */
const char *geoip_visit_networks(struct span file, geoip_visit *visit, void *context)
{
    struct walk w = { .visit = visit, .context = context };
    char path[32];
    int fd = memfd_create("geoip", MFD_CLOEXEC), e = MMDB_IO_ERROR;
    snprintf(path, sizeof(path), "/proc/self/fd/%d", fd);
    if (fd >= 0 && write(fd, file.data, file.len) == (ssize_t)file.len)
        e = MMDB_open(path, MMDB_MODE_MMAP, &w.db);
    if (fd >= 0)
        close(fd);
    if (e == MMDB_SUCCESS) {
        e = walk_all(&w);
        MMDB_close(&w.db);
    }
    return e == MMDB_SUCCESS ? NULL : MMDB_strerror(e);
}

uint64_t geoip_hash_file_metadata(const char *path)
{
    struct stat s;
    if (stat(path, &s) != 0)
        return 0;
    const int64_t facts[] = { (int64_t)s.st_ino, s.st_size, s.st_ctim.tv_sec, s.st_ctim.tv_nsec };
    return hash_bytes(span_of(facts, sizeof(facts)), 1);
}
