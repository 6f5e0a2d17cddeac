/* Prints the parameters as help, as the reference page and for the man page. */
#include <stdio.h>
#include <string.h>
#include "node/params/param_int.h"

enum { DEFAULT_TEXT_MAX = 256, HELP_COLUMNS = 100, HELP_INDENT = 6 };

static void default_text(const struct param *row, char out[DEFAULT_TEXT_MAX])
{
    if (row->type == PARAM_TEXT)
        snprintf(out, DEFAULT_TEXT_MAX, "%s", row->value_text[0] ? row->value_text : "not set");
    else if (row->type == PARAM_FLAG)
        snprintf(out, DEFAULT_TEXT_MAX, "%s", row->value ? "true" : "false");
    else
        snprintf(out, DEFAULT_TEXT_MAX, "%lld", (long long)row->value);
}

static void print_wrapped(const char *text)
{
    const size_t width = HELP_COLUMNS - HELP_INDENT;
    while (*text) {
        size_t len = strcspn(text, " ");
        for (size_t next; text[len] && (next = len + 1 + strcspn(text + len + 1, " ")) <= width;)
            len = next;
        printf("%*s%.*s\n", HELP_INDENT, "", (int)len, text);
        text += len + (text[len] == ' ');
    }
}

static void print_row(const struct param *row)
{
    char value[DEFAULT_TEXT_MAX], text[1024];
    default_text(row, value);
    printf("  --%s%s%s\n", row->name, row->unit[0] ? " " : "", row->unit);
    snprintf(text, sizeof(text), "%s (default: %s)", row->text, value);
    print_wrapped(text);
}

static void print_introduction(void)
{
    printf("confman server: run a server\n\n"
           "  confman server --data-dir /var/lib/confman --listen 127.0.0.1:2379\n\n"
           "Every option can also be set in the YAML file (data-dir: ...) or the environment\n"
           "(CONFMAN_DATA_DIR=...). Options override variables, and variables override the file.\n"
           "A value that is stored with confman settings set overrides them all.\n"
           "Durations and sizes take units: 1h30m, 7d, 2GiB.\n");
}

void param_print_help(void)
{
    static const struct {
        const char *heading; /* heading of the group of parameters that starts here, or NULL */
        int row;
    } common[] = {
        { "Start", PARAM_ROW_config_file },
        { NULL, PARAM_ROW_name },
        { NULL, PARAM_ROW_data_dir },
        { NULL, PARAM_ROW_log_level },
        { "Addresses", PARAM_ROW_listen },
        { NULL, PARAM_ROW_listen_metrics },
        { "Cluster", PARAM_ROW_initial_cluster },
        { NULL, PARAM_ROW_join },
        { NULL, PARAM_ROW_listen_peers },
        { NULL, PARAM_ROW_advertise_client },
        { "TLS", PARAM_ROW_cert_file },
        { NULL, PARAM_ROW_key_file },
        { NULL, PARAM_ROW_trusted_ca_file },
        { NULL, PARAM_ROW_peer_cert_file },
        { NULL, PARAM_ROW_peer_key_file },
        { NULL, PARAM_ROW_peer_trusted_ca_file },
        { "Production", PARAM_ROW_seal_key_file },
        { NULL, PARAM_ROW_backup_dir },
        { NULL, PARAM_ROW_auto_compaction_retention },
        { NULL, PARAM_ROW_audit_log },
    };
    print_introduction();
    for (size_t i = 0; i < sizeof(common) / sizeof(common[0]); i++) {
        if (common[i].heading)
            printf("\n%s:\n", common[i].heading);
        print_row(&param_table[common[i].row]);
    }
    printf("\nconfman server --help-all lists all %d options, including those for DNS, Consul, "
           "Vault,\n"
           "single sign-on, regions, limits and tuning.\n",
           PARAM_COUNT);
}

static bool starts_section(size_t row)
{
    for (size_t i = 0; i < row; i++)
        if (strcmp(param_table[i].section, param_table[row].section) == 0)
            return false;
    return true;
}

void param_print_help_all(void)
{
    print_introduction();
    for (size_t first = 0; first < PARAM_COUNT; first++) {
        if (!starts_section(first))
            continue;
        printf("\n%s:\n", param_table[first].section);
        for (size_t i = first; i < PARAM_COUNT; i++)
            if (strcmp(param_table[i].section, param_table[first].section) == 0)
                print_row(&param_table[i]);
    }
}

void param_print_markdown(void)
{
    printf("# Parameters\n\n"
           "Generated from `src/node/params/param.def` by `make docs`.\n"
           "For the syntax of values, see "
           "[Settings](../operate/operations.md#change-a-setting).\n"
           "`confman settings set` changes those marked as stored on all members, without a "
           "restart.\n\n"
           "| flag and YAML name | variable | default | range | unit | stored | meaning |\n"
           "|---|---|---|---|---|---|---|\n");
    for (size_t i = 0; i < PARAM_COUNT; i++) {
        char value[DEFAULT_TEXT_MAX], name[PARAM_VARIABLE_MAX], range[64] = "";
        default_text(&param_table[i], value);
        param_variable_name(&param_table[i], name);
        if (param_table[i].type == PARAM_NUMBER)
            snprintf(range, sizeof(range), "%lld to %lld", (long long)param_table[i].low,
                     (long long)param_table[i].high);
        printf("| `--%s` | `%s` | %s | %s | ", param_table[i].name, name, value, range);
        for (const char *c = param_table[i].unit; *c; c++)
            printf(*c == '|' ? "\\|" : "%c", *c);
        printf(" | %s | %s |\n", param_scope_of(&param_table[i]) == PARAM_STORED ? "yes" : "",
               param_table[i].text);
    }
}

void param_print_man_options(void)
{
    for (size_t i = 0; i < PARAM_COUNT; i++) {
        char value[DEFAULT_TEXT_MAX];
        default_text(&param_table[i], value);
        printf(".TP\n\\fB--%s\\fR%s%s\n%s (default: %s).\n", param_table[i].name,
               param_table[i].unit[0] ? " " : "", param_table[i].unit, param_table[i].text, value);
    }
}
