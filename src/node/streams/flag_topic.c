/* Keeps the compiled flags of each audience current, and sends them to its subscribers. */
#include "node/streams/flag_topic.h"
#include "api/rest/flag/scope.h"
#include "base/check.h"
#include "base/text.h"
#include "base/vec.h"
#include "core/flagrule/flagrule.h"
#include "core/flagset/recent.h"

enum {
    SEND_BUDGET_US = 2000,
    SERVED_MIN = 16, /* subscribers in one step, whatever time is left */
    RETRY_MS = 50,   /* for a subscriber that waits for space in its queue, or for a read index */
    /* How long a member without a leader keeps a subscription that began during the outage. */
    STAY_MS = 30000,
};

struct audience {
    struct audience *next;
    struct flag_subscription *first;
    /* A round visits each subscriber. It starts where the last one ended, so that frequent changes
     * do not keep the last subscribers waiting. */
    struct flag_subscription *cursor;
    size_t n, unvisited;
    struct buf key; /* the environment, and then the readable ranges */
    size_t environment_len;
    struct flagrule_bundle *bundle; /* NULL before the first build */
    struct flagrule_bundle *draft;  /* an incomplete build of the next one, or NULL */
    struct buf levels;              /* the environment and its ancestors, each with its size */
    uint64_t epoch;                 /* of the flag cache, when `bundle` was last found current */
    bool has_waiters;
};

struct flag_subscription {
    struct flag_subscription *sibling; /* of the same stream */
    struct flag_subscription *next, *prev;
    struct push_stream *stream;
    struct audience *audience;
    int64_t id, since_ms;
    uint64_t barrier; /* the read barrier to pass before the first message; 0 for none */
    /* What the client has, and what the messages that it is being sent will give it. */
    struct flagrule_bundle *has, *gets;
    struct flagrule_cursor cursor;
    int64_t revision; /* of `gets` */
    uint64_t digest;  /* of the flags that the client came with; 0 for none */
};

struct flag_topic {
    struct audience *audiences;
    struct alloc alloc;          /* of the bundles */
    uint64_t epoch, permissions; /* the versions that all audiences are known to have seen */
    bool due, retry_is_set;
    struct loop_timer retry;
    int64_t n_subscriptions;
    /* The last message body, which the audience's next subscriber most likely needs too. */
    struct {
        struct flagrule_bundle *from, *to;
        struct flagrule_cursor start, end;
        bool needed;
        struct buf text;
    } last;
};

static struct flag_topic *topic_of(const struct node *n)
{
    return n->state.streams->subscriptions->flags;
}

static struct span environment_of(const struct audience *a)
{
    return span_of(a->key.data, a->environment_len);
}

static uint64_t permissions_version(const struct node *n)
{
    return auth_enabled(n->machine.auth) ? auth_revision(n->machine.auth) + 1 : 0;
}

static void replace(struct flagrule_bundle **holder, struct flagrule_bundle *bundle)
{
    if (bundle)
        flagrule_retain(bundle);
    flagrule_release(*holder);
    *holder = bundle;
}

static void start_round(struct node *n, struct audience *a)
{
    a->unvisited = a->n;
    a->has_waiters = false;
    topic_of(n)->due = true;
    node_schedule_immediate_loop_iteration(n);
}

/* ---- permissions ---- */

static bool may_read(struct push_stream *s, struct span key, struct span end)
{
    return push_check_read_permission(s, &(struct push_range){ key, end }, 1) == ERR_OK;
}

/* Appends the parts of all environments' flags and shared rules that the user may read. */
static void write_readable_ranges(struct push_stream *s, struct buf *out)
{
    struct node *n = s->call->node;
    struct push_range all =
        push_get_enclosing_range(&(struct delivery_scope){ .kind = DELIVERY_FLAGS });
    struct auth_permission p = { .range_end = all.key };
    if (may_read(s, all.key, all.end)) {
        buf_sized(out, all.key);
        buf_sized(out, all.end);
        return;
    }
    struct span user = stream_get_user(s->call, &s->user);
    while (user.len && !span_equal(p.range_end, all.end) &&
           auth_first_readable(n->machine.auth, user, p.range_end, all.end, &n->turn, &p)) {
        buf_sized(out, p.key);
        buf_sized(out, p.range_end);
    }
}

struct access {
    struct flag_reader reader;
    struct span levels[FLAGSET_LEVELS_MAX];
    struct arena *arena;
    bool reads_all, reads_some, reads_shared;
};

static void read_access(struct push_stream *s, const struct flagset *set, struct arena *arena,
                        struct access *x)
{
    const struct machine *m = &s->call->node->machine;
    struct span user = stream_get_user(s->call, &s->user);
    struct auth_permission first;
    *x = (struct access){ .reader = { m->auth, m->kv, user, x->levels, flagset_levels(set) },
                          .arena = arena,
                          .reads_all = true,
                          .reads_shared = true };
    for (size_t i = 0; i < x->reader.n_levels; i++) {
        x->levels[i] = flagset_level(set, i);
        struct span flags = flagset_key(arena, x->levels[i], SPAN_NONE);
        struct span end = kv_prefix_end(flags, arena);
        struct span shared = flagset_shared_key(arena, x->levels[i]);
        bool all = may_read(s, flags, end);
        x->reads_all &= all;
        x->reads_some |=
            all || (user.len && auth_first_readable(m->auth, user, flags, end, arena, &first));
        x->reads_shared &= !kv_get(m->kv, shared, 0) || may_read(s, shared, SPAN_NONE);
    }
}

static bool may_miss(void *context, struct span name)
{
    const struct access *x = context;
    return x->reads_all ||
           flag_scope_has_key(&x->reader, flagset_key(x->arena, x->levels[0], name));
}

/* Returns false if there are too many. */
static bool list_flags(const struct access *x, const struct flagset *set, struct flagset_part *out)
{
    if (!x->reads_all)
        return flag_scope_list(&x->reader, x->arena, out);
    struct span *names = ARENA_ARRAY(x->arena, struct span, flagset_count(set) + 1);
    for (size_t i = 0; i < flagset_count(set); i++)
        names[i] = flagset_name(set, i);
    *out = (struct flagset_part){ .names = names, .n = flagset_count(set) };
    return !flagset_over(set);
}

/* ---- audiences ---- */

/* An audience without subscribers is freed by the next step. */
static void leave_audience(struct flag_subscription *u)
{
    struct audience *a = u->audience;
    a->n--;
    if (a->cursor == u)
        a->cursor = u->next;
    *(u->prev ? &u->prev->next : &a->first) = u->next;
    if (u->next)
        u->next->prev = u->prev;
    topic_of(u->stream->call->node)->due |= !a->first;
}

/* Moves the subscription to the audience that has its user's permissions. */
static void join_audience(struct flag_subscription *u, struct span environment)
{
    struct node *n = u->stream->call->node;
    struct flag_topic *x = topic_of(n);
    struct audience *a = x->audiences;
    struct buf key;
    buf_open(&key, &n->alloc);
    buf_span(&key, environment);
    write_readable_ranges(u->stream, &key);
    while (a &&
           (a->environment_len != environment.len || !span_equal(buf_all(&a->key), buf_all(&key))))
        a = a->next;
    if (a) {
        buf_close(&key);
    } else {
        a = mem_zero(&n->alloc, sizeof(*a));
        *a = (struct audience){ .next = x->audiences,
                                .key = key,
                                .environment_len = environment.len };
        buf_open(&a->levels, &n->alloc);
        x->audiences = a;
    }
    if (a == u->audience)
        return;
    if (u->audience)
        leave_audience(u);
    u->audience = a;
    u->prev = NULL;
    u->next = a->first;
    if (u->next)
        u->next->prev = u;
    a->first = u;
    a->n++;
    start_round(n, a);
}

static void drop(struct flag_subscription *u)
{
    struct push_stream *s = u->stream;
    struct node *n = s->call->node;
    struct flag_subscription **at = &s->flags;
    while (*at != u)
        at = &(*at)->sibling;
    *at = u->sibling;
    s->n--;
    topic_of(n)->n_subscriptions--;
    leave_audience(u);
    flagrule_release(u->has);
    flagrule_release(u->gets);
    mem_free(&n->alloc, u, sizeof(*u));
}

static void end_with(struct flag_subscription *u, enum push_server_type type, enum err e,
                     const char *detail)
{
    push_send_error(u->stream, type, &u->id, e, detail);
    drop(u);
}

static void deny(struct flag_subscription *u)
{
    struct node *n = u->stream->call->node;
    struct span flags = flagset_key(&n->turn, environment_of(u->audience), SPAN_NONE);
    struct push_range range = { flags, kv_prefix_end(flags, &n->turn) };
    enum err e = push_check_read_permission(u->stream, &range, 1);
    n->metrics.watch_denied++;
    end_with(u, PUSH_DENIED, e == ERR_OK ? ERR_PERMISSION_DENIED : e,
             e == ERR_PERMISSION_DENIED ? push_explain_denial(u->stream, &range, 1) : NULL);
}

static void follow_permissions(struct node *n)
{
    struct flag_topic *x = topic_of(n);
    if (x->permissions == permissions_version(n))
        return;
    x->permissions = permissions_version(n);
    for (struct push_stream *s = n->state.streams->subscriptions->streams; s; s = s->next)
        for (struct flag_subscription *u = s->flags, *next; u; u = next) {
            struct audience *before = u->audience;
            next = u->sibling;
            join_audience(u, environment_of(before));
            /* The rest of a series of messages could have flags that the user may not read. */
            if (u->gets && u->audience != before)
                end_with(u, PUSH_ERROR, ERR_CONFLICT,
                         "the permissions changed while the flags were sent; subscribe again");
        }
}

/* Returns a stream whose permissions stand for the audience. It ends the subscriptions before it,
 * which have lost their credentials. */
static struct push_stream *representative(struct node *n, struct audience *a)
{
    while (a->first && auth_enabled(n->machine.auth) &&
           !stream_get_user(a->first->stream->call, &a->first->stream->user).len)
        deny(a->first);
    return a->first ? a->first->stream : NULL;
}

static bool has_level(const struct audience *a, struct span environment)
{
    for (struct span rest = buf_all(&a->levels), level; span_sized(&rest, SIZE_MAX, &level);)
        if (span_equal(level, environment))
            return true;
    return false;
}

/* True if the audience may read a flag of this name in one of its levels. */
static bool may_have_flag(const struct audience *a, struct span name, struct arena *arena)
{
    for (struct span rest = buf_all(&a->levels), level; span_sized(&rest, SIZE_MAX, &level);) {
        struct span key = flagset_key(arena, level, name), first, end;
        struct span ranges = span_from(buf_all(&a->key), a->environment_len);
        while (span_sized(&ranges, SIZE_MAX, &first) && span_sized(&ranges, SIZE_MAX, &end) &&
               span_compare(first, key) <= 0)
            if (span_compare(key, end) < 0)
                return true;
    }
    return false;
}

typedef VEC(struct span) names;

/* Lists in order the audience's flags that have changed since its bundle was current. Returns false
 * if a change can affect other flags too. */
static bool list_changes(struct node *n, const struct audience *a, names *out)
{
    const struct flagsets *cache = config_get_flag_cache(n);
    for (uint64_t epoch = a->epoch; epoch < flagsets_epoch(cache); epoch++) {
        struct flagset_change c = flagsets_change_after(cache, epoch);
        if (c.environment.len && !has_level(a, c.environment))
            continue;
        if (!c.name.len || flagrule_depends_on(a->bundle, c.name, c.is_segment))
            return false;
        if (c.is_segment || !may_have_flag(a, c.name, &n->turn) ||
            span_list_contains(out->items, out->n, c.name))
            continue;
        VEC_PUSH(out, &n->alloc, c.name);
        for (size_t i = out->n - 1; i && span_compare(out->items[i - 1], c.name) > 0; i--) {
            out->items[i] = out->items[i - 1];
            out->items[i - 1] = c.name;
        }
    }
    return true;
}

/* Returns NULL if the audience needs a full build. */
static struct flagrule_bundle *update(struct node *n, const struct audience *a,
                                      struct flagrule_reader reader, const names *changed)
{
    const struct access *x = reader.context;
    reader.part = flag_scope_select(x->reads_all ? NULL : &x->reader, reader.set, changed->items,
                                    changed->n, x->arena);
    return flagrule_update(&reader, a->bundle, changed->items, changed->n,
                           &n->metrics.flag_rules_compiled);
}

/* `changed` is NULL if any flag may have changed. */
static void build(struct node *n, struct audience *a, const names *changed, struct arena *arena)
{
    struct flagset *set = flagsets_get(config_get_flag_cache(n), n->machine.kv, environment_of(a));
    struct push_stream *s = representative(n, a);
    struct access access;
    if (!s)
        return;
    read_access(s, set, arena, &access);
    struct flagrule_reader reader = {
        .set = set, .reads_shared = access.reads_shared, .may_miss = may_miss, .context = &access
    };
    while (a->first && !access.reads_some)
        deny(a->first);
    struct flagrule_bundle *next = a->first && changed ? update(n, a, reader, changed) : NULL;
    const char *refusal = NULL;
    if (!a->bundle && !a->draft && topic_of(n)->alloc.used > (size_t)n->params.flag_cache_bytes)
        refusal = "this member has no memory for more compiled flags; raise --flag-cache-bytes";
    else if (a->first && !next && !list_flags(&access, set, &reader.part))
        refusal = "a subscription has at most 10,000 flags; use a key of one project";
    while (a->first && refusal) /* After a denial, an SDK evaluates each flag on the server. */
        end_with(a->first, PUSH_DENIED, ERR_ANSWER_TOO_LARGE, refusal);
    if (!a->first)
        return;
    if (!next)
        next = flagrule_build(&reader, a->draft ? a->draft : a->bundle, &topic_of(n)->alloc,
                              &n->metrics.flag_rules_compiled);
    replace(&a->draft, flagrule_is_complete(next) ? NULL : next);
    if (!a->draft) {
        replace(&a->bundle, next);
        buf_reset(&a->levels);
        for (size_t i = 0; i < access.reader.n_levels; i++)
            buf_sized(&a->levels, access.levels[i]);
        start_round(n, a);
    }
    flagrule_release(next);
}

static bool is_current(const struct node *n, const struct audience *a)
{
    return a->bundle && !a->draft && a->epoch == flagsets_epoch(config_get_flag_cache(n));
}

static void refresh(struct node *n, struct audience *a)
{
    names changed = { 0 };
    bool is_listed = a->bundle && !a->draft && list_changes(n, a, &changed);
    a->epoch = flagsets_epoch(config_get_flag_cache(n));
    if (!is_listed || changed.n) {
        struct arena arena;
        arena_open(&arena, &n->alloc);
        build(n, a, is_listed ? &changed : NULL, &arena);
        arena_close(&arena);
    }
    VEC_CLOSE(&changed, &n->alloc);
}

static void free_audience(struct node *n, struct audience *a)
{
    CHECK(!a->first);
    flagrule_release(a->bundle);
    flagrule_release(a->draft);
    buf_close(&a->key);
    buf_close(&a->levels);
    mem_free(&n->alloc, a, sizeof(*a));
}

/* ---- sending ---- */

static void forget_last_message(struct flag_topic *x)
{
    replace(&x->last.from, NULL);
    replace(&x->last.to, NULL);
    buf_shrink(&x->last.text, KEEP_BYTES);
}

static void send_message(struct node *n, struct flag_subscription *u)
{
    struct flag_topic *x = topic_of(n);
    const struct flagrule_cursor *start = &x->last.start;
    if (x->last.from != u->has || x->last.to != u->gets || start->from != u->cursor.from ||
        start->to != u->cursor.to || start->started != u->cursor.started) {
        replace(&x->last.from, u->has);
        replace(&x->last.to, u->gets);
        x->last.start = x->last.end = u->cursor;
        buf_reset(&x->last.text);
        x->last.needed = flagrule_encode(u->has, u->gets, &x->last.end, &x->last.text);
        buf_u8(&x->last.text, '}');
    }
    u->cursor = x->last.end;
    if (!x->last.needed)
        return;
    struct buf *head = push_get_message_buffer(u->stream);
    push_begin_message(PUSH_FLAGS, u->id, head);
    /* The name of an environment needs no escaping. */
    buf_format(head, "\"revision\":%lld,\"environment\":\"%.*s\",", (long long)u->revision,
               SPAN_ARG(environment_of(u->audience)));
    push_send_message(u->stream, PUSH_FLAGS, 0, buf_all(head), buf_all(&x->last.text));
    admit_charge_stream_bytes(u->stream->call, x->last.text.len);
    n->metrics.push_flags++;
}

/* As with configs, the first message waits a moment for a read index, so that a client that comes
 * from another member does not go back to older flags. Many flags at once get less of the
 * queues' memory than changes do, so that new clients cannot delay established ones. */
static bool is_ready(struct node *n, struct flag_subscription *u)
{
    if (u->barrier && !read_barrier_has_passed(n, u->barrier) &&
        loop_now_ms(n->loop) - u->since_ms < CALL_CONFIRM_MS)
        return false;
    u->barrier = 0;
    return push_has_queue_space(u->stream) &&
           (u->has || flagrule_size(u->audience->bundle) <= ANSWER_SMALL_BYTES ||
            admit_has_space_for_new_stream(n));
}

/* Sends at most one message. Returns true if the subscriber can take another one now. */
static bool serve(struct node *n, struct flag_subscription *u)
{
    struct audience *a = u->audience;
    if (!u->gets && u->has == a->bundle)
        return false;
    if (!is_ready(n, u)) {
        if (!u->gets) /* It will get all flags, so that it keeps no old ones in memory. */
            replace(&u->has, NULL);
        a->has_waiters = true;
        return false;
    }
    if (!u->gets) {
        replace(&u->gets, a->bundle);
        /* A client that has these flags already gets a first message without any. */
        u->cursor = (struct flagrule_cursor){ .started = u->digest &&
                                                         u->digest == flagrule_digest(u->gets) };
        if (u->cursor.started)
            replace(&u->has, u->gets);
        u->digest = 0;
        u->revision = kv_revision(n->machine.kv);
    }
    send_message(n, u);
    if (u->cursor.done) {
        replace(&u->has, u->gets);
        replace(&u->gets, NULL);
    }
    return u->has != a->bundle || u->gets;
}

/* Returns false if the time was not enough. */
static bool serve_audience(struct node *n, struct audience *a)
{
    if (!is_current(n, a))
        refresh(n, a);
    if (a->first && a->draft)
        return false;
    /* Compiling may have used up the time, and must not keep the result from being sent. */
    for (int served = 0; a->first && a->unvisited && (served < SERVED_MIN || loop_left(n->loop));) {
        struct flag_subscription *u = a->cursor ? a->cursor : a->first;
        bool takes_more = serve(n, u);
        a->cursor = takes_more ? u : u->next;
        a->unvisited -= !takes_more;
        served++;
    }
    return !a->first || !a->unvisited;
}

bool flag_topic_step(struct node *n)
{
    struct flag_topic *x = topic_of(n);
    if (!x->audiences || !cluster_can_serve_reads(n))
        return false;
    follow_permissions(n);
    if (!x->due && x->epoch == flagsets_epoch(config_get_flag_cache(n)))
        return false;
    struct audience **at = &x->audiences;
    bool more = false, has_waiters = false;
    x->epoch = flagsets_epoch(config_get_flag_cache(n));
    loop_spend(n->loop, SEND_BUDGET_US);
    while (*at && !more) {
        struct audience *a = *at;
        bool works = a->first && (a->unvisited || !is_current(n, a));
        more = works && (!serve_audience(n, a) || !loop_left(n->loop));
        has_waiters |= a->has_waiters;
        if (a->first) {
            at = &a->next;
        } else {
            *at = a->next;
            free_audience(n, a);
        }
    }
    /* The next step begins with the audiences that have not had their turn. */
    if (*at && at != &x->audiences) {
        struct audience **end = at;
        while (*end)
            end = &(*end)->next;
        *end = x->audiences;
        x->audiences = *at;
        *at = NULL;
    }
    x->due = more;
    if (has_waiters && !x->retry_is_set)
        loop_timer_set(n->loop, &x->retry, loop_now_ms(n->loop) + RETRY_MS);
    x->retry_is_set |= has_waiters;
    if (!more)
        forget_last_message(x);
    return more;
}

void flag_topic_schedule(struct node *n)
{
    const struct flag_topic *x = topic_of(n);
    if (x->audiences && (x->epoch != flagsets_epoch(config_get_flag_cache(n)) ||
                         x->permissions != permissions_version(n)))
        node_schedule_immediate_loop_iteration(n);
}

static void on_retry(void *context)
{
    struct node *n = context;
    topic_of(n)->retry_is_set = false;
    for (struct audience *a = topic_of(n)->audiences; a; a = a->next)
        if (a->has_waiters)
            start_round(n, a);
}

/* Without a leader, this member may miss changes, so its clients should try another one. A client
 * that subscribed during the outage may already have done so. */
void flag_topic_tick(struct node *n)
{
    int64_t now_ms = loop_now_ms(n->loop), lost_ms = replica_members(n)->leaderless_ms;
    for (struct audience *a = topic_of(n)->audiences; a && cluster_is_leaderless(n); a = a->next)
        for (struct flag_subscription *u = a->first, *next; u; u = next) {
            next = u->next;
            if (u->has && (u->since_ms <= lost_ms || now_ms - u->since_ms >= STAY_MS))
                end_with(u, PUSH_ERROR, ERR_NO_LEADER, NULL);
        }
}

/* ---- subscriptions ---- */

void flag_topic_subscribe(struct push_stream *s, const struct push_message *m)
{
    struct node *n = s->call->node;
    struct flag_subscription *u = mem_zero(&n->alloc, sizeof(*u));
    struct access access;
    follow_permissions(n);
    *u = (struct flag_subscription){
        .sibling = s->flags, .stream = s, .id = m->id, .since_ms = loop_now_ms(n->loop)
    };
    if (!hex_parse_u64(m->digest, &u->digest))
        u->digest = 0;
    s->flags = u;
    s->n++;
    topic_of(n)->n_subscriptions++;
    join_audience(u, m->environment);
    read_access(s, flagsets_get(config_get_flag_cache(n), n->machine.kv, m->environment), &n->turn,
                &access);
    if (!access.reads_some) {
        deny(u);
        return;
    }
    u->barrier = replica_members(n)->alone ? 0 : read_barrier_begin(n);
    push_send_notice(s, PUSH_SUBSCRIBED, &u->id, kv_revision(n->machine.kv));
}

static struct flag_subscription *find(const struct push_stream *s, int64_t id)
{
    struct flag_subscription *u = s->flags;
    while (u && u->id != id)
        u = u->sibling;
    return u;
}

bool flag_topic_has(const struct push_stream *s, int64_t id)
{
    return find(s, id) != NULL;
}

bool flag_topic_unsubscribe(struct push_stream *s, int64_t id)
{
    struct flag_subscription *u = find(s, id);
    if (!u)
        return false;
    drop(u);
    return true;
}

void flag_topic_unsubscribe_all(struct push_stream *s)
{
    for (struct flag_subscription *u = s->flags, *next; u; u = next) {
        next = u->sibling;
        drop(u);
    }
}

bool flag_topic_is_pending(const struct push_stream *s)
{
    for (const struct flag_subscription *u = s->flags; u; u = u->sibling)
        if (u->gets || u->has != u->audience->bundle || !is_current(s->call->node, u->audience))
            return true;
    return false;
}

void flag_topic_collect_gauges(const struct node *n, struct gauges *g)
{
    g->push_flag_subscriptions = (double)topic_of(n)->n_subscriptions;
    g->flag_rules_bytes = (double)topic_of(n)->alloc.used;
    g->flag_rules_remote = 0;
    for (const struct audience *a = topic_of(n)->audiences; a; a = a->next)
        g->flag_rules_remote +=
            a->first && a->bundle ? (double)flagrule_count_remote(a->bundle) : 0;
}

void flag_topic_open(struct node *n)
{
    struct flag_topic *x = mem_zero(&n->alloc, sizeof(*x));
    n->state.streams->subscriptions->flags = x;
    x->retry = (struct loop_timer){ .callback = on_retry, .context = n };
    alloc_heap(&x->alloc);
    buf_open(&x->last.text, &n->alloc);
}

void flag_topic_close(struct node *n)
{
    struct flag_topic *x = topic_of(n);
    for (struct audience *a = x->audiences, *next; a; a = next) {
        next = a->next;
        free_audience(n, a);
    }
    forget_last_message(x);
    CHECK(x->alloc.used == 0);
    buf_close(&x->last.text);
    loop_timer_clear(n->loop, &x->retry);
    mem_free(&n->alloc, x, sizeof(*x));
}
