export default { fetch: () => new Response('worker') };
