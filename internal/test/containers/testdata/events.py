"""Extends the example's handler with triggers and failures."""
import os
import time
from typing import Any
from urllib.request import urlopen

import app


def handler(event: dict[str, Any], context: Any) -> object:
    match event:
        case {'Records': [record]}:
            attempt = record['attributes']['ApproximateReceiveCount']
            print(f'message {record["body"]} from {record["eventSourceARN"]}, attempt {attempt}')
            return {'batchItemFailures': [{'itemIdentifier': record['messageId']}] if attempt == '1' else []}
        case {'detail-type': kind}:
            print(kind)
            return None
        case {'rawPath': '/context'}:
            has_deadline = 0 < context.get_remaining_time_in_millis() <= 10_000
            return f'{context.function_name} {context.memory_limit_in_mb} {context.invoked_function_arn} {has_deadline}'
        case {'rawPath': '/echo'}:
            return {'statusCode': 200, 'body': event['body'], 'isBase64Encoded': event['isBase64Encoded']}
        case {'rawPath': '/enqueue'}:
            return urlopen('http://jobs.queue.internal/', data=b'tea').status
        case {'rawPath': '/large'}:
            return 'x' * (7 << 20)
        case {'rawPath': '/exit'}:
            os._exit(7)
        case {'rawPath': '/sleep'}:
            time.sleep(3600)
    return app.handler(event, context)
