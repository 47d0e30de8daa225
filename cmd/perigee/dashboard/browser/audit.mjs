// Usage: audit.mjs LINK PATH…
// Checks each page with axe-core in both themes, and checks that it fits a phone's screen.
import assert from "node:assert/strict";
import axe from "axe-core";
import { withDashboard } from "./chromium.mjs";

const [link, ...paths] = process.argv.slice(2);

await withDashboard(link, async (page) => {
  let violations = 0;
  /** @param {string} path @param {"light" | "dark"} colorScheme @param {axe.RunOptions} options */
  async function check(path, colorScheme, options) {
    await page.emulateMedia({ colorScheme });
    /** @type {axe.Result[]} */
    const found = await page.evaluate(`axe.run(${JSON.stringify({ resultTypes: ["violations"], ...options })}).then((r) => r.violations)`);
    for (const { id, nodes } of found) console.log(`${path} (${colorScheme}): ${id} in ${nodes[0].html}\n${nodes[0].failureSummary}`);
    violations += found.length;
  }
  /** @param {string} path */
  async function audit(path) {
    await page.setViewportSize({ width: 1280, height: 800 });
    await page.goto(path);
    await page.evaluate(axe.source);
    await check(path, "light", {});
    // The themes differ only in their colors, so tests save time. The benchmark repeats every rule.
    await check(path, "dark", process.env.PERIGEE_FIGURES ? {} : { runOnly: ["color-contrast", "link-in-text-block"] });
    await page.setViewportSize({ width: 360, height: 740 });
    await page.evaluate(() => new Promise(requestAnimationFrame)); // the resize event, which redraws the charts, comes with the next frame
    assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360, `${path} is wider than a phone`);
  }
  for (const path of paths) await audit(path);
  await page.context().clearCookies();
  await audit("/"); // the sign-in page
  if (process.env.PERIGEE_FIGURES) console.log(`FIGURE dashboard_axe_violations ${violations}`);
  assert.equal(violations, 0);
});
