export default (): Response => new Response('40');
