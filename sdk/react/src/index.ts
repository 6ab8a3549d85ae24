"use client";
export {
  useBlocks, useConnectionState, useFailed, useInbox, useMembers, usePresence, useProfiles, useReadReceipts, useRoom, useTimeline, useTyping,
} from "./hooks.js";
export { ChatProvider, type ChatProviderProps, useClient } from "./provider.js";
