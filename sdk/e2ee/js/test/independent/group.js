// The MLS operations, on ts-mls. Each takes a group's state and returns the next, and throws if its input breaks the format.
import assert from "node:assert/strict";
import * as mls from "ts-mls";
import { decodeKeyPackage, encodeKeyPackage, makeKeyPackageRef } from "ts-mls/keyPackage.js";
import { decryptSenderData } from "ts-mls/privateMessage.js";
import { decodeWelcome, decryptGroupInfo, decryptGroupSecrets, encodeWelcome } from "ts-mls/welcome.js";
import { deviceId, hex, readCredential, sha256 } from "./format.js";

const suite = await mls.getCiphersuiteImpl(mls.getCiphersuiteFromName("MLS_128_DHKEMX25519_AES128GCM_SHA256_Ed25519"));
const CAPABILITIES = { versions: ["mls10"], ciphersuites: [suite.name], extensions: [], proposals: [], credentials: ["basic"] };
const LIFETIME = { notBefore: 0n, notAfter: 2n ** 64n - 1n };

function decode(decoder, bytes) {
  // A Buffer's `slice` does not copy, unlike that of the arrays that ts-mls is written for.
  const [value, length] = decoder(new Uint8Array(bytes), 0);
  assert.equal(length, bytes.length);
  return value;
}

function leaf(state, index) {
  const { credential, signaturePublicKey } = state.ratchetTree[2 * index].leaf;
  const certified = readCredential(credential.identity);
  assert.ok(certified?.deviceKey.equals(signaturePublicKey), "A leaf has an invalid credential");
  return { index, user: certified.user, device: hex(deviceId(signaturePublicKey)) };
}

export const leaves = (state) => state.ratchetTree.flatMap((node, index) => (node?.nodeType === "leaf" ? [leaf(state, index / 2)] : []));
export const check = (state) => sha256(state.keySchedule.epochAuthenticator);
export const create = (id, { publicPackage, privatePackage }) => mls.createGroup(id, publicPackage, privatePackage, [], suite);

export async function keyPackage(identity, { seed, publicKey }) {
  const pair = await mls.generateKeyPackageWithKey({ credentialType: "basic", identity }, CAPABILITIES, LIFETIME, [], { signKey: seed, publicKey }, suite);
  return { ...pair, bytes: encodeKeyPackage(pair.publicPackage), ref: await makeKeyPackageRef(pair.publicPackage, suite.hash) };
}

/** Returns undefined if the Welcome is for none of the packages. */
export async function join(bytes, packages) {
  const welcome = decode(decodeWelcome, bytes);
  const own = packages.find(({ ref }) => welcome.secrets.some(({ newMember }) => hex(newMember) === hex(ref)));
  if (!own) return undefined;
  // `joinGroup` verifies the signature, but does not say whose it is.
  const initKey = await suite.hpke.importPrivateKey(own.privatePackage.initPrivateKey);
  const { joinerSecret } = await decryptGroupSecrets(initKey, own.ref, welcome, suite.hpke);
  const { signer } = await decryptGroupInfo(welcome, joinerSecret, new Uint8Array(suite.kdf.size), suite);
  const state = await mls.joinGroup(welcome, own.publicPackage, own.privatePackage, mls.emptyPskIndex, suite);
  return { state, sender: leaf(state, signer).user };
}

/** `add` has encoded key packages, and `remove` leaf indexes. With neither, the commit updates the sender's leaf. */
export async function commit(state, { add, remove }, authenticatedData) {
  const packages = add.map((bytes) => decode(decodeKeyPackage, bytes));
  for (const { leafNode } of packages) assert.deepEqual(leafNode.lifetime, LIFETIME);
  const extraProposals = [
    ...remove.map((removed) => ({ proposalType: "remove", remove: { removed } })),
    ...packages.map((keyPackage) => ({ proposalType: "add", add: { keyPackage } })),
  ];
  const options = { extraProposals, authenticatedData, wireAsPublicMessage: true, ratchetTreeExtension: true };
  const { newState, commit, welcome } = await mls.createCommit({ state, cipherSuite: suite }, options);
  return { state: newState, commit: mls.encodeMlsMessage(commit), welcome: welcome ? encodeWelcome(welcome) : [] };
}

export async function apply(state, bytes, authenticatedData) {
  const { publicMessage } = decode(mls.decodeMlsMessage, bytes);
  const { content } = publicMessage;
  assert.equal(hex(content.authenticatedData), hex(authenticatedData));
  for (const { proposal } of content.commit.proposals) assert.match(proposal.proposalType, /^(add|remove)$/);
  const { newState } = await mls.processPublicMessage(state, publicMessage, mls.emptyPskIndex, suite);
  return { state: newState, sender: leaf(state, content.sender.leafIndex).user };
}

export async function encrypt(state, body, authenticatedData) {
  const { newState, privateMessage } = await mls.createApplicationMessage(state, Buffer.from(JSON.stringify(body)), suite, authenticatedData);
  return { state: newState, bytes: mls.encodeMlsMessage({ version: "mls10", wireformat: "mls_private_message", privateMessage }) };
}

export async function decrypt(state, bytes, authenticatedData) {
  const { privateMessage } = decode(mls.decodeMlsMessage, bytes);
  assert.equal(hex(privateMessage.authenticatedData), hex(authenticatedData));
  const { leafIndex } = await decryptSenderData(privateMessage, state.keySchedule.senderDataSecret, suite);
  const { newState, message } = await mls.processPrivateMessage(state, privateMessage, mls.emptyPskIndex, suite);
  return { state: newState, sender: leaf(state, leafIndex).user, body: JSON.parse(Buffer.from(message)) };
}
