// Command big is a WASI reactor that links much of Go's standard library. It decodes an HTTP request from JSON
// and renders an HTML template. It imports only WASI.
package main

import (
	"bytes"
	"encoding/json"
	"html/template"
	"net/http"
	"net/http/httptest"
	"unsafe"
)

func main() {}

var page = template.Must(template.New("page").Parse("<h1>{{.Method}} {{.URL.Path}}</h1>{{range $k, $v := .Header}}<p>{{$k}}: {{$v}}</p>{{end}}"))

var handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/html")
	if err := page.Execute(w, r); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
	}
})

var buffer [64 << 10]byte

//go:wasmexport buffer
func exportBuffer() int32 { return int32(uintptr(unsafe.Pointer(&buffer))) }

// handle reads a request of n bytes from the buffer, writes the response there and returns its length.
//
//go:wasmexport handle
func handle(n int32) int32 {
	var in struct {
		Method, URL string
		Header      http.Header
		Body        string
	}
	if err := json.Unmarshal(buffer[:n], &in); err != nil {
		return int32(copy(buffer[:], err.Error()))
	}
	r, err := http.NewRequest(in.Method, in.URL, bytes.NewReader([]byte(in.Body)))
	if err != nil {
		return int32(copy(buffer[:], err.Error()))
	}
	r.Header = in.Header
	w := httptest.NewRecorder()
	handler.ServeHTTP(w, r)
	return int32(copy(buffer[:], w.Body.Bytes()))
}
