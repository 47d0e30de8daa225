// Draws a square with sharp: /?color=teal
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import sharp from 'sharp';

async function draw(request: IncomingMessage, response: ServerResponse): Promise<void> {
  try {
    const background = new URL(request.url!, 'http://localhost').searchParams.get('color') ?? 'orange';
    const image = await sharp({ create: { width: 64, height: 64, channels: 3, background } }).png().toBuffer();
    response.writeHead(200, { 'Content-Type': 'image/png' }).end(image);
  } catch (error) {
    response.writeHead(400, { 'Content-Type': 'text/plain' }).end(`${error}\n`);
  }
}

const server = createServer(draw).listen(process.env.PORT);
process.on('SIGTERM', () => server.close());
