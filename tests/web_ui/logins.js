// The web UI at a fixed address: two users at once, and the root key of `gfs single`.

const assert = require("node:assert/strict");
const { spawn } = require("node:child_process");
const { on, once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const { setTimeout: sleep } = require("node:timers/promises");
const { Cluster } = require("./cluster");
const { Person } = require("./person");

const ODD_NAME = "c+d %25&\n.txt";
const names = (person) => person.tab.locator("#listing tbody a.row").allTextContents();
const checkbox = (person, name) => person.tab.getByRole("checkbox", { name: `Select ${name}`, exact: true });

function signal(processes, name) {
  for (const { pid } of processes) process.kill(pid, name);
}

async function makeShareLink(person) {
  await person.ask("Share", { seconds: "3600" });
  await person.inspect("share");
  await person.submit();
  const link = await person.dialog.locator(".secret code").textContent();
  await person.inspect("share-link");
  await person.close();
  return link;
}

async function rights({ boss, ann, cluster }) {
  assert.ok((await boss.screens()).includes("Users"));
  assert.deepEqual(await ann.screens(), ["Overview", "Servers", "Disks", "Files", "Buckets", "Trash", "Locks", "Share links"]);
  await boss.sees(/iB usable/);
  await boss.inspect("overview");
  await Promise.all([boss.open("Files"), ann.open("Files")]);
  await ann.ask("New directory", { name: "team" });
  await ann.isRefused(/denied/i);
  await ann.close();
  await boss.act("New directory", { name: "team" }, "gfs mkdir /team");
  cluster.run(["chown", "1001", "/team"]);
  await Promise.all([boss.follow("team"), ann.follow("team")]);
  await ann.upload({ "a.txt": "22", "b.txt": "333", [ODD_NAME]: "1" });
  await ann.sees("Uploaded 3 of 3");
  assert.equal(await boss.download("b.txt"), "333");
}

// A bookmark, and the address of somebody else's screen, both lead to the own session.
async function addresses({ boss, ann, page }) {
  for (const address of [page, boss.tab.url()]) {
    await ann.tab.goto(address, { waitUntil: "commit" });
    await ann.tab.locator(".who", { hasText: "ann" }).waitFor();
  }
  await ann.sees("b.txt");
}

async function replacing({ boss, cluster }) {
  const upload = (content) => boss.upload({ one: content, two: content, three: content });
  const stored = () => ["one", "two", "three"].map((name) => cluster.run(["cat", `/again/${name}`])).join("");
  const choose = (name) => boss.dialog.getByRole("button", { name, exact: true }).click();
  const ends = async (count) => {
    await boss.sees(`Uploaded ${count} of 3`);
    await boss.tab.evaluate(() => document.querySelector(".toast")?.remove());
  };
  cluster.run(["mkdir", "/again"]);
  for (const name of ["one", "three"]) cluster.put(`/again/${name}`, "a");
  await boss.open("Files");
  await boss.follow("again");
  await upload("b");
  await boss.sees("Replace this file?");
  await boss.inspect("replace-all");
  await choose("Skip all");
  await ends(1);
  assert.equal(stored(), "aba");
  await upload("c");
  await choose("Skip");
  await boss.sees("/again/two");
  await choose("Replace all");
  await ends(2);
  assert.equal(stored(), "acc");

  // Without a trash, one typed name is the consent for all.
  cluster.run(["set", "/again", "trash=0s"]);
  await upload("d");
  await choose("Replace all");
  assert.equal(stored(), "acc");
  await boss.fill({ typed: "one" });
  await choose("Replace all");
  await ends(3);
  assert.equal(stored(), "ddd");
}

async function strangers({ ann, page }) {
  const cookies = [];
  const site = http.createServer((request, response) => {
    cookies.push(request.headers.cookie);
    response.setHeader("content-type", "text/html");
    response.end(`<form method=post action="${page}"><button>in</button><button formaction="${new URL("logout", ann.tab.url())}">out</button></form>`);
  });
  await once(site.listen(0, "127.0.0.1").unref(), "listening");
  const tab = await ann.tab.context().newPage();
  for (const name of ["in", "out"]) {
    await tab.goto(`http://127.0.0.1:${site.address().port}/`);
    await tab.getByRole("button", { name }).click();
    await tab.getByText("This request comes from another website.").waitFor();
  }
  assert.ok(cookies.length > 0 && cookies.every((cookie) => !cookie?.includes("gfs-page")));
  await tab.close();
}

async function sortBy(person, column, direction) {
  await person.tab.locator("th").getByRole("link", { name: column }).click();
  await person.tab.locator(`th[aria-sort=${direction}]`, { hasText: column }).waitFor();
}

async function sorting({ ann, boss, cluster }) {
  const orders = [["Size", "descending", "bac"], ["Size", "ascending", "cab"], ["Modified", "descending", "cba"], ["Name", "ascending", "abc"]];
  await checkbox(ann, "a.txt").check();
  for (const [column, direction, initials] of orders) {
    await sortBy(ann, column, direction);
    assert.equal((await names(ann)).map((name) => name[0]).join(""), initials);
    assert.ok(await checkbox(ann, "a.txt").isChecked(), "the selection follows its row");
  }
  // The order covers all pages.
  const local = `${cluster.directory}/many`;
  fs.mkdirSync(local);
  for (let size = 1; size <= 52; size++) fs.writeFileSync(`${local}/${size}`, "x".repeat(size));
  cluster.run(["put", "-r", local, "/many"]);
  await boss.open("Files");
  await boss.follow("many");
  await sortBy(boss, "Size", "descending");
  await boss.tab.getByRole("link", { name: "Next" }).click();
  await boss.sees("Rows 51 to 52");
  assert.deepEqual(await names(boss), ["2", "1"]);
}

async function tags({ ann, cluster }) {
  await ann.follow("b.txt");
  await ann.act("Tags and type", { type: "text/csv", tags: "team=blue\nstate=draft" }, "team=blue state=draft --content-type=text/csv");
  await ann.sees("state=draft");
  await ann.inspect("panel");
  await ann.ask("Tags and type", { tags: "no value" });
  await ann.isRefused("NAME=VALUE");
  await ann.inspect("tags");
  await ann.close();
  await ann.act("Tags and type", { tags: "team=red" }, "gfs tag /team/b.txt team=red --remove=state");
  assert.deepEqual(cluster.json("tag", "/team/b.txt"), [{ path: "/team/b.txt", content_type: "text/csv", tags: { team: "red" } }]);
}

async function sharing(team) {
  team.link = await makeShareLink(team.ann);
  assert.equal(await (await fetch(team.link)).text(), "333");
  await team.ann.tab.getByRole("link", { name: "Close the details" }).click();
  await team.ann.tab.locator("#panel").waitFor({ state: "detached" });
}

async function selection({ ann, cluster }) {
  await checkbox(ann, "all").check();
  await checkbox(ann, "b.txt").uncheck();
  await ann.inspect("selection");
  const [downloads, contents] = [on(ann.tab, "download", { signal: AbortSignal.timeout(60000) }), []];
  await ann.tab.getByRole("button", { name: "Download selected" }).click();
  for await (const [download] of downloads) if (contents.push(fs.readFileSync(await download.path(), "utf8")) === 2) break;
  assert.deepEqual(contents.sort(), ["1", "22"]);

  await ann.ask("Delete selected");
  await ann.inspect("delete-selected");
  cluster.run(["chmod", "600", `/team/${ODD_NAME}`]);
  await ann.isRefused("has changed meanwhile");
  await ann.close();
  assert.equal(cluster.json("ls", "/team").length, 3);
  cluster.run(["set", "/team", "trash=0s"]);
  await ann.act("Delete selected", { typed: "delete" }, "gfs rm /team/a.txt");
  assert.equal(cluster.json("ls", "/team").length, 1);
}

async function slowRequests({ boss, cluster }) {
  const chunkservers = cluster.processes.filter(({ role }) => role === "chunkserver");
  signal(chunkservers, "SIGSTOP");
  const ended = once(spawn(process.env.GFS_BIN, ["cat", "/team/b.txt"], { env: cluster.env, stdio: "ignore" }), "exit");
  await sleep(3000);
  signal(chunkservers, "SIGCONT");
  await ended;
  await boss.open("Slow requests");
  await boss.inspect("slow");
  await boss.tab.getByRole("link", { name: "gfs cat" }).click();
  await boss.sees("Verdict:");
  await boss.inspect("trace");
}

async function revocation({ boss, ann, link }) {
  await boss.open("Users");
  await boss.act("Remove ann", { typed: "ann" }, "gfs user remove ann");
  await ann.sees("You are not logged in");
  await ann.inspect("unknown-login");
  assert.equal((await fetch(link)).status, 404);
}

async function expiry({ boss, ann, cluster }) {
  await boss.act("Add user", { name: "guest", uid: "1002", expires: "90d" }, "--expires=90d");
  await ann.logIn({ token: (await boss.secrets())[0] });
  await boss.close();
  await ann.tab.locator(".who", { hasText: "guest" }).waitFor();
  cluster.run(["user", "renew", "guest", "--expires", "5s"]);
  await ann.tab.locator("#login").waitFor();
  await boss.sees("expired");
  await boss.inspect("users");
}

async function confinement({ ann, cluster, page }) {
  await ann.tab.goto(page);
  await ann.logIn({ token: cluster.run(["user", "add", "web", "--uid=1001", "--directory=/team"]).trim() });
  await ann.sees("b.txt");
  assert.ok(!(await ann.screens()).includes("Overview"));
  await ann.tab.getByRole("button", { name: "Log out" }).click();
  await ann.tab.locator("#login").waitFor();
}

async function noLeader({ boss, cluster }) {
  await boss.open("Overview");
  const masters = cluster.processes.filter(({ role }) => role === "master").slice(1);
  signal(masters, "SIGKILL");
  await boss.sees(/only 1 of 3 masters answer/);
  for (const address of cluster.masters.slice(1)) await boss.sees(address);
  await boss.inspect("no-leader");
}

async function logout({ boss }) {
  const screen = boss.tab.url();
  await boss.tab.getByRole("button", { name: "Log out" }).click();
  await boss.tab.locator("#login").waitFor();
  await boss.tab.goto(screen);
  await boss.tab.locator("#login").waitFor();
}

// Two tabs show the login form, as after a restart, and the user logs in in both.
async function twoLogins({ ann, cluster, page }) {
  const token = cluster.run(["user", "add", "twice", "--uid=1003"]).trim();
  const other = new Person(ann.browser, cluster, await ann.tab.context().newPage(), ann.label);
  for (const { tab } of [ann, other]) await tab.goto(page, { waitUntil: "networkidle" });
  for (const person of [ann, other]) await person.logIn({ token });
  const inHistory = other.tab.url();
  assert.notEqual(inHistory, ann.tab.url());
  await other.tab.close();
  await ann.tab.getByRole("button", { name: "Log out" }).click();
  await ann.tab.locator("#login").waitFor();
  await ann.tab.goto(inHistory);
  await ann.tab.locator("#login").waitFor();
}

async function rateLimit(root) {
  root.tab.expected = /status of (403|429)/;
  for (let attempt = 0; attempt < 11; attempt++) await root.logIn({ id: "guess", secret: "wrong" });
  await root.sees("Too many logins have failed.");
  await root.inspect("rate-limit");
}

async function logInAsTeam(browser) {
  await Cluster.with(["--secured"], async (cluster) => {
    const { page } = await cluster.start(["ui", "--login", "--listen", "127.0.0.1:0"]);
    const team = { cluster, page };
    for (const [name, flag] of [["boss", "--admin"], ["ann", "--uid=1001"]]) {
      team[name] = await Person.atLoginForm(page, browser, cluster, "logins");
      await team[name].logIn({ token: cluster.run(["user", "add", name, flag]).trim() });
    }
    for (const step of [rights, addresses, strangers, sorting, tags, sharing, selection, slowRequests, revocation, expiry, confinement, twoLogins, replacing, noLeader, logout]) {
      console.log(`  ${step.name}`);
      await step(team).catch(async (error) => {
        for (const name of ["boss", "ann"]) await team[name].tab.screenshot({ path: `${process.env.OUTPUT}/failure-${name}.png`, caret: "initial" });
        throw error;
      });
    }
    await Promise.all([team.boss.tab.context().close(), team.ann.tab.context().close()]);
  });
}

async function logInWithRootKey(browser) {
  const key = { id: "minio-admin", secret: "p@ss word+1" };
  await Cluster.withSingle(key, ["--tls-names", "127.0.0.1"], async (cluster) => {
    const root = await Person.atLoginForm(cluster.page, browser, cluster, "single", { ignoreHTTPSErrors: true });
    await root.inspect("login");
    await root.logIn(key);
    assert.ok((await root.tab.context().cookies())[0].secure);
    assert.deepEqual(await root.screens(), ["Overview", "Servers", "Disks", "Files", "Buckets", "Share links"]);
    await root.sees(/iB usable/);
    await root.open("Buckets");
    await root.act("New bucket", { name: "photos" }, "gfs mkdir /photos");
    await root.act("Settings photos", { versions: "on" }, "gfs set /photos versions=on");
    await root.inspect("buckets");
    await root.follow("photos");
    await root.upload({ "cat.txt": "first" });
    await root.sees("Uploaded 1 of 1");
    cluster.put("/photos/cat.txt", "second");
    await root.follow("cat.txt");
    await root.act(/^Restore version/, {}, "gfs undelete");
    await root.tab.locator("pre.preview", { hasText: "first" }).waitFor();
    assert.equal(await (await root.tab.request.get(await makeShareLink(root))).text(), "first");

    const stranger = await Person.atLoginForm(cluster.page, browser, cluster, "single", { ignoreHTTPSErrors: true });
    await rateLimit(stranger);
    await stranger.tab.context().close();

    cluster.run(["key", "remove", key.id]);
    await root.logIn({ token: fs.readFileSync(cluster.env.GFS_TOKEN_FILE, "utf8").trim() });
    await root.sees("cat.txt");
    assert.ok((await root.screens()).includes("Keys"));
    await root.tab.context().close();
  });
}

module.exports = { logInAsTeam, logInWithRootKey };
