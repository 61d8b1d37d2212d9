// stanza.js, a library for browsers, over WebSocket or BOSH.
import assert from "node:assert/strict";
import { library, until } from "./library.mjs";
import { play } from "./person.mjs";

const { createClient } = await library("stanza");
const service = process.env.TEST_SERVICE;
const transports = service.startsWith("http") ? { bosh: service, websocket: false } : { bosh: false, websocket: service };

/** stanza.js handles BOSH responses as they arrive on its two connections. XEP-0124 §14.2 requires the order of the requests. */
function orderResponses({ channels }) {
  let previous;
  for (const channel of channels) {
    const send = channel.send.bind(channel);
    channel.send = (rid, body) => (previous = Promise.all([send(rid, body), previous]).then(([response]) => response));
  }
}

function person(name) {
  const client = createClient({ jid: `${name}@localhost`, password: process.env.TEST_PASSWORD, transports });
  client.heard = [];
  client.on("message", ({ body }) => body && client.heard.push(body));
  return new Promise((resolve, reject) => {
    client.on("session:started", () => {
      client.sendPresence();
      resolve(client);
    });
    client.on("auth:failed", () => reject(new Error("the login failed")));
    client.connect();
    if (transports.bosh) orderResponses(client.transport);
  });
}

/** Waits for the server to end the stream. Over BOSH, `disconnect()` never settles if an acknowledgement is still queued. */
async function logOut(client) {
  let ended = false;
  client.once("stream:end", () => (ended = true));
  client.disconnect();
  await until("the end of the stream", () => ended);
}

/** Two people say something to each other. */
async function talk() {
  const [romeo, juliet] = [await person("romeo"), await person("juliet")];
  const said = ["one", "<two/> & 'three'", "vier ist ein ẞ 🐦"];
  for (const body of said) romeo.sendMessage({ to: juliet.jid, type: "chat", body });
  await until("all messages", () => juliet.heard.length >= said.length);
  assert.deepEqual(juliet.heard, said);
  for (const somebody of [romeo, juliet]) await logOut(somebody);
}

play({ talk });
