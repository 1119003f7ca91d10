// The web UI and S3 behind nginx: with the configuration of the manual, with nginx's defaults, and on one host name.

const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const net = require("node:net");
const { setTimeout: sleep } = require("node:timers/promises");
const { Cluster } = require("./cluster");
const { Person } = require("./person");

const MANUAL = fs.readFileSync(`${__dirname}/../../docs/run/web-ui.md`, "utf8");
const KEY = { id: "minio-admin", secret: "p@ss word+1" };
const START_ATTEMPTS = 600;
const LONG_NAME = "Отчёт о продажах за первый квартал";
const PAGE = '<title>still</title><script>document.title = "has run"</script>';

// The manual's text, with the names, ports and files of this test.
function configurationOfManual({ port, s3, ui, directory }) {
  return MANUAL.match(/```nginx\n([^]*?)```/)[1]
    .replaceAll("example.com", "team.test")
    .replaceAll("listen 443", `listen 127.0.0.1:${port}`)
    .replaceAll("127.0.0.1:9000", s3)
    .replaceAll("127.0.0.1:9001", ui)
    .replaceAll("/etc/ssl/", `${directory}/`);
}

const serverWith = ({ port, directory }, locations) =>
  `server { listen 127.0.0.1:${port} ssl; ssl_certificate ${directory}/gfs.pem; ssl_certificate_key ${directory}/gfs.key; ${locations} }`;

async function listens(port) {
  const socket = net.connect(port, "127.0.0.1");
  return once(socket, "connect").then(() => (socket.destroy(), true), () => false);
}

async function startNginx({ directory, children }, port, servers) {
  const certificate = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=team.test -keyout gfs.key -out gfs.pem";
  execFileSync("openssl", certificate.split(" "), { cwd: directory, stdio: "pipe" });
  const temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map((kind) => `${kind}_temp_path ${directory}/${kind};`);
  const main = `daemon off; master_process off; pid ${directory}/pid; events {} http { access_log off; ${temporary.join(" ")}\n${servers} }`;
  fs.writeFileSync(`${directory}/nginx.conf`, main);
  const env = { PATH: `${process.env.PATH}:/usr/sbin` };
  const nginx = spawn("nginx", ["-e", `${directory}/log`, "-c", `${directory}/nginx.conf`], { env, stdio: "inherit" });
  await once(nginx, "spawn").catch(() => assert.fail("this part needs nginx (apt install nginx)"));
  children.push(nginx);
  for (let attempt = 0; !(await listens(port)); attempt++) {
    assert.ok(nginx.exitCode === null && attempt < START_ATTEMPTS, "nginx has not started");
    await sleep(100);
  }
}

// Runs steps with an administrator who is logged in through nginx. /site/page.html is a public object with a script.
function behindNginx(browser, path, configuration, steps) {
  return Cluster.withEmpty((proxy, port) => {
    const at = (host) => `https://${host}.team.test:${port}`;
    return Cluster.withSingle(KEY, ["--private-buckets", "--console-url", at("gfs") + path, "--proxies", "127.0.0.1"], async (cluster) => {
      const { spawnargs } = cluster.children[0];
      const [s3, ui] = ["--address", "--console-address"].map((flag) => spawnargs[spawnargs.indexOf(flag) + 1]);
      await startNginx(proxy, port, configuration({ port, s3, ui, directory: proxy.directory }));
      cluster.run(["mkdir", "/site"]);
      cluster.put("/site/page.html", PAGE);
      cluster.run(["tag", "/site/page.html", "--content-type", "text/html"]);
      cluster.run(["set", "/site", "public=read"]);
      const boss = await Person.atLoginForm(cluster.page, browser, cluster, "proxy", { ignoreHTTPSErrors: true });
      await boss.logIn({ token: fs.readFileSync(cluster.env.GFS_TOKEN_FILE, "utf8").trim() });
      await boss.open("Files");
      await boss.follow("site");
      for (const step of steps) {
        console.log(`  ${step.name}`);
        await step({ boss, cluster, at }).catch(async (error) => {
          await boss.tab.screenshot({ path: `${process.env.OUTPUT}/failure-proxy.png`, caret: "initial" });
          throw error;
        });
      }
      await boss.tab.context().close();
    });
  });
}

async function inOtherTab(person, address, use) {
  const tab = await person.tab.context().newPage();
  await use(tab, await tab.goto(address));
  await tab.close();
}

async function transfers({ boss, at }) {
  const content = "0123456789".repeat(300000);
  await boss.upload({ "large.html": content });
  await boss.sees("Uploaded 1 of 1");
  assert.ok((await boss.download("large.html")) === content);
  await boss.follow("large.html");
  await boss.ask("Share", { seconds: "3600" });
  await boss.submit();
  const link = await boss.dialog.locator(".secret code").textContent();
  await boss.close();
  assert.ok(link.startsWith(`${at("gfs")}/shared/`) && link.endsWith("/large.html"), link);
  const end = await boss.tab.evaluate(async (link) => (await fetch(link, { headers: { range: "bytes=-3" } })).text(), link);
  assert.equal(end, "789");
}

// On a host name of its own, a website in a bucket works, and its links to a screen do too.
async function website({ boss, at }) {
  await inOtherTab(boss, `${at("s3")}/site/page.html`, async (tab) => {
    assert.equal(await tab.title(), "has run");
    assert.equal(await tab.evaluate((screen) => fetch(screen, { credentials: "include" }).then(() => "read", () => "refused"), boss.tab.url()), "refused");
    await tab.setContent(`<a href="${boss.tab.url()}">files</a>`);
    await tab.getByRole("link").click();
    await tab.locator("#logout").waitFor();
  });
}

async function bookmark({ boss, cluster }) {
  await inOtherTab(boss, cluster.page, (tab) => tab.locator("#logout").waitFor());
}

async function tooLarge({ boss }) {
  boss.tab.expected = /status of 413/;
  await boss.upload({ "photo.jpg": Buffer.alloc(2000000) });
  await boss.sees("client_max_body_size");
  await boss.inspect("too-large");
  await boss.close();
  await boss.sees("Uploaded 0 of 1");
}

async function largeSelection({ boss, cluster }) {
  fs.mkdirSync(`${cluster.directory}/many`);
  for (let number = 0; number < 50; number++) fs.writeFileSync(`${cluster.directory}/many/${LONG_NAME} ${number}.xlsx`, "");
  cluster.run(["put", "-r", `${cluster.directory}/many`, "/many"]);
  await boss.open("Files");
  await boss.follow("many");
  await boss.tab.locator("#select-all").check();
  await boss.act("Delete selected", {}, `${LONG_NAME} 49.xlsx`);
  assert.deepEqual(cluster.json("ls", "/many"), []);
}

// The proxy gives up while the master stands still. The change is made afterwards.
async function proxyTimeout({ boss, cluster }) {
  const { pid } = cluster.children[0];
  const children = fs.readFileSync(`/proc/${pid}/task/${pid}/children`, "utf8").trim().split(" ");
  const master = Number(children.find((child) => fs.readFileSync(`/proc/${child}/cmdline`, "utf8").split("\0").includes("master")));
  await boss.ask("New directory", { name: "late" });
  boss.tab.expected = /status of 504/;
  process.kill(master, "SIGSTOP");
  try {
    await boss.submit();
    await boss.sees("The outcome is unknown");
  } finally {
    process.kill(master, "SIGCONT");
  }
  await boss.sees("with the status 504");
  await boss.inspect("timeout");
}

async function storedPage({ boss, at }) {
  await inOtherTab(boss, `${at("gfs")}/site/page.html`, async (tab, answer) => {
    assert.match(answer.headers()["content-security-policy"], /sandbox/);
    assert.equal(await tab.title(), "still");
  });
}

// Even a page of the same origin that nothing sandboxes finds no way to the session.
async function foreignPage({ boss, cluster, at }) {
  const secret = new URL(boss.tab.url()).pathname.split("/")[2];
  await inOtherTab(boss, boss.tab.url(), async (tab) => {
    await tab.goto(`${at("gfs")}/wiki`);
    const found = await tab.evaluate(async (home) => {
      const answers = await Promise.all([home, `${home}resume/${localStorage.browser}/enter`].map((address) => fetch(address)));
      const texts = await Promise.all(answers.map(async (answer) => answer.url + (await answer.text())));
      return JSON.stringify([texts, localStorage, sessionStorage, document.cookie, document.referrer, navigation.entries().map(({ url }) => url)]);
    }, cluster.page);
    assert.ok(found.includes("enteryes") && !found.includes(secret), found);
    const [opened] = await Promise.all([tab.context().waitForEvent("page"), tab.evaluate((home) => void (window.other = open(home)), cluster.page)]);
    await opened.locator("#logout").waitFor();
    assert.ok(await tab.evaluate("other.closed"), "the page has no hold on the tab that it has opened");
    await opened.close();
  });
}

async function workBehindProxy(browser) {
  await behindNginx(browser, "/", configurationOfManual, [transfers, website, bookmark]);
  // What the manual warns of: one host name for all, and nginx's limits.
  const careless = (setup) =>
    serverWith(
      setup,
      `location /ui/ { proxy_pass http://${setup.ui}/; }
       location = /wiki { default_type text/html; return 200 "wiki"; }
       location / { proxy_pass http://${setup.s3}; proxy_set_header Host $http_host; }`,
    );
  await behindNginx(browser, "/ui/", careless, [storedPage, foreignPage, bookmark, tooLarge, largeSelection]);
  const impatient = (setup) => serverWith(setup, `location / { proxy_pass http://${setup.ui}; } location ~ /act$ { proxy_pass http://${setup.ui}; proxy_read_timeout 2s; }`);
  await behindNginx(browser, "/", impatient, [proxyTimeout]);
}

module.exports = { workBehindProxy };
