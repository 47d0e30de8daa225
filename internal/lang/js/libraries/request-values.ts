// A warm-up that draws random values is discarded, because any of them could remain in the snapshot. Some frameworks draw
// one for every request, and use it only for that request. The bundler makes them ask here first, so that a warm-up
// request draws none (internal/builder/source/libraries.go).
import { instance } from '../runtime/engine.ts';

/** Reports whether the running request is a warm-up request, whose response is thrown away. */
export const isWarmUp = (): boolean => instance.warming === true;
