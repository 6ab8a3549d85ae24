import assert from "node:assert/strict";
import { createHmac, generateKeyPairSync, verify } from "node:crypto";
import { once } from "node:events";
import { readFileSync } from "node:fs";
import { createServer } from "node:http";
import { json } from "node:stream/consumers";
import { test } from "node:test";
import { Admin, mintToken, verifyWebhook } from "tigerchat/server";

const { webhooks } = JSON.parse(readFileSync(new URL("../../conformance/vectors.json", import.meta.url), "utf8"));

for (const vector of webhooks) {
  test(`webhook vector: ${vector.name}`, () => {
    for (const request of [vector, { ...vector, headers: new Headers(vector.headers), body: Buffer.from(vector.body) }]) {
      if (vector.valid) assert.deepEqual(verifyWebhook(request), JSON.parse(vector.body));
      else assert.throws(() => verifyWebhook(request), { reason: "webhook_invalid" });
    }
  });
}

test("a webhook's secret can be rotated, and wrong arguments are named", () => {
  const [valid] = webhooks;
  assert.equal(verifyWebhook({ ...valid, secret: ["whsec_AAAA", valid.secret] }).type, "message.created");
  assert.throws(() => verifyWebhook({ ...valid, secret: "whsec_" }), /whsec_ followed by/);
  assert.throws(() => verifyWebhook({ ...valid, body: JSON.parse(valid.body) }), /not parsed JSON/);
});

function split(token) {
  const [header, claims, signature] = token.split(".");
  return { signed: Buffer.from(`${header}.${claims}`), claims: JSON.parse(Buffer.from(claims, "base64url")), signature: Buffer.from(signature, "base64url") };
}

for (const [algorithm, type, options] of [["EdDSA", "ed25519"], ["ES256", "ec", { namedCurve: "P-256" }], ["RS256", "rsa", { modulusLength: 2048 }]]) {
  test(`a token is signed with ${algorithm}, and the key is refused for HS256`, () => {
    const { privateKey, publicKey } = generateKeyPairSync(type, options);
    const key = privateKey.export({ type: "pkcs8", format: "pem" });
    const { signed, claims, signature } = split(mintToken({ user: "ada", key, algorithm, ttl: 60, cap: { "*": ["read"] } }));
    assert.ok(verify(type === "ed25519" ? null : "sha256", signed, { key: publicKey, dsaEncoding: "ieee-p1363" }, signature));
    assert.deepEqual(claims, { sub: "ada", iat: claims.iat, exp: claims.iat + 60, cap: { "*": ["read"] } });
    assert.throws(() => mintToken({ user: "ada", key, algorithm: "HS256" }), /must be a secret/);
    assert.throws(() => mintToken({ user: "ada", key, algorithm: type === "rsa" ? "ES256" : "RS256" }), /does not fit/);
  });
}

test("a key file of `tigerchat init` and a secret's file are used as they are", () => {
  const { privateKey, publicKey } = generateKeyPairSync("ed25519");
  const seed = privateKey.export({ type: "pkcs8", format: "der" }).subarray(-32).toString("hex");
  const token = split(mintToken({ user: "ada", key: `ed25519-secret ${seed}\n` }));
  assert.ok(verify(null, token.signed, publicKey, token.signature));
  const { signed, signature } = split(mintToken({ user: "ada", key: `${seed}\n`, algorithm: "HS256" }));
  assert.deepEqual(signature, createHmac("sha256", seed).update(signed).digest());
  assert.throws(() => mintToken({ user: "a b", key: seed, algorithm: "HS256" }), /without spaces/);
});

test("a backend's call is retried on the next edge with the same key, and later reads have its floor", async (t) => {
  const requests = [];
  const answers = [
    (response) => response.destroy(),
    (response) => response.writeHead(502).end("<h1>Bad gateway</h1>"),
    (response) => response.end('{"id":1,"publish":{"seq":"1","op":"9","shard":2}}'),
    (response) => response.writeHead(404).end("10009 route_unknown: no such route\n"),
  ];
  const server = createServer(async (request, response) => {
    requests.push({ path: request.url, ...(await json(request)) });
    answers.shift()(response);
  }).listen(0, "127.0.0.1");
  await once(server, "listening");
  t.after(() => server.close());
  const admin = new Admin({ url: ["a", "b"].map((path) => `http://127.0.0.1:${server.address().port}/${path}`), token: "t" });
  assert.equal((await admin.as("ada").publish("r", 1)).seq, "1");
  assert.deepEqual(requests.map(({ path, as }) => [path, as]), [["/a/v1/rpc", "ada"], ["/b/v1/rpc", "ada"], ["/a/v1/rpc", "ada"]]);
  assert.equal(new Set(requests.map(({ publish }) => publish.key.toString())).size, 1);
  await assert.rejects(admin.history("r"), { code: 10009, message: "no such route (10009)" });
  assert.deepEqual(requests[3].history.floors, { 2: "9" });
});

test("waiting for an unknown deletion fails", async (t) => {
  const admin = new Admin({ url: "http://localhost", token: "t" });
  t.mock.method(admin, "call", async () => ({ state: "none", kept: [] }));
  await assert.rejects(admin.waitForDeletion("nobody"), { reason: "no_deletion" });
});

test("a deletion has all pages of its affected rooms", async (t) => {
  const admin = new Admin({ url: "http://localhost", token: "t" });
  const page = ({ rooms_after }) => ({ kept: [], rooms: [{ room: rooms_after === "a" ? "b" : "a" }], more_rooms: !rooms_after });
  t.mock.method(admin, "call", async (_, params) => page(params));
  assert.deepEqual((await admin.userDeletion("ada")).rooms, [{ room: "a" }, { room: "b" }]);
});
