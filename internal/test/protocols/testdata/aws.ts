import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { Readable } from 'node:stream';
import { GetObjectCommand, paginateListObjectsV2, S3 } from '@aws-sdk/client-s3';
import { Upload } from '@aws-sdk/lib-storage';
import { getSignedUrl } from '@aws-sdk/s3-request-presigner';

const client = new S3({ maxAttempts: 1 });
const Bucket = process.env.BUCKET_NAME;
const data = randomBytes(11 << 20);
const read = async (Key: string, Range?: string): Promise<Buffer> => Buffer.from(await (await client.getObject({ Bucket, Key, Range })).Body!.transformToByteArray());

const Key = "aws/a b+é(1)!'*.txt";
await client.putObject({ Bucket, Key, Body: 'tea', ContentType: 'text/plain', Metadata: { by: 'me' } });
assert.partialDeepStrictEqual(await client.headObject({ Bucket, Key }), { ContentLength: 3, ContentType: 'text/plain', Metadata: { by: 'me' } });
assert.equal(await (await fetch(await getSignedUrl(client, new GetObjectCommand({ Bucket, Key })))).text(), 'tea');

for (const ChecksumAlgorithm of [undefined, 'CRC32C', 'CRC64NVME', 'SHA1', 'SHA256'] as const) {
  const Body = Readable.from([data.subarray(0, 100_000), data.subarray(100_000, 300_000)]);
  await client.putObject({ Bucket, Key: 'aws/stream', Body, ContentLength: 300_000, ChecksumAlgorithm });
  assert.ok(data.subarray(0, 300_000).equals(await read('aws/stream')));
}
await new Upload({ client, params: { Bucket, Key: 'aws/parts', Body: Readable.from([data]) } }).done();
assert.ok(data.equals(await read('aws/parts')));
assert.deepEqual(await read('aws/parts', 'bytes=-5'), data.subarray(-5));

await assert.rejects(client.putObject({ Bucket, Key, Body: data, IfNoneMatch: '*' }), { name: 'PreconditionFailed' });
await assert.rejects(client.putObjectAcl({ Bucket, Key, ACL: 'public-read' }), { name: 'NotImplemented' });

const keys: string[] = [];
for await (const page of paginateListObjectsV2({ client, pageSize: 2 }, { Bucket, Prefix: 'aws/' })) keys.push(...page.Contents!.map((o) => o.Key!));
assert.deepEqual(keys, [Key, 'aws/parts', 'aws/stream']);
await client.deleteObjects({ Bucket, Delete: { Objects: keys.map((Key) => ({ Key })) } });
await assert.rejects(read(Key), { name: 'NoSuchKey' });
