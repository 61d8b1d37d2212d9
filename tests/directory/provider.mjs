// oidc-provider at https://id.example.org. POST requests below /test/ stand in for a browser and an administrator.
import { generateKeyPairSync } from "node:crypto";
import { readFileSync } from "node:fs";
import { createServer } from "node:https";
import { json } from "node:stream/consumers";
import Provider from "../../target/node/node_modules/oidc-provider/lib/index.js";

const ISSUER = "https://id.example.org";
const [certificate, key, secret] = process.argv.slice(2);

const newKey = (type, options) => generateKeyPairSync(type, options).privateKey.export({ format: "jwk" });
const newEcKey = () => newKey("ec", { namedCurve: "P-256" });
const rsaKey = { ...newKey("rsa", { modulusLength: 2048 }), alg: "RS256", kid: "rsa" };
let ecKeys = [newEcKey()];
let isDown = false;

function newProvider(issuer, keys) {
  return new Provider(issuer, {
    jwks: { keys },
    clients: ["chat", "rookery"].map((client_id) => ({ client_id, client_secret: secret, redirect_uris: [ISSUER] })),
    clientDefaults: { id_token_signed_response_alg: "ES256" },
    features: { introspection: { enabled: true }, devInteractions: { enabled: false } },
    extraTokenClaims: (_, token) => ({ preferred_username: token.accountId }),
  });
}

let provider = newProvider(ISSUER, [rsaKey, ...ecKeys]);

const actions = {
  async issue({ user, format = "jwt", audience = "xmpp:example.org", issuer = ISSUER, alg = "RS256" }) {
    // Without `alg` in its key, this instance also signs with algorithms that the published key does not allow.
    const signer = newProvider(issuer, [{ ...rsaKey, alg: undefined }, ecKeys[0]]);
    return new signer.AccessToken({
      accountId: user,
      client: await signer.Client.find("chat"),
      resourceServer: { audience, accessTokenFormat: format, jwt: { sign: { alg } } },
    }).save();
  },
  async revoke({ token }) {
    await (await provider.AccessToken.find(token)).destroy();
  },
  rotate() {
    ecKeys = [newEcKey(), ecKeys[0]];
    provider = newProvider(ISSUER, [rsaKey, ...ecKeys]);
  },
  outage({ down }) {
    isDown = down;
  },
};

createServer({ cert: readFileSync(certificate), key: readFileSync(key) }, async (request, response) => {
  const [, action] = request.url.split("/test/");
  if (action) response.end(await actions[action](await json(request)));
  else if (isDown) response.writeHead(503).end();
  else provider.callback()(request, response);
}).listen(443, "127.0.0.1");
