/* Clients, and what must hold. The oracle knows each write by its author, and keeps its own account
 * of who had seen what. */
#include <stdio.h>
#include <stdlib.h>
#include "sim.h"

bool set_has(const struct write_set *s, int w)
{
    return s->bits[w / 64] >> w % 64 & 1;
}

static void set_add(struct write_set *s, int w)
{
    if (w >= 0)
        s->bits[w / 64] |= UINT64_C(1) << w % 64;
}

static int write_named(struct span name)
{
    return span_starts(name, SPAN("w")) ? atoi(arena_text(&world.scratch, name) + 1) : -1;
}

static int key_index(struct span key)
{
    for (int k = 0; k < world.n_keys; k++)
        if (span_is(key, world.keys[k]))
            return k;
    return -1;
}

static int op_on(const struct write *w, int key)
{
    for (int i = 0; i < w->n; i++)
        if (w->keys[i] == key)
            return i;
    return -1;
}

static uint32_t group_of(const char *key)
{
    return key[0] == 'l' ? 0 : key[0] == 'p' ? 2 : 1;
}

int shown(int i, const char *key)
{
    const struct kv_version *v = kv_get(world.sites[i].machine.kv, span_text(key), 0);
    return v ? write_named(kv_value(v)) : -1;
}

/* ---- clients ---- */

static uint64_t turn_now(int i, const char *key)
{
    const struct region_table *t = regions_current_table(site_table(i));
    for (size_t j = 0; t && j < t->n_rules; j++)
        if (span_starts(span_text(key), t->rules[j].prefix))
            return regions_get_home_region_status(site_table(i), &t->rules[j]).turn;
    return 0;
}

static struct kv_op plan(int i, struct write *w, const char *text, struct span name)
{
    bool deletes = text[0] == '-';
    struct span key = span_text(text += deletes);
    if (key_index(key) < 0) {
        CHECK(world.n_keys < KEYS_MAX);
        world.keys[world.n_keys++] = arena_text(&world.arena, key);
    }
    if (group_of(text) && (!deletes || shown(i, text) >= 0)) {
        w->group = group_of(text);
        w->turn = turn_now(i, text);
        w->deletes[w->n] = deletes;
        w->keys[w->n++] = key_index(key);
    }
    return deletes ? (struct kv_op){ .type = KV_OP_DELETE, .del.key = key }
                   : (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key, .value = name } };
}

/* During a comparison a client sees values and deletions that the vector does not cover. */
static int entry_shown(int i, int key)
{
    struct region_key_metadata e =
        region_get_key_replication_metadata(site_state(i), span_text(world.keys[key]));
    for (int w = 0; e.tombstone && w < world.n_writes; w++)
        if (world.writes[w].hlc == e.hlc && world.writes[w].origin == e.origin)
            return w;
    return world.sites[i].disk.mirror[key] - 1;
}

int transact(int i, const char *const *keys, int n)
{
    struct write *w = &world.writes[world.n_writes];
    struct kv_op ops[OPS_MAX];
    char name[16];
    CHECK(world.n_writes < WRITES_MAX && n <= OPS_MAX);
    snprintf(name, sizeof(name), "w%d", world.n_writes);
    site_flush(i);
    *w = (struct write){ .saw = world.sites[i].disk.known };
    for (int k = 0; k < world.n_keys; k++)
        set_add(&w->saw, entry_shown(i, k));
    for (int j = 0; j < n; j++)
        ops[j] = plan(i, w, keys[j], span_text(name));
    int64_t revision = kv_revision(world.sites[i].machine.kv);
    struct reply reply =
        site_request(i, (struct request){ .type = REQUEST_TXN,
                                          .id = world.request,
                                          .author = span_text(name),
                                          .txn = { .success = ops, .n_success = (size_t)n } });
    return reply.revision == revision ? -1 : world.n_writes++;
}

int put(int i, const char *key)
{
    int w = transact(i, &key, 1);
    MUST(w >= 0, "P15");
    return w;
}

/* ---- what regions apply ---- */

void oracle_applied(int i, const struct kv_change *changes, size_t n)
{
    for (const struct kv_change *c = changes; n > 0; n--, c++) {
        struct span key = kv_key(c->now);
        int k = key_index(key), w = c->now->tombstone ? -1 : write_named(kv_value(c->now));
        trace("%c:     %.*s = %d", 'a' + i, (int)key.len, key.data, w);
        if (k < 0)
            continue;
        world.sites[i].disk.mirror[k] = w + 1;
        MUST(w < 0 || span_equal(kv_author(world.sites[i].machine.kv, c->now), kv_value(c->now)),
             "P17");
        MUST(group_of(world.keys[k]) != 2 || i <= B, "P18");
    }
}

void oracle_record(int i, const struct region_applied_record *written)
{
    struct write_set *known = &world.sites[i].disk.known;
    struct region_record r;
    CHECK(region_record_decode(written->bytes, &world.scratch, &r) == ERR_OK);
    int index = write_named(r.author);
    trace("%c: record %u/%04x:%d w%d hlc %llx", 'a' + i, written->group,
          (unsigned)written->origin & 0xffff, (int)r.number, index, (unsigned long long)r.hlc);
    if (index < 0)
        return;
    struct write *w = &world.writes[index];
    bool own = !w->number;
    if (own || (world.restamped && written->origin > w->origin)) {
        w->hlc = r.hlc;
        w->origin = written->origin;
        w->number = r.number;
    }
    MUST(w->type || r.n_ops <= (size_t)w->n, "P18");
    for (int j = 0; j < index && !world.branched; j++) {
        if (!set_has(&w->saw, j) || world.writes[j].group != w->group)
            continue;
        MUST(own || set_has(known, j), "P6");
        MUST(w->hlc > world.writes[j].hlc, "P7");
    }
    set_add(known, index);
}

void oracle_joined(int i, uint32_t group)
{
    struct site *s = &world.sites[i];
    for (int w = 0; w < world.n_writes; w++)
        if (world.writes[w].group == group && set_has(&s->pinned[s->source], w))
            set_add(&s->disk.known, w);
}

bool write_greater(const struct write *a, const struct write *b)
{
    return a->turn != b->turn ? a->turn > b->turn
           : a->hlc != b->hlc ? a->hlc > b->hlc
                              : a->origin > b->origin;
}

/* Each value is the greatest write that the vector covers. So equal vectors mean equal data, and no
 * deleted key comes back. */
static void check_values(int i)
{
    const struct write *best[KEYS_MAX] = { 0 };
    bool settled[GROUPS + 1] = { false };
    for (uint32_t group = 1; group <= GROUPS; group++)
        settled[group] = site_in(i, group) && !region_is_catching_up(site_state(i), group);
    for (const struct write *w = world.writes; w < world.writes + world.n_writes; w++) {
        if (w->number >
            version_vector_get(region_applied_version_vector(site_state(i), w->group), w->origin))
            continue;
        for (int j = 0; j < w->n; j++)
            if (!best[w->keys[j]] || write_greater(w, best[w->keys[j]]))
                best[w->keys[j]] = w;
    }
    for (int k = 0; k < world.n_keys; k++) {
        int wanted =
            best[k] && !best[k]->deletes[op_on(best[k], k)] ? (int)(best[k] - world.writes) : -1;
        MUST(!settled[group_of(world.keys[k])] || world.sites[i].disk.mirror[k] - 1 == wanted,
             "P1, P3, P8");
    }
}

void oracle_step(void)
{
    for (int i = 0; i < world.n_sites && !world.branched; i++) {
        check_values(i);
        if (world.typed)
            types_check(i);
        MUST(!region_get_stats(site_state(i)).repaired, "a repair found a fault");
        for (int j = 0; j < world.n_sites; j++)
            MUST(!region_sync_get_peer_status(world.sites[i].sync, site_name(j)).differs,
                 "a repair found a fault");
        MUST(!regions_get_reason_for_new_writer_id(site_table(i)), "a new origin without a cause");
    }
}

/* ---- conflicts ---- */

/* The writes that stand among the region's conflicts, for each key. */
static void conflicts_of(int i, const char *why, struct write_set *by_key)
{
    struct kv_range range = { .key = SPAN("confman/conflict/"),
                              .range_end = SPAN("confman/conflict0") };
    struct kv_range_result found;
    struct region_conflict c;
    CHECK(kv_range(world.sites[i].machine.kv, &range, &world.scratch, &found) == ERR_OK);
    for (size_t j = 0; j < found.n; j++) {
        CHECK(region_conflict_decode(kv_value(found.items[j]), &world.scratch, &c) == ERR_OK);
        MUST(c.group != 2 || i <= B || span_equal(c.lost.region, site_name(i)), "P18");
        if (key_index(c.key) >= 0 && (!why || span_is(c.why, why)))
            set_add(&by_key[key_index(c.key)],
                    write_named(c.lost.deleted ? c.lost.author : c.value));
    }
}

bool has_conflict(int i, int write, const char *why)
{
    struct write_set by_key[KEYS_MAX] = { 0 };
    conflicts_of(i, why, by_key);
    return set_has(&by_key[world.writes[write].keys[0]], write);
}

/* What only that disk had is lost with it: writes, and conflicts. A deletion that it forgets may
 * be forgotten everywhere, and then cannot conflict with a later write. */
void oracle_disk_lost(int i, const struct write_set *left)
{
    struct write_set by_key[KEYS_MAX] = { 0 };
    world.branched = true;
    conflicts_of(i, NULL, by_key);
    for (int w = 0; w < world.n_writes; w++) {
        struct write *write = &world.writes[w];
        bool kept = set_has(left, w);
        for (int j = 0; j < world.n_sites; j++) {
            kept =
                kept || (j != i && world.sites[j].alive && set_has(&world.sites[j].disk.known, w));
        }
        for (int j = 0; j < write->n; j++)
            write->lost = write->lost || !kept || set_has(&by_key[write->keys[j]], w);
        write->forgotten = write->forgotten || !set_has(left, w);
    }
}

/* ---- the end ---- */

static bool pair_at_rest(int i, int j, uint32_t group)
{
    const struct version_vector *applied = region_applied_version_vector(site_state(i), group);
    struct region_sync_status status = region_sync_status(world.sites[i].sync);
    struct region_home_move due;
    return !region_is_catching_up(site_state(i), group) &&
           !region_count_tombstones(site_state(i)) &&
           !regions_find_next_home_move_to_propose(site_table(i), &due) &&
           (world.settings.repair_ms || !status.repairing) &&
           regions_current_table(site_table(i))->epoch ==
               regions_current_table(site_table(j))->epoch &&
           !region_sync_get_peer_status(world.sites[i].sync, site_name(j)).forked &&
           version_vector_dominates(region_get_stable_version_vector(site_state(i), group),
                                    applied) &&
           version_vector_dominates(applied, region_applied_version_vector(site_state(j), group));
}

static bool all_pairs(bool (*holds)(int i, int j, uint32_t group))
{
    for (int i = 0; i < world.n_sites * world.n_sites; i++)
        for (uint32_t group = 1; group <= site_groups(i / world.n_sites); group++)
            if (site_in(i / world.n_sites, group) && site_in(i % world.n_sites, group) &&
                !holds(i / world.n_sites, i % world.n_sites, group))
                return false;
    return true;
}

bool at_rest(void)
{
    for (int i = 0; i < world.n_sites; i++) {
        if (world.sites[i].alive &&
            (regions_proposed_table(site_table(i)) ||
             regions_local_region_removal_reason(site_table(i)) == REGION_END_EXPELLED))
            return false;
    }
    return all_pairs(pair_at_rest);
}

static struct span users_and_roles(int i)
{
    const struct auth *auth = world.sites[i].machine.auth;
    struct buf b;
    uint64_t revision;
    buf_open(&b, &world.heap);
    auth_save(auth, &b);
    struct span all = span_from(arena_copy(&world.scratch, buf_all(&b)), 1);
    CHECK(span_varint(&all, &revision));
    buf_close(&b);
    return all;
}

static bool pair_equal(int i, int j, uint32_t group)
{
    for (int k = 0; k < world.n_keys; k++) {
        struct span key = span_text(world.keys[k]);
        struct region_key_metadata x = region_get_key_replication_metadata(site_state(i), key),
                                   y = region_get_key_replication_metadata(site_state(j), key);
        MUST(shown(i, world.keys[k]) == world.sites[i].disk.mirror[k] - 1, "P17");
        /* While a region is removed, one region may hold a tombstone that another has dropped. */
        bool stamps_differ =
            (x.version || (x.hlc && y.hlc)) && (x.hlc != y.hlc || x.origin != y.origin);
        if (group_of(world.keys[k]) == group &&
            (shown(i, world.keys[k]) != shown(j, world.keys[k]) || stamps_differ ||
             (x.version && kv_get_cumulative_version_number(x.version) !=
                               kv_get_cumulative_version_number(y.version)) ||
             !span_equal(region_get_key_placement(site_table(i), key).home,
                         region_get_key_placement(site_table(j), key).home))) {
            trace("%c and %c differ in %s", 'a' + i, 'a' + j, world.keys[k]);
            return false;
        }
    }
    return types_equal(i, j) && span_equal(users_and_roles(i), users_and_roles(j));
}

bool data_equal(void)
{
    return all_pairs(pair_equal);
}

static void trace_site(int i)
{
    const struct regions *t = site_table(i);
    trace("%c: origin %04x, out %d, renewing %d, proposal %d awaits %x, %zu tombstones", 'a' + i,
          (unsigned)regions_local_writer_id(t) & 0xffff, regions_local_region_removal_reason(t),
          regions_get_reason_for_new_writer_id(t), regions_proposed_table(t) != NULL,
          regions_missing_table_acks(t), region_count_tombstones(site_state(i)));
    for (uint32_t group = 1; group <= GROUPS; group++) {
        const struct version_vector *v = region_applied_version_vector(site_state(i), group);
        for (size_t j = 0; j < v->n; j++)
            trace("     %u/%04x:%d chain %04x, comparing %d, joining %d", group,
                  (unsigned)v->items[j].origin & 0xffff, (int)v->items[j].number,
                  (unsigned)region_applied_chain_hash(site_state(i), group, v->items[j].origin) &
                      0xffff,
                  region_is_catching_up(site_state(i), group),
                  regions_local_region_is_joining_group(t, group));
    }
}

/* A node replaces a removed home by itself (node/replication/upkeep.c). After a forced move,
 * tombstones are kept until then. */
static void replace_removed_home(void)
{
    for (int i = 0; i < world.n_sites; i++) {
        if (!site_in(i, 1))
            continue;
        struct span home = region_get_key_placement(site_table(i), SPAN("confman/")).home;
        if (region_find_index_by_name(regions_current_table(site_table(i)), home) < 0 &&
            move_home(i, "confman/", i) == ERR_OK)
            return;
    }
}

void settle(void)
{
    trace("healed");
    heal();
    run(1000);
    for (int rounds = 0; rounds < 200 && !at_rest(); rounds++) {
        if (rounds == 100)
            replace_removed_home();
        run(500);
    }
    for (int i = 0; i < world.n_sites; i++) {
        trace_site(i);
    }
    MUST(at_rest(), "P2, P8, P16");
}

static bool is_discarded(const struct write *w)
{
    for (int i = 0; i < world.n_sites; i++)
        if (site_in(i, w->group) &&
            version_vector_get(region_applied_version_vector(site_state(i), w->group), w->origin) >=
                w->number)
            return false;
    return true;
}

/* True if a discarded deletion removed only discarded values, because the greatest surviving write
 * that it had seen is a deletion too. That one must be listed as a conflict in its place. */
static bool repeats_listed_deletion(const struct write *deletion, int key,
                                    const struct write_set *conflicts)
{
    const struct write *best = NULL;
    for (const struct write *w = world.writes; w < deletion; w++)
        if (op_on(w, key) >= 0 && set_has(&deletion->saw, (int)(w - world.writes)) &&
            !is_discarded(w) && (!best || write_greater(w, best)))
            best = w;
    return is_discarded(deletion) && best && best->deletes[op_on(best, key)] &&
           set_has(&conflicts[key], (int)(best - world.writes));
}

/* True if a deletion's record was discarded with its expelled region, and a later write of the key
 * had seen no live value from before the deletion. The other regions then had nothing to delete. */
static bool deleted_nothing_shared(const struct write *deletion, const struct write *later, int key)
{
    if (!is_discarded(deletion))
        return false;
    bool live = false;
    for (const struct write *w = world.writes; w < deletion; w++)
        if (op_on(w, key) >= 0 && set_has(&later->saw, (int)(w - world.writes)))
            live = !w->deletes[op_on(w, key)];
    return !live;
}

static bool accounted_for(int index, int op, const struct write_set *conflicts)
{
    const struct write *w = &world.writes[index];
    int key = w->keys[op];
    bool anybody = false;
    for (int i = 0; i < world.n_sites; i++) {
        anybody = anybody || site_in(i, w->group);
        if (site_in(i, w->group) && shown(i, world.keys[key]) == (w->deletes[op] ? -1 : index))
            return true;
    }
    for (const struct write *other = world.writes; other < world.writes + world.n_writes; other++) {
        int at = other == w ? -1 : op_on(other, key);
        bool agrees = at >= 0 && w->deletes[op] && other->deletes[at] &&
                      !set_has(&w->saw, (int)(other - world.writes));
        bool follows = at >= 0 && w->deletes[op] && other > w &&
                       (w->forgotten || deleted_nothing_shared(w, other, key) ||
                        repeats_listed_deletion(w, key, conflicts));
        if (agrees || follows || (at >= 0 && set_has(&other->saw, index)))
            return true;
    }
    if (!anybody || w->lost || set_has(&conflicts[key], index))
        return true;
    trace("w%d on %s has vanished", index, world.keys[key]);
    return false;
}

void check_end(void)
{
    struct write_set conflicts[KEYS_MAX] = { 0 };
    MUST(data_equal(), "P1, P11");
    quorum_check_end();
    for (int i = 0; i < world.n_sites; i++) {
        if (world.sites[i].alive)
            conflicts_of(i, NULL, conflicts);
    }
    for (int w = 0; w < world.n_writes; w++)
        for (int op = 0; op < world.writes[w].n; op++)
            MUST(accounted_for(w, op, conflicts), "P4, P14");
}
