// The page that the server has, in Chromium: somebody logs in, chats and drops a picture, by clicking.
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import { createServer } from "node:http";
import { library, until } from "./library.mjs";
import { play } from "./person.mjs";

const puppeteer = await library("puppeteer-core");

/** The smallest picture. */
const PICTURE = Buffer.from("iVBORw0KGgoAAAANSUhEUgAAAAEAAAABCAYAAAAfFcSJAAAADUlEQVR42mNk+M9QDwADhgGAWjR9awAAAABJRU5ErkJggg==", "base64");

async function person(browser, name) {
  const page = await (await browser.createBrowserContext()).newPage();
  await page.setViewport({ width: 1200, height: 800 });
  page.elsewhere = [];
  page.on("request", (request) => {
    if (!/^(http|ws):\/\/(127\.0\.0\.1|localhost):|^data:|^blob:/.test(request.url())) page.elsewhere.push(request.url());
  });
  await page.evaluateOnNewDocument(() => {
    window.blocked = [];
    document.addEventListener("securitypolicyviolation", (event) => window.blocked.push(event.blockedURI));
  });
  await page.goto(process.env.TEST_SERVICE);
  await page.waitForSelector("#converse-login-jid");
  await page.type("#converse-login-jid", name);
  await page.type("#converse-login-password", process.env.TEST_PASSWORD);
  await page.click("button[type=submit]");
  await page.waitForSelector("converse-user-profile");
  return page;
}

async function open_chat(page, jid) {
  await page.waitForSelector(".new-chat");
  await page.evaluate(() => document.querySelector(".new-chat").click());
  const input = await page.waitForSelector(".modal.show input", { visible: true });
  await new Promise((resolve) => setTimeout(resolve, 500)); // The dialog moves in.
  await input.type(jid);
  await page.keyboard.press("Enter");
  await page.waitForSelector(".chat-textarea", { visible: true });
}

/** Enters a room. Typing its name must not start a search at a public directory. */
async function enter_room(page, jid) {
  await page.evaluate(() => {
    const send = WebSocket.prototype.send;
    window.sent = [];
    WebSocket.prototype.send = function (data) {
      window.sent.push(data);
      send.call(this, data);
    };
    document.querySelector(".show-add-muc-modal").click();
  });
  const input = await page.waitForSelector('.modal.show input[name="chatroom"]', { visible: true });
  await new Promise((resolve) => setTimeout(resolve, 500)); // The dialog moves in.
  await input.type(jid, { delay: 20 });
  await page.keyboard.press("Enter");
  const sent = () => page.evaluate(() => window.sent.join(""));
  await until("the request to the room", async () => (await sent()).includes(jid));
  assert.doesNotMatch(await sent(), /jabber\.network/);
}

/** Asserts that the page has tried to reach no third party, and that it could not. */
async function stays_on_its_server(page) {
  assert.deepEqual(await page.evaluate(() => window.blocked), [], "the page needs nothing that the policy blocks");
  let requests = 0;
  const other = createServer((_, response) => response.end()).on("connection", () => requests++);
  await new Promise((resolve) => other.listen(0, "127.0.0.1", resolve));
  await page.evaluate((address) => {
    fetch(`http://${address}/fetch`).catch(() => {});
    new Image().src = `http://${address}/image`;
    new Audio(`http://${address}/audio`).load();
    new WebSocket(`ws://${address}/socket`);
  }, `127.0.0.1:${other.address().port}`);
  await until("four blocked requests", async () => (await page.evaluate(() => new Set(window.blocked).size)) === 4);
  assert.equal(requests, 0);
  other.close();
}

async function picture(place) {
  const browser = await puppeteer.launch({ executablePath: "/usr/bin/chromium", headless: true, args: ["--no-sandbox", "--disable-gpu"] });
  const [romeo, juliet] = [await person(browser, "romeo"), await person(browser, "juliet")];
  await open_chat(romeo, "juliet@localhost");
  await open_chat(juliet, "romeo@localhost");

  await romeo.type(".chat-textarea", "But soft, <b>what</b> light?");
  await romeo.keyboard.press("Enter");
  const text = () => juliet.evaluate(() => document.querySelector(".chat-content").innerText);
  await until("the message", async () => (await text()).includes("But soft, <b>what</b> light?"));

  writeFileSync(`${place}-light.png`, PICTURE);
  const file = await romeo.$("input[type=file]");
  await file.uploadFile(`${place}-light.png`);
  const width = () => juliet.evaluate(() => document.querySelector(".chat-content img.chat-image")?.naturalWidth);
  await until("the picture", async () => (await width()) === 1);
  assert.deepEqual([...romeo.elsewhere, ...juliet.elsewhere], [], "nobody else hears of it");
  await enter_room(romeo, "orchard@conference.localhost");
  await stays_on_its_server(romeo);
  await stays_on_its_server(juliet);
  await browser.close();
}

play({ picture });
