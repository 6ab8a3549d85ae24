// The two regions side by side, and the switch for their link.
import { byId, setText } from "./dom.js";
import { Region } from "./region.js";

interface Demo {
  room: string;
  urls: { eu: string; us: string };
  cut: boolean;
}

const POLL_MS = 400;
const VERDICTS = {
  loading: "Connecting…",
  same: "Both regions show the same messages.",
  merging: "Merging…",
  cut: "The link is cut. Both sides still take writes.",
  lost: "The demo has stopped. Start it again.",
};

/** Returns nothing if the demo does not answer. */
function request(method: string, path: string): Promise<Demo | undefined> {
  return fetch(path, { method })
    .then((response) => response.json() as Promise<Demo>)
    .catch(() => undefined);
}

const pause = () => new Promise((resolve) => setTimeout(resolve, POLL_MS));

async function poll(step: () => Promise<void>): Promise<never> {
  for (;;) await Promise.allSettled([step(), pause()]);
}

let demo: Demo | undefined;
while (!(demo = await request("GET", "/state"))) await pause();
const { room, urls } = demo;
const eu = new Region({ name: "eu", title: "Europe", user: "ada", url: urls.eu, room });
const us = new Region({ name: "us", title: "America", user: "bob", url: urls.us, room });
const toggle = byId<HTMLButtonElement>("switch");

function verdict(): keyof typeof VERDICTS {
  if (!demo) return "lost";
  if ([eu, us].some(({ timeline }) => timeline.current.status !== "ready")) return "loading";
  if (demo.cut) return "cut";
  return eu.content === us.content ? "same" : "merging";
}

function render(): void {
  const state = verdict();
  byId("link").dataset.state = state;
  setText(byId("verdict"), VERDICTS[state]);
  setText(toggle, demo?.cut ? "Restore the link" : "Cut the link");
  toggle.disabled = !demo;
  eu.render(us, state === "cut");
  us.render(eu, state === "cut");
}

let last = Promise.resolve();

/** One request at a time, so that an older answer never replaces a newer one. */
function update(method: string, path: string): Promise<void> {
  return (last = last.then(async () => {
    demo = await request(method, path);
    // A restarted demo has new regions.
    if (demo && demo.urls.eu !== urls.eu) location.reload();
    render();
  }));
}

toggle.onclick = () => void update(demo?.cut ? "PUT" : "DELETE", "/link");
for (const region of [eu, us]) {
  byId("regions").append(region.element);
  region.timeline.watch(render);
  void poll(() => region.showLag());
}
void poll(() => update("GET", "/state"));
