// Uses one Node.js library as an application would: `node node-clients.js LIBRARY HOST:PORT`.
//
// Each line of input is a prefix for keys, and starts a round. The answer is one line: `ok`, or
// what went wrong.

import { deepEqual as expect, ok, rejects } from "node:assert/strict";
import { once } from "node:events";
import { createInterface } from "node:readline";

/** @typedef {(key: string) => Promise<void>} Round */

/** Without a listener for errors, a broken connection ends the process. Commands still reject. */
const reconnects = () => {};

/** @param {string} url */
async function connectNodeRedis(url) {
  const { createClient } = await import("redis");
  return createClient({ url }).on("error", reconnects).connect();
}

/** @param {string} url */
async function connectIoredis(url) {
  const { Redis } = await import("ioredis");
  return new Redis(url).on("error", reconnects);
}

/**
 * Serves an application on a free port, and returns its URL.
 * @param {import("express").Express} app
 */
async function serve(app) {
  /** @type {import("express").ErrorRequestHandler} */
  const showError = (error, _request, response, _next) => {
    if (!response.headersSent) response.status(500).send(String(error));
  };
  const server = app.use(showError).listen(0, "127.0.0.1");
  await once(server, "listening");
  return `http://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (server.address()).port}`;
}

/** @type {Record<string, (url: string) => Promise<Round>>} */
const LIBRARIES = {
  async "node-redis"(url) {
    const client = await connectNodeRedis(url);
    return async (key) => {
      const expiration = /** @type {const} */ ({ type: "EX", value: 600 });
      expect(await client.set(`${key}:text`, "grüß\r\n", { expiration }), "OK");
      expect(await client.mGet([`${key}:text`, `${key}:none`]), ["grüß\r\n", null]);
      // Commands of one tick share a pipeline.
      expect(await Promise.all([1, 2, 3].map((by) => client.incrBy(`${key}:n`, by))), [1, 3, 6]);
      expect(await client.hSet(`${key}:hash`, { name: "alice" }), 1);
      expect({ ...(await client.hGetAll(`${key}:hash`)) }, { name: "alice" });
      const scores = [{ value: "bob", score: 2.5 }];
      expect(await client.zAdd(`${key}:scores`, scores), 1);
      expect(await client.zRangeWithScores(`${key}:scores`, 0, -1), scores);
      const set = `${key}:set`;
      const transaction = client.multi().sAdd(set, ["a", "b"]).sRem(set, "a").sMembers(set);
      expect(await transaction.exec(), [2, 1, ["b"]]);
      const keys = new Set();
      for await (const page of client.scanIterator({ MATCH: `${key}:*` })) {
        for (const found of page) keys.add(found);
      }
      expect(await client.del([...keys]), 5);
    };
  },

  async ioredis(url) {
    const client = await connectIoredis(url);
    return async (key) => {
      const bytes = Buffer.from([0, 255, 13, 10]);
      expect(await client.set(`${key}:bytes`, bytes, "PX", 600_000), "OK");
      expect(await client.getBuffer(`${key}:bytes`), bytes);
      expect(await client.hset(`${key}:hash`, { name: "alice" }), 1);
      expect(await client.hgetall(`${key}:hash`), { name: "alice" });
      expect(await client.zadd(`${key}:scores`, 2.5, "bob"), 1);
      expect(await client.zscore(`${key}:scores`, "bob"), "2.5");
      expect(await client.pipeline().sadd(`${key}:set`, "a").smembers(`${key}:set`).exec(), [
        [null, 1],
        [null, ["a"]],
      ]);
      expect(await client.multi().incr(`${key}:n`).expire(`${key}:n`, 600).exec(), [
        [null, 1],
        [null, 1],
      ]);
      await rejects(client.incr(`${key}:set`), /WRONGTYPE/);
      const keys = ["bytes", "hash", "scores", "set", "n"].map((name) => `${key}:${name}`);
      expect(await client.unlink(keys), 5);
    };
  },

  async "connect-redis"(url) {
    const { default: express } = await import("express");
    const { default: session } = await import("express-session");
    const { RedisStore } = await import("connect-redis");
    const store = new RedisStore({ client: await connectNodeRedis(url) });
    const app = express();
    app.use(session({ store, secret: "only for tests", resave: false, saveUninitialized: false }));
    app.get("/login/:user", (request, response, next) =>
      request.session.regenerate((error) => {
        if (error) return next(error);
        Object.assign(request.session, { user: request.params.user });
        response.send("welcome");
      }),
    );
    app.get("/", (request, response) => {
      response.send("user" in request.session ? request.session.user : "nobody");
    });
    app.get("/logout", (request, response, next) =>
      request.session.destroy((error) => (error ? next(error) : response.send("bye"))),
    );
    const site = await serve(app);
    return async (user) => {
      const login = await fetch(`${site}/login/${user}`);
      expect(await login.text(), "welcome");
      const headers = { cookie: login.headers.get("set-cookie")?.split(";")[0] ?? "" };
      const visit = async (path = "") => (await fetch(`${site}/${path}`, { headers })).text();
      expect(await visit(), user);
      expect(await visit("logout"), "bye");
      expect(await visit(), "nobody");
    };
  },

  async keyv(url) {
    const { createKeyv } = await import("@keyv/redis");
    const keyv = createKeyv(url, { namespace: "keyv", throwOnErrors: true });
    keyv.on("error", reconnects);
    return async (key) => {
      expect(await keyv.set(`${key}:a`, { items: [1] }, 600_000), true);
      await keyv.setMany([{ key: `${key}:b`, value: 2 }]);
      expect(await keyv.get(`${key}:a`), { items: [1] });
      expect(await keyv.getMany([`${key}:b`, `${key}:none`]), [2, undefined]);
      expect(await keyv.delete(`${key}:a`), true);
      expect(await keyv.has(`${key}:a`), false);
      await keyv.clear();
      expect(await keyv.get(`${key}:b`), undefined);
    };
  },

  async "rate-limit-redis"(url) {
    const { default: express } = await import("express");
    const { rateLimit } = await import("express-rate-limit");
    const { RedisStore } = await import("rate-limit-redis");
    const client = await connectNodeRedis(url);
    const store = new RedisStore({ sendCommand: (...words) => client.sendCommand(words) });
    const limiter = rateLimit({
      store,
      limit: 2,
      windowMs: 600_000,
      keyGenerator: (request) => request.path,
      message: "too many",
    });
    const site = await serve(express().use(limiter, (_request, response) => response.send("in")));
    return async (user) => {
      const visit = async () => (await fetch(`${site}/${user}`)).text();
      for (const expected of ["in", "in", "too many"]) expect(await visit(), expected);
      expect((await limiter.getKey(`/${user}`))?.totalHits, 3);
      await store.resetKey(`/${user}`);
      expect(await visit(), "in");
    };
  },

  async "rate-limiter-flexible"(url) {
    const { RateLimiterRedis, RateLimiterRes } = await import("rate-limiter-flexible");
    const storeClient = await connectIoredis(url);
    const limiter = new RateLimiterRedis({ storeClient, points: 3, duration: 600 });
    /** @param {string} user */
    const isRefused = (user) =>
      limiter.consume(user).then(
        () => false,
        (reason) => reason instanceof RateLimiterRes || Promise.reject(reason),
      );
    return async (user) => {
      const first = await limiter.consume(user, 2);
      expect(first.remainingPoints, 1);
      ok(first.msBeforeNext > 0 && first.msBeforeNext <= 600_000);
      expect([await isRefused(user), await isRefused(user)], [false, true]);
      expect((await limiter.reward(user, 3)).consumedPoints, 1);
      expect((await limiter.get(user))?.remainingPoints, 2);
      await limiter.block(user, 600);
      expect(await isRefused(user), true);
      expect(await limiter.delete(user), true);
      expect(await limiter.get(user), null);
    };
  },
};

const [library = "", address] = process.argv.slice(2);
const connect = LIBRARIES[library];
ok(connect && address, `give one of ${Object.keys(LIBRARIES)}, and an address`);
const play = await connect(`redis://${address}`);
for await (const key of createInterface({ input: process.stdin })) {
  const describe = (/** @type {Error} */ error) => {
    const line = error.stack?.match(/node-clients\.js:(\d+)/)?.[1];
    return `${line ? `line ${line}: ` : ""}${String(error).replaceAll(/\s+/g, " ")}`;
  };
  console.log(await play(key).then(() => "ok", describe));
}
process.exit();
