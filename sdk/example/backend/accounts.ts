// Signing in, and the chat tokens of a signed-in user.
import cookieSession from "cookie-session";
import express, { type Request, Router } from "express";
import { Admin, isError, mintToken } from "tigerchat/server";

const ROOM = "team";
const TOKEN_SECONDS = 900;
const NAME = /^\p{L}[\p{L}\p{M}\p{N} '-]{0,31}$/u;

export interface AccountSettings {
  chatUrl: string;
  /** Signs the chat tokens. It never leaves the backend. */
  tokenKey: string;
  cookieSecret: string;
}

export interface Session {
  user: string;
  chatUrl: string;
}

export async function accounts({ chatUrl, tokenKey, cookieSecret }: AccountSettings): Promise<Router> {
  const admin = new Admin({ url: chatUrl, token: () => mintToken({ user: "backend", key: tokenKey, server: true }) });
  await admin.roomCreate(ROOM, { title: "Team" }).catch((error: unknown) => {
    if (!isError(error, "room_exists")) throw error;
  });

  const router = Router();
  router.use(express.json(), cookieSession({ name: "tigerchat-example", secret: cookieSecret, sameSite: "strict" }));

  // Your own login goes here. This one accepts any name.
  router.post("/session", async (request, response) => {
    const { name } = (request.body ?? {}) as { name?: unknown };
    if (typeof name !== "string" || !NAME.test(name.trim())) {
      response.status(400).type("text").send("A name begins with a letter, and has at most 32 letters, digits and spaces.");
      return;
    }

    const user = name.trim().normalize().toLowerCase().replaceAll(" ", "-");
    await admin.as(user).userSet({ name: name.trim() });
    await admin.memberSet(ROOM, user);

    request.session = { user };
    response.json({ user, chatUrl } satisfies Session);
  });

  router.get("/session", (request, response) => {
    const user = userOf(request);
    response.json(user ? ({ user, chatUrl } satisfies Session) : null);
  });

  router.delete("/session", (request, response) => {
    request.session = null;
    response.json(null);
  });

  router.post("/token", (request, response) => {
    const user = userOf(request);
    if (user) response.json(mintToken({ user, key: tokenKey, ttl: TOKEN_SECONDS }));
    else response.status(401).type("text").send("Sign in first.");
  });

  return router;
}

function userOf(request: Request): string | undefined {
  return request.session?.user as string | undefined;
}
