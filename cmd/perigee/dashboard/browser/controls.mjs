// Usage: controls.mjs LINK REFUSED-REQUEST-ID
// Operates the dashboard of fakeCluster with the keyboard.
import assert from "node:assert/strict";
import { see, withDashboard } from "./chromium.mjs";

const [link, refused] = process.argv.slice(2);

await withDashboard(link, async (page) => {
  const { keyboard } = page;
  assert.equal(new URL(page.url()).search, "", "the token stays in the address bar");

  await keyboard.press("Tab");
  await see(page, ":focus", "Skip to content");
  await page.locator("#plot-latency").focus();
  await keyboard.press("ArrowLeft");
  await see(page, ".tooltip", /p95: \d+/);

  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await page.locator("#theme").press("Enter");
  await page.reload();
  assert.notEqual(await background(), light, "the theme is not remembered");

  await keyboard.press("/");
  await keyboard.type(refused);
  await keyboard.press("Enter");
  await see(page, "#reason", "exceeded the rate limit");

  // A filter updates the content and the URL, and keeps the focus.
  await page.goto("/functions/checkout/placement");
  await page.getByRole("checkbox", { name: "Frankfurt" }).press("Space");
  await see(page, "#outcome", "lost fra");
  await see(page, "footer", "perigee what-if --lose fra");
  assert.equal(new URL(page.url()).search, "?lose=fra");
  assert.equal(await page.locator(":focus").inputValue(), "fra");

  // The slowest requests of a route lead to their parts, which are drawn to scale.
  await page.getByRole("link", { name: "Slow requests" }).press("Enter");
  await see(page, "#slowest tbody th", "GET /api/*/*");
  const latencies = (await page.locator("#slowest td.number:not(.muted)").allTextContents()).map(Number.parseFloat);
  assert.equal(latencies.length, 3);
  assert.equal(latencies[0], Math.max(...latencies));
  await page.locator("#slowest a").first().press("Enter");
  await see(page, "#parts tbody tr:first-child", /sql main \(12 calls\).*60/);
  const widths = await page.locator("#parts rect").evaluateAll((all) => all.map((rect) => rect.getBoundingClientRect().width));
  assert.equal(widths.map((width) => Math.round(width / widths[2])).join(), "6,3,1");
  assert.equal(await page.locator("main img").count(), 0, "a name became markup");

  await page.goto("/functions/checkout/logs");
  await page.getByLabel("Request ID or text").fill(refused);
  await keyboard.press("Enter");
  await page.getByText("number 4", { exact: false }).waitFor({ state: "detached" });
  await see(page, "samp", /<img src=x onerror=alert\(1\)> number 3$/);
  assert.equal(await page.locator("main img").count(), 0, "an update turned text into markup");

  await page.locator("#pause").press("Enter");
  await page.getByText("Paused").waitFor();
  await page.route("**/logs*", (route) => route.abort());
  await page.locator("#pause").press("Enter");
  await see(page, "#offline", "out of date");
});
