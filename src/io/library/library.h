/* library: loads shared libraries on demand. */
#pragma once
#include <stdbool.h>
#include <stddef.h>

/* Given an X-macro list of function names, LIBRARY_POINTER generates the fields of a struct of
 * function pointers, and LIBRARY_NAME the matching strings for library_load. */
#define LIBRARY_POINTER(name) __typeof__(name) *(name);
#define LIBRARY_NAME(name) #name,

/* Loads a library and fills the struct `pointers` with the functions in the NULL-terminated list of
 * names. The library stays loaded. Returns NULL, or an error message. */
const char *library_load(const char *file, const char *const *names, void *pointers);
