/* Tests the suggestion of the closest known word for a typo. */
#include "base/nearest.h"
#include <string.h>
#include "base/test.h"

static const char *suggestion_for(const char *given)
{
    static const char *const known[] = { "get", "set", "list", "delete", "history" };
    const char *near = nearest_word(given, known, 5);
    return near ? near : "none";
}

TEST(nearest_words)
{
    static const char *const rows[][2] = {
        { "lsit", "list" }, { "dlete", "delete" }, { "histroy", "history" },
        { "gett", "get" },  { "xyz", "none" },     { "gap", "none" },
        { "", "none" }
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++)
        EXPECT(strcmp(suggestion_for(rows[i][0]), rows[i][1]) == 0);
}
