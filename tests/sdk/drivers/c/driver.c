/* The driver of the scenario suite for libconfman; tests/lib/sdk.py describes its protocol.
 *
 * libconfman has no typed configs, so binding and validation are done here, as a C application
 * would do them. The main client runs in this program's loop; those of `clients` have threads. */
#include <poll.h>
#include <pthread.h>
#include <stdbool.h>
#include <time.h>
#include <unistd.h>
#include "variables.h"

enum { TEXT_BYTES = 1024, ADDRESS_BYTES = 64, PICKS = 32, BENCH_READS = 1000000 };

struct settings {
    long timeout; /* 0 until there are valid settings */
    char name[TEXT_BYTES], url[TEXT_BYTES], password[TEXT_BYTES];
};

static struct confman_options options;
static struct confman_copy_options what = CONFMAN_COPY_OPTIONS;
static struct confman *client;
static struct confman_copy *copy;
static struct confman_instance *instance;
static struct settings current;
static char timeout_key[TEXT_BYTES], problem[2 * TEXT_BYTES];
static bool started;

/* ---- output ---- */

static void print_field(const char *name, const char *text)
{
    printf(",\"%s\":\"", name);
    for (const unsigned char *p = (const unsigned char *)text; *p; p++)
        printf(*p < ' ' || *p == '"' || *p == '\\' ? "\\u%04x" : "%c", *p);
    putchar('"');
}

static void begin_event(const char *event)
{
    flockfile(stdout);
    printf("{\"event\":\"%s\"", event);
}

static void end_event(void)
{
    puts("}");
    fflush(stdout);
    funlockfile(stdout);
}

static void print_event(const char *event, const char *field, const char *text)
{
    begin_event(event);
    if (field)
        print_field(field, text);
    end_event();
}

static void print_settings(const char *event)
{
    begin_event(event);
    printf(",\"timeout\":%ld", current.timeout);
    print_field("name", current.name);
    print_field("url", current.url);
    print_field("password", current.password);
    end_event();
}

static void require(enum confman_code code, const struct confman_error *e)
{
    if (code == CONFMAN_OK)
        return;
    print_event("fatal", "message", e ? e->text : confman_code_name(code));
    exit(1);
}

/* ---- configs ---- */

/* Returns NULL, or what is wrong with the config. */
static const char *bind_config(const struct confman_config *k, struct settings *s)
{
    const char *name = k->key + strlen(what.prefix);
    char *end, *text = !strcmp(name, "name")          ? s->name
                       : !strcmp(name, "db/url")      ? s->url
                       : !strcmp(name, "db/password") ? s->password
                                                      : NULL;
    if (k->unresolved)
        return k->unresolved;
    if (!strcmp(name, "timeout")) {
        s->timeout = strtol(k->value, &end, 10);
        bool valid = k->type == CONFMAN_NUMBER && !*end && s->timeout > 0;
        return valid ? NULL : "must be an integer above 0";
    }
    if (text && (k->type != CONFMAN_STRING || k->value_size >= TEXT_BYTES))
        return "must be a short string";
    if (text)
        strcpy(text, k->value);
    return NULL;
}

/* Replaces `current` with the copy's configs, or else sets `problem`. */
static void bind_settings(bool from_cache)
{
    struct settings next = { 0 };
    static const char *const names[] = { "db/", "name", "timeout" };
    problem[0] = 0;
    for (size_t n = 0; n < sizeof(names) / sizeof(*names); n++) {
        char prefix[TEXT_BYTES];
        struct confman_list *list;
        snprintf(prefix, sizeof(prefix), "%s%s", what.prefix, names[n]);
        require(confman_copy_list(copy, prefix, &list), NULL);
        for (size_t i = 0; i < list->count && !problem[0]; i++) {
            const struct confman_config *k = list->configs[i];
            const char *why = from_cache && k->secret ? NULL : bind_config(k, &next);
            if (why)
                snprintf(problem, sizeof(problem), "%s: %s", k->key, why);
        }
        confman_list_free(list);
    }
    if (!problem[0] && !next.timeout)
        snprintf(problem, sizeof(problem), "%s: is missing", timeout_key);
    if (!problem[0])
        current = next;
}

static void on_change(void *context, struct confman_copy *changed)
{
    (void)context;
    bind_settings(false);
    if (problem[0])
        require(confman_report(changed, confman_copy_revision(changed), problem), NULL);
    if (started && problem[0])
        print_event("error", "message", problem);
    else if (started)
        print_settings("config");
}

static void start(void)
{
    struct confman_error e, file;
    char message[3 * TEXT_BYTES];
    options.own_loop = 1;
    what.cache_file = getenv("CONFMAN_CACHE_FILE");
    what.on_change = on_change;
    require(confman_open(&options, &client, &e), &e);
    require(confman_copy_open(client, &what, &copy, &file), &file);
    if (confman_copy_state(copy) == CONFMAN_STALE)
        bind_settings(true);
    enum confman_code code = confman_copy_wait(copy, CONFMAN_LIVE, options.timeout_ms, &e);
    if (code != CONFMAN_UNAVAILABLE)
        require(code, &e);
    if (!current.timeout) {
        snprintf(message, sizeof(message), "%s %s", problem[0] ? problem : e.text, file.text);
        print_event("fatal", "message", message);
        exit(1);
    }
    started = true;
    print_settings("config");
    if (problem[0])
        print_event("error", "message", problem);
}

/* The library has no error listener. A wait without a timeout returns the copy's error. */
static void print_new_error(void)
{
    static struct confman_error last;
    struct confman_error e;
    if (confman_copy_wait(copy, CONFMAN_LIVE, 0, &e) != CONFMAN_OK &&
        strcmp(e.text, last.text) != 0)
        print_event("error", "message", e.text);
    last = e;
}

/* ---- services ---- */

/* One service is followed twice, so that listing its instances does not disturb `pick`. */
static struct confman_service *listed, *picked;

static struct confman_service *open_service(const char *name)
{
    struct confman_service_options o = CONFMAN_SERVICE_OPTIONS;
    struct confman_service *s;
    struct confman_error e;
    o.service = name;
    o.way = CONFMAN_ROUND;
    require(confman_service_open(client, &o, &s, &e), &e);
    require(confman_service_wait(s, options.timeout_ms, &e), &e);
    return s;
}

static enum confman_code pick(struct confman_service *s, char address[ADDRESS_BYTES])
{
    struct confman_target target;
    enum confman_code code = confman_pick(s, 0, &target);
    if (code != CONFMAN_OK)
        return code;
    snprintf(address, ADDRESS_BYTES, "%s:%d", target.address, target.port);
    confman_done(s, &target, CONFMAN_WELL, 0);
    return CONFMAN_OK;
}

static int compare_texts(const void *a, const void *b)
{
    return strcmp(a, b);
}

/* The library does not list instances, so they are collected by picking in turn. */
static void print_instances(bool always)
{
    static char last[PICKS * (ADDRESS_BYTES + 3)];
    char addresses[PICKS][ADDRESS_BYTES], text[sizeof(last)] = "";
    size_t n = 0;
    while (n < PICKS && pick(listed, addresses[n]) == CONFMAN_OK)
        n++;
    qsort(addresses, n, ADDRESS_BYTES, compare_texts);
    for (size_t i = 0; i < n; i++)
        if (!i || strcmp(addresses[i], addresses[i - 1]) != 0)
            sprintf(text + strlen(text), "%s\"%.63s\"", i ? "," : "", addresses[i]);
    if (!always && !strcmp(text, last))
        return;
    strcpy(last, text);
    begin_event("instances");
    printf(",\"addresses\":[%s]", text);
    end_event();
}

static void watch(const char *name)
{
    confman_service_close(listed);
    confman_service_close(picked);
    picked = open_service(name);
    listed = open_service(name);
    print_instances(true);
}

static void print_pick(const char *name)
{
    char address[ADDRESS_BYTES];
    if (!picked)
        picked = open_service(name);
    if (pick(picked, address) == CONFMAN_OK)
        print_event("picked", "address", address);
    else
        print_event("error", "message", "the service has no instance");
}

static void register_instance(const char *service, const char *host, int port, int ttl_s)
{
    struct confman_instance_options o = CONFMAN_INSTANCE_OPTIONS;
    struct confman_error e;
    o.service = service;
    o.host = host;
    o.port = port;
    o.ttl_ms = ttl_s * 1000;
    confman_instance_close(instance);
    require(confman_instance_open(client, &o, &instance, &e), &e);
    require(confman_instance_wait(instance, options.timeout_ms, &e), &e);
    print_event("registered", NULL, NULL);
}

/* ---- outcomes ---- */

/* The context is flat, and its strings have neither commas nor braces. */
static void track(const char *metric, double value, const char *context)
{
    static char seen[16 * TEXT_BYTES];
    char names[4][64], values[4][256];
    struct confman_attribute who[4];
    struct confman_error e;
    size_t n = 0;
    for (int used = 0; n < 4; n++, context += used) {
        if (sscanf(context, "%*[{, ]\"%63[^\"]\":%255[^,}]%n", names[n], values[n], &used) != 2)
            break;
        who[n] = (struct confman_attribute){ names[n], CONFMAN_JSON, values[n], 0, 0 };
    }
    if (confman_track(copy, metric, n || *context == '{' ? who : NULL, n, value, &e) &&
        !strstr(seen, e.text)) {
        strncat(seen, e.text, sizeof(seen) - strlen(seen) - 1);
        print_event("error", "message", e.text);
    }
}

/* ---- measurements ---- */

static long long clock_ns(clockid_t clock)
{
    struct timespec t;
    clock_gettime(clock, &t);
    return t.tv_sec * 1000000000LL + t.tv_nsec;
}

static long read_timeout(struct confman_copy *from)
{
    struct confman_config *k;
    long timeout = confman_copy_get(from, timeout_key, &k) == CONFMAN_OK ? (long)k->number : 0;
    confman_config_free(k);
    return timeout;
}

static void bench(void)
{
    long long start_ns = clock_ns(CLOCK_MONOTONIC);
    for (int i = 0; i < BENCH_READS; i++)
        read_timeout(copy);
    begin_event("bench");
    printf(",\"ns\":%.1f", (double)(clock_ns(CLOCK_MONOTONIC) - start_ns) / BENCH_READS);
    end_event();
}

static pthread_mutex_t others_lock = PTHREAD_MUTEX_INITIALIZER;
static struct other {
    struct confman *client;
    struct confman_copy *copy;
    long timeout;
    long long at_us;
} * others;
static int n_others;

static void on_other_change(void *context, struct confman_copy *changed)
{
    struct other *self = context;
    long long at_us = clock_ns(CLOCK_REALTIME) / 1000;
    long timeout = read_timeout(changed);
    int same = 0;
    pthread_mutex_lock(&others_lock);
    self->timeout = timeout;
    self->at_us = at_us;
    while (same < n_others && others[same].timeout == timeout)
        same++;
    if (same == n_others) {
        begin_event("all");
        printf(",\"timeout\":%ld,\"at_us\":[", timeout);
        for (int i = 0; i < n_others; i++)
            printf("%s%lld", i ? "," : "", others[i].at_us);
        putchar(']');
        end_event();
    }
    pthread_mutex_unlock(&others_lock);
}

static void open_others(int count)
{
    struct confman_options o = options;
    struct confman_copy_options w = what;
    struct confman_error e;
    others = calloc((size_t)count, sizeof(*others));
    require(others ? CONFMAN_OK : CONFMAN_NO_MEMORY, NULL);
    n_others = count;
    o.own_loop = 0;
    o.instance = NULL;
    w.cache_file = NULL;
    w.on_change = on_other_change;
    for (struct other *x = others; x < others + count; x++) {
        w.context = x;
        require(confman_open(&o, &x->client, &e), &e);
        require(confman_copy_open(x->client, &w, &x->copy, &e), &e);
        require(confman_copy_wait(x->copy, CONFMAN_LIVE, o.timeout_ms, &e), &e);
    }
    print_event("opened", NULL, NULL);
}

/* ---- commands ---- */

static void run_command(const char *line)
{
    char service[256], host[256];
    int number, ttl_s;
    double value;
    if (!strcmp(line, "get\n"))
        print_settings("current");
    else if (!strcmp(line, "bench\n"))
        bench();
    else if (sscanf(line, "register %255s %255s %d %d", service, host, &number, &ttl_s) == 4)
        register_instance(service, host, number, ttl_s);
    else if (sscanf(line, "watch %255s", service) == 1)
        watch(service);
    else if (sscanf(line, "pick %255s", service) == 1)
        print_pick(service);
    else if (sscanf(line, "track %255s %lf %n", service, &value, &number) == 2)
        track(service, value, line + number);
    else if (sscanf(line, "clients %d", &number) == 1 && number > 0 && !others)
        open_others(number);
    else
        print_event("error", "message", "unknown command");
}

static void close_all(void)
{
    for (int i = 0; i < n_others; i++) {
        confman_copy_close(others[i].copy);
        confman_close(others[i].client);
    }
    free(others);
    if (confman_copy_state(copy) == CONFMAN_LIVE && confman_goodbye(copy, options.timeout_ms))
        print_event("error", "message", "no server has recorded the shutdown");
    confman_instance_close(instance);
    confman_service_close(listed);
    confman_service_close(picked);
    confman_copy_close(copy);
    confman_close(client);
}

int main(void)
{
    struct confman_error e;
    char line[TEXT_BYTES];
    options = options_from_variables();
    what.environment = getenv("CONFMAN_ENVIRONMENT");
    what.prefix = getenv("DRIVER_PREFIX") ? getenv("DRIVER_PREFIX") : "app/";
    what.resolve = 1;
    snprintf(timeout_key, sizeof(timeout_key), "%stimeout", what.prefix);
    setvbuf(stdin, NULL, _IONBF, 0); /* poll does not see buffered input */
    start();
    for (;;) {
        struct pollfd ready[] = { { STDIN_FILENO, POLLIN, 0 }, { confman_fd(client), POLLIN, 0 } };
        poll(ready, 2, confman_timeout_ms(client));
        require(confman_step(client, &e), &e);
        print_new_error();
        if (listed)
            print_instances(false);
        if (ready[0].revents && !fgets(line, sizeof(line), stdin))
            break;
        if (ready[0].revents)
            run_command(line);
    }
    close_all();
    return 0;
}
