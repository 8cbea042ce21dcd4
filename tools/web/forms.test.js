// A mistake in every form with typed fields, and the dialogs, with the keyboard alone.
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import assert from "node:assert/strict";
import { accessible, newPage } from "./browser.js";
import { start } from "./registry.js";

/** @typedef {import("playwright-core").Page} Page */

const administrator = "alice:alice";
const password = "long s3cr3t";
const tooManyWords = "a ".repeat(21).trim();

/** @type {import("./registry.js").Registry} */
let upstream;
/** @type {import("./registry.js").Registry} */
let registry;

before(async () => {
  upstream = await start();
  // Nobody signs in through the issuer, so any server of the test can pose as it.
  registry = await start(`version: 0.1
http: {host: "http://127.0.0.1:PORT"}
log: {audit: DIR/audit.log}
storage: {elliptics: {embedded: DIR/data}, delete: {enabled: true}}
auth:
  htpasswd: {realm: test, path: DIR/htpasswd}
  accounts: {groups: [developers, testers]}
  oidc: [{name: company, issuer: "${upstream.url}/", audience: registry, signin: true, users: true}]
mirror: {registries: [{name: docker.io, url: "${upstream.url}", check: 0s, delay: 3d}]}
signatures: [{name: release, file: DIR/cosign.pub}]
policy:
  groups: {developers: [], testers: []}
  teams: {prefix: teams, retention: true}
  access: [{name: operators, repositories: ["**"], push: [alice, bob], delete: [bob], admin: [alice, bob], scan: [alice], report: [alice]}]
  pull: [{name: production, repositories: ["prod/**"], signers: [release], mode: enforce, approvers: [bob]}]
`, {
    htpasswd: "alice:$2a$04$33A816fFnBJuFEjnhWvs6uzyP42onmjjJsFk4qqCXtF7XhXuHDnYm\n",
    "cosign.pub": readFileSync(new URL("../../internal/formats/signature/testdata/cosign.pub", import.meta.url), "utf8"),
  });
  await registry.push("prod/shop", { tags: ["1"], user: administrator });
  const image = await registry.push("shop/app", { tags: ["1"], user: administrator });
  const findings = [{ id: "CVE-2026-1234", severity: "low", package: "zlib", version: "1.3" }];
  await call(`scans/shop/app@${image}`, { report: { scanner: "grype 0.110.0", database: "2026-12-01T00:00:00Z", packages: [{ name: "zlib" }], findings } });
  await call("invitation", { code: await invite("bob"), password });
  await call("teams/create", { team: "shop", lead: "bob" });
  await call("teams/add", { team: "shop", member: "robot:ci@shop", role: "developer" });
  await saveRule("shop");
});

after(async () => {
  await registry?.stop();
  await upstream?.stop();
});

/** Performs an operation as an administrator.
 * @param {string} path
 * @param {object} request */
async function call(path, request) {
  const headers = { "Content-Type": "application/json", Authorization: "Basic " + btoa(administrator) };
  const answer = await fetch(`${registry.url}/ui/${path}`, { method: "POST", headers, body: JSON.stringify(request) });
  const text = await answer.text();
  assert.ok(answer.ok, `${path}: ${text}`);
  return JSON.parse(text);
}

/** @param {string} name
 * @returns {Promise<string>} the invitation's link */
const invite = async (name) => (await call("accounts/invite", { name })).url;

/** Gives a team the retention rule "nightly".
 * @param {string} team */
async function saveRule(team) {
  const preview = await call("teams/retention/preview", { team, name: "nightly", tags: "nightly-*", newest: 10 });
  await call("teams/retention/save", preview.save);
}

/** Returns a page on which bob has signed in.
 * @param {import("node:test").TestContext} t
 * @param {import("playwright-core").BrowserContextOptions} [options] */
async function signedIn(t, options) {
  const page = await newPage(t, options, (m) => /status of 4\d\d/.test(m.text()));
  await page.goto(registry.url + "/ui/login?next=/ui/access");
  await type(page, { Name: "bob", Password: password });
  await enter(page);
  return page;
}

/** @param {import("playwright-core").Locator} element */
const hasFocus = (element) => element.evaluate((e) => e === document.activeElement);

/** Returns the open dialog, or else the page's content.
 * @param {Page} page */
const front = (page) => page.locator("main, dialog[open]").last();

/** Presses Tab until an element has the focus.
 * @param {import("playwright-core").Locator} element */
async function tabTo(element) {
  for (let presses = 0; !await hasFocus(element); presses++) {
    assert.ok(presses < 100, `the keyboard cannot reach ${element}`);
    await element.page().keyboard.press("Tab");
  }
}

/** @param {Page} page
 * @param {Record<string, string>} fields by label */
async function type(page, fields) {
  for (const [label, text] of Object.entries(fields)) {
    await tabTo(front(page).getByLabel(label, { exact: true }));
    await page.keyboard.press("ControlOrMeta+a");
    await page.keyboard.insertText(text);
  }
}

/** Presses Enter, and waits for the next page.
 * @param {Page} page */
async function enter(page) {
  await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
}

/** Opens a dialog with its button, and returns that button.
 * @param {Page} page
 * @param {string | RegExp} name */
async function openDialog(page, name) {
  const button = page.getByRole("button", { name, exact: true }).first();
  await tabTo(button);
  await page.keyboard.press("Enter");
  await page.locator("dialog:modal :focus").waitFor();
  return button;
}

/** A mistake in each form. The last of the fields is at fault, unless `fault` names another.
 * @type {{ path: string, opener?: string | RegExp, fields: Record<string, string>, fault?: string, message: RegExp }[]} */
const mistakes = [
  { path: "login", fields: { Name: "nobody", Password: password }, message: /password/ },
  { path: "invitation", fields: { "Invitation link or code": "s3cr3t", "New password": password, "Repeat it": password }, fault: "Invitation link or code", message: /wrong, used, or expired/ },
  { path: "access?view=password", fields: { "Current password": password, "New password": password, "Repeat it": "other s3cr3t" }, fault: "New password", message: /differ/ },
  { path: "access", opener: "New token", fields: { "Name of the token": "laptop", "Repositories (empty for all)": "Shop/[" }, message: /pattern/ },
  { path: "people", opener: "Invite a colleague", fields: { "User name": "alice" }, message: /password file has a user/ },
  { path: "people", opener: "Remove a user", fields: { "Issuer and name": "compnay:sam" }, message: /cannot be used/ },
  { path: "blocked", opener: "Block an image", fields: { Reason: "CVE-2026-1234", Image: "docker.io/Alpine" }, message: /Alpine/ },
  { path: "image/prod/shop:1", opener: "Add an exception", fields: { Reason: "ü".repeat(200) }, message: /300 bytes/ },
  { path: "teams", opener: "New team", fields: { "Name of the team": "search", "Lead (optional)": "Bob" }, message: /no user with this name/ },
  { path: "team/shop/members", opener: "Add member", fields: { "User name": "bbo" }, message: /no user with this name/ },
  { path: "team/shop/robots", opener: "Add robot", fields: { "Name of the robot": "Nightly build" }, message: /name/ },
  { path: "team/shop/robots", opener: "New token for robot:ci@shop", fields: { "Name of the token": "nightly", "Repositories (empty for all)": "[" }, message: /pattern/ },
  { path: "team/shop/retention", opener: "Add rule", fields: { Name: "builds", "Delete the tags": "pr-*", "Keep if pushed within": "14" }, message: /\dd/ },
  { path: "team/shop/retention", opener: "Edit nightly", fields: { "Except the tags": "[" }, message: /nightly/ },
  { path: "copy?repository=shop/app&tag=1", fields: { Destination: "Shop/Release" }, message: /lower case/ },
  { path: "image/shop/app:1", fields: { "Tag to compare with": "2" }, message: /no image 2/ },
  { path: "search", fields: { "Search all repositories": "CVE-2026-1234 zlib" }, message: /cannot be combined/ },
  { path: "packages/shop/app:1", fields: { "Search packages": tooManyWords }, message: /20 words/ },
  { path: "findings/shop/app:1", fields: { "Search findings": tooManyWords }, message: /20 words/ },
  { path: "access?view=audit", fields: { "Search the audit log": tooManyWords }, message: /20 words/ },
];

for (const [name, options] of Object.entries(/** @type {const} */ ({
  "on a dark phone": { colorScheme: "dark", viewport: { width: 390, height: 800 } }, "without scripts": { javaScriptEnabled: false },
}))) {
  const hasScripts = !("javaScriptEnabled" in options);

  test(`a mistake keeps the form: ${name}`, async (t) => {
    const page = await signedIn(t, options);
    for (const { path, opener, fields, fault, message } of mistakes) {
      await t.test(`${path} ${opener ?? ""}`, async () => {
        await page.goto(`${registry.url}/ui/${path}`);
        if (opener) await openDialog(page, opener);
        await type(page, fields);
        const isPosted = await page.locator("form[method=post] :focus").count() > 0;
        await enter(page);

        const field = front(page).getByLabel(fault ?? Object.keys(fields).at(-1) ?? "", { exact: true });
        await field.and(page.locator("[aria-invalid=true]:focus")).waitFor();
        assert.match(await page.locator("#" + await field.getAttribute("aria-describedby")).innerText(), message);
        for (const [label, text] of Object.entries(fields)) {
          assert.equal(await front(page).getByLabel(label, { exact: true }).inputValue(), text.includes("s3cr3t") ? "" : text, label);
        }
        if (isPosted) assert.doesNotMatch(page.url(), /[?#]/);
        if (hasScripts) await accessible(page);
        if (!opener) return;
        assert.equal(await page.locator("dialog:modal").count(), hasScripts ? 1 : 0);
        await tabTo(page.getByRole("button", { name: "Cancel" }));
        await page.keyboard.press("Enter");
        await page.getByRole("dialog").waitFor({ state: "hidden" });
      });
    }
  });

  test(`dialogs confirm actions: ${name}`, async (t) => {
    const user = hasScripts ? "carol" : "dan";
    await invite(user);
    await call("tokens/create", { robot: "deploy", name: user });
    await call("teams/add", { team: "shop", member: `company:${user}`, role: "reader" });
    await call("teams/create", { team: user });
    await call("teams/add", { team: user, member: "alice", role: "reader" });
    await call("teams/add", { team: user, member: `robot:ci@${user}`, role: "reader" });
    await call("tokens/create", { robot: `ci@${user}`, name: "nightly" });
    await saveRule(user);
    await call("running/report", { environment: user, images: ["shop/app:1"] });
    await call("mirror/block", { image: `docker.io/library/${user}` });
    for (const layer of ["served", "waiting"]) {
      await upstream.push("library/alpine", { tags: [user], layers: [layer + user] });
      const pull = await fetch(`${registry.url}/v2/docker.io/library/alpine/manifests/${user}`, { method: "HEAD", headers: { Authorization: "Basic " + btoa(administrator) } });
      assert.ok(pull.ok);
    }
    const page = await signedIn(t, options);
    await page.goto(registry.url + "/ui/image/prod/shop:1");
    await openDialog(page, "Add an exception");
    await type(page, { Reason: "An urgent fix" });
    await enter(page);

    for (const [path, opener, button, outcome] of /** @type {[string, string | RegExp, string, string][]} */ ([
      ["access", `Rotate ${user}`, "Rotate token", "shown only now"],
      ["access", `Revoke ${user}`, "Revoke token", "The token was revoked."],
      ["people", `Reset password of ${user}`, "Reset password", `Invitation for ${user}`],
      ["people", `Remove ${user}`, "Remove account", `Removed the account ${user}`],
      ["people", `Remove company:${user}`, "Remove user", `Removed company:${user}`],
      [`team/${user}/robots`, "Revoke nightly", "Revoke token", "This robot needs a token"],
      [`team/${user}/members`, "Remove alice", "Remove member", "Removed alice"],
      [`team/${user}/robots`, `Remove robot:ci@${user}`, "Remove robot", "The team has no robots"],
      [`team/${user}/retention`, "Remove all rules", "Remove all rules", "Removed all retention rules"],
      [`team/${user}/members`, "Remove this team", "Remove team", `Removed the team ${user}`],
      ["exceptions", /^Withdraw/, "Withdraw exception", "The exception was withdrawn."],
      ["blocked", `Unblock docker.io/library/${user}`, "Unblock image", "Unblocked"],
      ["waiting", /^Release/, "Release image", "now serves"],
      [`running?environment=${user}`, "Remove this environment", "Remove environment", "Removed"],
    ])) {
      await t.test(button, async () => {
        await page.goto(`${registry.url}/ui/${path}`);
        for (const key of ["Escape", "Enter"]) { // Cancel has the first focus
          const opened = await openDialog(page, opener);
          await page.keyboard.press(key);
          await page.getByRole("dialog").waitFor({ state: "hidden" });
          assert.ok(await hasFocus(opened), `${key} returns the focus`);
        }
        await openDialog(page, opener);
        if (hasScripts) await accessible(page);
        await tabTo(front(page).getByRole("button", { name: button }));
        await enter(page);
        await page.getByText(outcome).first().waitFor();
      });
    }
  });

  test(`a link opens the form that it fills in: ${name}`, async (t) => {
    const page = await signedIn(t, options);
    await page.goto(registry.url + "/ui/blocked?image=docker.io/library/nginx");
    assert.equal(await page.getByRole("dialog").getByLabel("Image", { exact: true }).inputValue(), "docker.io/library/nginx");
    await page.goto(registry.url + "/ui/team/shop/retention?edit=nightly#rule");
    assert.equal(await page.getByRole("dialog").getByLabel("Delete the tags").inputValue(), "nightly-*");
  });
}

test("a corrected form succeeds with the choices that it kept", async (t) => {
  const page = await signedIn(t);
  await page.goto(registry.url + "/ui/people");
  await openDialog(page, "Invite a colleague");
  await front(page).getByLabel("Team").selectOption("shop");
  await front(page).getByLabel("testers").check();
  await type(page, { "User name": "alice" });
  await enter(page);
  await page.keyboard.type("2"); // continues the input
  await enter(page);
  await page.getByRole("heading", { name: "Invitation for alice2" }).waitFor();
  await page.getByText("Groups: testers").waitFor();
  await page.getByText(/teams\/shop/).first().waitFor();
});

test("dialogs work in a browser that does not know the attribute command", async (t) => {
  const page = await signedIn(t);
  await page.addInitScript(() => {
    Reflect.deleteProperty(HTMLButtonElement.prototype, "command");
    document.addEventListener("command", (event) => event.preventDefault(), { capture: true });
  });
  await page.goto(registry.url + "/ui/access");
  await openDialog(page, "New token");
  await page.getByRole("button", { name: "Cancel" }).click();
  await page.getByRole("dialog").waitFor({ state: "hidden" });
});
