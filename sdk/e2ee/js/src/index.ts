export type { Device, Encryption } from "./encryption.js";
export { EncryptionError } from "./errors.js";
export type { EncryptionEvents, Reader } from "./messages.js";
export { encryption } from "./open.js";
export type { EncryptionOptions } from "./options.js";
export { indexedDbStore } from "./stores/indexed-db.js";
export type { Store, Text, Write } from "./stores/store.js";
export type { EncryptedInbox } from "./views/inbox.js";
export type { EncryptedTimeline } from "./views/timeline.js";
