/* global requestAnimationFrame */

/**
 * An element's distance from the top of the window, once it has been the same for ten frames.
 * @param {{ evaluate(inPage: (element: Element) => Promise<number>): Promise<number> }} locator
 */
export function restingTop(locator) {
  return locator.evaluate(async (element) => {
    let last = NaN;
    for (let still = 0; still < 10; await new Promise(requestAnimationFrame)) {
      const { top } = element.getBoundingClientRect();
      still = top === last ? still + 1 : 0;
      last = top;
    }
    return last;
  });
}
