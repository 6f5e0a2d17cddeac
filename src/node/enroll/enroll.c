/* The subsystem callbacks of the enroll module, and its helpers for store keys and files. */
#include "io/file/file.h"
#include "node/call/conn/listen.h"
#include "node/enroll/enroll_int.h"
#include "node/secrets/check.h"

enum { FILE_BYTES_MAX = 1 << 20 };

int64_t enroll_now_s(const struct node *n)
{
    return loop_wall_ms(n->loop) / 1000;
}

struct span enroll_build_store_key(struct node *n, enum keys_prefix_id prefix, struct span name)
{
    return ARENA_JOIN(&n->turn, keys_prefix(prefix), name);
}

struct span enroll_build_store_key_for_member(struct node *n, uint64_t id)
{
    return enroll_build_store_key(n, KEYS_CLUSTER_MEMBER,
                                  arena_format_span(&n->turn, "%llx", (unsigned long long)id));
}

int64_t enroll_member_cert_expiry_s(struct node *n, uint64_t member)
{
    const struct kv_version *v =
        kv_get(n->machine.kv, enroll_build_store_key_for_member(n, member), 0);
    struct enroll_certificate reported;
    return v && enroll_decode_certificate(kv_value(v), &reported) ? reported.until_s : 0;
}

struct kv_range_result enroll_list_kv_entries_with_prefix(struct node *n,
                                                          enum keys_prefix_id prefix)
{
    struct kv_range range = { .key = keys_prefix(prefix), .range_end = keys_prefix_end(prefix) };
    struct kv_range_result found;
    enum err e = kv_range(n->machine.kv, &range, &n->turn, &found);
    CHECK(e == ERR_OK);
    return found;
}

const char *enroll_tls_file_path(struct node *n, const char *file)
{
    return arena_format(&n->turn, "%s/%s", n->params.managed_tls_dir, file);
}

struct span enroll_read_file_at_path(const char *path, struct arena *arena)
{
    struct file *f = NULL;
    struct span text = SPAN_NONE;
    uint64_t size;
    if (file_open(path, FILE_CACHED, &f) != ERR_OK)
        return text;
    if (file_size(f, &size) == ERR_OK && size && size <= FILE_BYTES_MAX) {
        void *data = arena_alloc(arena, size);
        if (file_read(f, 0, data, size) == ERR_OK)
            text = span_of(data, size);
    }
    file_close(f);
    return text;
}

struct span enroll_read_tls_file(struct node *n, const char *file, struct arena *arena)
{
    return enroll_read_file_at_path(enroll_tls_file_path(n, file), arena);
}

static bool on_open(struct node *n)
{
    n->state.enroll = mem_zero(&n->alloc, sizeof(*n->state.enroll));
    return true;
}

static bool certificate_lacks_address(struct node *n)
{
    struct span file = enroll_read_tls_file(n, ENROLL_MEMBER_FILE, &n->turn);
    struct buf b;
    buf_open(&b, &n->alloc);
    enroll_append_hosts_from_addresses(span_text(n->params.advertise_peer), &n->turn, &b);
    enroll_append_hosts_from_addresses(span_text(n->params.advertise_client), &n->turn, &b);
    const char *hosts = arena_take_text(&n->turn, &b);
    bool lacks = file.len && !x509_cert_is_valid_for_hosts(file, hosts);
    cipher_wipe((void *)(uintptr_t)file.data, file.len);
    return lacks;
}

static bool on_begin(struct node *n)
{
    listen_set_awaits_certificate(n, n->params.managed_tls_dir[0] && certificate_lacks_address(n));
    replica_set_join_admission_hook(n, enroll_start_membership_change_for_join);
    return true;
}

static void on_end(struct node *n)
{
    struct enroll *s = n->state.enroll;
    if (s->change)
        reconfigure_detach_done_callback(s->change);
    s->change = NULL;
    if (s->regions.task)
        region_task_detach_done_callback(n, s->regions.task);
    s->regions.task = NULL;
}

static void on_close(struct node *n)
{
    mem_free(&n->alloc, n->state.enroll, sizeof(*n->state.enroll));
}

static void on_tick(struct node *n)
{
    if (n->state.stopping)
        return;
    enroll_update_status(n);
    if (!n->params.managed_tls_dir[0])
        return;
    enroll_renew_cert_if_due(n);
    /* The member has tried to renew its certificate, so let it report ready. Do this even if the
     * renewal failed, because a problem that needs an operator, such as missing unseal shares, must
     * not block startup. The listeners reload their certificate files later in this tick. */
    if (n->state.enroll->current && !seal_is_waiting_for_transit_or_kms(n))
        listen_set_awaits_certificate(n, false);
    enroll_reset_root_password_if_requested(n);
}

static void measure(struct node *n, struct gauges *g)
{
    struct enroll_ca ca;
    g->certificate_renewal_failing = n->state.enroll->failing || n->state.enroll->reload_failing;
    g->cluster_ca_rotating = enroll_read_ca(n, &ca) == ERR_OK && ca.previous.len;
}

const struct subsystem enroll_subsystem = { .name = "enroll",
                                            .open = on_open,
                                            .begin = on_begin,
                                            .end = on_end,
                                            .close = on_close,
                                            .tick = on_tick,
                                            .measure = measure };
