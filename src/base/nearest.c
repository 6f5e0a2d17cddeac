#include "base/nearest.h"
#include <string.h>

enum { WORD_MAX = 64 };

static size_t least_of(size_t a, size_t b)
{
    return a < b ? a : b;
}

/* Letters that were changed, added, left out, or swapped with the next one. */
static size_t distance(const char *a, const char *b)
{
    size_t rows[3][WORD_MAX + 1], n = strlen(b), i = 0;
    for (size_t j = 0; j <= n; j++)
        rows[0][j] = j;
    for (i = 1; a[i - 1]; i++) {
        size_t *row = rows[i % 3], *above = rows[(i + 2) % 3], *second = rows[(i + 1) % 3];
        row[0] = i;
        for (size_t j = 1; j <= n; j++) {
            row[j] =
                least_of(above[j - 1] + (a[i - 1] != b[j - 1]), least_of(above[j], row[j - 1]) + 1);
            if (i > 1 && j > 1 && a[i - 1] == b[j - 2] && a[i - 2] == b[j - 1])
                row[j] = least_of(row[j], second[j - 2] + 1);
        }
    }
    return rows[(i + 2) % 3][n];
}

const char *nearest_word(const char *given, const char *const *known, size_t n)
{
    const char *best = NULL;
    size_t least = strlen(given) / 3 + 2;
    if (strlen(given) > WORD_MAX)
        return NULL;
    for (size_t i = 0; i < n; i++) {
        size_t d = strlen(known[i]) > WORD_MAX ? least : distance(given, known[i]);
        /* Words that differ in half of their letters are unrelated, however short they are. */
        if (d < least && (2 * d < strlen(given) || 2 * d < strlen(known[i]))) {
            least = d;
            best = known[i];
        }
    }
    return best;
}
