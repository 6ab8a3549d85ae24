import { type ClientError, Kind, type Subscription } from "tigerchat";
import type { Port } from "./port.js";
import type { Texts } from "./texts.js";

/** The updates of a subscription, with decrypted bodies and without handshakes. */
export function decryptedSubscription(port: Port, texts: Texts, subscription: Subscription): Subscription {
  const { room } = subscription;
  const stop = port.listen(({ type }) => type === "closed" && subscription.close());
  return {
    room,
    get position() {
      return subscription.position;
    },
    close() {
      stop();
      subscription.close();
    },
    async *[Symbol.asyncIterator]() {
      try {
        for await (const update of subscription) {
          if (update.type === "event") port.offer(room, update.event);
          if (update.type !== "event") yield update;
          else if (update.event.kind !== Kind.handshake) yield { ...update, event: (await texts.decrypt(room, [update.event]))[0]! };
        }
        port.signal.throwIfAborted();
      } catch (error) {
        if ((error as ClientError).reason !== "closed") throw error;
      } finally {
        stop();
      }
    },
  };
}
