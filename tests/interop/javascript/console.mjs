// The operator's console in Chromium: a support engineer clicks through it, and all users' text is markup.
// With TEST_SCREENSHOTS set to a directory, each page is saved there at the width of a laptop and of a phone.
import assert from "node:assert/strict";
import { library, until } from "./library.mjs";
import { person, play, xml } from "./person.mjs";

const puppeteer = await library("puppeteer-core");

const MARKUP = `"'><img src=x id=injected>`;
const ROOM = "orchard@conference.localhost";

async function click(page, text) {
  const target = await page.waitForSelector(`::-p-xpath(//*[self::a or self::button][text()="${text}"])`);
  await Promise.all([page.waitForNavigation(), target.click()]);
}

/** Checks that the page shows the texts, contains no injected element, and fits a phone. */
async function check(page, name, ...texts) {
  const shown = await page.$eval("main", (main) => main.innerText);
  for (const text of texts) assert.ok(shown.includes(text), `${name} lacks ${text}: ${shown}`);
  assert.equal(await page.$("#injected"), null, name);
  for (const width of [390, 1280]) {
    await page.setViewport({ width, height: 800 });
    assert.ok(await page.evaluate(() => document.documentElement.scrollWidth <= innerWidth), `${name} is wider than ${width}`);
    if (process.env.TEST_SCREENSHOTS) await page.screenshot({ path: `${process.env.TEST_SCREENSHOTS}/${name}-${width}.png`, fullPage: true });
  }
}

async function fill(page, name, value) {
  await page.$eval(`[name="${name}"]`, (it) => (it.value = ""));
  await page.type(`[name="${name}"]`, value);
}

async function submit(page, button, values) {
  for (const [name, value] of Object.entries(values)) await fill(page, name, value);
  await click(page, button);
}

const valueOf = (page, name) => page.$eval(`[name="${name}"]`, (it) => (it.type === "checkbox" ? it.checked : it.value));

async function search(page, query) {
  await fill(page, "query", query);
  await Promise.all([page.waitForNavigation(), page.keyboard.press("Enter")]);
}

async function logIn(page) {
  await page.goto(`${process.env.TEST_CONSOLE}/console/user?jid=juliet@localhost`);
  await submit(page, "Log in", { token: MARKUP });
  await check(page, "login", "not known");
  await submit(page, "Log in", { token: process.env.TEST_TOKEN });
  await check(page, "linked-user", "juliet@localhost", "Offline");
}

async function watch(page) {
  await page.goto(`${process.env.TEST_CONSOLE}/console`);
  await until("the charts", () => page.evaluate(() => document.querySelector("[data-chart=Sessions] strong").textContent === "1"));
  await check(page, "overview", "All is well", "MiB");
  await page.setOfflineMode(true);
  await page.waitForSelector("#view.stale");
  await check(page, "stale", "The server does not answer");
  assert.ok(!(await page.$eval("main", (main) => main.innerText)).includes("All is well"));
  await page.setOfflineMode(false);
  await page.waitForSelector("#stale[hidden]");
}

async function addHost(page) {
  await click(page, "Hosts");
  await check(page, "hosts", "localhost", "Accounts");
  for (const host of ["pubsub.shop.example", "shop.example"]) {
    await click(page, "Add host");
    await page.click("main summary");
    await check(page, "new-host", "Registration");
    await submit(page, "Add host", { host, "option.contact.abuse": `xmpp:${MARKUP.replaceAll(" ", "/")}` });
    await check(page, "host-added", host === "shop.example" ? "Warning: pubsub.shop.example is a host" : "added");
  }
  await click(page, "shop.example");
  await check(page, "host", "conference.shop.example", "<img/src");
}

async function editHost(page) {
  await click(page, "Edit settings");
  await page.click('[name="option.registration"]');
  await submit(page, "Save changes", { "option.archive_max_age_days": "30" });
  await click(page, "Edit settings");
  await check(page, "host-editor", "Registration");
  assert.deepEqual([await valueOf(page, "option.registration"), await valueOf(page, "option.archive_max_age_days")], [true, "30"]);
  await click(page, "Save changes");
  await check(page, "host-unchanged", "Nothing was changed");
  await click(page, "Write");
  await submit(page, "Set message of the day", { body: MARKUP });
  await check(page, "motd", MARKUP);
  await click(page, "Edit");
  assert.equal(await valueOf(page, "body"), MARKUP);
}

async function moderate(page) {
  await click(page, "Rooms");
  await click(page, ROOM);
  await click(page, "Edit settings");
  await page.click('[name="option.persistentroom"]');
  await submit(page, "Save changes", { "option.roomname": MARKUP, "option.roomdesc": MARKUP });
  await check(page, "room", MARKUP, "Occupants (1)", "Persistent");
  await click(page, "Edit settings");
  await check(page, "room-editor", "Owners");
  assert.equal(await valueOf(page, "option.roomname"), MARKUP);
  await click(page, "Save changes");
  await check(page, "room-unchanged", "Nothing was changed");
  await click(page, "Kick");
  await submit(page, "Kick occupant", { reason: MARKUP });
  await check(page, "kicked", `${MARKUP} was removed`);
}

async function help(page) {
  await search(page, MARKUP);
  assert.equal(await valueOf(page, "query"), MARKUP);
  await check(page, "no-results", "Nothing was found");
  await search(page, "r");
  await check(page, "search", ROOM, "Create room");
  await click(page, "romeo@localhost");
  await check(page, "user", `romeo@localhost/${MARKUP}`, "Online", "Devices", ROOM);
  await click(page, "Contacts");
  await check(page, "contacts", MARKUP);
  await click(page, "Back");
  await click(page, "Ban user");
  await check(page, "form", "Reason");
  await submit(page, "Ban user", { reason: MARKUP, hours: "2" });
  await page.reload();
  await check(page, "banned", `Reason: ${MARKUP}`, "in 2 hours", "Unban user");
  assert.equal(await page.$('[href*="/ban_user"]'), null);
  await click(page, "Delete user");
  await click(page, "Delete user");
  await check(page, "deleted", "juliet@localhost");
}

async function support() {
  const romeo = person("romeo", { resource: MARKUP });
  await romeo.start();
  const item = xml("item", { jid: "juliet@localhost", name: MARKUP }, xml("group", {}, MARKUP));
  await romeo.iqCaller.set(xml("query", { xmlns: "jabber:iq:roster" }, item));
  await romeo.send(xml("presence", { to: `${ROOM}/${MARKUP}` }, xml("x", { xmlns: "http://jabber.org/protocol/muc" })));
  await romeo.iqCaller.set(xml("query", { xmlns: "http://jabber.org/protocol/muc#owner" }, xml("x", { xmlns: "jabber:x:data", type: "submit" })), ROOM);

  const args = ["--disable-gpu", "--disable-quic", "--disable-component-update", ...(process.getuid?.() === 0 ? ["--no-sandbox"] : [])];
  const browser = await puppeteer.launch({ executablePath: "/usr/bin/chromium", headless: true, args });
  const page = await browser.newPage();
  const problems = [];
  page.on("request", (request) => request.url().startsWith(process.env.TEST_CONSOLE) || problems.push(request.url()));
  page.on("console", (message) => message.text().includes("Content Security Policy") && problems.push(message.text()));
  page.on("pageerror", (error) => problems.push(error.message));
  await logIn(page);
  await watch(page);
  for (const [name, text] of [["Sessions", MARKUP], ["Federation", "Streams"], ["All operations", "Send message"]]) {
    await click(page, name);
    await check(page, name.toLowerCase().replace(" ", "-"), text);
  }
  await moderate(page);
  await help(page);
  await addHost(page);
  await editHost(page);
  await click(page, "Log out");
  await page.goto(`${process.env.TEST_CONSOLE}/console/users`);
  await check(page, "logged-out", "Token");
  assert.deepEqual(problems, []);
  await browser.close();
}

play({ support });
