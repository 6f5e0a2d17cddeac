/* Calls of flagd's gRPC services. The caller needs read permission on the flags, and streams are
 * implemented as watches on them.
 *
 * Failed evaluations have flagd's status codes. ResolveAll reports a failed flag in its metadata
 * instead, and likewise a list, for which the protocol has no type. A new EventStream names all
 * readable flags, so that the provider drops them from its cache. Streams end when the
 * environment's parent changes, or when the caller loses read permission.
 *
 * ResolveInt returns any 64-bit integer exactly. ResolveAll and ResolveObject round integers above
 * 2^53, because the protocol sends their numbers as doubles. */
#include "node/call/call_int.h"
#include "api/rest/flag/scope.h"
#include "base/check.h"
#include "core/flagset/segment.h"
#include "core/rollout/rollout.h"
#include "node/call/rest/project_key.h"

static struct flagset *flagset_of_call(struct call *call)
{
    struct node *n = call->node;
    return flagsets_get(config_get_flag_cache(n), n->machine.kv, call_flagd(call)->environment);
}

static bool may_read_key(const struct node *n, struct span user, struct span key)
{
    return authorize_user_for_resource(n, user, call_acl_resource_for_key(CALL_READ, key)) ==
           ERR_OK;
}

/* Returns a bit for each level of the set in which the user may not read all flags. */
static unsigned restricted_levels(const struct node *n, struct span user, const struct flagset *set,
                                  struct arena *arena)
{
    unsigned levels = 0;
    for (size_t i = 1; i < flagset_levels(set); i++) {
        struct span prefix = flagset_key(arena, flagset_level(set, i), SPAN_NONE);
        struct call_resource all = call_acl_resource_for_prefix(CALL_READ, prefix, arena);
        if (authorize_user_for_resource(n, user, all) != ERR_OK)
            levels |= 1U << i;
    }
    return levels;
}

static bool may_read_flag(const struct node *n, struct span user, struct flagset *set, size_t i)
{
    const struct kv_version *v = flagset_find(set, flagset_name(set, i), NULL);
    return v && may_read_key(n, user, kv_key(v));
}

static struct flag_reader reader_of(const struct node *n, struct span user,
                                    const struct flagset *set,
                                    struct span levels[FLAGSET_LEVELS_MAX])
{
    for (size_t i = 0; i < flagset_levels(set); i++)
        levels[i] = flagset_level(set, i);
    return (struct flag_reader){ n->machine.auth, n->machine.kv, user, levels,
                                 flagset_levels(set) };
}

/* Sets flagd_call.part of a narrowed call, for use until the store changes. If the permissions have
 * changed since the call began, the client has to call again. */
static enum err list_part(struct call *call, struct span user, const struct flagset *set,
                          struct arena *arena)
{
    struct flagd_call *f = call_flagd(call);
    struct span levels[FLAGSET_LEVELS_MAX];
    struct flag_reader reader = reader_of(call->node, user, set, levels);
    if (flag_scope_id(&reader, arena) != f->scope)
        return ERR_UNHEALTHY;
    if (!flag_scope_list(&reader, arena, &f->part))
        return ERR_ANSWER_TOO_LARGE;
    f->part.id = f->scope;
    return ERR_OK;
}

/* Providers report no counts, so the flags that they hold must not look unused. An in-process
 * provider holds the definitions, and a remote one caches results while its event stream is open. A
 * narrowed call needs its part listed. */
static void note_uncounted(struct call *call)
{
    struct flagd_call *f = call_flagd(call);
    struct usage_table *own = config_get_flag_usage(call->node);
    f->noted_ms = loop_wall_ms(call->node->loop);
    if (!f->scope && flagset_count(flagset_of_call(call)))
        usage_note_uncounted(usage_record_of(own, f->environment, SPAN("")), f->noted_ms);
    for (size_t i = 0; f->scope && i < f->part.n; i++)
        usage_note_uncounted(usage_record_of(own, f->environment, f->part.names[i]), f->noted_ms);
}

void call_flagd_note_uncounted(struct call *call, struct span user)
{
    struct flagd_call *f = call_flagd(call);
    struct arena scratch;
    if (loop_wall_ms(call->node->loop) - f->noted_ms < USAGE_UNCOUNTED_MS / 2)
        return;
    arena_open(&scratch, &call->node->mem.pool.alloc);
    if (!f->scope || list_part(call, user, flagset_of_call(call), &scratch) == ERR_OK)
        note_uncounted(call);
    arena_close(&scratch);
}

static enum err get_part_document(struct call *call, struct span user, struct span *out)
{
    struct flagset *set = flagset_of_call(call);
    struct arena scratch;
    arena_open(&scratch, &call->node->mem.pool.alloc);
    enum err e = list_part(call, user, set, &scratch);
    if (e == ERR_OK)
        e = flagd_document(call_flagd(call), set, out);
    arena_close(&scratch);
    return e;
}

/* Fails if the environment inherits a flag or shared rule that the user may not read. In a filtered
 * document, such flags would look deleted. Each document is authorized again, because any write can
 * change what is inherited. */
static enum err get_document(struct call *call, struct span user, struct span *out)
{
    struct node *n = call->node;
    if (call_flagd(call)->scope)
        return get_part_document(call, user, out);
    struct flagset *set = flagset_of_call(call);
    unsigned restricted = restricted_levels(n, user, set, &n->turn);
    bool has_restricted_flags = false;
    for (size_t i = 0; i < flagset_levels(set); i++) {
        if (!(restricted & 1U << i))
            continue;
        struct span rules = flagset_shared_key(&n->turn, flagset_level(set, i));
        struct span flags = flagset_key(&n->turn, flagset_level(set, i), SPAN_NONE);
        if (kv_get(n->machine.kv, rules, 0) && !may_read_key(n, user, rules))
            return ERR_PERMISSION_DENIED;
        has_restricted_flags |= kv_has_keys(n->machine.kv, flags, kv_prefix_end(flags, &n->turn));
    }
    for (size_t i = 0; has_restricted_flags && i < flagset_count(set); i++)
        if (!may_read_flag(n, user, set, i))
            return ERR_PERMISSION_DENIED;
    for (size_t i = flagset_count_shared(set); has_restricted_flags && i < flagset_shared(set)->n;
         i++)
        if (!may_read_key(n, user, kv_key(flagset_segment_version(set, i))))
            return ERR_PERMISSION_DENIED;
    return flagd_document(call_flagd(call), set, out);
}

/* Runs every check that could refuse the call before the stream starts. */
static void open_stream(struct call *call)
{
    struct flagd_call *f = call_flagd(call);
    struct span document;
    enum err e = cluster_can_serve_reads(call->node) ? call_authorize_kv_request(call, &f->request)
                                                     : ERR_UNHEALTHY;
    if (e == ERR_OK && replica_is_stalled(call->node))
        e = ERR_UNHEALTHY;
    if (e == ERR_OK)
        e = call_admit_stream(call, &f->request);
    if (e == ERR_OK && f->ask == FLAGD_SYNC)
        e = call_check_corrupt_alarm(call);
    if (e == ERR_OK && f->ask == FLAGD_SYNC)
        e = get_document(call, f->request.author, &document);
    if (e != ERR_OK) {
        audit_log_request_outcome(call, &f->request, e);
        call_end(call, e);
        return;
    }
    const struct hooks *hooks = call->node->subsystems.hooks;
    hooks->watch_open(call);
    hooks->watch_request(call_watch(call), &f->request, ERR_OK);
    for (size_t i = 0; call_watch(call) && i < f->n_also; i++)
        hooks->watch_request(call_watch(call), &f->also[i],
                             login_set_request_author(call, &f->also[i]));
}

static void look(struct call *call)
{
    struct flagd_call *f = call_flagd(call);
    struct flagset *set = flagset_of_call(call);
    struct span levels[FLAGSET_LEVELS_MAX];
    flagd_look(f, set, &call->arena);
    if (f->ask >= FLAGD_BOOLEAN && f->ask <= FLAGD_OBJECT)
        return;
    struct flag_reader reader = reader_of(call->node, call_user_name(call), set, levels);
    uint64_t scope = flag_scope_id(&reader, &call->node->turn);
    if (scope)
        flagd_narrow(f, scope, &call->arena);
}

static void run_request(struct call *call)
{
    struct flagd_call *f = call_flagd(call);
    if (cluster_can_serve_reads(call->node))
        look(call);
    if (call->method->kind == GRPC_FLAGD_STREAM)
        open_stream(call);
    else
        call_dispatch(call, &f->request, SPAN_NONE);
}

void call_flagd_on_request(struct call *call, struct span message)
{
    struct flagd_call *f = call_flagd(call);
    struct project_role key;
    if (call_application_key(call, &key)) { /* The selector overrides both. */
        f->hash = FLAGSET_FLAGD3;
        if (!f->has_environment_header)
            f->environment = arena_copy(&call->arena, key.environment);
    }
    /* The decoded request may point into the message, and may have to wait. */
    enum err e = flagd_decode(call->method, arena_copy(&call->arena, message), &call->arena, f);
    if (e == ERR_BAD_REQUEST)
        call_finish(call, err_grpc(e),
                    "the selector or environment is not valid: use ENVIRONMENT or "
                    "flagSetId=ENVIRONMENT, and optionally bucketing=flagd2 or bucketing=flagd3");
    else if (e != ERR_OK)
        call_end(call, e);
    else if (!call->node->subsystems.hooks->regions->local_read(call, run_request))
        run_request(call);
}

void call_flagd_respond(struct call *call)
{
    struct node *n = call->node;
    struct buf out;
    const char *text;
    if (bulk_flag_eval_start_if_large_request(call))
        return;
    struct flagset *set = flagset_of_call(call);
    enum err e =
        call_flagd(call)->scope ? list_part(call, call_user_name(call), set, &call->arena) : ERR_OK;
    if (e != ERR_OK) {
        call_end(call, e);
        return;
    }
    if (call_flagd(call)->ask == FLAGD_FETCH)
        note_uncounted(call);
    buf_open(&out, &n->mem.pool.alloc);
    int code =
        flagd_answer(call_flagd(call), set, loop_wall_ms(n->loop), &call->arena, &out, &text);
    e = code == 0 ? call_reserve_response_memory(call, out.len) : ERR_OK;
    if (code == 0 && e == ERR_OK) {
        buf_span(call_message_begin(call), buf_all(&out));
        call_message_end(call);
    }
    buf_close(&out);
    if (e == ERR_OK)
        call_finish(call, code, text);
    else
        call_end(call, e);
}

/* ---- streams ---- */

/* Sends the full flag document, unless it was already sent for this revision. */
static void send_document(struct call *call, struct span user)
{
    struct flagd_call *f = call_flagd(call);
    struct span document;
    int64_t revision = kv_revision(call->node->machine.kv);
    if (f->error != ERR_OK || f->told == revision)
        return;
    f->error = get_document(call, user, &document);
    if (f->error != ERR_OK)
        return; /* the code that delivers events ends the call */
    flagd_sync(document, call_message_begin(call));
    call_message_end(call);
    f->told = revision;
    f->noted_ms = 0; /* The document may have other flags than the last one. */
    call_flagd_note_uncounted(call, user);
}

void call_flagd_send_names(struct call *call, struct span user,
                           const struct flagset_period *elapsed)
{
    struct node *n = call->node;
    struct flagset *set = flagset_of_call(call);
    struct arena arena;
    arena_open(&arena, &n->alloc);
    size_t count = 0, total = flagset_count(set);
    if (!elapsed && total == FLAGSET_FLAGS_MAX)
        total = 0; /* The list of all flags may be incomplete. */
    struct flagd_change *changes = ARENA_ARRAY(&arena, struct flagd_change, total + 1);
    bool restricted = call_flagd(call)->scope || restricted_levels(n, user, set, &arena);
    for (size_t i = 0; i < total; i++) {
        if (elapsed && flagset_get_cacheable_period_of_flag(set, i, elapsed->until_ms).from_ms <=
                           elapsed->from_ms)
            continue;
        if (!restricted || may_read_flag(n, user, set, i))
            changes[count++] = (struct flagd_change){ .name = flagset_name(set, i) };
    }
    if (count || !call_flagd(call)->scope) {
        flagd_events(changes, count, &arena, call_message_begin(call));
        call_message_end(call);
    }
    arena_close(&arena);
}

static void send_part_names(struct call *call, struct span user)
{
    struct flagd_call *f = call_flagd(call);
    struct arena arena;
    arena_open(&arena, &call->node->mem.pool.alloc);
    size_t count = list_part(call, user, flagset_of_call(call), &arena) == ERR_OK ? f->part.n : 0;
    struct flagd_change *changes = ARENA_ARRAY(&arena, struct flagd_change, count + 1);
    for (size_t i = 0; i < count; i++)
        changes[i].name = f->part.names[i];
    flagd_events(changes, count, &arena, call_message_begin(call));
    call_message_end(call);
    arena_close(&arena);
}

void call_flagd_send_ready(struct call *call, struct span user)
{
    struct flagd_call *f = call_flagd(call);
    if (f->ready && f->ask != FLAGD_SYNC)
        return;
    f->ready = true;
    if (f->ask == FLAGD_SYNC) {
        send_document(call, user);
        return;
    }
    flagd_ready(call_message_begin(call));
    call_message_end(call);
    call_flagd_note_uncounted(call, user);
    /* Any flag may have changed while the client was disconnected. */
    if (f->scope)
        send_part_names(call, user);
    else
        call_flagd_send_names(call, user, NULL);
}

void call_flagd_send_changes(struct call *call, struct span user, const struct watch_batch *batch)
{
    call_flagd_send_ready(call, user);
    if (call_flagd(call)->ask == FLAGD_SYNC)
        return;
    struct node *n = call->node;
    struct flagd_change *changes = ARENA_ARRAY(&n->apply, struct flagd_change, batch->n + 1);
    size_t count = 0;
    for (size_t i = 0; i < batch->n; i++) {
        const struct kv_version *v = batch->changes[i]->now;
        struct keys_buffer buffer;
        struct span environment, name;
        struct span overridden = rollout_override_key_to_flag_key(kv_key(v), &buffer);
        struct span key = overridden.len ? arena_copy(&n->apply, overridden) : kv_key(v);
        if (flagset_key_split(key, &environment, &name) && may_read_key(n, user, key))
            changes[count++] = (struct flagd_change){ name, v->tombstone && !overridden.len };
    }
    flagd_events(changes, count, &n->apply, call_message_begin(call));
    call_message_end(call);
}
