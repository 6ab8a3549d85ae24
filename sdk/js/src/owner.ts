/** The tenant and user that a client, an entry or a record belongs to. A field is absent while it is unknown. */
export interface Owner {
  user?: string;
  tenant?: number;
}

/** Whether the two owners are known to differ. */
export function isForeign(first: Owner, second: Owner): boolean {
  return (["user", "tenant"] as const).some((field) => first[field] !== undefined && second[field] !== undefined && first[field] !== second[field]);
}

/** Whether a client may show a record. A client that does not know its user shows none. */
export function mayShow(client: Owner, record: Owner): boolean {
  return client.user !== undefined && !isForeign(client, record);
}
