export type { Attachment } from "../protocol.js";
export { attachmentsOf, safeType, withAttachments } from "./body.js";
export { download, type DownloadOptions, downloadUrl, upload, type UploadOptions } from "./files.js";
export type { Progress, TransferOptions } from "./http.js";
