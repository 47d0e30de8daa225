export const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
export const bytes = (text) => new TextEncoder().encode(text);
export const text = (data) => new TextDecoder().decode(data);
export const read = (body) => new Response(body).text();
export const streamOf = (...chunks) => ReadableStream.from(chunks.map(bytes));

/** Calls each function in turn and returns its result, or the name of its error. */
export async function outcomes(...calls) {
  const results = [];
  for (const call of calls) results.push(await Promise.resolve().then(call).catch((error) => `threw ${error?.name ?? error}`));
  return results;
}
