// The byte formats of docs/reference/encryption-format.md. This folder tests that page, so it must share no code with the package.
import { createHash, createHmac, createPrivateKey, createPublicKey, sign, verify } from "node:crypto";

export const Handshake = { part: 1, commit: 2, join: 3, revoke: 4 };
const PAYLOAD_FIELDS = ["check", "cluster", "commit", "welcome"];
const COMMIT_HEADER_BYTES = 10;
const HASH_BYTES = 32;

export const concat = (...pieces) => Buffer.concat(pieces.map((piece) => Buffer.from(piece)));
export const hex = (bytes) => Buffer.from(bytes).toString("hex");
export const fromHex = (text) => Buffer.from(text, "hex");
export const base64 = (bytes) => Buffer.from(bytes).toString("base64");
export const fromBase64 = (text) => Buffer.from(text, "base64");
export const sha256 = (bytes) => createHash("sha256").update(bytes).digest();

const bigEndian = (number, bytes) => fromHex(BigInt(number).toString(16).padStart(2 * bytes, "0"));
const statement = (purpose, user, subject) => concat(`tigerchat 1 ${purpose}\n${user}\n`, subject);
// Node's HKDF always extracts first. One block of HKDF-Expand is a single HMAC.
const derive = (secret, label) => createHmac("sha256", secret).update(concat(label, [1])).digest();

// Node imports raw Ed25519 keys only inside a container.
const PKCS8_PREFIX = fromHex("302e020100300506032b657004220420");
const SPKI_PREFIX = fromHex("302a300506032b6570032100");

export function keyPair(seed) {
  const privateKey = createPrivateKey({ key: concat(PKCS8_PREFIX, seed), format: "der", type: "pkcs8" });
  const publicKey = createPublicKey(privateKey).export({ format: "der", type: "spki" }).subarray(SPKI_PREFIX.length);
  return { seed, publicKey, sign: (bytes) => sign(null, bytes, privateKey) };
}

export const identity = (secret) => keyPair(derive(secret, "tigerchat 1 identity"));
export const deviceId = (deviceKey) => sha256(deviceKey).subarray(0, 16);
export const certificate = (signer, user, deviceKey) => concat([1], signer.publicKey, deviceKey, signer.sign(statement("device", user, deviceKey)));
export const credential = (certificate, user) => concat(certificate, user);
export const revocation = (signer, user, id) => concat(signer.publicKey, id, signer.sign(statement("revocation", user, id)));

/** The user and the device key, or undefined if the certificate is invalid. */
export function readCredential(bytes) {
  if (bytes.length <= 129 || bytes[0] !== 1) return undefined;
  const [identityKey, deviceKey, signature, user] = [[1, 33], [33, 65], [65, 129], [129]].map((range) => Buffer.from(bytes.subarray(...range)));
  const key = { key: concat(SPKI_PREFIX, identityKey), format: "der", type: "spki" };
  return verify(null, statement("device", user, deviceKey), key, signature) ? { user: user.toString(), deviceKey } : undefined;
}

export function recoveryKey(user, secret) {
  const checksum = sha256(statement("recovery key", user, secret)).subarray(0, 3);
  const bits = [...secret, ...checksum].map((byte) => byte.toString(2).padStart(8, "0")).join("");
  const letters = bits.replace(/.{5}/g, (group) => "ABCDEFGHIJKLMNOPQRSTUVWXYZ234567"[parseInt(group, 2)]);
  return letters.match(/.{4}/g).join("-");
}

/** `users` maps each of two users to their identity keys in hexadecimal. */
export function safetyNumber(users) {
  const halves = Object.entries(users).map(([user, keys]) => {
    const hash = sha256(statement("safety number", user, keys.toSorted().join("")));
    return Array.from({ length: 6 }, (_, group) => String(hash.readUIntBE(5 * group, 5) % 100_000).padStart(5, "0")).join(" ");
  });
  return halves.sort().join(" ");
}

export const groupId = ({ room, epoch, basis }) => Buffer.from(`tigerchat 1 ${room} ${epoch} ${basis}`);
export const entryKey = (idempotencyKey) => `ffff${hex(sha256(idempotencyKey).subarray(2, 16))}`;
export const authenticatedData = ({ kind, parent = 0, basis, key }) => Buffer.from(`${kind} ${parent} ${basis} ${key}`);

/** The `data` of each handshake: the parts, and then the commit. */
export function encodePayload(payload, partBytes = 12_000) {
  let rest = concat(...PAYLOAD_FIELDS.flatMap((name) => [bigEndian(payload[name].length, 4), payload[name]]));
  const parts = [];
  while (COMMIT_HEADER_BYTES + HASH_BYTES * parts.length + rest.length > partBytes) {
    if (rest.length === 0) throw new RangeError("The hashes of the parts do not fit the commit");
    parts.push(concat([Handshake.part], rest.subarray(0, partBytes - 1)));
    rest = rest.subarray(partBytes - 1);
  }
  return [...parts, concat([Handshake.commit], bigEndian(payload.basis, 8), [parts.length], ...parts.map(sha256), rest)];
}

export function decodePayload(commit, parts) {
  const count = commit[COMMIT_HEADER_BYTES - 1];
  const offset = (index) => COMMIT_HEADER_BYTES + HASH_BYTES * index;
  const hashes = Array.from({ length: count }, (_, index) => commit.subarray(offset(index), offset(index + 1)));
  const pieces = hashes.map((hash) => parts.find((part) => sha256(part).equals(hash)).subarray(1));
  let rest = concat(...pieces, commit.subarray(offset(count)));
  const payload = { basis: String(commit.readBigUInt64BE(1)) };
  for (const name of PAYLOAD_FIELDS) {
    const end = 4 + rest.readUInt32BE();
    [payload[name], rest] = [rest.subarray(4, end), rest.subarray(end)];
  }
  return payload;
}
