// Archives of texts, which move history to another device.
import { ClientError } from "tigerchat";
import type { Port } from "./port.js";
import type { Text } from "./stores/store.js";

/** The bytes that are converted to base64 at once. It is a multiple of 3. */
const CHUNK = 24_576;

export async function exportTexts(port: Port, texts: Text[]): Promise<Uint8Array> {
  const binary = atob(await port.run({ export: texts }));
  return new Uint8Array(binary.length).map((_, index) => binary.charCodeAt(index));
}

export async function importTexts(port: Port, archive: Uint8Array, recoveryKey?: string): Promise<number> {
  if (!(archive instanceof Uint8Array)) throw new ClientError("invalid_argument", "an archive must be a Uint8Array");
  let text = "";
  for (let at = 0; at < archive.length; at += CHUNK) text += btoa(String.fromCharCode(...archive.subarray(at, at + CHUNK)));
  return port.run({ import: [text, recoveryKey ?? null] });
}
