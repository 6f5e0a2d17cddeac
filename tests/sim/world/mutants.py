"""Puts each bug of the table `mutants` into a copy of its source file, and runs the simulator until
it finds it: mutants.py [--service] [--seeds N] [--markdown] [NAME...]. Prints how many seeds that
took. --service, --partition, --region, --rollout, --federation: that simulator, and its table.
--crash: tests/crash, which needs no seeds."""
import concurrent.futures
import os
import pathlib
import re
import subprocess
import sys
import tempfile

from sim.mutant_table import Mismatch, mutate, read_table

HERE = pathlib.Path(__file__).resolve().parent
ROOT = HERE.parents[2]
OUT = pathlib.Path(os.environ.get('O', 'build/release'))
OTHERS = ('service', 'partition', 'rollout', 'region', 'federation', 'crash')
WHICH = next((w for w in OTHERS if '--' + w in sys.argv), 'world')
SIM = WHICH if WHICH == 'crash' else 'sim_' + WHICH


def run(*command, **more):
    return subprocess.run(command, cwd=ROOT, text=True, stdout=subprocess.PIPE,
                          stderr=subprocess.STDOUT, check=False, **more)


def link_line():
    """How make links the simulator: the words of its command."""
    done = run('make', f'-j{os.cpu_count()}', '--no-print-directory', 'MODE=release', f'O={OUT}',
               f'{OUT}/{SIM}')
    if done.returncode:
        raise SystemExit(done.stdout)
    done = run('make', '-n', '-W', 'src/base/alloc.c', '--no-print-directory', 'MODE=release',
               'V=1', f'O={OUT}', f'{OUT}/{SIM}')
    return [line for line in done.stdout.splitlines() if f'-o {OUT}/{SIM}' in line][-1].split()


def try_one(work, link, mutant, seeds):
    """(the run that found it, what was seen), 0: not found; or a text: why it was not tried."""
    name, words = mutant.name, list(link)
    try:
        texts = mutate(mutant)
    except Mismatch as e:
        return str(e)
    for path, text in texts.items():
        path = str(path.relative_to(ROOT))
        source = work / f'{name}_{path.replace("/", "_")}'
        source.write_text(text)
        made = str(source)[:-2] + '.o'
        done = run('gcc', '-std=c11', '-D_GNU_SOURCE', '-O1', '-w', '-Isrc', f'-I{OUT}/gen', '-c',
                   '-o', made, str(source))
        if done.returncode:
            return done.stdout
        words[words.index(f'{OUT}/{path[:-2]}.o')] = made
    binary = str(work / name)
    words[words.index('-o') + 1] = binary
    done = run(*[w for w in words if not w.startswith('-M')])
    if done.returncode:
        return done.stdout[-500:]
    done = run('timeout', '900', binary, *(() if WHICH == 'crash' else ('--seeds', str(seeds))))
    if done.returncode == 0:
        return 0
    if WHICH == 'crash':
        failures = re.findall(r'^FAIL crash: (.{,100})', done.stdout, re.M)
        return ('tests/crash', failures[0]) if failures else done.stdout[-500:]
    if WHICH == 'region':
        failures = re.findall(r'^(case \w+|seed \d+):', done.stdout, re.M)
        return (failures[0], ', '.join(failures[1:5])) if failures else done.stdout[-500:]
    found = re.search(r'of seed (\d+):', done.stdout)
    reason = re.search(r'bug: expected (.*)|VIOLATED: (.*)', done.stdout)
    if not found:
        return f'ended with {done.returncode}: {done.stdout[-500:]}'
    return f'seed {found[1]}', (reason[1] or reason[2] if reason else '')[:100]


def main():
    arguments = sys.argv[1:]
    seeds = 500
    if '--seeds' in arguments:
        at = arguments.index('--seeds')
        seeds = int(arguments[at + 1])
        del arguments[at:at + 2]
    markdown = '--markdown' in arguments
    names = [a for a in arguments if not a.startswith('--')]
    table = [m for m in read_table(WHICH) if not names or m[0] in names]
    good = bad = 0
    link = link_line() if table else None
    with tempfile.TemporaryDirectory() as folder:
        with concurrent.futures.ThreadPoolExecutor(os.cpu_count()) as pool:
            jobs = [pool.submit(try_one, pathlib.Path(folder), link, m, seeds) for m in table]
            for (name, what, *_), job in zip(table, jobs):
                result = job.result()
                if isinstance(result, tuple):
                    good += 1
                    print(f'| {name} | {what} | {result[0]} |' if markdown else
                          f'{name:22} found by {result[0]}: {result[1]}')
                else:
                    bad += 1
                    print(f'{name:22} NOT FOUND in {seeds} seeds' if result == 0 else
                          f'{name:22} NOT TRIED: {result}')
                sys.stdout.flush()
    print(f'{good} passed, {bad} failed')
    return 1 if bad else 0


if __name__ == '__main__':
    sys.exit(main())
