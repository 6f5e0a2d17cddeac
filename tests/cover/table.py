"""Prints the line coverage of src/ by folder: table.py build/cov. `make cover` calls it."""
import collections
import json
import pathlib
import subprocess
import sys

BY_MODULE = ("api", "core", "node")


def read_lines(build: str) -> dict:
    """Maps each (file, line) with code to whether it has run. A header counts once."""
    lines: dict = collections.defaultdict(bool)
    for notes in pathlib.Path(build, "src").rglob("*.gcno"):
        source = notes.relative_to(build).with_suffix(".c")
        if not source.exists():     # left over from an earlier build
            continue
        report = subprocess.run(["gcov", "--json-format", "--stdout", notes], check=True,
                                capture_output=True).stdout
        for file in json.loads(report)["files"]:
            name = file["file"]
            if name.startswith("src/") and not name.endswith(("_test.c", "_fuzz.c")):
                for line in file["lines"]:
                    lines[name, line["line_number"]] |= line["count"] > 0
    return lines


def rows_of(path):
    layer, *below = pathlib.PurePath(path).parts[1:-1] or (pathlib.PurePath(path).name,)
    return [("all",), (layer,), *([(layer, below[0])] if below and layer in BY_MODULE else [])]


def main() -> None:
    total: collections.Counter = collections.Counter()
    covered: collections.Counter = collections.Counter()
    for (path, _), has_run in read_lines(sys.argv[1]).items():
        total.update(rows_of(path))
        covered.update(rows_of(path) * has_run)
    print("| folder | lines | covered |\n|---|---:|---:|")
    for row in sorted(total, key=lambda row: (row == ("all",), row)):
        name = "/".join(row) if row[1:] else f"**{row[0]}**"
        print(f"| {name} | {total[row]:,} | {100 * covered[row] / total[row]:.1f}% |")


if __name__ == "__main__":
    main()
