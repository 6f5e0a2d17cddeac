/* Several keys at once, with a machine behind the door: what curl shows is in tests/config. */
#include "api/rest/drive.h"
#include "base/format.h"
#include "base/test.h"
#include "core/config/change/draft_outline.h"

static int ask(struct drive *d, const char *method, const char *target, const char *body)
{
    struct http_request r = { .method = span_text(method), .body = span_text(body) };
    http_target(span_text(target), &r.path, &r.query);
    return drive_request(d, &r);
}

static bool told(const struct drive *d, const char *text)
{
    return memmem(d->answer.body.data, d->answer.body.len, text, strlen(text)) != NULL;
}

TEST(change_txn_and_rollback)
{
    struct drive d;
    drive_open(&d);
    EXPECT(ask(&d, "POST", "/v1/txn",
               "[{\"key\":\"b\",\"value\":1},{\"key\":\"a\",\"value\":2}]") == 200);
    EXPECT(told(&d, "\"changed\":2") && told(&d, "\"revision\":2"));
    EXPECT(ask(&d, "POST", "/v1/txn",
               "{\"changes\":[{\"op\":\"delete\",\"key\":\"a\"}],"
               "\"change_log\":\"gone\"}") == 200);
    EXPECT(ask(&d, "GET", "/v1/history/a", "") == 200 && told(&d, "\"change_log\":\"gone\""));
    EXPECT(ask(&d, "GET", "/v1/diff?prefix=&from=2", "") == 200 && told(&d, "\"removed\""));
    EXPECT(ask(&d, "POST", "/v1/rollback", "{\"revision\":2,\"prefix\":\"\"}") == 200);
    EXPECT(told(&d, "\"added\"") && ask(&d, "GET", "/v1/config/a", "") == 200);
    EXPECT(ask(&d, "POST", "/v1/rollback", "{\"revision\":99,\"key\":\"a\"}") == 400);
    EXPECT(ask(&d, "POST", "/v1/txn", "[{\"key\":\"a\",\"value\":3,\"if_version\":7}]") == 412);
    EXPECT(told(&d, "\"errors\"") && told(&d, "\"version\":1"));
    EXPECT(drive_close(&d));
}

/* What they come to is the node's matter. */
TEST(change_reads_services)
{
    struct drive d;
    drive_open(&d);
    EXPECT(ask(&d, "POST", "/v1/txn",
               "[{\"kind\":\"register\",\"service\":\"web\",\"port\":80},"
               "{\"key\":\"a\",\"value\":2}]") == 200);
    EXPECT(told(&d, "\"changed\":1,") && told(&d, "{\"kind\":\"register\",\"instance_id\":"));
    EXPECT(ask(&d, "POST", "/v1/txn", "[{\"kind\":\"register\",\"service\":\"web\"}]") == 400);
    EXPECT(told(&d, "\"pointer\":\"/0/port\",\"detail\":\"is missing\""));
    EXPECT(ask(&d, "POST", "/v1/txn", "[{\"kind\":\"deregister\",\"instance_id\":\"a//b\"},3]") ==
           400);
    EXPECT(told(&d, "\"/0/instance_id\"") && told(&d, "\"/1\""));
    EXPECT(ask(&d, "POST", "/v1/drafts",
               "{\"changes\":[{\"kind\":\"deregister\",\"instance_id\":\"a/b/c/d\"}]}") == 400);
    EXPECT(drive_close(&d));
}

/* "5" and 5 have the same bytes. */
TEST(change_of_a_type_alone)
{
    struct drive d;
    drive_open(&d);
    EXPECT(ask(&d, "PUT", "/v1/config/k", "{\"value\":\"5\"}") == 201);
    EXPECT(ask(&d, "PUT", "/v1/config/k", "{\"value\":5,\"type\":\"number\"}") == 200);
    EXPECT(ask(&d, "POST", "/v1/rollback", "{\"revision\":2,\"key\":\"k\"}") == 200);
    EXPECT(ask(&d, "GET", "/v1/config/k", "") == 200 && told(&d, "\"value\":\"5\""));
    EXPECT(ask(&d, "PUT", "/v1/config/b", "{\"value\":\"YWJj\",\"type\":\"bytes\"}") == 201);
    EXPECT(ask(&d, "POST", "/v1/import?format=yaml", "b: abc\nc: 1\n") == 200);
    EXPECT(told(&d, "\"changed\":1,\"unchanged\":1"));
    EXPECT(drive_close(&d));
}

/* More than may have a record; what is left out is told. */
TEST(change_lists_all_environments)
{
    enum { MANY = 5001 };
    struct drive d;
    char target[64];
    drive_open(&d);
    for (int i = 0; i < MANY; i++) {
        (void)snprintf(target, sizeof(target), "/v1/config/k?environment=e%04d", i);
        EXPECT(ask(&d, "PUT", target, "{\"value\":1}") == 201);
        if (i == MANY - 2)
            EXPECT(ask(&d, "GET", "/v1/environments", "") == 200 && told(&d, "\"e4999\"") &&
                   !told(&d, "\"more\""));
    }
    EXPECT(ask(&d, "GET", "/v1/environments", "") == 200 && told(&d, "\"more\":true"));
    EXPECT(drive_close(&d));
}

TEST(change_drafts)
{
    struct drive d;
    drive_open(&d);
    EXPECT(ask(&d, "POST", "/v1/drafts", "{\"changes\":[{\"key\":\"k\",\"value\":1}]}") == 201);
    EXPECT(told(&d, "\"id\":2") && told(&d, "\"state\":\"open\""));
    EXPECT(ask(&d, "POST", "/v1/drafts/2:approve", "") == 200 && told(&d, "\"anonymous\""));
    EXPECT(ask(&d, "POST", "/v1/drafts/2:publish", "") == 200 && told(&d, "\"published\""));
    EXPECT(ask(&d, "GET", "/v1/config/k", "") == 200);
    EXPECT(ask(&d, "POST", "/v1/drafts/2:publish", "") == 409);
    EXPECT(ask(&d, "GET", "/v1/drafts", "") == 200 && told(&d, "\"published_revision\""));
    EXPECT(ask(&d, "DELETE", "/v1/drafts/2", "") == 200);
    EXPECT(ask(&d, "GET", "/v1/drafts/2", "") == 404);
    EXPECT(drive_close(&d));
}

TEST(change_files)
{
    struct drive d;
    drive_open(&d);
    EXPECT(ask(&d, "POST", "/v1/import?format=yaml&prefix=y/&nested=true", "a: {b: 1}\nc: [x]\n") ==
           200);
    EXPECT(ask(&d, "GET", "/v1/config/y/a/b", "") == 200 && told(&d, "\"value\":1,"));
    EXPECT(ask(&d, "GET", "/v1/export?format=yaml&prefix=y/", "") == 200);
    EXPECT(span_is(d.answer.body, "a/b: 1\nc:\n  - \"x\"\n"));
    EXPECT(ask(&d, "GET", "/v1/export?format=env&prefix=y/", "") == 200);
    EXPECT(span_is(d.answer.body, "A_B=1\nC='[\"x\"]'\n"));
    EXPECT(ask(&d, "POST", "/v1/import?format=json&prefix=y/&replace=true", "{\"a/b\":1.0}") ==
           200);
    EXPECT(told(&d, "\"changed\":1,\"unchanged\":1"));
    EXPECT(ask(&d, "GET", "/v1/config/y/c", "") == 404);
    EXPECT(drive_close(&d));
}

/* Denies reading the keys that end with one of the letters in `context`. */
static enum err deny_by_last_letter(void *context, struct request *r)
{
    for (size_t i = 0; i < (r->type == REQUEST_TXN ? r->txn.n_success : 1); i++) {
        struct span key = r->type == REQUEST_TXN ? r->txn.success[i].range.key : r->range.key;
        if (strchr(context, key.data[key.len - 1]))
            return ERR_PERMISSION_DENIED;
    }
    return ERR_OK;
}

TEST(change_lists_drafts_in_steps_and_responds_from_the_last_state)
{
    static char body[300100];
    char denied[] = "bcde";
    struct config_callbacks reader = { .permits = deny_by_last_letter, .context = denied };
    struct draft_request request = { .verb = DRAFT_LIST, .limit = 10 };
    struct rest_call call = { .world = &reader,
                              .change = &(struct change_set){ .draft = &request } };
    struct draft_listing listing = { 0 };
    struct drive d;
    struct arena arena;
    drive_open(&d);
    arena_open(&arena, &d.heap);
    for (int key = 'a'; key <= 'f'; key++) { /* The IDs are 2 to 7. */
        (void)snprintf(body, sizeof(body),
                       "{\"changes\":[{\"key\":\"0a\",\"value\":1}," /* Everybody may read it. */
                       "{\"key\":\"%c\",\"value\":\"%300000d\"}]}",
                       key, 0);
        EXPECT(ask(&d, "POST", "/v1/drafts", body) == 201);
    }
    for (int step = 0; step < 5; step++)
        EXPECT(!rest_list_drafts_step(&call, &listing, d.m.kv, &arena, &d.answer));
    denied[3] = '\0';
    EXPECT(ask(&d, "PUT", "/v1/drafts/4", "{\"changes\":[{\"key\":\"z\",\"value\":1}]}") == 200);
    EXPECT(ask(&d, "DELETE", "/v1/drafts/7", "") == 200);
    EXPECT(rest_list_drafts_step(&call, &listing, d.m.kv, &arena, &d.answer));
    EXPECT(told(&d, "\"id\":2,") && told(&d, "\"id\":4,") && told(&d, "\"id\":6,"));
    EXPECT(!told(&d, "\"id\":3,") && !told(&d, "\"id\":5,") && !told(&d, "\"id\":7,"));

    /* Draft 4 fills the page, and is then deleted. Draft 3 below it must get a step of its own. */
    listing = (struct draft_listing){ 0 };
    request.limit = 2;
    while (!listing.final)
        EXPECT(!rest_list_drafts_step(&call, &listing, d.m.kv, &arena, &d.answer));
    EXPECT(ask(&d, "DELETE", "/v1/drafts/4", "") == 200);
    for (int step = 0; step < 3; step++)
        EXPECT(rest_list_drafts_step(&call, &listing, d.m.kv, &arena, &d.answer) == (step == 2));
    EXPECT(told(&d, "\"id\":2,") && told(&d, "\"id\":6,"));
    arena_close(&arena);
    EXPECT(drive_close(&d));
}

struct counting_reader {
    struct span denied;
    size_t checks;
};

static enum err deny_one_key(void *context, struct request *r)
{
    struct counting_reader *x = context;
    for (size_t i = 0; i < (r->type == REQUEST_TXN ? r->txn.n_success : 1); i++, x->checks++) {
        const struct kv_range *asked =
            r->type == REQUEST_TXN ? &r->txn.success[i].range : &r->range;
        if (span_equal(asked->key, x->denied) || (span_compare(asked->key, x->denied) < 0 &&
                                                  span_compare(x->denied, asked->range_end) < 0))
            return ERR_PERMISSION_DENIED;
    }
    return ERR_OK;
}

/* Stores a draft of 200 configs with even numbers. The hundredth is of the project mall in prod. */
static void put_large_draft(struct drive *d, const char *title, struct arena *arena)
{
    const struct kv_change *changes;
    struct kv_put_result was;
    struct buf text;
    size_t n;
    buf_open(&text, arena->alloc);
    buf_format(&text, "{\"title\":\"%s\",\"environment\":\"dev\",\"changes\":[", title);
    for (int i = 0; i < 200; i++)
        buf_format(&text, "%s{\"value\":1,%s/%03d\"}", i ? "," : "",
                   i == 100 ? "\"environment\":\"prod\",\"key\":\"mall" : "\"key\":\"shop",
                   (i * 77 + 50) % 200 * 2);
    for (int i = 0; i < 200; i++)
        buf_text(&text, i ? ",0" : "],\"base\":[0");
    buf_text(&text, "]}");
    struct kv_put put = { .key = draft_key(arena, 7, ""), .value = arena_take(arena, &text) };
    kv_begin(d->m.kv, 1000, SPAN("ann"));
    EXPECT(kv_put(d->m.kv, &put, &was) == ERR_OK);
    kv_end(d->m.kv, &changes, &n);
}

static struct span list_drafts(struct drive *d, struct rest_call *call,
                               struct draft_outlines *outlines, struct arena *arena)
{
    struct draft_listing listing = { .outlines = outlines };
    while (!rest_list_drafts_step(call, &listing, d->m.kv, arena, &d->answer))
        ;
    return d->answer.body;
}

TEST(change_lists_a_large_draft_from_its_outline_as_from_its_record)
{
    static const char *const filters[][2] = { { "", "" },     { "prod", "" }, { "qa", "" },
                                              { "", "mall" }, { "", "zoo" },  { "dev", "shop" } };
    struct counting_reader x = { .denied = SPAN("none") };
    struct config_callbacks reader = { .permits = deny_one_key, .context = &x };
    struct draft_request request = { .verb = DRAFT_LIST, .limit = 10 };
    struct rest_call call = { .world = &reader,
                              .change = &(struct change_set){ .draft = &request } };
    struct drive d;
    struct arena arena;
    drive_open(&d);
    arena_open(&arena, &d.heap);
    struct draft_outlines *outlines = draft_outlines_open(&d.heap);
    put_large_draft(&d, "first", &arena);
    list_drafts(&d, &call, outlines, &arena);
    EXPECT(told(&d, "\"first\"") && told(&d, "\"change_count\":200") && x.checks < 10);
    put_large_draft(&d, "second", &arena);
    for (int i = 0; i < 800; i++) { /* Each key is denied in turn, and each one between two. */
        x.denied = arena_format_span(&arena, "confman/config/%s/%03d",
                                     i < 400 ? "dev/shop" : "prod/mall", i % 400);
        request.environment = span_text(filters[i / 2 % 6][0]);
        request.project = span_text(filters[i / 2 % 6][1]);
        struct span expected = list_drafts(&d, &call, NULL, &arena);
        EXPECT(span_equal(list_drafts(&d, &call, outlines, &arena), expected));
    }
    draft_outlines_close(outlines);
    arena_close(&arena);
    EXPECT(drive_close(&d));
}
