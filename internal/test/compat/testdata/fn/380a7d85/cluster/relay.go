// Command relay is the function of cluster-kept.sh. It uses the guest ABI directly, because a module without net/http
// compiles several times faster.
//
// A request with the header "Relay: METHOD URL" is forwarded with its body to that bucket, queue or function. A queue
// message is stored in the bucket "seen" under its own text; at /held, it fails until that bucket has the key "open".
// Any other request gets the variables GREETING and API_KEY.
package main

import (
	"strconv"
	"syscall"
)

//go:wasmimport http_handler get_uri
func getURI(buf *byte, limit uint32) uint32

//go:wasmimport http_handler get_header_values
func getHeaderValues(kind uint32, name string, buf *byte, limit uint32) uint64

//go:wasmimport http_handler read_body
func readBody(kind uint32, buf *byte, limit uint32) uint64

//go:wasmimport http_handler set_status_code
func setStatusCode(status uint32)

//go:wasmimport http_handler write_body
func writeBody(kind uint32, body string)

//go:wasmimport perigee_http send
func httpSend(head string, flags uint32, timeout int64) int32

//go:wasmimport perigee_http write
func httpWrite(handle int32, body string) int32

//go:wasmimport perigee_http finish
func httpFinish(handle int32) int32

//go:wasmimport perigee_http head
func httpHead(handle int32, buf *byte, limit uint32) int32

//go:wasmimport perigee_http read
func httpRead(handle int32, buf *byte, limit uint32) int32

//go:wasmimport perigee_http error
func httpError(buf *byte, limit uint32) int32

const (
	request, response = 0, 1 // kinds of headers and bodies
	limit             = 16 << 10
)

var (
	buffer [limit]byte
	buf    = &buffer[0]
)

//go:wasmexport handle_request
func handleRequest() uint64 {
	status, body := handle()
	setStatusCode(uint32(status))
	writeBody(response, body)
	return 0
}

//go:wasmexport handle_response
func handleResponse(context, failed uint32) {}

func handle() (status int, body string) {
	if line := header("relay"); line != "" {
		return fetch(line, requestBody())
	}
	if header("perigee-trigger") != "queue" {
		greeting, _ := syscall.Getenv("GREETING")
		key, _ := syscall.Getenv("API_KEY")
		return 200, greeting + ":" + key
	}
	if string(buffer[:getURI(buf, limit)]) == "/held" {
		if status, _ := fetch("GET http://seen.state.internal/open", ""); status != 200 {
			return 500, "not open"
		}
	}
	message := requestBody()
	return fetch("PUT http://seen.state.internal/"+message, message)
}

// header returns the value of a header that occurs at most once.
func header(name string) string {
	n := uint32(getHeaderValues(request, name, buf, limit))
	return string(buffer[:max(n, 1)-1]) // a value ends with a zero byte
}

func requestBody() (body string) {
	for {
		result := readBody(request, buf, limit)
		body += string(buffer[:uint32(result)])
		if result>>32 != 0 {
			return body
		}
	}
}

func fetch(line, body string) (status int, text string) {
	var h int32
	if body == "" {
		h = httpSend(line+"\n", 0, 0)
	} else if h = httpSend(line+"\ncontent-length: "+strconv.Itoa(len(body))+"\n", 1, 0); h > 0 && httpWrite(h, body) >= 0 {
		httpFinish(h) // httpHead reports a failure
	}
	if h < 0 || httpHead(h, buf, limit) < 0 {
		return lastError()
	}
	status, _ = strconv.Atoi(string(buffer[:3]))
	for {
		switch n := httpRead(h, buf, limit); {
		case n < 0:
			return lastError()
		case n == 0:
			return status, text
		default:
			text += string(buffer[:n])
		}
	}
}

func lastError() (status int, text string) { return 502, string(buffer[:httpError(buf, limit)]) }

func main() {}
