// What a user does in a tab of the web UI.

const fs = require("node:fs");

const shown = (name) => name.replace("\u202e", "\\u{202e}").replace("\n", "\\n");

// Somebody at a tab.
class Person {
  constructor(browser, cluster, tab, label) {
    Object.assign(this, { browser, cluster, tab, label, dialog: tab.locator("dialog") });
  }

  static async at(link, browser, cluster, label, options = {}) {
    const tab = await browser.newTab(link, { permissions: ["clipboard-read", "clipboard-write"], ...options });
    await tab.goto(link);
    await tab.locator("#app").waitFor();
    return new Person(browser, cluster, tab, label);
  }

  static async atLoginForm(link, browser, cluster, label, options = {}) {
    const tab = await browser.newTab(link, options);
    await tab.goto(link);
    return new Person(browser, cluster, tab, label);
  }

  // `fields` is a token, or an id and a secret.
  async logIn(fields) {
    for (const [name, value] of Object.entries(fields)) await this.tab.locator(`#login [name=${name}]`).fill(value);
    await Promise.all([this.tab.waitForEvent("load"), this.tab.keyboard.press("Enter")]);
  }

  screens() {
    return this.tab.locator(".sidebar nav .label").allTextContents();
  }

  inspect(name) {
    return this.browser.inspect(this.tab, `${this.label}-${name}`);
  }

  async open(screen) {
    await this.tab.locator(".sidebar nav a", { hasText: screen }).click();
    await this.tab.locator(".sidebar [aria-current]", { hasText: screen }).waitFor();
  }

  async follow(name) {
    await this.tab.locator("main").getByRole("link", { name, exact: true }).click();
    await this.tab.locator("h1, #panel h2").filter({ hasText: name }).waitFor();
  }

  sees(text) {
    return this.tab.getByText(text).first().waitFor();
  }

  // Opens a dialog, and fills its fields.
  async ask(button, fields = {}) {
    await this.tab.locator("main").getByRole("button", { name: button, exact: true }).click();
    await this.fill(fields);
  }

  async fill(fields) {
    await this.dialog.locator("form").waitFor();
    for (const [name, value] of Object.entries(fields)) {
      const field = this.dialog.locator(`[name="${name}"]`);
      await (["kind", "user", "versions", "public", "seconds"].includes(name) ? field.selectOption(value) : field.fill(value));
    }
  }

  submit() {
    return this.dialog.locator("[type=submit]").click();
  }

  // Does an action. Its dialog must show `command`.
  async act(button, fields, command) {
    await this.ask(button, fields);
    await this.dialog.locator("#preview code", { hasText: command }).waitFor();
    await this.submit();
    await this.dialog.locator("form").waitFor({ state: "detached" });
  }

  async isRefused(text) {
    this.tab.expected = /status of 422/;
    await this.submit();
    await this.dialog.locator(".failure", { hasText: text }).waitFor();
    this.tab.expected = null;
  }

  async close() {
    await this.dialog.locator("[data-close]").click();
    await this.dialog.locator(".dialog").waitFor({ state: "detached" });
  }

  async secrets() {
    await this.sees("Copy the secret now");
    return this.dialog.locator(".secret code").allTextContents();
  }

  async upload(files) {
    const [chooser] = await Promise.all([this.tab.waitForEvent("filechooser"), this.tab.getByRole("button", { name: "Upload" }).click()]);
    await chooser.setFiles(Object.entries(files).map(([name, content]) => ({ name, mimeType: "text/html", buffer: Buffer.from(content) })));
  }

  // Drags a local folder from outside of the browser onto the listing.
  async drop(folder) {
    const [session, { x, y }] = [await this.tab.context().newCDPSession(this.tab), await this.tab.locator("#listing").boundingBox()];
    const data = { items: [], files: [folder], dragOperationsMask: 1 };
    for (const type of ["dragEnter", "dragOver", "drop"]) await session.send("Input.dispatchDragEvent", { type, x: x + 50, y: y + 50, data });
  }

  async download(name) {
    const link = this.tab.getByRole("link", { name: `Download ${shown(name)}`, exact: true });
    const [download] = await Promise.all([this.tab.waitForEvent("download"), link.click()]);
    return fs.readFileSync(await download.path(), "utf8");
  }
}

module.exports = { Person, shown };
