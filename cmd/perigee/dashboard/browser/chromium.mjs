import assert from "node:assert/strict";
import { chromium } from "playwright-core";

/** @typedef {import("playwright-core").Page} Page */

/**
 * Starts a browser, which the caller must close.
 * @param {string[]} flags
 */
export function launch(...flags) {
  return chromium.launch({
    executablePath: process.env.CHROMIUM,
    chromiumSandbox: process.getuid?.() !== 0, // Chromium does not start as root with its sandbox
    args: ["--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync", ...flags],
  });
}

/**
 * Signs in to a dashboard and calls a function with the page. Fails if any page has a script error, violates the
 * Content-Security-Policy or sends a request to another origin.
 * @param {string} link
 * @param {(page: Page) => Promise<void>} use
 * @param {import("playwright-core").BrowserContextOptions} options
 */
export async function withDashboard(link, use, options = {}) {
  const browser = await launch();
  try {
    const baseURL = new URL(link).origin;
    const context = await browser.newContext({ baseURL, viewport: { width: 1280, height: 800 }, reducedMotion: "reduce", ...options });
    context.setDefaultTimeout(90_000);
    const page = await context.newPage();
    /** @type {string[]} */
    const problems = [];
    page.on("pageerror", (error) => problems.push(`${page.url()}: ${error.stack}`));
    page.on("console", (message) => message.text().includes("Content Security Policy") && problems.push(`${page.url()}: ${message.text()}`));
    page.on("request", (request) => request.url().startsWith(`${baseURL}/`) || problems.push(`external request to ${request.url()}`));
    await page.goto(link);
    await use(page).catch(async (error) => {
      console.log(`${page.url()} shows:\n${await page.locator("body").innerText()}`);
      throw error;
    });
    assert.deepEqual(problems, []);
  } finally {
    await browser.close();
  }
}

/**
 * Waits until an element contains a text.
 * @param {Page} page
 * @param {string} selector
 * @param {string | RegExp} hasText
 */
export function see(page, selector, hasText) {
  return page.locator(selector).filter({ hasText }).first().waitFor();
}
