/* Derives the initial membership, the member ids and the cluster id from the parameters. */
#include "node/host/new_cluster.h"
#include "base/copy_mark.h"
#include <stdio.h>
#include <string.h>
#include "base/crc.h"
#include "io/loop/loop.h"
#include "io/tcp/tcp.h"
#include "link/peer/peer.h"
#include "node/params/slog.h"

/* Derives an id from parameters that all members share, so it is the same on each. It is not a
 * secret. */
static uint64_t id_of(struct span token, struct span text)
{
    uint64_t high = crc32c(crc32c(0, token.data, token.len), text.data, text.len);
    uint64_t low = crc32c(crc32c(0x5bd1e995, text.data, text.len), token.data, token.len);
    uint64_t id = high << 32 | low;
    return id ? id : 1;
}

uint64_t new_cluster_id_for_single_member(uint64_t member)
{
    return id_of(span_of(&member, sizeof(member)), SPAN("alone"));
}

uint64_t new_cluster_id_for_test_copy(uint64_t cluster)
{
    return (cluster ^ cluster << 32) >> 32 << 32 | COPY_MARK;
}

bool cluster_id_is_test_copy(uint64_t cluster)
{
    return (uint32_t)cluster == COPY_MARK;
}

uint64_t cluster_id_regenerate(uint64_t cluster)
{
    uint64_t id = cluster;
    while (id == cluster || !id)
        id = cluster ^ loop_random() << 32;
    return id;
}

static bool encode_member(const struct peer_info *info, struct buf *infos, char *why)
{
    if (info->name.len > PEER_NAME_MAX || info->peer_url.len > PEER_URL_MAX) {
        snprintf(why, PARAM_WHY_MAX,
                 "a member's name or peer address is too long; the limits are %d and %d bytes",
                 PEER_NAME_MAX, PEER_URL_MAX);
        return false;
    }
    peer_info_encode(info, infos);
    return true;
}

static enum err parse_member(const struct params *p, char *text, struct raft_member *out,
                             struct buf *infos, uint64_t *self, char *why)
{
    struct tcp_address a;
    char *url = strchr(text, '=');
    if (!url || url == text || tcp_parse(url + 1, &a, NULL) != ERR_OK) {
        snprintf(why, PARAM_WHY_MAX, "initial-cluster: \"%.200s\" is not name=host:port", text);
        return ERR_BAD_REQUEST;
    }
    *url++ = 0;
    struct peer_info info = { .name = span_text(text), .peer_url = span_text(url) };
    out->id = id_of(span_text(p->initial_cluster_token), info.peer_url);
    out->votes = RAFT_VOTER;
    size_t start = infos->len;
    if (!encode_member(&info, infos, why))
        return ERR_BAD_REQUEST;
    /* Record only the length for now. The pointer is filled in after all members are encoded,
     * because the buffer `infos` may move as it grows. */
    out->info = span_of(NULL, infos->len - start);
    if (span_is(info.name, p->name))
        *self = out->id;
    return ERR_OK;
}

static enum err parse_members(const struct params *p, struct raft_member *out, size_t *count,
                              struct buf *infos, uint64_t *self, char *why)
{
    char list[PARAM_TEXT_MAX], *rest = list;
    snprintf(list, sizeof(list), "%s", p->initial_cluster);
    *count = 0;
    for (char *one; (one = strsep(&rest, ",")) != NULL;) {
        if (*count == RAFT_MEMBERS_MAX) {
            snprintf(why, PARAM_WHY_MAX, "initial-cluster: more than %d members", RAFT_MEMBERS_MAX);
            return ERR_BAD_REQUEST;
        }
        enum err e = parse_member(p, one, &out[*count], infos, self, why);
        if (e != ERR_OK)
            return e;
        for (size_t i = 0; i < *count; i++)
            if (out[i].id == out[*count].id) {
                snprintf(why, PARAM_WHY_MAX, "initial-cluster: %.200s is there twice", one);
                return ERR_BAD_REQUEST;
            }
        ++*count;
    }
    return ERR_OK;
}

/* Returns the first address in advertise-peer or, failing that, in listen-peers. An invalid address
 * causes only a warning, because a cluster of one member works without a peer address. */
static struct span sole_member_address(const struct params *p)
{
    char first[PARAM_TEXT_MAX];
    struct tcp_address a;
    struct span url = span_of(p->advertise_peer, strcspn(p->advertise_peer, ","));
    snprintf(first, sizeof(first), "%.*s", SPAN_ARG(url));
    if (url.len && tcp_parse(first, &a, NULL) == ERR_OK)
        return url;
    if (p->advertise_peer[0])
        slog(SLOG_WARN, "advertise-peer is not host:port; correct it before you add members",
             "value=%s", slog_quote(p->advertise_peer));
    return span_text(p->listen_peers);
}

enum err new_cluster_compute_members(const struct params *p, struct raft_member *out, size_t *count,
                                     uint64_t *cluster, uint64_t *self, struct buf *infos,
                                     char *why)
{
    if (!p->initial_cluster[0]) { /* a cluster of one */
        struct peer_info info = { .name = span_text(p->name), .peer_url = sole_member_address(p) };
        if (!encode_member(&info, infos, why))
            return ERR_BAD_REQUEST;
        *self = loop_random() >> 1 | 1;
        *cluster = new_cluster_id_for_single_member(*self);
        out[0] = (struct raft_member){ *self, RAFT_VOTER, buf_all(infos) };
        *count = 1;
        return ERR_OK;
    }
    *self = 0;
    enum err e = parse_members(p, out, count, infos, self, why);
    if (e != ERR_OK)
        return e;
    if (!*self) {
        snprintf(why, PARAM_WHY_MAX, "initial-cluster has no member with our name, %.200s",
                 p->name);
        return ERR_BAD_REQUEST;
    }
    const uint8_t *at = infos->data;
    uint64_t all = id_of(span_text(p->initial_cluster_token), SPAN("cluster"));
    for (size_t i = 0; i < *count; i++) {
        out[i].info.data = at;
        at += out[i].info.len;
        all ^= out[i].id * 0x9e3779b97f4a7c15u;
    }
    *cluster = all ? all : 1;
    return ERR_OK;
}
