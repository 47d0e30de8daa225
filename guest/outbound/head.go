package outbound

import (
	"fmt"
	"net/http"
	"strconv"
	"strings"
)

// formatHead encodes the request line and headers for perigee_http, and reports whether a body follows.
func formatHead(r *http.Request) (head string, hasBody bool, err error) {
	if r.URL == nil {
		return "", false, fmt.Errorf("outbound: the request has no URL")
	}
	method := r.Method
	if method == "" {
		method = http.MethodGet
	}
	u := *r.URL
	u.Fragment, u.RawFragment = "", ""
	if u.User != nil && r.Header.Get("Authorization") == "" {
		c := r.Clone(r.Context())
		password, _ := u.User.Password()
		c.SetBasicAuth(u.User.Username(), password)
		r = c
	}
	u.User = nil
	var b strings.Builder
	b.WriteString(method + " " + u.String() + "\n")
	hasBody = r.Body != nil && r.Body != http.NoBody
	switch {
	case hasBody && r.ContentLength > 0:
		b.WriteString("content-length: " + strconv.FormatInt(r.ContentLength, 10) + "\n")
	case !hasBody && (method == http.MethodPost || method == http.MethodPut || method == http.MethodPatch):
		b.WriteString("content-length: 0\n")
	}
	if r.Host != "" && r.Host != u.Host {
		if strings.ContainsAny(r.Host, "\r\n\x00") {
			return "", false, fmt.Errorf("outbound: invalid Host %q", r.Host)
		}
		b.WriteString("host: " + r.Host + "\n")
	}
	if r.Close {
		b.WriteString("connection: close\n")
	}
	for name, values := range r.Header {
		if name == "Content-Length" || strings.EqualFold(name, "Host") { // as in net/http, the fields of r decide
			continue
		}
		for _, v := range values {
			if strings.ContainsAny(v, "\r\n\x00") {
				return "", false, fmt.Errorf("outbound: header %q: a value has a line break", name)
			}
			b.WriteString(name + ": " + v + "\n")
		}
	}
	return b.String(), hasBody, nil
}

// parseResponse parses the status line and headers returned by the host.
func parseResponse(head string, r *http.Request) (*http.Response, error) {
	line, fields, _ := strings.Cut(head, "\n")
	code, proto, _ := strings.Cut(line, " ")
	status, err := strconv.Atoi(code)
	if err != nil {
		return nil, fmt.Errorf("outbound: the host's response starts with %q", line)
	}
	resp := &http.Response{
		Status:        code + " " + http.StatusText(status),
		StatusCode:    status,
		Proto:         proto,
		Header:        http.Header{},
		Trailer:       http.Header{},
		ContentLength: -1,
		Request:       r,
	}
	resp.ProtoMajor, resp.ProtoMinor, _ = http.ParseHTTPVersion(proto)
	parseHeaderLines(fields, resp.Header)
	if n, err := strconv.ParseInt(resp.Header.Get("Content-Length"), 10, 64); err == nil && n >= 0 {
		resp.ContentLength = n
	}
	return resp, nil
}

// parseHeaderLines adds "name: value" lines to h.
func parseHeaderLines(text string, h http.Header) {
	for line := range strings.Lines(text) {
		name, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), ":")
		h.Add(name, strings.TrimPrefix(value, " "))
	}
}
