/* Evaluates rollout gates by querying Prometheus and webhooks on worker threads.
 *
 * The URLs come from the server's parameters and never from a plan; otherwise anyone who can write
 * configs could make the members send requests anywhere. The URLs may contain passwords, so they
 * are never shown.
 *
 * Redirects are not followed. */
#include "base/format.h"
#include "base/text.h"
#include "io/fetch/fetch.h"
#include "io/file/file.h"
#include "node/rollout/rollout_int.h"

struct gate_job {
    struct job job;
    struct node *node;
    struct rollout_gate_query *query; /* NULL if the query was canceled */
    atomic_bool stop;
    /* The following fields belong to the worker thread while the job runs. */
    struct alloc alloc;
    struct arena arena;
    struct rollout_gate gate;
    const char *headers_file; /* NULL if there are no headers */
    struct fetch fetch;
    struct rollout_gate_result answer;
};

/* ---- addresses ---- */

/* Parses the next "name=url" entry of the list. */
static bool next_hook(const char **list, struct span *name, struct span *url)
{
    const char *at = *list;
    size_t len = strcspn(at, ","), equals = strcspn(at, "=,");
    *name = http_trim(span_of(at, equals));
    *url = equals < len ? http_trim(span_of(at + equals + 1, len - equals - 1)) : SPAN_NONE;
    *list += len + (at[len] != 0);
    return *at != 0;
}

static struct span address_of(const struct node *n, const struct rollout_gate *g)
{
    struct span name, url = span_text(n->params.rollout_metrics);
    while (url.len && url.data[url.len - 1] == '/')
        url.len--;
    if (g->kind == ROLLOUT_QUERY)
        return url;
    for (const char *list = n->params.rollout_hooks; next_hook(&list, &name, &url);)
        if (span_equal(name, g->text))
            return url;
    return SPAN_NONE;
}

static bool is_allowed(struct node *n, const struct params *p, struct span url)
{
    return fetch_allows(arena_text(&n->turn, url)) ||
           (p->rollout_metrics_insecure && span_starts(url, SPAN("http://")));
}

/* ---- headers ---- */

static bool is_header(struct span line)
{
    size_t name = 0;
    while (name < line.len && line.data[name] > ' ' && line.data[name] < 0x7f &&
           line.data[name] != ':')
        name++;
    for (size_t i = name; i < line.len; i++)
        if ((line.data[i] < ' ' && line.data[i] != '\t') || line.data[i] == 0x7f)
            return false;
    return name && name + 1 < line.len && line.data[name] == ':';
}

/* Adds the HTTP headers in the file to the request. Returns NULL or an error message. The message
 * never quotes the file, because it may hold a credential. */
static const char *load_headers(const char *path, struct fetch *f, struct arena *arena)
{
    struct file *file;
    uint64_t size = 0;
    if (file_open(path, FILE_CACHED, &file) != ERR_OK)
        return "it cannot be opened";
    bool fits = file_size(file, &size) == ERR_OK && size <= GATE_HEADERS_BYTES_MAX;
    uint8_t *text = arena_alloc(arena, fits ? size + 1 : 1);
    bool read = fits && file_read(file, 0, text, size) == ERR_OK;
    file_close(file);
    if (!read)
        return "it cannot be read, or has more than 16 KiB";
    for (size_t from = 0, to = 0; from < size; from = ++to) {
        while (to < size && text[to] != '\n')
            to++;
        bool crlf = to > from && text[to - 1] == '\r';
        struct span line = http_trim(span_of(text + from, to - from - crlf));
        if (!line.len)
            continue;
        if (!is_header(line) || f->n_headers == FETCH_HEADERS_MAX)
            return "it must have at most 8 lines of the form \"Name: value\"";
        f->headers[f->n_headers++] = arena_text(arena, line);
    }
    return NULL;
}

static bool validate_headers(struct node *n)
{
    const char *path = n->params.rollout_metrics_headers_file;
    struct fetch unused = { .n_headers = 0 };
    const char *why = path[0] ? load_headers(path, &unused, &n->turn) : NULL;
    if (why)
        slog(SLOG_ERROR, "rollout-metrics-headers-file is not usable", "file=%s why=%s",
             slog_quote(path), slog_quote(why));
    return !why;
}

bool rollout_gate_check_urls(struct node *n, const struct params *p, char *why)
{
    struct span name, url = span_text(p->rollout_metrics);
    const char *wrong = url.len && !is_allowed(n, p, url) ? "rollout-metrics" : NULL;
    for (const char *list = p->rollout_hooks; next_hook(&list, &name, &url);)
        wrong = name.len && is_allowed(n, p, url) ? wrong : "rollout-hooks";
    return !wrong ||
           param_reject(why,
                        "%s: a gate's address must be an https URL, or http to this machine (to "
                        "others with rollout-metrics-insecure); hooks are written as name=url",
                        wrong);
}

bool rollout_gate_validate_configured_urls(struct node *n)
{
    char why[PARAM_WHY_MAX];
    return validate_headers(n) && (rollout_gate_check_urls(n, &n->params, why) ||
                                   slog_failure("gates cannot be set up", why));
}

/* ---- jobs ---- */

static void run_job(struct job *job)
{
    struct gate_job *j = (struct gate_job *)job;
    struct buf body;
    if (atomic_load(&j->stop))
        return;
    const char *why = j->headers_file ? load_headers(j->headers_file, &j->fetch, &j->arena) : NULL;
    if (why) {
        j->answer =
            rollout_make_gate_result(ROLLOUT_HOLDS, "rollout-metrics-headers-file: %s", why);
        return;
    }
    buf_open(&body, &j->alloc);
    j->fetch.body = &body;
    j->answer =
        fetch_do(&j->fetch) == ERR_OK
            ? rollout_gate_parse_response(&j->gate, j->fetch.status, buf_all(&body), &j->arena)
            : rollout_make_gate_result(ROLLOUT_HOLDS, "no answer: %s", j->fetch.why);
    j->fetch.body = NULL;
    buf_close(&body);
}

static void job_free(struct gate_job *j)
{
    arena_close(&j->arena);
    mem_free(&j->node->alloc, j, sizeof(*j));
}

static void on_job_done(struct job *job)
{
    struct gate_job *j = (struct gate_job *)job;
    if (j->query) {
        j->node->metrics.rollout_gates_unanswered += !j->answer.understood;
        j->query->job = NULL;
        j->query->on_result(j->query, j->answer);
    }
    job_free(j);
}

/* Builds the HTTP request for a gate's Prometheus query. In the query, $in stands for the hosts
 * that have the new values and $out for the other hosts. Returns false if the query uses a variable
 * whose host list is empty. */
static bool make_query(struct gate_job *j, struct span url, const struct rollout_gate *g,
                       const struct rollout_census *clients)
{
    struct buf query, form;
    buf_open(&query, &j->alloc);
    buf_open(&form, &j->alloc);
    bool hosts = rollout_promql_expand_hosts(g->text, clients, &query);
    buf_text(&form, "query=");
    percent_encode(buf_all(&query), "~", &form);
    j->fetch.url = arena_format(&j->arena, "%.*s/api/v1/query", SPAN_ARG(url));
    j->fetch.form = arena_text(&j->arena, buf_all(&form));
    const char *headers_file = j->node->params.rollout_metrics_headers_file;
    if (headers_file[0])
        j->headers_file = arena_text(&j->arena, span_text(headers_file));
    j->gate.min = arena_copy(&j->arena, g->min);
    j->gate.max = arena_copy(&j->arena, g->max);
    buf_close(&form);
    buf_close(&query);
    return hosts;
}

/* A gate's query can use $in (the hosts with the new values) and $out (all others). If such a list
 * is empty, the query cannot run, and this function returns the gate's result instead.
 *
 * $in is normally empty before the first wave, and $out during the last. The gate is then skipped.
 * At other times an empty list blocks the rollout. So does a first wave that already covers all
 * clients, because the gate would otherwise be skipped for the whole rollout. */
static struct rollout_gate_result without_hosts(const struct rollout *r,
                                                const struct rollout_census *clients)
{
    struct rollout_counts k = rollout_count_client_groups_by_status(&r->state, clients);
    bool named = !k.units;
    for (size_t i = 0; i < clients->n && !named; i++)
        named = clients->clients[i].host.len > 0;
    if (named && k.in && k.in == k.units && r->state.n_waves == 1)
        return rollout_make_gate_result(ROLLOUT_HOLDS,
                                        "the query cannot be evaluated, because the first "
                                        "wave has left no hosts for $out");
    if (named && (!k.in || k.in == k.units))
        return rollout_make_gate_result(ROLLOUT_UNUSED, "%s has no hosts now",
                                        k.in ? "$out" : "$in");
    return rollout_make_gate_result(ROLLOUT_HOLDS, "no client has reported a host for $in or $out");
}

struct rollout_gate_result
rollout_gate_start_query(struct node *n, struct rollout_gate_query *query, const struct rollout *r,
                         size_t gate, const struct rollout_census *clients, bool is_preflight)
{
    const struct rollout_gate *g = &r->plan.gates[gate];
    struct span url = address_of(n, g);
    CHECK(!query->job);
    query->requested_ms = loop_now_ms(n->loop);
    if (!url.len)
        return rollout_make_gate_result(ROLLOUT_HOLDS, "member %s has %s", n->params.name,
                                        g->kind == ROLLOUT_QUERY
                                            ? "no parameter rollout-metrics"
                                            : "no such name in its rollout-hooks");
    struct gate_job *j = mem_zero(&n->alloc, sizeof(*j));
    j->job = (struct job){ .run = run_job, .done = on_job_done };
    j->node = n;
    j->gate.kind = g->kind;
    j->fetch = (struct fetch){ .plain_anywhere = n->params.rollout_metrics_insecure,
                               .stop = &j->stop,
                               .ca_file = n->params.rollout_ca_file,
                               .timeout_ms = GATE_TIMEOUT_MS,
                               .retry_ms = FETCH_BRIEF_RETRY_MS,
                               .idempotent = g->kind == ROLLOUT_QUERY,
                               .bytes_max = GATE_BYTES_MAX };
    alloc_heap(&j->alloc);
    arena_open(&j->arena, &j->alloc);
    if (g->kind == ROLLOUT_HOOK) {
        j->fetch.url = arena_text(&j->arena, url);
        j->fetch.json = arena_format(&j->arena, "{\"rollout\":%lld,\"wave\":%zu}",
                                     is_preflight ? 0 : (long long)r->id, r->state.n_waves);
    } else if (!make_query(j, url, g, clients) && !is_preflight) {
        job_free(j);
        return without_hosts(r, clients);
    }
    query->job = j;
    j->query = query;
    n->metrics.rollout_gates_asked++;
    thread_submit(n->state.rollouts->gate_workers, &j->job);
    return (struct rollout_gate_result){ .verdict = ROLLOUT_PENDING };
}

void rollout_gate_cancel_query(struct rollout_gate_query *query)
{
    if (query->job) {
        query->job->query = NULL;
        atomic_store(&query->job->stop, true);
    }
    query->job = NULL;
}
