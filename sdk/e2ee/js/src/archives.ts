// Archives of texts, which move history to another device. Only one part is in memory at a time.
import { ClientError } from "tigerchat";
import { EncryptionError } from "./errors.js";
import type { ArchivePart } from "./history.js";
import type { Port } from "./port.js";
import type { Text } from "./stores/store.js";

const MAGIC = new TextEncoder().encode("tigerchat archive 2\n");
const ID_BYTES = 16;
const LENGTH_BYTES = 4;
/** The sequences that are read from the store at once. */
const PAGE = 200;
/** A part ends once its texts have about this many characters. */
const PART_SIZE = 1 << 20;
const PART_BYTES_MAX = 16 << 20;
/** An estimate of a text's characters besides its body. */
const TEXT_SIZE = 300;
/** The bytes that are converted to base64 at once. It is a multiple of 3. */
const CHUNK = 24_576;

export interface ExportOptions {
  /** Receives the rooms that could not be read to their heads, and lets the export continue. `*` stands for rooms that could not be listed, or whose history is still to come. */
  onBehind?: (rooms: string[]) => void;
}

export type ArchiveSource = Uint8Array | Blob | AsyncIterable<Uint8Array>;

type ReadTexts = (room: string, range: { from: number; to: number }) => Promise<Text[]>;

interface CaughtUp {
  rooms: { room: string; from: number; to: number }[];
  behind: string[];
}

function fromBase64(text: string): Uint8Array {
  const binary = atob(text);
  const bytes = new Uint8Array(binary.length);
  for (let at = 0; at < bytes.length; at++) bytes[at] = binary.charCodeAt(at);
  return bytes;
}

function toBase64(bytes: Uint8Array): string {
  let text = "";
  for (let at = 0; at < bytes.length; at += CHUNK) text += btoa(String.fromCharCode(...bytes.subarray(at, at + CHUNK)));
  return text;
}

function join(chunks: ArrayLike<number>[]): Uint8Array {
  const bytes = new Uint8Array(chunks.reduce((sum, chunk) => sum + chunk.length, 0));
  let at = 0;
  for (const chunk of chunks) {
    bytes.set(chunk, at);
    at += chunk.length;
  }
  return bytes;
}

/** Reads given numbers of bytes from chunks of any size. */
class Reader {
  readonly #chunks: AsyncIterator<Uint8Array>;
  #rest: Uint8Array = new Uint8Array();

  constructor(chunks: AsyncIterator<Uint8Array>) {
    this.#chunks = chunks;
  }

  /** Gives fewer bytes only at the end. */
  async read(count: number): Promise<Uint8Array> {
    const taken: Uint8Array[] = [];
    while (count > this.#rest.length) {
      const next = await this.#chunks.next();
      if (next.done) break;
      if (!(next.value instanceof Uint8Array)) throw new ClientError("invalid_argument", "each chunk of an archive must be a Uint8Array");
      taken.push(this.#rest);
      count -= this.#rest.length;
      this.#rest = next.value;
    }

    taken.push(this.#rest.subarray(0, count));
    this.#rest = this.#rest.subarray(count);
    return join(taken);
  }
}

export function readAll(chunks: AsyncIterator<Uint8Array>): Promise<Uint8Array> {
  return new Reader(chunks).read(Infinity);
}

async function* chunksOf(source: ArchiveSource): AsyncGenerator<Uint8Array, void> {
  if (source instanceof Uint8Array) {
    yield source;
  } else if (source instanceof Blob) {
    for (let at = 0; at < source.size; at += PART_SIZE) yield new Uint8Array(await source.slice(at, at + PART_SIZE).arrayBuffer());
  } else if (Symbol.asyncIterator in Object(source)) {
    yield* source;
  } else {
    throw new ClientError("invalid_argument", "an archive must be a Uint8Array, a Blob or an async iterable");
  }
}

/** Gives the part with its framing. */
async function exportPart(port: Port, part: ArchivePart, texts: Text[]): Promise<Uint8Array> {
  // Earlier releases can import a small archive.
  if (part.index === 0 && part.is_last) return fromBase64(await port.run({ export: texts }));

  const data = fromBase64(await port.run({ history: { export_part: [part, texts] } }));
  const length = new Uint8Array(LENGTH_BYTES);
  new DataView(length.buffer).setUint32(0, data.length);
  return join(part.index === 0 ? [MAGIC, part.archive, length, data] : [length, data]);
}

export async function* exportTexts(port: Port, read: ReadTexts, wanted: Iterable<string> | undefined, { onBehind }: ExportOptions): AsyncGenerator<Uint8Array, void> {
  const names = typeof wanted === "string" ? [wanted] : wanted && [...wanted];
  const { rooms, behind } = await port.run<CaughtUp>({ history: { catch_up: { rooms: names ?? null, partial: Boolean(onBehind) } } });
  if (behind.length > 0) onBehind?.(behind);

  const archive = [...crypto.getRandomValues(new Uint8Array(ID_BYTES))];
  const texts: Text[] = [];
  let index = 0;
  let size = 0;
  for (const { room, from, to } of rooms) {
    for (let start = from; start <= to; start += PAGE) {
      for (const text of await read(room, { from: start, to: start + PAGE - 1 })) {
        if (size >= PART_SIZE) {
          yield await exportPart(port, { archive, index: index++, is_last: false }, texts.splice(0));
          size = 0;
        }
        size += TEXT_SIZE + (text.body?.length ?? 0);
        texts.push(text);
      }
    }
  }
  yield await exportPart(port, { archive, index, is_last: true }, texts);
}

async function importParts(port: Port, reader: Reader, recoveryKey: string | null): Promise<number> {
  const archive = [...(await reader.read(ID_BYTES))];
  let prefix = await reader.read(LENGTH_BYTES);
  let count = 0;
  for (let index = 0; index === 0 || prefix.length > 0; index++) {
    const length = prefix.length < LENGTH_BYTES ? Infinity : new DataView(prefix.buffer).getUint32(0);
    if (length > PART_BYTES_MAX) throw new EncryptionError({ code: 20_004, name: "archive_invalid", message: "the archive is damaged", temporary: false });
    const data = toBase64(await reader.read(length));

    prefix = await reader.read(LENGTH_BYTES);
    count += await port.run<number>({ history: { import_part: [{ archive, index, is_last: prefix.length === 0 }, data, recoveryKey] } });
  }
  return count;
}

export async function importTexts(port: Port, source: ArchiveSource, recoveryKey: string | null = null): Promise<number> {
  const chunks = chunksOf(source);
  const reader = new Reader(chunks);
  try {
    const head = await reader.read(MAGIC.length);
    if (MAGIC.every((byte, at) => byte === head[at])) return await importParts(port, reader, recoveryKey);
    return await port.run({ import: [toBase64(join([head, await reader.read(Infinity)])), recoveryKey] });
  } finally {
    await chunks.return();
  }
}
