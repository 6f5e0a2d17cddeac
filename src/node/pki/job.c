/* The subsystem, and the worker threads that do all its cryptography. */
#include "node/pki/pki_int.h"

enum { THREADS = 4 }; /* of each pool */

struct cert_list pki_copy_list(struct cert_list list, struct arena *arena)
{
    struct span *items = ARENA_ARRAY(arena, struct span, list.n + 1);
    for (size_t i = 0; i < list.n; i++)
        items[i] = arena_copy(arena, list.items[i]);
    return (struct cert_list){ items, list.n };
}

struct cert_profile pki_copy_profile(const struct cert_profile *p, struct arena *arena)
{
    struct cert_profile copy = *p;
    copy.names.common_name = arena_copy(arena, p->names.common_name);
    copy.permitted_domains = pki_copy_list(p->permitted_domains, arena);
    for (size_t i = 0; i < CERT_NAME_TYPES; i++)
        copy.names.of[i] = pki_copy_list(p->names.of[i], arena);
    for (size_t i = 0; i < CERT_SUBJECT_PARTS; i++)
        copy.subject[i] = pki_copy_list(p->subject[i], arena);
    for (size_t i = 0; i < CERT_URL_TYPES; i++)
        copy.urls[i] = pki_copy_list(p->urls[i], arena);
    return copy;
}

/* ---- jobs ---- */

struct pki_job *pki_get_job(struct pki_work *w)
{
    if (!w->job) {
        w->job = ARENA_NEW(&w->request->call->arena, struct pki_job);
        alloc_heap(&w->job->alloc);
        w->job->alloc.wipes = true;
        arena_open_small(&w->job->arena, &w->job->alloc);
    }
    w->detail = NULL;
    w->commits = false;
    w->waits = w->job->is_running;
    return w->waits ? NULL : w->job;
}

void pki_work_close(struct pki_work *w)
{
    if (w->job && !w->job->is_running && !w->job->is_closed)
        arena_close(&w->job->arena);
    if (w->job)
        w->job->is_closed = true;
}

static void release_signers(struct pki_job *j)
{
    for (size_t i = 0; i < PKI_ISSUERS_MAX; i++) {
        x509_signer_close(j->signers[i]);
        j->signers[i] = NULL;
    }
}

static void run_job(struct job *job)
{
    struct pki_job *j = (struct pki_job *)job;
    if (!*j->stopped && !j->is_closed)
        j->why = j->run(j);
}

static void resume(struct pki_job *j)
{
    release_signers(j);
    j->is_running = false;
    j->follower = NULL;
    if (j->is_closed)
        arena_close(&j->arena);
    if (!call_release_hold(j->call) || j->is_closed)
        return;
    if (*j->stopped)
        call_refuse(j->request, ERR_STOPPED);
    else
        call_resume(j->request);
}

static void job_done(struct job *job)
{
    struct pki_job *j = (struct pki_job *)job;
    for (struct cached_ca *c = j->call->node->state.pki->cas; c; c = c->next)
        if (c->crl_job == j)
            c->crl_job = NULL;
    for (struct pki_job *next; j; j = next) {
        next = j->follower;
        resume(j);
    }
}

static void hold_call(struct pki_work *w)
{
    struct pki_job *j = w->job;
    j->request = w->request;
    j->call = w->request->call;
    j->stopped = &j->call->node->state.pki->stopped;
    j->is_running = w->waits = true;
    call_hold(j->call);
}

void pki_follow_job(struct pki_work *w, struct pki_job *running)
{
    w->job->follower = running->follower;
    running->follower = w->job;
    hold_call(w);
}

enum err pki_start_job(struct pki_work *w, const char *(*run)(struct pki_job *j), bool slow,
                       size_t n_signers)
{
    struct pki_job *j = w->job;
    struct call *call = w->request->call;
    struct pki *s = call->node->state.pki;
    if (s->stopped) /* The pools are closed, but other subsystems may still resume calls. */
        return ERR_STOPPED;
    uint64_t client = call_hash_user_or_host(call);
    /* A client's own jobs count twice, so it cannot fill the queue for the others. */
    size_t queued = thread_count_jobs(s->pools[slow]) +
                    thread_count_waiting_jobs_of_client(s->pools[slow], client);
    enum err e = queued < (slow ? PKI_SLOW_JOBS_MAX : PKI_JOBS_MAX) ? ERR_OK : ERR_OVERLOADED;
    call->node->metrics.pki_jobs_full += e != ERR_OK;
    for (size_t i = 0; i < n_signers && e == ERR_OK; i++)
        e = pki_hold_signer(w, i, &j->signers[i]);
    if (e != ERR_OK) {
        release_signers(j);
        return e;
    }
    j->job = (struct job){ .run = run_job, .done = job_done };
    j->run = run;
    hold_call(w);
    thread_submit_for_client(s->pools[slow], &j->job, client);
    return ERR_OK;
}

/* ---- the subsystem ---- */

static bool open_state(struct node *n)
{
    struct pki *s = n->state.pki = mem_zero(&n->alloc, sizeof(*s));
    arena_open_small(&s->arena, &n->alloc);
    arena_open_small(&s->crl_arena, &n->alloc);
    buf_open(&s->swept, &n->alloc);
    for (size_t slow = 0; slow < 2; slow++)
        s->pools[slow] =
            thread_pool_open(&n->alloc, n->loop, "confman-pki", THREAD_NORMAL, THREADS);
    return true;
}

static void end(struct node *n)
{
    for (size_t slow = 0; n->state.pki && slow < 2; slow++) {
        n->state.pki->stopped = true;
        thread_drain(n->state.pki->pools[slow]);
        thread_close(n->state.pki->pools[slow]);
    }
}

static void close_state(struct node *n)
{
    struct pki *s = n->state.pki;
    if (!s)
        return;
    pki_forget_cas(n);
    arena_close(&s->arena);
    arena_close(&s->crl_arena);
    buf_close(&s->swept);
    mem_free(&n->alloc, s, sizeof(*s));
    n->state.pki = NULL;
}

static void changed(struct node *n, const struct machine_done *d)
{
    for (size_t i = 0; n->state.pki->is_cached && i < d->n_own; i++) {
        struct span key = kv_key(d->own[i].now);
        if (span_starts(key, keys_prefix(KEYS_MOUNT)) ||
            span_starts(key, keys_prefix(KEYS_PKI_CA)) ||
            span_starts(key, keys_prefix(KEYS_PKI_ROLE)))
            pki_forget_cas(n);
        else if (span_starts(key, keys_prefix(KEYS_PKI_REVOKED)))
            pki_forget_crls(n);
    }
}

static void tick(struct node *n)
{
    struct pki *s = n->state.pki;
    pki_remove_expired(n);
    if (s->cas && (s->period != pki_now_s(n) / PKI_CRL_PERIOD_S || !seal_is_unsealed(n)))
        pki_forget_cas(n);
}

static void measure(struct node *n, struct gauges *g)
{
    g->pki_certificates =
        (double)kv_count(n->machine.kv, keys_prefix(KEYS_PKI_CERT), keys_prefix_end(KEYS_PKI_CERT));
}

const struct subsystem pki_subsystem = { .name = "pki",
                                         .open = open_state,
                                         .end = end,
                                         .close = close_state,
                                         .changed = changed,
                                         .ours_alone = true,
                                         .dropped = pki_forget_cas,
                                         .installed = pki_forget_cas,
                                         .tick = tick,
                                         .measure = measure };
