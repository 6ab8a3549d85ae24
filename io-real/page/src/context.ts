// What the demo's own parts share.
import { createContext, useContext } from "react";
import type { Client } from "tigerchat";
import type { Cluster } from "./model/cluster.js";
import type { Device } from "./model/device.js";

export interface Demo {
  client: Client;
  user: string;
  room: string;
  cluster: Cluster;
  device: Device;
  /** Signs in as another user, who then sees `notice`. */
  rename: (user: string, notice?: string) => void;
}

export const DemoContext = createContext<Demo | undefined>(undefined);

export function useDemo(): Demo {
  return useContext(DemoContext)!;
}
