// Usage: password.mjs URL URL PASSWORD
// Logs in to a protected function, whose two URLs lead to different gateways. Its /api shows the credentials that it gets.
import assert from "node:assert/strict";
import { launch, see } from "./chromium.mjs";

const [first, second, password] = process.argv.slice(2);
const browser = await launch(`--host-resolver-rules=MAP ${new URL(first).hostname} 127.0.0.1, MAP * ~NOTFOUND`, "--no-proxy-server");

/**
 * Opens the site in a new profile, which answers the login prompt of the first gateway only.
 * @param {string} typed
 */
async function logIn(typed) {
  const context = await browser.newContext({ httpCredentials: { username: "tester", password: typed, origin: first } });
  context.setDefaultTimeout(180_000);
  const page = await context.newPage();
  return { page, response: await page.goto(first) };
}

/**
 * Runs in the page.
 * @returns {Promise<string>}
 */
function askOverWebSocket() {
  return new Promise((resolve) => {
    const socket = new WebSocket(`ws://${location.host}/api`);
    socket.onopen = () => socket.send("hello");
    socket.onmessage = ({ data }) => resolve(data);
    socket.onclose = () => resolve("refused");
  });
}

try {
  const stranger = await logIn("wrong");
  assert.equal(stranger.response?.status(), 401);
  assert.equal(await stranger.page.evaluate(askOverWebSocket), "refused");

  const { page, response } = await logIn(password);
  await see(page, "body", "index.html");
  assert.match(response?.headers()["cache-control"] ?? "", /^private/);
  assert.equal(await page.evaluate(() => document.cookie), "");

  console.log("The function gets the page's own credentials, and not the gateway's.");
  /** @param {Record<string, string>} headers */
  const ask = (headers) => page.evaluate(async (headers) => (await fetch("/api", { headers })).json(), headers);
  assert.deepEqual(await ask({}), [null, null]);
  assert.equal(await page.evaluate(askOverWebSocket), "[null,null]");
  await page.evaluate(() => (document.cookie = "cart=7"));
  assert.deepEqual(await ask({ authorization: "Bearer token" }), ["Bearer token", "cart=7"]);

  console.log("Another gateway accepts the session.");
  await page.goto(`${second}/admin/`);
  await see(page, "body", "admin/index.html");
} finally {
  await browser.close();
}
