"""boto3 builds its own SSLContext. With the default settings, it must not need a tcp:// entry in outbound."""
import os

import boto3

plain, secure, unverified = (
    boto3.client('s3', 'eu-central-1', endpoint_url=url, verify=verify, aws_access_key_id='dummy', aws_secret_access_key='dummy')
    for url, verify in [(os.environ['MOCK'], None), ('https://' + os.environ['SERVICE'], None), ('https://' + os.environ['SERVICE'], False)])


def app(environ, start_response):
    plain.put_object(Bucket='bucket', Key='a b', Body=b'stored')
    start_response('200 OK', [('Content-Type', 'text/plain')])
    return [b' '.join(s3.get_object(Bucket='bucket', Key='a b')['Body'].read() for s3 in (plain, secure, unverified))]
