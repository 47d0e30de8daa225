// Usage: screenshot.mjs LINK FILE
// Saves the overview, down to the end of the map.
import { withDashboard } from "./chromium.mjs";

const [link, path] = process.argv.slice(2);

await withDashboard(
  link,
  async (page) => {
    await page.locator(".arc").first().waitFor({ state: "attached" });
    const map = await page.locator("#map").boundingBox();
    await page.screenshot({ path, clip: { x: 0, y: 0, width: 1280, height: Math.round((map?.y ?? 0) + (map?.height ?? 0)) + 15 } });
  },
  { viewport: { width: 1280, height: 1200 }, deviceScaleFactor: 1.5 },
);
