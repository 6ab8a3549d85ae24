// Uploads and downloads: a command for a signed URL, and then the transfer.
import { throwIfAborted } from "../abort.js";
import type { Api } from "../api.js";
import { ClientError, isTemporary, ServerError } from "../errors.js";
import { toHex } from "../keys.js";
import type { Attachment, Committed, U64Like } from "../protocol.js";
import { safeType, UNKNOWN_TYPE } from "./body.js";
import { cacheOf } from "./cache.js";
import { copy, get, put, type Target, type TransferOptions } from "./http.js";
import { describePicture, type PictureOptions } from "./pictures.js";

/** A `Client` or an `Admin`. */
type Caller = Pick<Api, "call">;

/** The UTF-16 units of a name that always fit the server's limit of 1,024 bytes. */
const NAME_MAX = 255;
/** The failures of a copy that a transfer may overcome: an older server, or a bucket's CORS rules. */
const NO_COPY = new Set<unknown>(["unknown_method", "route_unknown", "unsupported", "transfer_failed"]);
const COPY_RETRY_MS = 1_000;

export interface UploadOptions extends TransferOptions, PictureOptions {
  /** By default, those of the `File` or `Blob`. */
  name?: string;
  type?: string;
}

export interface DownloadOptions extends TransferOptions {
  /** The attachment's message. A global room needs it. */
  seq?: U64Like;
  /** Reads the attachment's preview, if it has one. */
  preview?: boolean;
}

export interface UrlOptions extends Pick<DownloadOptions, "seq" | "signal"> {
  /** The seconds for which the URL should work, as for a player. The server limits them. */
  lifetime?: number;
}

async function digest(bytes: Blob): Promise<string> {
  if (!globalThis.crypto?.subtle) throw new ClientError("invalid_argument", "attachments need a page on HTTPS or localhost");
  return toHex(new Uint8Array(await crypto.subtle.digest("SHA-256", await bytes.arrayBuffer())));
}

/** Stores a file for one room. Pass the result to `publish` or `send` in the option `attachments`, within 24 hours. */
export async function upload(client: Caller, room: string, file: Blob | BufferSource, options: UploadOptions = {}): Promise<Attachment> {
  const blob = file instanceof Blob ? file : new Blob([file]);
  const { name = (blob as Partial<File>).name ?? "", signal, retryMs } = options;
  const uploaded = await store(client, room, blob, { ...options, name });
  return describePicture(uploaded, blob, options, (preview) => store(client, room, preview, { signal, retryMs }));
}

async function store(client: Caller, room: string, blob: Blob, options: UploadOptions): Promise<Attachment> {
  const { name = "", signal } = options;
  const { size } = blob;
  const type = options.type || blob.type || UNKNOWN_TYPE;
  const sha256 = await digest(blob);
  // An encrypted file has neither a name nor a type here. The parameter lets an encrypted room refuse a file with only a name.
  const declared = name && type === UNKNOWN_TYPE ? `${type}; plain=1` : type;
  const sign = () => client.call("upload", { room, size, sha256, content_type: declared }, { signal });
  // Without a type, the request gets no header that was not signed.
  const { attachment } = await fill(client, room, sign, (renew) => put(renew, blob.slice(), options));
  return { id: attachment, name, type, size, sha256 };
}

/** Runs a transfer, and cancels each upload that it leaves unfinished. If that fails, as on an older server, the upload expires. */
async function fill<T extends { attachment: string }>(client: Caller, room: string, sign: () => Promise<T>, transfer: (sign: () => Promise<T>) => Promise<T>): Promise<T> {
  let target: T | undefined;
  const cancel = (): void => {
    if (target) cancelUpload(client, room, { id: target.attachment }).catch(() => {});
  };

  try {
    return await transfer(async () => {
      cancel();
      return (target = await sign());
    });
  } catch (error) {
    cancel();
    throw error;
  }
}

/** Ends an upload that will not be sent, and its preview, so that they stop counting against the user's limits. */
export async function cancelUpload(client: Caller, room: string, { id, preview }: Pick<Attachment, "id" | "preview">): Promise<void> {
  await client.call("upload_cancel", { room, attachment: id });
  if (preview) await cancelUpload(client, room, preview);
}

/**
 * Reads a file, and checks its size and digest. The blob has its {@link safeType}, so its object URL never opens as a page.
 * A `Client` keeps the bytes, and the next time only asks the server whether the user may still read them.
 */
export async function download(client: Caller, room: string, attachment: Attachment, options: DownloadOptions = {}): Promise<Blob> {
  const file = plain((options.preview && attachment.preview) || attachment);
  const cache = cacheOf(client);
  const sign = signer(client, room, file, options);
  const first = await sign().catch((error: unknown) => {
    if (error instanceof ServerError && !isTemporary(error)) cache?.drop(({ id }) => id === file.id);
    throw error;
  });

  const kept = cache?.get(file);
  if (kept) options.onProgress?.({ loaded: file.size, total: file.size });
  const blob = kept ?? (await checked(await get({ first, sign }, file.size, options), file));
  cache?.put(file.sha256, blob, { room, seq: options.seq?.toString(), id: file.id });
  throwIfAborted(options.signal);
  return new Blob([blob], { type: safeType(file.type) });
}

function signer(client: Caller, room: string, { id }: Attachment, { seq, signal }: DownloadOptions): () => Promise<Target> {
  return () => client.call("download", { room, attachment: id, seq }, { signal });
}

async function checked(chunks: BlobPart[], { size, sha256 }: Attachment): Promise<Blob> {
  const blob = new Blob(chunks);
  if (blob.size !== size || (await digest(blob)) !== sha256) throw new ClientError("attachment_mismatch", "the file does not have the size and digest that its message gives");
  return blob;
}

/** A short-lived URL that saves the file under its name, or streams it to a player. Nothing checks what it serves. */
export async function downloadUrl(client: Caller, room: string, attachment: Attachment, { seq, signal, lifetime }: UrlOptions = {}): Promise<string> {
  const { id, name } = plain(attachment);
  const short = name.slice(0, NAME_MAX).replace(/\p{Surrogate}/gu, "");
  return (await client.call("download", { room, attachment: id, seq, name: short, lifetime }, { signal })).url;
}

/** Has the store copy a message's file and its preview for `toRoom`. The result is like that of {@link upload}. */
export async function forward(
  client: Caller, from: { room: string; seq?: U64Like }, attachment: Attachment, toRoom: string, options: TransferOptions = {},
): Promise<Attachment> {
  const { signal } = options;
  const copyOf = async (file: Attachment): Promise<Attachment> => {
    const params = { room: toRoom, from_room: from.room, from_seq: from.seq, attachment: plain(file).id };
    try {
      const target = await fill(client, toRoom, () => client.call("forward", params, { signal }), (sign) => copy(sign, { signal, retryMs: COPY_RETRY_MS }));
      return { ...file, id: target.attachment };
    } catch (error) {
      if (!NO_COPY.has((error as { reason?: unknown } | undefined)?.reason)) throw error;
    }

    // The cache stays out of it: the sender may have claimed the digest of another file that this user has read.
    const sign = signer(client, from.room, file, { seq: from.seq, signal });
    const blob = await checked(await get({ sign }, file.size, options), file);
    return { ...file, id: (await store(client, toRoom, blob, { ...options, type: file.type })).id };
  };

  const copied = await copyOf(attachment);
  return attachment.preview ? { ...copied, preview: await copyOf(attachment.preview) } : copied;
}

/** Removes a file and its preview from one's own message, or as a moderator from anyone's. Readers get an edit. */
export async function removeAttachment(client: Caller, room: string, seq: U64Like, id: string): Promise<Committed> {
  const committed = await client.call("attachment_remove", { room, seq, attachment: id });
  cacheOf(client)?.drop((holder) => holder.id === id);
  return committed;
}

/** The name of an encrypted file must not reach the server. */
function plain(attachment: Attachment): Attachment {
  if (attachment.key) throw new ClientError("invalid_argument", "the file is encrypted: use `download` of tigerchat-e2ee");
  return attachment;
}
