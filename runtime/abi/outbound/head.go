package outbound

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/perigee-edge/perigee/internal/manifest/origin"
	"github.com/perigee-edge/perigee/runtime/abi"
)

// parseRequestHead parses a request line and headers. length is the Content-Length, or -1 if absent.
func parseRequestHead(text string, maxFields int) (r *http.Request, length int64, err error) {
	line, rest, _ := strings.Cut(text, "\n")
	method, target, _ := strings.Cut(line, " ")
	if !abi.Token(method) {
		return nil, 0, fmt.Errorf("invalid method %.40q", method)
	}
	u, err := origin.ParseURL(target) // unlike url.Parse, accepts a stray percent sign, as fetch does
	absolute := err == nil && u.Scheme != "" && u.Host != ""
	if !absolute || strings.ContainsFunc(target, unicode.IsSpace) {
		return nil, 0, fmt.Errorf("%.80q is not an absolute URL", target)
	}

	r = &http.Request{Method: method, URL: u, Header: http.Header{}, Proto: "HTTP/1.1", ProtoMajor: 1, ProtoMinor: 1}
	length = -1
	for n := 0; rest != ""; n++ {
		line, rest, _ = strings.Cut(rest, "\n")
		name, value, found := strings.Cut(line, ":")
		value = strings.Trim(value, " \t")
		switch {
		case n == maxFields:
			return nil, 0, fmt.Errorf("the request has more than %d headers", maxFields)
		case !found || !abi.Token(name):
			return nil, 0, fmt.Errorf("header %.40q: want a name, a colon and a value", line)
		case strings.ContainsFunc(value, func(c rune) bool { return (c < 0x20 && c != '\t') || c == 0x7f }):
			return nil, 0, fmt.Errorf("header %.40q has a control character in its value", name)
		}

		switch key := http.CanonicalHeaderKey(name); key {
		case "Host":
			r.Host = value
		case "Connection":
			r.Close = r.Close || abi.AsksToClose(key, value)
		case "Transfer-Encoding", "Trailer": // determined by the transport
		case "Content-Length":
			if length >= 0 {
				return nil, 0, errors.New("content-length occurs twice")
			}
			if length, err = strconv.ParseInt(value, 10, 64); err != nil || length < 0 {
				return nil, 0, fmt.Errorf("invalid content-length %.40q", value)
			}
		default:
			r.Header[key] = append(r.Header[key], value)
		}
	}
	return r, length, nil
}

// formatResponseHead formats a response's status line and headers.
func formatResponseHead(resp *http.Response) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d %s\n", resp.StatusCode, resp.Proto)
	if resp.ContentLength >= 0 && resp.Header.Get("Content-Length") == "" {
		fmt.Fprintf(&b, "content-length: %d\n", resp.ContentLength)
	}
	formatHeaders(&b, resp.Header)
	return b.String()
}

// formatHeaders writes headers sorted by name. It replaces line breaks, which can occur in responses from functions in
// this process.
func formatHeaders(b *strings.Builder, h http.Header) {
	names := make([]string, 0, len(h))
	for name := range h {
		names = append(names, name)
	}
	slices.Sort(names)
	for _, name := range names {
		for _, v := range h[name] {
			b.WriteString(strings.ToLower(name))
			b.WriteString(": ")
			b.WriteString(lineBreakReplacer.Replace(v))
			b.WriteByte('\n')
		}
	}
}

var lineBreakReplacer = strings.NewReplacer("\r", " ", "\n", " ")
