import type {
  Attachment, Client, Committed, HistoryOptions, HistoryPage, InboxOptions, MemberChange, Mentions,
  FailedEntry, NewRoom, Result, SubscribeOptions, Subscription, TimelineOptions, U64, U64Like,
} from "tigerchat";
import { ClientError } from "tigerchat";
import type { DownloadOptions, UploadOptions } from "tigerchat/attachments";
import { type ArchiveSource, type ExportOptions, exportTexts, importTexts, readAll } from "./archives.js";
import { type PublishOptions, toCommand, toDraft } from "./drafts.js";
import { closed } from "./errors.js";
import { type Identity, verify } from "./authors.js";
import { toFailedEntry } from "./failures.js";
import { downloadEncrypted, forwardFile, type ForwardOptions, removalDraft, uploadEncrypted } from "./files.js";
import type { HistoryStatus } from "./history.js";
import { storeFailed } from "./host.js";
import type { EncryptionEvents } from "./messages.js";
import type { Description, Port } from "./port.js";
import type { Store, Text } from "./stores/store.js";
import { decryptedSubscription } from "./subscription.js";
import { isRequested, Texts } from "./texts.js";
import { EncryptedInbox } from "./views/inbox.js";
import { EncryptedTimeline } from "./views/timeline.js";

export interface Device {
  device: string;
  /** When it was added, in Unix nanoseconds. */
  time: U64;
  /** The key that has certified it. A device without one gets no keys. */
  identity: string | null;
  /** Only the devices of the same identity can read it. */
  label: string | null;
  /** Its last use in Unix nanoseconds, to within a day. */
  used: U64 | null;
  /** It has been unused for 90 days. */
  idle: boolean;
  /** It is a device of this user that is newer than this one, and `acknowledgeDevice` has not been called for it here. */
  unacknowledged: boolean;
}

export interface Sent extends Committed {
  /** The members who had no usable device, if there were any. This device supplies the text once they ask for it. */
  left_out?: string[];
}

/** A user's device. Its methods never send or show plain text, whatever the server says of a room. */
export class Encryption {
  /** This device's id. */
  readonly device: string;
  readonly #recoveryKey: string;
  readonly #client: Client;
  readonly #port: Port;
  readonly #store: Store;
  readonly #texts: Texts;
  #isOutstanding: boolean;
  #recoveryKeyIsNew: boolean;
  #failed?: readonly FailedEntry[];
  #removals: Promise<unknown> = Promise.resolve();

  constructor(client: Client, port: Port, store: Store, description: Description) {
    this.device = description.device;
    this.#recoveryKey = description.recovery_key;
    this.#recoveryKeyIsNew = description.recovery_key_is_new;
    this.#client = client;
    this.#port = port;
    this.#store = store;
    this.#texts = new Texts(port, store);
    this.on("failed_changed", () => (this.#failed = undefined));

    this.#isOutstanding = description.outstanding;
    // The event `closed` reports a failure.
    if (description.outstanding) this.ready().catch(() => {});
  }

  /** Whether the device was opened offline or while a shard was down, and is not `ready` yet. */
  get outstanding(): boolean {
    return this.#isOutstanding;
  }

  /** Resolves when the server has confirmed this device and all rooms know of it, however long that takes. */
  async ready(): Promise<void> {
    await this.#port.run("ready");
    this.#isOutstanding = false;
  }

  /** The refused messages and edits of all encrypted rooms, oldest first. It is the same array until they change. */
  get failed(): readonly FailedEntry[] {
    return (this.#failed ??= [...this.#port.failed.values()].map(toFailedEntry));
  }

  /** The secret that admits a new device and opens archives. The user should keep it apart from their devices. */
  get recoveryKey(): string {
    return this.#recoveryKey;
  }

  /** Whether this device has made the identity, and the user has yet to save `recoveryKey`. */
  get recoveryKeyIsNew(): boolean {
    return this.#recoveryKeyIsNew;
  }

  /** Notes that the user has saved `recoveryKey`. */
  async confirmRecoveryKey(): Promise<void> {
    await this.#port.run("confirm_recovery_key");
    this.#recoveryKeyIsNew = false;
  }

  /** Adds a listener, and returns a function that removes it. */
  on<Name extends keyof EncryptionEvents>(name: Name, listener: (event: EncryptionEvents[Name]) => void): () => void {
    return this.#port.listen((event) => event.type === name && listener(event as never));
  }

  /** Whether this device has ever known a room of this name as encrypted. */
  isEncrypted(room: string): boolean {
    return this.#port.pinned.has(room);
  }

  /** Deletes the hidden texts of a room that the user cannot read any more, and makes `isEncrypted` false for its name. */
  async forgetRoom(room: string): Promise<void> {
    await this.#port.run({ forget: room });
  }

  async createRoom(room: string, settings: Omit<NewRoom, "kind" | "regions" | "encrypted"> = {}): Promise<Result<"room_create">> {
    const created = await this.#client.roomCreate(room, { ...settings, encrypted: true });
    await this.sync(room);
    return created;
  }

  /** The encrypted direct room of the caller and these users. It has another id than their plain one. */
  async openDirect(users: string[]): Promise<Result<"direct_open">> {
    const opened = await this.#client.call("direct_open", { users, encrypted: true });
    await this.sync(opened.room);
    return opened;
  }

  /** Adds a member, and gives their devices the keys. After `client.memberSet`, the next sender does that. */
  async addMember(room: string, user: string, change?: MemberChange): Promise<Committed> {
    const committed = await this.#client.memberSet(room, user, change);
    await this.#port.run({ send: { room } });
    return committed;
  }

  /** The next sender replaces the keys before it encrypts. */
  removeMember(room: string, user: string): Promise<Committed> {
    return this.#client.memberRemove(room, user);
  }

  /** Resolves when the message is committed, however long that takes. It survives a restart. The server sees `parent` and `mentions`. */
  async publish(room: string, body: unknown, options: PublishOptions = {}): Promise<Sent> {
    return this.#port.run(toCommand(toDraft(room, body, options)));
  }

  async edit(room: string, seq: U64Like, body: unknown, { mentions }: Mentions = {}): Promise<Sent> {
    return this.#port.run(toCommand({ ...toDraft(room, body, { parent: seq, mentions }), is_edit: true }));
  }

  /** Queues an entry of `failed` again, and resolves with its new id. For any other id it does nothing. */
  retry(id: string): Promise<string | undefined> {
    return this.#port.retry(id);
  }

  /** Removes an entry of `failed`, and returns whether it did. */
  cancel(id: string): Promise<boolean> {
    return this.#port.discard(id);
  }

  /** Encrypts a file under a fresh key, and stores it. The result has that key, so pass it only to this layer's `publish` or `send`. */
  upload(room: string, file: Blob | BufferSource, options?: UploadOptions): Promise<Attachment> {
    return uploadEncrypted(this.#client, room, file, options);
  }

  /** Reads, checks and decrypts a file of a decrypted body. */
  download(room: string, attachment: Attachment, options?: DownloadOptions): Promise<Blob> {
    return downloadEncrypted(this.#client, room, attachment, options);
  }

  /** Copies a file and its preview from any room into an encrypted one, under fresh keys. The result is like that of `upload`. */
  async forward(from: { room: string; seq?: U64Like }, attachment: Attachment, toRoom: string, options: ForwardOptions = {}): Promise<Attachment> {
    if (options.plain && this.isEncrypted(toRoom)) throw new ClientError("invalid_argument", "a plain copy cannot go to an encrypted room");
    return forwardFile(this.#client, from, attachment, toRoom, options);
  }

  /** Removes a file and its preview from one's own message. Readers get an edit. It needs the feature "content". */
  async removeAttachment(room: string, seq: U64Like, id: string): Promise<Committed> {
    // Each edit must begin from the body that the removal before it has left.
    const removal = this.#removals.then(async () => {
      const { messages } = await this.history(room, { from: seq, limit: 1, current: true, consistency: "linearizable" });
      const own = messages.find((message) => message.seq === String(seq) && message.author === this.#client.user);
      return this.#port.run<Committed>(toCommand(removalDraft(room, own, id)));
    });
    this.#removals = removal.catch(() => {});
    return removal;
  }

  /** Resolves when each message that is waiting, also from before a restart, has been sent or has failed. */
  async flush(): Promise<void> {
    await Promise.all([...this.#port.pending.keys()].map((id) => this.#port.settled(id)));
    this.#port.signal.throwIfAborted();
  }

  /** Resolves when the text has left this device's store too. */
  async erase(room: string, seq: U64Like): Promise<Committed> {
    const committed = await this.#client.erase(room, seq);
    await this.sync(room);
    return committed;
  }

  /** Resolves when the store has all of a room's messages, erasures and expiries so far. The device also does that by itself. */
  async sync(room: string): Promise<void> {
    await this.#port.run({ sync: [room, null] });
  }

  /** Has the device ask for all texts of a room that it lacks. The event `imported` reports answers. At a limit by number, the ask and each answer expire the oldest entry. */
  async askAgain(room: string): Promise<void> {
    await this.#port.run({ ask_again: room });
  }

  /** Like `client.history`, with decrypted bodies. */
  async history(room: string, options?: HistoryOptions): Promise<HistoryPage> {
    const page = await this.#client.history(room, options);
    return { ...page, messages: await this.#texts.decrypt(room, page.messages.filter((entry) => isRequested(entry, options))) };
  }

  /** The messages and edits in the store, oldest first. It needs no connection. */
  async localHistory(room: string, { from = 1, to = Number.MAX_SAFE_INTEGER }: { from?: U64Like; to?: U64Like } = {}): Promise<Text[]> {
    this.#port.signal.throwIfAborted();
    return verify(this.#port, await this.#store.texts(room, Number(from), Number(to)).catch(storeFailed));
  }

  /** Like `client.subscribe`, with decrypted bodies and without handshakes. It always receives reactions as entries. */
  async subscribe(room: string, options?: SubscribeOptions): Promise<Subscription> {
    const subscription = await this.#client.subscribe(room, { ...options, reactions: "entries" });
    return decryptedSubscription(this.#port, this.#texts, subscription);
  }

  timeline(room: string, options: TimelineOptions = {}): EncryptedTimeline {
    return new EncryptedTimeline(this.#port, this.#texts, this.#client, room, options);
  }

  inbox(options: InboxOptions = {}): EncryptedInbox {
    return new EncryptedInbox(this.#port, this.#texts, this.#client.inbox(options));
  }

  async devices(user: string = this.#client.user!): Promise<Device[]> {
    return (await this.#port.run<{ devices: Device[] }>({ devices: user })).devices;
  }

  /** The identities that this device has seen of a user, oldest first. */
  identities(user: string = this.#client.user!): Promise<Identity[]> {
    return this.#port.run({ identities: user });
  }

  /** The identities of all users that wait for `confirmIdentity` or `rejectIdentity`. */
  pendingIdentities(): Promise<Identity[]> {
    return this.#port.run({ identities: null });
  }

  /** Approves an identity and its messages. It replaces the user's earlier identities. */
  async confirmIdentity(user: string, identity: string): Promise<void> {
    await this.#port.run({ decide: { user, identity, is_confirmed: true } });
  }

  /** None of the identity's messages is approved, and sending fails in rooms where it would read. */
  async rejectIdentity(user: string, identity: string): Promise<void> {
    await this.#port.run({ decide: { user, identity, is_confirmed: false } });
  }

  /**
   * Sixty digits that are the same on both users' devices unless someone stands between them. `null` if the user has never had a device.
   * With `identity`, they are for that key alone: compare those before you confirm it.
   */
  async safetyNumber(user: string, identity?: string): Promise<string | null> {
    if (typeof identity === "string") return this.#port.run({ safety_number: { user, identity } });
    return (await this.#port.run<{ safety_number: string | null }>({ devices: user })).safety_number;
  }

  /** Gives the user's identity to the device that shows this code, and resolves with its id. The history follows. */
  linkDevice(code: string, { history = true }: { history?: boolean } = {}): Promise<string> {
    return this.#port.run(history ? { link: code } : { history: { link_only: code } });
  }

  /** Removes one of the user's devices. Nothing that is sent after this has resolved is encrypted for it. */
  async revokeDevice(device: string): Promise<void> {
    await this.#port.run({ revoke: device });
  }

  /** Revokes this device, empties its store and closes it. While the backup or a link lacks texts of the store, it needs `discardHistory`. */
  async logout(options: { discardHistory?: boolean } = {}): Promise<void> {
    if (options.discardHistory) await this.#port.run({ history: "abandon_uploads" });
    await this.revokeDevice(this.device);
    await this.close();
  }

  /** Notes that the user recognizes another of their devices. */
  async acknowledgeDevice(device: string): Promise<void> {
    await this.#port.run({ acknowledge_device: device });
  }

  /** Makes this device keep the user's backup current. A revoked device knows the recovery key, so after a revocation it needs `acceptRevoked`. */
  async enableBackup({ acceptRevoked = false }: { acceptRevoked?: boolean } = {}): Promise<void> {
    await this.#port.run({ history: { enable_backup: { accept_revoked: acceptRevoked } } });
  }

  /** Stops this device's uploads. The backup stays. */
  async disableBackup(): Promise<void> {
    await this.#port.run({ history: "disable_backup" });
  }

  /** Deletes the backup under the current recovery key, or under an earlier one. */
  async deleteBackup(recoveryKey?: string): Promise<void> {
    await this.#port.run({ history: { delete_backup: recoveryKey ?? null } });
  }

  /** Reads a backup. A device that starts with the recovery key does that by itself. */
  async restoreBackup(recoveryKey?: string): Promise<HistoryStatus> {
    await this.#port.run({ history: { restore: recoveryKey ?? null } });
    return this.#port.run({ history: "flush" });
  }

  /** Reads all rooms, and resolves when this device has sent, received and backed up all history so far. */
  async syncHistory(): Promise<HistoryStatus> {
    await this.#port.run({ history: "read_rooms" });
    return this.#port.run({ history: "flush" });
  }

  historyStatus(): Promise<HistoryStatus> {
    return this.#port.run({ history: "status" });
  }

  /** Reads one room, several or all to their heads, and gives their texts, encrypted under the recovery key. */
  exportArchive(rooms?: Iterable<string>, options?: ExportOptions): Promise<Uint8Array> {
    return readAll(this.streamArchive(rooms, options));
  }

  /** Like `exportArchive`, in chunks of about 1 MiB. */
  streamArchive(rooms?: Iterable<string>, options: ExportOptions = {}): AsyncGenerator<Uint8Array, void> {
    return exportTexts(this.#port, (room, range) => this.localHistory(room, range), rooms, options);
  }

  /** Stores an archive's texts, but not those that are erased or expired by now. Resolves with their number. */
  importArchive(archive: ArchiveSource, recoveryKey?: string): Promise<number> {
    return importTexts(this.#port, archive, recoveryKey);
  }

  /** Releases the store. Pending messages stay in it, and their promises reject. */
  close(): Promise<void> {
    return this.#port.close(closed());
  }
}
