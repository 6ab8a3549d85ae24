// Uploads and downloads: a command for a signed URL, and then the transfer.
import type { Api } from "../api.js";
import { ClientError } from "../errors.js";
import { toHex } from "../keys.js";
import type { Attachment, U64Like } from "../protocol.js";
import { safeType, UNKNOWN_TYPE } from "./body.js";
import { get, put, type TransferOptions } from "./http.js";

/** A `Client` or an `Admin`. */
type Caller = Pick<Api, "call">;

/** The UTF-16 units of a name that always fit the server's limit of 1,024 bytes. */
const NAME_MAX = 255;

export interface UploadOptions extends TransferOptions {
  /** By default, those of the `File` or `Blob`. */
  name?: string;
  type?: string;
}

export interface DownloadOptions extends TransferOptions {
  /** The attachment's message. A global room needs it. */
  seq?: U64Like;
}

async function digest(bytes: Blob): Promise<string> {
  if (!globalThis.crypto?.subtle) throw new ClientError("invalid_argument", "attachments need a page on HTTPS or localhost");
  return toHex(new Uint8Array(await crypto.subtle.digest("SHA-256", await bytes.arrayBuffer())));
}

/** Stores a file for one room. Pass the result to `publish` or `send` in the option `attachments`, within 24 hours. */
export async function upload(client: Caller, room: string, file: Blob | BufferSource, options: UploadOptions = {}): Promise<Attachment> {
  const blob = file instanceof Blob ? file : new Blob([file]);
  const { name = (blob as Partial<File>).name ?? "", signal } = options;
  const [type, { size }, sha256] = [options.type || blob.type || UNKNOWN_TYPE, blob, await digest(blob)];
  const { url, headers = [], attachment } = await client.call("upload", { room, size, sha256, content_type: type }, { signal });
  // Without a type, the request gets no header that was not signed.
  await put(url, Object.fromEntries(headers.map(({ name, value }) => [name, value])), blob.slice(), options);
  return { id: attachment, name, type, size, sha256 };
}

/** Reads a file, and checks its size and digest. The blob has its {@link safeType}, so its object URL never opens as a page. */
export async function download(client: Caller, room: string, attachment: Attachment, options: DownloadOptions = {}): Promise<Blob> {
  const { id, type, size, sha256 } = plain(attachment);
  const { url } = await client.call("download", { room, attachment: id, seq: options.seq }, { signal: options.signal });
  const blob = new Blob(await get(url, size, options), { type: safeType(type) });
  if (blob.size !== size || (await digest(blob)) !== sha256) throw new ClientError("attachment_mismatch", "the file does not have the size and digest that its message gives");
  options.signal?.throwIfAborted();
  return blob;
}

/** A short-lived URL that saves the file under its name, or streams it to a player. Nothing checks what it serves. */
export async function downloadUrl(client: Caller, room: string, attachment: Attachment, { seq, signal }: Omit<DownloadOptions, "onProgress"> = {}): Promise<string> {
  const { id, name } = plain(attachment);
  const short = name.slice(0, NAME_MAX).replace(/\p{Surrogate}/gu, "");
  return (await client.call("download", { room, attachment: id, seq, name: short }, { signal })).url;
}

/** The name of an encrypted file must not reach the server. */
function plain(attachment: Attachment): Attachment {
  if (attachment.key) throw new ClientError("invalid_argument", "the file is encrypted: use `download` of tigerchat-e2ee");
  return attachment;
}
