#!/usr/bin/env python3
"""Runs the same random Lua scripts in Redis 7.0 and in Dynamo, and fails at the first reply or value that differs.

    scripts/checks/redis_compare_scripts.py --node target/debug/dynamo-node [--seed S] [--rounds N]

The scripts call the commands of `redis_compare.py` on one key. A round empties both servers, chooses a node, RESP2 or
RESP3 and database 0 or 100, and runs a hundred scripts. A round depends only on its seed.

It leaves out these differences, which docs/use/scripts.md lists under "The language":

- numbers in text: `..` gets only whole numbers;
- errors: the words of an error of types are cut off;
- tables: a table has at most one named field, and the maps and sets of replies are sorted;
- replies: Redis's big numbers and verbatim strings count as bulk strings.
"""

import argparse
import hashlib
import os
import re
import sys
import tempfile
from collections import Counter
from contextlib import ExitStack
from pathlib import Path

from redis_compare import (
    GRAMMAR,
    KEYS,
    NODES,
    RANDOM,
    SLACK,
    UNORDERED,
    Client,
    Generator,
    Reply,
    agree,
    in_pairs,
    start_nodes,
    start_redis,
)

SCRIPTS_PER_ROUND = 100
# A busy machine can make Dynamo refuse a script, which then has had no effect.
ATTEMPTS_MAX = 3
REFUSALS = (b"ABORTED ", b"TRYAGAIN ")
DEPTH_MAX = 3
UNKNOWN_DIGEST = "0" * 40

# The words of an error of types.
TYPE_ERROR = re.compile(rb"(?<=: )attempt to .*?(?= script: )", re.DOTALL)

# The forms of Lua's expressions and statements. `<kind>` stands for a form of that kind. The first line of each kind
# has those that end the recursion.
LUA = {
    "integer": """
        0 | 1 | 2 | 3 | 7 | (-1) | (-2) | 100 | 255 | 65536 | #ARGV | #KEYS | tonumber(ARGV[1]) | 2147483648
        (<integer> + <integer>) | (<integer> - <integer>) | (<small> * <integer>) | (<integer> % 7) | #(<string>)
        bit.band(<integer>, <integer>) | bit.bor(<integer>, <integer>, <integer>) | bit.bxor(<integer>, <integer>)
        bit.bnot(<integer>) | bit.lshift(<integer>, <integer>) | bit.rshift(<integer>, <integer>) | bit.tobit(<integer>)
        bit.arshift(<integer>, <integer>) | bit.rol(<integer>, <integer>) | bit.ror(<integer>, <integer>)
        bit.bswap(<integer>) | struct.size(<layout>) | select('#', <value>, <value>)
    """,
    "small": "0 | 1 | 2 | 3 | 5 | (-1) | (-3)",
    "number": """
        0.5 | (-2.75) | 0.1 | 3.99 | 1e15 | 1e-7 | 2^53 | 1e100 | 1700000000123 | (ARGV[1] + 0) | '10' * 1
        <integer> | <integer> | (<number> + <number>) | (<number> - <number>) | (<number> * <number>) | (<number> / 3)
        (<integer> % 2.5) | (<small> ^ 2) | math.floor(<number>) | math.ceil(<number>) | math.abs(<number>)
        math.max(<number>, <number>) | math.min(<number>, <number>) | math.sqrt(math.abs(<number>))
        (tonumber(<string>) or 4) | (tonumber(last) or 6) | (<condition> and <number> or <number>)
    """,
    "string": r"""
        '' | 'a' | 'text' | '12' | '-2.5' | ' 7 ' | '0x1f' | 'a b,c' | 'a\r\nb' | 'é"/\\' | '\0\255' | ARGV[2] | KEYS[1]
        (<string> .. <string>) | (<string> .. <integer>) | tostring(<number>) | tostring(<condition>) | type(<value>)
        string.sub(<string>, <small>, <small>) | string.rep(<string>, <small>) | (<string>):upper()
        string.format('%d:%5.2f:%s', <integer>, <number>, <string>) | string.format('%g %x', <number>, <small>)
        (string.gsub(<string>, <pattern>, '[%0]')) | table.concat({<string>, <number>}, ',') | redis.sha1hex(<string>)
        bit.tohex(<integer>) | cjson.encode(<value>) | cmsgpack.pack(<value>) | cmsgpack.pack(<value>, <value>)
        struct.pack(<layout>, <integer>, <number>, <string>)
    """,
    "pattern": "'%a+' | '%d' | '.' | '^(.)(.-)$' | '[^,]*' | '%s' | 't'",
    "layout": "'>I2ds' | '<i4fs' | 'Bdc0' | '>!4hdc1' | '<ldc0' | 'bxfc2'",
    "json": r"""
        '[1,2.5,"x"]' | '{"a":[null,true]}' | '"\\u00e9\\n"' | '1e3' | '[]' | '{"ok":"fine"}' | '[1,' | '{a:1}' | 'null'
    """,
    "condition": """
        true | false | (last == nil) | (last == false) | (last == 1) | (type(last) == 'table') | (not last)
        (<number> < <number>) | (<integer> >= <integer>) | (<string> == <string>) | (<string> < <string>)
        (not <condition>) | (<condition> and <condition>) | (<condition> or <condition>)
    """,
    "value": """
        last | last | last | nil | true | false | {} | cjson.null | ARGV | ARGV[9]
        <integer> | <number> | <number> | <string> | <string> | <condition> | {<value>, <value>} | {<value>, 1, 'z'}
        {name = <value>} | {ok = <string>} | {err = <string>} | {double = <number>} | {map = {field = <value>}}
        {set = {member = true}} | {big_number = '12345678901234567890'} | redis.status_reply(<string>)
        {verbatim_string = {format = 'txt', string = <string>}} | redis.error_reply(<string>)
        cjson.decode(<json>) | cjson.decode(cjson.encode(<value>)) | (cmsgpack.unpack(cmsgpack.pack(<value>)))
        {cmsgpack.unpack(<string>)} | {struct.unpack('>I2d', struct.pack('>I2d', <integer>, <number>))}
        {struct.unpack(<layout>, <string>)} | {string.find(<string>, <pattern>)} | {string.match(<string>, <pattern>)}
        {string.byte(<string>, 1, 3)} | {unpack({<string>, <integer>})}
    """,
    "failure": """
        error('plain') | error({err = 'OWN code'}) | error('bare', 0) | assert(false, 'asserted') | last = undefined
        error(<string>) | assert(<condition>) | last = last + 1 | last = 'x' .. ARGV | last = last.field | global = 1
        last = #last | redis.call() | redis.call('NOSUCH') | redis.call('GET', {}) | redis.setresp(4)
    """,
    "statement": """
        keep(<command>) | keep(<command>) | keep(<command>) | keep(<command>) | keep(<value>) | keep(<value>)
        if <condition> then <statement> else <statement> end | for _ = 1, <small> do keep(<command>) end
        keep(<command>) | keep(<command>) | keep(<command>) | keep(<value>) | redis.setresp(3) | redis.setresp(2)
        keep(caught(pcall(function() <failure> end))) | if <condition> then <failure> end
        keep({pcall(function() return <command> end)}) | if <condition> then return <value> end
    """,
    "result": "kept | kept | kept | kept | last | <value> | <command>",
}

# `keep` collects the results. `caught` cuts an error of types short. The others hide chance and the clock.
PRELUDE = """local kept, last = {}
local function keep(value) last = value; kept[#kept + 1] = {value} end
local function sorted(reply)
  if type(reply) ~= 'table' then return reply end
  local named = reply.map or reply.set
  if not named then table.sort(type(reply[2]) == 'table' and reply[2] or reply); return reply end
  local rows = {}
  for name, value in pairs(named) do rows[#rows + 1] = name .. '=' .. tostring(value) end
  kept[#kept + 1] = reply
  table.sort(rows)
  return rows
end
local function caught(ok, text) return {ok, type(text) == 'string' and text:gsub('attempt to .*', '') or text} end
local function size(reply) return type(reply) == 'table' and (reply.err or #reply) or type(reply) end
local function emptied(reply) redis.call('DEL', KEYS[1]); return size(reply) end
local function rough(reply) return type(reply) == 'number' and math.min(reply, 1) or reply end
"""

KEY_FORMS = {*KEYS, "key"}
# They need a second key, so no script can call them.
TWO_KEYS = {"RENAME", "RENAMENX"}
# An argument of these forms may be the result of an expression.
COMPUTED = {"value": ["string", "number"], "member": ["small"], "int": ["integer"], "float": ["small"]}
READERS = {"string": ["GET"], "hash": ["HGETALL"], "set": ["SMEMBERS"], "zset": ["ZRANGE", "0", "-1", "WITHSCORES"]}


class Code(str):
    """An argument that is an expression of Lua."""


def quoted(word: str) -> str:
    return word if isinstance(word, Code) else "'" + word.replace("\\", r"\\").replace("\r\n", r"\r\n") + "'"


class ScriptGenerator(Generator):
    """Makes the scripts of one round."""

    def __init__(self, seed: int) -> None:
        super().__init__(seed)
        rules = [rule.split() for rule in re.split(r"[|\n]", GRAMMAR.strip())]
        self.rules = [rule for rule in rules if rule[1:] and rule[1] in KEY_FORMS and rule[0] not in TWO_KEYS]
        self.key_form = "str"

    def script(self) -> tuple[str, str]:
        """Returns a text and its key."""
        self.key_form = self.random.choice(list(KEYS))
        statements = [self.lua("statement", 0) for _ in range(self.random.randint(1, 5))]
        text = PRELUDE + ";\n".join([*statements, f"return {self.lua('result', 0)}"])
        return text, self.random.choice(KEYS[self.key_form])

    def lua(self, kind: str, depth: int) -> str:
        if kind == "command":
            return self.call()
        lines = LUA[kind].strip().splitlines()
        forms = " | ".join(lines if depth < DEPTH_MAX else lines[:1]).split(" | ")
        return re.sub(r"<([a-z]+)>", lambda found: self.lua(found[1], depth + 1), self.random.choice(forms).strip())

    def call(self) -> str:
        suits_any_type = self.random.random() < 0.05
        rule = self.random.choice([rule for rule in self.rules if suits_any_type or rule[1] in (self.key_form, "key")])
        name, words = rule[0], [word for group in rule for word in self.group(group)]
        if self.random.random() < 0.03:
            words.pop()
        call = f"redis.{self.random.choice(['call', 'pcall', 'pcall'])}({', '.join(map(quoted, words))})"
        if name in UNORDERED or name == "HGETALL" or name.endswith("SCAN"):
            return f"sorted({call})"
        if name in RANDOM:
            return f"emptied({call})" if name == "SPOP" else f"size({call})"
        return f"rough({call})" if name in SLACK else call

    def words(self, form: str) -> list[str]:
        if form in KEY_FORMS:
            return [Code("KEYS[1]")]
        if form in COMPUTED and self.random.random() < 0.2:
            return [Code(self.lua(self.random.choice(COMPUTED[form]), DEPTH_MAX - 1))]
        return super().words(form)


def comparable(reply: Reply) -> Reply:
    """A reply without the known differences, and with its maps and sets in order."""
    if reply.marker == "-":
        return reply._replace(text=TYPE_ERROR.sub(b"", reply.text))
    if reply.marker in "(=":
        return Reply("$", b"'" + reply.text.removeprefix(b"'txt:"))
    reply = reply._replace(elements=tuple(map(comparable, reply.elements)))
    if reply.marker == "%":
        return in_pairs(reply)
    return reply._replace(elements=tuple(sorted(reply.elements))) if reply.marker == "~" else reply


def is_refusal(reply: Reply) -> bool:
    return reply.marker == "-" and reply.text.startswith(REFUSALS)


class Round:
    """Runs scripts in both servers."""

    def __init__(self, seed: int, redis: Client, dynamo: Client, counts: Counter[str]) -> None:
        self.generator, self.redis, self.dynamo, self.counts = ScriptGenerator(seed), redis, dynamo, counts
        self.protocol, self.database = 2 + seed % 2, 100 * (seed // 2 % 2)
        for client in (redis, dynamo):
            client.call("HELLO", str(self.protocol))
            if client.call("FLUSHALL") != Reply("+", b"OK"):
                sys.exit("cannot empty a server")
        if dynamo.call("SELECT", str(self.database)) != Reply("+", b"OK"):
            sys.exit(f"cannot select database {self.database}")

    def both(self, *words: str) -> tuple[Reply, Reply]:
        for _ in range(ATTEMPTS_MAX):
            ours = self.dynamo.call(*words)
            if not is_refusal(ours):
                break
            self.counts["refusals"] += 1
        return self.redis.call(*words), ours

    def difference(self) -> str | None:
        """Runs one script. Returns it with the replies that differ, if any do."""
        choice = self.generator.random.choice
        text, key = self.generator.script()
        name = choice(["EVAL"] * 6 + ["EVALSHA", "EVALSHA", "EVAL_RO", "EVALSHA_RO"])
        arguments = [key, choice(["0", "3", "-7", "41"]), choice(["", "word", "1.5"])]
        commands = [[name, text, "1", *arguments]]
        if "SHA" in name:
            digest = choice([hashlib.sha1(text.encode()).hexdigest()] * 19 + [UNKNOWN_DIGEST])
            commands = [["SCRIPT", "LOAD", text], [name, digest, "1", *arguments]]
        story = f"RESP{self.protocol}, database {self.database}, {name} with {arguments}:\n{text}"
        for words in commands:
            theirs, ours = self.both(*words)
            if comparable(theirs) != comparable(ours):
                return f"{story}\nredis:  {theirs}\ndynamo: {ours}"
        self.counts["errors" if theirs.marker == "-" else "results"] += 1
        reader, *options = READERS.get(self.redis.call("TYPE", key).text.decode(), ["EXISTS"])
        for words in ([reader, key, *options], ["PEXPIRETIME", key]):
            theirs, ours = self.both(*words)
            if not agree(words[0], theirs, ours):
                return f"{story}\nafterwards {words}\nredis:  {theirs}\ndynamo: {ours}"
        return None


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--node", type=Path, required=True, help="the program dynamo-node")
    parser.add_argument("--redis", default="redis-server", help="the program redis-server, of release 7.0")
    parser.add_argument("--seed", type=int, default=0, help="the seed of the first round")
    parser.add_argument("--rounds", type=int, default=40)
    options = parser.parse_args()
    # Redis compares the strings of Lua by its locale.
    os.environ["LC_ALL"] = "C"
    counts = Counter[str]()
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        redis = start_redis(stack, options.redis, directory)
        nodes = start_nodes(stack, options.node, directory / "cluster")
        for seed in range(options.seed, options.seed + options.rounds):
            current = Round(seed, redis(), nodes[seed % NODES](), counts)
            for _ in range(SCRIPTS_PER_ROUND):
                if difference := current.difference():
                    sys.exit(f"{difference}\nrepeat it with --seed {seed} --rounds 1")
    print(
        f"{options.rounds * SCRIPTS_PER_ROUND} scripts got the same replies and left the same values; "
        f"{counts['errors']} ended with an error, and Dynamo refused {counts['refusals']} attempts"
    )


if __name__ == "__main__":
    main()
