// A cluster of `gfs dev` or `gfs single` in a temporary directory, and the programs that use it.

const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const readline = require("node:readline");

const { GFS_BIN, OUTPUT } = process.env;
// Below the ports of the demo and the integration tests, and those that the kernel hands out.
const PORTS = { first: 16000, last: 17000, step: 20 };

// A server on the port, or null if the port is in use.
function listen(port) {
  const server = net.createServer().listen(port, "127.0.0.1");
  return once(server, "listening").then(() => server, () => null);
}

async function isFree(port) {
  const server = await listen(port);
  if (server) await new Promise((resolve) => server.close(resolve));
  return server !== null;
}

// Returns the first port of a free range. Its last port stays bound until this process ends, which keeps other runs away.
async function reservePorts() {
  for (let first = PORTS.first; first < PORTS.last; first += PORTS.step) {
    const reservation = await listen(first + PORTS.step - 1);
    if (!reservation) continue;
    reservation.unref();
    const ports = Array.from({ length: PORTS.step - 1 }, (_, index) => isFree(first + index));
    if ((await Promise.all(ports)).every(Boolean)) return first;
  }
  throw new Error("no ports are free");
}

class Cluster {
  children = [];
  directory = fs.mkdtempSync(`${OUTPUT}/cluster-`);
  // The tokens and settings of whoever runs the test stay out.
  env = { HOME: this.directory, GFS_PARENT_PID: process.pid };

  // Runs `use` with a cluster that has these flags of `gfs dev`.
  static with(flags, use) {
    return Cluster.withEmpty(async (cluster, port) => {
      const dev = ["dev", "--dir", cluster.directory, "--port", port, "--s3", 0, "--shadows", 0, ...flags];
      Object.assign(cluster, await cluster.start(dev));
      cluster.env.GFS_MASTERS = cluster.masters.join(",");
      if (flags.includes("--secured")) cluster.env.GFS_TOKEN_FILE = `${cluster.directory}/token`;
      await use(cluster);
    });
  }

  // Runs `use` with a `gfs single` that has this root key, started with a command line of MinIO.
  static withSingle({ id, secret }, flags, use) {
    return Cluster.withEmpty(async (cluster, port) => {
      const addresses = ["--address", `127.0.0.1:${port}`, "--console-address", `127.0.0.1:${port + 1}`];
      const args = ["server", cluster.directory, ...addresses, "--master-port", port + 2, "--chunkserver-port", port + 3, ...flags];
      const env = { ...cluster.env, MINIO_ROOT_USER: id, MINIO_ROOT_PASSWORD: secret };
      const child = spawn(GFS_BIN, args.map(String), { env, stdio: ["ignore", "ignore", "pipe"] });
      cluster.children.push(child);
      cluster.page = await new Promise((resolve, reject) => {
        readline.createInterface(child.stderr).on("line", (line) => {
          if (line.includes("serving the web UI")) resolve(line.match(/https?:[^ ]*\//)[0]);
          if (line.includes("without the web UI")) reject(new Error(line));
        });
        child.on("exit", () => reject(new Error("gfs single has ended")));
      });
      cluster.env.GFS_TOKEN_FILE = `${cluster.directory}/token`;
      await use(cluster);
    });
  }

  static async withEmpty(use) {
    const cluster = new Cluster();
    try {
      await use(cluster, await reservePorts());
    } finally {
      const running = cluster.children.filter((child) => child.exitCode === null && child.signalCode === null);
      await Promise.all(running.map((child) => (child.kill(), once(child, "exit"))));
      fs.rmSync(cluster.directory, { recursive: true });
    }
  }

  // Starts a command that keeps running. Returns its first line of JSON, and its process as `child`. `last` follows all flags.
  async start(args, last = []) {
    const child = spawn(GFS_BIN, [...args.map(String), "--json", ...last], { env: this.env, stdio: ["ignore", "pipe", "pipe"] });
    this.children.push(child);
    let complaints = "";
    child.stderr.on("data", (text) => (complaints += text));
    for await (const line of readline.createInterface(child.stdout)) return { ...JSON.parse(line), child };
    throw new Error(`gfs ${args.join(" ")} has ended: ${complaints}`);
  }

  run(args, input = "") {
    return execFileSync(GFS_BIN, args, { env: this.env, input, encoding: "utf8", stdio: "pipe" });
  }

  json(...args) {
    return this.run([...args, "--json"]).split("\n").filter(Boolean).map((line) => JSON.parse(line));
  }

  put(path, content) {
    this.run(["put", "--force", "-", path], content);
  }
}

module.exports = { Cluster };
