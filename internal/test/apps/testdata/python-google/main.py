"""A Google Cloud function, which Perigee finds by its decorator."""
import functions_framework
from asgiref.sync import async_to_sync, sync_to_async


@async_to_sync
async def total(count):
    return await sync_to_async(int)(count) * 7


@functions_framework.http
def quote(request):
    count = (request.get_json(silent=True) or request.args).get('count', 1)
    return {'total': total(count), 'path': request.path}, 200, {'Access-Control-Allow-Origin': '*'}
