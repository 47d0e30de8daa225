"""Prints what an S3 service answers to boto3, one line for each case."""
import datetime
import hashlib
import io
import os
import zlib
from typing import Any

import boto3
from botocore.config import Config
from botocore.exceptions import ClientError

s3 = boto3.client('s3', config=Config(retries={'total_max_attempts': 1}))
BUCKET = os.environ['BUCKET_NAME']
HEAD = 'ETag ContentLength ContentType ContentEncoding ContentDisposition CacheControl Metadata'
LARGE = bytes(range(251)) * 40_000


def case(name: str, operation: str, fields: str = '', **arguments: Any) -> dict[str, Any]:
    try:
        result = getattr(s3, operation)(**{'Bucket': BUCKET, **arguments})
    except ClientError as e:
        print(f'{name}:', e.response['ResponseMetadata']['HTTPStatusCode'], e.response['Error']['Code'])
        return {}
    body = [hashlib.md5(result['Body'].read()).hexdigest()] if 'Body' in result else []
    print(f'{name}:', result['ResponseMetadata']['HTTPStatusCode'], *[result.get(field) for field in fields.split()], *body)
    return result


def objects() -> None:
    key = 'boto/a'
    etag = case('put', 'put_object', 'ETag', Key=key, Body=b'0123456789', ContentType='a/b', CacheControl='no-cache', Metadata={'Made-By': 'me'})['ETag']
    modified = case('head', 'head_object', HEAD, Key=key)['LastModified']
    case('get with overrides', 'get_object', HEAD, Key=key, ResponseContentType='c/d', ResponseContentDisposition='attachment; filename="a b"')
    for part in '2-4', '7-', '-3', '5-99', '-99', '10-':
        case(f'range {part}', 'get_object', 'ContentRange', Key=key, Range=f'bytes={part}')
    for condition in 'IfMatch', 'IfNoneMatch':
        case(f'{condition} same', 'get_object', Key=key, **{condition: etag})
        case(f'{condition} other', 'get_object', Key=key, **{condition: '"0"'})
    for condition in 'IfModifiedSince', 'IfUnmodifiedSince':
        case(f'{condition} then', 'head_object', Key=key, **{condition: modified})
        case(f'{condition} earlier', 'head_object', Key=key, **{condition: modified - datetime.timedelta(hours=1)})
    case('create existing', 'put_object', Key=key, Body=b'x', IfNoneMatch='*')
    case('create existing, large', 'put_object', Key=key, Body=LARGE, IfNoneMatch='*')
    case('replace other', 'put_object', Key=key, Body=b'x', IfMatch='"0"')
    case('wrong MD5', 'put_object', Key='boto/bad', Body=b'x', ContentMD5='A' * 22 + '==')
    case('malformed MD5', 'put_object', Key='boto/bad', Body=b'x', ContentMD5='?')
    case('wrong CRC', 'put_object', Key='boto/bad', Body=LARGE, ChecksumCRC32='AAAAAA==')
    case('after wrong sums', 'head_object', Key='boto/bad')
    case('put empty', 'put_object', 'ETag', Key='boto/empty', Body=b'')
    case('get empty', 'get_object', 'ContentLength', Key='boto/empty')
    case('put gzip', 'put_object', Key='boto/z', Body=zlib.compress(b'tea', wbits=31), ContentEncoding='gzip', ContentType='a/b')
    case('get gzip', 'get_object', HEAD, Key='boto/z')
    for directive in 'COPY', 'REPLACE':
        case(f'copy {directive}', 'copy_object', Key='boto/c', CopySource=f'{BUCKET}/{key}', MetadataDirective=directive, Metadata={'new': '1'})
        case(f'after {directive}', 'get_object', 'ETag Metadata', Key='boto/c')
    case('copy other', 'copy_object', Key='boto/c', CopySource=f'{BUCKET}/{key}', CopySourceIfMatch='"0"')
    case('copy missing', 'copy_object', Key='boto/c', CopySource=f'{BUCKET}/missing')
    case('tags', 'get_object_tagging', 'TagSet', Key=key)
    case('delete several', 'delete_objects', 'Deleted', Delete={'Objects': [{'Key': key}, {'Key': 'missing'}]})
    for operation in 'get_object', 'head_object', 'delete_object':
        case(f'{operation} missing', operation, Key=key)


def listings() -> None:
    for key in 'a', 'b/1', 'b/2', 'c d+e%&<é', 'f/g/h', 'i':
        s3.put_object(Bucket=BUCKET, Key=f'list/{key}', Body=key.encode())
    for operation, after in ('list_objects', 'Marker'), ('list_objects_v2', 'StartAfter'):
        for name, options in {'flat': {}, 'folders': {'Delimiter': '/'}, 'after': {after: 'list/b/1'}, 'none': {'Prefix': 'none'}}.items():
            pages = s3.get_paginator(operation).paginate(**{'Bucket': BUCKET, 'Prefix': 'list/', 'MaxKeys': 2, **options})
            print(f'{operation} {name}:', list(pages.search('[Contents[].[Key, Size], CommonPrefixes[].Prefix, KeyCount]')))
        case(f'{operation} of 0', operation, 'Contents IsTruncated', MaxKeys=0)
        case(f'{operation} without bucket', operation, Bucket='missing')
    case('head bucket', 'head_bucket')
    case('location', 'get_bucket_location', 'LocationConstraint')
    case('versioning', 'get_bucket_versioning', 'Status')
    print('buckets:', BUCKET in [b['Name'] for b in s3.list_buckets()['Buckets']])


def uploads() -> None:
    s3.upload_fileobj(io.BytesIO(LARGE), BUCKET, 'boto/large', {'ContentType': 'a/b', 'Metadata': {'by': 'me'}})
    case('managed upload', 'get_object', HEAD, Key='boto/large')
    s3.copy({'Bucket': BUCKET, 'Key': 'boto/large'}, BUCKET, 'boto/copy')
    s3.download_fileobj(BUCKET, 'boto/copy', copy := io.BytesIO())
    print('managed copy:', copy.getvalue() == LARGE)
    upload = {'Key': 'boto/parts', 'UploadId': case('create upload', 'create_multipart_upload', 'Key', Key='boto/parts')['UploadId']}
    parts = [{'PartNumber': n, 'ETag': case(f'part {n}', 'upload_part', 'ETag', PartNumber=n, Body=b'x', **upload)['ETag']} for n in (1, 3)]
    print('parts:', list(s3.get_paginator('list_parts').paginate(Bucket=BUCKET, **upload).search('Parts[].[PartNumber, Size, ETag]')))
    for name, listed in {'unknown part': [{'PartNumber': 1, 'ETag': '0' * 32}], 'small parts': parts, 'wrong order': parts[::-1]}.items():
        case(name, 'complete_multipart_upload', MultipartUpload={'Parts': listed}, **upload)
    case('abort', 'abort_multipart_upload', **upload)
    case('part after abort', 'upload_part', PartNumber=1, Body=b'x', **upload)


objects()
listings()
uploads()
