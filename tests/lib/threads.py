"""Shows which worker threads a server has started."""
import pathlib


def thread_names(node):
    threads = pathlib.Path(f"/proc/{node.process.pid}/task").glob("*/comm")
    return [name.read_text().strip() for name in threads]
