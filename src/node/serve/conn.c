/* Connections: from accept to close. The first bytes tell the protocol; what came in is fed to
 * it; at the turn's end what it made is sent. Nothing is made beyond OUTPUT_BYTES that the
 * socket did not take, and nothing is read meanwhile: a peer that does not read is not listened
 * to. */
#include "node/serve/serve_int.h"
#include "base/check.h"
#include "node/serve/linger.h"

enum { TLS_HANDSHAKE = 22 }; /* the first byte of its records (RFC 8446 5.1); no method has it */

static const struct span preface = { (const uint8_t *)"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n", 24 };

static void on_ready(void *context, int fd, int events);

/* ---- life ---- */

static void speak_tls(struct conn *c)
{
    c->tls = tls_open(c->node->state.serve->tls, NULL);
    c->from.tls = true;
}

static struct conn *conn_open(const struct listener *l, int fd)
{
    struct node *n = l->node;
    struct conn *c = mem_zero(&n->alloc, sizeof(*c));
    c->node = n;
    c->from.fd = fd;
    c->since_ms = loop_now_ms(n->loop);
    buf_open(&c->in, &n->alloc);
    buf_open(&c->out, &n->alloc);
    buf_open(&c->plain, &n->alloc);
    buf_open(&c->from.author, &n->alloc);
    c->next = n->state.serve->conns;
    if (c->next)
        c->next->prev = c;
    n->state.serve->conns = c;
    n->state.serve->conn_count++;
    c->serves = l->serves;
    c->own = l->own;
    c->from.local = l->local;
    c->from.asks = l->asks;
    c->maybe_tls = l->both;
    if (l->tls && !l->both)
        speak_tls(c);
    if (!l->local)
        tcp_keep_patiently(fd, n->params.client_silence_ms);
    c->events = LOOP_READ;
    loop_watch_patient(n->loop, fd, LOOP_READ, on_ready, c);
    return c;
}

void conn_adopt(struct node *n, int fd)
{
    const struct listener l = { .node = n,
                                .local = true,
                                .serves = SERVES_GRPC | SERVES_HTTP | SERVES_SMALL };
    conn_open(&l, fd)->from.child = true;
}

static void conn_free(struct conn *c)
{
    struct node *n = c->node;
    if (c->prev)
        c->prev->next = c->next;
    else
        n->state.serve->conns = c->next;
    if (c->next)
        c->next->prev = c->prev;
    n->state.serve->conn_count--;
    loop_unwatch(n->loop, c->from.fd);
    if (c->said_all && !c->heard_all)
        linger_take(n, c->from.fd);
    else
        tcp_close(c->from.fd);
    if (c->h2)
        h2_close(c->h2); /* ends its calls */
    if (c->call)
        call_gone(c->call);
    if (c->http1)
        http1_close(c->http1);
    if (c->ws)
        ws_close(c->ws);
    if (c->handshake)
        handshake_abandon(c);
    else if (c->tls)
        tls_close(c->tls);
    buf_close(&c->in);
    buf_close(&c->out);
    buf_close(&c->plain);
    buf_close(&c->from.author);
    login_conn_close(&c->from);
    admit_conn_sent(c);
    mem_free(&n->alloc, c, sizeof(*c));
}

/* Clients may not take the descriptors that the log needs. */
void conn_limit(struct node *n)
{
    int64_t all = tcp_descriptors_max();
    int64_t kept = all / 2 < DESCRIPTORS_KEPT ? all / 2 : DESCRIPTORS_KEPT;
    n->state.serve->connections_max = n->params.connections_max;
    if (n->state.serve->connections_max <= all - kept)
        return;
    n->state.serve->connections_max = all - kept;
    slog(SLOG_INFO, "fewer connections than connections-max: the system allows fewer descriptors",
         "connections=%lld descriptors=%lld", (long long)n->state.serve->connections_max,
         (long long)all);
}

/* Whoever waits in the backlog would wake us all the time. */
static void pause_accept(struct node *n, bool pause)
{
    if (n->state.serve->accept_paused == pause)
        return;
    n->state.serve->accept_paused = pause;
    for (size_t i = 0; i < n->state.serve->listeners.n; i++)
        loop_change(n->loop, n->state.serve->listeners.items[i]->fd, pause ? 0 : LOOP_READ);
}

void conn_accept(void *context, int listener, int events)
{
    struct listener *l = context;
    struct node *n = l->node;
    CHECK(events != 0);
    for (int i = 0; i < ACCEPT_PER_TURN; i++) {
        int fd = tcp_accept(listener);
        if (fd == -2)
            pause_accept(n, true);
        if (fd < 0)
            return;
        if (n->state.serve->conn_count + n->state.serve->lingering_count >=
            n->state.serve->connections_max) {
            n->metrics.connections_refused++;
            tcp_close(fd);
            continue;
        }
        n->metrics.connections_accepted++;
        conn_open(l, fd);
    }
}

void conn_touch(struct conn *c)
{
    if (c->dirty)
        return;
    c->dirty = true;
    c->dirty_next = NULL;
    *c->node->state.serve->dirty_end = c;
    c->node->state.serve->dirty_end = &c->dirty_next;
}

size_t conn_queued(const struct conn *c)
{
    return c->out.len - c->out_sent + c->plain.len;
}

/* Where the protocols write: in plain when it is still to be encrypted. */
struct buf *conn_output(struct conn *c)
{
    conn_touch(c);
    return c->tls ? &c->plain : &c->out;
}

/* ---- feeding ---- */

static void refuse_http1(struct conn *c, enum err e)
{
    struct http_answer a;
    http_problem(e, e == ERR_BODY_TOO_LARGE ? call_body_limit(c->node) : NULL, &c->node->turn, &a);
    a.headers[a.header_count++] = call_date(c->node);
    http1_respond(c->http1, a.status, a.headers, a.header_count, a.body, false, conn_output(c));
    c->node->metrics.protocol_errors++;
    c->closing = true;
}

static void feed_http1(struct conn *c, struct span *in)
{
    struct http_request request;
    size_t used;
    while (in->len && !c->call && !c->closing && c->protocol == CONN_HTTP1) {
        enum err e = http1_feed(c->http1, *in, &used);
        *in = span_from(*in, used);
        if (e != ERR_OK) {
            refuse_http1(c, e);
            return;
        }
        if (http1_wants_continue(c->http1))
            buf_text(conn_output(c), "HTTP/1.1 100 Continue\r\n\r\n");
        if (http1_request(c->http1, &request))
            call_http1(c, &request);
    }
}

/* It lives. */
static void heard(struct conn *c)
{
    c->since_ms = loop_now_ms(c->node->loop);
    c->pinged = false;
}

static void feed_h2(struct conn *c, struct span *in)
{
    heard(c);
    h2_clock(c->h2, c->since_ms);
    enum err e = h2_feed(c->h2, *in);
    *in = SPAN_NONE;
    conn_touch(c);
    if (e != ERR_OK) {
        c->node->metrics.protocol_errors++;
        c->closing = true;
    }
}

/* What it sends instead of answering our close wins it no more time. */
static void heard_ws(struct conn *c)
{
    if (!ws_ending(c->ws))
        heard(c);
}

static void feed_ws(struct conn *c, struct span *in)
{
    heard_ws(c);
    enum err e = ws_feed(c->ws, *in, conn_output(c));
    *in = SPAN_NONE;
    if (e != ERR_OK || ws_done(c->ws))
        c->closing = true;
}

static void begin_h2(struct conn *c)
{
    struct node *n = c->node;
    c->protocol = CONN_HTTP2;
    c->h2 = h2_open(&n->mem.pool.alloc, H2_SERVER, &n->state.serve->h2_limits, &call_h2_events, c);
}

/* The first bytes decide: HTTP/2's preface, or a request line (RFC 9113 3.3). */
static bool decide(struct conn *c, struct span in)
{
    size_t n = in.len < preface.len ? in.len : preface.len;
    bool h2 = memcmp(in.data, preface.data, n) == 0;
    if (h2 && n < preface.len)
        return false;
    if (h2) {
        begin_h2(c);
    } else {
        c->protocol = CONN_HTTP1;
        c->http1 = http1_open(&c->node->alloc, &c->node->state.serve->http1_limits);
    }
    return true;
}

static void feed_once(struct conn *c, struct span *in)
{
    switch (c->protocol) {
    case CONN_NEW:
        CHECK(false);
        return;
    case CONN_HTTP1:
        feed_http1(c, in);
        return;
    case CONN_HTTP2:
        feed_h2(c, in);
        return;
    case CONN_WEBSOCKET:
        feed_ws(c, in);
        return;
    }
}

/* What cannot be eaten yet (an HTTP/1.1 request while one is being answered) is kept. */
static void feed(struct conn *c, struct span in)
{
    if (c->in.len) {
        buf_span(&c->in, in);
        in = buf_all(&c->in);
    }
    struct span rest = in;
    if (c->protocol != CONN_NEW || decide(c, in)) {
        while (rest.len && !c->closing) {
            size_t before = rest.len;
            feed_once(c, &rest);
            if (rest.len == before)
                break;
        }
    }
    if (c->in.len)
        buf_consume(&c->in, c->in.len - rest.len);
    else
        buf_span(&c->in, rest);
    if (!c->in.len)
        buf_close(&c->in);
}

/* An answer is complete: what the peer sent ahead can be eaten. */
static void feed_rest(struct conn *c)
{
    size_t waits = c->in.len;
    if (!waits || c->closing || c->gone)
        return;
    feed(c, SPAN_NONE);
    if (c->in.len != waits)
        parts_again(c->node); /* it may have asked for what the next turn begins with */
}

static void know_author(struct conn *c)
{
    if (c->tls && tls_ready(c->tls) && !c->tls_seen) {
        c->tls_seen = true;
        c->gone |= !conn_certify(c);
    }
}

/* The peer sends no more. Whoever asked by HTTP/1.1 may still want the answer (RFC 9112 9.6: a
 * client may close its half), but what would stand until the peer leaves has to end now. */
static void hear_end(struct conn *c)
{
    const struct call *call = c->call;
    bool endless = call && (call->standing_place || work_is_endless(call));
    if (c->protocol == CONN_HTTP1 && !endless)
        c->heard_all = true;
    else if (c->tls)
        c->closing = true;
    else
        c->gone = true;
    conn_touch(c);
}

static void decrypted(struct conn *c, enum err e, struct span clear, bool ended)
{
    conn_touch(c);
    know_author(c);
    if (clear.len)
        feed(c, clear);
    if (e != ERR_OK && !c->tls_seen) {
        c->node->metrics.tls_handshakes_failed++;
        listen_refused(c->node, c->from.fd, tls_why(c->tls));
    }
    if (e != ERR_OK)
        c->closing = true;
    else if (ended)
        hear_end(c);
}

void conn_handshaken(struct conn *c, enum err e, struct span clear, struct span wire, bool ended)
{
    if (c->gone)
        return;
    buf_span(&c->out, wire);
    decrypted(c, e, clear, ended);
}

static void feed_tls(struct conn *c, struct span in)
{
    struct buf clear;
    bool ended;
    if (!c->tls_seen) {
        handshake_feed(c, in);
        conn_touch(c);
        return;
    }
    buf_open(&clear, &c->node->alloc);
    enum err e = tls_feed(c->tls, in, &clear, &c->out, &ended);
    decrypted(c, e, buf_all(&clear), ended);
    buf_close(&clear);
}

/* Reading pauses while the peer does not take what we made or said too much ahead. */
static bool may_read(const struct conn *c)
{
    return conn_queued(c) < OUTPUT_BYTES && c->in.len < INPUT_BYTES && !c->closing &&
           !c->heard_all && !c->handshake;
}

static void take_input(struct conn *c)
{
    struct node *n = c->node;
    long got = tcp_read(c->from.fd, n->state.serve->read_buffer, READ_BYTES);
    if (got == TCP_AGAIN)
        return;
    if (got == 0) {
        hear_end(c);
        return;
    }
    if (got < 0) {
        c->gone = true;
        conn_touch(c);
        return;
    }
    n->metrics.received_bytes += (uint64_t)got;
    struct span in = span_of(n->state.serve->read_buffer, (size_t)got);
    if (c->maybe_tls && in.data[0] == TLS_HANDSHAKE)
        speak_tls(c);
    c->maybe_tls = false;
    if (c->tls)
        feed_tls(c, in);
    else
        feed(c, in);
}

static void on_ready(void *context, int fd, int events)
{
    struct conn *c = context;
    CHECK(c->from.fd == fd);
    if (c->gone)
        return;
    if (events & LOOP_READ && may_read(c))
        take_input(c);
    else if (events & LOOP_BROKEN)
        c->gone = true; /* what it waited for to go on can come no more */
    if (events & LOOP_WRITE)
        conn_touch(c);
}

/* ---- sending ---- */

/* One buffer serves all connections whose sockets take at once what was made. */
static struct buf *borrow(struct conn *c, struct buf *b)
{
    if (!b->cap) {
        *b = c->node->state.serve->output_spare;
        buf_open(&c->node->state.serve->output_spare, &c->node->alloc);
    }
    return b;
}

static void give_back(struct conn *c, struct buf *b)
{
    if (!b->cap)
        return;
    if (c->secret)
        mem_wipe(b->data, b->cap);
    if (c->node->state.serve->output_spare.cap || b->cap > 2 * OUTPUT_BYTES) {
        buf_close(b);
        return;
    }
    c->node->state.serve->output_spare = *b;
    buf_reset(&c->node->state.serve->output_spare);
    buf_open(b, &c->node->alloc);
}

static void make_output(struct conn *c, size_t most)
{
    if (c->h2 && conn_queued(c) < most)
        h2_output(c->h2, borrow(c, c->tls ? &c->plain : &c->out), most);
    if (c->tls && c->plain.len && tls_ready(c->tls)) {
        if (tls_write(c->tls, buf_all(&c->plain), &c->out) != ERR_OK)
            c->closing = true;
        buf_reset(&c->plain);
    }
    if (!c->plain.len)
        give_back(c, &c->plain);
}

/* What has gone leaves the buffer when it is most of it: so the rest is rarely moved. */
static void drop_sent(struct conn *c, size_t done)
{
    c->out_sent += done;
    if (c->out_sent <= c->out.len / 2)
        return;
    buf_consume(&c->out, c->out_sent);
    c->out_sent = 0;
}

/* At most so much, and what the socket takes; false: it is full, or there is nothing more. */
static bool send_output(struct conn *c, size_t most)
{
    bool was_full = c->events & LOOP_WRITE, full = false;
    size_t done = 0, all = c->out.len - c->out_sent;
    size_t end = all < 2 * most ? all : most; /* h2_output makes a little more than asked */
    while (done < end) {
        long sent = tcp_write(c->from.fd, span_of(c->out.data + c->out_sent + done, end - done));
        full = sent == TCP_AGAIN;
        if (full)
            break;
        if (sent < 0) {
            c->gone = true;
            return false;
        }
        done += (size_t)sent;
        c->unproven = true;
        if (c->ws && was_full)
            heard_ws(c); /* it takes what it had no room for, though we may not be reading */
        else if (c->h2 && was_full)
            heard(c);
    }
    c->node->metrics.sent_bytes += done;
    drop_sent(c, done);
    c->node->state.serve->sent_in_turn += done;
    if (!c->out.len)
        give_back(c, &c->out);
    if (done)
        c->node->state.room = true;
    if (c->answer_bytes && !conn_queued(c))
        admit_conn_sent(c);
    return !full && (c->out.len || (c->h2 && h2_wants_write(c->h2) && done));
}

static void ask_events(struct conn *c)
{
    bool waits = c->out.len && !c->dirty; /* else it goes on in the next turn anyway */
    int events = (may_read(c) ? LOOP_READ : 0) | (waits ? LOOP_WRITE : 0);
    if (events != c->events) {
        c->events = events;
        loop_change(c->node->loop, c->from.fd, events);
    }
}

/* Once a turn, unless there is much and time is left. */
static void conn_flush(struct conn *c)
{
    feed_rest(c);
    /* A whole answer goes at once when few others do: in parts each would need its own buffer. */
    size_t sent = c->node->state.serve->sent_in_turn;
    size_t left = sent < OUTPUT_BYTES ? OUTPUT_BYTES - sent : 0;
    size_t most = c->large ? OUTPUT_BYTES : left > SMALL_BYTES ? left : SMALL_BYTES;
    make_output(c, most);
    bool more = send_output(c, most);
    c->large = more || c->out.len;
    if ((c->h2 && h2_done(c->h2)) || (c->heard_all && !c->call && !c->in.len))
        c->closing = true;
    if (c->closing && !c->out.len) {
        if (c->tls && !c->handshake && !c->said_goodbye) {
            c->said_goodbye = true;
            tls_goodbye(c->tls, &c->out);
            send_output(c, OUTPUT_BYTES);
        }
        c->said_all = !c->gone;
        c->gone = true;
    }
    if (more || c->gone)
        conn_touch(c);
    if (!c->gone)
        ask_events(c);
}

static struct conn *next_dirty(struct node *n)
{
    struct conn *c = n->state.serve->dirty;
    n->state.serve->dirty = c->dirty_next;
    if (!n->state.serve->dirty)
        n->state.serve->dirty_end = &n->state.serve->dirty;
    c->dirty = false;
    return c;
}

void conn_secret(struct conn *c)
{
    c->secret = c->node->state.serve->secrets_came = true;
}

static void wipe_shared(struct node *n)
{
    if (!n->state.serve->secrets_came)
        return;
    n->state.serve->secrets_came = false;
    mem_wipe(n->state.serve->read_buffer, READ_BYTES);
    if (n->state.serve->output_spare.data)
        mem_wipe(n->state.serve->output_spare.data, n->state.serve->output_spare.cap);
}

/* All who have little to send are served. Those with more, and those that end, take turns while the
 * time for it lasts; the others of them are the first next time. */
void conn_turn(struct node *n)
{
    struct conn *late = NULL, **late_end = &late;
    bool spends = false;
    n->state.serve->sent_in_turn = 0;
    while (n->state.serve->dirty) {
        struct conn *c = next_dirty(n);
        bool long_one = c->large || c->gone;
        if (long_one && spends && !loop_left(n->loop)) {
            c->dirty = true;
            *late_end = c;
            late_end = &c->dirty_next;
            continue;
        }
        if (long_one && !spends)
            loop_spend(n->loop, SEND_US);
        spends = spends || long_one;
        if (c->gone)
            conn_free(c);
        else
            conn_flush(c);
    }
    *late_end = NULL;
    wipe_shared(n);
    if (!late)
        return;
    n->state.serve->dirty = late;
    n->state.serve->dirty_end = late_end;
    parts_again(n);
}

/* ---- time-outs ---- */

static void time_out(struct conn *c)
{
    c->node->metrics.connections_timed_out++;
    if (c->protocol == CONN_HTTP1 && !http1_idle(c->http1))
        refuse_http1(c, ERR_HEAD_LATE);
    else
        c->closing = true;
    conn_touch(c);
}

static void drop(struct conn *c)
{
    c->node->metrics.connections_timed_out++;
    c->gone = true;
    conn_touch(c);
}

/* A quiet peer is asked whether it lives; one that does not answer, or not our close, is dropped:
 * nothing that waits would reach it. */
static void sweep_ws(struct conn *c, int64_t age)
{
    if (age <= c->node->params.websocket_ping_interval_ms)
        return;
    if (c->pinged || ws_ending(c->ws)) {
        drop(c);
    } else {
        c->pinged = true;
        c->since_ms = loop_now_ms(c->node->loop);
        ws_ping(c->ws, conn_output(c));
    }
}

/* The same, by the times that etcd's flags give (grpc-go's keepalive.ServerParameters). */
static void sweep_h2(struct conn *c, int64_t age)
{
    const struct params *p = &c->node->params;
    h2_second(c->h2);
    if (c->pinged && age > p->grpc_keepalive_timeout_ms) {
        drop(c);
    } else if (!c->pinged && p->grpc_keepalive_interval_ms && age > p->grpc_keepalive_interval_ms) {
        c->pinged = true;
        c->since_ms = loop_now_ms(c->node->loop);
        h2_ping(c->h2);
        conn_touch(c);
    }
}

/* Whether its machine has stopped acknowledging what it is sent. When there is nothing to
 * acknowledge, TCP keep-alive finds out and breaks the connection. */
static bool is_vanished(struct conn *c)
{
    int64_t silence_ms = c->unproven && !c->from.local ? tcp_silence_ms(c->from.fd) : 0;
    c->unproven = c->unproven && silence_ms >= 0;
    return silence_ms > c->node->params.client_silence_ms;
}

static void sweep_http1(struct conn *c, int64_t age)
{
    const struct params *p = &c->node->params;
    if (!c->call && age > (http1_idle(c->http1) ? p->idle_timeout_ms : p->head_timeout_ms))
        time_out(c);
}

static void sweep(struct conn *c, int64_t now)
{
    const struct params *p = &c->node->params;
    int64_t age = now - c->since_ms;
    if (is_vanished(c) || (c->closing && age > p->idle_timeout_ms))
        drop(c); /* in the latter case, it does not take its last bytes */
    else if (c->closing)
        return;
    else if (c->protocol == CONN_NEW && age > p->head_timeout_ms)
        time_out(c);
    else if (c->protocol == CONN_HTTP1)
        sweep_http1(c, age);
    else if (c->protocol == CONN_HTTP2)
        sweep_h2(c, age);
    else if (c->protocol == CONN_WEBSOCKET)
        sweep_ws(c, age);
}

void conn_sweep(struct node *n)
{
    pause_accept(n, false);
    linger_sweep(n);
    int64_t now = loop_now_ms(n->loop);
    for (struct conn *c = n->state.serve->conns; c; c = c->next) {
        if (c->from.mesh && loop_wall_ms(n->loop) >= c->mesh_until_ms && !conn_certify(c)) {
            c->gone = true;
            conn_touch(c);
        }
        if (!c->gone)
            sweep(c, now);
    }
}

void conn_each_socket(struct node *n, size_t most, void (*visit)(void *context, int fd),
                      void *context)
{
    for (struct conn *c = n->state.serve->conns; c && most; c = c->next, most--)
        if (!c->gone && !c->from.local)
            visit(context, c->from.fd);
}

void conn_stop_all(struct node *n)
{
    for (struct conn *c = n->state.serve->conns; c; c = c->next) {
        if (c->h2)
            h2_goaway(c->h2); /* twice: see there */
        else if (!c->call)
            c->closing = true;
        conn_touch(c);
    }
}

void conn_close_all(struct node *n)
{
    for (struct conn *c = n->state.serve->conns; c; c = c->next) {
        c->gone = true;
        conn_touch(c);
    }
    while (n->state.serve->dirty)
        conn_turn(n);
    call_turn(n);
    linger_close(n);
}
