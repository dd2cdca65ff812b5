#!/usr/bin/env python3
"""Sends the same random commands to Redis 7.0 and to Dynamo, and fails at the first reply that differs.

    scripts/checks/redis_compare.py --node target/debug/dynamo-node [--seed S] [--rounds N]

It starts `redis-server` and three nodes in a temporary directory. A round empties both, chooses a node and RESP2 or
RESP3, and sends a few hundred commands, many of them wrong. A round depends only on its seed.
"""

import argparse
import io
import os
import random
import re
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack
from ipaddress import IPv4Address
from pathlib import Path
from typing import NamedTuple

NODES = 3
QUIC_BASE, HTTP_BASE, REDIS_BASE = 17100, 17200, 17300
COMMANDS_PER_ROUND = 300
WATCHES_PER_ROUND = 4
PATIENCE_SECONDS = 60

# Each command with the forms of its arguments. `WORDS` explains the forms. `?` makes a group optional, `*` repeats
# it up to three times, and `,` joins the words of a group. Words in capitals stand for themselves.
GRAMMAR = """
GET str | GETDEL str | STRLEN str | GETSET str value | SETNX str value | APPEND str value | GETRANGE str int int
SET str value | SET str value *set_option ?deadline ?set_option | SETEX str seconds value | PSETEX str ms value
GETEX str ?deadline ?PERSIST | MGET key *key | MSET str value *str,value | SETRANGE str offset value
INCR str | DECR str | INCRBY str int | DECRBY str int | INCRBYFLOAT str float
DEL key ?key | UNLINK key | EXISTS key *key | TOUCH key *key | TYPE key | RENAME key key | RENAMENX key key
SCAN cursor COUNT 1000 ?MATCH,pattern ?TYPE,type ?COUNT,no_count | KEYS pattern | DBSIZE
EXPIRE key seconds *condition | PEXPIRE key ms *condition | EXPIREAT key unix *condition
PEXPIREAT key unix_ms *condition | PERSIST key | TTL key | PTTL key | EXPIRETIME key | PEXPIRETIME key
HSET hash member value *member,value | HMSET hash member value *member,value | HSETNX hash member value
HGET hash member | HMGET hash member *member | HGETALL hash | HDEL hash member *member | HEXISTS hash member
HINCRBY hash member int | HINCRBYFLOAT hash member float | HLEN hash | HSTRLEN hash member | HKEYS hash | HVALS hash
HSCAN hash cursor COUNT 1000 ?MATCH,pattern ?COUNT,no_count | HRANDFIELD hash ?count | HRANDFIELD hash count WITHVALUES
SADD set member *member | SADD set member *member | SREM set member *member | SMEMBERS set | SCARD set
SISMEMBER set member | SMISMEMBER set member *member | SPOP set ?count | SRANDMEMBER set ?count
SSCAN set cursor COUNT 1000 ?MATCH,pattern ?TYPE,type | SUNION set *set | SINTER set *set | SDIFF set *set
ZADD zset float member *float,member | ZADD zset float member *float,member | ZADD zset *add_option float member
ZADD zset *add_option float member *float,member | ZINCRBY zset float member | ZREM zset member *member | ZCARD zset
ZSCORE zset member | ZMSCORE zset member *member | ZCOUNT zset bound bound | ZRANK zset member | ZREVRANK zset member
ZRANGE zset int int ?REV ?WITHSCORES | ZRANGE zset bound bound BYSCORE ?REV ?WITHSCORES ?LIMIT,int,int
ZRANGE zset int int *range_option ?LIMIT,int,int | ZREVRANGE zset int int ?WITHSCORES ?range_option
ZRANGEBYSCORE zset bound bound ?WITHSCORES ?LIMIT,int,int | ZREVRANGEBYSCORE zset bound bound ?LIMIT,int,int ?WITHSCORES
ZADD WORDS 0 member *0,member | ZRANGE WORDS lex lex BYLEX ?REV ?LIMIT,int,int ?range_option
ZREMRANGEBYSCORE zset bound bound | ZREMRANGEBYRANK zset int int | ZSCAN zset cursor COUNT 1000 ?MATCH,pattern
ZRANGEBYLEX WORDS lex lex ?LIMIT,int,int ?range_option | ZREVRANGEBYLEX WORDS lex lex ?LIMIT,int,int
ZLEXCOUNT WORDS lex lex | ZREMRANGEBYLEX WORDS lex lex | ZRANDMEMBER zset ?count | ZRANDMEMBER zset count WITHSCORES
ZUNION 2 zset input ?WEIGHTS,float,float ?AGGREGATE,aggregate ?WITHSCORES | ZUNION 3 input input input WITHSCORES
ZINTER 2 zset input ?WEIGHTS,float,float ?AGGREGATE,aggregate ?WITHSCORES | ZINTER int input *input ?LIMIT,int
ZDIFF 2 input input ?WITHSCORES ?no_diff_option | ZINTERCARD 2 input input ?LIMIT,int | ZINTERCARD int input *input
SINTERCARD 2 set set ?LIMIT,int | SINTERCARD int set *set
SORT sortable *sort_option ?LIMIT,int,int | SORT_RO sortable ALPHA
SET str text | LCS str str *lcs_option ?MINMATCHLEN,int | SUBSTR str int int | MSETNX str value | RANDOMKEY
MEMORY USAGE key ?SAMPLES,int | CLIENT GETREDIR | CLIENT TRACKINGINFO | CLIENT NO-EVICT switch | ROLE
PING ?value | ECHO value | CLIENT SETNAME value | CLIENT GETNAME | NOSUCH *value | CLIENT NOSUCH | UNWATCH
MULTI | EXEC | EXEC | EXEC
"""
# These undo so much that they come rarely.
RARE = "DISCARD | SELECT database | FLUSHDB ?flush_option | FLUSHALL ?flush_option"

LONGEST = str(2**63 - 1)
NO_INTEGERS = ["", "x", "1.5", " 1", "+1", "01", "-0", str(2**63)]
FLOATS = ["0", "1", "2", "3", "-1", "0.1", "0.2", "-2.5", ".5", "5.", "1e3", "1e17", "1e-7", "3.0e300", "+4"]
NO_FLOATS = ["", "x", "nan", "1 ", " 1", "1e", "inf", "-inf", "+Infinity", "1e999"]
KEYS = {"str": ["s", "t"], "hash": ["h", "i"], "set": ["a", "b", "c"], "zset": ["z", "y"]}
ALL_KEYS = [key for keys in KEYS.values() for key in keys]
# Each form has usual words, and odd ones.
WORDS: dict[str, tuple[Sequence[str], Sequence[str]]] = {
    **{form: (keys, ALL_KEYS) for form, keys in KEYS.items()},
    "input": (KEYS["zset"] + KEYS["set"], ALL_KEYS),
    # `SORT` changes the encoding of a sorted set in Redis, and with it how `ZSCAN` writes large scores.
    "sortable": ([*KEYS["set"], "WORDS"], ["s", "h"]),
    "text": (["ohmytext", "mynewtext", "abcabba", "cbabac", "textbook"], ["", "é"]),
    "key": (ALL_KEYS, ["absent"]),
    "value": (["0", "7", "-3", "10", "2.5", "text", ""], [LONGEST, str(-(2**63)), "a\r\nb", "é", "x" * 200, "007"]),
    "member": (["a", "b", "c", "ab", "1", "2"], ["", "a b"]),
    "int": (["0", "1", "2", "3", "5", "-1", "-2", "-3", "-9", "100"], [*NO_INTEGERS, LONGEST, str(-(2**63))]),
    "count": (["0", "1", "2", "9", "-1", "-4"], [*NO_INTEGERS, LONGEST, str(-(2**63))]),
    "no_count": (["0"], ["-1", "x"]),
    "offset": (["0", "1", "3", "20"], [*NO_INTEGERS, "-1", "536870912"]),
    "float": (FLOATS, NO_FLOATS),
    "bound": ([*FLOATS, "-inf", "-inf", "+inf", "+inf", "(1", "(2", "(-inf"], [*NO_FLOATS, "(", "((1"]),
    "lex": (["-", "+", "[a", "(a", "[b", "(c", "[1"], ["", "a", "[", "(", "+a"]),
    "cursor": (["0"], ["x", " 0", "0 ", str(2**64)]),
    "pattern": (["*", "?", "a*", "*b", "[a-c]", "[^a]*", "[hz]", "s"], ["", "[a", "\\a", "[b-a]", "a\\"]),
    "type": (["string", "hash", "SET", "zset"], ["list", ""]),
    "database": (["0", "1", "15"], ["16", "-1", "x", str(2**40)]),
    "set_option": (["NX", "XX", "GET", "KEEPTTL"], ["PERSIST"]),
    "condition": (["NX", "XX", "GT", "LT"], ["KEEPTTL"]),
    "add_option": (["NX", "XX", "GT", "LT", "CH", "INCR"], ["GET"]),
    "range_option": (["REV", "WITHSCORES", "BYSCORE"], ["LIMIT"]),
    "aggregate": (["SUM", "MIN", "MAX"], ["AVG"]),
    "no_diff_option": (["WITHSCORES"], ["WEIGHTS", "AGGREGATE"]),
    "sort_option": (["ALPHA", "ALPHA", "ASC", "DESC"], ["LIMIT"]),
    "lcs_option": (["IDX", "IDX", "WITHMATCHLEN", "LEN"], ["MINMATCHLEN"]),
    "switch": (["ON", "off"], ["1"]),
    "flush_option": (["SYNC", "ASYNC"], ["NOW"]),
    "unix": (["4100000000", "4200000000", "1"], [*NO_INTEGERS, "0", "-1", LONGEST]),
    "unix_ms": (["4100000000000", "4200000000499", "4200000000500", "1"], [*NO_INTEGERS, "0", "-1"]),
}
UNORDERED = {"SMEMBERS", "SUNION", "SINTER", "SDIFF", "HKEYS", "HVALS", "KEYS"}
RANDOM = {"SPOP", "SRANDMEMBER", "HRANDFIELD", "ZRANDMEMBER", "RANDOMKEY"}
# By how much the times of the two servers may differ.
SLACK = {"TTL": 60, "EXPIRETIME": 60, "PTTL": 60_000, "PEXPIRETIME": 60_000}


class Reply(NamedTuple):
    """A value of RESP, with the character that names its type."""

    marker: str
    text: bytes
    elements: tuple[Reply, ...] = ()

    def __str__(self) -> str:
        return f"{self.marker}{self.text!r}" + (f"[{' '.join(map(str, self.elements))}]" if self.elements else "")


class Client:
    """One connection."""

    def __init__(self, connection: socket.socket) -> None:
        connection.settimeout(PATIENCE_SECONDS)
        self.stream: io.BufferedRWPair = connection.makefile("rwb")
        connection.close()

    def call(self, *words: str | bytes) -> Reply:
        encoded = [word.encode() if isinstance(word, str) else word for word in words]
        self.stream.write(b"*%d\r\n" % len(encoded) + b"".join(b"$%d\r\n%b\r\n" % (len(w), w) for w in encoded))
        self.stream.flush()
        return self.read()

    def read(self) -> Reply:
        line = self.stream.readline()
        if not line:
            raise ConnectionError("the server has closed the connection")
        marker, text = chr(line[0]), line[1:-2]
        if marker in "$=" and text != b"-1":
            return Reply(marker, b"'" + self.stream.read(int(text) + 2)[:-2])
        if marker in "*~%":
            return Reply(marker, text, tuple(self.read() for _ in range(int(text) * (2 if marker == "%" else 1))))
        return Reply(marker, text)


class Generator:
    """Makes the commands of one round."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        # No two durations are near each other, so that `GT` and `LT` do not depend on the clock.
        self.seconds = self.random.sample(range(10_000, 5_000_000, 5_000), 2 * COMMANDS_PER_ROUND)

    def command(self) -> list[str]:
        rules = re.split(r"[|\n]", (RARE if self.random.random() < 0.01 else GRAMMAR).strip())
        words = [word for group in self.random.choice(rules).split() for word in self.group(group)]
        mistake = self.random.random()
        if mistake < 0.03 and len(words) > 1:
            words.pop()
        elif mistake < 0.06:
            words.append("junk")
        elif mistake < 0.08 and len(words) > 2:
            words[self.random.randrange(2, len(words))] = "junk"
        return words

    def group(self, group: str) -> Iterator[str]:
        for _ in range(self.random.choice({"?": [0, 1], "*": [0, 0, 1, 1, 2, 3]}.get(group[0], [1]))):
            for form in group.lstrip("?*").split(","):
                yield from self.words(form)

    def words(self, form: str) -> list[str]:
        is_odd = self.random.random() < 0.08
        if form == "deadline":
            option = self.random.choice(["EX,seconds", "PX,ms", "EXAT,unix", "PXAT,unix_ms"])
            return list(self.group(option))
        if form in ("seconds", "ms"):
            usual = str(self.seconds.pop()) + ("000" if form == "ms" else "")
            return [self.random.choice([*NO_INTEGERS, "0", "-1", LONGEST]) if is_odd else usual]
        if form in WORDS:
            return [self.random.choice(WORDS[form][is_odd])]
        return [form.lower() if is_odd else form]


def in_pairs(reply: Reply) -> Reply:
    pairs = sorted(zip(reply.elements[::2], reply.elements[1::2], strict=True))
    return reply._replace(elements=tuple(element for pair in pairs for element in pair))


def shape(reply: Reply) -> Reply:
    """A reply without its strings and scores."""
    is_string = reply.text.startswith(b"'") or reply.marker == ","
    return Reply(reply.marker, b"" if is_string else reply.text, tuple(map(shape, reply.elements)))


def canonical(name: str, reply: Reply) -> Reply:
    """A reply without what Redis leaves to chance."""
    if name in UNORDERED:
        return reply._replace(elements=tuple(sorted(reply.elements)))
    if name == "HGETALL":
        return in_pairs(reply)
    if name.endswith("SCAN") and reply.elements:
        cursor, page = reply.elements
        return reply._replace(elements=(cursor, canonical("HGETALL" if name[0] in "HZ" else "KEYS", page)))
    if name == "MEMORY" and reply.marker == ":":
        return reply._replace(text=b"")
    return shape(reply) if name in RANDOM else reply


def agree(name: str, theirs: Reply, ours: Reply) -> bool:
    if name in SLACK and theirs.marker == ours.marker == ":" and min(int(theirs.text), int(ours.text)) > 0:
        return abs(int(theirs.text) - int(ours.text)) <= SLACK[name]
    return canonical(name, theirs) == canonical(name, ours)


def strings(reply: Reply) -> list[bytes]:
    return [one.text[1:] for one in reply.elements or [reply] if one.text.startswith(b"'")]


def play(seed: int, redis: Client, dynamo: Client) -> bool:
    """Plays one round. At a difference, prints the commands up to it and returns false."""
    generator, history, queued = Generator(seed), [], list[str]()
    for client in (redis, dynamo):
        client.call("HELLO", str(2 + seed % 2))
        if client.call("FLUSHALL") != Reply("+", b"OK"):
            sys.exit("cannot empty a server")
    is_queueing = False
    for _ in range(COMMANDS_PER_ROUND):
        words = generator.command()
        name = words[0].upper()
        if name == "SPOP" and is_queueing:
            continue
        history.append(words)
        theirs, ours = redis.call(*words), dynamo.call(*words)
        if name == "EXEC" and theirs.elements and theirs[:2] == ours[:2]:
            is_same = all(map(agree, queued, theirs.elements, ours.elements))
        else:
            is_same = agree(name, theirs, ours) if theirs.text != b"QUEUED" else theirs == ours
        if is_same and name == "SPOP" and sorted(strings(theirs)) != sorted(strings(ours)):
            # Let Redis lose the same members.
            redis.call("SADD", words[1], *strings(theirs))
            is_same = int(redis.call("SREM", words[1], *strings(ours)).text) == len(strings(ours))
        if not is_same:
            print(*history, f"redis:  {theirs}", f"dynamo: {ours}", sep="\n")
            print(f"RESP{2 + seed % 2}; repeat it with --seed {seed} --rounds 1")
            return False
        if theirs == Reply("+", b"QUEUED"):
            queued.append(name)
        elif name == "EXEC" or (name in ("MULTI", "DISCARD") and theirs.marker == "+"):
            is_queueing, queued = name == "MULTI", []
    return True


def watched_transaction(generator: Generator) -> Iterator[tuple[bool, list[str]]]:
    """Commands on one key, each with whether another client sends it."""
    # Dynamo compares values where Redis notices writes, so the other client's write must change the value.
    chance = generator.random.random
    yield False, ["WATCH", "watched"]
    for is_other, words in [(False, ["GET", "watched"]), (True, ["APPEND", "watched", "1"]), (False, ["UNWATCH"])]:
        if chance() < 0.4:
            yield is_other, words
    yield False, ["MULTI"]
    yield False, generator.random.choice([["APPEND", "watched", "2"], ["GETDEL", "watched"], ["PING"]])
    yield False, ["EXEC" if chance() < 0.8 else "DISCARD"]


def play_watches(seed: int, redis: Callable[[], Client], dynamo: Callable[[], Client]) -> bool:
    """Like `play`, for transactions with `WATCH`."""
    generator, history = Generator(seed), []
    clients = {is_other: (redis(), dynamo()) for is_other in (False, True)}
    opening = [(False, ["HELLO", str(2 + seed % 2)]), (False, ["SET", "watched", "0"])]
    steps = [step for _ in range(WATCHES_PER_ROUND) for step in watched_transaction(generator)]
    for is_other, words in opening + steps:
        history.append(words)
        theirs, ours = (client.call(*words) for client in clients[is_other])
        if words[0] != "HELLO" and theirs != ours:
            print(*history, f"redis:  {theirs}", f"dynamo: {ours}", sep="\n")
            print(f"repeat it with --seed {seed} --rounds 1")
            return False
    return True


def wait_for[T](what: str, attempt: Callable[[], T | None]) -> T:
    deadline = time.monotonic() + PATIENCE_SECONDS
    while time.monotonic() < deadline:
        try:
            if (found := attempt()) is not None:
                return found
        except FileNotFoundError, ConnectionRefusedError:
            pass
        time.sleep(0.02)
    sys.exit(f"gave up waiting for {what}")


def start(stack: ExitStack, *command: str | Path) -> None:
    """Runs a server until the stack is closed."""
    process = stack.enter_context(subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL))
    stack.callback(process.kill)


def start_redis(stack: ExitStack, program: str, directory: Path) -> Callable[[], Client]:
    path = directory / "redis.socket"
    start(stack, program, "--port", "0", "--unixsocket", path, "--save", "", "--dir", directory)

    def connect() -> Client:
        with socket.socket(socket.AF_UNIX) as connection:
            connection.connect(str(path))
            return Client(connection)

    info = wait_for("redis-server", connect).call("INFO", "server").text
    if b"redis_version:7.0." not in info:
        sys.exit(f"{program} is not Redis 7.0, whose replies Dynamo gives; Debian 12 has it as redis-server")
    return connect


def start_nodes(stack: ExitStack, program: Path, directory: Path) -> list[Callable[[], Client]]:
    """Runs a cluster until the stack is closed. Returns a function for each node that connects to it."""
    # `cargo xtask clients` names its own program, which Cargo must not build again while it runs.
    xtask = [os.environ["XTASK"]] if "XTASK" in os.environ else ["cargo", "xtask"]

    def cluster(*words: str) -> None:
        command = [*xtask, "cluster", f"--dir={directory}", *words]
        subprocess.run(command, check=True, cwd=Path(__file__).parent, stdout=subprocess.DEVNULL)

    # A process id has at most 22 bits, so each run has a loopback address of its own.
    host = str(IPv4Address("127.64.0.0") + os.getpid())
    ports = [f"--quic-base={QUIC_BASE}", f"--http-base={HTTP_BASE}", f"--redis-base={REDIS_BASE}"]
    # `cluster up` takes a directory, and the program may have another name or a namesake beside it.
    programs = Path(stack.enter_context(tempfile.TemporaryDirectory()))
    (programs / "dynamo-node").symlink_to(program.resolve())
    binaries = f"--binaries={programs}"
    stack.callback(cluster, "wipe")
    cluster("up", binaries, f"--nodes={NODES}", "--partitions=16", f"--host={host}", *ports)
    return [node_client(host, REDIS_BASE + node) for node in range(1, NODES + 1)]


def node_client(host: str, port: int) -> Callable[[], Client]:
    """Waits until a node reaches the others, and returns a function that connects to it."""

    def connect() -> Client:
        return Client(socket.create_connection((host, port)))

    client = wait_for("a node", connect)
    wait_for("the cluster", lambda: True if client.call("DBSIZE").marker == ":" else None)
    return connect


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", type=Path, required=True, help="the program dynamo-node")
    parser.add_argument("--redis", default="redis-server", help="the program redis-server, of release 7.0")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first round")
    parser.add_argument("--rounds", type=int, default=40)
    options = parser.parse_args()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        redis = start_redis(stack, options.redis, directory)
        nodes = start_nodes(stack, options.node, directory / "cluster")
        for seed in range(options.seed, options.seed + options.rounds):
            node = nodes[seed % NODES]
            if not (play(seed, redis(), node()) and play_watches(seed, redis, node)):
                sys.exit(1)
    print(f"{options.rounds} rounds of up to {COMMANDS_PER_ROUND} commands got the same replies")


if __name__ == "__main__":
    main()
