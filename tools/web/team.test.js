// A team's lead sees the quota, protects the releases, and adds a webhook.
import { once } from "node:events";
import { createServer } from "node:http";
import { test } from "node:test";
import assert from "node:assert/strict";
import { accessible, newPage } from "./browser.js";
import { start } from "./registry.js";

const lead = "alice:alice";

for (const [name, options] of Object.entries(/** @type {const} */ ({
  "on a desktop": {}, "on a dark phone": { colorScheme: "dark", viewport: { width: 390, height: 800 } },
}))) {
  test(`a lead manages the team without a shell: ${name}`, async (t) => {
    const receiver = createServer((_, response) => { response.end(); }).listen(0, "127.0.0.1");
    await once(receiver, "listening");
    t.after(() => receiver.close());
    const origin = `http://127.0.0.1:${/** @type {import("node:net").AddressInfo} */ (receiver.address()).port}`;
    const hash = "$2a$04$33A816fFnBJuFEjnhWvs6uzyP42onmjjJsFk4qqCXtF7XhXuHDnYm";
    const registry = await start(`version: 0.1
storage: {elliptics: {embedded: DIR/data}, delete: {enabled: true}}
auth: {htpasswd: {realm: test, path: DIR/htpasswd}}
policy:
  teams: {prefix: teams, retention: true, immutable: true, webhooks: ["${origin}"]}
  access: [{name: administrators, admin: [root]}]
  quotas: [{name: each team, prefix: "teams/{team}", tags: 50}]
  retention: [{name: old tags, repositories: ["**"], tags: ["*"], pushed: 90d}]
`, { htpasswd: `alice:${hash}\nroot:${hash}\n` });
    t.after(() => registry.stop());
    const headers = { "Content-Type": "application/json", Authorization: "Basic " + btoa("root:alice") };
    assert.ok((await fetch(registry.url + "/ui/teams/create", { method: "POST", headers, body: `{"team": "shop", "lead": "alice"}` })).ok);
    await registry.push("teams/shop/app", { tags: ["v1", "latest"], user: lead });

    const page = await newPage(t, options, (m) => /status of 400/.test(m.text()));
    const dialog = page.getByRole("dialog");
    /** @param {string} label */
    const press = (label) => page.locator("main, dialog[open]").last().getByRole("button", { name: label, exact: true }).click();
    /** @param {string} text */
    const see = async (text) => {
      await page.getByText(text).first().waitFor();
      await accessible(page);
    };
    await page.goto(registry.url + "/ui/login?next=/ui/team/shop");
    await page.getByLabel("Name", { exact: true }).fill("alice");
    await page.getByLabel("Password", { exact: true }).fill("alice");
    await page.keyboard.press("Enter");
    await see("of 50 tags");

    await page.getByRole("link", { name: "Immutable tags" }).click();
    await press("Add rule");
    await dialog.getByLabel("Name").fill("releases");
    await dialog.getByLabel("Protect the tags").fill("v*, release-*");
    await press("Preview");
    await see("The rule “old tags” could no longer delete it.");
    await press("Add the rule");
    await see("Added the rule");
    await assert.rejects(registry.push("teams/shop/app", { tags: ["v1"], layers: ["other"], user: lead }), /is immutable/);

    await page.getByRole("link", { name: "Webhooks" }).click();
    await press("Add webhook");
    await dialog.getByLabel("Name").fill("deploy");
    await dialog.getByLabel("URL").fill(origin.replace("http:", "https:"));
    await press("Add webhook");
    await see("policy.teams.webhooks lists");
    await dialog.getByLabel("URL").fill(origin + "/s3cr3t");
    await press("Add webhook");
    await see("whsec_");
    const delivery = once(receiver, "request");
    await registry.push("teams/shop/app", { tags: ["v2"], user: lead });
    assert.match((await delivery)[0].headers["webhook-signature"], /^v1,/);
    await press("Send a test to deploy");
    await see("The receiver has accepted the test");
    assert.equal(await page.getByRole("cell", { name: "200 OK", exact: true }).count(), 2);
    assert.doesNotMatch(await page.content(), /whsec_|s3cr3t/);

    await press("Remove deploy");
    await press("Remove webhook");
    await see("The team has no webhooks");
    await page.getByRole("link", { name: "Immutable tags" }).click();
    await press("Remove releases");
    await press("Remove rule");
    await see("no immutability rules");
  });
}
