/* Decides which REST requests belong to the home region, and rewrites them for forwarding. */
#include "api/rest/change/change.h"
#include "api/rest/directory/directory.h"
#include "core/arrival/arrival.h"
#include "core/machine/machine.h"
#include "core/region/outage.h"
#include "core/timeline/timeline.h"
#include "api/rest/secret/secret.h"
#include "api/rest/service/mesh.h"
#include "api/rest/service/service.h"
#include "api/rest/admin/region.h"
#include "base/format.h"
#include "base/number.h"

bool rest_route_accesses_home_region_data(const struct rest_call *c)
{
    static const enum rest_route routes[] = {
        ROUTE_CONFIG_LIST,
        ROUTE_CONFIG,
        ROUTE_ENVIRONMENTS,
        ROUTE_ENVIRONMENT,
        ROUTE_HISTORY,
        ROUTE_SCHEMAS,
        ROUTE_SCHEMA,
        ROUTE_DIFF,
        ROUTE_GUARDS,
        ROUTE_GUARD,
        ROUTE_EXPORT,
        ROUTE_WATCH,
        ROUTE_ACCOUNTS,
        ROUTE_ACCOUNT,
        ROUTE_USERS,
        ROUTE_USER,
        ROUTE_ROLES,
        ROUTE_ROLE,
        ROUTE_SPRING,
        ROUTE_DOCUMENT,
        ROUTE_PROJECTS,
        ROUTE_PROJECT,
        ROUTE_PROJECT_MEMBERS,
        ROUTE_PROJECT_KEYS,
        ROUTE_DIRECTORY,
        ROUTE_DATABASES,
        ROUTE_DATABASE,
        ROUTE_ROTATIONS,
        ROUTE_ROTATION,
        ROUTE_APPLY,
        ROUTE_STATE,
        ROUTE_NOTIFICATIONS,
        ROUTE_NOTIFICATION,
        ROUTE_ISSUERS,
        ROUTE_ISSUER,
        ROUTE_PROJECT_SHARES,
        ROUTE_PROJECT_ENVIRONMENTS,
        ROUTE_CAS,
        ROUTE_CA,
        ROUTE_CA_GRANTS,
        ROUTE_PROJECT_METRICS,
    };
    /* Secret requests go to the home region, except that each region seals and unseals itself. */
    if (c->secret)
        return c->secret->verb == SECRET_ROTATE_ROOT || c->secret->verb == SECRET_CONFIRM_COPY ||
               (c->secret->verb != SECRET_STATUS && c->secret->verb < SECRET_INIT);
    /* Administrative mesh requests go to the home region, except that each region issues its own
     * certificates and join tokens. */
    if (c->mesh)
        return c->mesh->verb >= MESH_INIT && c->mesh->verb != MESH_ADMIT && !c->mesh->local;
    /* A transaction must run in the home region, unless it changes only the service registry, which
     * is local to each region. */
    if (c->change)
        return !c->change->services || c->change->services->n < c->change->list->n;
    for (size_t i = 0; i < sizeof(routes) / sizeof(*routes); i++)
        if (c->route == (int)routes[i])
            return true;
    return c->flag || c->rollout;
}

bool rest_is_raw_kv_request(const struct rest_call *c)
{
    return c->route == ROUTE_KEY || c->route == ROUTE_KEYS;
}

bool rest_sheds_when_degraded(struct rest_call *c)
{
    if (c->route == ROUTE_CONFIG_LIST && c->limit > REST_PAGE_DEFAULT)
        c->limit = REST_PAGE_DEFAULT;
    return c->route == ROUTE_EXPORT || (c->change && c->change->import);
}

bool rest_request_modifies_state(const struct rest_call *c, const struct http_request *http)
{
    if (c->flag || c->trial || c->route == ROUTE_DIRECTORY || c->route == ROUTE_FLAG_USAGE ||
        c->route == ROUTE_OUTCOMES)
        return c->writes || c->deletes;
    if (c->route == ROUTE_APPLY && c->apply && c->apply->is_local)
        return false;
    return !http_method_in_list("GET, HEAD, LIST", http->method);
}

/* Rewrites the precondition ?revision= of a draft request as an If-Match header with the version of
 * the draft's key. Store revisions differ between regions, but that version is the same in all of
 * them. */
static enum err draft_by_edit(const struct draft_request *d, const struct kv *kv,
                              struct arena *arena, struct http_request *http, const char **detail)
{
    const struct kv_version *v = kv_get(kv, draft_key(arena, d->id, ""), 0);
    struct http_header *headers = ARENA_ARRAY(arena, struct http_header, http->header_count + 1);
    struct span unused;
    if (!v || v->mod_revision != d->revision || (d->edit && d->edit != kv_version(v)))
        return http_refuse(detail, ERR_PRECONDITION,
                           "the draft does not have that revision in this region: read it again");
    query_remove_param(&http->query, "revision", arena, &unused);
    headers[0].name = SPAN("if-match");
    headers[0].value = version_tag(kv_version(v), SPAN_NONE, arena);
    for (size_t i = 0; i < http->header_count; i++)
        headers[i + 1] = http->headers[i];
    http->headers = headers;
    http->header_count++;
    return ERR_OK;
}

/* Converts a rollback's target revision to a time, because a revision is valid only in its own
 * region and a time is valid in all. Returns a time at which all keys of the rollback had the
 * values that they had at that revision, or 0 if the history shows no such time. */
static int64_t time_of_revision(const struct change_set *c, const struct kv *kv, bool has_moved)
{
    enum { VERSIONS_MAX = 100 }; /* maximum number of versions examined per key */
    const struct kv_version *v[VERSIONS_MAX];
    int64_t before = 0, after = INT64_MAX;
    for (size_t i = 0; i < c->n_keys; i++) {
        size_t n = kv_distinct_versions(kv, c->keys[i], 0, v, VERSIONS_MAX), k = 0;
        for (; k < n && v[k]->mod_revision > c->revision; k++)
            after = kv_updated_ms(v[k]) < after ? kv_updated_ms(v[k]) : after;
        /* A new home may have applied a late write in another order. */
        for (size_t j = 0; has_moved && j <= k && j < n; j++)
            if (arrival_ms(kv, v[j]->mod_revision, 0))
                return 0;
        if (k < n)
            before = kv_updated_ms(v[k]) > before ? kv_updated_ms(v[k]) : before;
        else if (n && (n == VERSIONS_MAX || !kv_is_creation(v[n - 1])))
            return 0;
    }
    if (before >= after || c->revision > kv_revision(kv))
        return 0;
    return after == INT64_MAX ? before : after - 1;
}

/* Replaces a rollback's target revision with a time, before the request is forwarded to the home
 * region. Each region numbers its revisions independently, but a time is valid in all of them.
 *
 * We can translate only this region's revisions, and cannot tell which region the client's revision
 * belongs to. A read returns this region's revisions, but a forwarded write returns the home
 * region's. So this fails unless the request has ?consistency=local, which declares that the
 * revision is this region's. */
static enum err rollback_by_time(const struct rest_call *c, const struct machine *m,
                                 struct arena *arena, struct http_request *http,
                                 const char **detail)
{
    struct buf patch, merged;
    *detail = "each region counts its own revisions: give a time or a version, or say whose "
              "revision it is with consistency=home or consistency=local (reads and the timeline "
              "show local revisions, writes return the home's)";
    if (c->consistency != CONSISTENCY_LINEARIZABLE)
        return ERR_REGION_ELSEWHERE;
    int64_t at_ms =
        time_of_revision(c->change, m->kv, region_home_moved_ms(m->regions, KEYS_RESERVED) != 0);
    *detail = "this revision cannot be translated for the home region: give a time or a version";
    if (!at_ms)
        return ERR_REGION_ELSEWHERE;
    buf_open(&patch, arena->alloc);
    buf_open(&merged, arena->alloc);
    buf_format(&patch, "{\"revision\":null,\"time\":%lld}", (long long)at_ms);
    enum err e = jsonr_merge(http->body, buf_all(&patch), &merged);
    http->body = arena_copy(arena, buf_all(&merged));
    buf_close(&patch);
    buf_close(&merged);
    return e;
}

enum err rest_translate_revisions(const struct rest_call *c, const struct machine *m,
                                  struct arena *arena, struct http_request *http,
                                  const char **detail)
{
    if (!c->change || c->consistency == CONSISTENCY_HOME)
        return ERR_OK;
    if (c->change->draft && c->change->draft->revision)
        return draft_by_edit(c->change->draft, m->kv, arena, http, detail);
    if (c->change->undo && c->change->undo->revision)
        return http_refuse(detail, ERR_REGION_ELSEWHERE,
                           "each region counts its own revisions: give the time that the timeline "
                           "shows for the undo, or the home's revision with consistency=home");
    if (c->route == ROUTE_ROLLBACK && c->change->revision)
        return rollback_by_time(c, m, arena, http, detail);
    return ERR_OK;
}

/* Reads the integer between the first `label` and the next comma. Returns its digits, or an empty
 * span. If `label` contains quotes, it cannot match by accident inside a string value, because
 * quotes are escaped there. */
static struct span number_after(struct span json, struct span label, int64_t *out)
{
    const uint8_t *at = memmem(json.data, json.len, label.data, label.len);
    if (!at)
        return SPAN_NONE;
    struct span rest = span_from(json, (size_t)(at - json.data) + label.len);
    const uint8_t *end = memchr(rest.data, ',', rest.len);
    struct span digits = span_of(rest.data, end ? (size_t)(end - rest.data) : 0);
    return number_read(digits, out) ? digits : SPAN_NONE;
}

static struct span replace_number(struct span json, struct span digits, int64_t number,
                                  struct arena *arena)
{
    size_t at = (size_t)(digits.data - json.data);
    return ARENA_JOIN(arena, span_of(json.data, at),
                      arena_format_span(arena, "%lld", (long long)number),
                      span_from(json, at + digits.len));
}

/* Returns the revision at which this region applied the draft's publication, or 0. */
static int64_t published_revision(const struct kv *kv, int64_t id, struct arena *arena)
{
    struct draft d;
    return draft_find(kv, id, arena, &d) && d.state == DRAFT_PUBLISHED ? d.state_key->mod_revision
                                                                       : 0;
}

/* The draft's revision fields are found by text search, because the response may be too large for
 * the JSON parser. The first match is always the top-level field, because a draft's JSON has these
 * fields before any nested object (head_write in change/draft_write.c). */
void rest_localize_draft_revision(const struct rest_call *c, const struct kv *kv,
                                  struct arena *arena, struct http_answer *a)
{
    const struct span body = a->body, start = SPAN("{\"id\":");
    int64_t id = 0, edit = 0, revision = 0;
    if (!c->change || (!c->change->draft && c->change->as != CHANGE_AS_DRAFT) ||
        c->consistency == CONSISTENCY_HOME || !span_starts(body, start))
        return;
    struct span digits = number_after(body, SPAN(",\"revision\":"), &revision);
    if (!digits.len || !number_after(body, start, &id).len ||
        !number_after(body, SPAN(",\"edit\":"), &edit).len)
        return;
    const struct kv_version *v = kv_get(kv, draft_key(arena, id, ""), 0);
    revision = v && kv_version(v) == edit ? v->mod_revision : 0;
    a->body = replace_number(body, digits, revision, arena);
    /* The field "published_revision" may be missing. A search of the whole body could then find a
     * field of the same name inside the draft's values. So search only up to "approvals", which
     * comes before those values. */
    const struct span nested = SPAN(",\"approvals\":");
    const uint8_t *end = memmem(a->body.data, a->body.len, nested.data, nested.len);
    struct span head = span_of(a->body.data, end ? (size_t)(end - a->body.data) + 1 : 0);
    digits = number_after(head, SPAN(",\"published_revision\":"), &revision);
    if (digits.len)
        a->body = replace_number(a->body, digits, published_revision(kv, id, arena), arena);
}
