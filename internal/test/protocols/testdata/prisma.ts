import assert from 'node:assert/strict';
import { PrismaLibSql } from '@prisma/adapter-libsql';
import { PrismaClient } from './generated/client.ts';

const adapter = new PrismaLibSql({ url: process.env.DATABASE_URL!, authToken: process.env.DATABASE_AUTH_TOKEN });
const prisma = new PrismaClient({ adapter, transactionOptions: { maxWait: 60_000, timeout: 60_000 } });
await prisma.$executeRaw`CREATE TABLE Account (id INTEGER PRIMARY KEY AUTOINCREMENT, name TEXT UNIQUE, balance BIGINT, opened DATETIME, photo BLOB)`;
const data = { name: 'tea', balance: 100n, opened: new Date(1e12), photo: new Uint8Array([0, 255]) };
assert.deepEqual(await prisma.account.create({ data }), { id: 1, ...data });
await assert.rejects(prisma.$transaction([prisma.account.updateMany({ data: { balance: 0 } }), prisma.account.create({ data })]), /UNIQUE constraint failed/);
await prisma.$transaction(async (tx) => {
  const { balance } = await tx.account.findFirstOrThrow();
  await tx.account.update({ where: { name: 'tea' }, data: { balance: balance + 1n } });
});
assert.deepEqual(await prisma.account.findMany({ select: { balance: true } }), [{ balance: 101n }]);
await prisma.$disconnect();
