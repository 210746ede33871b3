/**
 * An OpenID Connect provider for tests and trials. It asks for no password, listens only on loopback, and keeps its
 * keys in memory. README.md says how to use it.
 */

import { generateKeyPairSync, randomUUID } from "node:crypto";
import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { parseArgs } from "node:util";

import Provider from "oidc-provider";

const { values: options } = parseArgs({
  options: {
    port: { type: "string", default: "7490" },
    "redirect-url": { type: "string", multiple: true, default: ["http://127.0.0.1:7480/"] },
  },
});

/** The audience of access tokens. It is also the console's client id, and so the audience of its ID tokens. */
const AUDIENCE = "jangbu";
const RESOURCE = "urn:jangbu";
const HOUR_S = 3600;

/** With these groups a person has 200, which is the most that Microsoft Entra ID puts into a token. */
const OTHER_GROUPS = Array.from({ length: 199 }, () => randomUUID());

const PEOPLE = new Map([
  ["minji", { name: "Kim Minji", groups: ["support", ...OTHER_GROUPS] }],
  ["ada", { name: "Ada Okafor", groups: ["audit"] }],
  ["omar", { name: "Omar Haddad", groups: ["operations"] }],
  ["guest", { name: "Guest", groups: [] }],
]);

const CLIENTS = [
  { client_id: AUDIENCE, token_endpoint_auth_method: "none", redirect_uris: options["redirect-url"] },
  { client_id: "console", client_secret: "console-secret", redirect_uris: options["redirect-url"] },
  { client_id: "checkout", client_secret: "checkout-secret", grant_types: ["client_credentials"], response_types: [] },
];

const cookieKey = randomUUID();
let tokenLifetimeS = HOUR_S;

function newKey() {
  const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });
  return { ...privateKey.export({ format: "jwk" }), kid: randomUUID(), alg: "RS256", use: "sig" };
}

/** Returns a provider that publishes all keys, and signs with the first. */
function newProvider(keys) {
  const lifetime = () => tokenLifetimeS;
  return new Provider(issuer, {
    clients: CLIENTS,
    jwks: { keys },
    cookies: { keys: [cookieKey] },
    pkce: { required: () => true },
    claims: { openid: ["sub"], profile: ["name", "groups"] },
    findAccount: (_, id) => ({ accountId: id, claims: () => ({ sub: id, ...PEOPLE.get(id) }) }),
    extraTokenClaims: (_, token) => ({ groups: PEOPLE.get(token.accountId)?.groups }),
    ttl: {
      AccessToken: lifetime,
      ClientCredentials: lifetime,
      IdToken: lifetime,
      Grant: HOUR_S,
      Interaction: HOUR_S,
      Session: HOUR_S,
    },
    features: {
      devInteractions: { enabled: false },
      clientCredentials: { enabled: true },
      resourceIndicators: {
        defaultResource: () => RESOURCE,
        useGrantedResource: () => true,
        getResourceServerInfo: () => ({ audience: AUDIENCE, scope: "", accessTokenFormat: "jwt" }),
      },
    },
  });
}

/** Shows a button for each person, and signs the chosen person in, who consents to everything. */
async function interact(request, response) {
  const { params } = await provider.interactionDetails(request, response);
  const accountId = new URLSearchParams(await text(request)).get("person");
  if (!PEOPLE.has(accountId)) {
    const choice = ([id, { name, groups }]) =>
      `<p><button name="person" value="${id}">${name}</button> ${groups[0] ?? ""}</p>`;
    response.setHeader("content-type", "text/html; charset=utf-8");
    response.end(`<!doctype html><html lang="en"><title>Trial provider</title>
      <h1>Who are you?</h1><form method="post">${[...PEOPLE].map(choice).join("")}</form></html>`);
    return;
  }
  const grant = new provider.Grant({ accountId, clientId: params.client_id });
  grant.addOIDCScope(params.scope);
  const grantId = await grant.save();
  await provider.interactionFinished(request, response, { login: { accountId }, consent: { grantId } });
}

/** Signs with the next key from now on. As at real providers, a key is published before and after its use. */
function rotateKeys() {
  const [current, next] = keys;
  keys = [next, newKey(), current];
  provider = newProvider(keys);
}

async function route(request, response) {
  const { pathname, searchParams } = new URL(request.url, issuer);
  if (pathname.startsWith("/interaction/")) {
    await interact(request, response);
  } else if (request.method === "POST" && pathname === "/rotate-keys") {
    rotateKeys();
    response.end();
  } else if (request.method === "POST" && pathname === "/token-lifetime") {
    const seconds = Number(searchParams.get("seconds"));
    if (!Number.isInteger(seconds) || seconds < 1) throw new Error("`seconds` must be a positive integer");
    tokenLifetimeS = seconds;
    response.end();
  } else {
    await provider.callback()(request, response);
  }
}

const server = createServer((request, response) => {
  route(request, response).catch((error) => response.writeHead(400).end(`${error.message}\n`));
});
await once(server.listen(Number(options.port), "127.0.0.1"), "listening");

const issuer = `http://127.0.0.1:${server.address().port}`;
let keys = [newKey(), newKey()];
let provider = newProvider(keys);
console.log(issuer);
