// An administrator sets up a team in `gfs ui --login`: private buckets, permissions, users, keys and share links.

const assert = require("node:assert/strict");
const { Cluster } = require("./cluster");
const { Person } = require("./person");

const modeOf = (cluster, path) => parseInt(cluster.json("stat", path)[0].mode, 8);
const details = async (person, name) => {
  await person.tab.getByRole("link", { name: `Details ${name}`, exact: true }).click();
  await person.tab.locator("#panel h2", { hasText: name }).waitFor();
};

// Like `Person.act`, and takes screenshots of the dialog.
async function actAndInspect(person, name, button, fields, command) {
  await person.ask(button, fields);
  await person.dialog.locator("#preview code", { hasText: command }).waitFor();
  await person.inspect(name);
  await person.submit();
  await person.dialog.locator("form").waitFor({ state: "detached" });
}

async function share(person, name) {
  await person.follow(name);
  await person.ask("Share", { seconds: "604800" });
  await person.sees("The link is paused from then on");
  if (name === "offer.txt") await person.inspect("share");
  await person.submit();
  const link = await person.dialog.locator(".secret code").textContent();
  await person.close();
  return link;
}

async function privateBuckets({ boss, cluster }) {
  cluster.run(["mkdir", "/handbook"]);
  cluster.run(["chmod", "755", "/handbook"]);
  await boss.open("Buckets");
  await actAndInspect(boss, "new-bucket", "New bucket", { name: "team" }, "(umask 027; gfs mkdir /team)");
  assert.equal(modeOf(cluster, "/team"), 0o750);
  await actAndInspect(boss, "private", "Make them private", {}, "gfs set / private=on");
  cluster.run(["mkdir", "/payroll"]);
  assert.equal(modeOf(cluster, "/payroll") & 0o7, 0);
  await boss.act("Turn off", {}, "gfs set / private=off");
  await boss.sees("Make them private");
}

async function newUser({ boss, ann }) {
  await boss.open("Users");
  await boss.act("Add user", { name: "ann", uid: "1001", groups: "2000", expires: "2d" }, "gfs user add ann");
  const [token] = await boss.secrets();
  await boss.dialog.locator("p", { hasText: "/handbook" }).waitFor();
  await boss.inspect("new-user");
  await boss.close();
  await ann.logIn({ token });
  await ann.tab.locator(".who", { hasText: "expires in" }).waitFor();
}

async function permissions({ boss, ann, cluster }) {
  await boss.open("Buckets");
  await details(boss, "team");
  await actAndInspect(boss, "permissions", "Permissions", { owner: "ann", group: "2000", mode: "2770" }, "gfs chmod 2770 /team");
  await boss.sees("group 2000 can write");
  await boss.inspect("buckets");

  await ann.open("Files");
  await ann.follow("team");
  await ann.act("New directory", { name: "plans" }, "gfs mkdir /team/plans");
  assert.equal(modeOf(cluster, "/team/plans") & 0o2070, 0o2070);
  await details(ann, "plans");
  await ann.act("Permissions", { mode: "2750" }, "gfs chmod 2750 /team/plans");
  await ann.tab.locator("#panel code", { hasText: "rwxr-s---" }).waitFor();
}

async function shareLinks(team) {
  const { boss, ann } = team;
  await ann.upload({ "offer.txt": "offer", "prices.txt": "prices" });
  await ann.sees("Uploaded 2 of 2");
  team.prices = await share(ann, "prices.txt");
  const offer = await share(ann, "offer.txt");
  assert.equal(await (await fetch(offer)).text(), "offer");
  await ann.tab.locator("#panel h3", { hasText: "Share links" }).waitFor();
  await ann.inspect("panel");
  await ann.ask("Delete");
  await ann.sees("1 share link is revoked permanently.");
  await ann.inspect("delete");
  await ann.close();

  await boss.tab.getByRole("link", { name: "Objects" }).click();
  await boss.follow("offer.txt");
  await boss.tab.getByRole("button", { name: "Who can read this?" }).click();
  for (const text of ["ann", "link"]) await boss.dialog.locator("li", { hasText: text }).first().waitFor();
  await boss.inspect("readers");
  await boss.close();
  await actAndInspect(ann, "revoke", /^Revoke/, {}, "gfs share revoke");
  assert.equal((await fetch(offer)).status, 404);
}

async function expiry({ boss, cluster, prices }) {
  await boss.open("Keys");
  await boss.act("New key", { read: "/team", user: "ann" }, "--user=ann --expires=with-user");
  const [id] = await boss.secrets();
  await boss.close();
  await boss.sees("expires with its user");
  await boss.inspect("keys");
  await actAndInspect(boss, "renew-key", `Renew ${id}`, { expires: "30d" }, `gfs key renew ${id} --expires=30d`);
  cluster.run(["user", "renew", "ann", "--expires", "2s"]);
  await boss.open("Users");
  await boss.sees("expired, 1 key still valid");
  await boss.inspect("users");
  await boss.open("Share links");
  await boss.sees("paused");
  await boss.inspect("links");
  await boss.open("Users");
  await boss.act("Renew ann", {}, "gfs user renew ann --expires=90d");
  assert.equal(await (await fetch(prices)).text(), "prices");
}

async function disabling({ boss, prices }) {
  await actAndInspect(boss, "disable", "Disable ann", {}, "gfs user disable ann");
  await boss.act("Enable ann", {}, "gfs user enable ann");
  assert.equal((await fetch(prices)).status, 404);
}

async function linksOff({ boss }) {
  await boss.open("Share links");
  await actAndInspect(boss, "links-off", "Turn off", { typed: "off" }, "gfs access share-links off");
  await boss.sees("Nobody can make one.");
  await boss.act("Turn on", {}, "gfs access share-links on");
  await boss.sees("No share links");
}

async function manageAccess(browser) {
  await Cluster.with(["--secured"], async (cluster) => {
    const { page } = await cluster.start(["ui", "--login", "--listen", "127.0.0.1:0"]);
    const team = { cluster };
    for (const name of ["boss", "ann"]) team[name] = await Person.atLoginForm(page, browser, cluster, "access");
    await team.boss.logIn({ token: cluster.run(["user", "add", "boss", "--admin"]).trim() });
    for (const step of [privateBuckets, newUser, permissions, shareLinks, expiry, disabling, linksOff]) {
      console.log(`  ${step.name}`);
      await step(team).catch(async (error) => {
        for (const name of ["boss", "ann"]) await team[name].tab.screenshot({ path: `${process.env.OUTPUT}/failure-${name}.png`, caret: "initial" });
        throw error;
      });
    }
    await Promise.all([team.boss.tab.context().close(), team.ann.tab.context().close()]);
  });
}

module.exports = { manageAccess };
