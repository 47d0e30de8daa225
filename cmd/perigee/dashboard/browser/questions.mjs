// Usage: questions.mjs LINK REFUSED-REQUEST-ID
// Answers an operator's questions about the cluster of TestDashboardShowsDevClusterStateInBrowser. Each starts
// at the overview and may take two clicks.
import assert from "node:assert/strict";
import { see, withDashboard } from "./chromium.mjs";

const [link, refused] = process.argv.slice(2);

await withDashboard(link, async (page) => {
  console.log("Which function is slow from Sydney? One click.");
  await page.locator("#routes").getByRole("link", { name: "Sydney" }).click();
  await see(page, "h1", "called from Sydney");
  await see(page, ".functions tbody tr:first-child", /^\s*ledger/);

  console.log("Who deployed last? No click.");
  await page.goto("/");
  await see(page, "#recent-changes li", /release-bot deployed ledger/);

  console.log("Why do requests fail? One click for each function.");
  for (const [name, problem, cause] of /** @type {const} */ ([
    ["metered", /budget of function metered \(3\) is spent/, /Refused[^]*exhausted its monthly budget/],
    ["cart", /cart fails 100% of its requests/, /Exception[^]*TypeError: no cart[^]*change before that:[^]*deployed cart/],
    ["search", /split of search was rolled back/, /RangeError: no index[^]*candidate[^]*split the traffic of search/],
  ])) {
    await page.goto("/");
    await see(page, "#verdict.bad .problems li", problem);
    await page.locator("#verdict").getByRole("link", { name, exact: true }).first().click();
    await see(page, "#problems", problem);
    await see(page, "#causes li", cause);
    const box = await page.locator("#causes li").first().boundingBox();
    assert(box && box.y + box.height < 800, `the cause of ${name} is not on the first screen`);
  }
  await page.goto("/functions/cart/logs");
  await see(page, ".logs tr", /ERROR\s+TypeError: no cart/);
  await page.goto("/");

  console.log("Why was this request refused? One click, and its ID.");
  await page.getByRole("searchbox").click();
  await page.keyboard.type(`${refused}\n`);
  await see(page, "#reason", /Refused by the gateway[^]*limits\.rate/);

  // These pages need a node inside the function's residency, which the first node is not.
  await page.goto("/functions/vault/logs");
  await see(page, "samp", "hi");
  await page.goto("/functions/vault/requests?status=2xx");
  await page.locator("tbody a").first().click();
  await see(page, "#details", "wdc-1 in Washington");
  await see(page, "#logs samp", "hi");

  await page.goto("/functions/ledger/placement");
  await page.getByRole("checkbox", { name: "Washington" }).check();
  await see(page, "#outcome", "Refused");

  await page.goto("/");
  const cut = page.getByRole("switch", { name: "wdc–syd" });
  await cut.click();
  await page.locator(".map .cut").waitFor({ state: "attached" });
  await cut.click();
  await page.locator(".map .cut").waitFor({ state: "detached" });

  console.log("Which region is down? No click, once it has been stopped.");
  await page.getByRole("switch", { name: "Frankfurt" }).click(); // the node that the dashboard was querying
  await see(page, "h1", /region fra is down/i);
  await see(page, "#entry-fra", "Region is down");
  await see(page, ".marker.bad text", "fra down");
});
