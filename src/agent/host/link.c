/* Connects to a host name or an address. Names are looked up on a thread, for every connection. */
#include <stdio.h>
#include "agent/host/host_int.h"

enum { ADDRESSES_MAX = 4, LOOKUPS_MAX = 1024 };

struct lookup {
    struct job job;
    /* The connection attempt that waits for this lookup; NULL once it is closed. Only the event
     * loop's thread uses this field. */
    struct agent_conn *link;
    struct tcp_address name, found[ADDRESSES_MAX];
    size_t n;
    char why[TCP_WHY_MAX];
};

struct agent_conn {
    struct agent *agent;
    dial_callback *callback;
    void *context;
    struct tls_context *tls;
    char tls_name[TLS_NAME_MAX];
    bool datagram, open;
    struct lookup *lookup;
    bool looking; /* a worker thread is resolving the host name */
    size_t next;  /* index of the next address to try */
    struct dial *dial;
    struct loop_timer start;
};

static void on_event(void *context, const struct dial_event *event);

static void try_next(void *context)
{
    struct agent_conn *l = context;
    struct lookup *k = l->lookup;
    bool refused = false;
    while (!l->dial && l->next < k->n) {
        struct dial_options o = { .address = &k->found[l->next++],
                                  .tls = l->tls,
                                  .name = l->tls_name,
                                  .datagram = l->datagram };
        l->dial = dial_open(&cli_heap, l->agent->loop, &o, on_event, l, &refused, k->why);
    }
    if (!l->dial)
        l->callback(l->context, &(struct dial_event){ .state = DIAL_FAILED, .why = k->why });
}

static void on_event(void *context, const struct dial_event *event)
{
    struct agent_conn *l = context;
    if (event->state >= DIAL_REFUSED && !l->open && !event->reached && l->next < l->lookup->n) {
        dial_close(l->dial);
        l->dial = NULL;
        try_next(l);
        return;
    }
    l->open = l->open || event->state == DIAL_OPEN;
    l->callback(l->context, event);
}

static void look_up(struct job *job)
{
    struct lookup *k = (struct lookup *)job;
    k->n = tcp_resolve(&k->name, k->found, ADDRESSES_MAX, k->why);
}

static void looked_up(struct job *job)
{
    struct lookup *k = (struct lookup *)job;
    if (!k->link) {
        mem_free(&cli_heap, k, sizeof(*k));
        return;
    }
    k->link->looking = false;
    try_next(k->link);
}

struct agent_conn *agent_conn_open(struct agent *a, const struct agent_conn_options *o,
                                   dial_callback *callback, void *context)
{
    struct agent_conn *l = mem_zero(&cli_heap, sizeof(*l));
    struct lookup *k = mem_zero(&cli_heap, sizeof(*k));
    struct span name = o->tls_name.len ? o->tls_name : span_text(o->address.host);
    struct worker *worker = a->lookups[o->to_member];
    struct catalog_address ip;
    *l = (struct agent_conn){ .agent = a,
                              .callback = callback,
                              .context = context,
                              .tls = o->tls,
                              .datagram = o->datagram,
                              .lookup = k };
    snprintf(l->tls_name, sizeof(l->tls_name), "%.*s", SPAN_ARG(name));
    k->job = (struct job){ .run = look_up, .done = looked_up };
    k->link = l;
    k->name = o->address;
    if (catalog_parse_address(span_text(o->address.host), &ip))
        k->found[k->n++] = o->address;
    else if (thread_count_jobs(worker) >= LOOKUPS_MAX)
        snprintf(k->why, sizeof(k->why), "too many host name lookups are waiting");
    else
        l->looking = true;
    if (l->looking)
        thread_submit(worker, &k->job);
    else
        agent_set_timer(a, &l->start, 0, try_next, l);
    return l;
}

void agent_conn_send(struct agent_conn *conn, struct span bytes)
{
    dial_send(conn->dial, bytes);
}

void agent_conn_send_tcp_rst_on_close(struct agent_conn *conn)
{
    if (conn->dial)
        dial_enable_tcp_reset_on_close(conn->dial);
}

void agent_conn_close(struct agent_conn *conn)
{
    loop_timer_clear(conn->agent->loop, &conn->start);
    if (conn->dial)
        dial_close(conn->dial);
    if (conn->looking)
        conn->lookup->link = NULL;
    else
        mem_free(&cli_heap, conn->lookup, sizeof(*conn->lookup));
    mem_free(&cli_heap, conn, sizeof(*conn));
}
