// Encrypted attachments, as in docs/reference/encryption-format.md.
//
// Invariant: a key encrypts one file, which makes the fixed nonce safe. The server gets neither the name nor the type.
import { type Attachment, type Client, ClientError, type RoomEvent, type U64Like } from "tigerchat";
import { attachmentsOf, describePicture, download, type DownloadOptions, safeType, upload, type UploadOptions } from "tigerchat/attachments";
import { isMarked } from "./authors.js";
import { toDraft } from "./drafts.js";
import type { Draft } from "./messages.js";

export interface ForwardOptions extends Pick<UploadOptions, "signal" | "onProgress" | "retryMs"> {
  /** Stores the copy unencrypted, for a plain room. */
  plain?: boolean;
}

const OPAQUE = "application/octet-stream";
const CIPHER = { name: "AES-GCM", iv: new Uint8Array(12), additionalData: new TextEncoder().encode("tigerchat 1 attachment") };

function importKey(hex: string, use: KeyUsage): Promise<CryptoKey> {
  return crypto.subtle.importKey("raw", Uint8Array.from(hex.match(/../g)!, (pair) => parseInt(pair, 16)), CIPHER.name, false, [use]);
}

export async function uploadEncrypted(client: Client, room: string, file: Blob | BufferSource, options: UploadOptions = {}): Promise<Attachment> {
  const blob = file instanceof Blob ? file : new Blob([file]);
  const { name = (blob as Partial<File>).name ?? "", signal, retryMs } = options;
  const uploaded = await store(client, room, blob, { ...options, name });
  return describePicture(uploaded, blob, options, (preview) => store(client, room, preview, { signal, retryMs }));
}

async function store(client: Client, room: string, blob: Blob, options: UploadOptions): Promise<Attachment> {
  const { name = "", signal, onProgress, retryMs } = options;
  const key = Array.from(crypto.getRandomValues(new Uint8Array(32)), (byte) => byte.toString(16).padStart(2, "0")).join("");
  const ciphertext = await crypto.subtle.encrypt(CIPHER, await importKey(key, "encrypt"), await blob.arrayBuffer());
  return { ...(await upload(client, room, ciphertext, { type: OPAQUE, signal, onProgress, retryMs })), name, type: options.type || blob.type || OPAQUE, key };
}

export async function downloadEncrypted(client: Client, room: string, attachment: Attachment, { preview, ...options }: DownloadOptions = {}): Promise<Blob> {
  const { key, ...stored } = (preview && attachment.preview) || attachment;
  if (!key) throw new ClientError("attachment_mismatch", "the file is not encrypted");
  const ciphertext = await (await download(client, room, stored, options)).arrayBuffer();
  try {
    return new Blob([await crypto.subtle.decrypt(CIPHER, await importKey(key, "decrypt"), ciphertext)], { type: safeType(stored.type) });
  } catch (cause) {
    throw new ClientError("attachment_mismatch", "the key in the message does not decrypt the file", cause);
  }
}

/** The bytes pass through this device. A copy by the store would keep the key, and show the server that both rooms have one file. */
export async function forwardFile(
  client: Client, { room, seq }: { room: string; seq?: U64Like }, attachment: Attachment, toRoom: string, { plain, ...options }: ForwardOptions,
): Promise<Attachment> {
  const { name, type, width, height } = attachment;
  const { signal, retryMs } = options;
  const read = attachment.key ? downloadEncrypted : download;
  const content = await read(client, room, attachment, { seq, signal, retryMs });
  const preview = attachment.preview ? await read(client, room, attachment, { seq, signal, retryMs, preview: true }) : false;

  return (plain ? upload : uploadEncrypted)(client, toRoom, content, { ...options, name, type, width, height, preview });
}

/** The edit that takes a file out of a decrypted message of this user. */
export function removalDraft(room: string, message: RoomEvent | undefined, id: string): Draft {
  const file = attachmentsOf(message?.body).find((it) => it.id === id);
  if (!message || !file) throw new ClientError("invalid_argument", "the user has no readable message with this file; a moderator can erase the message");
  // The edit would give the text this user's signature.
  if (isMarked(message)) throw new ClientError("invalid_argument", "the message is not proven to be this user's; erase it");

  const body = message.body as { attachments: ({ id?: string } | null)[] };
  const remainder = { ...body, attachments: body.attachments.filter((it) => it?.id !== id) };
  return { ...toDraft(room, remainder, { parent: message.seq }), is_edit: true, options: { removed_file: id, removed_preview: file.preview?.id } };
}
