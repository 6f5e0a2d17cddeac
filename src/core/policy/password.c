/* Vault's password policies. A parsed policy is an array with one character set for each position
 * in the password. To generate a password, one character is drawn from each set, and the result is
 * shuffled. */
#include "core/policy/policy_int.h"

enum { ALPHABET_MAX = 256 };

/* Appends to `alphabet` each character of the UTF-8 text that it does not contain yet. */
static bool add_characters(json_t *alphabet, const char *text, char *why)
{
    for (size_t n; *text; text += n) {
        for (n = 1; (text[n] & 0xc0) == 0x80;)
            n++;
        if ((uint8_t)text[0] < ' ' || text[0] == 0x7f)
            return policy_set_error(why, "non-printable character in charset");
        json_object_setn_new_nocheck(alphabet, text, n, json_true());
    }
    return json_object_size(alphabet) <= ALPHABET_MAX ||
           policy_set_error(why, "charset is too long: limited to %d characters", ALPHABET_MAX);
}

static bool read_rule(json_t *rule, json_t *all, json_t *positions, int64_t length, char *why)
{
    json_t *body = json_array_get(rule, 1), *given = json_object_get(body, "min-chars");
    const char *charset = json_string_value(json_object_get(body, "charset"));
    int64_t min = json_integer_value(given);
    if (strcmp(json_string_value(json_array_get(rule, 0)), "charset") != 0 || !charset || !*charset)
        return policy_set_error(why, "a rule must be of type \"charset\" and have a charset");
    if ((given && !json_is_integer(given)) || min > length - (int64_t)json_array_size(positions))
        return policy_set_error(why, "min-chars must be numbers that add up to the length at most");
    json_t *own = json_object();
    bool good = policy_has_only_known_fields(body, "charset min-chars", why) &&
                add_characters(own, charset, why) && add_characters(all, charset, why);
    for (; min > 0; min--)
        json_array_append(positions, own);
    json_decref(own);
    return good;
}

json_t *policy_parse_password_policy(struct span text, char *why)
{
    json_t *root = policy_parse_hcl_or_json(text, "length rule", why);
    json_t *rules = json_array(), *all = json_object(), *positions = json_array();
    int64_t length = jsonr_get_integer(root, "length");
    bool good = root && policy_collect_hcl_blocks(json_object_get(root, "rule"), rules, why);
    if (good && (length < 4 || length > POLICY_PASSWORD_MAX || !json_array_size(rules)))
        good = policy_set_error(why, "it needs a length from 4 to %d and a charset rule",
                                POLICY_PASSWORD_MAX);
    for (size_t i = 0; good && i < json_array_size(rules); i++)
        good = read_rule(json_array_get(rules, i), all, positions, length, why);
    while (good && (int64_t)json_array_size(positions) < length)
        json_array_append(positions, all);
    json_decref(root);
    json_decref(rules);
    json_decref(all);
    if (!good)
        json_decref(positions);
    return good ? positions : NULL;
}

/* Draws a character for each position and shuffles them (Fisher-Yates). */
void policy_generate_password(json_t *policy, const uint64_t random[2 * POLICY_PASSWORD_MAX],
                              struct buf *out)
{
    const char *drawn[POLICY_PASSWORD_MAX] = { 0 };
    size_t n = json_array_size(policy);
    for (size_t i = 0; i < n; i++) {
        json_t *alphabet = json_array_get(policy, i);
        void *at = json_object_iter(alphabet);
        for (uint64_t k = random[2 * i] % json_object_size(alphabet); k > 0; k--)
            at = json_object_iter_next(alphabet, at);
        size_t place = random[2 * i + 1] % (i + 1);
        drawn[i] = drawn[place];
        drawn[place] = json_object_iter_key(at);
    }
    for (size_t i = 0; i < n; i++)
        buf_text(out, drawn[i]);
}
