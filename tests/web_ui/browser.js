// Chromium, and the checks that every page must pass: no foreign request, no console error, no sideways scrolling, and no
// violation found by axe-core.

const axe = require("axe-core");
const { chromium } = require("playwright-core");

// The browser reaches only loopback: it resolves only the names below team.test, to loopback, and does nothing in the background.
const FLAGS = [
  "--host-resolver-rules=MAP *.team.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  "--no-proxy-server",
  "--disable-background-networking",
  "--disable-component-update",
  "--disable-sync",
  "--no-pings",
];
const WIDE = { width: 1280, height: 800 };
const PHONE = { width: 360, height: 740 };
const TIMEOUT_MS = 60000;

class Browser {
  problems = new Set();

  static async start() {
    const browser = new Browser();
    browser.chromium = await chromium.launch({ executablePath: process.env.CHROMIUM, args: FLAGS });
    return browser;
  }

  close() {
    return this.chromium.close();
  }

  // A tab without cookies, which may ask only the server of `address`. Errors that match `tab.expected` are no problems.
  async newTab(address, options = {}) {
    const context = await this.chromium.newContext({ viewport: WIDE, reducedMotion: "reduce", ...options });
    context.setDefaultTimeout(TIMEOUT_MS);
    const tab = await context.newPage();
    const note = (problem) => tab.expected?.test(problem) || this.problems.add(problem);
    tab.on("request", (request) => new URL(request.url()).origin === new URL(address).origin || note(`foreign request: ${request.url()}`));
    tab.on("console", (line) => line.type() === "error" && note(`console: ${line.text()} (${line.location().url})`));
    tab.on("pageerror", (error) => note(`script: ${error.stack}`));
    tab.on("dialog", (alert) => (note(`a script has opened a box: ${alert.message()}`), alert.dismiss()));
    return tab;
  }

  // Checks what a tab shows and takes its screenshots: on a desk and on a phone, light and dark.
  async inspect(tab, name) {
    const fullPage = !(await tab.locator("dialog[open]").count());
    await tab.evaluate(() => document.querySelector(".toast")?.remove());
    if (!(await tab.evaluate("'axe' in window"))) await tab.evaluate(axe.source);
    for (const viewport of [PHONE, WIDE]) {
      await tab.setViewportSize(viewport);
      for (const colorScheme of ["dark", "light"]) {
        await tab.emulateMedia({ colorScheme });
        const view = `${name}-${viewport.width}-${colorScheme}`;
        await tab.evaluate("scrollTo(0, 0)");
        await tab.screenshot({ path: `${process.env.OUTPUT}/${view}.png`, fullPage, caret: "initial" });
        // Colors don't depend on the width, and the layout not on the colors.
        if ((viewport === PHONE) === (colorScheme === "dark")) await this.check(tab, view);
      }
    }
  }

  async check(tab, view) {
    const tooWide = await tab.evaluate(() =>
      [document.documentElement, ...document.querySelectorAll("dialog[open], .card")]
        .filter((box) => box.scrollWidth > box.clientWidth + 1)
        .map((box) => `${box.localName}#${box.id}.${box.className}`),
    );
    tooWide.forEach((box) => this.problems.add(`${view}: ${box} scrolls sideways, or is cut`));
    const { violations } = await tab.evaluate(() => axe.run({ resultTypes: ["violations"], preload: false }));
    for (const { id, nodes } of violations) this.problems.add(`${view}: ${id}: ${nodes[0].html.slice(0, 200)} ${nodes[0].failureSummary}`);
  }
}

module.exports = { Browser };
