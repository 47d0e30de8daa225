import { APIGatewayProxyEventSchema, APIGatewayProxyEventV2Schema } from '@aws-lambda-powertools/parser/schemas';
import { handle, streamHandle } from 'hono/aws-lambda';
import app from './app.js';

const validated = (schema) => (event, context) => schema.parse(event) && handle(app)(event, context);

export const rest = validated(APIGatewayProxyEventSchema);
export const http = validated(APIGatewayProxyEventV2Schema);
export const stream = streamHandle(app);
