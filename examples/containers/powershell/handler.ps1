# Greets a client from the region that runs it: /?name=Ada
$ErrorActionPreference = 'Stop'
$ProgressPreference = 'SilentlyContinue'

function Get-Greeting($Request) {
    $name = $Request.queryStringParameters.name ?? 'world'
    @{
        statusCode = 200
        headers    = @{ 'Content-Type' = 'text/plain; charset=utf-8' }
        body       = "Hello, $name, from PowerShell in $($Request.headers.'perigee-region')`n"
    }
}

$api = "http://$env:AWS_LAMBDA_RUNTIME_API/2018-06-01/runtime/invocation"
while ($true) {
    $request = Invoke-RestMethod "$api/next" -ResponseHeadersVariable headers
    try {
        $outcome, $result = 'response', (Get-Greeting $request)
    } catch {
        $outcome, $result = 'error', @{ errorType = $_.Exception.GetType().Name; errorMessage = "$_" }
    }
    $id = $headers['Lambda-Runtime-Aws-Request-Id']
    Invoke-RestMethod "$api/$id/$outcome" -Method Post -Body (ConvertTo-Json $result) | Out-Null
}
