// Sets an erasure code in the web UI, and follows a file until it is coded.

const assert = require("node:assert/strict");
const crypto = require("node:crypto");
const { Cluster } = require("./cluster");
const { Person } = require("./person");

const MIB = 1 << 20;

// Sets the code of /archive, and waits for a text in the overview.
async function setCode(person, fields, command, text) {
  await person.open("Files");
  await person.act("Settings archive", fields, command);
  await person.open("Overview");
  await person.tab.locator("#coding", { hasText: text }).waitFor();
}

async function showFilm(person) {
  await person.open("Files");
  await person.follow("archive");
  await person.follow("film");
}

async function codeFiles(browser) {
  await Cluster.with(["--masters", 1, "--chunk-size", "1MiB"], async (cluster) => {
    const film = crypto.randomBytes(2 * MIB).toString("hex");
    cluster.run(["mkdir", "/archive"]);
    cluster.put("/archive/film", film);
    cluster.put("/archive/note", "short");
    const person = await Person.at(cluster.page, browser, cluster, "coding");

    await setCode(person, { code: "4+2", after: "0s" }, "after=0s", "4+2 needs 6 chunkservers");
    await person.inspect("blocked");
    await showFilm(person);
    await person.sees(/Chunk 0: .*4\+2 needs 6 chunkservers/);

    await setCode(person, { code: "2+2" }, "code=2+2", /in 4 chunks.*Saved3\.9 MiB.*Too short/);
    await person.inspect("overview");
    await showFilm(person);
    await person.sees("4 of 4, as 2+2");
    await person.inspect("file");
    assert.ok((await person.download("film")) === film);
    await person.tab.context().close();
  });
}

module.exports = { codeFiles };
