// Extensions that Workers makes to Web Crypto, and the compression errors on which Node.js departs from the standard.
const data = Uint8Array.of(1, 2, 3);
const through = (parts, stream) => new Response(new Blob(parts).stream().pipeThrough(stream)).arrayBuffer();

export default {
  MD5: async () => [...new Uint8Array(await crypto.subtle.digest('MD5', data))],
  timingSafeEqual: () => [data, data.toReversed()].map((other) => crypto.subtle.timingSafeEqual(data.buffer, other.buffer)),
  async DigestStream() {
    const stream = new crypto.DigestStream('SHA-256');
    await new Response(data).body.pipeTo(stream);
    return [...new Uint8Array(await stream.digest)];
  },
  async 'invalid gzip'() {
    const valid = await through([data], new CompressionStream('gzip'));
    return Promise.all([[valid, data], [valid.slice(0, -1)], [data]].map((parts) => through(parts, new DecompressionStream('gzip')).catch((error) => error.name)));
  },
};
