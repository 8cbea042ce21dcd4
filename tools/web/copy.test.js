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
  const newest = await registry.push("staging", { tags: ["1.2", "edge", "latest"], layers: ["three"] });

  for (const javaScriptEnabled of [true, false]) {
    const destination = `release-${javaScriptEnabled}`;
    await registry.push(destination, { tags: ["latest"] });
    const page = await newPage(t, { javaScriptEnabled, viewport: { width: 390, height: 800 } }, () => false);
    const check = async () => { if (javaScriptEnabled) await accessible(page); }; // axe is a script
    await page.goto(registry.url + "/ui/repository/staging");
    await page.getByLabel(/Select 1\.0/).check();
    await page.getByLabel(/Select .*latest/).check();
    await page.getByRole("button", { name: javaScriptEnabled ? "Copy 2 selected" : "Copy selected" }).click();
    await page.getByLabel("edge").uncheck();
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
    await page.getByText(`Copied 3 tags to ${destination}`).waitFor();
    await check();

    const { tags } = await (await fetch(`${registry.url}/v2/${destination}/tags/list`)).json();
    assert.deepEqual(tags, ["1.0", "1.2", "latest"]);
    const latest = await fetch(`${registry.url}/v2/${destination}/manifests/latest`);
    assert.equal(latest.headers.get("Docker-Content-Digest"), newest);
  }
});

test("the page waits for a scan before it moves a tag", async (t) => {
  const registry = await start(`version: 0.1
storage: {elliptics: {embedded: DIR/data}}
policy:
  teams: {prefix: teams}
  access: [{name: all, repositories: ["**"], push: [anonymous]}]
  immutable: [{name: releases, repositories: ["teams/*/release/**"], tags: ["v*"]}]
  pull: [{name: scanned, repositories: ["teams/*/release/**"], severity: critical, grace: 14d, requirescan: true, mode: enforce}]
`);
  t.after(() => registry.stop());
  await registry.push("teams/shop/release/app", { tags: ["stable"] });
  await registry.push("teams/shop/staging/app", { tags: ["stable"] });
  const page = await newPage(t, { viewport: { width: 390, height: 800 } }, () => false);
  await page.goto(registry.url + "/ui/copy?repository=teams/shop/staging/app&tag=stable");
  await page.getByRole("button", { name: /release/ }).click();
  await accessible(page);
  await page.keyboard.press("Enter");
  await page.getByText('enforces the pull rule "scanned"').waitFor();
  await page.getByRole("button", { name: "Replace and copy" }).click();
  await page.getByRole("status").getByText("has not been scanned yet").waitFor();
  await page.waitForRequest(/\/ui\/copy$/); // the script checks again
  await page.getByRole("button", { name: "Move the tag anyway" }).click();
  await page.getByText("stable: not served").waitFor();
  await accessible(page);
});
