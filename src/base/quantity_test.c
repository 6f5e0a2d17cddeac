/* Tests of the durations and sizes that options and settings accept. */
#include "base/quantity.h"
#include "base/test.h"

TEST(base_quantity_durations)
{
    static const struct {
        const char *text;
        /* `count` is the expected result, or -1 if the text must be rejected. */
        int64_t unit, count;
    } rows[] = {
        { "90", QUANTITY_SECOND, 90 },   { "90", QUANTITY_DAY, 90 },
        { "0", QUANTITY_MS, 0 },         { "1h30m", QUANTITY_MINUTE, 90 },
        { "7d", QUANTITY_HOUR, 168 },    { "1.5s", QUANTITY_MS, 1500 },
        { "2ms", QUANTITY_US, 2000 },    { "500ms", QUANTITY_SECOND, -1 },
        { "36h", QUANTITY_DAY, -1 },     { "1h30", QUANTITY_SECOND, -1 },
        { "1.5", QUANTITY_SECOND, -1 },  { "-1s", QUANTITY_SECOND, -1 },
        { "", QUANTITY_SECOND, -1 },     { "1M", QUANTITY_SECOND, -1 },
        { "999999d", QUANTITY_DAY, -1 },
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        int64_t count;
        bool ok = quantity_parse_duration(span_text(rows[i].text), rows[i].unit, &count);
        EXPECT((ok ? count : -1) == rows[i].count);
    }
}

TEST(base_quantity_sizes)
{
    static const struct {
        const char *text;
        int64_t bytes; /* the expected result, or -1 if the text must be rejected */
    } rows[] = {
        { "0", 0 },
        { "4096", 4096 },
        { "12B", 12 },
        { "2kB", 2000 },
        { "2KiB", 2048 },
        { "2GiB", 2147483648 },
        { "1gb", 1000000000 },
        { "1Mi", 1048576 },
        { "1.5 MiB", 1572864 },
        { "1TB", 1000000000000 },
        { "2G", -1 },
        { "0.5B", -1 },
        { "1.GB", -1 },
        { "GiB", -1 },
        { "-1", -1 },
        { "1 ", -1 },
        { "1PiB", -1 },
        { "9999999TiB", -1 },
        { "", -1 },
        { "1GiBs", -1 },
    };
    for (size_t i = 0; i < sizeof(rows) / sizeof(rows[0]); i++) {
        int64_t bytes;
        EXPECT((quantity_parse_size(span_text(rows[i].text), &bytes) ? bytes : -1) ==
               rows[i].bytes);
    }
}
