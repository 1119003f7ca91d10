// Uploads a large file through the web UI and downloads it again, and checks the peak memory of `gfs ui`.

const assert = require("node:assert/strict");
const crypto = require("node:crypto");
const fs = require("node:fs");
const { Cluster } = require("./cluster");

const PEAK_MIB_MAX = 128;
const MIB = 1 << 20;
// The file is sparse, except for this many random bytes in each MiB.
const MARK_BYTES = 16;

async function hashOf(stream) {
  const hash = crypto.createHash("sha256");
  for await (const part of stream) hash.update(part);
  return hash.digest("hex");
}

const peakMib = (child) => Math.ceil(fs.readFileSync(`/proc/${child.pid}/status`, "utf8").match(/VmHWM:\s*(\d+)/)[1] / 1024);

async function measureMemory(browser) {
  const mebibytes = Number(process.env.UPLOAD_MIB || 300);
  await Cluster.with(["--masters", 1, "--chunkservers", 1, "--ui", 0], async (cluster) => {
    const path = `${cluster.directory}/large`;
    const file = fs.openSync(path, "w");
    for (let end = MIB; end <= mebibytes * MIB; end += MIB) fs.writeSync(file, crypto.randomBytes(MARK_BYTES), 0, MARK_BYTES, end - MARK_BYTES);
    fs.closeSync(file);

    const { page, child } = await cluster.start(["page"]);
    const tab = await browser.newTab(page);
    await tab.goto(page);
    await tab.getByRole("link", { name: "Files", exact: true }).click();
    const [chooser] = await Promise.all([tab.waitForEvent("filechooser"), tab.getByRole("button", { name: "Upload" }).click()]);
    const [idle, started] = [peakMib(child), Date.now()];
    await chooser.setFiles(path);
    await tab.getByText("Uploaded 1 of 1 file.").waitFor({ timeout: 60000 + 1000 * mebibytes });
    const [uploading, seconds] = [peakMib(child), Math.round((Date.now() - started) / 1000)];

    // Not through the browser, which would need the disk space once more.
    const [{ name, value }] = await tab.context().cookies();
    const download = await fetch(new URL("download?path=/large", page), { headers: { cookie: `${name}=${value}` } });
    assert.equal(await hashOf(download.body), await hashOf(fs.createReadStream(path)));
    const peak = peakMib(child);
    console.log(`  ${mebibytes} MiB in ${seconds} s; peak memory: ${idle} MiB before, ${uploading} after the upload, ${peak} after the download`);
    assert.ok(peak <= PEAK_MIB_MAX, `more than ${PEAK_MIB_MAX} MiB`);
    await tab.context().close();
  });
}

module.exports = { measureMemory };
