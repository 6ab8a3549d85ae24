import type { ComponentProps, ReactElement } from "react";
import { classes } from "./dom.js";

const PATHS = {
  hash: "M10 4 8 20M16 4l-2 16M5 9h15M4 15h15",
  lock: "M7 11h10a2 2 0 0 1 2 2v5a2 2 0 0 1-2 2H7a2 2 0 0 1-2-2v-5a2 2 0 0 1 2-2zM8 11V8a4 4 0 0 1 8 0v3",
  plus: "M12 5v14M5 12h14",
  close: "M6 6l12 12M18 6 6 18",
  menu: "M4 7h16M4 12h16M4 17h16",
  people: "M9 5a3 3 0 1 0 0 6 3 3 0 0 0 0-6zM3 19c0-6 12-6 12 0M16 5.5a3 3 0 0 1 0 5.5M18 15c2 .5 3 2 3 4",
  send: "M12 19V5M6 11l6-6 6 6",
  down: "M12 5v14M6 13l6 6 6-6",
  smile: "M12 3.5a8.5 8.5 0 1 0 0 17 8.5 8.5 0 0 0 0-17zM8.5 14c1.5 2.5 5.5 2.5 7 0M9.3 9.5v.5M14.7 9.5v.5",
  thread: "M6 5h12a2 2 0 0 1 2 2v8a2 2 0 0 1-2 2h-7l-4 3v-3H6a2 2 0 0 1-2-2V7a2 2 0 0 1 2-2z",
  pencil: "M4 20l1-5L16 4l4 4L9 19zM13.5 6.5l4 4",
  bin: "M4 7h16M9 7V4h6v3M6 7l1 13h10l1-13",
  check: "M5 13l4 4L19 7",
  flag: "M6 21V4h12l-3 4.5 3 4.5H6",
  ban: "M12 4a8 8 0 1 0 0 16 8 8 0 0 0 0-16zM6.5 6.5l11 11",
  muted: "M4 9v6h3l5 4V5L7 9zM16 10l4 4M20 10l-4 4",
  clock: "M12 4a8 8 0 1 0 0 16 8 8 0 0 0 0-16zM12 8v4l3 2",
  clip: "M17 8v7a5 5 0 0 1-10 0V7a3.3 3.3 0 0 1 6.6 0v8a1.6 1.6 0 0 1-3.2 0V8",
  forward: "M14 5l6 6-6 6M20 11H10a6 6 0 0 0-6 6v2",
};

type IconName = keyof typeof PATHS;

export function Icon({ name }: { name: IconName }): ReactElement {
  return <svg className="tc-icon" viewBox="0 0 24 24" aria-hidden="true"><path d={PATHS[name]} /></svg>;
}

export function IconButton({ icon, label, className, ...rest }: { icon: IconName; label: string } & ComponentProps<"button">): ReactElement {
  return <button type="button" className={classes("tc-icon-button", className)} aria-label={label} title={label} {...rest}><Icon name={icon} /></button>;
}

export function Button({ className, ...rest }: ComponentProps<"button">): ReactElement {
  return <button type="button" className={classes("tc-pill", className)} {...rest} />;
}
