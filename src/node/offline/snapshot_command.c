/* `confman snapshot status|restore`: describes a backup, or creates a new cluster from it. The
 * backup may be in confman's or etcd's format. */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include "base/buf.h"
#include "base/check.h"
#include "base/crc.h"
#include "core/raft/raft.h"
#include "io/loop/loop.h"
#include "node/host/new_cluster.h"
#include "link/peer/peer.h"
#include "node/params/param.h"
#include "node/offline/snapshot.h"
#include "wire/json/json.h"

static int print_error(int status, const char *why)
{
    fprintf(stderr, "confman snapshot: %s\n", why);
    return status;
}

void snapshot_print_error(const char *name, const char *path, const char *why)
{
    bool names_it = span_starts(span_text(why), span_text(path));
    fprintf(stderr, "confman snapshot: %s%s\n", names_it ? name : "",
            why + (names_it ? strlen(path) : 0));
}

static bool read_backup(const char *name, const char *path, struct machine *m, bool skip_hash,
                        struct snapshot_info *info)
{
    char why[STORAGE_WHY_MAX];
    bool good = snapshot_read_any(path, m, skip_hash, info, why) == ERR_OK;
    if (!good)
        snapshot_print_error(name, path, why);
    return good;
}

/* ---- status ---- */

static void print_members(const struct machine *m, struct buf *out)
{
    struct raft_member members[RAFT_MEMBERS_MAX];
    struct peer_info info;
    size_t n = 0;
    struct span bytes = machine_members_now(m);
    if (bytes.len && raft_members_decode(bytes, members, &n) != ERR_OK)
        n = 0;
    for (size_t i = 0; i < n; i++)
        if (peer_info_decode(members[i].info, &info) == ERR_OK)
            buf_format(out, "%s%.*s=%.*s", i ? "," : "", SPAN_ARG(info.name),
                       SPAN_ARG(info.peer_url));
}

static void print_field(struct jsonw *w, bool json, const char *name, struct span text)
{
    jsonw_put_text(w, name, text);
    if (!json)
        printf("%-17s %.*s\n", name, SPAN_ARG(text));
}

static void print_numbers(struct jsonw *w, const struct machine *m,
                          const struct snapshot_info *info, bool json)
{
    struct kv_stats stats;
    kv_stats(m->kv, &stats);
    const struct {
        const char *name;
        int64_t value;
    } numbers[] = { { "index", (int64_t)m->applied_index },
                    { "term", (int64_t)m->applied_term },
                    { "revision", kv_revision(m->kv) },
                    { "compact_revision", kv_compact_revision(m->kv) },
                    { "keys", stats.keys },
                    { "leases", lease_count(m->lease) },
                    { "size_bytes", (int64_t)info->size_bytes } };
    for (size_t i = 0; i < sizeof(numbers) / sizeof(numbers[0]); i++) {
        jsonw_put_number(w, numbers[i].name, numbers[i].value);
        if (!json)
            printf("%-17s %lld\n", numbers[i].name, (long long)numbers[i].value);
    }
}

/* Prints the status of a backup, including a hash for comparing backups. For a backup in confman's
 * format, the hash is the digest of all applied commands. For one in etcd's format, it is the value
 * that `etcdctl endpoint hashkv` reports. */
static void print_status(const struct machine *m, const struct snapshot_info *info, bool json)
{
    struct buf out, members;
    struct jsonw w;
    char text[17];
    uint32_t hash = 0;
    buf_open(&out, m->alloc);
    buf_open(&members, m->alloc);
    jsonw_open(&w, &out);
    jsonw_object(&w);
    print_numbers(&w, m, info, json);
    if (info->pieces) {
        snprintf(text, sizeof(text), "%08x", m->digest);
        print_field(&w, json, "digest", span_text(text));
        snprintf(text, sizeof(text), "%llx", (unsigned long long)info->cluster);
        print_field(&w, json, "cluster", span_text(text));
        print_members(m, &members);
        print_field(&w, json, "members", buf_all(&members));
    } else {
        enum err e = kv_hash(m->kv, 0, &hash);
        CHECK(e == ERR_OK);
        snprintf(text, sizeof(text), "%u", hash);
        print_field(&w, json, "hashkv", span_text(text));
    }
    print_field(&w, json, "form", info->pieces ? SPAN("confman") : SPAN("etcd"));
    jsonw_object_end(&w);
    if (json)
        printf("%.*s\n", SPAN_ARG(out));
    buf_close(&members);
    buf_close(&out);
}

static int status(struct machine *m, int argc, char **argv, const char *path)
{
    struct snapshot_info info;
    bool json = argc == 3 && strcmp(argv[2], "--json") == 0;
    if (argc != 2 && !json)
        return print_error(2, "usage: confman snapshot status FILE [--output json]");
    if (!read_backup(argv[1], path, m, false, &info))
        return 1;
    print_status(m, &info, json);
    return 0;
}

/* ---- etcdutl's options ---- */

static bool is_option(const char *word, const char *name, const char **value)
{
    size_t n = strlen(name);
    if (strncmp(word, name, n) != 0 || (word[n] != 0 && word[n] != '='))
        return false;
    *value = word[n] ? word + n + 1 : NULL;
    return true;
}

static bool parse_bool_option(const char *word, const char *name, bool *out, bool *bad)
{
    const char *value;
    if (!is_option(word, name, &value))
        return false;
    *out = !value || strcmp(value, "true") == 0;
    *bad = *bad || (value && !*out && strcmp(value, "false") != 0);
    return true;
}

static bool parse_bump(const char *text, int64_t *out)
{
    char *end;
    errno = 0;
    *out = strtoll(text, &end, 10);
    return *text >= '0' && *text <= '9' && !*end && errno == 0;
}

/* Returns what is wrong with the two options, or NULL. `bump` is NULL if it was not given. */
static const char *set_bump(struct restore_options *out, const char *bump, bool has_mark, bool mark)
{
    out->has_bump = bump || !mark;
    out->marks = has_mark && mark;
    if (bump && !parse_bump(bump, &out->bump))
        return "--bump-revision must be a number: the revisions to add to the restored store";
    /* With a bump but no compaction, watchers would silently miss events. */
    if (bump && has_mark && (out->bump > 0) != mark)
        return "--bump-revision and --mark-compacted disagree: a restore compacts exactly if it "
               "skips revisions. Leave out --mark-compacted";
    return NULL;
}

enum err snapshot_parse_options(int *argc, char **argv, struct restore_options *out, char *why)
{
    bool mark = true, has_mark = false, bad = false;
    const char *value = NULL, *bump = NULL, *wrong = NULL;
    int n = 0;
    *out = (struct restore_options){ 0 };
    for (int i = 0; i < *argc; i++) {
        bool number = is_option(argv[i], "--bump-revision", &value);
        if (number || is_option(argv[i], "--initial-advertise-peer-urls", &value)) {
            value = value ? value : ++i < *argc ? argv[i] : "";
            const char **to = number ? &bump : &out->advertise;
            if (*to && strcmp(*to, value) != 0)
                wrong = "give --bump-revision and --initial-advertise-peer-urls only once each";
            *to = value;
        } else if (parse_bool_option(argv[i], "--mark-compacted", &mark, &bad)) {
            has_mark = true;
        } else if (!parse_bool_option(argv[i], "--copy", &out->copy, &bad) &&
                   !parse_bool_option(argv[i], "--dry-run", &out->dry_run, &bad) &&
                   !parse_bool_option(argv[i], "--skip-hash-check", &out->skip_hash, &bad)) {
            argv[n++] = argv[i];
        }
    }
    *argc = n;
    if (bad)
        wrong = "--copy, --dry-run, --mark-compacted and --skip-hash-check are true or false";
    if (!wrong)
        wrong = set_bump(out, bump, has_mark, mark);
    snprintf(why, STORAGE_WHY_MAX, "%s", wrong ? wrong : "");
    return wrong ? ERR_BAD_REQUEST : ERR_OK;
}

/* Handles --initial-advertise-peer-urls. If --initial-cluster is not set, the first URL defines a
 * cluster of one member. Otherwise that URL must match this member's entry in --initial-cluster. */
static enum err apply_advertised_url(struct params *p, const char *urls, char *why)
{
    char own[PARAM_TEXT_MAX + 2], all[PARAM_TEXT_MAX + 2];
    int len = (int)strcspn(urls, ",");
    snprintf(own, sizeof(own), ",%.1000s=%.*s,", p->name, len < 2000 ? len : 2000, urls);
    snprintf(all, sizeof(all), ",%s,", p->initial_cluster);
    if (!p->initial_cluster[0])
        snprintf(p->initial_cluster, sizeof(p->initial_cluster), "%.*s", (int)strlen(own) - 2,
                 own + 1);
    else if (!strstr(all, own)) {
        snprintf(why, STORAGE_WHY_MAX,
                 "initial-cluster does not contain %.*s, which is in --initial-advertise-peer-urls",
                 (int)strlen(own) - 2 < 900 ? (int)strlen(own) - 2 : 900, own + 1);
        return ERR_BAD_REQUEST;
    }
    return ERR_OK;
}

/* ---- restore ---- */

/* Appends the backup's cluster id, log index and digest to --initial-cluster-token, from which the
 * new cluster and member ids are derived. The restored cluster thus gets ids that no earlier
 * cluster had. All members that restore the same file with the same options compute the same
 * ids. */
static void derive_token(struct params *p, const struct machine *m, uint64_t cluster, int64_t bump)
{
    size_t n = strlen(p->initial_cluster_token), capacity = sizeof(p->initial_cluster_token);
    snprintf(p->initial_cluster_token + n, capacity - n, " from %llx at %llu, %08x",
             (unsigned long long)cluster, (unsigned long long)m->applied_index, m->digest);
    n = strlen(p->initial_cluster_token);
    if (bump)
        snprintf(p->initial_cluster_token + n, capacity - n, " and %lld", (long long)bump);
}

/* Returns a multiple of RESTORE_BUMP that depends only on --initial-cluster-token, so that all
 * members get the same. Nothing records how far an earlier restore of the same backup has come.
 * With another token, the two almost always count in ranges that are far apart. A client of the
 * earlier one then finds its revision compacted or in the future, and must read again. */
static int64_t choose_bump(const char *token)
{
    enum { RANGES = 1000 }; /* keeps revisions exact in JavaScript through 9,000 restores */
    uint32_t range = strcmp(token, "confman") == 0 ? 0 : crc32c(0, token, strlen(token)) % RANGES;
    return (int64_t)RESTORE_BUMP * (1 + range);
}

static void print_next_step(const struct params *p, size_t count)
{
    if (count > 1)
        printf("This is member %s of a new cluster of %zu members: %s\n"
               "Restore the same backup for each other member, changing only --name and "
               "--data-dir.\n",
               p->name, count, p->initial_cluster);
    else
        printf("This is a new cluster of one member.\n"
               "For several members, restore each one with --name and --initial-cluster, or start "
               "this one with --advertise-peer and use `confman join` or `confman member add`.\n");
    if (p->initial_cluster[0])
        printf("The same backup and options always give the same IDs. For each further restore of "
               "this backup,\nuse a new --initial-cluster-token, so that members of the earlier "
               "restore are always recognized.\n");
}

static void print_token_warning(const struct machine *m)
{
    int64_t tokens = kv_count(m->kv, SPAN("confman/token/"), SPAN("confman/token0"));
    if (tokens)
        printf("The backup has Vault tokens (%lld). Those that were revoked after it was taken "
               "work again.\n"
               "To revoke all of them, run as root: confman del --prefix confman/token/\n",
               (long long)tokens);
}

static void print_result(const struct machine *m, const struct params *p,
                         const struct snapshot_restore *o, const struct restore_options *words,
                         size_t count)
{
    if (words->dry_run) {
        printf("would create %s for member %s of a new cluster of %zu, at revision %lld%s\n"
               "Nothing was changed.\n",
               p->data_dir, p->name, count, (long long)kv_revision(m->kv),
               words->copy ? ", as a test copy" : "");
        return;
    }
    printf("%s: cluster %llx, member %llx, of %zu, at revision %lld%s\n", p->data_dir,
           (unsigned long long)o->cluster, (unsigned long long)o->member, count,
           (long long)kv_revision(m->kv),
           kv_compact_revision(m->kv) == kv_revision(m->kv) ? ", compacted there" : "");
    if (words->copy)
        printf("This is a test copy: " COPY_OMITS " stay off.\n");
    else if (kv_count(m->kv, SPAN("confman/database/server/"), SPAN("confman/database/server0")))
        printf("The backup has databases. Their rotated passwords are withheld until you run, for "
               "each in confman database list: confman database resume NAME\n");
    print_token_warning(m);
    if (m->regions)
        printf("This is a backup of a region. Later writes that reached no other region are lost, "
               "and may raise no alarm.\n"
               "Clients must read again before they use If-Match or cas.\n");
    print_next_step(p, count);
}

enum err snapshot_restore_in_place(struct machine *m, struct params *p, uint64_t cluster,
                                   const struct restore_options *words, char *why)
{
    struct raft_member members[RAFT_MEMBERS_MAX];
    struct snapshot_restore o = { .dir = p->data_dir,
                                  .salt = loop_random(),
                                  .incarnation = loop_random() | 1,
                                  .segment_bytes = LOG_SEGMENT_BYTES };
    struct buf infos, encoded;
    struct place place;
    size_t count = 0;
    if (p->join[0]) {
        snprintf(why, STORAGE_WHY_MAX,
                 "--join cannot be used here: a restore makes a new cluster. List its members in "
                 "--initial-cluster; a member that joins needs only an empty data directory");
        return ERR_BAD_REQUEST;
    }
    int64_t bump = words->has_bump ? words->bump : choose_bump(p->initial_cluster_token);
    derive_token(p, m, cluster, bump);
    buf_open(&infos, m->alloc);
    buf_open(&encoded, m->alloc);
    enum err e = words->advertise ? apply_advertised_url(p, words->advertise, why) : ERR_OK;
    if (e == ERR_OK)
        e = new_cluster_compute_members(p, members, &count, &o.cluster, &o.member, &infos, why);
    if (e == ERR_OK)
        e = snapshot_bump_revision(m, bump, why);
    if (e == ERR_OK) {
        raft_members_encode(members, count, &encoded);
        o.members = buf_all(&encoded);
        if (words->copy)
            o.cluster = new_cluster_id_for_test_copy(o.cluster);
        e = words->dry_run ? restore_dir_check_target_is_empty(&place, o.dir, why)
                           : snapshot_restore(m, &o, why);
    }
    buf_close(&encoded);
    buf_close(&infos);
    if (e == ERR_OK && !words->silent)
        print_result(m, p, &o, words, count);
    return e;
}

static bool is_given(int argc, char **argv, const char *option)
{
    const char *value;
    for (int i = 0; i < argc; i++)
        if (is_option(argv[i], option, &value))
            return true;
    return false;
}

/* When restoring a test copy, clears the peer addresses that come from the settings file or the
 * environment, since those may be production's. Addresses from the command line are kept.
 *
 * --initial-cluster cannot be cleared, because each restored member would then form a cluster of
 * its own. So this returns false if that option is set anywhere but on the command line. */
static bool drop_production_peers(struct params *p, int argc, char **argv)
{
    if (p->settings_for_copy)
        return true;
    if (!is_given(argc, argv, "--join"))
        p->join[0] = 0;
    if (!is_given(argc, argv, "--advertise-peer"))
        p->advertise_peer[0] = 0;
    if (!is_given(argc, argv, "--listen-peers"))
        p->listen_peers[0] = 0;
    return !p->initial_cluster[0] || is_given(argc, argv, "--initial-cluster");
}

static int restore(struct machine *m, int argc, char **argv, const char *path)
{
    static struct params params;
    struct restore_options words;
    char why[STORAGE_WHY_MAX];
    struct snapshot_info info;
    if (argc < 2 || strncmp(argv[1], "--", 2) == 0)
        return print_error(2, "usage: confman snapshot restore FILE --data-dir DIR [--name NAME "
                              "--initial-cluster NAME=HOST:PORT,... --initial-cluster-token TEXT] "
                              "[--bump-revision N] [--copy] [--dry-run]");
    argc -= 2;
    if (snapshot_parse_options(&argc, argv + 2, &words, why) != ERR_OK ||
        param_read(&params, argc, argv + 2, why) != ERR_OK)
        return print_error(2, why);
    if (words.copy && !drop_production_peers(&params, argc, argv + 2))
        return print_error(2, "initial-cluster in the settings may list production's members. Give "
                              "the copy's with --initial-cluster (empty for one member), or add "
                              "--settings-for-copy if all settings are the copy's own");
    if (!read_backup(argv[1], path, m, words.skip_hash, &info))
        return 1;
    return snapshot_restore_in_place(m, &params, info.cluster, &words, why) == ERR_OK
               ? 0
               : print_error(1, why);
}

int snapshot_run_command(int argc, char **argv, const char *path)
{
    struct alloc heap;
    struct machine m;
    alloc_heap(&heap);
    machine_open(&m, &heap);
    int result = strcmp(argv[0], "status") == 0 ? status(&m, argc, argv, path)
                                                : restore(&m, argc, argv, path);
    machine_close(&m);
    CHECK(heap.used == 0);
    return result;
}
