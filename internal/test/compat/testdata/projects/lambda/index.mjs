export async function handler(event, context) {
  if (event.rawPath === '/error') throw new Error('expected');
  if (event.rawPath === '/outbound') return (await fetch(process.env.UPSTREAM)).text();
  const { headers, requestContext, ...rest } = event;
  const lines = Object.entries({ ...rest, ...requestContext.http }).map((pair) => JSON.stringify(pair));
  lines.push(context.functionName, ...Object.entries(headers).map((pair) => pair.join(': ')));
  return { statusCode: 201, cookies: ['a=1', 'b=2'], body: lines.sort().join('\n') };
}
