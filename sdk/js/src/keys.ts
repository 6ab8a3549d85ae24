import { KEYED } from "./generated/methods.js";

export function toHex(bytes: Uint8Array): string {
  let hex = "";
  for (const byte of bytes) hex += byte.toString(16).padStart(2, "0");
  return hex;
}

// One call of the generator costs as much as the rest of a publish, so it fills a pool.
const pool = new Uint8Array(1000);
let used = pool.length;

/** A UUIDv7 in 32 hexadecimal digits, for a time in Unix milliseconds. */
export function makeKey(now: number): string {
  if (used === pool.length) {
    fillPool();
    used = 0;
  }
  const random = pool.subarray(used, (used += 10));
  random[0] = 0x70 | (random[0]! & 0x0f);
  random[2] = 0x80 | (random[2]! & 0x3f);
  return Math.floor(now).toString(16).padStart(12, "0") + toHex(random);
}

/** The Unix milliseconds of a key from {@link makeKey}. */
export function keyTime(key: string): number {
  return parseInt(key.slice(0, 12), 16);
}

/** Adds a key if the method takes one and the caller gave none. */
export function withKey(method: string, params: object, now: number): object {
  const { key, idempotency_key } = params as { key?: string; idempotency_key?: string };
  return KEYED.has(method) && (key ?? idempotency_key) === undefined ? { ...params, key: makeKey(now) } : params;
}

/** React Native has no `crypto`. A key must be unique, but is no secret. */
function fillPool(): void {
  if ((globalThis.crypto as Partial<Crypto> | undefined)?.getRandomValues) crypto.getRandomValues(pool);
  else pool.set(pool.map(() => Math.random() * 256));
}
