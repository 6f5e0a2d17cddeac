/* Decides what a message says, and shortens it until it fits its service. */
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"
#include "link/notify/notify_int.h"
#include "wire/json/json.h"

/* Services count characters, UTF-16 units or bytes, of the text or of the request. None of these
 * exceeds the request's bytes. Discord takes 2,000, and the others at least 12,000. */
enum { DISCORD_BYTES_MAX = 2000, CHAT_BYTES_MAX = 12000 };
enum { TEXT_BYTES_MAX = 600, TITLE_BYTES_MAX = 150, LINK_BYTES_MAX = 600 };

static bool is_blank(uint32_t c)
{
    return c <= ' ' || (c >= 0x7f && c <= 0x9f) || c == 0x2028 || c == 0x2029;
}

/* These would reorder the text after them, including our own. */
static bool is_bidi_control(uint32_t c)
{
    return c == 0x61c || c == 0x200e || c == 0x200f || (c >= 0x202a && c <= 0x202e) ||
           (c >= 0x2066 && c <= 0x2069);
}

/* Returns the text as one line of valid UTF-8. After `max` bytes, an ellipsis replaces the rest. */
static struct span clean(struct span text, size_t max, struct arena *arena)
{
    struct buf line;
    bool after_blank = false;
    buf_open(&line, arena->alloc);
    while (text.len && line.len <= max) {
        uint32_t c;
        size_t length = utf8_decode(text, &c);
        c = length ? c : 0xfffd;
        text = span_from(text, length ? length : 1);
        if (is_blank(c) || is_bidi_control(c)) {
            after_blank |= is_blank(c) && line.len;
            continue;
        }
        buf_text(&line, after_blank ? " " : "");
        after_blank = false;
        uint8_t bytes[UTF8_BYTES_MAX];
        buf_put(&line, bytes, utf8_encode(c, bytes));
    }
    if (line.len > max) {
        line.len = utf8_truncate(buf_all(&line), max).len;
        buf_text(&line, "\u2026");
    }
    return arena_take(arena, &line);
}

/* A link that is too long leads to the first page of the web UI instead. */
static struct span link_to(struct span ui_url, struct span path, struct arena *arena)
{
    struct buf link;
    buf_open(&link, arena->alloc);
    percent_encode(ui_url, ":/[]%~", &link);
    size_t home = link.len;
    if (home)
        percent_encode(path, ":/?#&=%~+,", &link);
    if (link.len > LINK_BYTES_MAX)
        link.len = home > LINK_BYTES_MAX ? 0 : home;
    return arena_take(arena, &link);
}

static struct notify_entry describe(const struct notify_item *item, struct span ui_url, size_t max,
                                    struct arena *arena)
{
    struct span project = clean(item->project, max, arena);
    struct span environment = clean(item->environment, max, arena);
    struct span sentence = clean(item->sentence, max, arena);
    struct span reason = clean(item->reason, max, arena);
    if (span_contains(sentence, ARENA_JOIN(arena, SPAN(" in "), environment)))
        environment = SPAN_NONE;
    struct span place = project.len && environment.len
                            ? ARENA_JOIN(arena, project, SPAN(" in "), environment)
                            : ARENA_JOIN(arena, project, environment);
    return (struct notify_entry){
        .text =
            ARENA_JOIN(arena, SPAN("["), place.len ? place : SPAN("cluster"), SPAN("] "), sentence),
        .reason = reason.len ? ARENA_JOIN(arena, SPAN("Reason: "), reason) : SPAN_NONE,
        .link = link_to(ui_url, item->path, arena),
    };
}

static bool is_alike(const struct notify_item *a, const struct notify_item *b)
{
    return strcmp(a->action, b->action) == 0 && strcmp(a->kind, b->kind) == 0;
}

/* Returns the events, beginning with the `listed` ones to spell out. The first one of each kind has
 * priority, so that a burst hides no other kind. Both parts have their urgent events first. */
static const struct notify_item **arrange(const struct notify_message *m, size_t listed,
                                          struct arena *arena)
{
    const struct notify_item **all = ARENA_ARRAY(arena, const struct notify_item *, m->n);
    bool *is_listed = memset(ARENA_ARRAY(arena, bool, m->n), 0, m->n * sizeof(bool));
    for (size_t pass = 0, n = 0; pass < 4; pass++)
        for (size_t i = 0; i < m->n && n < listed; i++) {
            bool waits = is_listed[i] || (pass % 2 == 0 && !m->items[i].is_urgent);
            for (size_t k = 0; pass < 2 && !waits && k < n; k++)
                waits = is_alike(all[k], &m->items[i]);
            if (waits)
                continue;
            all[n++] = &m->items[i];
            is_listed[i] = true;
        }
    for (size_t pass = 0, n = 0; pass < 4; pass++)
        for (size_t i = 0; i < m->n; i++)
            if (is_listed[i] == (pass < 2) && m->items[i].is_urgent == (pass % 2 == 0))
                all[n++] = &m->items[i];
    return all;
}

/* Returns a text such as "draft proposed (5), flag deleted (1)". It overwrites `rest`. */
static struct span count_kinds(const struct notify_item **rest, size_t n, struct arena *arena)
{
    struct buf text;
    buf_open(&text, arena->alloc);
    for (size_t others = 0; n; n = others, others = 0) {
        const struct notify_item *first = rest[0];
        for (size_t i = 0; i < n; i++)
            if (!is_alike(rest[i], first))
                rest[others++] = rest[i];
        buf_format(&text, "%s %s (%zu)%s", first->kind, first->action, n - others,
                   others ? ", " : "");
    }
    return arena_take(arena, &text);
}

/* Spells out `listed` events, with at most `max` bytes of each text, and counts the others. */
static struct notify_digest summarize(const struct notify_message *m, size_t listed, size_t max,
                                      struct arena *arena)
{
    struct notify_digest d = { .arena = arena };
    const struct notify_item **items = arrange(m, listed, arena);
    struct span rest = clean(count_kinds(items + listed, m->n - listed, arena), 4 * max, arena);
    for (; d.n < listed; d.n++)
        d.entries[d.n] = describe(items[d.n], m->ui_url, max, arena);
    d.title = clean(d.entries[0].text, TITLE_BYTES_MAX, arena);
    if (m->n > 1)
        d.title = arena_format_span(arena, "%.*s (and %zu more)", SPAN_ARG(d.title), m->n - 1);
    if (m->n > listed)
        d.entries[d.n++] = (struct notify_entry){
            .text = arena_format_span(arena, "And %zu more event%s: %.*s.", m->n - listed,
                                      m->n - listed == 1 ? "" : "s", SPAN_ARG(rest)),
            .link = link_to(m->ui_url, m->more_path, arena),
        };
    return d;
}

static void write_for_people(const struct notify_address *to, const struct notify_message *m,
                             struct buf *out)
{
    static void (*const writers[NOTIFY_KINDS])(const struct notify_digest *, struct buf *) = {
        [NOTIFY_SLACK] = notify_write_slack,
        [NOTIFY_MATTERMOST] = notify_write_mattermost,
        [NOTIFY_TEAMS] = notify_write_teams,
        [NOTIFY_DISCORD] = notify_write_discord,
        [NOTIFY_GOOGLE_CHAT] = notify_write_google_chat,
    };
    size_t limit = to->kind == NOTIFY_EMAIL     ? SIZE_MAX
                   : to->kind == NOTIFY_DISCORD ? DISCORD_BYTES_MAX
                                                : CHAT_BYTES_MAX;
    size_t listed = m->n < NOTIFY_LISTED_MAX ? m->n : NOTIFY_LISTED_MAX, max = TEXT_BYTES_MAX;
    struct arena scratch;
    arena_open(&scratch, out->alloc);
    do {
        CHECK(max > 0); /* Two links and our own words fit every limit. */
        buf_reset(out);
        arena_reset(&scratch);
        struct notify_digest d = summarize(m, listed, max, &scratch);
        if (to->kind == NOTIFY_EMAIL)
            notify_write_mail(&d, to, m->now_ms, out);
        else
            writers[to->kind](&d, out);
        if (listed > 1)
            listed--;
        else
            max = max * 3 / 4;
    } while (out->len > limit);
    arena_close(&scratch);
}

static void write_events(const struct notify_message *m, struct buf *out)
{
    struct jsonw w;
    jsonw_open(&w, out);
    jsonw_object(&w);
    jsonw_put_string(&w, "type", "events");
    jsonw_put_text_if_set(&w, "ui_url", m->ui_url);
    jsonw_put_array(&w, "events");
    for (size_t i = 0; i < m->n; i++)
        jsonw_raw(&w, m->items[i].json);
    jsonw_array_end(&w);
    jsonw_object_end(&w);
}

bool notify_build(const struct notify_address *to, const struct notify_message *message,
                  struct arena *arena, struct notify_request *out)
{
    struct buf body;
    CHECK(message->n > 0);
    buf_open(&body, arena->alloc);
    if (to->kind == NOTIFY_WEBHOOK)
        write_events(message, &body);
    else
        write_for_people(to, message, &body);
    *out = (struct notify_request){ .body = arena_take(arena, &body) };
    if (to->kind != NOTIFY_EMAIL)
        out->headers[out->n_headers++] = "Content-Type: application/json";
    if (to->kind != NOTIFY_WEBHOOK)
        return true;
    if (!notify_sign(message->secret, out->body, message->now_ms, arena, out->headers + 1))
        return false;
    out->n_headers += NOTIFY_SIGNATURE_HEADERS;
    return true;
}
