// The choice of a browser's store when the application names none.
import type { Client } from "tigerchat";
import { storeFailed } from "../host.js";
import { addressOf } from "../options.js";
import { DATABASE_PREFIX, indexedDbStore } from "./indexed-db.js";
import type { Store } from "./store.js";

interface Candidate {
  store: Store;
  hasDevice: boolean;
  /** A store of release 0.1.2 has neither. */
  tenant?: number;
  address?: string;
}

async function inspect(label: string): Promise<Candidate> {
  const store = indexedDbStore(label);
  try {
    const { owner = "{}", keys = "{}", locked } = await store.records();
    const { registered } = JSON.parse(keys) as { registered?: number };
    return { ...(JSON.parse(owner) as object), store, hasDevice: Boolean(registered) || locked === "true" };
  } finally {
    await store.close();
  }
}

async function findStores(client: Client): Promise<{ known?: Store; others: Store[]; fresh: Store }> {
  const { user, tenant } = client;
  const address = addressOf(client);
  const prefix = `${user}\n${tenant}\n`;
  const fresh = indexedDbStore(prefix + address);

  // A browser that cannot list its databases may still have these two.
  const listed = await (indexedDB as Partial<IDBFactory>).databases?.().catch(storeFailed);
  const names = listed?.map(({ name = "" }) => name) ?? [fresh.name!, DATABASE_PREFIX + user];
  const labels = names.flatMap((name) => (name.startsWith(DATABASE_PREFIX) ? name.slice(DATABASE_PREFIX.length) : []));
  const found = await Promise.all(labels.filter((label) => label === user || label.startsWith(prefix)).map(inspect)).catch(storeFailed);

  const candidates = found.filter((it) => it.hasDevice && (it.tenant ?? tenant) === tenant);
  return { known: candidates.find((it) => it.address === address)?.store, others: candidates.map(({ store }) => store), fresh };
}

/**
 * The stores that may be this login's, in the order in which to try them. The deployment may have had another address, and
 * release 0.1.2 named a store only after its user. The device refuses, without a change, a store that the server does not know.
 */
export async function defaultStores(client: Client, signal?: AbortSignal): Promise<Store[]> {
  const { known, others, fresh } = await findStores(client);
  if (known) return [known];

  // Only the server can show whose they are.
  await client.call("whoami", {}, { signal });
  return [...others, fresh];
}

/** The store that `encryption` has used for this client's login without the option `store`, as for `clearStore`. */
export async function defaultStore(client: Client): Promise<Store> {
  if (client.user === undefined || client.tenant === undefined) await client.call("whoami", {});

  const { known, fresh } = await findStores(client);
  return known ?? fresh;
}
