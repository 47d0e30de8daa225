export default () => new Response('sent');
