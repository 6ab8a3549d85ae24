// The messages between the tabs of a store. Each `leader` is the id of one run of the device.
import type { Event, Input } from "../messages.js";
import type { Discarded } from "../transport.js";
import type { Question } from "./approvals.js";
import type { Login } from "./login.js";

export const TICK_MS = 1000;
/** A leader is replaced after this many ticks without an answer, or without a connection. */
export const TIMEOUT_TICKS = 4;

export interface Ping {
  type: "ping";
  leader?: string;
  tab: string;
  isConnected: boolean;
  /** The tab has options to try in place of the leader's wait for a link. */
  wantsTurn: boolean;
}

export interface Status {
  type: "status";
  leader: string;
  term: number;
  login: Login;
  /** The store has accepted the leader's login. */
  isOwner: boolean;
  linkCode?: string;
  /** The tab whose ping has named this leader. It has now received all earlier events. */
  admitted?: string;
}

export type TabMessage =
  | Ping
  | Status
  | Discarded
  | { type: "input"; leader: string; input: Input }
  | { type: "events"; leader: string; events: Event[] }
  | { type: "question"; leader: string; tab: string; question: Question };
