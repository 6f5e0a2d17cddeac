#include "wire/dotenv/dotenv.h"
#include "base/test.h"

static struct alloc heap;
static struct buf told;

static void tell(void *context, struct span name, struct span value)
{
    struct buf *b = context;
    buf_u8(b, '[');
    buf_span(b, name);
    buf_u8(b, '|');
    buf_span(b, value);
    buf_u8(b, ']');
}

/* line: where it goes wrong; 0: it does not. */
static bool is(const char *text, const char *expected, size_t line)
{
    struct buf scratch;
    struct dotenv_error error;
    size_t at = 1;
    alloc_heap(&heap);
    buf_open(&told, &heap);
    buf_open(&scratch, &heap);
    enum err e = dotenv_read(span_text(text), &scratch, tell, &told, &error);
    for (const char *c = text; e != ERR_OK && c < (const char *)error.at; c++)
        at += *c == '\n';
    bool ok =
        span_is(buf_all(&told), expected) && (e == ERR_OK) == (line == 0) && (!line || at == line);
    buf_close(&told);
    buf_close(&scratch);
    return ok && heap.used == 0;
}

TEST(dotenv_lines)
{
    EXPECT(is("", "", 0) && is("\n\n# a\n  # b", "", 0));
    EXPECT(is("A=1\nB = two words  # why\r\nexport C=\n", "[A|1][B|two words][C|]", 0));
    EXPECT(is("a.b-c=#x\nD=a#b\nE='a # b' # c\n", "[a.b-c|#x][D|a#b][E|a # b]", 0));
    EXPECT(is("A= # why\nB=x #y\nC=\t#\n", "[A|][B|x][C|]", 0));
    EXPECT(is("A=\"x\\n\\t\\\"\\\\\\$y\"", "[A|x\n\t\"\\$y]", 0));
    EXPECT(is("A='x\\n\ny'\nB=2", "[A|x\\n\ny][B|2]", 0));
    EXPECT(is("export\tA=1", "[A|1]", 0));
    EXPECT(is("A=$B", "[A|$B]", 0));
    EXPECT(is("A='it'\\''s'\nB=\"x\"'y'", "[A|it's][B|xy]", 0));
    EXPECT(
        is("A=\"C:\\dir \\`x\\` one\\\ntwo\"\nB=C:\\new", "[A|C:\\dir `x` onetwo][B|C:\\new]", 0));
}

/* What sh makes of them (POSIX.1, Shell Command Language, 2.2 and 2.6.2). */
TEST(dotenv_references)
{
    EXPECT(is("A=x\nB=\"$A-${A}\"\nC=$A\nD='$A ${A}'", "[A|x][B|x-x][C|x][D|$A $${A}]", 0));
    EXPECT(is("B=${A}\nA=x\nC=${db/host}", "[B|${A}][A|x][C|${db/host}]", 0)); /* to configs */
    EXPECT(is("A=\nB=${A:-y}${A-z}${N-n}", "[A|][B|yn]", 0));
    EXPECT(is("A=\"\\${A}\"\nB=$A\nC=a${", "[A|$${A}][B|$${A}][C|a$${]", 0));
    EXPECT(is("A=1\nA=2\nB=$A", "[A|1][A|2][B|2]", 0));
}

TEST(dotenv_refuses_a_variable_in_a_default)
{
    EXPECT(is("A=1\nC=c\nB=${A:-${C}}", "[A|1][C|c]", 3) && is("B=\"${A-x${db/host}}\"", "", 1));
    EXPECT(is("C=c\nB=${A:-$C}", "[C|c]", 2));
    EXPECT(is("A=1\nB=${A:-$A}\nC=${N:-$5 $X$}", "[A|1][B|1][C|$5 $X$]", 0));
    EXPECT(is("A='${N:-${C}}'\nB=${N:${C}}", "[A|$${N:-$${C}}][B|${N:${C}}]", 0));
}

TEST(dotenv_expands_after_a_backslash_or_a_dollar)
{
    EXPECT(is("cd=1\nE=\\$cd", "[cd|1][E|\\1]", 0) && is("E=a\\${b}", "[E|a\\${b}]", 0));
    EXPECT(is("cd=1\nE=$$cd", "[cd|1][E|$1]", 0) && is("cd=1\nE=\"$$cd\"", "[cd|1][E|$1]", 0));
    EXPECT(is("A=C:\\$Bin\nB=^a\\$", "[A|C:\\$Bin][B|^a\\$]", 0));
    EXPECT(is("A=pa$$word\nB='\\$A$$A'\nC=$$", "[A|pa$$word][B|\\$A$$A][C|$$]", 0));
}

static bool written(const char *value, const char *expected)
{
    struct alloc own;
    struct buf out;
    alloc_heap(&own);
    buf_open(&out, &own);
    dotenv_write(&out, SPAN("A"), span_text(value));
    bool ok = span_is(buf_all(&out), expected);
    buf_close(&out);
    return ok;
}

TEST(dotenv_writes_for_sh)
{
    EXPECT(written("", "A=\n") && written("http://x:80/a", "A=http://x:80/a\n"));
    EXPECT(written("`rm` $(x) \"\\\nb", "A='`rm` $(x) \"\\\nb'\n"));
    EXPECT(written("it's", "A=\"it's\"\n"));
    EXPECT(written("it's $5 `x`", DOTENV_UNPORTABLE "A\nA=\"it's \\$5 \\`x\\`\"\n"));
    EXPECT(written("C:\\", DOTENV_UNPORTABLE "A\nA='C:'\\\\\n"));
}

TEST(dotenv_refusals)
{
    EXPECT(is("A=1\nB\n", "[A|1]", 2) && is("=1", "", 1) && is("A B=1", "", 1));
    EXPECT(is("A='x\ny'\nB='", "[A|x\ny]", 3) && is("A=\"\\q", "", 1));
    EXPECT(is("A='x' y", "", 1) && is("A=\"x\\", "", 1));
}
