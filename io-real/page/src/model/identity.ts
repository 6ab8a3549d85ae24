// The user's name. Each window has its own, and a name that a person chose is also the default for new windows.

const MANNERS = ["Amber", "Brisk", "Calm", "Daring", "Early", "Gentle", "Jolly", "Keen", "Lucky", "Mellow", "Noble", "Quiet", "Swift", "Witty"];
const ANIMALS = ["Badger", "Crane", "Dingo", "Falcon", "Heron", "Ibex", "Lynx", "Marten", "Otter", "Puffin", "Raven", "Stoat", "Tapir", "Wombat"];

export function madeUpName(): string {
  const pick = (words: string[]): string | undefined => words[Math.floor(Math.random() * words.length)];
  return `${pick(MANNERS)}-${pick(ANIMALS)}-${Math.floor(Math.random() * 90 + 10)}`;
}

export function cleanName(text: string): string {
  return text.trim().replace(/\s+/g, "-");
}

/** The name in `?name=`, which is then taken out of the address so that a shared link does not carry it. Or else a stored or new one. */
export function initialName(): string {
  const given = cleanName(new URLSearchParams(location.search).get("name") ?? "");
  if (!given) return stored("sessionStorage") ?? stored("localStorage") ?? madeUpName();
  history.replaceState(null, "", location.pathname + location.hash);
  return given;
}

export function keepName(name: string, isChosen: boolean): void {
  try {
    sessionStorage.setItem("name", JSON.stringify(name));
    if (isChosen) localStorage.setItem("name", JSON.stringify(name));
  } catch {
    // The page works without storage.
  }
}

function stored(storage: "sessionStorage" | "localStorage"): string | undefined {
  try {
    const name: unknown = JSON.parse(window[storage].getItem("name") ?? "null");
    return typeof name === "string" ? name : undefined;
  } catch {
    return undefined;
  }
}
