import { GetObjectCommand, ListObjectsV2Command, PutObjectCommand, S3Client } from '@aws-sdk/client-s3';

const s3 = new S3Client({ region: 'auto', endpoint: process.env.MOCK, forcePathStyle: true, credentials: { accessKeyId: 'a', secretAccessKey: 'b' } });
const object = (request) => ({ Bucket: 'bucket', Key: new URL(request.url).pathname.slice(1) });

export async function PUT(request) {
  const { ETag } = await s3.send(new PutObjectCommand({ ...object(request), Body: await request.text() }));
  return new Response(ETag);
}

export async function GET(request) {
  if (!object(request).Key) return Response.json((await s3.send(new ListObjectsV2Command({ Bucket: 'bucket' }))).Contents);
  try {
    return new Response(await (await s3.send(new GetObjectCommand(object(request)))).Body.transformToString());
  } catch (error) {
    return new Response(error.name, { status: 404 });
  }
}
