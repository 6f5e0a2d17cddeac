#include "link/notify/notify.h"
#include "base/format.h"
#include "base/prng.h"
#include "base/test.h"
#include "base/text.h"

static struct alloc heap;
static struct arena arena;

static void begin(void)
{
    alloc_heap(&heap);
    arena_open(&arena, &heap);
}

static void end(void)
{
    arena_close(&arena);
    EXPECT(heap.used == 0);
}

static const char *parse(const char *url, const char *kind, struct notify_address *out)
{
    return notify_parse_url(span_text(url), span_text(kind), &arena, out);
}

static struct span build(enum notify_kind kind, const struct notify_item *items, size_t n)
{
    struct notify_address to = { .kind = kind, .mail_from = "a@x.test", .mail_to = "b@x.test" };
    struct notify_message m = { .items = items,
                                .n = n,
                                .ui_url = SPAN("https://cm.test/ui/"),
                                .more_path = SPAN("#/timeline"),
                                .now_ms = 1796083200000 };
    struct notify_request request;
    return notify_build(&to, &m, &arena, &request) ? request.body : SPAN_NONE;
}

TEST(notify_finds_the_kind_by_the_host)
{
    static const struct {
        const char *url, *named, *kind;
        bool is_vendors;
    } cases[] = {
        { "https://hooks.slack.com/services/T/B/x", "", "slack", true },
        { "HTTPS://Hooks.Slack.com:443/x", "", "slack", true },
        { "https://hooks.slack.com:8443/x", "", "slack", false },
        { "https://hooks.slack.com.example/x", "", "webhook", false },
        { "https://xhooks.slack.com/x", "", "webhook", false },
        { "https://a.b.environment.api.powerplatform.com:443/x?sig=y", "", "teams", true },
        { "https://notlogic.azure.com/x", "", "webhook", false },
        { "https://discord.com/api/webhooks/1/x", "", "discord", true },
        { "https://chat.googleapis.com/v1/spaces/A/messages?key=k", "", "google-chat", true },
        { "https://chat.example/hooks/x", "mattermost", "mattermost", false },
        { "http://[::1]:80", "", "webhook", false },
        { "smtp://hooks.slack.com:443?from=a@x.test&to=b@x.test", "", "email", false },
    };
    struct notify_address a;
    begin();
    for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
        EXPECT(!parse(cases[i].url, cases[i].named, &a) && a.is_vendors == cases[i].is_vendors);
        EXPECT(strcmp(notify_kind_name(a.kind), cases[i].kind) == 0);
    }
    EXPECT(!parse("https://discord.com/x?thread_id=1", "", &a));
    EXPECT(strcmp(a.url, "https://discord.com/x?thread_id=1&wait=true") == 0);
    EXPECT(!parse("smtps://me@x.test:p;%2F@mail.test/?to=b+c@x.test,d@x.test&from=a%40x.test", "",
                  &a));
    EXPECT(strcmp(a.url, "smtps://me%40x.test:p%3B%2F@mail.test") == 0 && a.port == 465);
    EXPECT(strcmp(a.mail_from, "a@x.test") == 0 && strcmp(a.shown, "b+c@x.test,d@x.test") == 0);
    end();
}

TEST(notify_refuses_a_malformed_url_without_repeating_it)
{
    static const char *const urls[] = {
        "",
        "hooks.slack.com/TOKEN",
        "file:///TOKEN",
        "https:///TOKEN",
        "https://a:0/TOKEN",
        "https://a,b/TOKEN",
        "https://a%2eb/TOKEN",
        "https://hooks.slack.com@a/TOKEN",
        "https://a\\.logic.azure.com/TOKEN",
        "https://a#.logic.azure.com/TOKEN",
        "https://a/TOKEN\r\nX: y",
        "smtp://u:TOKEN@a",
        "smtp://TOKEN@a?from=a@x&to=b@x",
        "smtp://u:TOKEN%0A@a?from=a@x&to=b@x",
        "smtp://a/TOKEN?from=a@x&to=b@x",
        "smtp://a?from=a@x&to=b@x&to=c@x",
        "smtp://a?from=a@x&to=b@x&TOKEN=1",
        "smtp://a?from=a@x&to=b@x,",
        "smtp://a?from=a@x,c@x&to=b@x",
        "smtp://a?from=a@x&to=b@x%0D%0ABcc:c@x",
    };
    struct notify_address a;
    begin();
    for (size_t i = 0; i < sizeof(urls) / sizeof(*urls); i++) {
        const char *error = parse(urls[i], "", &a);
        EXPECT(error && !strstr(error, "TOKEN"));
    }
    EXPECT(parse("https://a", "irc", &a) && parse("https://a", "email", &a));
    EXPECT(parse("smtp://a?from=a@x&to=b@x", "slack", &a));
    EXPECT(!parse(arena_format(&arena, "https://a/%0*d", NOTIFY_URL_MAX - 10, 0), "", &a));
    EXPECT(parse(arena_format(&arena, "https://a/%0*d", NOTIFY_URL_MAX - 9, 0), "", &a));
    const char *mail = "smtp://a?from=a@x&to=b@x";
    for (int n = 1; n <= NOTIFY_RECIPIENTS_MAX; n++, mail = arena_format(&arena, "%s,b@x", mail))
        EXPECT(!parse(mail, "", &a));
    EXPECT(parse(mail, "", &a));
    end();
}

TEST(notify_keeps_text_as_text)
{
    struct notify_item item = { .sentence = SPAN("Flag a_b was switched off by ann@x.test"),
                                .project = SPAN("shop"),
                                .environment = SPAN("prod"),
                                .reason = SPAN(" @here\r\nBcc: <!here> [a](b) \xff\xe2\x80\xae{{x"),
                                .path = SPAN("#/flags/a b)"),
                                .kind = "flag",
                                .action = "switched off" };
    begin();
    EXPECT(span_is(build(NOTIFY_MATTERMOST, &item, 1),
                   "{\"text\":\"\\\\[shop in prod\\\\] Flag a\\\\_b was switched off by "
                   "ann@x\\\\.test\\nReason: @\u2060here Bcc: &lt;!here\\\\> \\\\[a\\\\](b) "
                   "\ufffd{{x\\n[Open in confman](https://cm.test/ui/#/flags/a%20b%29)\"}"));
    EXPECT(
        span_contains(build(NOTIFY_TEAMS, &item, 1), SPAN("<\u2060!here> [a](b) \ufffd{\u2060{x")));
    EXPECT(span_contains(build(NOTIFY_GOOGLE_CHAT, &item, 1), SPAN("&lt;!here&gt;")));
    struct notify_item in_word = { .sentence = SPAN("a@here b@everyone"),
                                   .kind = "",
                                   .action = "" };
    EXPECT(
        span_contains(build(NOTIFY_DISCORD, &in_word, 1), SPAN("a@\u2060here b@\u2060everyone")));
    struct span mail = build(NOTIFY_EMAIL, &item, 1);
    EXPECT(span_contains(mail, SPAN("\r\nDate: 01 Dec 2026 00:00:00 +0000\r\n")));
    EXPECT(span_contains(mail, SPAN("\r\nReason: @here Bcc: <!here> [a](b) =EF=BF=BD{{x\r\n")));
    end();
}

static struct span random_text(struct prng *p)
{
    static const char *const pieces[] = { "@", "<", "\\", "\"", "&", "\xff", "\U0001F600", "a " };
    const char *piece = pieces[prng_below(p, sizeof(pieces) / sizeof(*pieces))];
    struct buf text;
    buf_open(&text, &heap);
    for (uint64_t n = prng_below(p, 1u << prng_below(p, 12)); n > 0; n--)
        buf_text(&text, piece);
    return arena_take(&arena, &text);
}

TEST(notify_fits_every_limit_and_counts_the_rest)
{
    struct prng p = { 1 };
    struct notify_item items[NOTIFY_LISTED_MAX + 5];
    begin();
    for (int round = 0; round < 40; round++) {
        size_t n = 1 + prng_below(&p, sizeof(items) / sizeof(*items));
        for (size_t i = 0; i < n; i++)
            items[i] = (struct notify_item){ random_text(&p), random_text(&p),
                                             random_text(&p), random_text(&p),
                                             random_text(&p), SPAN("{}"),
                                             "draft",         i % 3 ? "proposed" : "failed",
                                             i % 3 == 0 };
        for (enum notify_kind kind = NOTIFY_SLACK; kind < NOTIFY_KINDS; kind++) {
            struct span body = build(kind, items, n);
            EXPECT(body.len && utf8_valid(body));
            EXPECT(kind == NOTIFY_EMAIL || body.len <= (kind == NOTIFY_DISCORD ? 2000 : 12000));
            EXPECT(n <= NOTIFY_LISTED_MAX || span_contains(body, SPAN(" more event")));
        }
    }
    end();
}

TEST(notify_names_every_kind_of_a_burst_and_begins_with_the_urgent_ones)
{
    struct notify_item items[60];
    begin();
    for (size_t i = 0; i < 60; i++) {
        const char *action = i < 30   ? "proposed"
                             : i < 45 ? arena_format(&arena, "k%zu", i)
                             : i < 59 ? "switched off"
                                      : "emergency";
        items[i] =
            (struct notify_item){ .sentence = arena_format_span(&arena, "%s %0300zu", action, i),
                                  .kind = "draft",
                                  .action = action,
                                  .is_urgent = i >= 45 };
    }
    for (enum notify_kind kind = NOTIFY_SLACK; kind < NOTIFY_EMAIL; kind++) {
        const char *body = arena_text(&arena, build(kind, items, 60));
        for (size_t i = 0; i < 60; i++)
            EXPECT(strstr(body, items[i].action));
        EXPECT(strstr(body, "] emergency") &&
               strstr(body, "] emergency") < strstr(body, "proposed"));
        EXPECT(strstr(body, ": draft switched off (13), draft proposed (29), "));
    }
    end();
}
