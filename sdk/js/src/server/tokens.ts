import { createHmac, createPrivateKey, type KeyObject, sign } from "node:crypto";
import { ClientError } from "../errors.js";

export type Right = "read" | "write" | "manage";

export interface TokenOptions {
  user: string;
  /** The text of the tenant's key file: a private key as PEM or from `tigerchat init`, or an HS256 secret. */
  key: string;
  /** As configured for the key. The default is EdDSA. */
  algorithm?: "EdDSA" | "ES256" | "RS256" | "HS256";
  /** The lifetime in seconds. The default is an hour. */
  ttl?: number;
  /** Rights by room pattern, such as `{ "team.*": ["read", "write"] }`. */
  cap?: Record<string, Right[]>;
  /** Makes a server token. */
  server?: boolean;
  /** Lets a server token carry global rooms, and so write as any user in every region. */
  relay?: boolean;
  tenant?: string;
  issuer?: string;
  audience?: string;
  kid?: string;
}

const SECRET_MIN_BYTES = 32;
/** What precedes the seed of an Ed25519 key in PKCS #8. */
const ED25519_PREFIX = "302e020100300506032b657004220420";
const KEY_TYPES = { EdDSA: "ed25519", ES256: "ec", RS256: "rsa" };

/** Makes a signed token (JWT). */
export function mintToken(options: TokenOptions): string {
  const { user, key, algorithm = "EdDSA", ttl = 3600, cap, server, relay, tenant, issuer, audience, kid } = options;
  if (typeof user !== "string" || !/^\S+$/.test(user) || Buffer.byteLength(user) > 255) throw invalid("user must be 1 to 255 bytes without spaces");
  if (!(ttl > 0 && Number.isFinite(ttl))) throw invalid("ttl must be a positive number of seconds");
  // With a fraction, a token that is made right after a revocation is valid at once.
  const iat = Date.now() / 1000;
  const claims = { sub: user, iat, exp: iat + ttl, cap, server, relay, tenant, iss: issuer, aud: audience };
  const signed = [{ typ: "JWT", alg: algorithm, kid }, claims].map((part) => Buffer.from(JSON.stringify(part)).toString("base64url")).join(".");
  const signature =
    algorithm === "HS256"
      ? createHmac("sha256", secret(key)).update(signed).digest()
      : sign(algorithm === "EdDSA" ? null : "sha256", Buffer.from(signed), { key: privateKey(key, algorithm), dsaEncoding: "ieee-p1363" });
  return `${signed}.${signature.toString("base64url")}`;
}

function secret(text: string): string {
  const line = text.replace(/\r?\n$/, "");
  if (/^(-----BEGIN|ed25519-)/.test(line)) throw invalid("an HS256 key must be a secret, not a private or public key");
  if (Buffer.byteLength(line) < SECRET_MIN_BYTES) throw invalid(`an HS256 secret must have at least ${SECRET_MIN_BYTES} bytes`);
  return line;
}

function privateKey(text: string, algorithm: keyof typeof KEY_TYPES): KeyObject {
  let key;
  try {
    const seed = /^ed25519-secret ([0-9a-f]{64})\s*$/.exec(text)?.[1];
    key = createPrivateKey(seed ? { key: Buffer.from(ED25519_PREFIX + seed, "hex"), format: "der", type: "pkcs8" } : text);
  } catch {
    throw invalid("key must be a private key as PEM, or the text of a token.key file; for a secret, set algorithm to HS256");
  }
  const curve = key.asymmetricKeyDetails?.namedCurve ?? "prime256v1";
  if (key.asymmetricKeyType !== KEY_TYPES[algorithm] || curve !== "prime256v1") throw invalid(`the key does not fit the algorithm ${algorithm}`);
  return key;
}

function invalid(message: string): ClientError {
  return new ClientError("invalid_argument", message);
}
