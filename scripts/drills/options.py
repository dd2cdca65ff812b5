"""The options of the drills that start their nodes by themselves."""

import argparse
import random


class Options(argparse.Namespace):
    """What the command line says, with a type for each option."""

    drill: str
    keys: int
    kill: bool
    drain: bool
    partitions: int
    size: int
    window: float
    clients: int
    load: float
    rate: float | None
    kill_pause: float
    seed: int
    binaries: str | None
    rounds: int
    most: float
    changes: int
    patience: float


def add_to(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--kill", action="store_true", help="elastic: kill and restart nodes amid the moves")
    parser.add_argument("--drain", action="store_true", help="elastic: ask a node no more once its leave is committed")
    parser.add_argument("--partitions", type=int, default=128, help="elastic, clocks: a power of two")
    parser.add_argument("--size", type=int, default=1024, help="elastic: bytes of a value")
    parser.add_argument("--window", type=float, default=6, help="elastic: seconds before and after each move")
    parser.add_argument("--clients", type=int, default=8, help="elastic: processes that put load")
    parser.add_argument("--load", type=float, default=0.5, help="elastic: share of the highest throughput")
    parser.add_argument("--rate", type=float, help="elastic, latency: operations a second, instead of --load")
    parser.add_argument("--kill-pause", type=float, default=1.5, help="elastic: most seconds between kills")
    parser.add_argument(
        "--seed", type=int, default=random.SystemRandom().randrange(10**6), help="elastic: of all choices"
    )
    parser.add_argument("--binaries", help="elastic, latency, clocks: where dynamo-node is; without it, it is built")
    parser.add_argument("--rounds", type=int, default=5, help="latency: how often a node joins and leaves")
    parser.add_argument("--most", type=float, default=2, help="latency: how many times the 99th percentile may be")
    parser.add_argument("--changes", type=int, default=3, choices=(1, 2, 3), help="grow: stop after so many changes")
    parser.add_argument("--patience", type=float, default=600, help="grow: most seconds to wait for one change")
