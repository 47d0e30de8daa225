service: lambda
provider:
  name: aws
  runtime: nodejs22.x
functions:
  rest:
    handler: handlers.rest
    events:
      - http: ANY v1/{proxy+}
  http:
    handler: handlers.http
    events:
      - httpApi: '* /v2/{proxy+}'
  stream:
    handler: handlers.stream
    url:
      invokeMode: RESPONSE_STREAM
