"""curl, for tests of what a real client sends: HTTP/2, client certificates, odd requests."""
import pathlib
import subprocess
import tempfile

from lib import libcurl
from lib.http_client import Answer


def by_program(url, args, body, seconds):
    """As libcurl.ask, for any words of the command line."""
    with tempfile.TemporaryDirectory() as folder:
        heads, out = pathlib.Path(folder, "heads"), pathlib.Path(folder, "out")
        command = ["curl", "-sS", "--globoff", "--noproxy", "*", "-m", str(seconds),
                   "-D", heads, "-o", out, *args, url]
        if body is not None:
            command += ["-H", "Expect:", "--data-binary", "@-"]
        done = subprocess.run(command, input=body, capture_output=True, check=False)
        return (done.returncode, done.stderr,
                *(path.read_bytes() if path.exists() else b"" for path in (heads, out)))


def curl(url, *args, body=None, seconds=180, partial=False):
    """Returns the Answer, or raises CalledProcessError when there is none. With `partial`, the
    answer may be cut off after `seconds`. The default only ends a hang: imports and backups run
    on low-priority threads, which get a tenth of a processor on a busy machine."""
    ask = libcurl.ask if libcurl.can_ask(args) else by_program
    code, complaint, heads, content = ask(url, args, body, seconds)
    if code and not (partial and code == 28):
        raise subprocess.CalledProcessError(code, ["curl", *args, url], b"", complaint)
    blocks = heads.decode("latin-1").replace("\r\n", "\n").strip().split("\n\n")
    # Interim responses precede the final head, and trailers may follow it.
    last = next((block for block in reversed(blocks) if block.startswith("HTTP/")), "").splitlines()
    version, status = last[0][len("HTTP/"):].split()[:2] if last else ("0", "0")
    headers = {}
    for line in last[1:]:
        name, _, value = line.partition(":")
        headers[name.strip().lower()] = value.strip()
    return Answer(int(status), version, headers, content)
