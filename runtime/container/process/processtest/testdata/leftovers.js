// The request leaves work behind that outlasts it.
const tick = () => setTimeout(tick, 50);

export default {
  fetch: () => new Response(String(tick())),
};
