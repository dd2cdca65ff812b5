/** Plain JavaScript has no compiler to catch a misspelled option, such as a write's condition. */
export function checkOptions<T extends object>(options: T, ...known: (keyof T & string)[]): void {
  if (Object.prototype.toString.call(options) !== "[object Object]") {
    throw new TypeError(`expected an object of options: { ${known.join(", ")} }`);
  }
  for (const name of Object.keys(options)) {
    if (!(known as string[]).includes(name)) {
      throw new TypeError(`unknown option ${name}; expected one of: ${known.join(", ")}`);
    }
  }
}
