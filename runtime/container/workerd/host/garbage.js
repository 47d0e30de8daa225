/** At 4 bytes each, these fill the largest young generation (options.go) within 410 requests. */
const ballastElements = 5120;

/** The compiler would remove an allocation that is not stored. @type {{ latest?: unknown[] }} */
const ballast = {};

/**
 * V8 collects its young generation when that is full. The pause also frees workerd's native objects, which take most of its time
 * and hardly any of that space. So each request leaves garbage in their place, which limits the number of requests that one pause
 * cleans up after. Freeing this garbage costs nothing, and a page allocates far more by itself.
 */
export function accountForNativeObjects() {
  // oxlint-disable-next-line no-new-array -- only the size matters
  ballast.latest = new Array(ballastElements);
}

/**
 * V8 collects all garbage before it lets an allocation fail, and this one can never succeed. The flag --expose-gc would invalidate
 * workerd's precompiled code, which doubles the time of a start.
 */
export function collectGarbage() {
  try {
    void new ArrayBuffer(Number.MAX_SAFE_INTEGER);
  } catch {}
}
