import { createHmac, timingSafeEqual } from "node:crypto";
import { ClientError } from "../errors.js";
import type { RoomEvent } from "../protocol.js";

const TOLERANCE_S = 300;

export interface Webhook {
  /** A newer server may send other types. */
  type: "message.created" | "message.erased" | "message.edited" | "reaction.changed" | "member.changed" | "room.changed";
  /** RFC 3339. */
  timestamp: string;
  data: {
    tenant: string;
    room: string;
    event: RoomEvent;
    /** For `message.created`: the members who are not subscribed to the room and have not read it. */
    offline?: string[];
    offline_truncated?: boolean;
    /** The users to notify whom a message mentions, or whom an edit has added. */
    mentions?: string[];
    /** The message mentions the whole room. */
    mention_room?: boolean;
    /** For a message or an edit, if the room has a title. */
    room_title?: string;
    /** The name in the author's profile. Without it, show `event.author`. */
    author_name?: string;
  };
}

/** Only a webhook whose `events` name this type sends it. See {@link verifyWebhookEvent}. */
export interface RoomDeletedWebhook {
  type: "room.deleted";
  /** RFC 3339. */
  timestamp: string;
  data: { tenant: string; room: string; epoch: string };
}

export interface WebhookRequest {
  /** `whsec_...`. Give several while you rotate it. */
  secret: string | string[];
  headers: Headers | Record<string, string | string[] | undefined>;
  /** The bytes of the request, before any parsing. */
  body: string | Uint8Array;
  /** Unix seconds. The default is the current time. */
  now?: number;
}

/**
 * Checks a webhook's signature and age, and returns its payload. A webhook may arrive more than once, with the same
 * `webhook-id` header.
 */
export function verifyWebhook({ secret, headers, body, now = Date.now() / 1000 }: WebhookRequest): Webhook {
  const keys = [secret].flat().map(decodeSecret);
  if (typeof body !== "string" && !(body instanceof Uint8Array)) {
    throw new ClientError("invalid_argument", "body must be the request's bytes or text, not parsed JSON");
  }
  const [id, timestamp] = [header(headers, "webhook-id"), header(headers, "webhook-timestamp")];
  if (!/^\d+$/.test(timestamp) || !(Math.abs(now - Number(timestamp)) <= TOLERANCE_S)) {
    throw new ClientError("webhook_invalid", "the webhook's timestamp is not within 5 minutes of now");
  }
  const given = header(headers, "webhook-signature").split(" ").map((signature) => Buffer.from(signature));
  const isAuthentic = keys.some((key) => {
    const expected = Buffer.from(`v1,${createHmac("sha256", key).update(`${id}.${timestamp}.`).update(body).digest("base64")}`);
    return given.some((signature) => signature.length === expected.length && timingSafeEqual(signature, expected));
  });
  if (!isAuthentic) throw new ClientError("webhook_invalid", "the webhook has no valid signature");
  try {
    return JSON.parse(Buffer.from(body).toString()) as Webhook;
  } catch {
    throw new ClientError("webhook_invalid", "the webhook's body is not JSON");
  }
}

/** Like {@link verifyWebhook}, for a webhook that also sends `room.deleted`. */
export const verifyWebhookEvent: (request: WebhookRequest) => Webhook | RoomDeletedWebhook = verifyWebhook;

function decodeSecret(secret: string): Buffer {
  const base64 = /^whsec_([A-Za-z0-9+/]{2,}={0,2})\s*$/.exec(secret)?.[1];
  if (!base64) throw new ClientError("invalid_argument", "a webhook secret must be whsec_ followed by Base64");
  return Buffer.from(base64, "base64");
}

function header(headers: WebhookRequest["headers"], name: string): string {
  const entries = Symbol.iterator in headers ? [...(headers as Iterable<[string, string]>)] : Object.entries(headers);
  const value = entries.find(([key]) => key.toLowerCase() === name)?.[1];
  if (!value) throw new ClientError("webhook_invalid", `the header ${name} is missing`);
  return [value].flat().join(" ");
}
