/* libconfman by hand: reads commands, one a line, and answers each with a line.
 *
 *   get ENV KEY | put ENV KEY TYPE IF_VERSION VALUE | delete ENV KEY IF_VERSION | list ENV PREFIX
 *   request METHOD PATH REPEAT [BODY]
 *   copy ENV PREFIX FLAGS [FILE] | wait STATE MS | state | cget KEY | clist PREFIX | uncopy
 *   flag boolean|number|string|json NAME [ATTRIBUTE=VALUE...] | fork | misuse
 *   token TEXT | session [TOKEN|new] | report REVISION [PROBLEM] | restart WHAT | goodbye MS
 *   serve SERVICE PORT TTL_MS [HOST] | health 0|1|2 [OUTPUT] | unserve
 *   service NAME WAY [ZONE] [FILE] | swait MS | pick [HASH] | again | done OUTCOME US | unservice
 *   may PEER METHOD PATH
 *   calls THREADS MS   (picks and reports all the time, and how long one takes)
 *   echo PORT | connect THREADS MS   (a server, and calls to such: how many, failed, lost)
 *   txn KEY VERSION VALUE   (if the key has that version, it is written, else read)
 *   lease TTL_MS | unlease | lock NAME TTL_MS WAIT_MS | fenced KEY VALUE | unlock
 *   elect NAME VALUE TTL_MS | ewait MS | leader NAME | unelect | left
 *   value get KEY | value count KEY N [ID] | value give KEY N REGION [ID] | value max|min KEY N
 *   value add|remove KEY ELEMENT... | value write KEY JSON [ID...]
 *   stress THREADS ROUNDS | speed NAME ROUNDS [ATTRIBUTE=VALUE...]
 *
 * Environment: CONFMAN_ENDPOINT, DRIVER_USER, DRIVER_PASSWORD, DRIVER_TOKEN, DRIVER_CA,
 * DRIVER_TIMEOUT_MS, DRIVER_STAY, DRIVER_CLIENT, DRIVER_INSTANCE; DRIVER_OWN_LOOP: no thread;
 * DRIVER_REPORTS: nothing is acknowledged by itself; DRIVER_PROBLEM: what on_change reports;
 * DRIVER_HOSTS: a folder that replaces the resolver (see getaddrinfo below). */
#include <arpa/inet.h>
#include <confman.h>
#include <dlfcn.h>
#include <netdb.h>
#include <poll.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

enum { WORDS = 12 };

static struct confman *client;
static struct confman_copy *copy;
static struct confman_instance *instance;
static struct confman_service *service;
static struct confman_target targets[4096]; /* that are called just now */
static int n_targets;
static int in_callback, changes;

static void answer(enum confman_code code, const struct confman_error *e)
{
    printf("%s%s%s\n", confman_code_name(code), e && code ? " " : "", e && code ? e->text : "");
}

static void show(const struct confman_config *k)
{
    printf("CONFMAN_OK %s %d %lld %s %s\n", k->key, (int)k->type, (long long)k->version,
           k->environment, k->value);
}

static void show_list(const struct confman_list *list)
{
    printf("CONFMAN_OK %zu", list->count);
    for (size_t i = 0; i < list->count && i < 20; i++)
        printf(" %s=%s", list->configs[i]->key, list->configs[i]->value);
    printf("\n");
}

static void do_get(char **w)
{
    struct confman_error e;
    struct confman_config *k;
    enum confman_code code = confman_get(client, strcmp(w[1], "-") ? w[1] : NULL, w[2], &k, &e);
    if (code != CONFMAN_OK) {
        answer(code, &e);
        return;
    }
    show(k);
    confman_config_free(k);
}

static void do_put(char **w)
{
    struct confman_error e;
    int64_t version = -1;
    enum confman_code code = confman_put(client, w[1], w[2], (enum confman_type)atoi(w[3]), w[5],
                                         strlen(w[5]), atoll(w[4]), &version, &e);
    if (code != CONFMAN_OK)
        printf("%s %lld %s\n", confman_code_name(code), (long long)e.version, e.text);
    else
        printf("CONFMAN_OK %lld\n", (long long)version);
}

static void do_delete(char **w)
{
    struct confman_error e;
    answer(confman_delete(client, w[1], w[2], atoll(w[3]), &e), &e);
}

static void do_list(char **w)
{
    struct confman_error e;
    struct confman_list *list;
    enum confman_code code = confman_list(client, w[1], w[2], &list, &e);
    if (code != CONFMAN_OK) {
        answer(code, &e);
        return;
    }
    show_list(list);
    confman_list_free(list);
}

static void do_request(char **w)
{
    struct confman_error e;
    struct confman_answer *a;
    enum confman_code code =
        confman_request(client, w[1], w[2], w[4], w[4] ? strlen(w[4]) : 0, atoi(w[3]), &a, &e);
    if (code != CONFMAN_OK) {
        printf("%s %d %s %s\n", confman_code_name(code), e.http, e.reason, e.text);
        return;
    }
    printf("CONFMAN_OK %d %.200s\n", a->http, a->body);
    confman_answer_free(a);
}

/* What waits must refuse here, not hang. */
static void on_change(void *context, struct confman_copy *which)
{
    struct confman_config *k;
    struct confman_error e;
    (void)context;
    changes++;
    in_callback = (int)confman_get(client, "default", "x", &k, &e);
    if (getenv("DRIVER_PROBLEM") &&
        confman_report(which, confman_copy_revision(which), getenv("DRIVER_PROBLEM")))
        abort();
}

static void do_copy(char **w)
{
    struct confman_copy_options o = CONFMAN_COPY_OPTIONS;
    struct confman_error e;
    o.environment = strcmp(w[1], "-") ? w[1] : NULL;
    o.prefix = strcmp(w[2], "-") ? w[2] : "";
    o.flags = atoi(w[3]);
    o.cache_file = w[4];
    o.on_change = on_change;
    o.reports = getenv("DRIVER_REPORTS") != NULL;
    o.resolve = getenv("DRIVER_RESOLVE") != NULL;
    o.follow_secrets = getenv("DRIVER_FOLLOW_SECRETS") != NULL;
    enum confman_code code = confman_copy_open(client, &o, &copy, &e);
    printf("%s %s%s%s\n", confman_code_name(code), confman_code_name(e.code), e.code ? " " : "",
           e.text);
}

static void do_wait(char **w)
{
    struct confman_error e;
    answer(confman_copy_wait(copy, (enum confman_state)atoi(w[1]), atoi(w[2]), &e), &e);
}

static void do_state(char **w)
{
    (void)w;
    printf("CONFMAN_OK %d %lld %lld %s\n", (int)confman_copy_state(copy),
           (long long)confman_copy_changes(copy), (long long)confman_copy_revision(copy),
           changes ? confman_code_name((enum confman_code)in_callback) : "-");
}

static void do_stagger(char **w)
{
    (void)w;
    printf("CONFMAN_OK %d\n", confman_copy_stagger(copy));
}

static void do_snapshot(char **w)
{
    struct confman_answer *a;
    struct confman_error e;
    enum confman_code code = confman_copy_snapshot(copy, &a, &e);
    FILE *f = code == CONFMAN_OK ? fopen(w[1], "w") : NULL;
    if (f) {
        fwrite(a->body, 1, a->body_size, f);
        fclose(f);
    }
    confman_answer_free(a);
    answer(code, &e);
}

static void do_cget(char **w)
{
    struct confman_config *k;
    enum confman_code code = confman_copy_get(copy, w[1], &k);
    if (code != CONFMAN_OK) {
        answer(code, NULL);
        return;
    }
    show(k);
    confman_config_free(k);
}

static void do_clist(char **w)
{
    struct confman_list *list;
    enum confman_code code = confman_copy_list(copy, w[1], &list);
    if (code != CONFMAN_OK) {
        answer(code, NULL);
        return;
    }
    show_list(list);
    confman_list_free(list);
}

static void do_token(char **w)
{
    struct confman_error e;
    answer(confman_token(client, w[1], &e), &e);
}

static void do_session(char **w)
{
    char token[CONFMAN_SESSION_MAX];
    struct confman_error e;
    if (w[1])
        answer(confman_session_set(client, strcmp(w[1], "new") ? w[1] : NULL, &e), &e);
    else
        puts(confman_session_get(client, token, &e) == CONFMAN_OK ? token : e.text);
}

static void do_report(char **w)
{
    int64_t revision = strcmp(w[1], "now") ? atoll(w[1]) : confman_copy_revision(copy);
    answer(confman_report(copy, revision, w[2]), NULL);
}

static void do_restart(char **w)
{
    answer(confman_report_restart(copy, confman_copy_revision(copy), w[1]), NULL);
}

static void do_goodbye(char **w)
{
    answer(confman_goodbye(copy, atoll(w[1])), NULL);
}

static void do_serve(char **w)
{
    struct confman_instance_options o = CONFMAN_INSTANCE_OPTIONS;
    struct confman_error e;
    o.service = w[1];
    o.port = atoi(w[2]);
    o.ttl_ms = atoi(w[3]);
    o.host = w[4];
    o.tags = "a,b";
    o.metadata = "{\"version\":\"7\"}";
    enum confman_code code = confman_instance_open(client, &o, &instance, &e);
    if (code == CONFMAN_OK)
        code = confman_instance_wait(instance, 3000, &e);
    answer(code, &e);
}

static void do_health(char **w)
{
    answer(confman_instance_health(instance, (enum confman_health)atoi(w[1]), w[2]), NULL);
}

static void do_unserve(char **w)
{
    (void)w;
    confman_instance_close(instance);
    instance = NULL;
    answer(CONFMAN_OK, NULL);
}

/* ---- calling others ---- */

static void do_service(char **w)
{
    struct confman_service_options o = CONFMAN_SERVICE_OPTIONS;
    struct confman_error e;
    o.service = w[1];
    o.way = (enum confman_way)atoi(w[2]);
    o.zone = w[3] && strcmp(w[3], "-") ? w[3] : NULL;
    o.cache_file = w[3] ? w[4] : NULL;
    o.tag = getenv("DRIVER_TAG");
    o.mesh = getenv("DRIVER_MESH") != NULL;
    o.calls_max = getenv("DRIVER_CALLS_MAX") ? atoi(getenv("DRIVER_CALLS_MAX")) : 0;
    enum confman_code code = confman_service_open(client, &o, &service, &e);
    printf("%s %s%s%s\n", confman_code_name(code), confman_code_name(e.code), e.code ? " " : "",
           e.text);
}

static void do_swait(char **w)
{
    struct confman_error e;
    answer(confman_service_wait(service, atoi(w[1]), &e), &e);
}

static void show_target(enum confman_code code, const struct confman_target *t)
{
    if (code == CONFMAN_OK)
        printf("CONFMAN_OK %s:%d%s%s\n", t->address, t->port, t->identity ? "," : "",
               t->identity ? t->identity : "");
    else
        answer(code, NULL);
}

static void do_pick(char **w)
{
    struct confman_target *t = &targets[n_targets];
    enum confman_code code = confman_pick(service, w[1] ? strtoull(w[1], NULL, 10) : 0, t);
    n_targets += code == CONFMAN_OK;
    show_target(code, t);
}

/* The last one that was picked. */
static void do_again(char **w)
{
    struct confman_target *t = &targets[n_targets - 1];
    (void)w;
    enum confman_code code = confman_pick_again(service, t);
    n_targets -= code != CONFMAN_OK;
    show_target(code, t);
}

static void do_done(char **w)
{
    confman_done(service, &targets[--n_targets], (enum confman_outcome)atoi(w[1]), atoll(w[2]));
    answer(CONFMAN_OK, NULL);
}

static void do_may(char **w)
{
    answer(confman_may_call(service, w[1], w[2], w[3]), NULL);
}

static void do_unservice(char **w)
{
    (void)w;
    confman_service_close(service);
    service = NULL;
    answer(CONFMAN_OK, NULL);
}

static double seconds(clockid_t clock)
{
    struct timespec t;
    clock_gettime(clock, &t);
    return (double)t.tv_sec + (double)t.tv_nsec / 1e9;
}

struct caller {
    pthread_t thread;
    int ms;
    long calls, failed;
    double took;
};

static void *call_all_the_time(void *context)
{
    struct caller *c = context;
    double end = seconds(CLOCK_MONOTONIC) + c->ms / 1e3;
    while (seconds(CLOCK_MONOTONIC) < end)
        for (int i = 0; i < 1000; i++, c->calls++) {
            struct confman_target t;
            if (confman_pick(service, (uint64_t)c->calls, &t) != CONFMAN_OK) {
                c->failed++;
                continue;
            }
            if (!t.address[0] || t.port <= 0)
                c->failed++;
            confman_done(service, &t, CONFMAN_WELL, 100);
        }
    c->took = seconds(CLOCK_THREAD_CPUTIME_ID);
    return NULL;
}

static void do_calls(char **w)
{
    enum { MOST = 64 };
    static struct caller all[MOST];
    int threads = atoi(w[1]);
    double ns = 0;
    long failed = 0;
    for (int i = 0; i < threads && i < MOST; i++) {
        all[i] = (struct caller){ .ms = atoi(w[2]) };
        pthread_create(&all[i].thread, NULL, call_all_the_time, &all[i]);
    }
    for (int i = 0; i < threads && i < MOST; i++) {
        pthread_join(all[i].thread, NULL);
        ns += all[i].took * 1e9 / (double)all[i].calls / threads;
        failed += all[i].failed;
    }
    printf("CONFMAN_OK %ld failed, %.0f ns\n", failed, ns);
}

/* ---- coordination ---- */

static struct confman_lease *lease;
static struct confman_lock *lock;
static struct confman_election *election;

static void show_result(enum confman_code code, struct confman_result *r,
                        const struct confman_error *e)
{
    if (code != CONFMAN_OK) {
        answer(code, e);
        return;
    }
    printf("CONFMAN_OK %d", r->held);
    for (size_t i = 0; i < r->count; i++) {
        printf(" %zu", r->effects[i].count);
        for (size_t k = 0; r->effects[i].keys && k < r->effects[i].count; k++)
            printf(" %s=%s", r->effects[i].keys[k].key, r->effects[i].keys[k].value);
    }
    printf("\n");
    confman_result_free(r);
}

/* If key has more than, or exactly, that version: value is written. Else all below it is read. */
static void write_if(const char *key, enum confman_relation relation, int64_t version,
                     const char *to, const char *value)
{
    struct confman_condition condition = { key, CONFMAN_KEY_VERSION, relation, version, NULL, 0 };
    struct confman_operation then[] = { { CONFMAN_WRITE, to, 0, value, strlen(value),
                                          confman_lease_id(lease) } };
    struct confman_operation otherwise[] = { { CONFMAN_READ, to, 1, NULL, 0, 0 } };
    struct confman_txn txn = CONFMAN_TXN;
    struct confman_result *r;
    struct confman_error e;
    txn.conditions = &condition;
    txn.condition_count = 1;
    txn.then = then;
    txn.then_count = 1;
    txn.otherwise = otherwise;
    txn.otherwise_count = 1;
    enum confman_code code = confman_txn(client, &txn, &r, &e);
    show_result(code, r, &e);
}

static void do_txn(char **w)
{
    write_if(w[1], CONFMAN_EQUAL, atoll(w[2]), w[1], w[3]);
}

static void do_lease(char **w)
{
    struct confman_error e;
    answer(confman_lease_open(client, atoll(w[1]), &lease, &e), &e);
}

static void do_unlease(char **w)
{
    (void)w;
    confman_lease_close(lease);
    lease = NULL;
    answer(CONFMAN_OK, NULL);
}

static void do_lock(char **w)
{
    struct confman_error e;
    answer(confman_lock_open(client, w[1], atoll(w[2]), atoll(w[3]), &lock, &e), &e);
}

static void do_fenced(char **w)
{
    write_if(confman_lock_key(lock), CONFMAN_GREATER, 0, w[1], w[2]);
}

static void do_unlock(char **w)
{
    (void)w;
    confman_lock_close(lock);
    lock = NULL;
    answer(CONFMAN_OK, NULL);
}

static void do_elect(char **w)
{
    struct confman_error e;
    answer(confman_election_open(client, w[1], w[2], atoll(w[3]), &election, &e), &e);
}

static void do_ewait(char **w)
{
    struct confman_error e;
    answer(confman_election_wait(election, atoll(w[1]), &e), &e);
}

static void do_leader(char **w)
{
    struct confman_result *r;
    struct confman_error e;
    enum confman_code code = confman_leader(client, w[1], &r, &e);
    show_result(code, r, &e);
}

static void do_unelect(char **w)
{
    (void)w;
    confman_election_close(election);
    election = NULL;
    answer(CONFMAN_OK, NULL);
}

static void do_left(char **w)
{
    (void)w;
    printf("CONFMAN_OK %lld %lld %lld\n", (long long)confman_lease_left_ms(lease),
           (long long)confman_lock_left_ms(lock), (long long)confman_election_left_ms(election));
}

/* ---- calls that really go somewhere ---- */

static struct sockaddr_in place_of(const char *address, int port)
{
    struct sockaddr_in a = { .sin_family = AF_INET, .sin_port = htons((uint16_t)port) };
    inet_pton(AF_INET, address, &a.sin_addr);
    return a;
}

static void *answer_all(void *context)
{
    int listener = *(int *)context, one;
    while ((one = accept(listener, NULL, NULL)) >= 0) {
        if (write(one, "well", 4) != 4)
            perror("write");
        close(one);
    }
    return NULL;
}

static void do_echo(char **w)
{
    static int listener;
    static pthread_t thread;
    struct sockaddr_in a = place_of("127.0.0.1", atoi(w[1]));
    listener = socket(AF_INET, SOCK_STREAM, 0);
    int failed = bind(listener, (struct sockaddr *)&a, sizeof(a)) || listen(listener, 512) ||
                 pthread_create(&thread, NULL, answer_all, &listener);
    answer(failed ? CONFMAN_UNAVAILABLE : CONFMAN_OK, NULL);
}

static int connect_once(const struct confman_target *t)
{
    struct sockaddr_in a = place_of(t->address, t->port);
    struct timeval wait = { 2, 0 };
    char text[4];
    int s = socket(AF_INET, SOCK_STREAM, 0);
    setsockopt(s, SOL_SOCKET, SO_RCVTIMEO, &wait, sizeof(wait));
    int well = connect(s, (struct sockaddr *)&a, sizeof(a)) == 0 && read(s, text, 4) == 4;
    close(s);
    return well;
}

struct connecting {
    pthread_t thread;
    int ms, calls, failed, lost;
};

static void *connect_all_the_time(void *context)
{
    struct connecting *c = context;
    double end = seconds(CLOCK_MONOTONIC) + c->ms / 1e3;
    for (; seconds(CLOCK_MONOTONIC) < end; c->calls++) {
        struct confman_target t;
        enum confman_code code = confman_pick(service, 0, &t);
        while (code == CONFMAN_OK && !connect_once(&t)) {
            c->failed++;
            code = confman_pick_again(service, &t);
        }
        c->lost += code != CONFMAN_OK;
        if (code == CONFMAN_OK)
            confman_done(service, &t, CONFMAN_WELL, 100);
        usleep(2000);
    }
    return NULL;
}

static void do_connect(char **w)
{
    enum { MOST = 64 };
    static struct connecting all[MOST];
    int threads = atoi(w[1]), calls = 0, failed = 0, lost = 0;
    for (int i = 0; i < threads && i < MOST; i++) {
        all[i] = (struct connecting){ .ms = atoi(w[2]) };
        pthread_create(&all[i].thread, NULL, connect_all_the_time, &all[i]);
    }
    for (int i = 0; i < threads && i < MOST; i++) {
        pthread_join(all[i].thread, NULL);
        calls += all[i].calls;
        failed += all[i].failed;
        lost += all[i].lost;
    }
    printf("CONFMAN_OK %d %d %d\n", calls, failed, lost);
}

static void do_uncopy(char **w)
{
    (void)w;
    confman_copy_close(copy);
    copy = NULL;
    answer(CONFMAN_OK, NULL);
}

static size_t attributes_of(char **w, struct confman_attribute *out)
{
    size_t n = 0;
    for (; *w; w++, n++) {
        char *equals = strchr(*w, '=');
        *equals = 0;
        out[n] = (struct confman_attribute){ *w, CONFMAN_STRING, equals + 1, 0, 0 };
        if (equals[1] == '{' || equals[1] == '[')
            out[n].type = CONFMAN_JSON;
    }
    return n;
}

static void do_flag(char **w)
{
    struct confman_attribute a[WORDS];
    struct confman_detail d;
    char text[200] = "own";
    int truth = -1;
    double number = -1;
    enum confman_code code;
    size_t n = attributes_of(w + 3, a);
    if (strcmp(w[1], "boolean") == 0) {
        code = confman_flag_boolean(copy, w[2], a, n, &truth, &d);
        snprintf(text, sizeof(text), "%d", truth);
    } else if (strcmp(w[1], "number") == 0) {
        code = confman_flag_number(copy, w[2], a, n, &number, &d);
        snprintf(text, sizeof(text), "%g", number);
    } else if (strcmp(w[1], "json") == 0) {
        code = confman_flag_json(copy, w[2], a, n, text, sizeof(text), &d);
    } else {
        code = confman_flag_string(copy, w[2], a, n, text, sizeof(text), &d);
    }
    printf("%s %s %s %s %s\n", confman_code_name(code), text, d.variant[0] ? d.variant : "-",
           d.reason, d.error);
}

static void do_fork(char **w)
{
    struct confman_config *k;
    int status = 0;
    (void)w;
    fflush(stdout);
    pid_t child = fork();
    if (child == 0)
        _exit((int)confman_get(client, "default", "x", &k, NULL));
    waitpid(child, &status, 0);
    answer((enum confman_code)WEXITSTATUS(status), NULL);
}

static void do_misuse(char **w)
{
    struct confman_config *k;
    int good = confman_get(NULL, NULL, "k", &k, NULL) == CONFMAN_MISUSE;
    (void)w;
    good += confman_get(client, NULL, NULL, &k, NULL) == CONFMAN_MISUSE;
    good += confman_get(client, NULL, "k", NULL, NULL) == CONFMAN_MISUSE;
    good += confman_put(client, NULL, "k", (enum confman_type)9, "v", 1, 0, NULL, NULL) ==
            CONFMAN_MISUSE;
    good += confman_put(client, NULL, "k", CONFMAN_JSON, "{", 1, 0, NULL, NULL) == CONFMAN_INVALID;
    good +=
        confman_put(client, NULL, "k", CONFMAN_STRING, "\xff", 1, 0, NULL, NULL) == CONFMAN_INVALID;
    good += confman_flag_boolean(copy, "f", NULL, 3, &good, NULL) == CONFMAN_MISUSE;
    good += confman_report(NULL, 1, NULL) == CONFMAN_MISUSE;
    good += confman_step(NULL, NULL) == CONFMAN_MISUSE && confman_fd(NULL) == -1;
    good += confman_fd(client) == -1 && confman_timeout_ms(client) == -1 &&
            confman_step(client, NULL) == CONFMAN_MISUSE;
    confman_close(NULL);
    confman_copy_close(NULL);
    confman_config_free(NULL);
    confman_list_free(NULL);
    confman_answer_free(NULL);
    printf("CONFMAN_OK %d\n", good);
}

/* ---- many threads ---- */

struct stress {
    pthread_t thread;
    int id, rounds, wrong;
};

static void *stress_one(void *context)
{
    struct stress *s = context;
    char key[64], value[64];
    for (int i = 0; i < s->rounds; i++) {
        struct confman_config *k = NULL;
        int64_t version = 0;
        int n = snprintf(value, sizeof(value), "%d-%d", s->id, i);
        snprintf(key, sizeof(key), "stress/%d", s->id);
        if (confman_put(client, "default", key, CONFMAN_STRING, value, (size_t)n, CONFMAN_ANY,
                        &version, NULL) != CONFMAN_OK ||
            confman_get(client, "default", key, &k, NULL) != CONFMAN_OK ||
            strcmp(k->value, value) != 0 || k->version != version)
            s->wrong++;
        confman_config_free(k);
        if (copy) {
            struct confman_list *list = NULL;
            if (confman_copy_list(copy, NULL, &list) != CONFMAN_OK)
                s->wrong++;
            confman_list_free(list);
        }
    }
    return NULL;
}

static void do_stress(char **w)
{
    enum { MOST = 64 };
    static struct stress all[MOST];
    int threads = atoi(w[1]), wrong = 0;
    for (int i = 0; i < threads && i < MOST; i++) {
        all[i] = (struct stress){ .id = i, .rounds = atoi(w[2]) };
        pthread_create(&all[i].thread, NULL, stress_one, &all[i]);
    }
    for (int i = 0; i < threads && i < MOST; i++) {
        pthread_join(all[i].thread, NULL);
        wrong += all[i].wrong;
    }
    printf("CONFMAN_OK %d\n", wrong);
}

static void do_speed(char **w)
{
    struct confman_attribute a[WORDS];
    size_t n = attributes_of(w + 3, a);
    struct timespec from, to;
    int rounds = atoi(w[2]), truth = 0, failed = 0;
    clock_gettime(CLOCK_MONOTONIC, &from);
    for (int i = 0; i < rounds; i++)
        failed += confman_flag_boolean(copy, w[1], a, n, &truth, NULL) != CONFMAN_OK;
    clock_gettime(CLOCK_MONOTONIC, &to);
    double ns = (double)(to.tv_sec - from.tv_sec) * 1e9 + (double)(to.tv_nsec - from.tv_nsec);
    printf("CONFMAN_OK %.0f ns %d\n", ns / rounds, failed);
}

/* ---- values that merge ---- */

static size_t count_words(char **w)
{
    size_t n = 0;
    while (w[n])
        n++;
    return n;
}

static enum confman_code ask_value(char **w, struct confman_value **v, struct confman_error *e)
{
    const char *const *rest = (const char *const *)w + 3;
    int64_t n = w[3] ? atoll(w[3]) : 0;
    if (!strcmp(w[1], "count"))
        return confman_counter_add(client, w[2], n, w[4], v, e);
    if (!strcmp(w[1], "give"))
        return confman_counter_give(client, w[2], n, w[4], w[5], v, e);
    if (!strcmp(w[1], "add"))
        return confman_set_add(client, w[2], rest, count_words(w + 3), v, e);
    if (!strcmp(w[1], "remove"))
        return confman_set_remove(client, w[2], rest, count_words(w + 3), v, e);
    if (!strcmp(w[1], "write"))
        return confman_sibling_write(client, w[2], w[3], rest + 1, count_words(w + 4), v, e);
    if (!strcmp(w[1], "max"))
        return confman_max_offer(client, w[2], n, v, e);
    if (!strcmp(w[1], "min"))
        return confman_min_offer(client, w[2], n, v, e);
    return confman_value_get(client, w[2], v, e);
}

static void do_value(char **w)
{
    struct confman_error e;
    struct confman_value *v;
    enum confman_code code = ask_value(w, &v, &e);
    if (code != CONFMAN_OK) {
        answer(code, &e);
        return;
    }
    printf("CONFMAN_OK %d %lld", (int)v->type, (long long)v->number);
    for (size_t i = 0; i < v->count; i++)
        printf(" %s|%s|%s|%lld", v->parts[i].text, v->parts[i].region, v->parts[i].id,
               (long long)v->parts[i].share);
    printf("\n");
    confman_value_free(v);
}

/* ---- lines ---- */

static void run(char **w, int n)
{
    static const struct {
        const char *name;
        int words;
        void (*run)(char **w);
    } commands[] = { { "get", 3, do_get },          { "put", 6, do_put },
                     { "delete", 4, do_delete },    { "list", 3, do_list },
                     { "request", 4, do_request },  { "copy", 4, do_copy },
                     { "wait", 3, do_wait },        { "state", 1, do_state },
                     { "cget", 2, do_cget },        { "clist", 2, do_clist },
                     { "token", 2, do_token },      { "report", 2, do_report },
                     { "restart", 2, do_restart },
                     { "goodbye", 2, do_goodbye },  { "uncopy", 1, do_uncopy },
                     { "flag", 3, do_flag },        { "fork", 1, do_fork },
                     { "misuse", 1, do_misuse },    { "serve", 4, do_serve },
                     { "health", 2, do_health },    { "unserve", 1, do_unserve },
                     { "service", 3, do_service },  { "swait", 2, do_swait },
                     { "pick", 1, do_pick },        { "again", 1, do_again },
                     { "may", 4, do_may },          { "session", 1, do_session },
                     { "done", 3, do_done },        { "unservice", 1, do_unservice },
                     { "echo", 2, do_echo },        { "connect", 3, do_connect },
                     { "calls", 3, do_calls },      { "txn", 4, do_txn },
                     { "lease", 2, do_lease },      { "unlease", 1, do_unlease },
                     { "lock", 4, do_lock },        { "fenced", 3, do_fenced },
                     { "unlock", 1, do_unlock },    { "elect", 4, do_elect },
                     { "ewait", 2, do_ewait },      { "leader", 2, do_leader },
                     { "unelect", 1, do_unelect },  { "left", 1, do_left },
                     { "value", 3, do_value },      { "stress", 3, do_stress },
                     { "speed", 3, do_speed },      { "stagger", 1, do_stagger },
                     { "snapshot", 2, do_snapshot } };
    for (size_t i = 0; i < sizeof(commands) / sizeof(commands[0]); i++)
        if (n >= commands[i].words && strcmp(w[0], commands[i].name) == 0) {
            commands[i].run(w);
            return;
        }
    printf("driver: no such command\n");
}

/* Replaces the C library's function. With DRIVER_HOSTS, a name is a file in that folder that lists
 * its addresses, and the lookup blocks for as long as the file is empty. */
int getaddrinfo(const char *name, const char *port, const struct addrinfo *hints,
                struct addrinfo **out)
{
    int (*real)(const char *, const char *, const struct addrinfo *, struct addrinfo **);
    char path[4096], addresses[256] = "", *rest;
    void *symbol = dlsym(RTLD_NEXT, "getaddrinfo");
    memcpy(&real, &symbol, sizeof(real));
    if (!getenv("DRIVER_HOSTS") || hints->ai_flags & AI_NUMERICHOST)
        return real(name, port, hints, out);
    snprintf(path, sizeof(path), "%s/%s", getenv("DRIVER_HOSTS"), name);
    while (!addresses[0]) {
        FILE *file = fopen(path, "r");
        if (!file)
            return EAI_NONAME;
        if (!fgets(addresses, sizeof(addresses), file))
            usleep(20000);
        fclose(file);
    }
    for (char *a = strtok_r(addresses, " ", &rest); a; a = strtok_r(NULL, " ", &rest)) {
        if (real(a, port, hints, out) != 0)
            abort();
        out = &(*out)->ai_next;
    }
    return 0;
}

/* Without a thread the client works when it is called: until there is a line. */
static void step_until_line(void)
{
    if (!getenv("DRIVER_OWN_LOOP"))
        return;
    struct pollfd ready[] = { { confman_fd(client), POLLIN, 0 }, { 0, POLLIN, 0 } };
    fflush(stdout);
    while (poll(ready, 2, confman_timeout_ms(client)) >= 0 && !ready[1].revents)
        if (confman_step(client, NULL) != CONFMAN_OK)
            return;
}

int main(void)
{
    struct confman_options o = CONFMAN_OPTIONS;
    struct confman_error e;
    static char line[1 << 18];
    o.endpoints = getenv("CONFMAN_ENDPOINT");
    o.user = getenv("DRIVER_USER");
    o.password = getenv("DRIVER_PASSWORD");
    o.token = getenv("DRIVER_TOKEN");
    o.ca_file = getenv("DRIVER_CA");
    o.stay = getenv("DRIVER_STAY") != NULL;
    o.client = getenv("DRIVER_CLIENT");
    o.instance = getenv("DRIVER_INSTANCE");
    o.own_loop = getenv("DRIVER_OWN_LOOP") != NULL;
    setvbuf(stdin, NULL, _IONBF, 0); /* so that poll tells of a line */
    o.timeout_ms = getenv("DRIVER_TIMEOUT_MS") ? atoi(getenv("DRIVER_TIMEOUT_MS")) : 0;
    if (confman_open(&o, &client, &e) != CONFMAN_OK) {
        answer(e.code, &e);
        return 1;
    }
    while (step_until_line(), fgets(line, sizeof(line), stdin)) {
        char *words[WORDS + 1] = { NULL }, *rest = line;
        int n = 0;
        line[strcspn(line, "\n")] = 0;
        for (char *w; n < WORDS && (w = strtok_r(rest, " ", &rest)) != NULL;)
            words[n++] = w;
        if (n)
            run(words, n);
        fflush(stdout);
    }
    confman_service_close(service);
    confman_lease_close(lease);
    confman_lock_close(lock);
    confman_election_close(election);
    confman_instance_close(instance);
    confman_copy_close(copy);
    confman_close(client);
    return 0;
}
