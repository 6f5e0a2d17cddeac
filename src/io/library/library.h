/* library: loads shared libraries on demand. */
#pragma once
#include <stdbool.h>
#include <stddef.h>

/* Helpers for a library that is loaded at run time. Apply both to the same X-macro list of function
 * names. LIBRARY_POINTER declares a struct field for each function, and LIBRARY_NAME yields the
 * names that library_load looks up. */
#define LIBRARY_POINTER(name) __typeof__(name) *(name);
#define LIBRARY_NAME(name) #name,

/* Loads a library and fills the struct `function_table` with the functions in the NULL-terminated
 * list of names. The library stays loaded. Returns NULL, or an error message. */
const char *library_load(const char *file, const char *const *symbol_names, void *function_table);
