// Messages and edits on their way to the device.
import { ClientError, type SendOptions, type U64Like } from "tigerchat";
import { attachmentsOf, withAttachments } from "tigerchat/attachments";
import type { Command, Draft } from "./messages.js";

export interface PublishOptions extends SendOptions {
  /** The message that this one replies to. */
  parent?: U64Like;
  /** For a day, another message to the room with this key is not sent. */
  idempotency_key?: string;
}

/** A draft as the device reports it. */
export interface Queued {
  id: string;
  draft: Draft;
  options?: Draft["options"];
}

export function toDraft(room: string, body: unknown, { parent = 0, mentions, mention_room, idempotency_key, attachments = [] }: PublishOptions): Draft {
  if (idempotency_key === "") throw new ClientError("invalid_argument", "idempotency_key must not be empty");
  if (attachments.some(({ key, preview }) => !key || (preview && !preview.key))) throw new ClientError("invalid_argument", "an attachment is not encrypted: use `upload` of this package");
  let json: string | undefined;
  try {
    json = JSON.stringify(withAttachments(body, attachments));
  } catch (cause) {
    throw new ClientError("invalid_argument", "the body is not JSON", cause);
  }
  if (json === undefined) throw new ClientError("invalid_argument", "the body is missing");
  const previews = attachmentsOf(withAttachments({}, attachments)).flatMap(({ preview }) => preview ?? []);
  const options = { mention_room: Boolean(mention_room), idempotency_key };
  return { room, body: json, parent: Number(parent), mentions, options, ...(attachments.length > 0 && { attachments: [...attachments, ...previews].map(({ id }) => id) }) };
}

export function toCommand({ options = {}, ...draft }: Draft): Command {
  return { send_with: [draft, options] };
}

export function fromQueued({ draft, options }: Queued): Draft {
  return { ...draft, options };
}
