"""Runs `confman cluster restart` with a command that hands each restart back to the test."""
import subprocess
from collections.abc import Callable
from typing import Any

# It ends once the test has restarted the member, and with the status that the test gives.
COMMAND = ["sh", "-c", 'echo "restart $1"; read status; exit $status', "sh", "{name}"]


def drive(words: list[str], restart: Callable[[str], int | None],
          on_line: Callable[[str], Any] = lambda line: None, **options: Any) -> tuple[int, str]:
    """Returns the exit status, and what was printed. `restart` gets each member's name."""
    printed = ""
    with subprocess.Popen(words, text=True, stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, **options) as process:
        assert process.stdin and process.stdout
        try:
            for line in process.stdout:
                printed += line
                if line.startswith("restart "):
                    print(restart(line.split()[1]) or 0, file=process.stdin, flush=True)
                on_line(line)
        except BaseException:
            process.kill()
            raise
    return process.returncode, printed
