import { Buffer } from 'node:buffer';

type Source = AsyncIterable<string | Uint8Array>;

async function buffer(source: Source): Promise<Buffer<ArrayBuffer>> {
  const chunks = [];
  for await (const chunk of source) chunks.push(Buffer.from(chunk));
  return Buffer.concat(chunks);
}

const text = async (source: Source) => new TextDecoder().decode(await buffer(source));

export = {
  buffer,
  text,
  arrayBuffer: async (source: Source) => (await buffer(source)).buffer,
  blob: async (source: Source) => new Blob([await buffer(source)]),
  json: async (source: Source) => JSON.parse(await text(source)),
};
