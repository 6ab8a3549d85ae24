// The dimensions and the preview of a picture.
import { throwIfAborted } from "../abort.js";
import type { Attachment } from "../protocol.js";
import { dimensions, safeType } from "./body.js";

/** The longer side of a preview, in pixels. */
const PREVIEW_SIDE = 640;
const PREVIEW_QUALITY = 0.8;
/** A smaller file is its own preview. */
const PREVIEWED_BYTES = 64 * 1024;

export interface PictureOptions {
  /** In a browser, the defaults are those of the picture. */
  width?: number;
  height?: number;
  /** A small version of the file, or `false` for none. By default, a browser makes one of a large picture. */
  preview?: Blob | false;
}

async function shrink(picture: ImageBitmap, type: string): Promise<Blob> {
  const scale = Math.min(1, PREVIEW_SIDE / Math.max(picture.width, picture.height));
  const canvas = new OffscreenCanvas(Math.ceil(picture.width * scale), Math.ceil(picture.height * scale));
  const context = canvas.getContext("2d")!;
  context.imageSmoothingQuality = "high";
  context.drawImage(picture, 0, 0, canvas.width, canvas.height);
  // JPEG has no transparency, and some browsers write PNG in place of WebP.
  return canvas.convertToBlob({ type: type === "image/jpeg" ? type : "image/webp", quality: PREVIEW_QUALITY });
}

/** What the platform can tell of a file. One that it cannot decode is sent as it is. */
async function examine(file: Blob, type: string, wantsPreview: boolean): Promise<PictureOptions> {
  if (!type.startsWith("image/") || !("createImageBitmap" in globalThis)) return {};
  const picture = await createImageBitmap(file).catch(() => undefined);
  if (!picture) return {};

  // A preview would stop an animation.
  const needsPreview = wantsPreview && file.size > PREVIEWED_BYTES && type !== "image/gif";
  const preview = needsPreview && (await shrink(picture, type).catch(() => undefined));
  const { width, height } = picture;
  picture.close();
  return { width, height, preview: preview && preview.size < file.size / 2 && preview };
}

/** Adds its dimensions and its preview to the result of uploading `file`. `store` uploads the preview. */
export async function describePicture(
  uploaded: Attachment, file: Blob, options: PictureOptions & { signal?: AbortSignal }, store: (preview: Blob) => Promise<Attachment>,
): Promise<Attachment> {
  const found = await examine(file, safeType(uploaded.type), options.preview === undefined);
  const described = { ...uploaded, ...dimensions(found), ...dimensions(options) };
  if (options.preview) return { ...described, preview: await store(options.preview) };

  // The tenant's limits may refuse a preview that the caller has not asked for.
  const preview = found.preview && (await store(found.preview).catch(() => undefined));
  throwIfAborted(options.signal);
  return { ...described, ...(preview && { preview }) };
}
