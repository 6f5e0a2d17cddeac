/* Records what each directory manages, and finds the changes that would override someone else. */
#include "core/config/change/directory.h"
#include "base/check.h"
#include "base/crc.h"
#include "base/format.h"
#include "base/number.h"
#include "base/text.h"
#include "core/config/change/share.h"
#include "core/config/change/flag_write.h"
#include "core/config/config_int.h"
#include "core/config/project.h"
#include "core/rollout/rollout.h"

enum { VERSIONS_SEARCHED = 100 };

/* Whatever happened to the object up to `since_ms` was seen by the directory's last apply. */
struct entry {
    struct span key;
    int64_t checksum, since_ms; /* The checksum is that of the applied value, or 0 for none. */
};

static bool next_entry(struct span *rest, struct entry *e)
{
    return span_sized(rest, KEYS_BUFFER_BYTES, &e->key) && span_whole(rest, &e->checksum) &&
           span_whole(rest, &e->since_ms);
}

/* Two exports of a project have the same name. An entry that names no real object tells which of
 * them the record is about. */
#define ORIGIN_NONE SPAN("confman/" DIRECTORY_ORIGIN "00000000") /* no export; not stored */
#define ORIGIN_MIXED SPAN("confman/" DIRECTORY_ORIGIN "mixed")

static bool is_origin(struct span key)
{
    return span_starts(key, SPAN("confman/" DIRECTORY_ORIGIN));
}

static void add_entry(struct buf *b, struct entry e)
{
    buf_sized(b, e.key);
    buf_whole(b, e.checksum);
    buf_whole(b, e.since_ms);
}

const char *directory_name_error(struct span name)
{
    bool good = name.len && name.len <= DIRECTORY_NAME_MAX && utf8_valid(name);
    for (size_t i = 0; i < name.len; i++)
        good = good && name.data[i] >= 0x20 && name.data[i] != 0x7f;
    return good ? NULL : "a directory's name has 1 to 400 bytes of text";
}

/* No name starts with a control character, so the list of records leaves the stamps out. */
static struct span stamp_key(const struct directory_request *q, struct arena *arena)
{
    return ARENA_JOIN(arena, keys_prefix(KEYS_DIRECTORY), SPAN("\1"), q->name);
}

static struct kv_range_result list(const struct kv *kv, enum keys_prefix_id id, struct arena *arena)
{
    struct kv_range all = { .key = ARENA_JOIN(arena, keys_prefix(id), SPAN(" ")),
                            .range_end = keys_prefix_end(id) };
    struct kv_range_result found;
    CHECK(kv_range(kv, &all, arena, &found) == ERR_OK);
    return found;
}

static struct span name_of(const struct kv_version *record)
{
    return span_from(kv_key(record), keys_prefix(KEYS_DIRECTORY).len);
}

static struct span origin_of(const struct directory_request *q)
{
    return q->origin.len ? q->origin : ORIGIN_NONE;
}

static int64_t checksum_of(const struct change *x)
{
    return x->deletes ? 0 : crc32c(crc32c(0, &x->type, 1), x->value.data, x->value.len);
}

/* Returns the change that writes this version. A deletion stands for NULL too. */
static struct change as_change(const struct kv_version *v)
{
    return !v || v->tombstone ? (struct change){ .deletes = true }
                              : (struct change){ .value = kv_value(v), .type = v->type };
}

static bool is_value(const struct kv_version *v, struct change x)
{
    struct change y = as_change(v);
    return x.deletes == y.deletes && (x.deletes || span_equal(x.value, y.value));
}

/* Returns the caller's role in the project, if the object is one of a project's members. */
static enum project_role_kind role_for(const struct config_callbacks *world, struct span key)
{
    struct span name = span_from(key, KEYS_RESERVED.len), kind = span_cut(&name, '/');
    return span_is(kind, "members") ? config_project_role(world, SPAN_NONE, span_cut(&name, '/'))
                                    : PROJECT_ROLE_KINDS;
}

/* ---- conflicts ---- */

struct finding {
    struct entry own;
    struct span manager;
    bool is_stamped;
    int64_t rollout; /* It was rolled back since the last apply. */
};

static void find_rollouts(const struct change_set *c, const struct kv *kv, struct finding *all,
                          struct arena *arena)
{
    struct kv_range_result states = rollout_list_state_records(kv, 0, arena);
    struct arena scratch;
    int64_t since_ms = INT64_MAX;
    for (size_t i = 0; i < c->n; i++)
        if (checksum_of(&c->items[i]) == all[i].own.checksum && all[i].own.since_ms < since_ms)
            since_ms = all[i].own.since_ms;
    arena_open(&scratch, arena->alloc);
    for (size_t i = 0; i < states.n; i++, arena_reset(&scratch)) {
        const struct kv_version *state = states.items[i];
        if (kv_updated_ms(state) <= since_ms)
            continue;
        const struct rollout *r = rollout_load(kv, rollout_id_from_state_key(state), 0, &scratch);
        for (size_t k = 0; r && r->state.phase == ROLLOUT_UNDONE && k < r->plan.n_changes; k++) {
            const struct rollout_change *tried = &r->plan.changes[k];
            const struct change *x = change_set_find(c, tried->key);
            if (x && x->deletes == tried->deletes &&
                kv_updated_ms(state) > all[x - c->items].own.since_ms &&
                tried->crc == rollout_value_checksum(kv_get(kv, x->key, 0)))
                all[x - c->items].rollout = r->id;
        }
    }
    arena_close(&scratch);
}

/* True if the key had the wanted value, and has returned to one that it had before. */
static bool went_back(const struct change *x, const struct kv_version **history, size_t n)
{
    bool had = false;
    for (size_t i = 1; i < n; i++) {
        if (had && is_value(history[i], as_change(history[0])))
            return true;
        had = had || is_value(history[i], *x);
    }
    return history[0]->tombstone && is_value(history[n - 1], *x);
}

static void add_conflict(struct directory_conflicts *out, const struct change *x,
                         const struct finding *f, const struct kv *kv, struct arena *arena)
{
    const struct kv_version *history[VERSIONS_SEARCHED];
    size_t n = kv_versions(kv, x->key, 0, history, VERSIONS_SEARCHED);
    struct change now = as_change(n ? history[0] : NULL);
    bool repeats = checksum_of(x) == f->own.checksum;
    bool by_others =
        n && checksum_of(&now) != f->own.checksum && kv_updated_ms(history[0]) > f->own.since_ms;
    struct span user = n ? draft_author(kv, history[0]) : SPAN_NONE;
    const char *reason = "rollback", *detail;
    if (f->manager.len) {
        reason = "managed";
        detail = arena_format(arena, "the directory \"%.*s\" manages it", SPAN_ARG(f->manager));
    } else if (x->deletes && flag_hides_one_that_is_on(kv, NULL, x->key, arena)) {
        reason = "kill_switch";
        detail = arena_format(arena, "%.*s switched it off, and this would switch it on again",
                              SPAN_ARG(user));
    } else if (repeats && by_others && went_back(x, history, n)) {
        detail = arena_format(arena, "%.*s rolled this change back", SPAN_ARG(user));
    } else if (repeats && f->rollout) {
        detail = arena_format(arena, "rollout %lld of this change was rolled back",
                              (long long)f->rollout);
    } else {
        return;
    }
    out->items[out->n++] = (struct directory_conflict){ x->key, reason, detail };
}

/* Replaces the record's entries by what the stamp says, where that is newer. */
static void read_stamp(const struct directory_request *q, const struct kv *kv, struct finding *all,
                       struct arena *arena)
{
    const struct kv_version *stamp = kv_get(kv, stamp_key(q, arena), 0), *then;
    const struct change_set *c = &q->changes;
    struct entry e;
    for (size_t i = 0; stamp && i < c->n; i++) {
        struct entry *own = &all[i].own;
        all[i].is_stamped = own->key.len && own->since_ms <= kv_updated_ms(stamp);
        if (all[i].is_stamped &&
            kv_get_from_retained_history(kv, own->key, stamp->mod_revision, &then) == ERR_OK)
            *own = (struct entry){ own->key, rollout_value_checksum(then), kv_updated_ms(stamp) };
    }
    for (struct span rest = as_change(stamp).value; next_entry(&rest, &e);) {
        const struct change *x = change_set_find(c, e.key);
        if (x && all[x - c->items].is_stamped)
            all[x - c->items].own = e;
    }
}

struct directory_conflicts directory_find_conflicts(struct directory_request *q,
                                                    const struct kv *kv, struct arena *arena)
{
    struct change_set *c = &q->changes;
    struct directory_conflicts out = { ARENA_ARRAY(arena, struct directory_conflict, c->n + 1), 0 };
    struct finding *all = ARENA_ARRAY(arena, struct finding, c->n + 1);
    struct kv_range_result records = list(kv, KEYS_DIRECTORY, arena);
    struct entry e;
    change_set_sort_by_key(c, arena);
    for (size_t i = 0; i < records.n && c->n; i++)
        for (struct span rest = kv_value(records.items[i]); next_entry(&rest, &e);) {
            const struct change *x = change_set_find(c, e.key);
            if (x && span_equal(name_of(records.items[i]), q->name))
                all[x - c->items].own = e;
            else if (x)
                all[x - c->items].manager = name_of(records.items[i]);
        }
    read_stamp(q, kv, all, arena);
    find_rollouts(c, kv, all, arena);
    for (size_t i = 0; i < c->n; i++)
        if (!span_starts(c->items[i].key, keys_prefix(KEYS_ENV)))
            add_conflict(&out, &c->items[i], &all[i], kv, arena);
    return out;
}

/* ---- drafts ---- */

/* A name with a final slash is only that of a folder. Unrelated directories can share it, so their
 * objects have to tell them apart. */
static bool is_own_draft(const struct directory_request *q, const struct draft *d,
                         struct arena *arena)
{
    struct change_set proposed = { .world = q->changes.world };
    if (q->name.data[q->name.len - 1] != '/')
        return true;
    draft_parse_changes(&proposed, d, arena);
    for (size_t i = 0; i < proposed.n; i++)
        if (change_set_find(&q->defined, proposed.items[i].key) ||
            change_set_find(&q->changes, proposed.items[i].key))
            return true;
    return false;
}

bool directory_find_open_draft(const struct directory_request *q, const struct kv *kv,
                               struct span user, struct arena *arena, struct draft *out)
{
    struct kv_range_result all = list(kv, KEYS_DRAFT, arena);
    struct buf b;
    struct jsonw start = { .out = &b };
    buf_open(&b, arena->alloc);
    jsonw_object(&start); /* A draft's record starts with this field, so others need no parsing. */
    jsonw_put_text(&start, "directory", q->name);
    struct span mark = arena_take(arena, &b);
    for (size_t i = all.n; i-- > 0;) {
        const struct kv_version *v = all.items[i];
        int64_t id;
        if (span_starts(kv_value(v), mark) && span_equal(kv_author(kv, v), user) &&
            number_read(span_from(kv_key(v), keys_prefix(KEYS_DRAFT).len), &id) &&
            draft_find(kv, id, arena, out) && is_own_draft(q, out, arena))
            return out->state <= DRAFT_SCHEDULED;
    }
    return false;
}

bool directory_draft_is_current(const struct directory_request *q, const struct kv *kv,
                                const struct draft *d, struct arena *arena)
{
    struct change_set proposed = { .world = q->changes.world };
    draft_parse_changes(&proposed, d, arena);
    for (size_t i = 0; i < proposed.n; i++) {
        const struct change *x = &proposed.items[i], *wanted = change_set_find(&q->changes, x->key);
        if (!wanted || wanted->deletes != x->deletes || wanted->type != x->type ||
            !span_equal(wanted->value, x->value) || draft_base_key_was_modified(d, i, kv, x))
            return false;
    }
    return proposed.n == q->changes.n;
}

/* ---- recording ---- */

struct change_set directory_list_applied(const struct directory_request *q, const struct kv *kv,
                                         struct arena *arena)
{
    const struct kv_version *record =
        kv_get(kv, ARENA_JOIN(arena, keys_prefix(KEYS_DIRECTORY), q->name), 0);
    struct change_set own = { .n = 0 };
    struct entry e;
    struct span origin = ORIGIN_NONE;
    for (struct span rest = arena_copy(arena, as_change(record).value); next_entry(&rest, &e);) {
        if (is_origin(e.key))
            origin = e.key;
        else
            change_set_add_item(&own, arena)->key = e.key;
    }
    if (!span_equal(origin, origin_of(q)))
        own.n = 0;
    change_set_sort_by_key(&own, arena);
    return own;
}

struct recorder {
    const struct directory_request *q;
    const struct kv *kv;
    struct change_set defined; /* `there` marks the objects that have an entry in some record */
    size_t renewed;
};

/* True if the caller may write or publish the object, or if `proposing` is set, propose it. */
static bool may_change(const struct recorder *r, struct span key, bool proposing)
{
    struct change_set one = { .world = r->q->changes.world, .n = 1 };
    struct request put = { .type = REQUEST_PUT, .put = { .key = key } };
    one.items = &(struct change){ .key = key };
    return config_authorize(one.world, &put) == ERR_OK || draft_authorize_publish(&one) == ERR_OK ||
           role_for(one.world, key) == PROJECT_OWNER ||
           (proposing && draft_check_permission_to_propose(&one, SPAN_NONE) == ERR_OK);
}

/* The entry of an untouched object stays the same, so that an idle apply writes nothing. */
static struct entry renew(struct recorder *r, struct entry e)
{
    r->renewed++;
    if (r->q->is_stamped)
        return e;
    const struct kv_version *v = kv_get(r->kv, e.key, 0);
    const struct change *pending = change_set_find(&r->q->changes, e.key);
    int64_t checksum = pending ? checksum_of(pending) : rollout_value_checksum(v);
    if (pending || checksum != e.checksum || (v && kv_updated_ms(v) > e.since_ms))
        e.since_ms = pending && r->q->checked_ms && r->q->checked_ms < r->q->changes.now_ms
                         ? r->q->checked_ms
                         : r->q->changes.now_ms;
    e.checksum = checksum;
    return e;
}

static void add_new_entries(struct recorder *r, struct buf *b)
{
    for (size_t i = 0; i < r->defined.n; i++) {
        const struct change *x = &r->defined.items[i];
        /* Who may only propose cannot claim an object that exists. */
        bool creates = change_set_find(&r->q->changes, x->key) && !kv_get(r->kv, x->key, 0);
        if (!x->there && !(i && span_equal(x[-1].key, x->key)) && may_change(r, x->key, creates))
            add_entry(b, renew(r, (struct entry){ .key = x->key }));
    }
}

/* A record that keeps entries of another export belongs to neither. */
static struct span next_origin(const struct recorder *r, struct span stored, bool has_leftovers)
{
    struct span own = origin_of(r->q);
    if (!r->renewed || span_equal(own, stored))
        return stored;
    return has_leftovers ? ORIGIN_MIXED : own;
}

static struct span rewrite(struct recorder *r, struct span rest, bool own, struct arena *arena)
{
    struct entry e;
    struct span origin = ORIGIN_NONE;
    bool has_leftovers = false;
    struct buf b;
    buf_open(&b, arena->alloc);
    while (next_entry(&rest, &e)) {
        if (is_origin(e.key)) {
            origin = e.key;
            continue;
        }
        struct change *x = change_set_find(&r->defined, e.key);
        /* An object keeps its entry while its deletion is only proposed. */
        bool leaves = own ? !x && !change_set_find(&r->q->changes, e.key) : x && r->q->forced;
        if (leaves && may_change(r, e.key, own && !kv_get(r->kv, e.key, 0)))
            continue;
        has_leftovers |= leaves;
        bool renews = own && !leaves && !(r->q->is_stamped && r->renewed);
        add_entry(&b, renews && may_change(r, e.key, true) ? renew(r, e) : e);
        if (x)
            x->there = true;
    }
    if (own) {
        add_new_entries(r, &b);
        origin = next_origin(r, origin, has_leftovers);
    }
    if (b.len && !span_equal(origin, ORIGIN_NONE))
        add_entry(&b, (struct entry){ .key = origin });
    return arena_take(arena, &b);
}

/* `others` counts the records if this would add one, and is 0 otherwise. */
static bool is_full(const struct recorder *r, size_t others, size_t bytes, struct arena *arena)
{
    return bytes > DIRECTORIES_BYTES_MAX || others >= DIRECTORIES_MAX ||
           (others && fair_share_is_reached(r->q->changes.world, r->kv, keys_prefix(KEYS_DIRECTORY),
                                            DIRECTORIES_MAX * (r->q->is_stamped ? 2 : 1), arena));
}

/* Returns the number of operations, 0 or 1. `has_record` says whether the record will exist. */
static size_t plan_stamp(const struct recorder *r, bool has_record, struct arena *arena,
                         struct kv_op *out)
{
    const struct directory_request *q = r->q;
    struct span key = stamp_key(q, arena);
    const struct kv_version *old = kv_get(r->kv, key, 0);
    struct buf b;
    *out = (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = key } };
    if (!has_record || !q->is_stamped || !r->renewed)
        return old && !has_record;
    buf_open(&b, arena->alloc);
    for (size_t i = 0; i < q->changes.n; i++)
        add_entry(&b, (struct entry){ q->changes.items[i].key, checksum_of(&q->changes.items[i]),
                                      q->checked_ms });
    *out =
        (struct kv_op){ .type = KV_OP_PUT, .put = { .key = key, .value = arena_take(arena, &b) } };
    return !old || old->mod_revision < q->newest_revision ||
           !kv_value(old).len != !out->put.value.len;
}

enum err directory_plan_record(struct directory_request *q, const struct kv *kv,
                               struct arena *arena, struct kv_txn *out, const char **detail)
{
    struct recorder r = { .q = q, .kv = kv, .defined = q->defined };
    struct kv_range_result all = list(kv, KEYS_DIRECTORY, arena);
    struct span key = ARENA_JOIN(arena, keys_prefix(KEYS_DIRECTORY), q->name);
    const struct kv_version *own = kv_get(kv, key, 0);
    struct kv_op *ops = ARENA_ARRAY(arena, struct kv_op, all.n + 2);
    struct kv_compare *compares = ARENA_ARRAY(arena, struct kv_compare, all.n + 2);
    size_t n = 0, bytes = 0;
    bool has_record = false;
    for (size_t i = 0; i < r.defined.n; i++)
        r.defined.items[i].there = false;
    change_set_sort_by_key(&q->changes, arena);
    /* The directory's own record comes last, because it gets only what no other one keeps. */
    for (size_t i = 0; i <= all.n; i++) {
        const struct kv_version *v = i < all.n ? all.items[i] : own;
        if (i < all.n && v == own)
            continue;
        struct span old = as_change(v).value, now = rewrite(&r, old, i == all.n, arena);
        struct span at = v ? arena_copy(arena, kv_key(v)) : key;
        bytes += now.len;
        has_record = now.len > 0;
        if (span_equal(old, now))
            continue;
        compares[n] = mod_revision_equals(at, v ? v->mod_revision : 0);
        ops[n++] = now.len ? (struct kv_op){ .type = KV_OP_PUT, .put = { .key = at, .value = now } }
                           : (struct kv_op){ .type = KV_OP_DELETE, .del = { .key = at } };
    }
    compares[n] = config_prefix_unchanged(kv, KEYS_DIRECTORY);
    *out = (struct kv_txn){ .compares = compares,
                            .n_compares = n + 1,
                            .success = ops,
                            .n_success = n + plan_stamp(&r, has_record, arena, ops + n) };
    *detail = "permission denied: this needs write on the directory's objects";
    if (r.defined.n && !r.renewed && !n)
        return ERR_PERMISSION_DENIED;
    *detail = "the records of directories are full; apply unused directories without objects";
    return n && r.defined.n && is_full(&r, own ? 0 : all.n, bytes, arena) ? ERR_QUOTA_EXCEEDED
                                                                          : ERR_OK;
}
