// Screenshots of the made-up clusters in web_ui/examples/page_fixtures.rs.

const assert = require("node:assert/strict");
const { execFileSync } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const http = require("node:http");
const path = require("node:path");

const { FIXTURES_BIN, OUTPUT } = process.env;
const DIRECTORY = `${OUTPUT}/fixtures`;
const TYPES = { ".css": "text/css", ".js": "text/javascript", ".svg": "image/svg+xml", "": "text/html; charset=utf-8" };

function serveFile(request, response) {
  const name = new URL(request.url, "http://127.0.0.1").pathname.replace(/\/$/, "/index");
  fs.readFile(DIRECTORY + name, (error, content) => response.writeHead(error ? 404 : 200, { "content-type": TYPES[path.extname(name)] }).end(content));
}

async function shootFixtures(browser) {
  execFileSync(FIXTURES_BIN, [DIRECTORY]);
  const server = http.createServer(serveFile).listen(0, "127.0.0.1").unref();
  await once(server, "listening");
  const address = `http://127.0.0.1:${server.address().port}`;
  const tab = await browser.newTab(address);
  for (const name of fs.readdirSync(DIRECTORY)) {
    await tab.goto(`${address}/${name}/`);
    await browser.inspect(tab, name);
    if (!["300-red", "lively", "volumes", "hostile"].includes(name)) continue;
    await tab.goto(`${address}/${name}/servers`);
    await browser.inspect(tab, `${name}-servers`);
    await tab.goto(`${address}/${name}/disks`);
    await browser.inspect(tab, `${name}-disks`);
  }

  await tab.goto(`${address}/lively/`);
  await tab.locator(".plot").first().focus();
  const last = await tab.locator(".cursor").textContent();
  assert.match(last, /iB\/s read.*iB\/s written/s);
  await tab.keyboard.press("ArrowLeft");
  assert.notEqual(await tab.locator(".cursor").textContent(), last);
  await tab.locator(".plot").last().hover();
  assert.match(await tab.locator(".cursor").textContent(), /\/s calls.*0\/s errors/s);
  await tab.screenshot({ path: `${OUTPUT}/chart.png`, caret: "initial" });
  await tab.context().close();
}

module.exports = { shootFixtures };
