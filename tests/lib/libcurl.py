"""A plain request by curl's library, in this process. The program curl sends the same bytes, but
needs ten times as long to load as to ask."""
import ctypes

LIB = ctypes.CDLL("libcurl.so.4")
TAKER = ctypes.CFUNCTYPE(ctypes.c_size_t, ctypes.c_void_p, ctypes.c_size_t, ctypes.c_size_t,
                         ctypes.c_void_p)
LIB.curl_easy_init.restype = LIB.curl_slist_append.restype = ctypes.c_void_p
LIB.curl_version.restype = LIB.curl_easy_strerror.restype = ctypes.c_char_p
LIB.curl_global_init(ctypes.c_long(3))
AGENT = "curl/" + LIB.curl_version().decode().split()[0].split("/")[1]

# CURLOPT_* of curl/curl.h
URL, USERPWD, POSTFIELDS, USERAGENT, HTTPHEADER = 10002, 10005, 10015, 10018, 10023
CUSTOMREQUEST, NOPROXY, WRITEFUNCTION, HEADERFUNCTION = 10036, 10177, 20011, 20079
POSTFIELDSIZE, HTTP_VERSION, NOSIGNAL, TIMEOUT_MS, CAINFO = 60, 84, 99, 155, 10065
OPTIONS = {"-H": HTTPHEADER, "-X": CUSTOMREQUEST, "-u": USERPWD, "--user": USERPWD,
           "--cacert": CAINFO}
VERSIONS = {"--http1.1": 2, "--http2-prior-knowledge": 5}   # CURL_HTTP_VERSION_*


def can_ask(args):
    """Whether these words of the program's command line are all known here."""
    args = [word for word in args if word not in VERSIONS]
    return (len(args) % 2 == 0 and all(word in OPTIONS for word in args[::2])
            and not any(value.startswith("@") for value in args[1::2]))


def taker(pieces):
    def take(data, size, count, unused):
        pieces.append(ctypes.string_at(data, size * count))
        return size * count
    return TAKER(take)


def ask(url, args, body, seconds):
    """(the program's exit code, its complaint, the heads, the body)"""
    heads, content, headers = [], [], ctypes.c_void_p()
    options = {URL: url.encode(), USERAGENT: AGENT.encode(), NOPROXY: b"*",
               NOSIGNAL: ctypes.c_long(1), TIMEOUT_MS: ctypes.c_long(int(seconds * 1000)),
               HEADERFUNCTION: taker(heads), WRITEFUNCTION: taker(content)}
    options.update((HTTP_VERSION, ctypes.c_long(VERSIONS[w])) for w in args if w in VERSIONS)
    args = [word for word in args if word not in VERSIONS]
    if body is not None:
        args = (*args, "-H", "Expect:")
        options.update({POSTFIELDSIZE: ctypes.c_long(len(body)), POSTFIELDS: bytes(body)})
    for word, value in zip(args[::2], args[1::2]):
        text = value.encode("utf-8", "surrogateescape")
        if word == "-H":
            options[HTTPHEADER] = headers = ctypes.c_void_p(LIB.curl_slist_append(headers, text))
        else:
            options[OPTIONS[word]] = text
    handle = ctypes.c_void_p(LIB.curl_easy_init())
    try:
        for option, value in options.items():
            refused = LIB.curl_easy_setopt(handle, option, value)
            assert not refused, (option, value)
        code = LIB.curl_easy_perform(handle)
    finally:
        LIB.curl_easy_cleanup(handle)
        LIB.curl_slist_free_all(headers)
    return code, LIB.curl_easy_strerror(code), b"".join(heads), b"".join(content)
