/* Lists the environment variables that tell the operating system, a shell or a language runtime
 * which code to load or run. A user who can set one of them can execute arbitrary code. Sources:
 * ld.so(8), glibc's unsecvars.h, bash(1), python(1), perlrun(1), node(1), java's JDK_JAVA_OPTIONS,
 * git(1), and similar manuals. */
#include <string.h>
#include "agent/run/run.h"

static const char *const exact_names[] = {
    /* the operating system, shells, and programs that they start implicitly */
    "PATH",
    "HOME",
    "SHELL",
    "IFS",
    "ENV",
    "BASH_ENV",
    "SHELLOPTS",
    "BASHOPTS",
    "PS0",
    "PS1",
    "PS2",
    "PS4",
    "PROMPT_COMMAND",
    "CDPATH",
    "FPATH",
    "ZDOTDIR",
    "TMPDIR",
    "GCONV_PATH",
    "GLIBC_TUNABLES",
    "GETCONF_DIR",
    "HOSTALIASES",
    "LOCPATH",
    "NLSPATH",
    "MALLOC_TRACE",
    "TERMINFO",
    "TERMCAP",
    "EDITOR",
    "VISUAL",
    "PAGER",
    "MANPAGER",
    "BROWSER",
    "LESSOPEN",
    "LESSCLOSE",
    "SSH_ASKPASS",
    "SUDO_ASKPASS",
    "MAKEFLAGS",
    "GNUMAKEFLAGS",
    "MAKEFILES",
    "OPENSSL_CONF",
    "OPENSSL_MODULES",
    "OPENSSL_ENGINES",
    "KRB5_CONFIG",
    "GIO_EXTRA_MODULES",
    "GTK_MODULES",
    "GTK_PATH",
    "QT_PLUGIN_PATH",
    "COMSPEC",
    /* language runtimes */
    "NODE_OPTIONS",
    "NODE_PATH",
    "NODE_REPL_EXTERNAL_MODULE",
    "CLASSPATH",
    "JDK_JAVA_OPTIONS",
    "_JAVA_OPTIONS",
    "JVM_OPTS",
    "CATALINA_OPTS",
    "CATALINA_BASE",
    "CATALINA_HOME",
    "MAVEN_OPTS",
    "GRADLE_OPTS",
    "SBT_OPTS",
    "PHPRC",
    "PHP_INI_SCAN_DIR",
    "TCLLIBPATH",
    "GOFLAGS",
    "GOROOT",
    "R_HOME",
    "R_LIBS",
    "R_PROFILE",
    "R_PROFILE_USER",
    "R_ENVIRON",
    "R_ENVIRON_USER",
    "DOTNET_ROOT",
    "DOTNET_STARTUP_HOOKS",
    "DOTNET_ADDITIONAL_DEPS",
    "DOTNET_SHARED_STORE",
    "COR_PROFILER",
    "COR_ENABLE_PROFILING",
    "COR_PROFILER_PATH",
    "VIRTUAL_ENV",
};
static const char *const prefixes[] = {
    "LD_",      "DYLD_",  "BASH_FUNC_", "XDG_",   "GIT_",  "PYTHON",  "PERL",
    "RUBY",     "GEM_",   "BUNDLE_",    "JAVA_",  "LUA_",  "ERL_",    "NPM_CONFIG_",
    "CORECLR_", "GUILE_", "JULIA_",     "CARGO_", "RUSTC", "RUSTUP_",
};

bool env_var_can_inject_code(const char *variable)
{
    for (size_t i = 0; i < sizeof(exact_names) / sizeof(exact_names[0]); i++)
        if (strcmp(variable, exact_names[i]) == 0)
            return true;
    for (size_t i = 0; i < sizeof(prefixes) / sizeof(prefixes[0]); i++)
        if (strncmp(variable, prefixes[i], strlen(prefixes[i])) == 0)
            return true;
    return false;
}
