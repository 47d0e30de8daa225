// Runs the runtime's own request paths before the snapshot. The engine fills its inline caches and compiles regular
// expressions on first use, which would otherwise happen in every request and costs more than the code itself.
import { dispatch, type Handler } from './dispatch.ts';
import { EngineStream } from './engine.ts';

const { Response: WebResponse } = globalThis; // the program may replace the global

/** The engine creates the inline caches of a function after about ten calls. */
const rounds = 12;

const handlers: Handler[] = [
  (request) => new WebResponse(request.method + request.url),
  async (request) => new WebResponse(await request.text(), { headers: { 'content-type': `${request.headers.get('host')}` } }),
  async () => WebResponse.json(await WebResponse.json({}, { status: 200 }).json()),
];

const streamHandlers: Handler[] = [
  () => {
    let chunks = 1;
    return new WebResponse(new ReadableStream({ pull: (controller) => (chunks-- ? controller.enqueue(new Uint8Array(1)) : controller.close()) }));
  },
  () => new WebResponse(new WebResponse('text').body, new WebResponse('')),
];

export async function rehearse(): Promise<void> {
  for (const handler of ReadableStream === EngineStream ? handlers : [...handlers, ...streamHandlers]) {
    for (let round = 0; round < rounds; round++) await dispatch(handler, 'http://localhost/', round % 2 ? 'POST' : 'GET');
  }
}
