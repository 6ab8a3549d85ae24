// The hash chain of docs/reference/chat-format.md.
import { ClientError } from "./errors.js";
import { toHex } from "./keys.js";
import type { RoomEvent } from "./protocol.js";

type Bytes = Uint8Array<ArrayBuffer>;

const BEFORE_FIRST = "0".repeat(64);
const originals = new WeakMap<RoomEvent, string>();

/**
 * Remembers each event's body as it stands in the frame. The chain covers those bytes, and parsing and printing
 * JSON again may give others.
 */
export function keepOriginalBodies(frame: string, events: RoomEvent[]): void {
  const withBody = events.filter((event) => event.body !== undefined).values();
  let [start, depth] = [-1, 0];
  for (const { 0: token, index } of frame.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*":?|[{}[\],]/g)) {
    if (start < 0) {
      if (token === '"body":') start = index + token.length;
    } else if (token === "{" || token === "[") {
      depth++;
    } else if (depth > 0) {
      if (token === "}" || token === "]") depth--;
    } else if (token === "," || token === "}") {
      const event = withBody.next().value;
      if (event) originals.set(event, frame.slice(start, index));
      start = -1;
    }
  }
}

const utf8 = (text: string): Bytes => new TextEncoder().encode(text);
const fromHex = (hex = ""): Bytes => Uint8Array.from(hex.match(/../g) ?? [], (pair) => parseInt(pair, 16));

function littleEndian(value: string | number, size: number): Bytes {
  return new Uint8Array(size).map((_, at) => Number((BigInt(value) >> BigInt(8 * at)) & 0xffn));
}

async function sha256(parts: Bytes[]): Promise<Bytes> {
  const bytes = new Uint8Array(parts.reduce((size, part) => size + part.length, 0));
  let at = 0;
  for (const part of parts) {
    bytes.set(part, at);
    at += part.length;
  }
  return new Uint8Array(await crypto.subtle.digest("SHA-256", bytes));
}

/** The hashes that the event's content may have. A body that is not JSON is either text, or other bytes in hexadecimal. */
async function contentHashes(event: RoomEvent): Promise<Bytes[]> {
  if (event.erased) return [fromHex(event.content)];
  const { body } = event;
  const bodies = [];
  if (event.content_type === "application/json") {
    bodies.push(utf8(originals.get(event) ?? ""));
  } else if (typeof body === "string") {
    bodies.push(utf8(body));
    if (/^([0-9a-f]{2})+$/.test(body)) bodies.push(fromHex(body));
  }
  return Promise.all(bodies.map((bytes) => sha256([fromHex(event.salt), bytes])));
}

/**
 * Marks the event as verified, or throws. Without the chain value before it, only a room's first entry can be checked.
 */
export async function verifyEvent(tenant: number, room: string, event: RoomEvent, previous?: string): Promise<void> {
  const before = event.seq === "1" ? BEFORE_FIRST : previous;
  if (before === undefined) return;
  for (const content of await contentHashes(event)) {
    const fields = [
      littleEndian(tenant, 4), utf8(room), littleEndian(event.epoch, 8), littleEndian(event.seq, 8), fromHex(before),
      utf8(event.author), littleEndian(event.time, 8), fromHex(event.key), littleEndian(event.parent ?? 0, 8),
      littleEndian(event.kind, 1), utf8(event.content_type), content,
    ];
    const chain = await sha256([utf8("tigerchat.v1.message"), ...fields.flatMap((field) => [littleEndian(field.length, 4), field])]);
    if (toHex(chain) === event.chain) {
      event.verified = true;
      return;
    }
  }
  throw new ClientError("chain_mismatch", `entry ${event.seq} of room ${room} does not match its chain value`);
}
