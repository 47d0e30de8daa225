// Greets a client from the region that runs it: /?name=Ada
var builder = WebApplication.CreateBuilder(args);
builder.Logging.AddFilter("Microsoft.AspNetCore", LogLevel.Warning);

var app = builder.Build();
app.MapGet("/", (HttpRequest request, string name = "world") => $"Hello, {name}, from C# in {request.Headers["Perigee-Region"]}\n");
app.Run($"http://127.0.0.1:{app.Configuration["PORT"]}");
