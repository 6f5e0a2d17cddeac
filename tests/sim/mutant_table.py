"""Reads the tables tests/sim/*/mutants. As a program, it checks without building anything that
every mutant still matches its source, and that its test exists; `make check` runs it."""
import ast
import collections
import functools
import pathlib
import re
import sys

HERE = pathlib.Path(__file__).resolve().parent
SOURCES = HERE.parents[1] / 'src'

# edits: (file, old lines, new lines). A hard mutant may go unnoticed by its simulator. `test`
# names the black-box test that catches a mutant of the table `pipeline`.
Mutant = collections.namedtuple('Mutant', 'name what edits hard test')


class Mismatch(Exception):
    """An edit does not match exactly one place in its file, or a name exactly one test."""


def read_table(simulator):
    folder = SOURCES / 'core/raft' if simulator == 'raft' else SOURCES
    mutants = []
    for line in (HERE / simulator / 'mutants').read_text().splitlines():
        if line.startswith(('mutant ', 'hard ')):
            kind, name, what = line.split(' ', 2)
            edits = []
            mutants.append(Mutant(name, what, edits, kind == 'hard', None))
        elif line.startswith('test '):
            mutants[-1] = mutants[-1]._replace(test=line[5:])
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


@functools.cache
def test_files():
    return {path: path.read_text() for path in HERE.parent.glob('*/*_test.py')}


def functions(scope, prefix):
    for node in scope.body:
        if isinstance(node, ast.ClassDef):
            yield from functions(node, f'{prefix}::{node.name}')
        elif isinstance(node, ast.FunctionDef):
            yield f'{prefix}::{node.name}'


def find_test(name):
    """Returns pytest's ID of the test [[FILE::]CLASS::]NAME, in whichever folder it is."""
    found = [test for path, text in test_files().items() if f'def {name.split("::")[-1]}(' in text
             for test in functions(ast.parse(text), path)
             if test.endswith(('::' + name, '/' + name))]
    if len(found) != 1:
        raise Mismatch(f'{len(found)} tests instead of one are named {name}')
    return found[0]


def main():
    passed = failed = 0
    for table in sorted(HERE.glob('*/mutants')):
        for mutant in read_table(table.parent.name):
            try:
                mutate(mutant)
                if table.parent.name == 'pipeline':
                    find_test(str(mutant.test))
                passed += 1
            except Mismatch as e:
                print(f'{table}: update {mutant.name}: {e}')
                failed += 1
    print(f'{passed} passed, {failed} failed')
    return 1 if failed else 0


if __name__ == '__main__':
    sys.exit(main())
