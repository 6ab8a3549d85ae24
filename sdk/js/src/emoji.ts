/** The form in which reactions are compared: emoji that differ only by U+FE0E or U+FE0F are one reaction. */
export function emojiKey(emoji: string): string {
  return emoji.replace(/\uFE0E|\uFE0F/g, "");
}
