/* The rule of `confman doctor` about services. */
#include "node/doctor/services.h"
#include "base/format.h"
#include "base/hash.h"
#include "base/text.h"
#include "base/time.h"
#include "core/catalog/browse.h"
#include "core/project/plan.h"
#include "node/call/pipeline.h"
#include "node/registry/served.h"
#include "node/replica/replica.h"

/* From the worst to the best. A service is EMPTY if its instances were deregistered, which may well
 * be intended, or have been failing for so long that they are hidden. */
enum state { DOWN, TAKEN_OUT, PARTLY_DOWN, DEGRADED, EMPTY, WELL };

struct found {
    const struct catalog_service *service;
    struct span ns;
    uint32_t critical;
};

/* The catalog can keep a tombstone for longer than it is news. */
static bool was_deregistered_lately(struct node *n, struct span ns, const struct catalog_service *s)
{
    struct span prefix =
        ARENA_JOIN(&n->turn, SPAN(CATALOG_SERVICES), ns, SPAN("/"), s->key, SPAN("/"));
    struct kv_range range = {
        .key = prefix, .range_end = kv_prefix_end(prefix, &n->turn), .limit = 1, .page = true
    };
    struct kv_range_result first;
    return s->n_tombstones > 1 ||
           (kv_range(n->machine.kv, &range, &n->turn, &first) == ERR_OK && first.n &&
            loop_wall_ms(n->loop) - kv_updated_ms(first.items[0]) < CATALOG_TOMBSTONE_MS);
}

static enum state judge(struct node *n, struct found *x)
{
    const struct catalog_service *s = x->service;
    uint32_t with[CATALOG_STATUSES] = { 0 };
    if (!s->instances.n)
        return s->hidden.n || was_deregistered_lately(n, x->ns, s) ? EMPTY : WELL;
    /* The members' own instances have no record, and the other rules judge them. */
    for (uint32_t i = 0; i < s->instances.n; i++)
        if (s->instances.items[i]->record)
            with[catalog_instance_status(s->instances.items[i])]++;
    x->critical = with[CATALOG_CRITICAL];
    if (!with[CATALOG_PASSING] && !with[CATALOG_WARNING])
        return x->critical ? DOWN : with[CATALOG_MAINTENANCE] ? TAKEN_OUT : WELL;
    return x->critical ? PARTLY_DOWN : with[CATALOG_WARNING] ? DEGRADED : WELL;
}

static struct span unescape(struct span name, struct arena *arena)
{
    uint8_t *plain = arena_alloc(arena, name.len + 1);
    struct span text = span_of(plain, percent_decode(name, plain));
    return utf8_valid(text) ? text : name;
}

/* Returns the text as one word of a shell's command. */
static const char *quote(struct span text, struct arena *arena)
{
    struct buf b;
    const char *plain = arena_text(arena, text);
    if (strspn(plain, "abcdefghijklmnopqrstuvwxyz0123456789._-") == text.len)
        return plain;
    buf_open(&b, arena->alloc);
    for (size_t i = 0; i < text.len; i++)
        buf_span(&b, text.data[i] == '\'' ? SPAN("'\\''") : span_of(text.data + i, 1));
    return arena_format(arena, "'%s'", arena_take_text(arena, &b));
}

static bool lists_service(const struct kv_version *record, struct span service, struct arena *arena,
                          struct project *p)
{
    return span_contains(kv_value(record), service) && project_parse_listed(record, arena, p) &&
           project_has(p->services, service);
}

/* Returns the environment whose instances of a project's service are in `ns`, and sets *p. It is
 * empty for other services. */
static struct span find_environment(const struct kv *kv, struct span service, struct span ns,
                                    struct arena *arena, struct project *p)
{
    struct kv_range_result all = project_list(kv, arena);
    for (size_t i = 0; i < all.n; i++) {
        if (!lists_service(all.items[i], service, arena, p))
            continue;
        struct project_names names = project_environment_names(kv, p, arena);
        for (size_t k = 0; k < names.n; k++)
            if (span_equal(project_service_namespace(kv, p, names.items[k], arena), ns))
                return names.items[k];
    }
    return SPAN_NONE;
}

static void give_to_project(const struct kv *kv, struct doctor_report *r, struct doctor_finding *f,
                            struct span project, struct span environment)
{
    struct span *sources = ARENA_ARRAY(r->arena, struct span, ENVIRONMENT_LEVELS_MAX + 1);
    f->project = project;
    f->environments = sources;
    f->n_environments = project_sources(kv, environment, r->arena, sources);
}

static void report(const struct kv *kv, struct doctor_report *r, enum state state,
                   const struct found *x)
{
    static const char *const words[] = { [DOWN] = "is down",
                                         [TAKEN_OUT] = "has no instance in service",
                                         [DEGRADED] = "is degraded",
                                         [EMPTY] = "has no instance" };
    const struct catalog_service *s = x->service;
    struct span ns = unescape(x->ns, r->arena);
    struct span name =
        s->instances.n ? catalog_service_name(s, r->arena) : unescape(s->key, r->arena);
    struct project p;
    struct span environment = find_environment(kv, s->key, ns, r->arena, &p);
    struct span place = environment.len ? environment : ns;
    const char *where =
        span_is(place, CATALOG_NS) ? "" : arena_format(r->arena, " in %.*s", SPAN_ARG(place));
    const char *explain =
        arena_format(r->arena, "To see which checks fail: confman service explain %s --ns %s",
                     quote(name, r->arena), quote(ns, r->arena));
    const char *what = state == PARTLY_DOWN ? arena_format(r->arena, "has %u of %u instances down",
                                                           x->critical, s->instances.n)
                                            : words[state];
    enum doctor_severity severity = state <= TAKEN_OUT ? DOCTOR_ERROR
                                    : state == EMPTY   ? DOCTOR_ADVICE
                                                       : DOCTOR_WARNING;
    struct doctor_finding *f = doctor_add(r, DOCTOR_SERVICES, severity, NULL,
                                          "The service %.*s%s %s", SPAN_ARG(name), where, what);
    f->action = state == TAKEN_OUT ? "All its instances are in maintenance, so lookups find none."
                : state != EMPTY   ? explain
                : s->hidden.n      ? "Its instances have been failing for so long that they are "
                                     "hidden. Start them, or deregister them."
                                   : "Its last instance was deregistered. If that is intended, "
                                     "this ends by itself within an hour.";
    f->workload = true;
    f->subject = ARENA_JOIN(r->arena, x->ns, SPAN("/"), s->key);
    f->service = name;
    f->name_space = ns;
    if (environment.len)
        give_to_project(kv, r, f, p.name, environment);
    /* Failures of single instances are routine, and the lookups avoid them. */
    f->untold = state == PARTLY_DOWN || state == DEGRADED;
    r->empty_services += state == EMPTY;
}

static void report_rest(struct doctor_report *r, size_t count, bool only_empty)
{
    struct doctor_finding *f =
        doctor_add(r, DOCTOR_SERVICES, only_empty ? DOCTOR_ADVICE : DOCTOR_WARNING, NULL,
                   "%zu more service%s %s", count, count == 1 ? " is" : "s are",
                   only_empty ? "without an instance" : "down or degraded");
    f->action = "To see all: confman service list";
    f->workload = f->untold = true;
    r->empty_services += only_empty ? count : 0;
}

/* A project's developers can look up every service, but another team's outage is not their problem.
 * Returns the projects that the reader may not read, or none if the reader has no project. */
static struct kv_range_result list_other_projects(struct node *n, struct doctor_reader reader)
{
    struct kv_range_result all = project_list(n->machine.kv, &n->turn), others = all;
    others.n = 0;
    for (size_t i = 0; i < all.n; i++)
        if (!reader.may_read(reader.context, kv_key(all.items[i]), SPAN_NONE))
            others.items[others.n++] = all.items[i];
    others.n = others.n < all.n ? others.n : 0;
    return others;
}

static bool is_listed_by(struct kv_range_result projects, struct span service, struct arena *arena)
{
    struct project p;
    for (size_t i = 0; i < projects.n; i++)
        if (lists_service(projects.items[i], service, arena, &p))
            return true;
    return false;
}

void doctor_check_services(struct node *n, struct doctor_reader reader, struct doctor_report *r)
{
    const struct catalog *c = registry_get_catalog_if_ready(n);
    struct found found[WELL][DOCTOR_SERVICES_NAMED_MAX], x = { .ns = SPAN_NONE };
    size_t counts[WELL] = { 0 }, room = DOCTOR_SERVICES_NAMED_MAX, rest = 0;
    if (!c) {
        doctor_add_gap(r, 1u << DOCTOR_SERVICES, NULL, "the service registry is still loading");
        return;
    }
    struct kv_range_result others = list_other_projects(n, reader);
    for (struct span key = SPAN_NONE; (x.service = catalog_seek_service(c, x.ns, key, true, &x.ns));
         key = x.service->key) {
        enum state state = judge(n, &x);
        if (state == WELL)
            continue;
        struct call_resource all =
            registry_service_acl_resource(CALL_READ, x.ns, x.service->key, &n->turn);
        if (reader.may_read(reader.context, all.key, all.range_end) &&
            !is_listed_by(others, x.service->key, &n->turn) &&
            counts[state]++ < DOCTOR_SERVICES_NAMED_MAX)
            found[state][counts[state] - 1] = x;
    }
    for (enum state state = DOWN; state < WELL; state++) {
        size_t named = counts[state] < room ? counts[state] : room;
        for (size_t i = 0; i < named; i++)
            report(n->machine.kv, r, state, &found[state][i]);
        room -= named;
        counts[state] -= named;
        rest += state == EMPTY ? 0 : counts[state];
    }
    if (rest)
        report_rest(r, rest, false);
    if (counts[EMPTY])
        report_rest(r, counts[EMPTY], true);
    r->unnamed |= counts[DOWN] || counts[TAKEN_OUT] ? 1u << DOCTOR_SERVICES : 0;
}

/* ---- certificates ---- */

struct served_search {
    struct node *node;
    const struct call_request *request;
    struct doctor_report *report;
    struct span last, service, project, environment; /* of the last problem */
    struct map counts; /* by project, or else by service, so that none crowds the others out */
    size_t named, rest;
};

static const char *format_time(int64_t time_s, struct arena *arena)
{
    char text[RFC3339_BYTES];
    rfc3339_format(time_s * 1000, text);
    return arena_format(arena, "%.10s at %.8s UTC", text, text + 11);
}

/* Sets the project and the environment, if there are any. Returns the key in x->counts. */
static uint64_t find_owner(struct served_search *x, const struct sighting *s)
{
    struct arena *arena = x->report->arena;
    struct span service = ARENA_JOIN(arena, s->place.ns, SPAN("/"), s->place.service);
    struct project p = { .name = s->project };
    if (s->ends_s || !span_equal(service, x->service)) {
        x->environment = s->ends_s ? s->environment
                                   : find_environment(x->node->machine.kv, s->place.service,
                                                      unescape(s->place.ns, arena), arena, &p);
        x->project = p.name;
        x->service = service;
    }
    return hash_bytes(x->environment.len ? x->project : service, 0);
}

static void check_sighting(void *context, const struct sighting *s)
{
    struct served_search *x = context;
    struct doctor_report *r = x->report;
    if (!served_is_problem(x->node, s, r->arena) || (x->request && !served_may_see(x->request, s)))
        return;
    enum served_state state = served_judge(x->node, s, r->arena);
    struct span who = served_by(s, r->arena);
    if (span_equal(who, x->last))
        return;
    x->last = who;
    uint64_t owner = find_owner(x, s);
    intptr_t count = (intptr_t)map_get(&x->counts, owner);
    if (count == DOCTOR_SERVED_EACH_MAX || x->named == DOCTOR_SERVED_NAMED_MAX) {
        x->rest++;
        return;
    }
    map_set(&x->counts, owner, (void *)(count + 1));
    x->named++;
    const char *end = format_time(s->until_s, r->arena);
    bool is_silent = served_is_silent(x->node, s);
    const char *serves = is_silent ? arena_format(r->arena, "was last seen on %s, serving",
                                                  format_time(s->seen_s, r->arena))
                                   : "serves";
    struct doctor_finding *f =
        doctor_add(r, DOCTOR_SERVICES, state == SERVED_EXPIRING ? DOCTOR_WARNING : DOCTOR_ERROR,
                   NULL, "The instance %.*s %s a certificate that %s%s", SPAN_ARG(who), serves,
                   state == SERVED_REVOKED   ? "is revoked"
                   : state == SERVED_EXPIRED ? "expired on "
                                             : "expires on ",
                   state == SERVED_REVOKED ? "" : end);
    f->action = arena_format(r->arena, "%s serial number is %.*s; see confman certificate list",
                             is_silent ? "It has stopped reporting. If it still runs, check its "
                                         "key and its connection, and restart it. The certificate's"
                                       : "Renew it, and make the program load the new one. Its",
                             SPAN_ARG(s->serial));
    f->workload = f->urgent = true;
    f->subject = who;
    if (!s->ends_s) {
        f->service = unescape(s->place.service, r->arena);
        f->name_space = unescape(s->place.ns, r->arena);
    }
    if (x->environment.len)
        give_to_project(x->node->machine.kv, r, f, x->project, x->environment);
}

void doctor_check_served(struct node *n, const struct call_request *request,
                         struct doctor_report *r)
{
    struct served_search x = { .node = n, .request = request, .report = r };
    map_open(&x.counts, &n->alloc);
    served_each(n, check_sighting, &x);
    map_close(&x.counts);
    if (x.rest) {
        struct doctor_finding *f =
            doctor_add(r, DOCTOR_SERVICES, DOCTOR_WARNING, NULL,
                       "More instances serve a certificate that must be replaced: %zu", x.rest);
        f->action = "To see all: confman certificate list";
        f->workload = f->untold = true;
        r->unnamed |= 1u << DOCTOR_SERVICES;
    }
    for (const struct pki_ca *ca = NULL; r->cluster->for_root && (ca = pki_next_ca(n, ca));) {
        if (!served_ca_ends_soon(n, ca))
            continue;
        bool has_expired = ca->issuers->until_s < loop_wall_ms(n->loop) / 1000;
        struct doctor_finding *f =
            doctor_add(r, DOCTOR_CERTIFICATES, has_expired ? DOCTOR_ERROR : DOCTOR_WARNING, NULL,
                       "The CA %.*s %s %s", SPAN_ARG(ca->name),
                       has_expired ? "expired on" : "is valid only until",
                       format_time(ca->issuers->until_s, r->arena));
        f->action = arena_format(r->arena, "To give it a new key: confman pki replace %s",
                                 quote(ca->name, r->arena));
        f->subject = arena_copy(r->arena, ca->name);
        f->workload = true;
        f->untold = !replica_is_in_config_home_region(n);
    }
}
