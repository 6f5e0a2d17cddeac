/* MCP tools: writes their descriptions, and translates tool calls into REST requests. */
#include <string.h>
#include "api/mcp/mcp_int.h"
#include "base/check.h"
#include "base/format.h"
#include "base/text.h"

enum place { PATH, QUERY, BODY };
enum need { NO, YES };

#define TEXT "\"type\":\"string\""
#define COUNT "\"type\":\"integer\",\"minimum\":0"
#define OBJECT "\"type\":\"object\""
#define CHANGES                                                                                    \
    "\"type\":\"array\",\"minItems\":1,\"items\":{\"type\":\"object\",\"required\":[\"key\"],"     \
    "\"properties\":{\"key\":{\"type\":\"string\"},\"environment\":{\"type\":\"string\"},"         \
    "\"kind\":{\"enum\":[\"config\",\"flag\"]},"                                                   \
    "\"op\":{\"enum\":[\"set\",\"delete\"]},\"value\":{\"description\":\"any JSON\"},"             \
    "\"type\":{\"enum\":[\"string\",\"number\",\"boolean\",\"json\",\"bytes\"]}}}"

static const struct tool {
    const char *name, *method, *path;
    enum need writes;
    const char *title, *text;
} tools[] = {
#define TOOL(name, method, path, writes, title, text) { #name, method, path, writes, title, text },
#define ARG(tool, name, place, needed, schema, text)
#include "api/mcp/tool.def"
#undef TOOL
#undef ARG
};
enum { TOOLS = sizeof(tools) / sizeof(tools[0]) };

static const struct argument {
    const char *tool, *name;
    enum place place;
    enum need needed;
    const char *schema, *text;
} arguments[] = {
#define TOOL(name, method, path, writes, title, text)
#define ARG(tool, name, place, needed, schema, text) { #tool, #name, place, needed, schema, text },
#include "api/mcp/tool.def"
#undef TOOL
#undef ARG
};
enum { ARGUMENTS = sizeof(arguments) / sizeof(arguments[0]) };

/* ---- descriptions ---- */

static void write_string_field(struct buf *out, const char *name, const char *text)
{
    buf_format(out, "\"%s\":", name);
    jdoc_write_text(span_text(text), out);
}

static void write_arguments(const struct tool *t, struct buf *out)
{
    const char *comma = "";
    buf_text(out, "\"inputSchema\":{\"type\":\"object\",\"properties\":{");
    for (int i = 0; i < ARGUMENTS; i++) {
        const struct argument *a = &arguments[i];
        if (strcmp(a->tool, t->name) != 0)
            continue;
        buf_format(out, "%s\"%s\":{%s,", comma, a->name, a->schema);
        write_string_field(out, "description", a->text);
        buf_text(out, "}");
        comma = ",";
    }
    buf_text(out, "},\"required\":[");
    comma = "";
    for (int i = 0; i < ARGUMENTS; i++)
        if (strcmp(arguments[i].tool, t->name) == 0 && arguments[i].needed == YES) {
            buf_format(out, "%s\"%s\"", comma, arguments[i].name);
            comma = ",";
        }
    buf_text(out, "],\"additionalProperties\":false}");
}

void mcp_write_tool_list_json(struct buf *out)
{
    buf_text(out, "\"tools\":[");
    for (int i = 0; i < TOOLS; i++) {
        const struct tool *t = &tools[i];
        buf_format(out, "%s{\"name\":\"%s\",", i ? "," : "", t->name);
        write_string_field(out, "title", t->title);
        buf_text(out, ",");
        write_string_field(out, "description", t->text);
        buf_text(out, ",");
        write_arguments(t, out);
        buf_format(out, ",\"annotations\":{\"readOnlyHint\":%s,\"openWorldHint\":false}}",
                   t->writes == YES ? "false" : "true");
    }
    buf_text(out, "]");
}

/* ---- requests ---- */

static const struct argument *argument_of(const struct tool *t, struct span name)
{
    for (int i = 0; i < ARGUMENTS; i++)
        if (strcmp(arguments[i].tool, t->name) == 0 && span_is(name, arguments[i].name))
            return &arguments[i];
    return NULL;
}

/* Formats an error message: the text `before`, then the name in quotes, then the text `behind`. */
static const char *error_message(struct arena *arena, const char *before, struct span name,
                                 const char *behind)
{
    struct span quoted = utf8_truncate(name, 100);
    return arena_format(arena, "%s \"%.*s\"%s", before, SPAN_ARG(quoted), behind);
}

/* Validates the arguments. Returns false and sets *why if they are invalid. */
static bool check_arguments(const struct tool *t, const struct jdoc *given, struct arena *arena,
                            const char **why)
{
    for (uint32_t i = 0; given && i < given->n; i++) {
        const struct jdoc *v = &given->items[i];
        const struct argument *a = argument_of(t, v->name);
        *why = error_message(arena, "there is no argument", v->name, "");
        if (!a)
            return false;
        bool plain = v->type == JDOC_STRING || v->type == JDOC_NUMBER;
        *why = error_message(arena, "the argument", v->name, " must be a text or a number");
        if (a->place != BODY && !plain)
            return false;
        *why = error_message(arena, "the argument", v->name, " must not be empty");
        if (a->place == PATH && !v->text.len)
            return false;
    }
    for (int i = 0; i < ARGUMENTS; i++) {
        struct span name = span_text(arguments[i].name);
        *why = error_message(arena, "the argument", name, " is missing");
        if (strcmp(arguments[i].tool, t->name) == 0 && arguments[i].needed == YES &&
            (!given || !jdoc_member(given, name)))
            return false;
    }
    return true;
}

static void write_path(const struct tool *t, const struct jdoc *given, struct buf *out)
{
    const char *open = strchr(t->path, '{'), *close = open ? strchr(open, '}') : NULL;
    if (!open) {
        buf_text(out, t->path);
        return;
    }
    struct span name = span_of(open + 1, (size_t)(close - open) - 1);
    buf_put(out, t->path, (size_t)(open - t->path));
    percent_encode(jdoc_member(given, name)->text, "~/", out);
    buf_text(out, close + 1);
}

static void write_query(const struct tool *t, const struct jdoc *given, struct buf *out)
{
    for (uint32_t i = 0; given && i < given->n; i++) {
        const struct jdoc *v = &given->items[i];
        if (argument_of(t, v->name)->place != QUERY)
            continue;
        buf_text(out, out->len ? "&" : "");
        buf_span(out, v->name);
        buf_text(out, "=");
        percent_encode(v->text, "~", out);
    }
}

static void write_body(const struct tool *t, const struct jdoc *given, struct buf *out)
{
    buf_text(out, "{");
    for (uint32_t i = 0; given && i < given->n; i++) {
        const struct jdoc *v = &given->items[i];
        if (argument_of(t, v->name)->place != BODY)
            continue;
        buf_text(out, out->len > 1 ? "," : "");
        jdoc_write_text(v->name, out);
        buf_text(out, ":");
        jdoc_write(v, out);
    }
    buf_text(out, "}");
}

static struct span
write_to_arena(const struct tool *t, const struct jdoc *given, struct arena *arena,
               void (*write)(const struct tool *t, const struct jdoc *given, struct buf *out))
{
    struct buf b;
    buf_open(&b, arena->alloc);
    write(t, given, &b);
    return arena_take(arena, &b);
}

/* Adds hints for the tools whose empty or incomplete result an AI model could mistake for proof
 * that nothing exists. */
static void add_hints(struct span tool, const struct jdoc *given, struct mcp_call *call)
{
    struct span name = jdoc_get_text(given, "name");
    if (span_is(tool, "who_changed"))
        call->note = "Only the audit log of this member was searched. Changes made through other "
                     "members or regions may be missing; config_history shows those too.";
    if (span_is(tool, "explain_service") && name.len && memchr(name.data, '/', name.len))
        call->error_if_empty = "no service has this name; instead of NAMESPACE/SERVICE, pass the "
                               "service as \"name\" and the namespace as \"ns\"";
}

const char *mcp_format_result_too_large_error(const char *tool, struct arena *arena)
{
    const struct tool t = { .name = tool };
    return arena_format(arena,
                        "The result is too large for one response. Use %s%s%sconfman's command "
                        "line or REST API.",
                        argument_of(&t, SPAN("prefix")) ? "a longer prefix, or " : "",
                        argument_of(&t, SPAN("limit")) ? "a smaller limit, or " : "",
                        argument_of(&t, SPAN("page_size")) ? "a smaller page_size, or " : "");
}

bool mcp_tool_call_to_rest(struct span name, const struct jdoc *given, struct arena *arena,
                           struct mcp_call *call, struct http_request *rest_request,
                           const char **why)
{
    const struct tool *t = tools;
    while (t < tools + TOOLS && !span_is(name, t->name))
        t++;
    *why = error_message(arena, "there is no tool", name, "");
    if (t == tools + TOOLS)
        return false;
    call->tool = t->name;
    if (!check_arguments(t, given, arena, why))
        return false;
    call->writes = t->writes == YES;
    add_hints(name, given, call);
    rest_request->method = span_text(t->method);
    rest_request->path = write_to_arena(t, given, arena, write_path);
    rest_request->query = write_to_arena(t, given, arena, write_query);
    rest_request->body =
        strcmp(t->method, "GET") == 0 ? SPAN_NONE : write_to_arena(t, given, arena, write_body);
    return true;
}
