import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';

const time = () => integer({ mode: 'timestamp' });
const record = () => ({ id: text().primaryKey(), createdAt: time().notNull(), updatedAt: time().notNull() });
const owner = () => text().notNull().references(() => user.id);

export const user = sqliteTable('user', {
  ...record(),
  name: text().notNull(),
  email: text().notNull().unique(),
  emailVerified: integer({ mode: 'boolean' }).notNull(),
  image: text(),
});

export const session = sqliteTable('session', {
  ...record(),
  userId: owner(),
  token: text().notNull().unique(),
  expiresAt: time().notNull(),
  ipAddress: text(),
  userAgent: text(),
});

export const account = sqliteTable('account', {
  ...record(),
  userId: owner(),
  accountId: text().notNull(),
  providerId: text().notNull(),
  accessToken: text(),
  refreshToken: text(),
  idToken: text(),
  accessTokenExpiresAt: time(),
  refreshTokenExpiresAt: time(),
  scope: text(),
  password: text(),
});

export const verification = sqliteTable('verification', {
  ...record(),
  identifier: text().notNull(),
  value: text().notNull(),
  expiresAt: time().notNull(),
});

export const task = sqliteTable('task', {
  id: integer().primaryKey(),
  userId: owner(),
  title: text().notNull(),
  priority: integer().notNull(),
});
