/** What the model needs of the page. */
export interface Host {
  /** Something that is shown has changed. */
  changed(): void;
  /** Shows a problem. */
  report(problem: unknown): void;
  /** Tells screen readers. Without a text, takes back what is still there to read. */
  announce(text?: string): void;
}
