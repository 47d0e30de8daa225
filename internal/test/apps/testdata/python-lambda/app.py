"""Perigee calls the Lambda handler. Mangum turns the event back into a request, which must equal uvicorn's."""
from mangum import Mangum
from starlette.applications import Starlette
from starlette.responses import JSONResponse, Response
from starlette.routing import Route


async def echo(request):
    response = JSONResponse([request.path_params, request.query_params.multi_items(), request.cookies, request.client.host, (await request.body()).hex()], 201)
    response.set_cookie('a', '1')
    response.set_cookie('b', '2')
    return response


api = Starlette(routes=[Route('/echo/{name}', echo, methods=['GET', 'POST']), Route('/image', lambda _: Response(b'\x89PNG\xff', media_type='image/png'))])
handler = Mangum(api)
