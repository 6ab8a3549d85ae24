// Encrypted attachments, as in docs/reference/encryption-format.md.
//
// Invariant: a key encrypts one file, which makes the fixed nonce safe. The server gets neither the name nor the type.
import { type Attachment, type Client, ClientError } from "tigerchat";
import { describePicture, download, type DownloadOptions, safeType, upload, type UploadOptions } from "tigerchat/attachments";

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
