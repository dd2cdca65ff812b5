/** A message must not contain a key or a path, because keys can be secrets such as session ids. */
export function warn(message: string): void {
  process.emitWarning(message, "DynamoWarning");
}

/** Describes an error without its message, which may contain a key. */
export function nameOf(error: unknown): string {
  const { code, name } = Object(error);
  return typeof code === "string" ? code : (name ?? "Error");
}
