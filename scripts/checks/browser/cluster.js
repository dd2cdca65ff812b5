// Real nodes and a browser for the test of the page. `cargo xtask browser` sets the two variables.

import { execFile, spawn } from "node:child_process";
import { createSocket } from "node:dgram";
import { once } from "node:events";
import { appendFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { get } from "node:https";
import { tmpdir } from "node:os";
import { setTimeout } from "node:timers/promises";
import { promisify } from "node:util";
import { chromium } from "playwright-core";

const { PROGRAMS, CHROMIUM } = process.env;
/** Nodes must know their ports in advance, so each run takes a loopback address of its own. */
const HOST = `127.${64 + (process.pid >> 16)}.${(process.pid >> 8) & 255}.${process.pid & 255}`;
const [QUIC_BASE, HTTP_BASE, RELAYED_BASE] = [7000, 7100, 7200];
/** Only a failing test waits this long. */
export const PATIENCE_MS = 60_000;
/** The files that `dynamo-node init` makes for HTTPS. */
const HTTPS = `
[http.tls]
certificate = "identity/https-certificate.pem"
key = "identity/https-key.pem"
`;

export class Cluster {
  directory = mkdtempSync(`${tmpdir()}/dynamo-browser-`);
  #authority = `${this.directory}/ca/certificate.pem`;
  /** @type {Map<number, import("node:child_process").ChildProcess>} */
  #nodes = new Map();
  /** @type {import("node:dgram").Socket[]} */
  #sockets = [];
  /** Whether the relays drop all packets between nodes that are behind them. */
  isCut = false;

  /** @param {number} nodes */
  async create(nodes, partitions = 64) {
    const sizes = [`--nodes=${nodes}`, `--partitions=${partitions}`];
    const addresses = [`--host=${HOST}`, `--quic-base=${QUIC_BASE}`, `--http-base=${HTTP_BASE}`];
    await run("dynamo-node", ["init", "--dir", this.directory, ...sizes, ...addresses]);
    for (let node = 1; node <= nodes; node++) appendFileSync(this.config(node), HTTPS);
  }

  /** Starts a browser that trusts the cluster's authority, as an operator's would. */
  async launchBrowser() {
    const home = `${this.directory}/home`;
    mkdirSync(`${home}/.pki/nssdb`, { recursive: true });
    const database = ["-d", `sql:${home}/.pki/nssdb`];
    const certutil = (/** @type {string[]} */ ...words) =>
      promisify(execFile)("certutil", [...database, ...words]);
    await certutil("-N", "--empty-password");
    await certutil("-A", "-n", "dynamo", "-t", "C,,", "-i", this.#authority);
    const args = ["--disable-gpu", "--disable-quic", "--no-proxy-server"];
    // Chromium shall not look up the hosts of its makers.
    args.push(`--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE ${HOST}`);
    return chromium.launch({ executablePath: CHROMIUM, args, env: { ...process.env, HOME: home } });
  }

  /** @param {number} node */
  address(node) {
    return `https://${HOST}:${HTTP_BASE + node}/`;
  }

  /** @param {number} node */
  config(node) {
    return `${this.directory}/node-${node}/dynamo.toml`;
  }

  /**
   * Starts a node that ends with this process at the latest, and waits until it serves HTTPS.
   * @param {number} node
   * @param {string[]} settings
   */
  async start(node, ...settings) {
    const command = [`${PROGRAMS}/dynamo-node`, "run", "--config", this.config(node)];
    command.push(
      ...["log.filter=error,audit=off", ...settings].map((setting) => `--set=${setting}`),
    );
    const child = spawn("setpriv", ["--pdeathsig=KILL", ...command], { stdio: "inherit" });
    this.#nodes.set(node, child);
    const signal = AbortSignal.timeout(PATIENCE_MS);
    while (!(await this.#answers(node, signal))) {
      if (child.exitCode !== null) throw new Error(`node ${node} did not start`);
      await setTimeout(50, undefined, { signal });
    }
  }

  /**
   * Starts a node behind a relay that takes its advertised address.
   * @param {number} node
   */
  startBehindRelay(node) {
    const front = this.#socket(QUIC_BASE + node);
    /** @type {Map<number, import("node:dgram").Socket>} */
    const senders = new Map();
    front.on("message", (packet, from) => {
      const passes = () => !(this.isCut && this.#nodes.has(from.port - RELAYED_BASE));
      const answer = (/** @type {Buffer} */ reply) =>
        passes() && front.send(reply, from.port, from.address);
      if (!senders.has(from.port)) senders.set(from.port, this.#socket(0).on("message", answer));
      if (passes()) senders.get(from.port)?.send(packet, RELAYED_BASE + node, HOST);
    });
    return this.start(node, `listen=${HOST}:${RELAYED_BASE + node}`);
  }

  /** @param {number} node */
  async kill(node) {
    const child = this.#nodes.get(node);
    if (child?.kill("SIGKILL")) await once(child, "exit");
  }

  /**
   * Runs the `dynamo` command. It rejects with `code` and `stdout` unless the exit code is 0.
   * @param {string[]} words
   */
  dynamo(...words) {
    return run("dynamo", ["--config", `${this.directory}/client/client.toml`, ...words]);
  }

  async remove() {
    for (const node of this.#nodes.keys()) await this.kill(node);
    for (const socket of this.#sockets) socket.close();
    rmSync(this.directory, { recursive: true });
  }

  /**
   * @param {number} node
   * @param {AbortSignal} signal
   * @returns {Promise<boolean>}
   */
  #answers(node, signal) {
    const options = { ca: readFileSync(this.#authority), signal, agent: false };
    return new Promise((resolve) => {
      const request = get(`${this.address(node)}healthz`, options, (response) => {
        resolve(response.resume().statusCode === 200);
      });
      request.on("error", () => resolve(false));
    });
  }

  /** @param {number} port */
  #socket(port) {
    const socket = createSocket("udp4").bind(port, HOST);
    this.#sockets.push(socket);
    return socket;
  }
}

/**
 * @param {string} program
 * @param {string[]} words
 */
function run(program, words) {
  return promisify(execFile)(`${PROGRAMS}/${program}`, words, { timeout: PATIENCE_MS });
}
