/* A client socket from adoption to close. Input goes to the protocol parser, and output is sent at
 * the end of the loop iteration. While OUTPUT_BYTES are unsent, no more output is generated and no
 * input is read, which applies back-pressure to a peer that does not read. */
#include "base/check.h"
#include "node/net/net_int.h"

/* The first byte of a TLS handshake (RFC 8446 5.1). No HTTP method starts with it. */
enum { TLS_HANDSHAKE = 22 };

/* Maximum number of small socket writes per loop iteration. Each takes about 20 us. Writing a ping
 * or event to every connection at once could delay Raft's heartbeats enough to cause an
 * election. */
enum { SMALL_SENDS_MAX = 1024 };

static void on_ready(void *context, int fd, int events);

/* ---- opening and closing ---- */

void transport_open(struct net_loop *l, struct net_conn *c, const struct net_socket *socket)
{
    struct transport *t = c->transport = mem_alloc(l->alloc, sizeof(*t));
    *t = (struct transport){ .on = l,
                             .conn = c,
                             .next = l->transports,
                             .encode_error = socket->encode_error,
                             .fd = socket->fd,
                             .events = LOOP_READ,
                             .local = socket->local,
                             .maybe_plain = socket->maybe_plain,
                             .since_ms = loop_now_ms(l->loop),
                             .tls = socket->tls };
    buf_open(&t->in, l->alloc);
    buf_open(&t->out, l->alloc);
    buf_open(&t->plain, l->alloc);
    if (t->next)
        t->next->prev = t;
    l->transports = t;
    if (!t->local)
        tcp_keep_patiently(t->fd, l->options->params->client_silence_ms);
    loop_watch_patient(l->loop, t->fd, LOOP_READ, on_ready, t);
}

void transport_abort(struct transport *t)
{
    t->gone = true;
    transport_mark_dirty(t);
}

static void transport_end(struct transport *t)
{
    struct net_loop *l = t->on;
    t->dirty = true; /* prevents the transport from being queued again */
    *(t->prev ? &t->prev->next : &l->transports) = t->next;
    if (t->next)
        t->next->prev = t->prev;
    loop_unwatch(l->loop, t->fd);
    if (t->h2)
        h2_close(t->h2); /* also closes the connection's HTTP/2 streams */
    t->h2 = NULL;
    l->events->gone(t->conn);
}

void transport_free(struct transport *t)
{
    struct net_loop *l = t->on;
    CHECK(t->gone && !t->h2);
    if (t->closed_by_server && !t->peer_half_closed)
        socket_start_lingering_close(l, t->fd);
    else
        socket_close(l, t->fd);
    if (t->http1)
        http1_close(t->http1);
    if (t->ws)
        ws_close(t->ws);
    if (t->handshake)
        tls_handshake_abandon(t);
    else if (t->tls)
        tls_close(t->tls);
    buf_close(&t->in);
    buf_close(&t->out);
    buf_close(&t->plain);
    mem_free(l->alloc, t, sizeof(*t));
}

/* ---- reading ---- */

static void report_secured(struct transport *t)
{
    struct buf peer;
    t->secured = true;
    buf_open(&peer, t->on->alloc);
    bool mesh = tls_peer_mesh(t->tls, &peer);
    if (!mesh) {
        struct buf name;
        buf_open(&name, t->on->alloc);
        tls_peer_name(t->tls, &name);
        buf_sized(&peer, buf_all(&name));
        if (name.len)
            tls_peer_certificate(t->tls, &peer);
        buf_close(&name);
    }
    t->on->events->secured(t->conn, mesh, buf_all(&peer));
    buf_close(&peer);
}

/* Handles the end of input. An HTTP/1.1 client may half-close and still want its response (RFC 9112
 * 9.6).
 *
 * A normal close therefore does not cancel a write. Only a reset of the connection or of an HTTP/2
 * stream does, and only if the write has not been proposed yet. */
static void on_end_of_input(struct transport *t)
{
    transport_mark_dirty(t);
    if (t->protocol == PROTOCOL_HTTP1) {
        t->peer_half_closed = true;
        if (t->busy)
            t->on->events->input_over(t->conn);
    } else if (t->tls) {
        t->closing = true;
    } else {
        t->gone = true;
    }
}

static void on_decrypted(struct transport *t, enum err e, struct span clear, bool ended)
{
    transport_mark_dirty(t);
    /* Report the end of the TLS handshake before delivering any request, so that the client's
     * certificate is checked first. Any decrypted data proves that the handshake is over. Testing
     * tls_ready alone is not enough: it can be false if a broken or partial TLS record follows the
     * request. */
    if (!t->secured && e == ERR_OK && (clear.len || tls_ready(t->tls)))
        report_secured(t);
    if (t->gone)
        return;
    if (t->secured && clear.len)
        transport_parse_input(t, clear);
    if (e != ERR_OK && !t->secured)
        t->on->events->refused(t->conn, tls_why(t->tls));
    if (e != ERR_OK)
        t->closing = true;
    else if (ended)
        on_end_of_input(t);
}

void transport_on_tls_handshake_progress(struct transport *t, enum err e, struct span clear,
                                         struct span wire, bool ended)
{
    if (t->gone)
        return;
    buf_span(&t->out, wire);
    on_decrypted(t, e, clear, ended);
}

static void feed_tls(struct transport *t, struct span in)
{
    struct buf clear;
    bool ended;
    if (!t->secured) {
        tls_handshake_pass_input_to_worker(t, in);
        transport_mark_dirty(t);
        return;
    }
    buf_open(&clear, t->on->alloc);
    enum err e = tls_feed(t->tls, in, &clear, &t->out, &ended);
    on_decrypted(t, e, buf_all(&clear), ended);
    /* Always wipe the plaintext, because it may hold a secret. At this point a network thread does
     * not yet know whether it does. */
    mem_wipe(clear.data, clear.len);
    buf_close(&clear);
}

/* Reading pauses while too much output is unsent or too much input is unparsed. */
static bool may_read(const struct transport *t)
{
    return transport_unsent_bytes(t) < OUTPUT_BYTES && t->in.len < INPUT_BYTES && !t->closing &&
           !t->peer_half_closed && !t->handshake;
}

static void read_input(struct transport *t)
{
    struct net_loop *l = t->on;
    long got = tcp_read(t->fd, l->read_buffer, READ_BYTES);
    if (got == TCP_AGAIN)
        return;
    if (got == 0) {
        on_end_of_input(t);
        return;
    }
    if (got < 0) {
        transport_abort(t);
        return;
    }
    net_counter_add(l, NET_RECEIVED_BYTES, (uint64_t)got);
    struct span in = span_of(l->read_buffer, (size_t)got);
    if (t->maybe_plain && in.data[0] != TLS_HANDSHAKE) {
        tls_close(t->tls);
        t->tls = NULL;
    }
    t->maybe_plain = false;
    if (t->tls)
        feed_tls(t, in);
    else
        transport_parse_input(t, in);
}

static void on_ready(void *context, int fd, int events)
{
    struct transport *t = context;
    CHECK(t->fd == fd);
    if (t->gone)
        return;
    if (events & LOOP_READ && may_read(t))
        read_input(t);
    else if (events & LOOP_BROKEN)
        t->gone = true; /* The socket failed while reading was paused, so close the connection. */
    if (events & LOOP_WRITE)
        transport_mark_dirty(t);
    t->on->behind = !loop_left(t->on->loop);
}

/* ---- sending ---- */

/* Lends the shared output buffer to b. One buffer is enough for all connections, as long as their
 * sockets accept all output immediately. */
static struct buf *acquire_buffer(struct net_loop *l, struct buf *b)
{
    if (!b->cap) {
        *b = l->output_spare;
        buf_open(&l->output_spare, l->alloc);
    }
    return b;
}

static void release_buffer(struct transport *t, struct buf *b)
{
    struct net_loop *l = t->on;
    if (!b->cap)
        return;
    if (t->secret)
        mem_wipe(b->data, b->cap);
    if (l->output_spare.cap || b->cap > 2 * OUTPUT_BYTES) {
        buf_close(b);
        return;
    }
    l->output_spare = *b;
    buf_reset(&l->output_spare);
    buf_open(b, l->alloc);
}

static void make_output(struct transport *t, size_t most)
{
    if (t->h2 && transport_unsent_bytes(t) < most)
        h2_output(t->h2, acquire_buffer(t->on, t->tls ? &t->plain : &t->out), most);
    if (t->tls && t->plain.len && tls_ready(t->tls)) {
        if (tls_write(t->tls, buf_all(&t->plain), &t->out) != ERR_OK)
            t->closing = true;
        buf_reset(&t->plain);
    }
    if (!t->plain.len)
        release_buffer(t, &t->plain);
}

/* Marks `done` more bytes of the output buffer as sent. Sent bytes are removed only once they make
 * up more than half of the buffer, so that the unsent bytes are rarely moved. */
static void drop_sent(struct transport *t, size_t done)
{
    t->out_sent += done;
    if (t->out_sent <= t->out.len / 2)
        return;
    buf_consume(&t->out, t->out_sent);
    t->out_sent = 0;
}

/* Sends up to about `most` bytes. Returns false if the socket is full or nothing is left to
 * send. */
static bool send_output(struct transport *t, size_t most)
{
    bool was_full = t->events & LOOP_WRITE, full = false;
    size_t done = 0, all = t->out.len - t->out_sent;
    /* Send `most` bytes, but send everything if less than twice that is queued. HTTP/2 can queue
     * slightly more than `most`, and this avoids a second send for the few extra bytes. */
    size_t end = all < 2 * most ? all : most;
    while (done < end) {
        long sent = tcp_write(t->fd, span_of(t->out.data + t->out_sent + done, end - done));
        full = sent == TCP_AGAIN;
        if (full)
            break;
        if (sent < 0) {
            t->gone = true;
            return false;
        }
        done += (size_t)sent;
        t->unproven = true;
        /* If the socket was full before this send succeeded, the peer has read some data and must
         * be alive. We get this sign of life even while we have paused reading from the peer. */
        if (was_full && (t->ws || t->h2))
            transport_restart_keepalive_timeout(t);
    }
    net_counter_add(t->on, NET_SENT_BYTES, done);
    t->stall_clock += t->stall_check_pending;
    t->stall_check_pending = false;
    t->socket_full = full;
    if (done || !full)
        t->socket_progress_at = t->stall_clock;
    drop_sent(t, done);
    t->on->sent_in_turn += done;
    if (!t->out.len)
        release_buffer(t, &t->out);
    if (t->conn->awaits_drain && !transport_unsent_bytes(t)) {
        t->conn->awaits_drain = false;
        t->on->events->drained(t->conn);
    }
    return !full && (t->out.len || (t->h2 && h2_wants_write(t->h2) && done));
}

static void update_poll_events(struct transport *t)
{
    /* Do not poll for writability if the transport is marked dirty, because it will be flushed
     * again anyway. */
    bool waits = t->out.len && !t->dirty;
    int events = (may_read(t) ? LOOP_READ : 0) | (waits ? LOOP_WRITE : 0);
    if (events != t->events) {
        t->events = events;
        loop_change(t->on->loop, t->fd, events);
    }
}

static void finish_close(struct transport *t)
{
    if (t->tls && !t->handshake && !t->said_goodbye) {
        t->said_goodbye = true;
        tls_goodbye(t->tls, &t->out);
        send_output(t, OUTPUT_BYTES);
    }
    t->closed_by_server = !t->gone;
    t->gone = true;
}

/* Generates and sends one connection's output. Runs once per loop iteration, or more often if there
 * is much output and time is left. */
static void flush(struct transport *t)
{
    if (t->in.len)
        transport_parse_buffered_input(t);
    /* Pipelined HTTP/1.1 requests are not parsed while too much output is unsent. */
    bool input_waits = t->in.len && transport_unsent_bytes(t) >= OUTPUT_BYTES;
    /* Choose how much to send now. Allow a large send if this loop iteration has sent little so
     * far. This saves memory: a response that is sent whole uses only the shared output buffer,
     * while an unsent remainder needs a buffer of its own. */
    size_t sent = t->on->sent_in_turn;
    size_t left = sent < OUTPUT_BYTES ? OUTPUT_BYTES - sent : 0;
    size_t most = t->large ? OUTPUT_BYTES : left > SMALL_BYTES ? left : SMALL_BYTES;
    make_output(t, most);
    bool more = send_output(t, most);
    t->large = more || t->out.len;
    if (t->on->flushed)
        t->on->flushed(t->conn);
    if ((t->h2 && h2_done(t->h2)) || (t->peer_half_closed && !t->busy && !t->in.len))
        t->closing = true;
    if (t->closing && !t->out.len)
        finish_close(t);
    if (more || t->gone || (input_waits && transport_unsent_bytes(t) < OUTPUT_BYTES))
        transport_mark_dirty(t);
    if (!t->gone)
        update_poll_events(t);
}

/* ---- all transports of a loop ---- */

void transports_open(struct net_loop *l, const size_t *used)
{
    l->dirty_end = &l->dirty;
    buf_open(&l->output_spare, l->alloc);
    l->read_buffer = mem_alloc(l->alloc, READ_BYTES);
    l->large = l->options->large;
    l->large.used = used;
    l->http1 = l->options->http1;
    l->http1.large = &l->large;
    tls_handshake_open_thread_pool(l);
}

static struct transport *next_dirty(struct net_loop *l)
{
    struct transport *t = l->dirty;
    l->dirty = t->dirty_next;
    if (!l->dirty)
        l->dirty_end = &l->dirty;
    t->dirty = false;
    return t;
}

static void wipe_shared(struct net_loop *l)
{
    l->secrets_came = false;
    mem_wipe(l->read_buffer, READ_BYTES);
    mem_wipe(l->output_spare.data, l->output_spare.cap);
}

/* Sends the output of the queued connections. At most SMALL_SENDS_MAX connections with little
 * output are served per call. Connections that have much output or are being closed take turns
 * until the time budget SEND_US is used up. Those that were not served go first in the next loop
 * iteration. */
bool transports_flush(struct net_loop *l)
{
    struct transport *late = NULL, **late_end = &late;
    bool spends = false;
    l->sent_in_turn = 0;
    l->again = false;
    for (int small = 0; l->dirty && small < SMALL_SENDS_MAX;) {
        struct transport *t = next_dirty(l);
        bool long_one = t->large || t->gone;
        small += !long_one;
        if (long_one && spends && !loop_left(l->loop)) {
            t->dirty = true;
            *late_end = t;
            late_end = &t->dirty_next;
            continue;
        }
        if (long_one && !spends)
            loop_spend(l->loop, SEND_US);
        spends = spends || long_one;
        if (t->gone)
            transport_end(t);
        else
            flush(t);
    }
    *late_end = l->dirty;
    if (l->secrets_came)
        wipe_shared(l);
    if (late && !l->dirty)
        l->dirty_end = late_end;
    l->dirty = late;
    return late || l->again;
}

void transports_stop_accepting_requests(struct net_loop *l)
{
    for (struct transport *t = l->transports; t; t = t->next) {
        if (t->h2)
            h2_goaway(t->h2); /* graceful: open streams continue */
        else if (!t->busy)
            t->closing = true;
        transport_mark_dirty(t);
    }
}

void transports_abort_all(struct net_loop *l)
{
    for (struct transport *t = l->transports; t; t = t->next)
        transport_abort(t);
    while (l->dirty)
        transports_flush(l);
}

void transports_close(struct net_loop *l)
{
    CHECK(!l->transports);
    lingering_sockets_close_all(l);
    tls_handshake_stop_thread_pool(l);
    buf_close(&l->output_spare);
    mem_free(l->alloc, l->read_buffer, READ_BYTES);
}
