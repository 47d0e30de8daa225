// Usage: figures.mjs LINK
// Measures the size of the first page, and how much longer than an empty page it takes to appear.
import { withDashboard } from "./chromium.mjs";

/** @param {number[]} values */
const median = (values) => values.sort((a, b) => a - b)[values.length >> 1];

await withDashboard(process.argv[2], async (page) => {
  const devtools = await page.context().newCDPSession(page);
  await devtools.send("Network.enable");
  await devtools.send("Network.setCacheDisabled", { cacheDisabled: true });
  // Everything has loaded, and the charts are drawn, at the load event. The second frame after it follows the paint.
  await page.addInitScript(() => {
    const mark = () => performance.mark("painted");
    addEventListener("load", () => requestAnimationFrame(() => requestAnimationFrame(mark)));
  });
  /** @param {string} path @returns {Promise<number>} milliseconds since the start of the navigation */
  async function paint(path) {
    await page.goto(path);
    const time = await page.waitForFunction(() => performance.getEntriesByName("painted")[0]?.startTime);
    return time.jsonValue();
  }

  const [empty, overview] = /** @type {number[][]} */ ([[], []]);
  for (let round = 0; round < 11; round++) {
    empty.push(await paint("/static/empty")); // a line of plain text
    overview.push(await paint("/"));
  }
  await page.locator("#plot-latency canvas").waitFor();
  const bytes = await page.evaluate(() =>
    performance.getEntries().reduce((sum, entry) => sum + (entry instanceof PerformanceResourceTiming ? entry.transferSize : 0), 0),
  );
  const firstEvent = (await (await page.request.get("/")).body()).length; // the stream repeats the content, uncompressed
  console.log(`FIGURE dashboard_paint_ms ${Math.round(median(overview) - median(empty))}`);
  console.log(`FIGURE dashboard_kib ${Math.ceil((bytes + firstEvent) / 1024)}`);
});
