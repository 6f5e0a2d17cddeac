/* Names the formats, and recognizes them by a file's name or text. */
#include "wire/docfile/docfile.h"

static const struct {
    const char *name, *extensions[2];
    bool only_strings;
} formats[DOCFILE_FORMAT_COUNT] = {
    [DOCFILE_JSON] = { "json", { ".json", ".jsonc" }, false },
    [DOCFILE_YAML] = { "yaml", { ".yaml", ".yml" }, false },
    [DOCFILE_ENV] = { "env", { ".env" }, true },
    [DOCFILE_PROPERTIES] = { "properties", { ".properties" }, true },
    [DOCFILE_TOML] = { "toml", { ".toml" }, false },
    [DOCFILE_INI] = { "ini", { ".ini" }, true },
    [DOCFILE_XML] = { "xml", { ".xml" }, true },
    [DOCFILE_CONFIGMAP] = { "configmap", { NULL }, true },
    [DOCFILE_INI_PHP] = { "ini-php", { NULL }, true },
    [DOCFILE_INI_MYSQL] = { "ini-mysql", { NULL }, true },
    [DOCFILE_INI_UWSGI] = { "ini-uwsgi", { NULL }, true },
    [DOCFILE_INI_SUPERVISORD] = { "ini-supervisord", { NULL }, true },
    [DOCFILE_INI_PYTHON] = { "ini-python", { NULL }, true },
};

const char *docfile_format_name(enum docfile_format format)
{
    return formats[format].name;
}

bool docfile_format_supports_binary(enum docfile_format format)
{
    return format == DOCFILE_JSON || format == DOCFILE_YAML || format == DOCFILE_CONFIGMAP;
}

bool docfile_format_parse(struct span name, enum docfile_format *out)
{
    for (*out = DOCFILE_JSON; *out < DOCFILE_FORMAT_COUNT; (*out)++)
        if (span_is(name, formats[*out].name))
            return true;
    return false;
}

bool docfile_format_of_path(const char *path, enum docfile_format *out)
{
    const char *slash = strrchr(path, '/'), *name = slash ? slash + 1 : path;
    const char *extension = strrchr(name, '.');
    for (*out = DOCFILE_JSON; extension && *out < DOCFILE_FORMAT_COUNT; (*out)++)
        for (size_t i = 0; i < 2 && formats[*out].extensions[i]; i++)
            if (strcasecmp(extension, formats[*out].extensions[i]) == 0)
                return true;
    *out = DOCFILE_ENV;
    return strncasecmp(name, ".env.", 5) == 0; /* such as .env.production */
}

enum docfile_format docfile_detect_json_or_yaml_format(struct span text)
{
    while (text.len && text.data[0] <= ' ')
        text = span_from(text, 1);
    return !text.len || strchr("{[/", text.data[0]) ? DOCFILE_JSON : DOCFILE_YAML;
}
