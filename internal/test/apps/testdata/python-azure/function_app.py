"""Routes and access keys of Azure Functions."""
import azure.functions as func

app = func.FunctionApp()


@app.route(route='items/{*rest}', auth_level=func.AuthLevel.ANONYMOUS)
def fallback(req):
    return 'rest ' + req.route_params['rest']


@app.route(route='items/{kind:alpha}/{id:int:min(1)?}', methods=['GET'], auth_level=func.AuthLevel.ANONYMOUS)
async def item(req, context):
    return func.HttpResponse(f'{context.function_name} {req.route_params["kind"]} {req.route_params.get("id")}', status_code=202)


@app.route()
def private(req):
    return req.get_json()['text']


@app.route(auth_level=func.AuthLevel.ANONYMOUS)
def trace(req, context):
    return str(context.trace_context.Tracestate == context.trace_context.trace_state)


@app.route(trigger_arg_name='context', auth_level=func.AuthLevel.ANONYMOUS)
def named(context):
    return context.method
