// The client's side of WebSocket framing (RFC 6455), without extensions.
import { randomFillSync } from "node:crypto";

export const Opcode = { continuation: 0, text: 1, close: 8, ping: 9, pong: 10 } as const;

/** Far above the largest page that an edge sends. */
const MESSAGE_MAX = 16 << 20;

const masks = Buffer.alloc(4096);
let masksUsed = masks.length;

/** One final, masked frame. */
export function encodeFrame(opcode: number, payload: string | Buffer): Buffer {
  const size = Buffer.byteLength(payload);
  const start = (size < 126 ? 2 : size < 65536 ? 4 : 10) + 4;
  const frame = Buffer.allocUnsafe(start + size);
  frame[0] = 0x80 | opcode;
  frame[1] = 0x80 | (size < 126 ? size : size < 65536 ? 126 : 127);
  if (size >= 65536) frame.writeBigUInt64BE(BigInt(size), 2);
  else if (size >= 126) frame.writeUInt16BE(size, 2);

  if (masksUsed === masks.length) {
    randomFillSync(masks);
    masksUsed = 0;
  }
  masks.copy(frame, start - 4, masksUsed, (masksUsed += 4));
  if (typeof payload === "string") frame.write(payload, start);
  else payload.copy(frame, start);
  for (let at = 0; at < size; at++) frame[start + at]! ^= frame[start - 4 + (at & 3)]!;
  return frame;
}

/** Turns a stream of bytes into control frames and whole text messages. */
export class FrameReader {
  #chunks: Buffer[] = [];
  #size = 0;
  /** The number of bytes without which no frame can be complete. */
  #needed = 2;
  #fragments?: Buffer[];
  #fragmentsSize = 0;

  /** Throws if the peer breaks the protocol. */
  *read(chunk: Buffer): Generator<{ opcode: number; payload: Buffer }> {
    this.#chunks.push(chunk);
    this.#size += chunk.length;
    if (this.#size < this.#needed) return;
    let bytes = this.#chunks.length === 1 ? chunk : Buffer.concat(this.#chunks);
    for (;;) {
      const { start, end } = measure(bytes);
      if (bytes.length < end) {
        [this.#chunks, this.#size, this.#needed] = [bytes.length > 0 ? [bytes] : [], bytes.length, end];
        return;
      }
      const message = this.#assemble(bytes[0]!, bytes.subarray(start, end));
      bytes = bytes.subarray(end);
      if (message) yield message;
    }
  }

  #assemble(first: number, payload: Buffer): { opcode: number; payload: Buffer } | undefined {
    const [isFinal, opcode] = [first >= 0x80, first & 0x7f];
    if (opcode >= Opcode.close && opcode <= Opcode.pong && isFinal && payload.length < 126) return { opcode, payload };
    if (opcode !== (this.#fragments ? Opcode.continuation : Opcode.text)) throw new Error(`unexpected WebSocket frame 0x${first.toString(16)}`);
    if (isFinal && !this.#fragments) return { opcode, payload };

    const fragments = (this.#fragments ??= []);
    if (payload.length > 0) fragments.push(payload);
    if ((this.#fragmentsSize += payload.length) > MESSAGE_MAX) throw new Error("a WebSocket message is too large");
    if (!isFinal) return undefined;
    this.#fragments = undefined;
    this.#fragmentsSize = 0;
    return { opcode: Opcode.text, payload: Buffer.concat(fragments) };
  }
}

/** Where the first frame's payload starts and ends. While its header is incomplete, `end` is the end of that. */
function measure(bytes: Buffer): { start: number; end: number } {
  const short = bytes[1] ?? 0;
  if (short >= 0x80) throw new Error("the server masked a WebSocket frame");
  const start = short < 126 ? 2 : short === 126 ? 4 : 10;
  if (bytes.length < start) return { start, end: start };
  const size = short < 126 ? short : short === 126 ? bytes.readUInt16BE(2) : Number(bytes.readBigUInt64BE(2));
  if (size > MESSAGE_MAX) throw new Error("a WebSocket frame is too large");
  return { start, end: start + size };
}
