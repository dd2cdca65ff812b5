// Stores and reads every byte value through a generated client. The argument is a node's URL.

import { deepEqual } from "node:assert/strict";
import { Configuration, ObjectsApi } from "./index.js";

async function main() {
  const api = new ObjectsApi(new Configuration({ basePath: process.argv[2] }));
  const value = new Uint8Array(256).map((_, index) => index);
  const target = { bucket: "generated", key: "typescript/key", timeoutMs: 30_000 };
  await api.putObject({ ...target, body: new Blob([value]), w: 2 });
  const found = await api.getObject({ ...target, r: 2 });
  deepEqual(new Uint8Array(await found.arrayBuffer()), value);
}

main();
