// A device in one room. It throws where a complete client would ignore an entry or rejoin, because recovery would hide a mismatch.
// It does not retry, answer joins, or handle revocations, links and archives.
import assert from "node:assert/strict";
import { randomBytes, randomUUID } from "node:crypto";
import { Kind } from "tigerchat";
import * as format from "./format.js";
import * as group from "./group.js";

const { Handshake, base64, fromBase64, hex } = format;
const consistency = "linearizable";

export class IndependentClient {
  /** The messages and edits of others, decrypted. */
  received = [];
  /** The users of the group's leaves, as of the last commit by another device. */
  readers = [];
  identity = format.identity(randomBytes(32));
  #keys = format.keyPair(randomBytes(32));
  #packages = [];
  #parts = [];
  #sent = new Set();
  #next = 1;
  #hasUpdatedLeaf = false;
  #basis;
  #epoch;
  #cluster;
  #state;

  constructor(client, user, room) {
    Object.assign(this, { client, user, room, certificate: format.certificate(this.identity, user, this.#keys.publicKey) });
  }

  async register() {
    this.#cluster = (await this.client.call("status", {})).cluster;
    this.#packages = [await this.#keyPackage(), await this.#keyPackage()];
    const [last_resort, ...key_packages] = this.#packages.map(({ bytes }) => base64(bytes));
    const device = hex(format.deviceId(this.#keys.publicKey));
    await this.client.call("device_set", { device, version: 1, certificate: base64(this.certificate), last_resort, key_packages });
    return this;
  }

  async sync() {
    let page;
    do {
      page = await this.#call("history", { from: this.#next, consistency });
      this.#epoch = page.epoch;
      for (const entry of page.messages) await this.#read(entry);
    } while (page.newer);
  }

  publish(body, { parent } = {}) {
    return this.#send("publish", { parent }, { kind: Kind.message, parent }, body);
  }

  edit(seq, body) {
    return this.#send("edit", { seq }, { kind: Kind.edit, parent: seq }, body);
  }

  /** Commits any difference between the members' devices and the group. */
  async reconcile({ partBytes } = {}) {
    await this.sync();
    const { members } = await this.#call("members", { consistency });
    const { users } = await this.client.call("devices", { users: members.filter(({ role }) => role !== "banned").map(({ user }) => user), consistency });
    const wanted = users
      .flatMap(({ user, devices }) => devices.map((device) => ({ user, ...device })))
      .filter(({ user, certificate }) => format.readCredential(format.credential(fromBase64(certificate), user)));
    this.#state ??= await group.create(this.#groupId(this.#basis), await this.#keyPackage());
    const present = group.leaves(this.#state);
    const without = (list, others) => list.filter(({ user, device }) => !others.some((other) => other.user === user && other.device === device));
    const claims = await Promise.all(without(wanted, present).map(({ user, device }) => this.client.call("key_package_claim", { user, device })));
    const add = claims.map(({ key_package }) => fromBase64(key_package));
    const remove = without(present, wanted).map(({ index }) => index);
    if (add.length + remove.length > 0) await this.commit({ add, remove, partBytes });
  }

  /** Does not validate `add`, so that a test can send an invalid commit. */
  async commit({ add = [], remove = [], partBytes, withWelcome = true } = {}) {
    await this.sync();
    const [basis, isNewGroup] = [this.#basis, this.#state.groupContext.epoch === 0n];
    const { idempotency_key, data } = this.#bind({ kind: Kind.handshake });
    const { state, commit, welcome } = await group.commit(this.#state, { add, remove }, data);
    const payload = { basis, check: group.check(state), cluster: this.#cluster, commit: isNewGroup ? [] : commit, welcome: withWelcome ? welcome : [] };
    const handshakes = format.encodePayload(payload, partBytes).map(base64);
    for (const part of handshakes.slice(0, -1)) await this.#call("handshake", { basis, idempotency_key: randomUUID(), data: part });
    await this.#call("handshake", { basis, idempotency_key, fence: true, data: handshakes.at(-1) });
    // Messages before the fence need the old state.
    await this.sync();
    this.#state = state;
    this.#hasUpdatedLeaf ||= add.length === 0;
  }

  async #send(method, params, entry, body) {
    await this.reconcile();
    if (!this.#hasUpdatedLeaf) await this.commit();
    const { idempotency_key, data } = this.#bind(entry);
    const { state, bytes } = await group.encrypt(this.#state, body, data);
    this.#state = state;
    return this.#call(method, { ...params, idempotency_key, basis: this.#basis, body: { basis: this.#basis, mls: base64(bytes) } });
  }

  async #read(entry) {
    const { seq, kind, key, body } = entry;
    if (!this.#sent.has(key)) {
      if (kind === Kind.handshake) await this.#readHandshake(entry);
      else if (this.#state && (kind === Kind.message || kind === Kind.edit)) await this.#readText(entry);
    }
    if (seq === "1" || kind === Kind.member || (kind === Kind.handshake && body.fence)) [this.#basis, this.#parts] = [seq, []];
    this.#next = Number(seq) + 1;
  }

  async #readText({ kind, parent, key, author, body: { basis, mls } }) {
    assert.equal(basis, this.#basis);
    const { state, sender, body } = await group.decrypt(this.#state, fromBase64(mls), format.authenticatedData({ kind, parent, basis, key }));
    assert.equal(sender, author);
    this.#state = state;
    this.received.push({ kind, parent, author, body });
  }

  async #readHandshake({ kind, key, author, body }) {
    const data = fromBase64(body.data);
    if (data[0] === Handshake.part) this.#parts.push({ author, data });
    if (data[0] !== Handshake.commit) return;
    const parts = this.#parts.filter((part) => part.author === author).map((part) => part.data);
    const { basis, check, cluster, commit, welcome } = format.decodePayload(data, parts);
    assert.deepEqual([basis, String(cluster)], [this.#basis, this.#cluster]);
    const joined = welcome.length > 0 && (await group.join(welcome, this.#packages));
    if (!joined && !this.#state) return;
    const { state, sender } = joined || (await group.apply(this.#state, commit, format.authenticatedData({ kind, basis, key })));
    assert.deepEqual([sender, group.check(state), state.groupContext.extensions], [author, check, []]);
    if (commit.length === 0) assert.equal(hex(state.groupContext.groupId), hex(this.#groupId(basis)));
    this.readers = group.leaves(state).map(({ user }) => user).sort();
    this.#state = state;
    if (joined) this.#hasUpdatedLeaf = false;
  }

  /** A key for a new entry, and the entry's authenticated data. */
  #bind(entry) {
    const idempotency_key = randomUUID();
    const key = format.entryKey(idempotency_key);
    this.#sent.add(key);
    return { idempotency_key, data: format.authenticatedData({ ...entry, basis: this.#basis, key }) };
  }

  #call = (method, params) => this.client.call(method, { room: this.room, ...params });
  #groupId = (basis) => format.groupId({ room: this.room, epoch: this.#epoch, basis });
  #keyPackage = () => group.keyPackage(format.credential(this.certificate, this.user), this.#keys);
}
