// The leader's choice of the tabs that are asked to approve a room's readers.
//
// A command's id begins with the id of its tab, which shows whether the tab has `approve`. So a new leader knows each draft's sender.
import type { Draft, Reader } from "../messages.js";

const APPROVER = "+";

export interface Question {
  room: string;
  readers: Reader[];
}

export function newTabId(approves: boolean): string {
  return (approves ? APPROVER : "") + crypto.randomUUID().slice(-12);
}

/** Takes the id of a tab or of one of its commands. */
export function isApprover(id: string): boolean {
  return id.startsWith(APPROVER);
}

/** The room's senders if they can answer, or else the leader, or else every tab that can. */
export function tabsToAsk(room: string, pending: ReadonlyMap<string, Draft>, openTabs: string[], leader: string): string[] {
  const approvers = openTabs.filter(isApprover);
  const senders = approvers.filter((tab) => [...pending].some(([id, draft]) => draft.room === room && id.startsWith(tab)));
  if (senders.length > 0) return senders;
  return isApprover(leader) ? [leader] : approvers;
}
