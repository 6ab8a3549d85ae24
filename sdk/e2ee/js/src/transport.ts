// The ways from a port to its device.
import type { TigerChatError } from "tigerchat";
import { Host, type HostSetup } from "./host.js";
import type { Draft, Event, Input } from "./messages.js";
import type { Question } from "./tabs/approvals.js";

export type Discarded = { type: "discarded"; id: string };

/** What a transport needs of its port. */
export interface Endpoint {
  readonly signal: AbortSignal;
  readonly pending: ReadonlyMap<string, Draft>;
  /** The device has described itself to this port. */
  readonly isStarted: boolean;
  /** The device's id, once it has started. */
  readonly device?: string;
  /** Another instance of the device takes input from now on. */
  onDevice(): void;
  onEvent(event: Event | Discarded): void;
  ask(question: Question): Promise<void>;
  close(error: TigerChatError): Promise<void>;
}

export interface Transport {
  /** The beginning of the ids of this port's commands. */
  readonly id: string;
  /** The device, while it runs on this port's connection. */
  readonly host: Host | undefined;
  /** Ends when the port is closed, or the device fails. */
  run(): Promise<void>;
  /** Input is lost if `onDevice` follows. */
  send(input: Input): void;
  /** Notifies the other ports of the store. */
  share?(event: Discarded): void;
}

/** The transport for a store that only one port uses. */
export function directTransport(setup: HostSetup, port: Endpoint): Transport {
  const host = new Host(setup, port.pending, (events) => {
    for (const event of events) {
      port.onEvent(event);
      if (event.type === "approval") void port.ask(event);
    }
  });
  return { id: "", host, run: () => host.run(port.signal), send: (input) => host.push(input) };
}
