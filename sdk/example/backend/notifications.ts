// The webhook's receiver, which turns messages into push notifications.
import express, { Router } from "express";
import { verifyWebhook, type Webhook } from "tigerchat/server";

export interface Notification {
  /** A webhook can arrive twice. Pass this as the push service's collapse key, so that the user sees one notification. */
  id: string;
  user: string;
  title: string;
  text: string;
}

export function notifications(secret: string, push: (notification: Notification) => void | Promise<void>): Router {
  // The signature covers the bytes, so the body stays unparsed.
  return Router().post("/", express.raw({ type: "*/*", limit: "1mb" }), async (request, response) => {
    let webhook: Webhook;
    try {
      webhook = verifyWebhook({ secret, headers: request.headers, body: request.body as Buffer });
    } catch {
      response.sendStatus(400);
      return;
    }

    // If a push fails, Express answers 500, and TigerChat sends the webhook again.
    for (const notification of notificationsOf(webhook, request.get("webhook-id") ?? "")) await push(notification);
    response.sendStatus(204);
  });
}

function notificationsOf({ type, data }: Webhook, id: string): Notification[] {
  if (type !== "message.created") return [];

  const author = data.author_name || data.event.author;
  const title = data.room_title ? `${author} in ${data.room_title}` : author;
  const body = data.event.body as { text?: unknown } | null | undefined;
  const text = typeof body?.text === "string" && body.text ? body.text : "New message";

  const users = new Set([...(data.offline ?? []), ...(data.mentions ?? [])]);
  return [...users].map((user) => ({ id, user, title, text }));
}
