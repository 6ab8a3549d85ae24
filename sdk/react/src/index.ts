"use client";
export { useBlocks, useConnectionState, useInbox, usePresence, useProfiles, useReadReceipts, useTimeline, useTyping } from "./hooks.js";
export { ChatProvider, type ChatProviderProps, useClient } from "./provider.js";
