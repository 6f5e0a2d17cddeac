"""Reads the tables tests/sim/*/mutants. As a program, it checks without building anything that
every mutant still matches its source; `make check` runs it."""
import collections
import pathlib
import re
import sys

HERE = pathlib.Path(__file__).resolve().parent
SOURCES = HERE.parents[1] / 'src'

# edits: (file, old lines, new lines). A hard mutant may go unnoticed by its simulator.
Mutant = collections.namedtuple('Mutant', 'name what edits hard')


class Mismatch(Exception):
    """An edit does not match exactly one place in its file."""


def read_table(simulator):
    folder = SOURCES / 'core/raft' if simulator == 'raft' else SOURCES
    mutants = []
    for line in (HERE / simulator / 'mutants').read_text().splitlines():
        if line.startswith(('mutant ', 'hard ')):
            kind, name, what = line.split(' ', 2)
            edits = []
            mutants.append(Mutant(name, what, edits, kind == 'hard'))
        elif line.startswith('in '):
            edits.append((folder / line[3:], [], []))
        elif line.startswith('- '):
            if edits[-1][2]:    # another edit of the same file
                edits.append((edits[-1][0], [], []))
            edits[-1][1].append(line[2:])
        elif line.startswith('+ '):
            edits[-1][2].append(line[2:])
    return mutants


def mutate(mutant):
    """Returns the new text of each file that the mutant changes."""
    texts = {}
    for path, old_lines, new_lines in mutant.edits:
        if not path.exists():
            raise Mismatch(f'{path} does not exist')
        text = '\n' + texts.setdefault(path, path.read_text())
        old, new = ('\n' + ''.join(line + '\n' for line in lines)
                    for lines in (old_lines, new_lines))
        # Reformatting a statement, as after a rename, does not outdate its mutant.
        reformatted = r'\n *' + r'\s*'.join(map(re.escape, re.findall(r'\w+|\S', old))) + r'\n'
        places = re.findall(re.escape(old), text) or re.findall(reformatted, text)
        if len(places) != 1:
            raise Mismatch(f'{path} has {len(places)} places instead of one with:{old}')
        texts[path] = text.replace(places[0], new)[1:]
    return texts


def main():
    passed = failed = 0
    for table in sorted(HERE.glob('*/mutants')):
        for mutant in read_table(table.parent.name):
            try:
                mutate(mutant)
                passed += 1
            except Mismatch as e:
                print(f'{table}: update {mutant.name}: {e}')
                failed += 1
    print(f'{passed} passed, {failed} failed')
    return 1 if failed else 0


if __name__ == '__main__':
    sys.exit(main())
