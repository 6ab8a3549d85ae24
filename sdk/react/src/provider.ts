// The provider of a client. It connects only in an effect, so neither a server nor a discarded render opens a socket.
import { createContext, createElement, type ReactElement, type ReactNode, useContext, useEffect, useMemo, useRef, useState } from "react";
import { Client, ClientError, type ClientOptions } from "tigerchat";
import { identityOf, logins } from "./identity.js";
import { ProviderMemory } from "./memory.js";

/** Without a token, as after a logout, there is no client. */
type ProviderOptions = Omit<ClientOptions, "token"> & { token: ClientOptions["token"] | null | undefined };

interface Opened {
  client: Client;
  identity: string;
  /** The last string that the client was given as its token. */
  token: string | undefined;
}

/** The options of a client that the provider opens and closes, or a client that the application owns. */
export type ChatProviderProps = { children?: ReactNode } & (ProviderOptions | { client: Client | undefined });

const Context = createContext<Client | undefined | null>(null);

export function ChatProvider(props: ChatProviderProps): ReactElement {
  const own = useOwnClient("client" in props || !props.token ? undefined : { ...props, token: props.token });
  return createElement(Context.Provider, { value: "client" in props ? props.client : own }, props.children);
}

/** The provider's client. It is undefined on a server, during the first render, and without a token. */
export function useClient(): Client | undefined {
  const client = useContext(Context);
  if (client === null) throw new ClientError("invalid_argument", "TigerChat's hooks need a <ChatProvider> above them");
  return client;
}

function useOwnClient(options: ClientOptions | undefined): Client | undefined {
  const identity = options && identityOf(options);
  const login = useMemo(() => ({}), [identity]);
  // Another address may be another cluster, whose tenants and users have the same names.
  const [memories] = useState(() => new Map<string, ProviderMemory>());
  const [opened, setOpened] = useState<Opened>();
  /** The last client that has closed although it had a new token. */
  const [ended, setEnded] = useState<Client>();
  const latest = useRef(options);
  useEffect(() => {
    latest.current = options;
  });

  useEffect(() => {
    const initial = latest.current;
    if (!initial || !identity) return setOpened(undefined);
    const latestToken = (): string | Promise<string> => {
      const { token } = latest.current ?? initial;
      return typeof token === "function" ? token() : token;
    };
    const memory = memories.get(String(initial.url)) ?? new ProviderMemory();
    memories.set(String(initial.url), memory);

    const token = stringToken(initial);
    const client = new Client({ ...initial, token: token ?? latestToken, store: initial.store ?? memory.storeFor(identity) });
    logins.set(client, login);
    setOpened({ client, identity, token });
    return () => void client.close();
  }, [identity, login, ended, memories]);

  const current = opened?.identity === identity ? opened : undefined;
  useRenewal(current, stringToken(options), setEnded);
  return current?.client;
}

function stringToken(options: ClientOptions | undefined): string | undefined {
  return typeof options?.token === "string" ? options.token : undefined;
}

/** Gives the client each new token. The old token may have closed the client, or the new token may be another user's after all. */
function useRenewal(opened: Opened | undefined, token: string | undefined, replace: (client: Client) => void): void {
  useEffect(() => {
    if (!opened || token === undefined || token === opened.token) return;
    const { client } = opened;
    opened.token = token;
    if (client.state.status === "closed") return replace(client);

    const stop = client.on("state", (state) => state.status === "closed" && state.error && replace(client));
    client.setToken(token);
    return stop;
  }, [opened, token, replace]);
}
