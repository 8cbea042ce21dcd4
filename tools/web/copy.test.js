// Copying selected tags takes one request for each, which the script sends.
import assert from "node:assert/strict";
import { test } from "node:test";
import { accessible, newPage } from "./browser.js";
import { start } from "./registry.js";

test("selected tags are copied with and without JavaScript", async (t) => {
  const registry = await start();
  t.after(() => registry.stop());
  await registry.push("staging", { tags: ["1.0"], layers: ["one"] });
  await registry.push("staging", { tags: ["1.1"], layers: ["two"] });
  const newest = await registry.push("staging", { tags: ["1.2", "latest"], layers: ["three"] });

  for (const javaScriptEnabled of [true, false]) {
    const destination = `release-${javaScriptEnabled}`;
    await registry.push(destination, { tags: ["latest"] });
    const page = await newPage(t, { javaScriptEnabled, viewport: { width: 390, height: 800 } }, () => false);
    const check = async () => { if (javaScriptEnabled) await accessible(page); }; // axe is a script
    await page.goto(registry.url + "/ui/repository/staging");
    await page.getByLabel(/Select 1\.0/).check();
    await page.getByLabel(/Select .*latest/).check();
    await page.getByRole("button", { name: javaScriptEnabled ? "Copy 2 selected" : "Copy selected" }).click();
    await page.getByLabel("Destination").fill(destination);
    await check();
    await page.keyboard.press("Enter");
    await page.getByRole("heading", { name: `Replace images in ${destination}?` }).waitFor();
    await check();
    await page.getByRole("button", { name: "Replace and copy" }).click();
    for (let done = 1; !javaScriptEnabled && done < 3; done++) {
      await page.getByText(`finished ${done} of 3`).waitFor();
      await page.getByRole("button", { name: "Continue" }).click();
    }
    await page.getByRole("heading", { name: `Copied 3 tags to ${destination}` }).waitFor();
    await check();

    const { tags } = await (await fetch(`${registry.url}/v2/${destination}/tags/list`)).json();
    assert.deepEqual(tags, ["1.0", "1.2", "latest"]);
    const latest = await fetch(`${registry.url}/v2/${destination}/manifests/latest`);
    assert.equal(latest.headers.get("Docker-Content-Digest"), newest);
  }
});
