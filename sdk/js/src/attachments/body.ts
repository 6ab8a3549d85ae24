// The description of files in a message's body.
import { ATTACHMENTS_MAX, content } from "../api.js";
import type { Attachment } from "../protocol.js";

const PIXELS_MAX = 65_535;
export const UNKNOWN_TYPE = "application/octet-stream";
/** The types that no browser runs. The server has the same list. */
const PASSIVE = /^(image\/(png|jpeg|gif|webp|avif|heic)|video\/(mp4|webm|quicktime)|audio\/(mpeg|mp4|ogg|wav|webm|aac))$/;

function isHex(value: unknown, digits: number): value is string {
  return typeof value === "string" && value.length === digits && /^[0-9a-f]+$/.test(value);
}

function isDimension(value: unknown): value is number {
  return typeof value === "number" && Number.isInteger(value) && value >= 1 && value <= PIXELS_MAX;
}

/** Both dimensions, if they are valid. */
export function dimensions({ width, height }: { width?: unknown; height?: unknown }): Pick<Attachment, "width" | "height"> {
  return isDimension(width) && isDimension(height) ? { width, height } : {};
}

function parse(item: unknown): Attachment[] {
  return parseFile(item).map((file) => {
    const [preview] = parseFile((item as { preview?: unknown }).preview);
    return { ...file, ...(preview && { preview }) };
  });
}

function parseFile(item: unknown): Attachment[] {
  const { id, name, type, size, sha256, key } = (item ?? {}) as Record<string, unknown>;
  if (!isHex(id, 48) || !isHex(sha256, 64) || typeof size !== "number" || !Number.isSafeInteger(size) || size < 0) return [];
  if (key !== undefined && !isHex(key, 64)) return [];
  return [{ id, name: typeof name === "string" ? name : "", type: typeof type === "string" ? type : UNKNOWN_TYPE, size, sha256, ...(key && { key }), ...dimensions(item as object) }];
}

/** The well-formed ones among the first 10 attachments of any body. */
export function attachmentsOf(body: unknown): Attachment[] {
  const list = (body as { attachments?: unknown } | null | undefined)?.attachments;
  return Array.isArray(list) ? list.slice(0, ATTACHMENTS_MAX).flatMap(parse) : [];
}

/** The body for an edit that keeps these attachments. `body` is an object or a text. */
export function withAttachments(body: unknown, attachments: readonly Attachment[]): unknown {
  return content(body, attachments).body;
}

/** The type if it is a passive image, video or audio type, or else `application/octet-stream`. */
export function safeType(type: string): string {
  const essence = type.split(";")[0]!.trim().toLowerCase();
  return PASSIVE.test(essence) ? essence : UNKNOWN_TYPE;
}
