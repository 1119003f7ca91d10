// Runs the parts that `run` describes.

const { Browser } = require("./browser");
const { manageAccess } = require("./access");
const { clickThrough } = require("./actions");
const { codeFiles } = require("./coding");
const { logInAsTeam, logInWithRootKey } = require("./logins");
const { workBehindProxy } = require("./proxy");
const { shootReadme } = require("./readme");
const { measureMemory } = require("./memory");
const { shootFixtures } = require("./fixtures");

const PARTS = {
  fixtures: shootFixtures,
  unsecured: (browser) => clickThrough(browser, { secured: false }),
  secured: (browser) => clickThrough(browser, { secured: true }),
  logins: logInAsTeam,
  single: logInWithRootKey,
  access: manageAccess,
  proxy: workBehindProxy,
  coding: codeFiles,
  memory: measureMemory,
  readme: shootReadme,
};
const ALIASES = { open: "unsecured", closed: "secured" };

async function main(names) {
  const unknown = names.find((name) => !(name in PARTS));
  if (unknown) throw new Error(`there is no part ${unknown}: choose from ${Object.keys(PARTS).join(", ")}`);
  const browser = await Browser.start();
  try {
    for (const name of names.length > 0 ? names : Object.keys(PARTS).filter((part) => part !== "readme")) {
      console.log(name);
      await PARTS[name](browser);
    }
  } finally {
    await browser.close();
    browser.problems.forEach((problem) => console.error(`PROBLEM ${problem}`));
  }
  if (browser.problems.size > 0) throw new Error(`${browser.problems.size} problems`);
  console.log(`passed; the screenshots are in ${process.env.OUTPUT}`);
}

main(process.argv.slice(2).map((name) => ALIASES[name] ?? name)).catch((error) => {
  console.error(error);
  process.exit(1);
});
