/* Turns a write into events. The table `sources` says which keys have any. */
#include "core/event/event_int.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "core/config/config.h"
#include "core/flagset/flagset.h"
#include "core/flagset/segment.h"
#include "core/journal/journal.h"
#include "core/project/ca_grant.h"
#include "core/project/share.h"
#include "wire/jdoc/jdoc.h"

struct events event_list_of_one(struct event e, struct arena *arena)
{
    struct events out = { ARENA_NEW(arena, struct event), 1 };
    out.items[0] = e;
    return out;
}

struct event_keys event_keys_of_one(struct span key, struct arena *arena)
{
    struct span *item = ARENA_NEW(arena, struct span);
    *item = key;
    return (struct event_keys){ item, 1 };
}

/* This hash is the same in all releases, so a paging cursor is valid on every member. */
int64_t event_entry_id(struct span object, int64_t number)
{
    return (int64_t)((hash_bytes_xxh3(object, 0) >> 5) + (uint32_t)number + 1);
}

const struct jdoc *event_parse_object(const struct kv_version *v, struct arena *arena)
{
    struct jdoc *doc;
    struct jdoc_fault fault;
    bool good = v && jdoc_read_large(kv_value(v), arena, &doc, &fault) == ERR_OK;
    return good && doc->type == JDOC_OBJECT ? doc : NULL;
}

/* ---- the names in a key; e->object begins as the key without its prefix ---- */

static void name_owned(struct event *e)
{
    e->project = project_name_of(e->object);
}

static void name_value(struct event *e)
{
    e->environment = span_cut(&e->object, '/');
    if (e->kind == EVENT_FLAG_CREATED && segment_strip_suffix(&e->object))
        e->kind = EVENT_SEGMENT_CREATED;
    name_owned(e);
}

static void name_guard(struct event *e)
{
    struct span prefix = SPAN(PROJECT_GUARD_PREFIX);
    e->project = span_starts(e->object, prefix) ? span_from(e->object, prefix.len)
                                                : project_name_of(e->object);
}

static void name_project(struct event *e)
{
    e->project = e->object;
}

static void name_in_project(struct event *e)
{
    e->project = span_cut(&e->object, '/');
}

static void name_secret(struct event *e)
{
    e->project = e->name_space = span_cut(&e->object, '/');
}

static void name_account(struct event *e)
{
    e->project = project_of_key_account(e->object);
}

/* ---- objects whose writes say more than created, changed or deleted ---- */

static struct events derive_flag(const struct event_write *w)
{
    struct event e = w->base;
    bool compares = e.kind == EVENT_FLAG_CHANGED && w->before;
    bool off = compares && flagset_is_flag_switched_off(kv_value(w->now), w->arena);
    if (compares && off != flagset_is_flag_switched_off(kv_value(w->before), w->arena))
        e.kind = off ? EVENT_FLAG_SWITCHED_OFF : EVENT_FLAG_SWITCHED_ON;
    return event_list_of_one(e, w->arena);
}

/* A setting that is unset keeps its record, without a value. A value with a URL is left out,
 * because any part of a URL can be a credential. */
static struct events derive_setting(const struct event_write *w)
{
    struct event e = w->base;
    const struct jdoc *now = event_parse_object(w->now, w->arena);
    struct span value = jdoc_get_text(now, "value");
    e.kind = jdoc_get(now, "value") ? EVENT_SETTING_SET : EVENT_SETTING_UNSET;
    e.number = 0;
    e.reason = jdoc_get_text(now, "reason");
    if (!span_contains(value, SPAN("://")) && value.len <= EVENT_DETAILS_MAX)
        e.details = value;
    return event_list_of_one(e, w->arena);
}

static bool is_maintained(const struct kv_version *v, struct arena *arena)
{
    return jdoc_get_bool(event_parse_object(v, arena), "on");
}

/* Maintenance that has ended keeps its record, until the instance is removed. */
static struct events derive_maintenance(const struct event_write *w)
{
    struct event e = w->base;
    bool was = is_maintained(w->before, w->arena), is = is_maintained(w->now, w->arena);
    e.kind = !is   ? EVENT_MAINTENANCE_DELETED
             : was ? EVENT_MAINTENANCE_CHANGED
                   : EVENT_MAINTENANCE_CREATED;
    return w->before && !was && !is ? (struct events){ NULL, 0 } : event_list_of_one(e, w->arena);
}

/* No role of a project may read a target's key, which has its URL. */
static struct events derive_target(const struct event_write *w)
{
    struct event e = w->base;
    e.keys.n = 0;
    return event_list_of_one(e, w->arena);
}

/* An ended share may keep its record. A share has an event for its owner, and then one for its
 * reader. */
static struct events derive_share(const struct event_write *w)
{
    struct events out = { ARENA_ARRAY(w->arena, struct event, 2), 0 };
    struct event e = w->base;
    struct share s;
    bool ends = w->now->tombstone || span_is(kv_value(w->now), SHARE_ENDED);
    if (!share_key_parse(e.key, &s) ||
        (ends && w->before && span_is(kv_value(w->before), SHARE_ENDED)))
        return out;
    e.kind = ends ? EVENT_SHARE_DELETED : EVENT_SHARE_CREATED;
    e.object = s.name;
    e.keys = event_keys_of_one(e.key, w->arena);
    e.details = arena_format_span(w->arena, "a %s of project %.*s, with project %.*s",
                                  share_kind_words[s.kind], SPAN_ARG(s.owner), SPAN_ARG(s.reader));
    for (; out.n < 2; out.n++) {
        out.items[out.n] = e;
        out.items[out.n].project = out.n ? s.reader : s.owner;
    }
    return out;
}

/* A key has the CA's storage name, which can differ from its name. No role may read these keys. */
static struct events derive_pki(const struct event_write *w)
{
    struct event e = w->base;
    struct span rest = w->rest, ca = span_cut(&rest, '/');
    const struct kv_version *path =
        kv_get(w->kv, ARENA_JOIN(w->arena, SPAN("confman/vault/store/"), ca),
               w->now->mod_revision - w->now->tombstone);
    ca = path ? kv_value(path) : ca;
    struct span role = span_cut(&rest, '/');
    enum event_kind created = role.len ? EVENT_CA_ROLE_CREATED : EVENT_CA_CREATED;
    e.kind = rest.len ? EVENT_CERTIFICATE_REVOKED
                      : created + (w->now->tombstone ? 2 : !kv_is_creation(w->now));
    e.object = rest.len ? rest : role.len ? role : ca;
    e.project = project_split_grant_name(role, &e.environment);
    e.details = role.len ? ARENA_JOIN(w->arena, SPAN("CA "), ca) : SPAN_NONE;
    return rest.len && (w->now->tombstone || w->before) ? (struct events){ NULL, 0 }
                                                        : event_list_of_one(e, w->arena);
}

/* ---- the sources ---- */

#define NO_OBJECT EVENT_KINDS

/* `created` is the first of an OBJECT's three rows in event.def. Such a source needs no `derive`,
 * unless its events say more, or it has other rows. */
static const struct source {
    enum keys_prefix_id prefix;
    enum event_kind created;
    void (*name)(struct event *e);
    struct events (*derive)(const struct event_write *w);
} sources[] = {
    { KEYS_CONFIG, EVENT_CONFIG_CREATED, name_value, NULL },
    { KEYS_FLAG, EVENT_FLAG_CREATED, name_value, derive_flag },
    { KEYS_FLAGSET, EVENT_FLAGSET_CREATED, name_value, NULL },
    { KEYS_ENV, EVENT_ENVIRONMENT_CREATED, NULL, NULL },
    { KEYS_ENV_OWN, EVENT_ENVIRONMENT_CREATED, name_owned, NULL },
    { KEYS_SCHEMA, EVENT_SCHEMA_CREATED, name_owned, NULL },
    { KEYS_GUARD, EVENT_GUARD_CREATED, name_guard, NULL },
    { KEYS_PROJECT, EVENT_PROJECT_CREATED, name_project, NULL },
    { KEYS_METRIC, EVENT_METRIC_CREATED, name_in_project, NULL },
    { KEYS_SECRET, EVENT_SECRET_CREATED, name_secret, event_derive_secret },
    { KEYS_NAMESPACE, EVENT_NAMESPACE_CREATED, name_project, NULL },
    { KEYS_TRANSIT, EVENT_TRANSIT_KEY_CREATED, NULL, NULL },
    { KEYS_ACCOUNT, EVENT_ACCOUNT_CREATED, name_account, NULL },
    { KEYS_MAINTENANCE, EVENT_MAINTENANCE_CREATED, NULL, derive_maintenance },
    { KEYS_SETTING, EVENT_SETTING_SET, NULL, derive_setting },
    { KEYS_TARGET, EVENT_TARGET_CREATED, name_in_project, derive_target },
    { KEYS_PKI_CA, NO_OBJECT, NULL, derive_pki },
    { KEYS_PKI_ROLE, NO_OBJECT, NULL, derive_pki },
    { KEYS_PKI_REVOKED, NO_OBJECT, NULL, derive_pki },
    { KEYS_SHARE, NO_OBJECT, NULL, derive_share },
    { KEYS_DRAFT, NO_OBJECT, NULL, event_derive_draft },
    { KEYS_ROLLOUT_STATE, NO_OBJECT, NULL, event_derive_rollout },
    { KEYS_TIMELINE, NO_OBJECT, NULL, event_derive_record },
};

static const struct source *source_of(struct span key)
{
    size_t at = KEYS_RESERVED.len;
    if (key.len <= at || !keys_is_reserved(key))
        return NULL;
    for (const struct source *s = sources; s < sources + sizeof(sources) / sizeof(*s); s++)
        if (keys_prefix(s->prefix).data[at] == key.data[at] &&
            span_starts(key, keys_prefix(s->prefix)))
            return s;
    return NULL;
}

bool event_key_has_events(struct span key)
{
    return source_of(key) != NULL;
}

bool event_subject_of_key(struct span key, struct event *out)
{
    const struct source *s = source_of(key);
    if (!s || s->created == NO_OBJECT)
        return false;
    *out = (struct event){ .kind = s->created,
                           .object = span_from(key, keys_prefix(s->prefix).len),
                           .key = key };
    if (s->name)
        s->name(out);
    return true;
}

static struct events derive(const struct kv *kv, const struct kv_version *v, struct arena *arena)
{
    struct span key = kv_key(v);
    const struct source *s = source_of(key);
    struct event_write w = { .kv = kv, .arena = arena, .now = v, .base.key = key };
    if (s)
        (void)kv_versions(kv, key, v->mod_revision - 1, &w.before, 1);
    if (!s || (w.before && kv_is_same_write(v, w.before)))
        return (struct events){ NULL, 0 };
    w.before = w.before && !w.before->tombstone ? w.before : NULL;
    w.rest = span_from(key, keys_prefix(s->prefix).len);
    if (event_subject_of_key(key, &w.base)) {
        w.base.kind += v->tombstone ? 2 : kv_is_creation(v) ? 0 : 1;
        w.base.number = v->tombstone ? 0 : kv_get_cumulative_version_number(v);
        w.base.reason = change_log_get_message_for_key_version(kv, v);
        w.base.keys = event_keys_of_one(key, arena);
    }
    w.base.revision = v->mod_revision;
    w.base.at_ms = kv_updated_ms(v);
    w.base.actor = kv_author(kv, v);
    return s->derive ? s->derive(&w) : event_list_of_one(w.base, arena);
}

/* ---- the past ---- */

struct events events_of_past_write(const struct kv *kv, const struct kv_version *write,
                                   struct arena *arena)
{
    return span_starts(kv_key(write), keys_prefix(KEYS_ROLLOUT_STATE)) ? (struct events){ NULL, 0 }
                                                                       : derive(kv, write, arena);
}

struct events events_outline_log(const struct kv *kv, const struct kv_version *v,
                                 struct arena *arena)
{
    if (v && span_starts(kv_key(v), keys_prefix(KEYS_SECRET)))
        return event_read_secret_log(v, arena);
    if (v && span_starts(kv_key(v), keys_prefix(KEYS_ROLLOUT_STATE)) &&
        v == kv_get(kv, kv_key(v), 0))
        return event_read_rollout_log(kv, v, arena);
    return (struct events){ NULL, 0 };
}

struct events events_of_log(const struct kv *kv, struct span key, struct arena *arena)
{
    return span_starts(key, keys_prefix(KEYS_SECRET))
               ? event_list_compacted_versions(kv, key, arena)
               : events_outline_log(kv, kv_get(kv, key, 0), arena);
}

const struct kv_version *event_oldest_write(const struct kv *kv, struct span key)
{
    const struct kv_version *v;
    struct kv_change first;
    int64_t compact = kv_compact_revision(kv);
    if (compact > 0 && kv_versions(kv, key, compact, &v, 1))
        return v;
    return kv_history_key(kv, key, &(struct kv_cursor){ compact, 0 }, &first, 1) ? first.now : NULL;
}

struct event event_of_journal_entry(const struct journal_entry *entry)
{
    static const enum event_kind kinds[] = {
#define JOURNAL(number, NAME, kind, action, page, sentence) [number] = EVENT_##NAME,
#include "core/journal/journal.def"
#undef JOURNAL
    };
    struct event e = { .kind = kinds[entry->what],
                       .revision = entry->revision,
                       .at_ms = entry->at_ms,
                       .object = entry->name,
                       .actor = entry->who,
                       .details = entry->more };
    struct project_role role;
    /* A member's role belongs to its project. A key shows as its service account. */
    if ((e.kind == EVENT_USER_GRANT || e.kind == EVENT_USER_REVOKE) &&
        project_role_parse(e.details, &role) && !project_is_key_role(e.object, &role))
        e.project = role.project;
    return e;
}

/* ---- the present ---- */

struct span event_environment_of_secret(const struct kv *kv, const struct event *e,
                                        struct arena *arena)
{
    struct project p;
    struct span path = e->object;
    return project_load(kv, e->name_space, arena, &p)
               ? project_folder_environment(kv, &p, span_cut(&path, '/'), arena)
               : SPAN_NONE;
}

static bool is_reviewed(const struct kv *kv, const struct event *e, struct arena *arena)
{
    struct project p;
    struct project_environment found;
    return project_load(kv, e->project, arena, &p) &&
           project_find_environment(kv, &p, e->environment, arena, &found) && found.reviewed;
}

/* Sets s->reader to the next project with which s->owner shares anything. */
static bool find_next_reader(const struct kv *kv, struct share *s, struct arena *arena)
{
    struct span prefix = ARENA_JOIN(arena, keys_prefix(KEYS_SHARE), s->owner, SPAN("/"));
    struct span from = s->reader.len ? ARENA_JOIN(arena, prefix, s->reader, SPAN("0")) : prefix;
    struct kv_page page = { .next = from };
    while (!page.n && !page.over)
        if (kv_page(kv, page.next, kv_prefix_end(prefix, arena), kv_revision(kv), 1, arena,
                    &page) != ERR_OK)
            return false;
    struct span rest = page.n ? span_from(kv_key(page.items[0]), prefix.len) : SPAN_NONE;
    s->reader = span_contains(rest, SPAN("/")) ? span_cut(&rest, '/') : SPAN_NONE;
    return s->reader.len;
}

static bool gets_secret(const struct kv *kv, const struct share *s, struct span environment,
                        struct arena *arena)
{
    struct project reader;
    return project_load(kv, s->reader, arena, &reader) &&
           project_has(share_environments(kv, s->owner, &reader, s->kind, arena), environment);
}

/* Adds an event for each project with which the object of the only event is shared. */
static struct events add_readers(const struct kv *kv, struct events own, struct arena *arena)
{
    struct event e = own.items[0];
    enum event_kind first = event_first_of_kind(e.kind);
    struct share s = { .owner = e.project, .name = e.object };
    s.kind = share_kind_parse(span_text(event_rows[first].kind));
    if (s.kind == SHARE_KINDS || !e.project.len || (s.kind == SHARE_SECRET && e.details.len))
        return own;
    e.details = span_text(event_rows[e.kind].action);
    e.kind = EVENT_SHARE_VALUE_CHANGED;
    e.is_default = true;
    if (s.kind == SHARE_SECRET) { /* The reader's members know its name from the share. */
        span_cut(&s.name, '/');
        e.reason_keys = e.keys;
        e.keys.n = 0;
    }
    for (size_t room = 1; find_next_reader(kv, &s, arena);) {
        if (!share_is_live(kv, s, arena) ||
            (s.kind == SHARE_SECRET && !gets_secret(kv, &s, e.environment, arena)))
            continue;
        if (own.n == room)
            own.items =
                memcpy(ARENA_ARRAY(arena, struct event, room *= 2), own.items, own.n * sizeof(e));
        e.project = s.reader;
        own.items[own.n++] = e;
    }
    return own;
}

struct events events_of_write(const struct kv *kv, const struct kv_version *write,
                              struct arena *arena)
{
    struct events all = derive(kv, write, arena);
    for (struct event *e = all.items; all.n && e < all.items + all.n; e++) {
        if (e->kind != EVENT_PROJECT_DELETED && !(e->project.len && project_exists(kv, e->project)))
            e->project = SPAN_NONE;
        if (e->name_space.len)
            e->environment = event_environment_of_secret(kv, e, arena);
        e->is_default = event_rows[e->kind].told <= EVENT_TOLD_DEFAULT &&
                        (e->kind != EVENT_FLAG_SWITCHED_OFF || is_reviewed(kv, e, arena)) &&
                        (e->kind != EVENT_SHARE_DELETED || (e != all.items && e->project.len));
    }
    return all.n == 1 ? add_readers(kv, all, arena) : all;
}
