"""Perigee's API for Python functions: requests and responses, key-value buckets, and queues."""
from ._batch import Batch, Result
from ._http import Request, Response
from ._queue import Message, Queue
from ._service import ConflictError, ServiceError
from ._state import Bucket, Entry

__all__ = ['Batch', 'Bucket', 'ConflictError', 'Entry', 'Message', 'Queue', 'Request', 'Response', 'Result', 'ServiceError']
