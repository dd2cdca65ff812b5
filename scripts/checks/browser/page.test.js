// An operator's way through the page, in Chromium, on four real nodes that serve HTTPS. Each step
// builds on the last.

import assert from "node:assert/strict";
import { appendFileSync } from "node:fs";
import { test } from "node:test";
import { Cluster, PATIENCE_MS } from "./cluster.js";

const TOKEN = "reader+0123456789";
const CREDENTIAL = `
[[http.tokens]]
principal = "reader"
token = "${TOKEN}"
permissions = ["read"]
`;

test("the page", async (steps) => {
  const cluster = new Cluster();
  steps.after(() => cluster.remove());
  await cluster.create(4);
  for (const node of [1, 2, 3, 4]) {
    appendFileSync(cluster.config(node), CREDENTIAL);
    await (node < 3 ? cluster.start(node) : cluster.startBehindRelay(node));
  }
  const browser = await cluster.launchBrowser();
  steps.after(() => browser.close());
  const page = await browser.newPage();
  page.setDefaultTimeout(PATIENCE_MS);
  /** @type {string[]} */
  const errors = [];
  page.on("pageerror", (error) => errors.push(error.message));
  page.on("console", (line) => line.text().includes("Security Policy") && errors.push(line.text()));

  const heading = (/** @type {string} */ name) => page.getByRole("heading", { name }).waitFor();
  const submit = async (/** @type {string} */ text) => {
    await page.locator("input").first().fill(text);
    await page.keyboard.press("Enter");
  };

  await steps.test("asks for a token, and keeps it from addresses and scripts", async () => {
    await page.goto(cluster.address(1));
    await page.getByText("Over plain HTTP").waitFor({ state: "hidden" });
    await submit("wrong");
    await page.getByText("This token is unknown").waitFor();
    await submit(TOKEN);
    await heading("All 4 nodes are up");
    assert.equal(page.url(), cluster.address(1));
    const stored = () => [document.cookie, localStorage.length, sessionStorage.length];
    assert.deepEqual(await page.evaluate(stored), ["", 0, 0]);
    const flags = (await page.context().cookies()).map((it) => [it.secure, it.httpOnly]);
    assert.deepEqual(flags, [[true, true]]);
  });

  await steps.test("shows a key's replicas, its name as text, and never its value", async () => {
    const key = "'><script>document.title='key'</script>";
    await cluster.dynamo("cluster", "wait");
    for (const value of ["milk", "<script>document.title='milk'</script>"]) {
      await cluster.dynamo("put", "carts", key, value, "--content-type=text/html");
    }
    await submit(`carts/${key}`);
    await heading(`carts/${key} has 2 versions`);
    await page.getByRole("cell", { name: "has it" }).nth(5).waitFor();
    assert.equal(await page.locator("figure circle").count(), 3);
    assert.equal(await page.locator("body script").count(), 0);
    assert.doesNotMatch(await page.content(), /milk/);
  });

  const link = (/** @type {string} */ name) => page.getByRole("link", { name, exact: true });
  const fitsPhone = async () => {
    await page.setViewportSize({ width: 360, height: 720 });
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
    await page.setViewportSize({ width: 1280, height: 720 });
  };

  await steps.test("opens a bucket, and pages through the keys of a prefix", async () => {
    await cluster.dynamo("bucket", "set", "orders", "--profile=read-engine");
    const lines = ["b", "z", ...Array.from({ length: 26 }, (_, n) => `c&d/${n + 10}`)];
    const file = `${cluster.directory}/orders.ndjson`;
    appendFileSync(file, lines.map((key) => `${JSON.stringify({ key, value: "x" })}\n`).join(""));
    await cluster.dynamo("import", "orders", file);
    await submit("orders");
    await heading("Bucket orders");
    await page.getByText("read-engine").waitFor();
    await page.getByLabel("Key prefix").pressSequentially("c&d/");
    await page.keyboard.press("Enter");
    await link("c&d/34").waitFor();
    await fitsPhone();
    await link("Next page").click();
    await link("c&d/35").waitFor();
    assert.equal(await page.locator(".keys a").count(), 1);
    await link("c&d/35").click();
    await heading("orders/c&d/35 has 1 version");
  });

  await steps.test("shows a troublesome key as plain text, as the commands do", async () => {
    const [key, tail] = ["<img src=x>\n\u001b[2J", "k".repeat(200)];
    const shown = String.raw`<img src=x>\n\u{1b}[2J${tail}`;
    await cluster.dynamo("put", "orders", key + tail, "milk".repeat(5_000));
    const target = `v1/kv/orders/${encodeURIComponent(key + tail)}`;
    await page.evaluate((it) => fetch(it, { headers: { "X-Request-Id": "<i>7" } }), target);
    await link("Requests and keys").click();
    const region = (/** @type {string} */ name) => page.getByRole("region", { name });
    await region("Rejected requests").getByText("<i>7").waitFor();
    await region("Rejected requests").getByText(shown).waitFor();
    assert.equal(await page.locator("main :is(img, i)").count(), 0);
    assert.doesNotMatch(await page.content(), /milk/);
    await fitsPhone();
    for (const command of ["top", "slowlog"]) {
      const { stdout } = await cluster.dynamo(command);
      assert.ok(stdout.includes(shown) && !stdout.includes("\u001b"), stdout);
    }
    await region("Largest values").getByText(shown).click();
    await heading("has 1 version");
  });

  await steps.test("draws the traffic", async () => {
    await page.goto(cluster.address(1));
    await page.locator(".charts > :nth-child(3) path.tail[d^=M]").waitFor({ state: "attached" });
    assert.equal(await page.locator(".charts path[d^=M]").count(), 4);
    await fitsPhone();
  });

  await steps.test("shows an SLA against its target, and names a missed one", async () => {
    const setSla = (/** @type {string} */ ms) =>
      cluster.dynamo("bucket", "set", "carts", "--sla-percentile=99.9", `--sla-within-ms=${ms}`);
    await page.goto(cluster.address(1));
    await setSla("0.001");
    const row = page.getByRole("row", { name: "carts 99.9 % within 0.001 ms" });
    await row.getByText("no requests").first().waitFor();
    await cluster.dynamo("cluster", "wait");
    for (const key of "abcdef") await cluster.dynamo("put", "carts", key, "milk");
    await heading("Bucket carts misses its SLA");
    await page.getByText("dynamo bucket advise carts").waitFor();
    await row.getByText("missed: 0 %").nth(1).waitFor();
    await setSla("60000");
    await heading("All 4 nodes are up");
    await cluster.dynamo("put", "carts", "g", "milk");
    await page.getByText("met: 100 %").nth(1).waitFor();
    await cluster.dynamo("bucket", "set", "carts", "--no-sla");
    await page.getByText("Bucket and SLA").waitFor({ state: "hidden" });
  });

  await steps.test("says that a node is down, without disturbing the reader", async () => {
    await page.goto(cluster.address(1));
    await page.keyboard.type("/half/typed");
    await cluster.kill(2);
    await heading("node-2 is down");
    assert.match(await page.title(), /^node-2 is down/);
    assert.equal(await page.locator("input:focus").inputValue(), "half/typed");
    await page.getByText("Keep all other nodes running").waitFor();
  });

  await steps.test("agrees with the command line, and with itself without a script", async () => {
    const finding = { code: 5, stdout: /^look: node-2 is down/ };
    await assert.rejects(cluster.dynamo("cluster", "health"), finding);
    const storageState = { cookies: await page.context().cookies(), origins: [] };
    const plain = await browser.newPage({ javaScriptEnabled: false, storageState });
    await plain.goto(cluster.address(1));
    await plain.getByRole("heading", { name: "node-2 is down" }).waitFor();
    await plain.close();
  });

  await steps.test("shows a link that is cut between two other nodes", async () => {
    cluster.isCut = true;
    await cluster.start(2);
    await page.getByRole("heading", { name: /node-[34] cannot reach node-[34]/ }).waitFor();
    cluster.isCut = false;
  });

  await steps.test("leads to another node when its own is gone, still signed in", async () => {
    await cluster.kill(1);
    await heading("node-1 does not answer");
    await page.getByRole("alert").getByRole("link").first().click();
    await heading("node-1 is down");
    await page.getByRole("button", { name: "Sign out" }).click();
    await heading("Sign in");
  });

  assert.deepEqual(errors, []);
});
