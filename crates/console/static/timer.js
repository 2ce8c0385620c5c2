// Waits between the reads of a page that refreshes itself. Tabs in the background send no requests.

/** Waits for a time in milliseconds, and then until the tab is visible. Throws if `signal` is aborted before. */
export async function pause(time, signal) {
  await new Promise((resolve) => { setTimeout(resolve, time); });
  while (document.hidden && !signal?.aborted) {
    await new Promise((resolve) => { document.addEventListener("visibilitychange", resolve, { once: true }); });
  }
  signal?.throwIfAborted();
}

/** Calls `work` until `signal` is aborted, with pauses. The visible parts of a page use `live` instead. */
export async function repeat(work, time, signal) {
  while (!signal?.aborted) {
    await work();
    await pause(time, signal).catch(() => {});
  }
}

/** Waits until the browser has drawn the page, for example before work that blocks it. */
export function painted() {
  return new Promise((resolve) => { requestAnimationFrame(() => setTimeout(resolve)); });
}
