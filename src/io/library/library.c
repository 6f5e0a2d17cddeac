/* Loads a shared library with dlopen and resolves a list of functions. */
#include "io/library/library.h"
#include <dlfcn.h>
#include <string.h>

const char *library_load(const char *file, const char *const *symbol_names, void *function_table)
{
    void *library = dlopen(file, RTLD_NOW | RTLD_LOCAL);
    if (!library)
        return dlerror();
    for (size_t i = 0; symbol_names[i]; i++) {
        void *function = dlsym(library, symbol_names[i]);
        if (!function)
            return dlerror();
        memcpy((char *)function_table + i * sizeof(function), &function, sizeof(function));
    }
    return NULL;
}
