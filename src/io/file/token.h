/* token: reads the file of CONFMAN_TOKEN_FILE, for the command line, the agent and libconfman. */
#pragma once

enum { TOKEN_FILE_MAX = 16384 };

/* Copies the file's token to `out`, without a byte order mark or surrounding white space. Returns
 * NULL, or what is wrong with the file; `out` is then unchanged. */
const char *token_file_read(const char *path, char out[TOKEN_FILE_MAX]);
