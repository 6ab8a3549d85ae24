// The start of a device.
import type { Client } from "tigerchat";
import { Encryption } from "./encryption.js";
import { closed } from "./errors.js";
import { deviceOptions, type EncryptionOptions } from "./options.js";
import { type Description, Port } from "./port.js";
import { defaultStores } from "./stores/default.js";
import type { Store } from "./stores/store.js";
import { isOfOtherOwner } from "./tabs/login.js";

/** A network that neither connects nor fails delays the start by this long. */
const FIRST_ATTEMPT_MS = 3000;

/** Opens this device, and registers it if it is new. It runs until it or the client is closed. */
export async function encryption(client: Client, options: EncryptionOptions = {}): Promise<Encryption> {
  const { store, signal } = options;
  await firstAttempt(client, signal);

  // Any login of the origin can name a shared store, so the client must know its own.
  const isShared = !store || store.name !== undefined;
  if (isShared && (client.user === undefined || client.tenant === undefined)) await client.call("whoami", {}, { signal });

  let refusal: unknown;
  for (const candidate of store ? [store] : await defaultStores(client, signal)) {
    try {
      return await open(client, candidate, options);
    } catch (error) {
      if (!isOfOtherOwner(error)) throw error;
      refusal = error;
    }
  }
  throw refusal;
}

async function firstAttempt(client: Client, signal: AbortSignal | undefined): Promise<void> {
  if (client.state.status !== "connecting" || signal?.aborted) return;

  await new Promise<void>((resolve) => {
    const end = (): void => {
      clearTimeout(timer);
      stop();
      signal?.removeEventListener("abort", end);
      resolve();
    };
    const timer = setTimeout(end, FIRST_ATTEMPT_MS);
    const stop = client.on("state", end);
    signal?.addEventListener("abort", end);
  });
}

/** A store that cannot open offline waits for a connection as long as any call. */
async function describe(client: Client, port: Port): Promise<Description> {
  const described = port.run<Description>("describe");
  if (client.state.status === "connected") return described;

  const waiting = new AbortController();
  const connected = client.call("whoami", {}, { signal: waiting.signal });
  return Promise.race([described, connected.then(() => described)]).finally(() => waiting.abort());
}

async function open(client: Client, store: Store, options: EncryptionOptions): Promise<Encryption> {
  const { onLinkCode, approve, signal, wasm } = options;
  signal?.throwIfAborted();

  const port = new Port({ client, store, wasm, options: deviceOptions(client, options) }, approve);
  port.listen((event) => event.type === "link_code" && onLinkCode?.(event.code));
  port.signal.addEventListener("abort", client.on("state", (state) => state.status === "closed" && void port.close(state.error ?? closed())));
  signal?.addEventListener("abort", () => void port.close(closed()), { signal: port.signal });
  try {
    const description = await describe(client, port);
    await port.loadFailures();
    return new Encryption(client, port, store, description);
  } catch (error) {
    await port.close(closed());
    throw error;
  }
}
