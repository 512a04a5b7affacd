"""The cost of encryption at rest, as a ratio of put throughput. Takes about 20 s per round."""

import secrets
from pathlib import Path
from typing import Final

from bench import load, rounds
from bench.figures import Section
from bench.growth import running, section
from bench.parts import Options
from bench.rounds import Case
from bench.systems import free_first_port, ours

GOAL: Final = 0.9
CASES: Final = (Case("put", 64, goal=GOAL), Case("put", 1, goal=GOAL), Case("put", 1, 64, GOAL))
TEXT: Final = """\
Two kvstore clusters of three nodes differ only in `--encryption-key-file`. The leader of each
receives puts of 256 bytes, for {rounds} alternating rounds of {seconds} s."""


def measure(options: Options, base_dir: Path) -> Section:
    """Load a cluster with encryption and one without.

    Raises:
        BenchError: A cluster did not start, or a run failed.
    """
    load.wrk()
    key_file = base_dir / "encryption.key"
    key_file.touch(mode=0o600)
    key_file.write_text(secrets.token_hex(32))
    encrypted = ours(free_first_port(), extra=[f"--encryption-key-file={key_file}"])
    encrypted.name = "encrypted"
    cases = CASES[:1] if options.quick else CASES
    with running(encrypted, base_dir), running(ours(free_first_port()), base_dir) as plain:
        systems = [encrypted, plain]
        for system in systems:
            rounds.warm(system)
        results = rounds.take_turns(systems, cases, options.rounds, options.seconds)
    names = [system.name for system in systems]
    text = TEXT.format(rounds=options.rounds, seconds=options.seconds)
    return section(
        "encryption",
        "Encryption at rest",
        "\n".join([text, *rounds.moved(results)]),
        [plain],
        rounds.tables(results, names),
        [],
        rounds.goals(results, names, "Encryption at rest: "),
    )
