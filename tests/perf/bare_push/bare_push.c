/* bare_push: the least that a server can do for the subscribers of tests/push:
 *
 *   bare_push PORT [CERT_FILE KEY_FILE]
 *
 * It shows what the kernel, OpenSSL and the subscribers cost without confman. Each line of standard
 * input is a new value. It is sent to every subscriber, and a line is printed once all have
 * acknowledged it. Messages are only searched for a word, because those subscribers do not mask
 * them. One thread. */
#include <arpa/inet.h>
#include <netinet/tcp.h>
#include <openssl/ssl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>
#include "base/check.h"

enum { DESCRIPTORS_MAX = 1 << 16, EVENTS = 512, FRAME_BYTES_MAX = 125 };

static struct client {
    SSL *tls;
    bool subscribed;
} clients[DESCRIPTORS_MAX];

static SSL_CTX *context;
static char view[FRAME_BYTES_MAX + 1];
static int epoll, revision, unacknowledged;

static void send_bytes(int fd, const char *data, size_t len)
{
    SSL *tls = clients[fd].tls;
    CHECK((tls ? SSL_write(tls, data, (int)len) : write(fd, data, len)) == (ssize_t)len);
}

static void send_message(int fd, const char *text)
{
    char frame[2 + FRAME_BYTES_MAX] = { (char)0x81, (char)strlen(text) };
    memcpy(frame + 2, text, (size_t)frame[1]);
    send_bytes(fd, frame, 2 + (size_t)frame[1]);
}

static void send_view(int fd)
{
    send_message(fd, view);
    unacknowledged++;
}

static void watch(int fd)
{
    struct epoll_event e = { .events = EPOLLIN, .data.fd = fd };
    CHECK(fd >= 0 && fd < DESCRIPTORS_MAX && epoll_ctl(epoll, EPOLL_CTL_ADD, fd, &e) == 0);
}

static void accept_client(int listener)
{
    int fd = accept4(listener, NULL, NULL, SOCK_NONBLOCK);
    watch(fd);
    if (!context)
        return;
    SSL *tls = clients[fd].tls = SSL_new(context);
    CHECK(tls && SSL_set_fd(tls, fd));
    SSL_set_accept_state(tls);
}

static void read_client(int fd)
{
    static const char upgraded[] = "HTTP/1.1 101 Switching Protocols\r\n\r\n";
    struct client *c = &clients[fd];
    char in[4096];
    do {
        ssize_t got = c->tls ? SSL_read(c->tls, in, sizeof(in)) : read(fd, in, sizeof(in));
        if (got <= 0) {
            CHECK(c->tls && SSL_want_read(c->tls));
            return;
        }
        if (c->subscribed) {
            for (ssize_t i = 0; i < got; i++)
                unacknowledged -= in[i] == '}';
        } else if (memmem(in, (size_t)got, "GET /", 5)) {
            send_bytes(fd, upgraded, strlen(upgraded));
        } else if (memmem(in, (size_t)got, "\"subscribe\"", 11)) {
            c->subscribed = true;
            send_message(fd, "{\"type\":\"subscribed\"}");
            send_view(fd);
        }
    } while (c->tls && SSL_has_pending(c->tls));
}

static void publish(void)
{
    char value[48];
    if (!fgets(value, sizeof(value), stdin))
        exit(0);
    value[strcspn(value, "\n")] = 0;
    snprintf(view, sizeof(view), "{\"type\":\"view\",\"revision\":%d,\"value\":\"%s\"}", ++revision,
             value);
    for (int fd = 0; fd < DESCRIPTORS_MAX; fd++)
        if (clients[fd].subscribed)
            send_view(fd);
}

static int listen_on(int port)
{
    struct sockaddr_in at = { .sin_family = AF_INET, .sin_port = htons((uint16_t)port) };
    int one = 1, fd = socket(AF_INET, SOCK_STREAM, 0);
    at.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
    CHECK(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one)) == 0);
    CHECK(setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)) == 0);
    CHECK(bind(fd, (struct sockaddr *)&at, sizeof(at)) == 0 && listen(fd, SOMAXCONN) == 0);
    return fd;
}

static void use_tls(const char *cert_file, const char *key_file)
{
    context = SSL_CTX_new(TLS_server_method());
    CHECK(context && SSL_CTX_use_certificate_chain_file(context, cert_file) &&
          SSL_CTX_use_PrivateKey_file(context, key_file, SSL_FILETYPE_PEM));
    SSL_CTX_set_mode(context, SSL_MODE_RELEASE_BUFFERS);
    SSL_CTX_set_read_ahead(context, 1); /* one system call for each record */
}

int main(int argc, char **argv)
{
    if (argc != 2 && argc != 4) {
        fprintf(stderr, "bare_push PORT [CERT_FILE KEY_FILE]\n");
        return 2;
    }
    if (argc == 4)
        use_tls(argv[2], argv[3]);
    int listener = listen_on(atoi(argv[1]));
    epoll = epoll_create1(0);
    watch(listener);
    watch(STDIN_FILENO);
    for (int reported = 0;;) {
        struct epoll_event events[EVENTS];
        int n = epoll_wait(epoll, events, EVENTS, -1);
        for (int i = 0; i < n; i++)
            if (events[i].data.fd == STDIN_FILENO)
                publish();
            else if (events[i].data.fd == listener)
                accept_client(listener);
            else
                read_client(events[i].data.fd);
        if (!unacknowledged && reported < revision)
            CHECK(printf("%d\n", reported = revision) > 0 && fflush(stdout) == 0);
    }
}
