// The clients here use their Node.js builds. The AWS SDK reads its region and credentials from the environment.
import { GetObjectCommand, PutObjectCommand, S3Client } from '@aws-sdk/client-s3';
import axios from 'axios';
import express from 'express';
import nodeFetch from 'node-fetch';
import serverless from 'serverless-http';

const { MOCK } = process.env;
const s3 = new S3Client({ endpoint: MOCK, forcePathStyle: true });
const object = { Bucket: 'bucket', Key: 'a.txt' };

const app = express().use(express.json());
app.post('/object', async (req, res) => res.json((await s3.send(new PutObjectCommand({ ...object, Body: req.body.name }))).ETag));
app.get('/object', async (req, res) => (await s3.send(new GetObjectCommand(object))).Body.pipe(res.type('text')));
app.get('/axios', async (req, res) => res.json((await axios.get(`${MOCK}/redirect?to=/gzip`, { proxy: false })).data));
app.get('/node-fetch', async (req, res) => res.send(await (await nodeFetch(`${MOCK}/page`)).text()));

export const handler = serverless(app);
