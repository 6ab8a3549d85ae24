// Files for the chat page's tests, and the ways in which a person adds them.

/** A striped picture of this width. */
export async function png(page, width) {
  const url = await page.evaluate((width) => {
    const canvas = Object.assign(document.createElement("canvas"), { width, height: 160 });
    const context = canvas.getContext("2d");
    for (let x = 0; x < width; x += 20) Object.assign(context, { fillStyle: x % 60 ? "orange" : "black" }).fillRect(x, 0, 20, 160);
    return canvas.toDataURL();
  }, width);
  return Buffer.from(url.split(",")[1], "base64");
}

/** `how` is "paste" or "drop". */
export function give(page, how, name, type, buffer) {
  return page.evaluate(([how, name, type, bytes]) => {
    const data = new DataTransfer();
    data.items.add(new File([new Uint8Array(bytes)], name, { type }));
    const event = how === "paste" ? new ClipboardEvent(how, { clipboardData: data, bubbles: true }) : new DragEvent(how, { dataTransfer: data, bubbles: true });
    document.querySelector(how === "paste" ? ".tc-main textarea" : ".tc-main .tc-log").dispatchEvent(event);
  }, [how, name, type, [...buffer]]);
}

export const uploaded = (page, count) => page.locator(".tc-uploads li:not(:has(progress))").nth(count - 1).waitFor();
export const widthOf = (row, index = 0) => row.locator(".tc-file").nth(index).locator("img").evaluate((image) => image.decode().then(() => image.naturalWidth));
