// Plain JavaScript has no compiler to catch a misspelled option, such as a write's condition.

type Kind = keyof typeof IS;

const IS = {
  // Callers pass numbers straight from the environment, as strings.
  "a number": (it: unknown) =>
    (typeof it === "number" || (typeof it === "string" && it.trim() !== "")) && !Number.isNaN(+it),
  "a boolean": (it: unknown) => typeof it === "boolean",
  "a string": (it: unknown) => typeof it === "string",
  "a function": (it: unknown) => typeof it === "function",
  "an array": Array.isArray,
  "an AbortSignal": (it: unknown) => "throwIfAborted" in Object(it),
};

/** An option has the same type in every method. The others are checked where they are encoded. */
const OPTIONS: [Kind, RegExp][] = [
  ["a number", /Ms$|^(r|w|limit|offset|poolSize)$/],
  ["a boolean", /^(strict|follow|lowest|reverse|discover|keepTtl|wait)$/],
  ["a string", /^(context|cursor|idempotencyKey)$/],
  ["a function", /^(merge|fetch|onAttempt|onUndecodable)$/],
  ["an AbortSignal", /^signal$/],
];

export function isRecord(value: unknown): value is object {
  return Object.prototype.toString.call(value) === "[object Object]";
}

export function checkType(name: string, value: unknown, kind: Kind): void {
  if (!IS[kind](value)) throw new TypeError(`${name} must be ${kind}`);
}

export function checkOptions<T extends object>(options: T, ...known: (keyof T & string)[]): void {
  if (!isRecord(options)) {
    throw new TypeError(`expected an object of options: { ${known.join(", ")} }`);
  }
  for (const [name, value] of Object.entries(options)) {
    if (!(known as string[]).includes(name)) {
      throw new TypeError(`unknown option ${name}; expected one of: ${known.join(", ")}`);
    }
    const [kind] = OPTIONS.find(([, names]) => names.test(name)) ?? [];
    if (kind && value !== undefined && value !== null) checkType(`the option ${name}`, value, kind);
  }
}

/** Rejects the arguments after a method's last parameter, which it would otherwise ignore. */
export function checkEnd(extra: unknown[]): void {
  const isFromMap = typeof extra[0] === "number" && Array.isArray(extra[1]); // An index and an array.
  if (!isFromMap && extra.some((it) => it !== undefined)) {
    throw new TypeError("too many arguments; the method takes no further values or options");
  }
}
