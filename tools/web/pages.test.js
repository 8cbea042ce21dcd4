// Every page and every action, in a real browser.
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { after, before, test } from "node:test";
import assert from "node:assert/strict";
import { accessible, newPage } from "./browser.js";
import { start } from "./registry.js";

const evil = `"><script>window.hacked = 1</script><img src=x onerror="window.hacked = 2">`;

/** The path of a page that needs a digest. */
let attached = "";
/** @type {import("./registry.js").Registry} */
let registry;

before(async () => {
  registry = await start();
  const image = await registry.push("shop/checkout", { tags: ["1.0", "latest"], labels: { [evil]: evil }, commands: [`RUN echo '${evil}'`] });
  attached = "/ui/image/shop/checkout@" + await registry.push("shop/checkout", { subject: image, artifactType: "application/vnd.dev.sigstore.bundle.v0.3+json" });
  const sbom = JSON.stringify({ spdxVersion: "SPDX-2.3", packages: [{ name: evil, versionInfo: "1" }, { name: "zlib", versionInfo: "1.3" }] });
  await registry.push("shop/checkout", { subject: image, artifactType: "application/spdx+json", layers: [sbom] });
  const newer = await registry.push("shop/checkout", { tags: ["1.1", "latest"], layers: ["a newer layer"], labels: { "org.opencontainers.image.description": evil, "org.opencontainers.image.source": evil } });
  const readme = `## Usage\n\n[Settings](#values) ${evil} ![logo](/logo.png)\n\n#### Values\n\n| key | default |\n| :-: | --: |\n| a | ${"b".repeat(200)} |\n\n    ${"c".repeat(200)}`;
  await registry.push("shop/checkout", { subject: newer, artifactType: "text/markdown", layerType: "text/markdown", layers: [readme] });
  assert.ok((await fetch(registry.url + "/v2/shop/checkout/manifests/latest")).ok);
  const findings = Array.from({ length: 15 }, (_, i) => ({
    id: `CVE-2026-${44220 + i}`, aliases: ["GHSA-jfh8-c2jp-5v3q"], severity: ["critical", "high", "medium", "low", "unknown"][i % 5],
    package: i === 5 ? evil : "org.apache.logging.log4j:log4j-core", version: "2.14.1", fix: i % 2 ? undefined : "2.15.0",
  }));
  const report = { scanner: "grype 0.110.0", database: "2026-12-01T00:00:00Z", packages: [{ name: "org.apache.logging.log4j:log4j-core", version: "2.14.1" }, { name: evil }] };
  await storeScan(image, { report: { ...report, system: { name: evil, support: "unsupported" }, findings: findings.slice(0, 12) } });
  await storeScan(newer, { report: { ...report, findings: findings.slice(9) } });
  await storeScan(newer, { failure: evil });
  for (let i = 0; i < 60; i++) await registry.push(`team-${i % 7}/service-${i}`, { tags: ["1"] });
  // These pages reload themselves until their lists have been read, which would abort a running check. A request for
  // JSON waits for the lists.
  for (const path of ["/ui/space", "/ui/deleted"]) {
    const answer = await fetch(registry.url + path, { headers: { Accept: "application/json" } });
    assert.ok((await answer.json()).read, path);
  }
});

after(() => registry?.stop());

/** Stores the outcome of a scan in the repository shop/checkout.
 * @param {string} digest
 * @param {object} outcome */
async function storeScan(digest, outcome) {
  const request = { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(outcome) };
  const answer = await fetch(`${registry.url}/ui/scans/shop/checkout@${digest}`, request);
  assert.ok(answer.ok, await answer.text());
}

/** Opens a page, and fails the test on any browser console message.
 * @param {import("node:test").TestContext} t
 * @param {string} path
 * @param {import("playwright-core").BrowserContextOptions} [options] */
async function open(t, path, options) {
  // The browser also logs an error for a missing page, a required login, or a refused password.
  const page = await newPage(t, options, (m) => /\/ui\/(nothing|access|invitation|accounts\/password|image\/shop\/gone:1)$/.test(m.location().url));
  await page.goto(new URL(path, registry.url).href);
  return page;
}

const pages = [
  "/ui/", "/ui/?in=shop/", "/ui/?q=nothing", "/ui/repository/shop/checkout", "/ui/image/shop/checkout:1.0", "/ui/image/shop/checkout:latest",
  "/ui/packages/shop/checkout:1.0", "/ui/compare?from=shop/checkout:1.0&to=shop/checkout:1.1", "/ui/packages/shop/checkout:1.1", "/ui/deleted", "/ui/space", "/ui/cluster", "/ui/status?wait=1", "/ui/untagged/shop/checkout", "/ui/running", "/ui/login", "/ui/delete?repository=shop/checkout&tag=1.0", "/ui/nothing",
  "/ui/findings/shop/checkout:1.0", "/ui/vulnerabilities", "/ui/vulnerabilities?severity=low", "/ui/search", "/ui/search?q=e", "/ui/search?q=script", "/ui/search?q=GHSA-jfh8-c2jp-5v3q", "/ui/search?q=nothing",
];
for (const [name, options] of Object.entries({
  light: { colorScheme: "light" }, dark: { colorScheme: "dark" }, phone: { viewport: { width: 390, height: 800 } },
})) {
  test(`every page is accessible: ${name}`, async (t) => {
    const page = await open(t, pages[0], /** @type {any} */ (options));
    for (const path of [...pages, attached]) {
      await page.goto(new URL(path, registry.url).href).catch((e) => assert.fail(`${path}: ${e}`));
      await accessible(page);
    }
  });
}

test("a file is found by its name, also on a phone and under a long tag", async (t) => {
  const other = await start();
  t.after(() => other.stop());
  const tag = "0123456789abcdef".repeat(8);
  const layer = execFileSync("tar", ["--create", "--directory", import.meta.dirname, "--transform", "s|^|srv/|", "package.json", "browser.js"], { encoding: "utf8" });
  await other.push("shop/checkout", { tags: [tag], layers: [layer] });
  const page = await open(t, other.url + "/ui/search?wait=1&q=checkout+0123", { viewport: { width: 390, height: 800 } });
  const fits = async () => assert.ok((await page.evaluate(() => document.documentElement.scrollWidth)) <= 390);
  await page.getByRole("link", { name: tag }).waitFor();
  await fits();
  await page.goto(`${other.url}/ui/files/shop/checkout:${tag}`);
  await page.getByLabel("Filter files by name").fill("JSON");
  await page.getByRole("button", { name: "Filter" }).click();
  await page.waitForURL(/q=JSON/);
  const cells = await page.locator("tbody td:first-child").allInnerTexts();
  assert.deepEqual(cells, ["/srv/package.json\nBlock this file"]);
  await fits();
  await accessible(page);
});

test("the files and the base of an image are on accessible pages", async (t) => {
  const other = await start();
  t.after(() => other.stop());
  /** @param {string} name */
  const layer = (name) => execFileSync("tar", ["--create", "--directory", import.meta.dirname, "--transform", `s|.*|${name}|`, "package.json"], { encoding: "utf8" });
  await other.push("base", { tags: ["1"], layers: [layer("etc/a")] });
  await other.push("app", { tags: ["1"], layers: [layer("etc/a"), layer("etc/a"), layer(`${"long".repeat(50)}/${evil}`)] });
  await other.push("base", { tags: ["1", "2"], layers: [layer("etc/b")] });
  for (const options of /** @type {const} */ ([{ colorScheme: "light" }, { colorScheme: "dark" }, { viewport: { width: 390, height: 800 } }])) {
    const page = await open(t, other.url + "/ui/derived/base:1?wait=1", options);
    await page.getByText("1 tag in 1 repository is built on an earlier image").waitFor();
    await accessible(page);
    for (const path of ["/ui/files/app:1", "/ui/compare/files?from=base:2&to=app:1", "/ui/image/app:1"]) {
      await page.goto(other.url + path);
      await page.locator("tbody tr").nth(2).waitFor();
      await accessible(page);
    }
    await page.getByText("base:1 has moved on from a base").waitFor();
    await page.getByRole("link", { name: "base@" }).first().click();
    await page.getByRole("link", { name: "Built on it" }).click();
    await page.getByRole("link", { name: "app:1" }).waitFor();
    await accessible(page);
  }
});

test("the pages to sign in are accessible, and lead with single sign-on", async (t) => {
  const other = await start(`version: 0.1
http: {host: "http://127.0.0.1:PORT"}
storage: {elliptics: {embedded: DIR/data}}
auth: {oidc: [{name: company, issuer: "http://127.0.0.1:9/", audience: registry, signin: true, users: true}]}
policy: {access: [{name: all, repositories: ["**"], pull: [users]}]}
`);
  t.after(() => other.stop());
  for (const colorScheme of /** @type {const} */ (["light", "dark"])) {
    const page = await open(t, other.url + "/login", { colorScheme, viewport: { width: 390, height: 800 } });
    await page.getByRole("link", { name: "Sign in with company" }).waitFor();
    await accessible(page);
    await page.goto(other.url + "/ui/login");
    assert.deepEqual(await page.locator(".main").allTextContents(), ["Sign in with company"]);
    await accessible(page);
  }
});

test("an administrator releases and blocks mirrored images on accessible pages", async (t) => {
  const upstream = await start();
  t.after(() => upstream.stop());
  const mirror = await start(`version: 0.1
storage: {elliptics: {embedded: DIR/data}}
mirror: {registries: [{name: docker.io, url: "${upstream.url}", check: 0s, delay: 3d}]}
`);
  t.after(() => mirror.stop());
  for (const layer of ["served", "waiting"]) {
    await upstream.push("library/alpine", { tags: ["3"], layers: [layer] });
    assert.ok((await fetch(`${mirror.url}/v2/docker.io/library/alpine/manifests/3`, { method: "HEAD" })).ok);
  }
  for (const options of /** @type {const} */ ([{ colorScheme: "light" }, { colorScheme: "dark" }, { viewport: { width: 390, height: 800 } }])) {
    const page = await open(t, mirror.url + "/ui/waiting", options);
    assert.equal(await page.locator("tbody tr").count(), 1);
    await page.getByRole("button", { name: "Release" }).click();
    await accessible(page);
    await page.goto(mirror.url + "/ui/cache");
    await accessible(page);
    await page.goto(mirror.url + "/ui/repository/docker.io/library/alpine");
    await accessible(page);
  }
  const page = await open(t, mirror.url + "/ui/waiting", {});
  await page.getByRole("button", { name: "Release" }).click();
  await page.getByRole("button", { name: "Release image" }).click();
  await page.getByText("now serves").waitFor();

  const report = { environment: "production", images: ["docker.io/library/alpine:3"] };
  assert.ok((await fetch(mirror.url + "/ui/running/report", { method: "POST", headers: { "Content-Type": "application/json" }, body: JSON.stringify(report) })).ok);
  await page.goto(mirror.url + "/ui/image/docker.io/library/alpine:3");
  await accessible(page);
  await page.getByRole("button", { name: "Block" }).click();
  await page.getByRole("link", { name: "block it only in the cache" }).click();
  await page.getByLabel("Reason").fill("<img src=x onerror='window.hacked=1'>");
  await page.getByRole("button", { name: "Block", exact: true }).click({ timeout: 60_000 });
  await page.getByText("It runs in production").waitFor();
  for (const options of /** @type {const} */ ([{ colorScheme: "dark" }, { viewport: { width: 390, height: 800 } }])) {
    const other = await open(t, page.url(), options);
    await accessible(other);
    await other.goto(mirror.url + "/ui/running?environment=production");
    await other.getByText("Remove this environment").click();
    await accessible(other);
  }
  await page.getByRole("button", { name: "Unblock" }).click();
  await page.getByRole("button", { name: "Unblock image" }).click();
  await page.getByText("No image is blocked.").waitFor();
});

test("an administrator blocks a pushed image on accessible pages", async (t) => {
  const own = await start();
  t.after(() => own.stop());
  await own.push("shop/app", { tags: ["1"], layers: ["bad"] });
  const page = await open(t, own.url + "/ui/image/shop/app:1");
  await page.getByRole("button", { name: "Block" }).click();
  await page.getByLabel("Reason").fill("a worm");
  await accessible(page);
  await page.getByRole("button", { name: "Block", exact: true }).click();
  await page.getByText("Blocked sha256:").waitFor();
  await accessible(page);
  await page.goto(own.url + "/ui/image/shop/app:1");
  await page.getByText("This image is blocked").waitFor();
  await accessible(page);
});

test("the refusals of pull rules are accessible", async (t) => {
  const other = await start(`version: 0.1
storage: {elliptics: {embedded: DIR/data}}
signatures: [{name: release, file: DIR/cosign.pub}]
policy:
  access: [{name: all, repositories: ["**"], push: [anonymous]}]
  pull:
    - {name: production, repositories: ["prod/**"], signers: [release], mode: enforce}
    - {name: staging, repositories: ["staging/**"], signers: [release], mode: report}
`, { "cosign.pub": readFileSync(new URL("../../internal/formats/signature/testdata/cosign.pub", import.meta.url), "utf8") });
  t.after(() => other.stop());
  for (const name of ["prod/checkout", "staging/a-service-with-a-name-that-is-too-long-for-a-phone"]) {
    await other.push(name, { tags: ["1.0"] });
    const head = await fetch(`${other.url}/v2/${name}/manifests/1.0`, { method: "HEAD" }); // counts as a pull, even if it is refused
    assert.equal(head.status, name.startsWith("prod/") ? 401 : 200);
  }
  await fetch(other.url + "/ui/refusals"); // waits until the images are checked
  for (const options of /** @type {const} */ ([{ colorScheme: "light" }, { colorScheme: "dark" }, { viewport: { width: 390, height: 800 } }])) {
    const page = await open(t, other.url + "/ui/refusals", options);
    assert.equal(await page.locator("tbody tr").count(), 2);
    await accessible(page);
    await page.getByRole("link", { name: "prod/checkout:1.0" }).click();
    await page.getByRole("list", { name: "Pull rules" }).getByText("it is not signed by release").waitFor();
    await accessible(page);
    await page.getByRole("link", { name: "prod/checkout" }).click();
    await page.getByText("1 pull rule").click();
    await page.getByText("refused", { exact: true }).waitFor();
    await accessible(page);
    await page.getByRole("link", { name: "Repositories" }).first().click();
    await page.getByRole("heading", { name: "Repositories" }).waitFor();
    await accessible(page);
  }
});

test("search while typing", async (t) => {
  const page = await open(t, "/ui/");
  await page.keyboard.press("/");
  await page.keyboard.type("checkout");
  await page.waitForURL(/q=checkout/); // a pause in the typing searches for a prefix first
  await page.getByText("1 repository").waitFor();
  assert.equal(await page.locator("tbody tr").count(), 1);
  await page.getByRole("link", { name: "shop/checkout" }).click();
  await page.getByRole("heading", { name: "shop/checkout" }).waitFor();
});

test("the header fits on one line, and searches", async (t) => {
  const page = await open(t, "/ui/", { viewport: { width: 1280, height: 800 } });
  const header = page.getByRole("banner");
  assert.deepEqual(await header.getByRole("navigation").getByRole("link").allTextContents(), ["Repositories", "Security", "Storage", "Administration"]);
  assert.ok(await header.evaluate((e) => e.clientHeight < 60));
  await header.getByRole("searchbox").fill("checkout");
  await page.keyboard.press("Enter");
  await page.getByRole("link", { name: "shop/checkout", exact: true }).waitFor();
});

test("follow the error of a full quota, free the space, and push again", async (t) => {
  const other = await start(`version: 0.1
storage: {elliptics: {embedded: DIR/data}, delete: {enabled: true}}
policy: {quotas: [{name: shop, prefix: shop, bytes: 750KB}]}
`);
  t.after(() => other.stop());
  const push = (/** @type {number} */ n) => other.push("shop/app", { tags: ["latest"], layers: [String(n).repeat(100_000)] });
  for (let n = 0; n < 7; n++) await push(n);
  const refusal = await push(7).catch(String);
  assert.match(refusal, /untagged/);
  const page = await open(t, other.url + /\/ui\/\w+/.exec(refusal), { viewport: { width: 390, height: 800 } });
  await page.getByRole("link", { name: "untagged in shop/" }).click();
  const clean = page.getByRole("button", { name: "Delete 6 untagged images" });
  await clean.waitFor();
  await accessible(page);
  await clean.click();
  await page.getByRole("button", { name: "Undo" }).click();
  await page.getByText("Restored 6 untagged images.").waitFor();
  await clean.click();
  await page.getByText("Deleted 6 untagged images.").waitFor();
  await page.getByRole("link", { name: "Free space" }).click();
  await page.getByRole("button", { name: "Remove permanently" }).click();
  await page.getByText(/Removed [1-9]\d* manifests? and/).waitFor();
  await push(7);
});

test("a long cleanup shows its progress", async (t) => {
  const count = Number(process.env.UNTAGGED ?? 1010);
  const other = await start();
  t.after(() => other.stop());
  await other.push("app", { tags: ["latest"] });
  const address = other.url + "/v2/app/manifests/latest";
  const manifest = await (await fetch(address)).json();
  for (let build = 0; build < count; build++) {
    const body = JSON.stringify({ ...manifest, annotations: { build: String(build) } });
    assert.ok((await fetch(address, { method: "PUT", body, headers: { "Content-Type": manifest.mediaType } })).ok);
  }
  const page = await open(t, other.url + "/ui/untagged/app");
  page.setDefaultTimeout(300_000);
  await page.getByText(`Page 1 of ${Math.ceil(count / 50)}`).waitFor();
  /** @type {number[]} */
  const steps = [];
  await page.exposeFunction("report", (/** @type {number} */ done) => steps.push(done));
  await page.addInitScript(() => document.addEventListener("DOMContentLoaded", () => {
    for (const bar of document.querySelectorAll("progress")) /** @type {any} */ (window).report(bar.value);
  }));
  for (const [button, outcome] of [["Delete", "Deleted"], ["Undo", "Restored"]]) {
    const started = Date.now();
    await page.getByRole("button", { name: button }).click();
    await page.getByText(`${outcome} ${count.toLocaleString("en")} untagged images.`).waitFor();
    t.diagnostic(`${outcome} in ${Date.now() - started} ms`);
    assert.deepEqual(steps.splice(0), Array.from({ length: Math.ceil(count / 1000) - 1 }, (_, i) => 1000 * (i + 1)));
  }
});

test("search packages", async (t) => {
  const page = await open(t, "/ui/image/shop/checkout:1.0");
  await page.getByRole("link", { name: "Packages" }).click();
  await page.waitForURL(/\/ui\/packages\//); // the script ignores text that is typed before it has loaded
  await page.getByRole("main").getByRole("searchbox").fill("zlib 1.3");
  await page.getByText("1 package with").waitFor();
  assert.equal(await page.locator("tbody tr").count(), 1);
});

test("without scripts", async (t) => {
  const page = await open(t, "/ui/", { javaScriptEnabled: false });
  await page.getByRole("main").getByRole("searchbox").fill("checkout");
  await page.getByRole("button", { name: "Filter" }).click();
  await page.waitForURL(/q=checkout/);
  assert.equal(await page.locator("tbody tr").count(), 1);
});

test("on a phone, names wrap at slashes, and a README's table scrolls", async (t) => {
  const own = await start();
  t.after(own.stop);
  await own.push("platform/observability/alertmanager", { tags: ["1"], labels: { "org.opencontainers.image.description": "Routes alerts" } });
  await own.push("x".repeat(100), { tags: ["1"] });
  const page = await open(t, own.url + "/ui/", { viewport: { width: 390, height: 800 } });
  const lines = await page.locator(".leaf", { hasText: "alertmanager" }).evaluate((name) => {
    const word = document.createRange();
    word.selectNode(name.lastChild ?? name);
    return word.getClientRects().length;
  });
  assert.equal(lines, 1);
  await accessible(page);

  await page.goto(registry.url + "/ui/repository/shop/checkout");
  await page.getByRole("link", { name: "Settings" }).click();
  assert.equal(await page.locator(":target").textContent(), "Values");
  assert.ok(await page.locator(".readme table").evaluate((table) => table.scrollWidth > table.clientWidth));
});

test("find the use, the README, the version, and the manifest without scripts", async (t) => {
  const page = await open(t, "/ui/", { javaScriptEnabled: false });
  await page.getByRole("link", { name: "Pulled" }).click();
  await page.waitForURL(/sort=pulled/);
  await page.locator("tbody a").first().click();
  await page.getByText("1 pull in 90 days").waitFor();
  await page.getByRole("heading", { name: "Usage" }).waitFor();
  assert.equal(await page.locator("img").count(), 0);
  await page.getByRole("link", { name: "latest" }).click();
  await page.getByText("Also tagged 1.1").waitFor();
  await page.getByText("Raw manifest").click();
  await page.getByText('"schemaVersion": 2').waitFor();
});

test("delete an image with two tags, and undo", async (t) => {
  await registry.push("shop/old", { tags: ["1", "2"] });
  const page = await open(t, "/ui/repository/shop/old");
  const remove = page.getByRole("button", { name: /^Delete/ });
  assert.equal(await remove.isDisabled(), true);
  await page.getByRole("checkbox", { name: "Select all on this page" }).check();
  await page.getByRole("button", { name: "Delete 1 selected" }).click();
  await page.getByRole("heading", { name: "Delete from shop/old?" }).waitFor();
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByText("Deleted 2 tags.").waitFor();
  await page.getByRole("button", { name: "Undo" }).click();
  await page.getByText("Restored.").waitFor();
  await page.waitForLoadState();
  assert.equal(await page.locator("tbody tr").count(), 1);
  assert.equal(await page.locator("tbody a").count(), 2);
});

test("the actions follow the selection after a search, and after Back", async (t) => {
  await registry.push("shop/back", { tags: ["first"], layers: ["1"] });
  await registry.push("shop/back", { tags: ["second"], layers: ["2"] });
  const page = await open(t, "/ui/repository/shop/back");
  await page.getByRole("checkbox", { name: "Select first" }).check();
  await page.getByRole("button", { name: "Delete 1 selected" }).click();
  await page.getByRole("heading", { name: "Delete from shop/back?" }).waitFor();
  await page.goBack();
  assert.ok(await page.getByRole("checkbox", { name: "Select first" }).isChecked());
  await page.getByRole("button", { name: "Delete 1 selected", disabled: false }).waitFor();

  await page.getByRole("searchbox", { name: "Filter tags" }).fill("second");
  await page.getByRole("button", { name: "Delete selected", disabled: true }).waitFor();
  await page.getByRole("checkbox", { name: "Select all on this page" }).check();
  await page.getByRole("button", { name: "Delete 1 selected" }).click();
  await page.waitForURL(/tag=second%40sha256%3A\w+$/);
});

test("on a phone, a repository's first screen shows its actions and a tag", async (t) => {
  const height = 664; // what Safari's bars leave of a screen of 390 by 844
  const page = await open(t, "/ui/repository/shop/checkout", { viewport: { width: 390, height } });
  for (const element of [page.getByRole("button", { name: "Copy selected" }), page.locator(".tagname a").first()]) {
    const box = await element.boundingBox();
    assert.ok(box && box.y + box.height <= height, JSON.stringify(box));
  }
});

test("restore from the list of deleted images", async (t) => {
  await registry.push("shop/gone", { tags: ["1"] });
  const page = await open(t, "/ui/image/shop/gone:1");
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByRole("link", { name: "Deleted" }).click();
  await page.getByRole("button", { name: "Restore shop/gone:1" }).click();
  await page.getByText("Restored.").waitFor();
  await page.getByRole("button", { name: "Undo" }).click();
  await page.getByText("Deleted 1.").waitFor();
  await page.goto(registry.url + "/ui/image/shop/gone:1");
  await page.getByText(/^This tag was deleted/).waitFor();
  await accessible(page);
  await page.getByRole("button", { name: "Restore" }).click();
  await page.getByText("Restored.").waitFor();
  await page.goto(registry.url + "/ui/image/shop/gone:1");
  await page.getByRole("heading", { name: "shop/gone:1" }).waitFor();
});

test("set a tag back", async (t) => {
  const page = await open(t, "/ui/image/shop/checkout:latest");
  const digest = () => page.locator("main .sub code").first().textContent();
  const before = await digest();
  await page.getByRole("button", { name: /^Restore/ }).click();
  await page.getByRole("heading", { name: "Move latest back?" }).waitFor();
  await accessible(page);
  await page.getByRole("button", { name: "Move back" }).click();
  await page.getByText(/^latest points to/).waitFor();
  assert.notEqual(await digest(), before);
  await page.getByRole("button", { name: "Undo" }).click();
  await page.getByText(/^latest points to/).waitFor();
  assert.equal(await digest(), before);
});

test("sign in, and make a token", async (t) => {
  const guarded = await start(`version: 0.1
http: {addr: "127.0.0.1:0"}
log: {audit: DIR/audit.log}
storage: {elliptics: {embedded: DIR/data}}
auth: {htpasswd: {realm: test, path: DIR/htpasswd}}
policy: {access: [{name: all, repositories: ["**"], push: [alice], admin: [alice]}], robots: [{name: shop, robots: ["shop/*"], managers: [alice], expires: 7d}]}
`, { htpasswd: "alice:$2a$04$33A816fFnBJuFEjnhWvs6uzyP42onmjjJsFk4qqCXtF7XhXuHDnYm\n" }); // the password is alice
  t.after(() => guarded.stop());
  const page = await open(t, guarded.url + "/ui/access").catch((e) => assert.fail(String(e)));
  await page.getByRole("link", { name: "Sign in" }).first().click();
  await page.getByLabel("Name").fill("alice");
  await page.getByLabel("Password").fill("alice");
  await page.getByRole("button", { name: "Sign in" }).click();
  await page.getByRole("button", { name: "New token" }).click();
  await page.getByLabel("Name of the token").fill("laptop");
  await page.getByLabel("Lifetime").selectOption("90");
  await page.getByRole("button", { name: "Create token" }).click();
  await page.getByRole("cell", { name: /^laptop/ }).waitFor();
  await page.getByText("It is a password, and is shown only now.").waitFor();
  await accessible(page);
  await page.getByRole("button", { name: "New token" }).click();
  await page.getByLabel("Robot").fill("shop/ci");
  await page.getByRole("button", { name: "Create token" }).click();
  await page.getByText("1 token will expire within 14 days.").waitFor();
  await page.getByRole("cell", { name: /no rule in policy.access names robot:shop\/ci/ }).waitFor();
  await accessible(page);
  await page.getByRole("link", { name: "Rules" }).click();
  await page.getByRole("cell", { name: /admin alice/ }).waitFor();
  await accessible(page);
  await page.getByRole("link", { name: "Audit log" }).click();
  await page.getByLabel("From").fill("2020-01-01");
  await page.getByRole("main").getByRole("searchbox").fill("token create");
  await page.getByRole("button", { name: "Search" }).click();
  await page.getByRole("cell", { name: /^token create/ }).first().waitFor();
  await accessible(page);
});

/** Fills in a form, which is the open dialog if there is one, submits it, and checks the next page.
 * @param {import("playwright-core").Page} page
 * @param {string} button
 * @param {Record<string, string>} [fields] by label */
async function submit(page, button, fields = {}) {
  const form = page.locator("main, dialog[open]").last();
  for (const [label, value] of Object.entries(fields)) await form.getByLabel(label, { exact: true }).fill(value);
  await Promise.all([page.waitForEvent("load"), form.getByRole("button", { name: button }).click()]);
  await accessible(page);
}

test("a colleague is invited, pushes, changes the password, and is removed", async (t) => {
  const team = await start(`version: 0.1
http: {addr: "127.0.0.1:0"}
storage: {elliptics: {embedded: DIR/data}}
auth: {htpasswd: {realm: test, path: DIR/htpasswd}, accounts: {groups: [developers, testers]}}
policy:
  groups: {developers: [alice], testers: []}
  access: [{name: team, repositories: ["team/**"], push: ["group:developers"]}, {name: operators, admin: [alice]}]
`, { htpasswd: "alice:$2a$04$33A816fFnBJuFEjnhWvs6uzyP42onmjjJsFk4qqCXtF7XhXuHDnYm\n" }); // the password is alice
  t.after(() => team.stop());
  /** @param {string} password */
  const push = (password) => execFileSync("skopeo", [
    "--insecure-policy", "copy", "--dest-tls-verify=false", "--dest-creds", `bob:${password}`,
    "tarball:-", team.url.replace("http", "docker") + "/team/app:1",
  ], { input: Buffer.alloc(1024), stdio: "pipe", timeout: 120_000 });

  const alice = await open(t, team.url + "/ui/login?next=/ui/people");
  await submit(alice, "Sign in", { Name: "alice", Password: "alice" });
  await alice.getByRole("button", { name: "Invite a colleague" }).click();
  await alice.getByRole("checkbox", { name: "developers" }).check();
  await submit(alice, "Invite", { "User name": "bob" });
  const link = await alice.locator(".copy code").innerText();

  const bob = await open(t, link, { colorScheme: "dark", viewport: { width: 390, height: 800 } });
  await bob.reload(); // opening the link does not use it up
  assert.equal(await bob.getByRole("textbox", { name: "User name" }).inputValue(), "bob");
  await submit(bob, "Set password", { "New password": "first s3cr3t", "Repeat it": "a typo" });
  await bob.getByRole("alert").getByText("passwords differ").waitFor();
  await submit(bob, "Set password", { "New password": "first s3cr3t", "Repeat it": "first s3cr3t" });
  await bob.getByText("Your name is bob.").waitFor();
  push("first s3cr3t");

  await bob.getByRole("button", { name: "New token" }).click();
  await bob.getByLabel("Permissions").selectOption("Everything");
  await submit(bob, "Create token");
  await bob.getByText("Rotate", { exact: true }).click();
  await submit(bob, "Rotate token");
  await bob.getByText(/It is unrestricted.*revoke it below/).waitFor();
  const token = await bob.locator(".copy code").first().innerText();
  push(token);

  const second = { "New password": "second s3cr3t", "Repeat it": "second s3cr3t" };
  await bob.getByRole("link", { name: "Password" }).click();
  await submit(bob, "Set password", { "Current password": "wrong", ...second });
  await bob.getByRole("alert").getByText("current password is wrong").waitFor();
  await submit(bob, "Set password", { "Current password": "first s3cr3t", ...second });
  push("second s3cr3t");
  assert.throws(() => push("first s3cr3t"), /invalid username/);
  assert.throws(() => push(token), /invalid username/);

  await alice.getByRole("link", { name: "Back to the accounts" }).click();
  await alice.getByRole("button", { name: "Remove bob" }).click();
  await accessible(alice);
  await submit(alice, "Remove account");
  assert.throws(() => push("second s3cr3t"), /invalid username/);
  await bob.goto(team.url + "/ui/access");
  await bob.getByText("Sign in to see your tokens.").waitFor();
});

test("an administrator creates teams, and a lead manages one", async (t) => {
  const hash = "$2a$04$33A816fFnBJuFEjnhWvs6uzyP42onmjjJsFk4qqCXtF7XhXuHDnYm"; // the password is alice
  const shared = await start(`version: 0.1
http: {addr: "127.0.0.1:0"}
storage: {elliptics: {embedded: DIR/data}}
auth: {htpasswd: {realm: test, path: DIR/htpasswd}}
log: {audit: DIR/audit.log}
policy: {teams: {prefix: teams}, access: [{name: operators, admin: [alice]}]}
`, { htpasswd: ["alice", "priya", "bob", "guest"].map((name) => `${name}:${hash}\n`).join("") });
  t.after(() => shared.stop());
  /** @param {string} login
   * @param {string} team */
  const push = (login, team) => execFileSync("skopeo", [
    "--insecure-policy", "copy", "--dest-tls-verify=false", "--dest-creds", login,
    "tarball:-", `${shared.url.replace("http", "docker")}/teams/${team}/app:1`,
  ], { input: Buffer.alloc(1024), stdio: "pipe", timeout: 120_000 });

  const alice = await open(t, shared.url + "/ui/login?next=/ui/teams");
  await submit(alice, "Sign in", { Name: "alice", Password: "alice" });
  await alice.getByRole("button", { name: "New team" }).click();
  await submit(alice, "Create team", { "Name of the team": "search" });
  await alice.getByRole("banner").getByRole("link", { name: "Teams" }).click();
  await alice.getByRole("button", { name: "New team" }).click();
  await submit(alice, "Create team", { "Name of the team": "payments", "Lead (optional)": "priya" });

  const priya = await open(t, shared.url + "/ui/login", { colorScheme: "dark", viewport: { width: 390, height: 800 } });
  await submit(priya, "Sign in", { Name: "priya", Password: "alice" });
  await priya.getByRole("link", { name: "payments" }).click();
  await priya.getByRole("link", { name: "Members" }).click();
  await priya.getByRole("button", { name: "Add member" }).click();
  await submit(priya, "Add member", { "User name": "bob" });
  await priya.getByRole("button", { name: "Add member" }).click();
  await priya.getByRole("form", { name: "Add a member" }).getByLabel("Role").selectOption("reader");
  await submit(priya, "Add member", { "User name": "guest" });
  await priya.getByRole("link", { name: "Robots" }).click();
  await priya.getByRole("button", { name: "Add robot" }).click();
  await submit(priya, "Add robot", { "Name of the robot": "ci" });
  await priya.getByRole("button", { name: "New token for robot:ci@payments" }).click();
  await submit(priya, "Create token");
  const robot = "ci:" + await priya.locator(".copy code").first().innerText();
  push(robot, "payments");
  push("bob:alice", "payments");
  assert.throws(() => push(robot, "search"), /denied|403/);
  assert.throws(() => push("guest:alice", "payments"), /denied|403/);

  await priya.getByRole("link", { name: "Activity" }).click();
  await priya.getByText("priya made guest a reader.").waitFor();
  await accessible(priya);
  await priya.getByRole("link", { name: "Overview" }).click();
  await priya.getByText("led by priya").waitFor();
  await accessible(priya);
  const row = priya.getByRole("link", { name: "teams/payments/app" });
  assert.equal(await row.textContent(), "app");
  await row.click();
  await priya.getByText("Who has access").click();
  await priya.getByText("reader of the team payments").waitFor();
  await accessible(priya);
  await priya.getByRole("link", { name: "Manage the team" }).click();
  await priya.getByRole("button", { name: "Remove bob" }).click();
  await submit(priya, "Remove member");
  assert.throws(() => push("bob:alice", "payments"), /denied|403/);
});
