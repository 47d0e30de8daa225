// Usage: workflows.mjs LINK
// Reads the instances of busyWorkflow, and loses the dashboard meanwhile.
import assert from "node:assert/strict";
import { see, withDashboard } from "./chromium.mjs";

const [link] = process.argv.slice(2);

await withDashboard(link, async (page) => {
  /** @param {string} selector */
  const topOf = (selector) => page.locator(selector).evaluate((element) => element.getBoundingClientRect().top);

  // A focused row stays the same instance while newer ones arrive.
  await page.goto("/functions/search/workflows");
  const rows = page.locator("#workflow-order tbody tr");
  await page.getByRole("link", { name: "Job-1", exact: true }).focus();
  await rows.nth(await rows.count()).waitFor();
  await page.keyboard.press("Enter");
  await see(page, "#instance h2", /^Job-1 /);

  // Long values leave the time line in view, and unfold on request.
  await page.goto(`/functions/search/workflows/order/Job-${"x".repeat(96)}`);
  assert.ok((await topOf("#timeline")) < 600, "the time line is out of view");
  await page.setViewportSize({ width: 360, height: 740 });
  assert.equal(await page.evaluate(() => document.documentElement.scrollWidth), 360);
  await page.getByText("ppp…").click();
  await page.getByText("p".repeat(3000)).waitFor();

  // A suspended dashboard keeps its connections open, and sends nothing.
  await page.route("**/order/*", () => {});
  await page.locator("#pause").press("Enter");
  await page.locator("#pause").press("Enter");
  await page.evaluate(() => scrollTo(0, document.body.scrollHeight));
  await see(page, "#offline", "out of date");
  const top = await topOf("#offline");
  assert.ok(top >= 0 && top < 300, `the notice is at ${top}`);
});
