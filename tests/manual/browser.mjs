// Drives the Chromium that the argument names. Each line of input is a step, and each line of output its result, as JSON.
import { createRequire } from "node:module";
import { createInterface } from "node:readline";

const puppeteer = createRequire(new URL("../../target/node/", import.meta.url))("puppeteer-core");

const args = ["--disable-gpu", "--disable-quic", "--disable-component-update", ...(process.getuid?.() === 0 ? ["--no-sandbox"] : [])];
const browser = await puppeteer.launch({ executablePath: process.argv[2], headless: true, args });
const page = await browser.newPage();
await page.setOfflineMode(true);

const problems = [];
page.on("request", (request) => /^(file|data):/.test(request.url()) || problems.push(`request for ${request.url()}`));
page.on("requestfailed", (request) => request.failure().errorText === "net::ERR_ABORTED" || problems.push(`cannot load ${request.url()}`));
page.on("console", (message) => message.type() === "error" && problems.push(message.text()));
page.on("pageerror", (error) => problems.push(error.message));

const steps = {
  async open(url, width) {
    await page.setViewport({ width, height: 800 });
    await page.goto(url);
  },
  click: (selector) => page.locator(selector).click(),
  async type(text) {
    await page.keyboard.sendCharacter(text);
    await page.keyboard.press("End");
  },
  evaluate: (expression) => page.evaluate(expression),
  wait: async (expression) => (await page.waitForFunction(expression, { timeout: 20_000 })).jsonValue(),
};

for await (const line of createInterface({ input: process.stdin })) {
  const [step, ...parameters] = JSON.parse(line);
  const value = await steps[step](...parameters).catch((error) => void problems.push(error.message));
  console.log(JSON.stringify({ value: value ?? null, problems: problems.splice(0) }));
}
await browser.close();
