import { integer, sqliteTable, text } from 'drizzle-orm/sqlite-core';

export const users = sqliteTable('users', { id: integer().primaryKey({ autoIncrement: true }), name: text().notNull().unique() });
export const posts = sqliteTable('posts', { id: integer().primaryKey(), author: integer().references(() => users.id) });
