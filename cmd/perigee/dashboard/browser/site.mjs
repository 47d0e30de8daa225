// Tests the manual that `make site` has built into the given directory. It shares the dashboard's browser tools.
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { resolve } from "node:path";
import { pathToFileURL } from "node:url";
import { launch, see } from "./chromium.mjs";

/** @typedef {import("playwright-core").Page} Page */

const directory = resolve(process.argv[2]);
const root = `${pathToFileURL(directory)}/`;

/** @param {Page} page */
async function testSearch(page) {
  for (const [query, target] of [
    ["wildcard certificate", "operate/tls.html"],
    ["dead letter", "write/triggers.html"],
    ["cron", "write/triggers.html"],
    ["out of memory", "operate/troubleshooting.html"],
    ["nginx", "operate/production.html"],
    ["pin_exempt", "deploy/placement.html"],
  ]) {
    await page.goto(`${root}start/quickstart.html`);
    await page.locator("#mdbook-search-toggle").click();
    await page.locator("#mdbook-searchbar").pressSequentially(query);
    await see(page, "#mdbook-searchresults-header", query);
    await page.locator(`#mdbook-searchresults li:nth-child(-n+5) a[href^="../${target}"]`).first().click();
    await page.waitForURL((url) => url.href.startsWith(root + target));
    await see(page, "main", query);
  }
}

/** @param {Page} page */
async function testNavigation(page) {
  await page.goto(`${root}index.html`);
  await page.locator("#mdbook-sidebar").getByRole("link", { name: "Restoring", exact: true }).click();
  await see(page, "main ol > li pre", "perigee backup verify");
}

/**
 * Opens every page, and checks that its links lead to a page or a heading.
 * @param {Page} page
 */
async function testLinks(page) {
  const files = readdirSync(directory, { recursive: true, encoding: "utf8" });
  const targets = new Set(files.map((file) => root + file));
  /** @type {string[]} */
  const links = [];
  // The error page works only behind a web server.
  for (const file of files.filter((name) => name.endsWith(".html") && name !== "404.html")) {
    await page.goto(root + file);
    const found = await page.evaluate(() => ({
      ids: Array.from(document.querySelectorAll("[id]"), (element) => element.id),
      links: Array.from(document.links, (link) => link.href),
    }));
    found.ids.forEach((id) => targets.add(new URL(`${file}#${id}`, root).href));
    links.push(...found.links.filter((link) => link.startsWith("file:")));
  }

  assert.ok(links.length > 0, "the site has no links");
  assert.deepEqual(links.filter((link) => !targets.has(link)), []);
}

const browser = await launch();
try {
  const page = await browser.newPage({ offline: true, reducedMotion: "reduce" });
  page.setDefaultTimeout(90_000);
  /** @type {string[]} */
  const problems = [];
  page.on("pageerror", (error) => problems.push(`${page.url()}: ${error.stack}`));
  page.on("request", (request) => request.url().startsWith(root) || problems.push(`external request to ${request.url()}`));

  await testSearch(page);
  await testNavigation(page);
  await testLinks(page);
  assert.deepEqual(problems, []);
} finally {
  await browser.close();
}
