// The calls to the application's backend.
import type { Session } from "../backend/accounts.js";

export type { Session };

export const currentSession = (): Promise<Session | null> => call("GET", "session");
export const signIn = (name: string): Promise<Session> => call("POST", "session", { name });
export const signOut = (): Promise<null> => call("DELETE", "session");
export const chatToken = (): Promise<string> => call("POST", "token");

async function call<Result>(method: string, path: string, body?: object): Promise<Result> {
  const response = await fetch(`/api/${path}`, { method, headers: { "content-type": "application/json" }, body: JSON.stringify(body) });
  if (!response.ok) throw new Error(await response.text());
  return (await response.json()) as Result;
}
