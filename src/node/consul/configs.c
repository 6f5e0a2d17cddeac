/* Serves resolved configs, read-only, below --consul-config-prefix of Consul's KV. The key
 * PREFIX/ENVIRONMENT/KEY is one config, and PREFIX/ENVIRONMENT:FORMAT/FOLDER is the document of the
 * configs below FOLDER/.
 *
 * A list of a parent folder is not handled here, so it shows the Consul keys that this folder
 * hides, and no configs. Reading configs needs no permission on confman/kv/. */
#include "base/format.h"
#include "node/call/encode.h"
#include "node/consul/consul_int.h"
#include "node/streams/config_poll.h"

struct config_query {
    struct config_poll poll; /* must be first */
    struct span folder;      /* PREFIX/ENVIRONMENT/ */
    bool is_document;
    enum document_format format;
    bool has_waited;
    /* Identifies the configs' contents when the query began to wait. A different tag means that
     * they have changed. */
    uint64_t tag;
};

/* Returns --consul-config-prefix without a trailing slash. */
static struct span prefix_of(const struct node *n)
{
    struct span prefix = span_text(n->params.consul_config_prefix);
    prefix.len -= prefix.len && prefix.data[prefix.len - 1] == '/';
    return prefix;
}

bool consul_validate_config_prefix_option(const struct node *n)
{
    struct span prefix = prefix_of(n);
    if (!n->params.consul_config_prefix[0] ||
        (prefix.len && prefix.data[0] != '/' && prefix.data[prefix.len - 1] != '/'))
        return true;
    slog(SLOG_ERROR,
         "consul-config-prefix must be a folder without a leading slash, such as configs",
         "value=%s", slog_quote(n->params.consul_config_prefix));
    return false;
}

static bool is_below_prefix(const struct node *n, struct span key, bool tree)
{
    struct span prefix = prefix_of(n);
    return prefix.len && span_starts(key, prefix) &&
           (key.len > prefix.len ? key.data[prefix.len] == '/' : tree);
}

bool consul_kv_write_touches_config_prefix(const struct consul_query *q)
{
    for (size_t i = 0; i < q->call.n_ops; i++) {
        const struct consul_kv_op *op = &q->call.ops[i];
        bool tree = op->verb == COORDINATE_DELETE_TREE || op->verb == COORDINATE_GET_TREE;
        if (is_below_prefix(q->owner->node, op->key, tree))
            return true;
    }
    return false;
}

/* ---- responses ---- */

static void respond_with_error(struct call *call, enum err e, const char *detail)
{
    struct http_answer a;
    /* Include the detail, because Consul's standard message would not say which config reference
     * the caller is not allowed to read. */
    if (e == ERR_PERMISSION_DENIED && detail)
        consul_build_formatted_text_response(&call->arena, 403, &a, "Permission denied: %s",
                                             detail);
    else
        consul_build_error_response(e, detail, &call->arena, &a);
    consul_respond(call, &a);
}

/* Encodes a config document as the value of a single Consul key. */
struct entry_encoder {
    struct encoder encoder; /* must be first */
    const struct encoder *document;
    struct consul_call request;
    int64_t index;
    struct http_answer head; /* the response without its body */
};

static void build_entry(const struct entry_encoder *x, struct span value, struct arena *arena,
                        struct http_answer *out)
{
    struct consul_kv_entry entry = {
        .key = x->request.name, .value = value, .created = 1, .modified = x->index
    };
    consul_build_kv_response(&x->request, &entry, 1, arena, out);
}

static struct encoded encode_entry(const struct encoder *e, size_t budget, struct arena *arena)
{
    const struct entry_encoder *x = (const struct entry_encoder *)e;
    struct encoded result = x->document->encode(x->document, budget, arena);
    struct http_answer a;
    if (result.err != ERR_OK)
        return result;
    build_entry(x, result.body, arena, &a);
    return (struct encoded){ .body = a.body };
}

static void on_encoded(struct call *call, void *context, const struct encoded *result)
{
    struct http_answer *a = context;
    if (result->err != ERR_OK) {
        respond_with_error(call, result->err, result->detail);
        return;
    }
    call->node->metrics.consul_config_reads++;
    a->body = result->body;
    consul_respond(call, a);
}

static void respond_with_document(const struct config_query *c, const struct config_poll_result *r,
                                  int64_t index)
{
    struct call *call = c->poll.request.call;
    struct consul_query *q = consul_of(call);
    struct document d = { c->format, c->poll.text, r->configs, r->n };
    struct entry_encoder *x = ARENA_NEW(&call->arena, struct entry_encoder);
    x->document = document_create_encoder(&d, &call->arena);
    x->encoder =
        (struct encoder){ .encode = encode_entry, .input_bytes = x->document->input_bytes };
    x->request = (struct consul_call){ .name = arena_copy(&call->arena, q->call.name),
                                       .raw = q->call.raw,
                                       .recurse = q->call.recurse,
                                       .keys = q->call.keys };
    x->index = index;
    build_entry(x, SPAN_NONE, &call->arena, &x->head);
    consul_add_meta_headers(q, (uint64_t)index, &x->head);
    call_run_response_encoder(call, &x->encoder, on_encoded, &x->head);
}

static void respond_with_entries(const struct config_query *c, const struct config_poll_result *r,
                                 int64_t index)
{
    struct call *call = c->poll.request.call;
    struct consul_query *q = consul_of(call);
    struct http_answer a;
    struct arena scratch;
    size_t bytes = 0;
    arena_open(&scratch, &call->node->alloc);
    struct consul_kv_entry *entries = ARENA_ARRAY(&scratch, struct consul_kv_entry, r->n + 1);
    for (size_t i = 0; i < r->n; i++) {
        entries[i] =
            (struct consul_kv_entry){ .key = ARENA_JOIN(&scratch, c->folder, r->configs[i].key),
                                      .value = r->configs[i].value,
                                      .created = 1,
                                      .modified = index };
        bytes += consul_kv_estimate_entry_bytes(entries[i].key, entries[i].value.len);
    }
    enum err e = call_reserve_response_memory(call, bytes);
    if (e == ERR_OK) {
        call->node->metrics.consul_config_reads++;
        consul_build_kv_response(&q->call, entries, r->n, &call->arena, &a);
        consul_add_meta_headers(q, (uint64_t)index, &a);
        consul_respond(call, &a);
    } else {
        respond_with_error(call, e, NULL);
    }
    arena_close(&scratch);
}

/* Responds to a blocking query if the configs have changed or the wait has expired.
 *
 * X-Consul-Index is the revision of the last write that may have changed the result, or the
 * client's ?index if that is higher.
 *
 * An ?index above the store's revision first makes this member wait for a read barrier. If ?index
 * is still too high afterwards, the cluster must have been restored from a backup, and ?index is
 * ignored. */
static bool respond(struct config_poll *p, const struct config_poll_result *r)
{
    struct config_query *c = (struct config_query *)p;
    struct call *call = p->request.call;
    const struct consul_call *request = &consul_of(call)->call;
    if (!consul_enforce_max_stale(consul_of(call), &p->request))
        return true;
    bool ahead = request->index > (uint64_t)kv_revision(call->node->machine.kv);
    if (ahead && !call_pass_or_await_read_barrier(&p->request, CALL_STRICT))
        return true;
    if (r->err != ERR_OK) {
        respond_with_error(call, r->err, r->detail);
        return true;
    }
    int64_t index = config_poll_last_change_revision(p, r),
            known = ahead ? 0 : (int64_t)request->index;
    /* A restore with --bump-revision brings back old values without recording a change. A client
     * that read a newer value before the restore would never learn that the value is gone.
     *
     * Such a client can be recognized by its index, `known`. That index is higher than the revision
     * of the configs' last change, but lower than the revision of the loaded checkpoint. Report the
     * configs as changed to such a client. */
    int64_t loaded = call->node->state.consul->waits.loaded;
    if (!c->has_waited && index < known && known < loaded)
        index = loaded;
    bool changed = c->has_waited ? r->tag != c->tag : index > known;
    if (changed || r->expired) {
        (c->is_document ? respond_with_document
                        : respond_with_entries)(c, r, index > known ? index : known);
        return true;
    }
    c->has_waited = true;
    c->tag = r->tag;
    return false;
}

/* ---- requests ---- */

/* Removes and returns the text before the first separator, or all of it. */
static struct span cut(struct span *rest, uint8_t separator)
{
    const uint8_t *at = rest->len ? memchr(rest->data, separator, rest->len) : NULL;
    struct span part = at ? span_of(rest->data, (size_t)(at - rest->data)) : *rest;
    *rest = at ? span_from(*rest, part.len + 1) : SPAN_NONE;
    return part;
}

/* Splits a Consul key of the form PREFIX/ENVIRONMENT[:FORMAT]/REST, and returns REST. format->data
 * is NULL if the key has no ":FORMAT". */
static struct span split_key(const struct node *n, struct span key, struct span *environment,
                             struct span *format)
{
    struct span rest = span_from(key, prefix_of(n).len);
    (void)cut(&rest, '/');
    *format = cut(&rest, '/');
    *environment = cut(format, ':');
    return rest;
}

bool consul_map_key_to_config(const struct node *n, struct span consul_key,
                              struct span *environment, struct span *key)
{
    struct span format;
    if (!is_below_prefix(n, consul_key, false))
        return false;
    *key = split_key(n, consul_key, environment, &format);
    if (format.data || !environment_name_is_valid(*environment))
        *key = SPAN_NONE;
    return true;
}

static bool parse_key(struct consul_query *q, struct config_query *c)
{
    struct arena *arena = &q->owner->arena;
    struct span prefix = prefix_of(q->owner->node), format;
    struct span rest = split_key(q->owner->node, q->call.name, &c->poll.environment, &format);
    c->is_document = format.data != NULL;
    c->poll.text = c->is_document ? document_add_trailing_slash(rest, arena) : rest;
    c->poll.exact = !c->is_document && !q->call.recurse && !q->call.keys;
    c->poll.filterable = !c->is_document;
    c->folder = ARENA_JOIN(arena, prefix, SPAN("/"), c->poll.environment, SPAN("/"));
    return environment_name_is_valid(c->poll.environment) &&
           (!c->is_document || document_parse_format(format, &c->format));
}

bool consul_try_serve_kv_get_from_configs(struct consul_query *q)
{
    const struct consul_call *request = &q->call;
    if (request->op != CONSUL_KV || !span_is(q->owner->http.method, "GET") ||
        !is_below_prefix(q->owner->node, request->name, request->recurse || request->keys))
        return false;
    struct config_query *c = ARENA_NEW(&q->owner->arena, struct config_query);
    c->poll.accepts_stale = request->consistency == CONSUL_STALE;
    c->poll.request.consistency = c->poll.accepts_stale ? CALL_LOCAL : CALL_STRICT;
    c->poll.without_secrets = true;
    c->poll.wait_ms =
        request->blocks ? consul_cap_wait_after_load(q->owner->node, request->wait_ms) : 0;
    c->poll.respond = respond;
    if (parse_key(q, c))
        config_poll_submit_request(q->owner, &c->poll);
    else
        respond_with_error(q->owner, ERR_BAD_REQUEST,
                           "this folder holds confman's configs: continue the key with "
                           "/ENVIRONMENT/KEY, or with /ENVIRONMENT:FORMAT/FOLDER for one document "
                           "of json, yaml, properties or env");
    return true;
}
