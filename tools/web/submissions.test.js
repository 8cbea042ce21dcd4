// Double clicks, reloads, and pages that have become outdated.
import { after, before, test } from "node:test";
import assert from "node:assert/strict";
import { accessible, newPage } from "./browser.js";
import { start } from "./registry.js";

const user = "alice:alice";

/** @type {import("./registry.js").Registry} */
let registry;

before(async () => {
  registry = await start(`version: 0.1
http: {addr: "127.0.0.1:0"}
storage: {elliptics: {embedded: DIR/data}, delete: {enabled: true}}
auth: {htpasswd: {realm: test, path: DIR/htpasswd}, accounts: {groups: [developers]}}
policy:
  groups: {developers: []}
  teams: {prefix: teams, retention: true}
  access: [{name: operators, repositories: ["**"], push: [alice], delete: [alice], admin: [alice]}]
`, { htpasswd: "alice:$2a$04$33A816fFnBJuFEjnhWvs6uzyP42onmjjJsFk4qqCXtF7XhXuHDnYm\n" });
});

after(() => registry?.stop());

/** Reads a page as JSON, or performs an operation.
 * @param {string} path
 * @param {object} [request] */
async function call(path, request) {
  const headers = { "Content-Type": "application/json", Authorization: "Basic " + btoa(user) };
  const answer = await fetch(`${registry.url}/ui/${path}`, request ? { method: "POST", headers, body: JSON.stringify(request) } : { headers });
  const text = await answer.text();
  assert.ok(answer.ok, `${path}: ${text}`);
  return JSON.parse(text);
}

/** @param {import("node:test").TestContext} t
 * @param {string} path */
async function signedIn(t, path) {
  const page = await newPage(t, {}, (m) => /status of 4\d\d/.test(m.text()));
  await page.goto(`${registry.url}/ui/login?next=${encodeURIComponent("/ui/" + path)}`);
  await page.getByLabel("Name", { exact: true }).fill("alice");
  await page.getByLabel("Password").fill("alice");
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
  return page;
}

test("a double click and a reload create one token", async (t) => {
  const page = await signedIn(t, "access");
  await page.getByRole("button", { name: "New token" }).click();
  await page.getByRole("button", { name: "Create token" }).dblclick();
  await page.getByText("shown only now").waitFor();
  await page.waitForTimeout(3000); // longer than a double click
  await page.reload();
  await page.getByRole("heading", { name: "Already submitted" }).waitFor();
  await accessible(page);
  assert.equal((await call("access")).tokens.length, 1);
});

test("an outdated dialog shows the current state, and asks again", async (t) => {
  await call("accounts/invite", { name: "bob" });
  const page = await signedIn(t, "people");
  await page.getByRole("button", { name: "Groups of bob" }).click();
  await call("accounts/groups", { name: "bob", groups: "developers" });
  await page.getByRole("button", { name: "Save groups" }).click();
  await page.getByRole("dialog").getByText("has changed since you opened the page").waitFor();
  await page.waitForLoadState();
  assert.ok(await page.getByRole("dialog").getByLabel("developers").isChecked());
  await page.getByRole("button", { name: "Save groups" }).click();
  await page.getByText("Saved the groups of bob.").waitFor();
});

test("a used invitation says so before a password is typed", async (t) => {
  const { url } = await call("accounts/invite", { name: "carol" });
  await call("invitation", { code: url, password: "long s3cr3t" });
  const page = await newPage(t, {}, (m) => /status of 403/.test(m.text()));
  await page.goto(url);
  await page.getByRole("alert").getByText("wrong, used, or expired").waitFor();
  await accessible(page);
});

test("a previewed retention rule can be edited", async (t) => {
  await call("teams/create", { team: "shop" });
  const page = await signedIn(t, "team/shop/retention");
  await page.getByRole("button", { name: "Add rule" }).click();
  for (const [label, text] of [["Name", "builds"], ["Delete the tags", "pr-*"], ["Keep if pushed within", "14d"]]) {
    await page.getByRole("dialog").getByLabel(label ?? "", { exact: true }).fill(text ?? "");
  }
  await page.getByRole("button", { name: "Preview" }).click();
  await page.getByRole("button", { name: "Edit the rule" }).click();
  assert.equal(await page.getByRole("dialog").getByLabel("Delete the tags").inputValue(), "pr-*");
  await accessible(page);
});

test("the pull command follows the filter", async (t) => {
  for (const tag of ["latest", "1.5.0"]) await registry.push("app", { tags: [tag], layers: [tag], user });
  const page = await signedIn(t, "repository/app");
  await page.locator('[data-copy$="app:latest"]').waitFor();
  await page.getByRole("searchbox", { name: "Filter tags" }).fill("1.5");
  await page.locator('[data-copy$="app:1.5.0"]').waitFor();
});
