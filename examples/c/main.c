// A WebAssembly component without generated bindings. It serves GET /items, and /echo, which streams the request body
// back. The imports below are wasi:http in the canonical ABI; `wit-bindgen c` can generate them for you.
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#define FROM(interface, function) __attribute__((import_module(interface "@0.2.10"), import_name(function)))
#define TYPES "wasi:http/types"
#define STREAMS "wasi:io/streams"

typedef int32_t handle_t;
typedef struct { char *at; size_t len; } text_t;
typedef struct { uint32_t failed; union { handle_t handle; text_t text; }; } result_t; // result of most fallible functions

FROM(TYPES, "[method]incoming-request.path-with-query") void request_path(handle_t, result_t *); // returns an option: failed is 1 if there is a path
FROM(TYPES, "[method]incoming-request.consume") void request_body(handle_t, result_t *);
FROM(TYPES, "[method]incoming-body.stream") void body_stream(handle_t, result_t *);
FROM(TYPES, "[constructor]fields") handle_t new_fields(void);
FROM(TYPES, "[method]fields.append") void append(handle_t, const char *, size_t, const char *, size_t, result_t *);
FROM(TYPES, "[constructor]outgoing-response") handle_t new_response(handle_t fields);
FROM(TYPES, "[method]outgoing-response.set-status-code") int32_t set_status(handle_t, int32_t);
FROM(TYPES, "[method]outgoing-response.body") void response_body(handle_t, result_t *);
FROM(TYPES, "[static]response-outparam.set") void respond(handle_t out, int32_t failed, handle_t response, int32_t, int64_t, int32_t, int32_t, int32_t, int32_t);
FROM(TYPES, "[method]outgoing-body.write") void body_write(handle_t, result_t *);
FROM(TYPES, "[static]outgoing-body.finish") void body_finish(handle_t, int32_t has_trailers, handle_t trailers, void *error);
FROM(STREAMS, "[method]input-stream.blocking-read") void stream_read(handle_t, int64_t, result_t *);
FROM(STREAMS, "[method]output-stream.blocking-write-and-flush") void stream_write(handle_t, const char *, size_t, result_t *);
FROM(STREAMS, "[resource-drop]output-stream") void drop_output(handle_t);

// cabi_realloc lets the host allocate memory for return values.
__attribute__((export_name("cabi_realloc"))) void *cabi_realloc(void *old, size_t had, size_t align, size_t size) {
	return realloc(old, size);
}

// begin sends status and headers, and returns the body.
static handle_t begin(handle_t out, int status, const char *type) {
	result_t result;
	handle_t fields = new_fields();
	append(fields, "content-type", 12, type, strlen(type), &result);
	handle_t response = new_response(fields);
	set_status(response, status);
	response_body(response, &result);
	respond(out, 0, response, 0, 0, 0, 0, 0, 0);
	return result.handle;
}

static void answer(handle_t out, int status, const char *json) {
	result_t result;
	handle_t body = begin(out, status, "application/json");
	body_write(body, &result);
	handle_t stream = result.handle;
	stream_write(stream, json, strlen(json), &result);
	drop_output(stream);
	body_finish(body, 0, 0, (uint64_t[8]){0});
}

static void echo(handle_t request, handle_t out) {
	result_t result;
	request_body(request, &result);
	body_stream(result.handle, &result);
	handle_t in = result.handle, body = begin(out, 200, "text/plain");
	body_write(body, &result);
	handle_t stream = result.handle;
	while (stream_read(in, 4096, &result), !result.failed) { // one write is limited to 4096 bytes
		text_t part = result.text;
		stream_write(stream, part.at, part.len, &result);
		free(part.at);
	}
	drop_output(stream);
	body_finish(body, 0, 0, (uint64_t[8]){0});
}

static int is(text_t path, const char *want) {
	size_t n = strlen(want);
	return path.len >= n && !memcmp(path.at, want, n) && (path.len == n || path.at[n] == '?');
}

__attribute__((export_name("wasi:http/incoming-handler@0.2.10#handle"))) void handle(handle_t request, handle_t out) {
	result_t path;
	request_path(request, &path);
	if (is(path.text, "/items"))
		answer(out, 200, "[{\"id\":1,\"name\":\"lamp\"},{\"id\":2,\"name\":\"vase\"}]");
	else if (is(path.text, "/echo"))
		echo(request, out);
	else
		answer(out, 404, "{\"error\":\"not here\"}");
}
