export type { Attachment } from "../protocol.js";
export { attachmentsOf, safeType, withAttachments } from "./body.js";
export { cancelUpload, download, type DownloadOptions, downloadUrl, forward, removeAttachment, upload, type UploadOptions, type UrlOptions } from "./files.js";
export type { Progress, TransferOptions } from "./http.js";
export { describePicture, type PictureOptions } from "./pictures.js";
