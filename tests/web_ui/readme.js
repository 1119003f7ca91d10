// The picture of the README: the overview of a running cluster that stores and reads files.

const { randomBytes } = require("node:crypto");
const fs = require("node:fs");
const { setTimeout: sleep } = require("node:timers/promises");
const { Cluster } = require("./cluster");
const { Person } = require("./person");

const { OUTPUT, LOAD_SECONDS = 270 } = process.env;

async function shootReadme(browser) {
  await Cluster.with(["--secured"], async (cluster) => {
    const copy = `${cluster.directory}/copy`;
    cluster.run(["put", "-r", `${__dirname}/../../docs`, "/manual"]);
    cluster.run(["set", "/", "trash=30s"]);
    const { page } = await cluster.start(["ui", "--login", "--listen", "127.0.0.1:0"]);
    const person = await Person.atLoginForm(page, browser, cluster, "readme", { viewport: { width: 1280, height: 1024 } });
    for (let round = 0, end = Date.now() + LOAD_SECONDS * 1000; Date.now() < end; round++) {
      const path = `/data-${round % 16}`;
      cluster.put(path, randomBytes(Math.round((3 + 2 * Math.sin(round / 12)) * 2 ** 20)));
      for (let read = 0; read < 2; read++) {
        cluster.run(["get", path, copy]);
        fs.rmSync(copy);
      }
      await sleep(2000);
    }
    await person.logIn({ token: cluster.run(["user", "add", "ann", "--admin"]).trim() });
    await person.sees("All files can be read.");
    await person.tab.screenshot({ path: `${OUTPUT}/readme.png`, caret: "initial" });
    await person.tab.context().close();
  });
}

module.exports = { shootReadme };
