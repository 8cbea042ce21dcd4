// A browser for the tests of one file.
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { after, before } from "node:test";
import assert from "node:assert/strict";
import { chromium } from "playwright-core";

const axe = readFileSync(createRequire(import.meta.url).resolve("axe-core/axe.min.js"), "utf8");

/** @type {import("playwright-core").Browser} */
let browser;

before(async () => {
  browser = await chromium.launch({ executablePath: process.env.CHROMIUM ?? "/usr/bin/chromium", args: ["--no-sandbox", "--disable-gpu", "--disable-quic", "--disable-sync"] });
});

after(() => browser?.close());

/** Opens an empty page, and fails the test on any unexpected error in the browser's console.
 * @param {import("node:test").TestContext} t
 * @param {import("playwright-core").BrowserContextOptions | undefined} options
 * @param {(message: import("playwright-core").ConsoleMessage) => boolean} isExpected */
export async function newPage(t, options, isExpected) {
  const context = await browser.newContext(options);
  t.after(() => context.close());
  const page = await context.newPage();
  /** @type {string[]} */
  const messages = [];
  page.on("console", (m) => { if (m.type() === "error" && !isExpected(m)) messages.push(m.text()); });
  page.on("pageerror", (e) => messages.push(String(e)));
  t.after(() => assert.deepEqual(messages, []));
  return page;
}

/** Checks a page with axe, and that it fits the window.
 * @param {import("playwright-core").Page} page */
export async function accessible(page) {
  await page.waitForLoadState(); // a click returns before the next page has loaded
  await page.evaluate(axe); // a script tag would violate the page's Content Security Policy
  // Describing the elements that pass, and sending them to this process, would be slow.
  const found = await page.evaluate(async () => (await /** @type {any} */ (window).axe.run({ resultTypes: ["violations"] })).violations);
  const violations = found.map((/** @type {any} */ v) => `${v.id}: ${v.nodes.map((/** @type {any} */ n) => n.html).join(" ").slice(0, 300)}`);
  assert.deepEqual(violations, [], page.url());
  assert.equal(await page.evaluate(() => /** @type {any} */ (window).hacked), undefined, "text became HTML");
  const wide = await page.evaluate(() => document.documentElement.scrollWidth - document.documentElement.clientWidth);
  assert.ok(wide <= 0, `${page.url()} is wider than the window`);
}
