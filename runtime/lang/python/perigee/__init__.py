"""Perigee's API for Python functions: requests and responses, key-value buckets, blob stores, and queues."""
from ._batch import Batch, Result
from ._blob import Blob, BlobPage, BlobStore, Download, Part, SignedURL, Upload
from ._http import Request, Response
from ._queue import Message, Queue
from ._service import ConflictError, ServiceError
from ._state import Bucket, Entry

__all__ = [
    'Batch', 'Blob', 'BlobPage', 'BlobStore', 'Bucket', 'ConflictError', 'Download', 'Entry', 'Message', 'Part', 'Queue', 'Request', 'Response', 'Result',
    'ServiceError', 'SignedURL', 'Upload',
]
