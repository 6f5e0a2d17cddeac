/* Removes credentials from the URLs in a text; see redact.h. URLs that no parser would accept are
 * redacted too, because error messages quote those. */
#include "base/redact.h"
#include <string.h>
#include <strings.h>

/* The longest text that is accepted as a URL's port. In "scheme://a:b" without an "@", b is
 * normally the port. But the URL may have been cut off before the "@", so a longer b is treated as
 * a password. */
enum { PORT_TEXT_MAX = 16 };

/* Returns the length of the "://" at the start of text, or 0. JSON may escape the slashes. */
static size_t separator_len(const char *text)
{
    if (strncmp(text, "://", 3) == 0)
        return 3;
    return strncmp(text, ":\\/\\/", 5) == 0 ? 5 : 0;
}

/* True if text starts with "scheme://" or "name=scheme://". */
static bool starts_list_item(const char *text)
{
    size_t len = strcspn(text, ":/?@&,; \t\r\n\"");
    return len && separator_len(text + len);
}

/* Returns the number of bytes from `text`, which points into a URL, to the end of that URL.
 * Trailing punctuation is not counted. */
static size_t url_len(const char *text)
{
    size_t len = 0;
    while ((unsigned char)text[len] > ' ' && text[len] != '"' &&
           !(strchr(",;", text[len]) && starts_list_item(text + len + 1)))
        len += text[len] == '\\' && text[len + 1] ? 2 : 1;
    while (len && strchr(":,;)'`", text[len - 1]))
        len--;
    return len;
}

/* Returns the index of the first of these characters, or len. */
static size_t find_any(const char *text, size_t len, const char *characters)
{
    size_t i = 0;
    while (i < len && !strchr(characters, text[i]))
        i++;
    return i;
}

/* Returns the length of the URL at `text`, allowing for spaces in its password. For "user:my
 * pass@host", url_len stops at the space, which would leave "pass" unredacted. This function
 * continues to the "@" and the host. */
static size_t url_len_with_password(const char *text)
{
    size_t len = url_len(text), colon = strcspn(text, ":/?#@[ \"");
    if (colon >= len || text[colon] != ':' || memchr(text, '@', len))
        return len;
    size_t port_end = colon + 1 + strspn(text + colon + 1, "0123456789");
    if (port_end > colon + 1 && (port_end == len || strchr("/?#,.", text[port_end])))
        return len;
    size_t at = len;
    while (!strchr("@\"\n", text[at]) && !separator_len(text + at))
        at++;
    return text[at] == '@' ? at + url_len(text + at) : len;
}

/* Writes the redacted form of a URL to `out`. `url` points just past the "://". The buffers may
 * overlap if out <= url. Returns the number of bytes written, at most len. */
static size_t redact_one(const char *url, size_t len, bool http, char *out)
{
    size_t authority = find_any(url, len, "/?#"), query = find_any(url, len, "?");
    size_t colon = find_any(url, authority, ":"), from = 0, n = 0;
    bool has_colon = colon < authority && url[0] != '[';
    /* Find the "@" that ends the user name and password. Normally it comes before the path. But if
     * there is a colon, a password may follow it, and may contain an unescaped "/", "?" or "#". In
     * that case search the whole URL. */
    const char *at = len ? memrchr(url, '@', has_colon ? len : authority) : NULL;
    bool cut_off = !at && has_colon && find_any(url, authority, ",") - colon > PORT_TEXT_MAX;
    /* If the end of the password cannot be determined, replace the host and path by "*" too. */
    if (cut_off || (at && at > url + query)) {
        out[0] = '*';
        return 1;
    }
    if (at && at > url && (http || has_colon)) {
        from = (size_t)(at - url);
        out[n++] = '*';
    }
    bool has_query = query + 1 < len;
    size_t kept = (has_query ? query + 1 : len) - from;
    memmove(out + n, url + from, kept);
    n += kept;
    if (has_query)
        out[n++] = '*';
    return n;
}

static bool ends_with_http(const char *start, const char *end)
{
    end -= end > start && (end[-1] == 's' || end[-1] == 'S');
    return end - start >= 4 && strncasecmp(end - 4, "http", 4) == 0;
}

void redact_urls(char *text)
{
    char *out = text;
    for (const char *in = text; *in;) {
        size_t separator = separator_len(in);
        if (!separator) {
            *out++ = *in++;
            continue;
        }
        bool http = ends_with_http(text, out);
        size_t len = url_len_with_password(in + separator);
        memmove(out, in, separator);
        out += separator;
        out += redact_one(in + separator, len, http, out);
        in += separator + len;
    }
    *out = 0;
}

const char *redact_urls_into_arena(struct span text, struct arena *arena)
{
    char *copy = arena_text(arena, text);
    redact_urls(copy);
    return copy;
}

const char *redact_url_if_sensitive(struct span url, struct arena *arena)
{
    static const char *const words[] = { "auth", "code",   "cred", "jwt", "key",  "pass",
                                         "pw",   "secret", "sess", "sig", "token" };
    char *copy = arena_text(arena, url);
    const char *query = strchr(copy, '?');
    bool sensitive = strchr(copy, '@') != NULL;
    for (size_t i = 0; query && i < sizeof(words) / sizeof(*words); i++)
        sensitive = sensitive || strcasestr(query, words[i]);
    if (!sensitive)
        return copy;
    /* Replace spaces and quotes, because redact_urls would take them for the end of the URL. */
    for (char *at = copy; (at = strpbrk(at, " \"")) != NULL;)
        *at = '_';
    redact_urls(copy);
    return copy;
}
