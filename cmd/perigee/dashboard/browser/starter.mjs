// Usage: starter.mjs JSON
// Uses the pages of a framework's starter. The type page of internal/test/starters describes them.
import assert from "node:assert/strict";
import { launch, see } from "./chromium.mjs";

/** @type {{ url: string, heading: string, counter: boolean, name: string, output: string }[]} */
const pages = JSON.parse(process.argv[2]);
const browser = await launch(`--host-resolver-rules=MAP ${new URL(pages[0].url).hostname} 127.0.0.1, MAP * ~NOTFOUND`, "--no-proxy-server");
const page = await browser.newPage({ ignoreHTTPSErrors: true, reducedMotion: "reduce" });
page.setDefaultTimeout(45_000);

/** @type {string[]} */
const problems = [];
page.on("pageerror", (error) => problems.push(`${page.url()}: ${error.stack}`));
page.on("console", (message) => {
  // Django sends this header over plain HTTP too, on any server.
  if (message.text().startsWith("The Cross-Origin-Opener-Policy header has been ignored")) return;

  // The console has failed requests and hydration errors. Chromium asks for an icon even if the site has none.
  const { url } = message.location();
  if (message.type() === "error" && !url.endsWith("/favicon.ico")) problems.push(`${url}: ${message.text()}`);
});

/** Clicks the counter until it reacts, because a click before hydration is lost. */
function awaitHydration() {
  const hasCounted = () => {
    const counter = [...document.querySelectorAll("button")].find((button) => button.innerText.startsWith("Count is"));
    counter?.click();
    return counter && counter.innerText !== "Count is 0";
  };
  return page.waitForFunction(hasCounted, undefined, { polling: 200 });
}

try {
  for (const { url, heading, counter, name, output } of pages) {
    const response = await page.goto(url, { waitUntil: "networkidle" });
    assert.equal(response?.status(), 200, url);
    if (heading) await see(page, "h1", heading);
    if (counter) await awaitHydration();
    if (name) {
      const input = page.locator("input[name=name]");
      await input.fill(name);
      const [answer] = await Promise.all([page.waitForResponse((r) => r.request().method() === "POST"), input.press("Enter")]);
      assert.ok(answer.status() < 400, `the form got status ${answer.status()}`);
    }
    if (output) {
      await see(page, "output", name || output);
      assert.equal(await page.locator("output").innerText(), output);
    }
  }
  assert.deepEqual(problems, []);
} catch (error) {
  console.log(`${page.url()} shows:\n${await page.locator("body").innerText()}\n${problems.join("\n")}`);
  throw error;
} finally {
  await browser.close();
}
