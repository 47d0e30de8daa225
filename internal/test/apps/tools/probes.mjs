// The suite appends the imports of an app's *.probes.js files to this file, and a call of probeWorker. Such a file has:
//
//   export default { name: async ({ request, env, ctx }) => value };      // must equal the reference's value, as JSON
//   export const unsupported = { name: [() => call(), /error message/] }; // runs on Perigee only, and must throw

async function expectError(call, message, input) {
  try {
    await call(input);
  } catch (error) {
    if (message.test(String(error))) return;
    throw error;
  }
  throw new Error(`expected an error that matches ${message}`);
}

// probeWorker lists the probes at /probes and runs probe number N at /probes/N.
// oxlint-disable-next-line no-unused-vars
function probeWorker(groups) {
  const probes = Object.entries(groups).flatMap(([group, module]) => [
    ...Object.entries(module.default ?? {}).map(([name, run]) => ({ name: `${group}: ${name}`, run })),
    ...Object.entries(module.unsupported ?? {}).map(([name, [call, message]]) => ({
      name: `${group}: ${name}`,
      unsupported: true,
      run: (input) => expectError(call, message, input),
    })),
  ]);
  return {
    async fetch(request, env, ctx) {
      const index = request.url.split('/').pop();
      try {
        const result = index === 'probes' ? probes : await probes[index].run({ request, env, ctx });
        return new Response(JSON.stringify(result) ?? 'undefined');
      } catch (error) {
        return new Response(`${error}\n${error?.stack}`, { status: 500 });
      }
    },
  };
}
