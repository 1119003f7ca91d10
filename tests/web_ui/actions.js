// Clicks through every action of the web UI that `gfs dev` prints, and checks each result with the shell.

const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const { Cluster } = require("./cluster");
const { Person, shown } = require("./person");

const ODD_NAMES = ["<script>alert(1)<", "bill\u202efdp.exe", "W".repeat(255), "a+b c%25#?&;\\'\".txt", "\u4e0a\u6d77.pdf", "two\nlines", "-rf"];

async function files(person, cluster) {
  const { tab } = person;
  await person.open("Files");
  await person.act("New directory", { name: "reports" }, "gfs mkdir /reports");
  await person.follow("reports");
  await person.inspect("empty-directory");
  const picture = await tab.screenshot({ caret: "initial" });
  await person.upload({ "notes.txt": "first\n<script>alert(1)</script>\n", "picture.png": picture, "empty": "" });
  await person.sees("Uploaded 3 of 3 files.");
  await person.upload({ "notes.txt": "second\n<script>alert(1)</script>\n" });
  await person.sees("Replace this file?");
  assert.match(cluster.run(["cat", "/reports/notes.txt"]), /^first/);
  await person.submit();
  await person.sees("Uploaded 1 of 1 file.");
  await tab.locator(`a[download][href$="id=${cluster.json("stat", "/reports/notes.txt")[0].id}"]`).waitFor();
  assert.match(await person.download("notes.txt"), /^second/);
  assert.equal(await person.download("empty"), "");

  fs.mkdirSync(`${cluster.directory}/2027/january`, { recursive: true });
  for (const name of ["plan.csv", "january/sales.csv"]) fs.writeFileSync(`${cluster.directory}/2027/${name}`, name);
  await person.drop(`${cluster.directory}/2027`);
  await person.sees("Uploaded 2 of 2 files.");
  assert.equal(cluster.run(["cat", "/reports/2027/january/sales.csv"]), "january/sales.csv");

  await person.follow("notes.txt");
  await tab.locator("pre", { hasText: "<script>alert(1)</script>" }).waitFor();
  await person.follow("picture.png");
  await tab.waitForFunction(() => document.querySelector("img.preview")?.naturalWidth > 0);
  await person.inspect("files");
  await tab.getByRole("link", { name: "Close the details" }).click();
  await tab.locator("#panel").waitFor({ state: "detached" });

  await person.ask("Rename notes.txt", { to: "picture.png" });
  await person.isRefused("exists");
  await person.close();
  await person.act("Rename notes.txt", { to: "minutes.txt" }, "gfs mv /reports/notes.txt /reports/minutes.txt");

  // Somebody else replaces the file while the dialog is open.
  await person.ask("Delete minutes.txt");
  cluster.put("/reports/minutes.txt", "third");
  await person.isRefused("replaced meanwhile");
  await person.close();
  await tab.reload();
  await person.act("Delete minutes.txt", {}, "gfs rm /reports/minutes.txt");

  await person.act("Settings 2027", { trash: "0s", "max-entries": "100" }, "gfs set /reports/2027 trash=0s max-entries=100");
  assert.equal(cluster.json("set", "/reports/2027")[0].max_entries, 100);
  await person.ask("Delete 2027", { typed: "2026" });
  await person.isRefused("type the name");
  await person.inspect("delete-for-good");
  await person.close();
  await person.act("Delete 2027", { typed: "2027" }, "gfs rm /reports/2027 -r");
  assert.deepEqual(cluster.json("ls", "/reports").map((entry) => entry.path), ["/reports/empty", "/reports/picture.png"]);
}

async function oddNames(person, cluster) {
  const { tab } = person;
  cluster.run(["mkdir", "/odd", "/many"]);
  cluster.run(["mkdir", ...Array.from({ length: 60 }, (_, index) => `/many/d${100 + index}`)]);
  await person.open("Files");
  await person.follow("odd");
  await person.upload(Object.fromEntries(ODD_NAMES.map((name) => [name, name])));
  await person.sees(`Uploaded ${ODD_NAMES.length} of ${ODD_NAMES.length} files.`);
  for (const name of ODD_NAMES) assert.equal(await person.download(name), name);
  assert.deepEqual((await tab.locator("a.row").allTextContents()).sort(), ODD_NAMES.map(shown).sort());
  await person.follow(ODD_NAMES[2]);
  await person.inspect("odd-names");
  for (const [index, name] of ODD_NAMES.entries()) {
    await person.act(`Rename ${shown(name)}`, { to: `${index}+` }, `/odd/${index}+`);
    assert.equal(cluster.run(["cat", `/odd/${index}+`]), name);
  }

  await person.open("Files");
  await person.follow("many");
  assert.equal(await tab.locator("a.row").count(), 50);
  await tab.getByRole("link", { name: "Next" }).click();
  await person.sees("d159");
  assert.equal(await tab.locator("a.row").count(), 10);
  // A refresh keeps the focus and what was typed.
  await tab.getByRole("searchbox").fill("d12");
  await person.sees("d120");
  cluster.run(["mkdir", "/many/d12-new"]);
  await person.sees("d12-new");
  assert.equal(await tab.evaluate(() => document.activeElement.value), "d12");
  // The focus stays with its file when rows move.
  await tab.getByRole("button", { name: "Delete d125" }).focus();
  cluster.run(["rm", "/many/d12-new"]);
  await tab.getByText("d12-new").waitFor({ state: "detached" });
  assert.equal(await tab.evaluate(() => document.activeElement.ariaLabel), "Delete d125");
}

async function trash(person, cluster) {
  cluster.put("/reports/gone", "gone");
  cluster.run(["rm", "/reports/gone", "/reports/empty"]);
  await person.open("Trash");
  await person.inspect("trash");
  await person.ask("Restore /reports/gone", { to: "/reports/picture.png" });
  await person.isRefused("exists already");
  await person.close();
  await person.act("Restore /reports/gone", {}, "gfs undelete /reports/gone --id=e");
  assert.equal(cluster.run(["cat", "/reports/gone"]), "gone");
  await person.act("Delete for good /reports/empty", { typed: "empty" }, "gfs trash empty --id=e");
  await person.ask("Empty the trash", { typed: "trash" });
  cluster.run(["rm", "/reports/gone"]);
  await person.submit();
  await person.sees("of the trash for good");
  assert.deepEqual(cluster.json("trash", "list", "/reports").map((entry) => entry.path), ["/reports/gone"]);
}

async function buckets(person, cluster) {
  await person.open("Buckets");
  await person.ask("New bucket", { name: "No_Bucket" });
  await person.isRefused("a name that S3 allows");
  await person.close();
  await person.act("New bucket", { name: "backups" }, "gfs mkdir /backups");
  await person.ask("Settings backups", { "max-bytes": "much" });
  await person.isRefused("is not a size");
  await person.close();
  await person.ask("Settings backups", { replication: "2", trash: "7d", "max-bytes": "1MiB" });
  await person.sees("gfs set /backups replication=2 trash=7d max-bytes=1MiB");
  await person.inspect("settings");
  await person.submit();
  await person.sees("Changed the settings of /backups.");
  const [{ replication, trash_ms, max_bytes }] = cluster.json("set", "/backups");
  assert.deepEqual([replication, trash_ms, max_bytes], [2, 7 * 86400000, 1 << 20]);

  await person.act("Settings backups", { "max-entries": "1" }, "gfs set /backups max-entries=1");
  await person.follow("backups");
  person.tab.expected = /status of 422/;
  await person.upload({ fits: Buffer.alloc(700000), "one-too-many": Buffer.alloc(24 << 20) });
  await person.dialog.locator(".failure", { hasText: /quota|limit/ }).waitFor();
  await person.close();
  await person.sees("Uploaded 1 of 2 files.");
  await person.open("Buckets");
  await person.inspect("buckets");
  await person.ask("Delete backups");
  await person.isRefused("not empty");
  await person.close();
  cluster.run(["rm", "/backups/fits"]);
  await person.act("Delete backups", {}, "gfs rm /backups");
}

async function versions(person, cluster) {
  const { tab } = person;
  cluster.run(["mkdir", "/site"]);
  await person.open("Buckets");
  await person.ask("Settings site", { versions: "on", public: "read", expire: "30d" });
  await person.sees("gfs set /site versions=on public=read expire=30d");
  await person.dialog.locator("[name=accepted]").check();
  await person.inspect("bucket-settings");
  await person.submit();
  await person.sees("Changed the settings of /site.");
  const [{ bucket }] = cluster.json("set", "/site");
  assert.deepEqual([bucket.public, bucket.expire_days], ["read", 30]);
  await tab.getByRole("link", { name: "Details site" }).click();
  await person.sees("objects expire after 30 days");
  await person.inspect("bucket");

  for (const content of ["first", "second"]) cluster.put("/site/index", content);
  cluster.run(["rm", "/site/index"]);
  await tab.getByRole("link", { name: "Objects" }).click();
  await tab.getByRole("link", { name: "Versions of index" }).click();
  await person.sees("Older versions");
  const oldest = await tab.locator("#panel li code").last().textContent();
  assert.equal(await person.download(`version ${oldest}`), "first");
  await person.act(`Restore version ${oldest}`, {}, `gfs undelete /site/index --id=${oldest}`);
  assert.equal(cluster.run(["cat", "/site/index"]), "first");
  await tab.locator("#panel .preview", { hasText: "first" }).waitFor();
  await person.inspect("versions");
  cluster.run(["rm", "-r", "/site"]);
}

async function keys(person, cluster) {
  await person.open("Keys");
  await person.ask("New key");
  await person.isRefused("at least one path");
  await person.close();
  await person.act("New key", { read: "/reports\n/odd", write: "/many" }, "gfs key create --read=/reports --read=/odd --write=/many");
  const [id, secret] = await person.secrets();
  await person.dialog.getByRole("button", { name: "Copy" }).nth(1).click();
  assert.equal(await person.tab.evaluate(() => navigator.clipboard.readText()), secret);
  await person.inspect("secret");
  await person.close();
  await person.sees(id);
  assert.ok(!(await person.tab.content()).includes(secret));
  await person.inspect("keys");
  await person.act(`Remove ${id}`, { typed: id }, `gfs key remove ${id}`);
  assert.deepEqual(cluster.json("key", "list"), []);
}

async function users(person, cluster) {
  const tokenFile = (name, token) => (fs.writeFileSync(`${cluster.directory}/${name}`, token, { mode: 0o600 }), ["--token-file", `${cluster.directory}/${name}`]);
  const newToken = async (name) => [tokenFile(name, (await person.secrets())[0]), await person.close()][0];
  await person.open("Users");
  await person.act("Add user", { name: "ann", uid: "1001" }, "gfs user add ann --uid=1001");
  const old = await newToken("ann-old");
  await person.ask("Add user", { name: "bob", uid: "1001" });
  await person.sees("ann has the uid 1001 too");
  await person.inspect("add-user");
  await person.dialog.getByRole("checkbox").check();
  await person.submit();
  await newToken("bob");
  await person.act("Add user", { name: "wall", kind: "monitor" }, "gfs user add wall --monitor");
  const wall = await newToken("wall");
  await person.act("New token ann", { typed: "ann" }, "gfs user add ann --replace");
  const ann = await newToken("ann");
  assert.throws(() => cluster.run(["whoami", ...old]));
  await person.inspect("users");
  assert.equal(await person.tab.getByRole("button", { name: "Remove dev" }).count(), 0);

  await person.open("Keys");
  await person.act("New key", { read: "/reports", user: "bob" }, "--user=bob");
  await person.close();
  await person.open("Users");
  await person.act("Remove bob", { typed: "bob" }, "gfs user remove bob");
  assert.deepEqual(cluster.json("key", "list"), []);

  for (const [token, screens] of [[ann, "Overview,Servers,Disks,Files,Buckets,Trash,Locks,Share links"], [wall, "Overview,Servers,Disks"]]) {
    const other = await Person.at((await cluster.start(["page", ...token])).page, person.browser, cluster, "other");
    assert.equal((await other.tab.locator(".sidebar .label").allTextContents()).join(), screens);
    if (token === ann) {
      await other.open("Files");
      await other.ask("New directory", { name: "mine" });
      await other.isRefused(/may not|denied/);
    }
    await other.tab.context().close();
  }
}

async function locks(person, cluster) {
  const path = `/${ODD_NAMES[0]}.lock`;
  const lock = (script) => cluster.start(["lock", path], ["--", "sh", "-c", script]);
  await person.open("Locks");
  await person.sees("No file is locked");
  const { token, child } = await lock('echo "{\\"token\\": $GFS_LOCK_TOKEN}"; exec sleep 600');
  const [ended, next] = [once(child, "exit"), lock('echo "{\\"token\\": $GFS_LOCK_TOKEN}"')];
  await person.tab.locator("tr", { hasText: path }).getByText("waiting").waitFor();
  await person.inspect("locks");
  const session = `k${cluster.json("locks", path)[0].session}`;
  await person.ask(`Evict the holder ${session}`, { typed: session });
  await person.dialog.locator("#preview code", { hasText: `gfs locks --end=${session}` }).waitFor();
  await person.inspect("end-holder");
  await person.submit();
  assert.equal((await ended)[0], 76);
  assert.ok((await next).token > token);
  await person.sees("No file is locked");
}

async function servers(person, cluster) {
  const listed = () => cluster.json("server", "list").find(({ server }) => server === 1);
  await person.open("Servers");
  await person.follow("s1");
  await person.ask("Drain");
  await person.sees("gfs ok-to-stop s1");
  await person.inspect("drain");
  await person.submit();
  await person.sees("Drained: safe to remove.");
  await person.inspect("servers");
  await person.act("Cancel drain", {}, "gfs server drain s1 --cancel");
  await person.act("Maintenance", { time: "2h" }, "gfs server maintenance s1 2h");
  assert.ok(!listed().draining && listed().maintenance_ms > 3600000);
  await person.act("End maintenance", {}, "gfs server maintenance s1 --end");
  assert.equal(listed().maintenance_ms, null);
}

async function disks(person, cluster) {
  const { directory } = cluster.json("disk", "list", "s1")[0];
  await person.open("Disks");
  await person.follow(`s1 ${directory}`);
  await person.act("Drain", {}, `gfs disk drain s1 ${directory} --no-wait`);
  await person.sees("Drained: safe to remove.");
  await person.inspect("disks");
  await person.act("Undrain", {}, `gfs disk undrain s1 ${directory}`);
  await person.act("Scrub", {}, `gfs scrub s1 ${directory} --no-wait`);
  assert.equal(cluster.json("disk", "list", "s1")[0].state, "ok");
}

// Real faults, and the names behind their health checks.
async function healthChecks(person, cluster) {
  const { tab } = person;
  cluster.run(["set", "/many", "max-entries=10"]);
  assert.throws(() => cluster.run(["mkdir", "/many/more"]));
  await person.open("Overview");
  await person.inspect("overview");
  await tab.getByRole("link", { name: "Show the directories" }).click();
  await person.act("Settings /many", { "max-entries": "" }, "gfs set /many max-entries=none");
  await person.sees("No quota is full");
  for (const { role, pid } of cluster.processes) if (role === "chunkserver") process.kill(pid, "SIGKILL");
  await person.open("Overview");
  await person.sees("Some files can't be read.");
  await person.inspect("overview-red");
  await tab.locator("[data-light=chunks_unreadable]").getByRole("link", { name: "Show the files" }).first().click();
  await tab.locator("tr", { hasText: "/reports/picture.png" }).getByText("unreadable").waitFor();
  await person.inspect("affected");
}

// Another browser gets nothing with the link, and another website on this machine nothing with the user's browser.
async function strangers(person, cluster) {
  assert.ok(!fs.readFileSync(`${cluster.directory}/cluster.json`, "utf8").includes("code="), "others may read the link");
  const second = await person.browser.newTab(cluster.page);
  second.expected = /status of 403/;
  assert.equal((await second.goto(cluster.page)).status(), 403);
  await second.context().close();

  const home = new URL("./", cluster.page).href;
  const cookies = [];
  const site = http.createServer((request, response) => {
    cookies.push(request.headers.cookie);
    response.writeHead(200, { "content-type": "text/html" }).end(`<iframe src="${home}"></iframe>
      <form method="post" action="${home}act"><input name="do" value="mkdir"><input name="in" value="/"><input name="name" value="foreign"><button>Go</button></form>`);
  });
  await once(site.listen(0, "127.0.0.1").unref(), "listening");
  const tab = await person.tab.context().newPage();
  await tab.goto(`http://127.0.0.1:${site.address().port}/`);
  assert.equal(await tab.frameLocator("iframe").locator("#app").count(), 0);
  assert.equal(await tab.evaluate((home) => fetch(home, { credentials: "include" }).then(() => "read", () => "refused"), home), "refused");
  await tab.getByRole("button").click();
  await tab.getByText("This request comes from another website.").waitFor();
  assert.ok(cookies.length > 0 && cookies.every((cookie) => cookie === undefined));
  await tab.close();
}

async function masters(person, cluster, secured) {
  const address = `http://${cluster.masters[1]}/`;
  const tab = await person.browser.newTab(address);
  tab.expected = secured ? /status of 403/ : null;
  await tab.goto(address);
  await tab.getByText(secured ? "This cluster needs a token" : "All files can be read.").waitFor();
  await person.browser.inspect(tab, `${person.label}-master`);
  await tab.context().close();
}

// A page turns grey when its server hangs, recovers by itself, and turns grey when its server ends.
async function staleness(person, cluster) {
  const { page, child } = await cluster.start(["page"]);
  const other = await Person.at(page, person.browser, cluster, person.label);
  other.tab.expected = /ERR_CONNECTION_|ERR_EMPTY_RESPONSE/;
  child.kill("SIGSTOP");
  try {
    await other.sees("The page is not up to date.");
  } finally {
    child.kill("SIGCONT");
  }
  await other.tab.locator("body:not(.stale)").waitFor();
  child.kill();
  await other.sees("The page can't be refreshed.");
  await other.inspect("stale");
  await other.tab.context().close();
}

async function https(person, cluster) {
  const pem = `${cluster.directory}/page.pem`;
  const request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=page -addext subjectAltName=IP:127.0.0.1";
  execFileSync("openssl", [...request.split(" "), "-keyout", pem, "-out", pem], { stdio: "pipe" });
  const { page } = await cluster.start(["page", "--tls-cert", pem]);
  const other = await Person.at(page, person.browser, cluster, "https", { ignoreHTTPSErrors: true });
  assert.ok(page.startsWith("https://") && (await other.tab.context().cookies())[0].secure);
  await other.open("Files");
  await other.act("New directory", { name: "encrypted" }, "gfs mkdir /encrypted");
  cluster.run(["stat", "/encrypted"]);
  await other.tab.context().close();
}

async function clickThrough(browser, { secured }) {
  await Cluster.with(secured ? ["--secured"] : [], async (cluster) => {
    const person = await Person.at(cluster.page, browser, cluster, secured ? "secured" : "unsecured");
    // The screens look the same in both clusters, so the unsecured one skips most screenshots.
    if (!secured) person.inspect = async (name) => name.startsWith("overview") && Person.prototype.inspect.call(person, name);
    const steps = [strangers, files, oddNames, trash, locks, buckets, versions, keys, secured ? users : staleness, https, servers, disks, masters, healthChecks];
    for (const step of steps) {
      console.log(`  ${step.name}`);
      await step(person, cluster, secured).catch(async (error) => {
        await person.tab.screenshot({ path: `${process.env.OUTPUT}/failure.png`, caret: "initial" });
        throw error;
      });
    }
    await person.tab.context().close();
  });
}

module.exports = { clickThrough };
