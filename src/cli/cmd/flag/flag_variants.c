/* The options of `confman flag set` for a flag's variants and description. */
#include <string.h>
#include "base/text.h"
#include "cli/cmd/flag/flag_int.h"
#include "cli/message.h"
#include "cli/options.h"

static const struct {
    const char *option, *field;
} texts[] = { { "default-variant", "default_variant" },
              { "off-variant", "off_variant" },
              { "gets", "gets" },
              { "description", "description" } };

bool flag_names_variants(const struct options *o)
{
    bool given = option_given(o, "variant") || option_given(o, "weights");
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++)
        given |= option_given(o, texts[i].option);
    return given;
}

/* Adds NAME=VALUE to the object `field`. The value is JSON if it can be, and otherwise text. */
static bool put_pair(json_t *change, const char *field, struct span pair)
{
    char why[JSONR_WHY_MAX];
    json_t *value;
    if (!span_contains(pair, SPAN("=")) || pair.data[0] == '=' || !utf8_valid(pair))
        return false;
    struct span name = span_cut(&pair, '=');
    if (!json_object_get(change, field))
        json_object_set_new(change, field, json_object());
    json_t *object = json_object_get(change, field);
    if (json_object_getn(object, (const char *)name.data, name.len))
        return false;
    if (jsonr_read_lossless(pair, &value, why) != ERR_OK)
        value = jsonr_new_string(pair);
    return json_object_setn_new(object, (const char *)name.data, name.len, value) == 0;
}

int flag_put_variants(const struct options *o, json_t *change)
{
    const struct option_list *variants = option_list(o, "variant");
    const char *weights = option_text(o, "weights");
    for (int i = 0; i < variants->n; i++)
        if (!put_pair(change, "variants", span_text(variants->items[i])))
            return cli_error(EXIT_USAGE,
                             "flag set: give each variant once, like --variant red=#f00");
    for (struct span rest = span_text(weights ? weights : ""); weights;
         weights = rest.len ? weights : NULL)
        if (!put_pair(change, "weights", span_cut(&rest, ',')))
            return cli_error(EXIT_USAGE,
                             "flag set: give each weight once, like --weights red=90,blue=10");
    for (size_t i = 0; i < sizeof(texts) / sizeof(texts[0]); i++) {
        const char *text = option_text(o, texts[i].option);
        if (text && json_object_set_new(change, texts[i].field, json_string(text)) != 0)
            return cli_error(EXIT_USAGE, "flag set: --%s is not UTF-8", texts[i].option);
    }
    return EXIT_DONE;
}
