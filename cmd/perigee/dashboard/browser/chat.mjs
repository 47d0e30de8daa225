// Usage: chat.mjs URL URL KILL-URL
// Two tabs use examples/chat through different gateways, while a request to KILL-URL kills the room's node.
import assert from "node:assert/strict";
import { launch, see } from "./chromium.mjs";

/** @typedef {import("playwright-core").Page} Page */

const [first, second, killURL] = process.argv.slice(2);
const browser = await launch(`--host-resolver-rules=MAP ${new URL(first).hostname} 127.0.0.1, MAP * ~NOTFOUND`, "--no-proxy-server");
const context = await browser.newContext();
context.setDefaultTimeout(180_000);
/** @type {string[]} */
const problems = [];

/**
 * @param {string} name
 * @param {string} url
 */
async function join(name, url) {
  const page = await context.newPage();
  /** @type {{ name: string, page: Page, sockets: number, sent: string[], firstFrame: string }} */
  const tab = { name, page, sockets: 0, sent: [], firstFrame: "" };
  page.on("pageerror", (error) => problems.push(`${name}: ${error.stack}`));
  page.on("websocket", (socket) => {
    tab.sockets++;
    socket.on("framesent", ({ payload }) => payload.includes('"id"') && (tab.firstFrame ||= String(payload)));
  });
  await page.goto(url);
  await page.locator("#name").fill(name);
  await see(page, "#status", "Connected");
  return tab;
}

/** @param {Awaited<ReturnType<typeof join>>} tab */
async function post(tab) {
  const text = `message ${tab.sent.length + 1}`;
  tab.sent.push(`${tab.name} ${text}`);
  await tab.page.locator("#text").fill(text);
  await tab.page.locator("#text").press("Enter");
}

/** @param {Page} page */
const messages = (page) => page.locator("#messages li").allTextContents();

/**
 * Waits until a tab has a number of messages and none that is pending, and returns them.
 * @param {Page} page
 * @param {number} count
 */
async function settled(page, count) {
  await page.waitForFunction((n) => document.querySelectorAll("#messages li").length >= n && !document.querySelector("#pending li"), count, { polling: 100 });
  return messages(page);
}

try {
  const tabs = [await join("anna", first), await join("ben", second)];
  const everyonePosts = () => Promise.all(tabs.map(post));
  for (let i = 0; i < 5; i++) await everyonePosts();
  await Promise.all(tabs.map(({ page }) => settled(page, 10)));

  console.log("Both tabs keep posting while the primary is killed.");
  const kill = { done: false };
  const killed = fetch(killURL, { method: "POST" }).finally(() => (kill.done = true));
  const socketsBefore = tabs.map((tab) => tab.sockets);
  for (let i = 0; i < 50 && !kill.done; i++) await everyonePosts();
  assert.equal(await (await killed).text(), "killed");
  const acknowledged = await Promise.all(tabs.map(({ page }) => messages(page)));
  for (let i = 0; i < 10; i++) await everyonePosts();
  const total = tabs[0].sent.length + tabs[1].sent.length;
  await Promise.all(tabs.map(({ page }) => settled(page, total)));
  tabs.forEach((tab, i) => assert.ok(tab.sockets > socketsBefore[i], `${tab.name} has not reconnected`));

  console.log("The new primary recognizes a message that the old one has stored, and a new tab gets the whole history.");
  const late = await join("cleo", first);
  await late.page.evaluate((repeated) => {
    const socket = new WebSocket(`ws://${location.host}/rooms/lobby`);
    socket.onopen = () => [repeated, JSON.stringify({ id: "last", name: "cleo", text: "bye" })].forEach((frame) => socket.send(frame));
  }, tabs[0].firstFrame);
  await see(late.page, "#messages li", "cleo bye");
  const history = await settled(late.page, total + 1);
  assert.equal(history.length, total + 1);
  for (const [i, tab] of tabs.entries()) {
    assert.deepEqual(history.slice(0, acknowledged[i].length), acknowledged[i], `what ${tab.name} saw at the kill`);
    assert.deepEqual(history.filter((line) => line.startsWith(tab.name)), tab.sent, `what ${tab.name} sent`);
    assert.deepEqual(await settled(tab.page, total + 1), history, `what ${tab.name} sees`);
  }
  assert.deepEqual(problems, []);
  console.log(`All ${total} messages arrived once and in order.`);
} catch (error) {
  for (const page of context.pages()) console.log(`${page.url()} shows:\n${await page.locator("body").innerText()}`);
  throw error;
} finally {
  await browser.close();
}
